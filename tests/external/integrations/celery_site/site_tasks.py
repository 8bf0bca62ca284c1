"""The application of the worker in test_celery.py."""

import os
import signal

from celery import Celery, signals

app = Celery("site", broker=os.environ.get("SITE_BROKER", "memory://"), backend=os.environ.get("SITE_BACKEND"))
app.conf.result_backend_transport_options = {"result_bytes_max": 2**21}


@signals.worker_init.connect
def connect_before_the_fork(**_):
    app.backend.get_state("none")


@app.task(name="square")
def square(number):
    return number * number


@app.task(name="pid")
def pid():
    return os.getpid()


@app.task(name="same")
def same(value):
    return value


@app.task(name="text")
def text(length):
    return "x" * length


@app.task(name="crash")
def crash():
    os.kill(os.getpid(), signal.SIGKILL)
