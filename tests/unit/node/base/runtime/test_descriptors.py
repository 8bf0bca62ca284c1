"""Connections are closed before the process has no file descriptor left."""

import asyncio
import resource
import socket
import sys
from contextlib import ExitStack

import pytest

from ringhold.api.limits import MIB
from ringhold.node.base import memory_budget
from ringhold.node.base.memory_budget import MemoryBudget
from ringhold.node.base.runtime import descriptors
from ringhold.node.base.runtime.descriptors import LOG_INTERVAL_S, DescriptorGuard, close_connections, used_descriptors


class SteppedClock:
    """A clock that advances by `step_s` with each sleep, until `end`. Then it ends the guard."""

    def __init__(self, step_s: float, end: float) -> None:
        self._now = 0.0
        self._step_s = step_s
        self._end = end

    def now(self) -> float:
        return self._now

    async def sleep(self, seconds: float) -> None:
        self._now += self._step_s
        if self._now >= self._end:
            raise asyncio.CancelledError


@pytest.mark.skipif(not sys.platform.startswith("linux"), reason="only Linux says which connections are unused")
def test_unused_connections_are_closed_first() -> None:
    """Others, listening sockets, and connections to other ports stay open."""
    with ExitStack() as opened:
        listener, other = (opened.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(2))
        clients = []
        for server in (listener, listener, listener, other):
            clients.append(opened.enter_context(socket.create_connection(server.getsockname())))
            opened.enter_context(server.accept()[0])
        clients[1].sendall(b"request")
        clients[0].settimeout(10)
        assert close_connections([listener.getsockname()[1]], 2) == 2
        assert clients[0].recv(1) == clients[2].recv(1) == b""
        for client in (clients[1], clients[3]):
            client.setblocking(False)
            with pytest.raises(BlockingIOError):
                client.recv(1)
        opened.enter_context(socket.create_connection(listener.getsockname()))


@pytest.mark.skipif(not sys.platform.startswith("linux"), reason="only Linux says which connections are unused")
def test_connections_are_closed_without_a_free_descriptor() -> None:
    """Others may take the last descriptor before the node closes connections."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with ExitStack() as opened:
        listener = opened.enter_context(socket.create_server(("127.0.0.1", 0)))
        client = opened.enter_context(socket.create_connection(listener.getsockname()))
        opened.enter_context(listener.accept()[0])
        resource.setrlimit(resource.RLIMIT_NOFILE, (used_descriptors(soft), hard))
        try:
            assert close_connections([listener.getsockname()[1]], 1) == 1
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
        assert client.recv(1) == b""


def test_too_many_connections_are_reported_once_a_minute(monkeypatch: pytest.MonkeyPatch) -> None:
    """With the number that was closed since the last report."""
    monkeypatch.setattr(descriptors, "used_descriptors", lambda limit: limit)
    monkeypatch.setattr(descriptors, "ensure_descriptors", lambda: None)
    monkeypatch.setattr(descriptors, "close_connections", lambda ports, count: 1)
    events: list[object] = []

    def warn(event: str, /, **figures: object) -> None:
        events.append((event, figures["connections_closed"]))

    clock = SteppedClock(LOG_INTERVAL_S / 4, 2 * LOG_INTERVAL_S)
    guard = DescriptorGuard(ports=[1], memory=MemoryBudget(2**40), clock=clock, warn=warn)
    with pytest.raises(asyncio.CancelledError):
        asyncio.run(guard.run())
    assert events == [("too_many_connections", 1), ("too_many_connections", 4)]


@pytest.mark.parametrize(
    ("used", "resident_mib", "closed"), [(5_000, 256, []), (3_000, 500, []), (5_000, 257, [5_000 - 2_048])]
)
def test_connections_are_closed_for_memory_only_if_it_is_short_and_they_are_many(
    monkeypatch, used, resident_mib, closed
):
    """As many stay as a budget of 512 MiB has room for."""
    counts = []
    monkeypatch.setattr(resource, "getrlimit", lambda _: (100_000, 200_000))
    monkeypatch.setattr(memory_budget, "resident_bytes", lambda: resident_mib * MIB)
    monkeypatch.setattr(descriptors, "counted_descriptors", lambda: used)
    monkeypatch.setattr(descriptors, "close_connections", lambda ports, count: counts.append(count) or count)
    clock, memory = SteppedClock(1, 1), MemoryBudget(512 * MIB)
    with pytest.raises(asyncio.CancelledError):
        asyncio.run(DescriptorGuard(ports=[1], memory=memory, clock=clock, warn=lambda *_, **__: None).run())
    assert counts[:1] == closed


@pytest.mark.skipif(not sys.platform.startswith("linux"), reason="needs /proc")
def test_descriptors_above_a_free_number_are_counted():
    """Otherwise one closed connection would hide all later ones."""
    with socket.socket() as first, ExitStack() as opened:
        for _ in range(200):
            opened.enter_context(socket.socket())
        first.close()
        assert descriptors.counted_descriptors() >= 200


def test_descriptors_are_counted_up_to_the_limit() -> None:
    """A process that can't open a file has used all."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    used = used_descriptors(soft)
    assert 0 < used < soft
    resource.setrlimit(resource.RLIMIT_NOFILE, (used, hard))
    try:
        assert used_descriptors(used) == used
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
