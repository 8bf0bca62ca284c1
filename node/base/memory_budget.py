"""Divides the memory of a node between its parts. See docs/operate/capacity-planning.md.

The parts count bytes of messages. Each such byte is in memory several times, so the shares add up to far less than the
budget. `python -m benchmarks.stress.memory` checks them against the real size of the process.
"""

import os
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from math import ceil
from pathlib import Path, PurePosixPath

from ...api.limits import MIB

BUDGET_BYTES_MIN = 256 * MIB

CGROUP_RATIO = 0.75
"""The rest of a cgroup's limit is for the system's cache of the files, and for the buffers of sockets."""

MACHINE_RATIO = 0.25
"""Other applications may run on a machine without limits, such as the three nodes of `ringhold dev`."""


@dataclass(frozen=True, slots=True)
class MemoryBudget:
    """What each part may hold. Most caches only shrink with the budget, because larger ones gain little."""

    total_bytes: int = 2_048 * MIB

    @property
    def cache_bytes(self) -> int:
        """The size of each of these: the row cache, all caches of SQLite together, and a write buffer of RocksDB."""
        return min(8 * MIB, self.total_bytes // 64)

    @property
    def block_cache_bytes(self) -> int:
        """RocksDB's filters, indexes and rows while it has few. Every lookup needs the first two."""
        return min(32 * MIB, self.total_bytes // 32)

    @property
    def block_cache_bytes_max(self) -> int:
        """The block cache grows with the tables up to this. The smallest budget has no room for that."""
        return self.block_cache_bytes + max(0, self.total_bytes - BUDGET_BYTES_MIN) // 8

    @property
    def open_tables(self) -> int:
        """RocksDB's open files. They count as `connections` when descriptors are short, and must leave half of them."""
        return self.connections // 2

    @property
    def log_cache_bytes(self) -> int:
        """Applied entries of all Raft logs."""
        return self.total_bytes // 32

    @property
    def changed_key_bytes(self) -> int:
        """The keys that all snapshots of a node must send again. They pile up while a stream is stalled or outrun."""
        return self.total_bytes // 16

    @property
    def table_exports(self) -> int:
        """Child processes that write RocksDB tables for snapshots. The smallest budget has no room for one."""
        return min(4, max(0, self.total_bytes - BUDGET_BYTES_MIN) // (128 * MIB))

    @property
    def request_bytes(self) -> int:
        """Requests in progress. A command is also in the logs of its replicas, encoded and parsed."""
        return self.total_bytes // 32

    @property
    def unread_answer_bytes(self) -> int:
        return self.total_bytes // 8

    @property
    def arriving_bytes(self) -> int:
        """gRPC requests that are being received."""
        return self.total_bytes // 4

    @property
    def anonymous_call_bytes(self) -> int:
        """gRPC calls without credentials: health checks, reflection, and the hellos of other nodes."""
        return self.total_bytes // 16

    @property
    def grpc_buffer_bytes(self) -> int:
        """The unparsed input and unwritten output of all gRPC connections."""
        return self.total_bytes // 8

    @property
    def window_bytes(self) -> int:
        """What a client may send of a gRPC request before the node asks for it. Raising it helps with high latency."""
        return min(MIB, max(65_535, self.total_bytes // 8_192))

    @property
    def unfinished_http_bytes(self) -> int:
        """What has arrived on the HTTP port before any credential was checked."""
        return min(64 * MIB, self.total_bytes // 32)

    @property
    def gathered_bytes(self) -> int:
        """Records that a gateway has collected for answers. Pages, batches and lagging watchers each get this much."""
        return self.total_bytes // 32

    @property
    def unsent_reply_bytes(self) -> int:
        """Replies to all other nodes."""
        return self.total_bytes // 16

    @property
    def unsent_raft_bytes(self) -> int:
        """Raft messages to one other node."""
        return min(32 * MIB, self.total_bytes // 16)

    @property
    def freed_bytes(self) -> int:
        """What the C library keeps for reuse. It is returned when half of the budget is used."""
        return min(64 * MIB, self.total_bytes // 16)

    @property
    def watches(self) -> int:
        """The number of watches. A stream with one watch needs about 50 KiB."""
        return self.total_bytes // (48 * 1024)

    @property
    def connections(self) -> int:
        """Connections that are kept when half of the budget is used. An idle one needs 20 KiB without TLS."""
        return self.total_bytes // (256 * 1024)

    def is_half_used(self) -> bool:
        return (resident_bytes() or 0) > self.total_bytes // 2


def default_budget_bytes(root: Path = Path("/")) -> int:
    """The budget of a node without the setting. `root` is that of the file system."""
    machine = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    limit = min(cgroup_limits(root), default=machine)
    # Without a limit, a small machine gives more than its ratio: 1 GiB, or half of its memory if that is less.
    share = limit * CGROUP_RATIO if limit < machine else max(machine * MACHINE_RATIO, min(machine / 2, 1_024 * MIB))
    return max(BUDGET_BYTES_MIN, int(share))


OVER_LIMIT_ADVICE = "Raise the limit, or lower --memory-bytes to three quarters of it, which is the default"


def over_limit_text(budget_bytes: int, root: Path = Path("/")) -> str:
    """Say that the budget exceeds the memory limit of this process's cgroup; empty if it does not."""
    limit = min(cgroup_limits(root), default=budget_bytes)
    if budget_bytes <= limit:
        return ""
    return (
        f"the memory budget is {ceil(budget_bytes / MIB):,} MiB, but the container or cgroup has a limit of "
        f"{limit // MIB:,} MiB, so the kernel may kill the node under load"
    )


def cgroup_limits(root: Path) -> Iterator[int]:
    """The memory limits of this process's cgroup and of those above it, in both versions. Empty on other systems."""
    for directory in cgroup_directories(root, "memory"):
        for name in ("memory.max", "memory.high", "memory.limit_in_bytes"):
            with suppress(OSError, ValueError):  # no such cgroup here, the other version, or "max"
                yield int((directory / name).read_text())


def cgroup_quotas(root: Path) -> Iterator[int]:
    """The CPU quotas of this process's cgroup and of those above it, in whole cores."""
    for directory in cgroup_directories(root, "cpu"):
        for names in (["cpu.max"], ["cpu.cfs_quota_us", "cpu.cfs_period_us"]):
            with suppress(OSError, ValueError):  # the other version of cgroups, or "max"
                quota_us, period_us = map(int, " ".join((directory / name).read_text() for name in names).split())
                if quota_us > 0:
                    yield quota_us // period_us


def cgroup_directories(root: Path, controller: str) -> Iterator[Path]:
    """The directories that may have a controller's limits for this process.

    In a container, the mounted directory may be its own cgroup, whatever the path says. So all parents are tried.
    """
    try:
        memberships = (root / "proc/self/cgroup").read_text(errors="surrogateescape").splitlines()
    except OSError:
        return
    for line in memberships:
        _, controllers, path = line.split(":", 2)
        if not controllers:
            directory = root / "sys/fs/cgroup"
        elif controller in controllers.split(","):
            directory = root / "sys/fs/cgroup" / controller
        else:
            continue
        own = PurePosixPath(path.lstrip("/"))
        yield from (directory / group for group in (own, *own.parents))


def resident_bytes() -> int | None:
    """The memory that this process uses now (RSS). None if the system does not say."""
    try:
        with open("/proc/self/statm", "rb", buffering=0) as file:
            return int(file.read(256).split()[1]) * os.sysconf("SC_PAGE_SIZE")
    except OSError:
        return None
