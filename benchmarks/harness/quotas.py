"""CPU quotas, which make each process a slow machine of its own, so that a large cluster fits on a few cores.

Each process gets a new cgroup, of version 1 or 2. No existing cgroup is changed.
"""

import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

from .errors import BenchmarkFailed

MOUNT = Path("/sys/fs/cgroup")
PERIOD_US = 20_000
"""A process that has used its quota pauses until the period ends. The kernel's default would pause it for 100 ms."""
UNAVAILABLE = "CPU quotas are unavailable, so nothing was measured (they need root and writable cgroups)"


class Cgroup(NamedTuple):
    folder: Path
    version: int

    def add(self, pid: int) -> None:
        """Move a process here, with all its threads."""
        (self.folder / "cgroup.procs").write_text(str(pid))

    def set_quota(self, share: float | None) -> None:
        """`share` is the part of one core that the processes may use, or None for no limit."""
        quota_us = None if share is None else round(share * PERIOD_US)
        if self.version == 1:
            (self.folder / "cpu.cfs_period_us").write_text(str(PERIOD_US))
            (self.folder / "cpu.cfs_quota_us").write_text(str(quota_us or -1))
        else:
            (self.folder / "cpu.max").write_text(f"{quota_us or 'max'} {PERIOD_US}")


def nearest_parent(memberships: str, mount: Path) -> Cgroup:
    """The cgroup nearest to a process whose children can have quotas. Raises BenchmarkFailed.

    `memberships` is the text of /proc/PID/cgroup. The nearest one keeps most of the limits that the process is under.
    It can be an ancestor: a container may mount only its own part of the tree, and in version 2 a cgroup that has
    processes cannot pass controllers on to its children.
    """
    for line in memberships.splitlines():
        _, controllers, path = line.split(":", 2)
        own = Path(path.lstrip("/"))
        for each in (own, *own.parents):
            if "cpu" in controllers.split(",") and (mount / "cpu" / each / "cpu.cfs_quota_us").exists():
                return Cgroup(mount / "cpu" / each, version=1)
            passed_on = mount / each / "cgroup.subtree_control"
            if not controllers and passed_on.exists() and "cpu" in passed_on.read_text().split():
                return Cgroup(mount / each, version=2)
    raise BenchmarkFailed(f"{UNAVAILABLE}: no cgroup in {mount} offers the CPU controller")


@contextmanager
def new_cgroups(count: int) -> Iterator[list[Cgroup]]:
    """Cgroups without a quota, which exist within the block. Their processes must end before it does.

    Raises BenchmarkFailed.
    """
    parent = nearest_parent(Path("/proc/self/cgroup").read_text(), MOUNT)
    names = [f"ringhold-benchmark-{os.getpid()}-{number}" for number in range(count)]
    cgroups = [Cgroup(parent.folder / name, parent.version) for name in names]
    with ExitStack() as stack:
        try:
            for each in cgroups:
                each.folder.mkdir()
                stack.callback(each.folder.rmdir)
                each.set_quota(None)  # fails if the kernel was built without quotas
        except OSError as error:
            raise BenchmarkFailed(f"{UNAVAILABLE}: {error}") from error
        yield cgroups
