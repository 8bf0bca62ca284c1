"""A program under gevent: `python with_gevent.py`. It ends with code 0 and prints "done"."""

from gevent import monkey

monkey.patch_all()

import os  # noqa: E402
import signal  # noqa: E402
import socket  # noqa: E402
import warnings  # noqa: E402
from contextlib import closing, suppress  # noqa: E402

import gevent  # noqa: E402

from ringhold import Client, Set  # noqa: E402
from ringhold.api.connecting.dialer import Dialer  # noqa: E402
from ringhold.core.host.forks import FORKS  # noqa: E402

warnings.filterwarnings("ignore", ".*fork", DeprecationWarning)
KEY = f"gevent/{os.getpid()}"
client = Client(timeout=60)


def count():
    with client.lock(f"{KEY}/lock", ttl=60):
        client.set(KEY, str(int(client.get(KEY).value) + 1))


def wait_for_a_silent_node(silent):
    with gevent.Timeout(0.2, False):
        silent.admin.topology()


def greet(dialer):
    with suppress(ConnectionAbortedError):
        dialer.send(b"hello")


client.set(KEY, "0")
with client.watch(KEY) as watch:
    reader = gevent.spawn(lambda: [int(next(watch).record.value) for _ in range(6)])
    gevent.joinall([gevent.spawn(count) for _ in range(5)], raise_error=True)
    if (child := os.fork()) == 0:
        reader.kill()
        count()
        os._exit(int(next(watch).record.value) == 0)
    assert os.waitpid(child, 0)[1] == 0
    assert reader.get() == [1, 2, 3, 4, 5, 6]

# More calls than gevent has threads wait side by side, and can be interrupted.
with socket.create_server(("127.0.0.1", 0)) as listener, Client(f"127.0.0.1:{listener.getsockname()[1]}") as silent:
    waiting = [gevent.spawn(wait_for_a_silent_node, silent) for _ in range(30)]
    assert all(isinstance(each, int) for each in client.batch([Set(f"{KEY}/{number}", "") for number in range(40)]))
    gevent.joinall(waiting, raise_error=True)
client.close()

# A fork follows the end of the last channel at once. It is a race, which about every second child would lose.
for _ in range(10):
    with Client(timeout=60) as closed:
        closed.admin.topology()
    if (child := os.fork()) == 0:
        signal.alarm(60)
        with Client(timeout=60) as own:
            own.admin.topology()
        os._exit(0)
    assert os.waitpid(child, 0)[1] == 0

# The child has a copy of a greenlet that was waiting for the fork, and must leave its connection to the parent.
with socket.create_server(("127.0.0.1", 0)) as listener, closing(Dialer(60)) as dialer:
    dialer.connect_to_host(*listener.getsockname())
    FORKS.postpone_briefly()
    greeting = gevent.spawn(greet, dialer)
    if (child := os.fork()) == 0:
        greeting.get()
        os._exit(0)
    assert os.waitpid(child, 0)[1] == 0
    greeting.get()
    with listener.accept()[0] as accepted:
        assert accepted.recv(100) == b"hello"
print("done")
