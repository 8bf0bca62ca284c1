"""Limits CPU time with a cgroup, as Kubernetes does. Needs Linux and root."""

import tempfile
import time
from pathlib import Path

from ..errors import BenchmarkFailed
from ..servers import POLL_INTERVAL_S, STOP_TIMEOUT_S

CGROUPS = Path("/sys/fs/cgroup")
PERIOD_US = 100_000
"""The default of the kernel and of Kubernetes."""


class CpuLimit:
    """One limit for a command and its children. It starts as unlimited. Raises BenchmarkFailed."""

    def __init__(self) -> None:
        self._is_v2 = (CGROUPS / "cgroup.controllers").exists()
        parent = CGROUPS if self._is_v2 else CGROUPS / "cpu"
        try:
            self._group = Path(tempfile.mkdtemp(prefix="ringhold-benchmark-", dir=parent))
        except OSError as error:
            raise BenchmarkFailed(f"a CPU limit needs Linux and root: {error}") from error
        self._processes = self._group / "cgroup.procs"

    def wrap(self, command: list[str]) -> list[str]:
        """Returns a command that runs this one under the limit from its start."""
        return ["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(self._processes), *command]

    def set(self, cores: float) -> None:
        setting = "cpu.max" if self._is_v2 else "cpu.cfs_quota_us"
        (self._group / setting).write_text(str(round(cores * PERIOD_US)))

    def close(self) -> None:
        """Removes the cgroup. The children of a node can outlive it briefly."""
        deadline = time.monotonic() + STOP_TIMEOUT_S
        while self._processes.read_text() and time.monotonic() < deadline:
            time.sleep(POLL_INTERVAL_S)
        self._group.rmdir()
