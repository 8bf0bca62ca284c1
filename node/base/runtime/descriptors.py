"""Keeps file descriptors for the node itself, however many connections others open to it.

The storage engine needs descriptors. Without them it fails, and the node stops. The gRPC library accepts connections
until the process has no descriptor left, and its option to limit them would refuse other nodes, too. So the process
does not use the last eighth of its descriptors for connections, and closes some when there are too many.
Its soft limit enforces this reserve, so `soft == hard` means that the reserve is unlocked.
"""

import asyncio
import os
import resource
import socket
import sys
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from pathlib import Path

from ringhold.core.host.system import descriptors_max

from ..memory_budget import MemoryBudget
from .clock import Clock
from .events import EventLog

RESERVED_SHARE = 8
"""The reserve is the hard limit divided by this."""

USED_RATIO_MAX = 0.75
"""If more of the soft limit is used, connections are closed until `USED_RATIO_WANTED` of it is used."""

USED_RATIO_WANTED = 0.5
CHECK_INTERVAL_S_MIN = 0.05
CHECK_INTERVAL_S_MAX = 1.0
ACCEPTS_PER_S_MAX = 25_000
"""More connections than a process can accept. The next check is due when they could reach `USED_RATIO_MAX`."""

LOG_INTERVAL_S = 60.0

FREE_MIN = 64
"""With fewer free descriptors, opening a file may fail, because connections are accepted at the same time."""

_BYTES_RECEIVED = slice(128, 136)
"""The position of `tcpi_bytes_received` in Linux's `struct tcp_info`."""


def without_reserve(hard: int) -> int:
    """The soft limit of a node with this hard one."""
    return hard - hard // RESERVED_SHARE


def limit_descriptors() -> None:
    """Permit all descriptors of the hard limit, except for the reserve."""
    hard = descriptors_max()
    resource.setrlimit(resource.RLIMIT_NOFILE, (without_reserve(hard), hard))


def ensure_descriptors() -> None:
    """Unlock the reserve if few descriptors are free. Call it before opening files that the node can't do without."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft != hard and used_descriptors(soft) + FREE_MIN > soft:
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def used_descriptors(limit: int) -> int:
    """A cheap lower bound of the descriptors in use: a new one gets the lowest free number."""
    try:
        lowest_free = os.open(os.devnull, os.O_RDONLY)
    except OSError:
        return limit
    os.close(lowest_free)
    return lowest_free


def counted_descriptors() -> int:
    """The exact number of descriptors in use. It needs /proc, where it is the directory's size from Linux 6.2 on."""
    return Path("/proc/self/fd").stat().st_size or len(open_descriptors())


class DescriptorGuard:
    """Closes connections to the ports of this node when too many descriptors are in use, or too much memory."""

    def __init__(self, *, ports: Collection[int], memory: MemoryBudget, clock: Clock, warn: EventLog) -> None:
        self._ports = ports
        self._memory = memory
        self._clock = clock
        self._warn = warn
        self._next_log_at = 0.0
        self._closed = 0

    async def run(self) -> None:
        while True:
            soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
            used = used_descriptors(soft)
            # The limit at which closing down to USED_RATIO_WANTED leaves as many connections as the memory allows.
            in_budget = min(soft, int(self._memory.connections / USED_RATIO_WANTED))
            limit = soft
            if self._memory.is_half_used():  # then the connections above a free number count, too
                used, limit = max(used, counted_descriptors()), in_budget
            if soft > 0 and used > USED_RATIO_MAX * limit:
                ensure_descriptors()
                excess = used - int(USED_RATIO_WANTED * limit)
                self._closed += await asyncio.to_thread(close_connections, self._ports, excess)
                self._report(used, limit)
            elif soft == hard:
                limit_descriptors()
            await self._clock.sleep(check_interval_s(used, in_budget))

    def _report(self, used: int, limit: int) -> None:
        now = self._clock.now()
        if now >= self._next_log_at:
            self._next_log_at = now + LOG_INTERVAL_S
            self._warn("too_many_connections", descriptors_used=used, limit=limit, connections_closed=self._closed)
            self._closed = 0


def check_interval_s(used: int, limit: int) -> float:
    """The time until the next check. An idle node with many free descriptors wakes up rarely.

    >>> check_interval_s(50, 1_024), check_interval_s(2_500, 20_000), check_interval_s(50, 1_000_000)
    (0.05, 0.5, 1.0)
    """
    return min(CHECK_INTERVAL_S_MAX, max(CHECK_INTERVAL_S_MIN, (USED_RATIO_MAX * limit - used) / ACCEPTS_PER_S_MAX))


def close_connections(ports: Collection[int], count: int) -> int:
    """Close connections that others have opened to these ports, those first that have received the fewest bytes.

    Other nodes and busy clients have sent more than anyone who only opens connections. Returns how many were closed. On
    other systems than Linux it does nothing.
    """
    if not sys.platform.startswith("linux"):
        return 0
    received: list[tuple[int, int]] = []
    for descriptor in open_descriptors():
        try:
            with borrowed_socket(descriptor) as connection:
                if connection.family in (socket.AF_INET, socket.AF_INET6) and connection.getsockname()[1] in ports:
                    connection.getpeername()  # raises for a socket that listens
                    statistics = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _BYTES_RECEIVED.stop)
                    received.append((int.from_bytes(statistics[_BYTES_RECEIVED], sys.byteorder), descriptor))
        except OSError:
            continue  # it is a file, or was closed in the meantime
    closed = 0
    for _, descriptor in sorted(received)[:count]:
        try:
            with borrowed_socket(descriptor) as connection:
                connection.shutdown(socket.SHUT_RDWR)  # its owner then closes it
                closed += 1
        except OSError:
            continue
    return closed


def open_descriptors() -> Collection[int]:
    """All descriptors in use. Listing them needs a free one; if there is none, all below the limit are in use."""
    try:
        return [int(name) for name in os.listdir("/proc/self/fd")]
    except OSError:
        return range(resource.getrlimit(resource.RLIMIT_NOFILE)[0])


@contextmanager
def borrowed_socket(descriptor: int) -> Iterator[socket.socket]:
    """The socket of a descriptor, which remains open. Raises OSError if it is none."""
    borrowed = socket.socket(fileno=descriptor)
    try:
        yield borrowed
    finally:
        borrowed.detach()
