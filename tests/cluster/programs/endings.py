"""Programs that use a client in signal handlers, in several loops, or while they end: `python endings.py FUNCTION`.

Each ends with code 0 and prints "done".
"""

import asyncio
import atexit
import gc
import os
import queue
import random
import signal
import sys
import threading

import ringhold

ROUNDS = int(os.environ.get("ROUNDS", "30"))
KEY = f"endings/{os.getpid()}"


def write_batch(client):
    """It is divided among the leaders."""
    results = client.batch([ringhold.Set(f"{KEY}/{number}", "v") for number in range(40)])
    assert all(isinstance(result, int) for result in results), results


def on_alarm(handler, work):
    """Repeats `work` until a signal has interrupted it at a random place."""
    handled = []
    signal.signal(signal.SIGALRM, lambda *_: handled.append(handler()))
    signal.setitimer(signal.ITIMER_REAL, random.uniform(0.0001, 0.003))
    while not handled:
        work()


def handler_releases_a_lock():
    client = ringhold.Client(timeout=60)
    lock = client.lock(KEY, ttl=60)
    for _ in range(ROUNDS):
        assert lock.acquire(0)
        on_alarm(lambda: (lock.release(), write_batch(client)), lambda: client.get(KEY, default=None))
    print("done")


def handler_inside_of_the_lock_of_the_client():
    """The signal arrives at the worst place, and while a renewal is about to end."""

    def late_touch(*arguments, **options):
        try:
            return ringhold.Client.touch(client, *arguments, **options)
        finally:
            if threading.current_thread() is not threading.main_thread():
                renewers.put(threading.current_thread())
                is_handled.wait()

    def handler(*_):
        lock.release()
        write_batch(client)
        try:
            client.watch(KEY)
        except RuntimeError as error:
            assert "signal handler" in str(error)
            print("done")
        client.close()

    def interrupt(frame, event, _):
        if event == "call" and frame.f_code.co_qualname == "Call.handle":
            sys.setprofile(None)
            signal.raise_signal(signal.SIGUSR1)

    client = ringhold.Client(timeout=60)
    client.touch, renewers, is_handled = late_touch, queue.SimpleQueue(), threading.Event()
    lock = client.lock(KEY, ttl=3)
    lock.acquire()
    renewer = renewers.get()
    signal.signal(signal.SIGUSR1, handler)
    sys.setprofile(interrupt)
    client.admin.topology()
    is_handled.set()
    renewer.join()
    assert not lock.is_held


def handler_closes():
    def read_until_closed():
        try:
            client.get(KEY, default=None)
            watch.poll(0.001)
        except ValueError as error:
            assert str(error) == "the client is closed"

    for _ in range(ROUNDS):
        client = ringhold.Client(timeout=60)
        watch = client.watch(KEY)
        on_alarm(watch.close, lambda watch=watch: next(watch, None))
        watch = client.watch(KEY)
        on_alarm(client.close, read_until_closed)
    print("done")


def first_use_in_atexit():
    def last():
        with ringhold.Client(timeout=60) as client:
            write_batch(client)
        print("done")

    atexit.register(last)


def thread_after_the_main_thread():
    def work():
        threading.main_thread().join()
        write_batch(client)
        print("done")

    client = ringhold.Client(timeout=60)
    threading.Thread(target=work).start()


class Owner:
    """Uses its client when the interpreter frees it."""

    def __init__(self, client):
        self.client, self.write, self.key, self.cycle = client, os.write, KEY, self
        gc.disable()

    def __del__(self):
        try:
            self.client.set(self.key, "v")
            self.client.watch(self.key)
        except RuntimeError as error:
            self.write(1, b"done\n" if "atexit" in str(error) else b"another error\n")
        self.client.close()


def finalizer():
    client = ringhold.Client(timeout=60)
    client.admin.topology()
    Owner(client)


def everything_open_at_the_end():
    def read():
        while True:
            client.get(KEY, default=None)
            is_reading.set()

    client, is_reading = ringhold.Client(timeout=60), threading.Event()
    client.lock(KEY, ttl=1).acquire()
    threading.Thread(target=list, args=[client.watch(KEY)], daemon=True).start()
    threading.Thread(target=read, daemon=True).start()
    is_reading.wait()
    Owner(client)


def several_loops():
    """One after the other, and in threads at the same time."""

    async def count():
        await asyncio.gather(*(client.increment(KEY) for _ in range(20)))

    client = ringhold.AsyncClient(timeout=60)
    threads = [threading.Thread(target=lambda: [asyncio.run(count()) for _ in range(3)]) for _ in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    paused = asyncio.new_event_loop()
    paused.run_until_complete(count())
    asyncio.run(count())
    assert paused.run_until_complete(client.get(KEY)).value == b"220"
    asyncio.run(client.close())
    print("done")


def watch_and_lock_in_several_loops():
    async def change():
        number = await client.increment(KEY)
        assert int((await anext(watch)).record.value) == number

    client = ringhold.AsyncClient(timeout=60)
    watch, lock = asyncio.run(client.watch(KEY)), client.lock(f"{KEY}/lock", ttl=60)
    asyncio.run(lock.acquire())
    for _ in range(ROUNDS // 10):
        asyncio.run(change())
    assert watch.token
    assert asyncio.run(lock.release())
    print("done")


globals()[sys.argv[1]]()
