"""The file locks through which the processes that use a local directory find its node, and keep it running.

The kernel releases a lock when its process ends, so a killed process needs no cleanup.
node/local/lifetime.py describes the three locks.
"""

import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

from ..host.durability import open_for_locking
from ..host.system import lock_file, lock_file_shared, now_s, unlock_file

CLIENTS_FILE = "local.lock"
"""Every process with a client holds a shared lock. Release 0.5.0 holds an exclusive one."""
GATE_FILE = "local.gate"
"""Locked while a process attaches, looks for clients or launches the node, and while the node stops."""
NODE_FILE = "local.node"
"""Locked by the node, which writes one line of JSON when it serves or has failed. Each node creates a new file."""
TOKEN_FILE = "local.token"  # noqa: S105 - the name of a file
LOG_FILE = "local.log"

STOP_TIMEOUT_S = 10.0
"""A node that has not stopped by then exits as if it had been killed."""
POLL_INTERVAL_S = 0.01
CONTENT_BYTES_MAX = 64 * 1024


class DirectoryError(Exception):
    """The directory can't be opened. The message says why, without naming it."""


class LockFile:
    """An open file that can be locked with flock. Raises OSError."""

    def __init__(self, path: Path, flags: int = 0) -> None:
        self.descriptor = open_for_locking(path, flags)
        self._pid = os.getpid()

    def try_exclusive(self) -> bool:
        return self._try(lock_file)

    def try_shared(self) -> bool:
        return self._try(lock_file_shared)

    def _try(self, lock: Callable[[int], None]) -> bool:
        try:
            lock(self.descriptor)
        except BlockingIOError:
            return False
        return True

    def unlock(self) -> None:
        unlock_file(self.descriptor)

    def is_at(self, path: Path) -> bool:
        """Whether `path` still names this file, which it doesn't after a deletion, a move or a replacement."""
        try:
            return os.path.samestat(os.fstat(self.descriptor), path.stat())
        except FileNotFoundError, NotADirectoryError:
            return False

    def read(self) -> str:
        return os.pread(self.descriptor, CONTENT_BYTES_MAX, 0).decode(errors="replace")

    def write(self, text: str) -> None:
        os.ftruncate(self.descriptor, 0)
        os.pwrite(self.descriptor, text.encode(), 0)

    def close(self) -> None:
        """Releases the lock, even if a forked process has a copy of the descriptor."""
        if self._pid == os.getpid():  # uWSGI forks without Python's hooks, so its workers share their parent's lock
            self.unlock()
        os.close(self.descriptor)


class Gate(LockFile):
    """Serializes the decisions to start and to stop the node. Use its methods only while you hold the lock."""

    def __init__(self, directory: Path, flags: int = 0) -> None:
        super().__init__(directory / GATE_FILE, flags)
        self._directory = directory

    def has_clients(self) -> bool:
        with closing(LockFile(self._directory / CLIENTS_FILE)) as clients:
            return not clients.try_exclusive()

    def has_node(self) -> bool:
        """Whether a node is starting or serving."""
        return is_locked(self._directory / NODE_FILE)

    def keep_alive_s(self) -> float:
        """How long the node keeps running without clients."""
        return float(self.read() or 0)

    def set_keep_alive(self, seconds: float) -> None:
        self.write(str(seconds) if seconds else "")  # an empty file can be written on a full disk


def is_trusted(owner: int) -> bool:
    """Whether this process may rely on a file of that user. The cluster secret has the same rule."""
    return owner in (os.geteuid(), 0)


def wrong_owner(name: str, owner: int) -> PermissionError:
    return PermissionError(
        f"{name} belongs to another user (uid {owner}, and this process has uid {os.geteuid()}): "
        "run as that user, change the owner, or use a new directory"
    )


def is_locked(path: Path) -> bool:
    """Whether a process holds an exclusive lock on the file."""
    with suppress(FileNotFoundError), closing(LockFile(path)) as file:
        return not file.try_shared()
    return False


@contextmanager
def locked_gate(directory: Path, deadline: float, flags: int = 0) -> Iterator[Gate]:
    """Holds the directory's gate. Raises TimeoutError at the `deadline`, which is a time of `now_s`."""
    with closing(Gate(directory, flags)) as gate:
        while not gate.try_exclusive():
            pause(deadline, f"another process does not release {GATE_FILE}")
        yield gate


def pause(deadline: float, problem: str) -> None:
    """Sleeps between two polls. A blocking flock would have no timeout, and would stall all greenlets under gevent."""
    if now_s() >= deadline:
        raise TimeoutError(problem)
    time.sleep(POLL_INTERVAL_S)


def wait_for_unused_node(directory: Path, *, keep_alive_s: float | None = None) -> None:
    """Returns when the node has stopped, or has a reason to keep running. Raises TimeoutError."""
    deadline = now_s() + 2 * STOP_TIMEOUT_S
    with suppress(FileNotFoundError):  # the directory is gone, or has never had such a node
        while True:
            with locked_gate(directory, deadline) as gate:
                if not gate.has_node() or gate.has_clients():
                    return
                if keep_alive_s is not None:
                    gate.set_keep_alive(keep_alive_s)  # replaces the setting, only for a node without clients
                if gate.keep_alive_s():
                    return
            pause(deadline, f"the node of {directory} does not stop")


def boot_id() -> str:
    """An ID that differs between running machines, but not between the containers of one. Empty if unknown."""
    # A host name would not do: containers have their own, and that of a laptop can change with its network.
    try:
        if sys.platform == "darwin":
            return subprocess.check_output(["/usr/sbin/sysctl", "-n", "kern.bootsessionuuid"], text=True).strip()
        return Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    except OSError, subprocess.CalledProcessError:
        return ""


def network_namespace() -> str:
    """An ID that differs between containers that can't reach each other's loopback address. Empty if unknown."""
    try:
        return os.readlink("/proc/self/ns/net")
    except OSError:
        return ""
