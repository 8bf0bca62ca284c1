"""Programs whose clients probe: `python probing.py FUNCTION [CA_FILE]`. Each ends with code 0 and prints "done".

The nodes advertise the name `localhost`, and the given endpoint is an IP address.
"""

import _socket
import asyncio
import os
import ssl
import sys
import time
import warnings
from _thread import allocate_lock
from pathlib import Path
from time import sleep as sleep_in_thread

from ringhold import AsyncClient, Client, ClientConfig, Tls

warnings.filterwarnings("ignore", ".*fork", DeprecationWarning)
warnings.filterwarnings("ignore", "Monkey-patching ssl")
TLS = Tls(sys.argv[2]) if sys.argv[2:] else False
OPTIONS = {"tls": TLS, "timeout": 60, "config": ClientConfig(connect_timeout_s=600)}


def wait_until(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, "it took too long"
        time.sleep(0.01)


def reach_every_node(client):
    """Waits until probes have found all nodes, and each has a direct connection."""

    def has_reached_all():
        client.admin.topology()
        by_address = client._sender.connections._direct._by_address
        return sum(bool(sockets.idle) for sockets in by_address.values()) == 3

    wait_until(has_reached_all)


def in_child(work):
    if (child := os.fork()) == 0:
        work()
        os._exit(0)
    assert os.waitpid(child, 0)[1] == 0


def patch_with_gevent():
    from gevent import monkey

    monkey.patch_all()


def gevent_patches_late():
    """As in a worker of `gunicorn --preload -k gevent --user`, which can't read the files any more."""
    # The child repeats a probe that was running at the fork once this timeout has passed.
    client = Client(tls=TLS, timeout=60, config=ClientConfig(connect_timeout_s=2))
    client.set("k", "v")
    unused = Client(**OPTIONS)
    if TLS:
        Path(TLS.ca_file).unlink()

    def work():
        patch_with_gevent()
        for each in (client, unused):
            reach_every_node(each)
            each.close()

    in_child(work)


def fork_during_handshakes():
    """The lock stands for those of OpenSSL. Each fork begins while a probe or a direct connection holds it."""
    inner_lock, shake_hands = allocate_lock(), ssl.SSLSocket.do_handshake

    def shake_hands_slowly(connection):
        with inner_lock:
            time.sleep(0.2)
            shake_hands(connection)

    def work():
        assert not inner_lock.locked()

    ssl.SSLSocket.do_handshake = shake_hands_slowly
    with Client(**OPTIONS) as closed:
        closed.admin.topology()
        wait_until(inner_lock.locked)
    in_child(work)

    with Client(**OPTIONS) as client:
        client.admin.topology()
        wait_until(lambda: not client._sender.core.routing.awaits_first_probes())
        wait_until(lambda: client.admin.topology() and inner_lock.locked())
        in_child(work)
        ssl.SSLSocket.do_handshake = shake_hands
        reach_every_node(client)


def certificates_are_loaded_once():
    loads, load = [], ssl.SSLContext.load_verify_locations
    ssl.SSLContext.load_verify_locations = lambda *arguments: loads.append(load(*arguments))
    for _ in range(2):
        with Client(**OPTIONS) as client:
            reach_every_node(client)
    assert len(loads) == 1


def without_dns(request):
    """Each request has a client of its own. A child starts without its parent's lookups."""
    lookups, look_up = [], _socket.getaddrinfo

    def never_answer(name, *_, **__):
        lookups.append(name)
        sleep_in_thread(600)

    def work():
        _socket.getaddrinfo = look_up
        with Client(**OPTIONS) as client:
            reach_every_node(client)

    _socket.getaddrinfo = never_answer
    for _ in range(20):
        request()
    wait_until(lambda: lookups)
    wait_until(lambda: len(sys._current_frames()) < 10)
    assert len(lookups) == 1
    in_child(work)


def blocking_request():
    with Client(**OPTIONS) as client:
        client.set("k", "v")


def threads_without_dns():
    without_dns(blocking_request)


def asyncio_without_dns():
    async def request():
        async with AsyncClient(**OPTIONS) as client:
            await client.set("k", "v")

    without_dns(lambda: asyncio.run(request()))


def gevent_without_dns():
    patch_with_gevent()
    without_dns(blocking_request)


globals()[sys.argv[1]]()
print("done", flush=True)
