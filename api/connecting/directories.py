"""Opens local directories: launches a directory's node, finds its address, and tracks this process's clients.

Each client has a `DirectoryLease`. All leases of a process on one path share an `OpenDirectory`, whose file lock keeps
the node running. A lease reaches the current node through a `NodeHandle`, and renews that when the node has ended.
`_DetachAtExit` releases what is left when the interpreter ends. The *gate* is the lock file that serializes starting
and stopping the node (core/local/locks.py). See docs/guide/local.md.
"""

import _thread
import asyncio
import atexit
import json
import os
import subprocess
import threading
import time
import weakref
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Any

from ...core.host.durability import make_directory
from ...core.host.interpreter import node_environment, python_executable
from ...core.host.system import now_s
from ...core.local.layouts import IDENTITY_FILE, belongs_to_dev, dev_command
from ...core.local.locks import (
    CLIENTS_FILE,
    GATE_FILE,
    LOG_FILE,
    NODE_FILE,
    POLL_INTERVAL_S,
    TOKEN_FILE,
    DirectoryError,
    Gate,
    LockFile,
    boot_id,
    is_locked,
    is_trusted,
    locked_gate,
    network_namespace,
    pause,
    wait_for_unused_node,
    wrong_owner,
)
from ..errors import Reason, Unavailable
from .suggestions import with_directory

DATA_LOCK_FILE = "node.lock"
"""The file that every kind of node locks."""
LOG_LINES_SHOWN = 20
PROBE_BYTES = 64 * 1024
"""More than a file system stores without a free block."""
REMOTE_NODE_WAIT_S = 2.0
"""How long a node on another machine has to answer. The first start after a power loss takes this much longer."""
OTHER_MACHINE = "it is open on another machine: run `ringhold serve` there, and connect to its address"


READY_TIMEOUT_S = 60.0
GRACE_PERIOD_S = 30.0
"""How long a directory stays open after its last client was dropped without `close`."""

ENGINE_DIRECTORY = "engine"
DATABASE_FILES = (
    ENGINE_DIRECTORY,
    IDENTITY_FILE,
    DATA_LOCK_FILE,
    CLIENTS_FILE,
    GATE_FILE,
    NODE_FILE,
    TOKEN_FILE,
    LOG_FILE,
)


def check_no_remote_node(directory: Path, gate: Gate) -> None:
    """Raises DirectoryError if a node serves on another machine, whose locks the file system does not show.

    Its file looks like one that was left before a reboot, so modification times serve as a ping: this function touches
    the gate, and a running node that notices it touches its own file (node/local/lifetime.py).
    """
    path = directory / NODE_FILE
    with suppress(FileNotFoundError, json.JSONDecodeError):  # no node has served, or it has stopped
        with closing(LockFile(path)) as file:
            if not is_from_other_boot(json.loads(file.read())):
                return
        touched_ns = modified_ns(path)
        os.utime(gate.descriptor)
        deadline = now_s() + REMOTE_NODE_WAIT_S
        while now_s() < deadline:
            time.sleep(POLL_INTERVAL_S)
            if modified_ns(path) != touched_ns:
                raise DirectoryError(OTHER_MACHINE)


def modified_ns(path: Path) -> int:
    """The time of a file's last change. Opening the file makes a network file system refresh its cached times."""
    with closing(LockFile(path)) as file:
        return os.fstat(file.descriptor).st_mtime_ns


def is_from_other_boot(report: dict[str, Any]) -> bool:
    """Whether a node's report has another boot ID. False if either is unknown."""
    return len({report.get("boot", ""), boot_id()} - {""}) > 1


def launch_node(directory: Path, gate: Gate, arguments: list[str]) -> None:
    """Starts a node, and returns when it has locked its file, before it serves. Raises DirectoryError and OSError."""
    if not (directory / TOKEN_FILE).exists():  # a leftover token shows a crash, whose log is worth keeping
        if is_locked(directory / DATA_LOCK_FILE):
            raise DirectoryError("it is in use by a server: stop that, or connect to its address")
        (directory / LOG_FILE).unlink(missing_ok=True)
    (directory / NODE_FILE).unlink(missing_ok=True)
    with closing(LockFile(directory / LOG_FILE, os.O_CREAT | os.O_APPEND)) as log:
        launcher = subprocess.run(  # noqa: S603 - this interpreter and a module of this package
            [python_executable(), "-P", "-m", "ringhold.node.local", str(directory), *arguments],
            stdin=gate.descriptor,  # keeps the gate locked if this process is killed, so that no second node starts
            stdout=log.descriptor,
            stderr=log.descriptor,
            cwd="/",
            env=node_environment(),
            start_new_session=True,  # other processes may need the node after this terminal is closed
            check=False,
        )
    if not (directory / NODE_FILE).exists():
        raise start_failure(directory, f"its node ended with status {launcher.returncode} while starting")


def start_failure(directory: Path, summary: str) -> DirectoryError:
    """The error for a node that has ended without a report. On a full disk it can write neither that nor its log."""
    from tempfile import TemporaryFile  # a successful start does not load it

    lines = (directory / LOG_FILE).read_text(errors="replace").splitlines()[-LOG_LINES_SHOWN:]
    try:
        with TemporaryFile(dir=directory) as probe:
            probe.write(os.urandom(PROBE_BYTES))
    except OSError as error:
        summary += f", and the directory can't be written: {error.strerror}"
    else:
        if not lines:
            summary += ", and logged nothing: it was probably killed, for example for lack of memory"
    return DirectoryError("\n".join([f"{summary}. {LOG_FILE} says:", *lines]) if lines else summary)


class NodeHandle:
    """One node process. Its successor has another file, address and token. Raises OSError."""

    def __init__(self, directory: Path) -> None:
        self.endpoint = ""
        self.token = ""
        self._directory = directory
        self._file = LockFile(directory / NODE_FILE)
        # Not closed explicitly, because other threads may be calling `is_running`.
        weakref.finalize(self, os.close, self._file.descriptor).atexit = False
        if not is_trusted(owner := os.fstat(self._file.descriptor).st_uid):  # it may be newer than `check_owners`
            raise wrong_owner(NODE_FILE, owner)

    def is_running(self) -> bool:
        return not self._file.try_shared()  # the node holds an exclusive lock while it lives

    def wait_until_ready(self, deadline: float) -> None:
        """Sets `endpoint` and `token`. Raises DirectoryError and TimeoutError."""
        while self.is_running() and not self._file.read().endswith("\n"):
            pause(deadline, f"its node does not serve yet: see {LOG_FILE}")
        line = self._file.read()
        if not line.endswith("\n"):
            raise start_failure(self._directory, "its node ended while starting")
        report = json.loads(line)
        if "error" in report:
            raise DirectoryError(report["error"])
        if is_from_other_boot(report):
            raise DirectoryError(OTHER_MACHINE)
        if len({report["network"], network_namespace()} - {""}) > 1:  # both are known, and differ
            raise DirectoryError("it is open in another container: run `ringhold serve`, and connect to its address")
        self.endpoint = report["grpc"]
        self.token = report["token"]


class OpenDirectory:
    """This process's shared lock on a directory.

    Garbage collection releases the lock only after a grace period, because Streamlit and notebooks drop a client just
    before they open the next one.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.leases: weakref.WeakSet[DirectoryLease] = weakref.WeakSet()
        self.mutex = threading.RLock()  # a signal handler may close a client
        self._clients: LockFile | None = None
        self._dropped_at = 0.0
        self._has_timer = False

    @property
    def is_attached(self) -> bool:
        return self._clients is not None

    @property
    def is_replaced(self) -> bool:
        """Whether the directory was deleted or moved while it was open, as by a notebook cell that starts afresh."""
        return self._clients is not None and not self._clients.is_at(self.path / CLIENTS_FILE)

    def attach(self, keep_alive_s: float | None, node_arguments: list[str]) -> NodeHandle:
        """Takes the lock, and returns when a node serves. Raises DirectoryError and OSError."""
        deadline = now_s() + READY_TIMEOUT_S
        if self._clients is None:
            self._clients = LockFile(self.path / CLIENTS_FILE, os.O_CREAT)
        with locked_gate(self.path, deadline, os.O_CREAT) as gate:
            if not self._clients.try_shared():
                raise DirectoryError("it is in use by a process with Ringhold 0.5.0, which can't share it")
            if not gate.has_node():
                check_no_remote_node(self.path, gate)
                gate.set_keep_alive(0)
                launch_node(self.path, gate, node_arguments)
            node = NodeHandle(self.path)
        node.wait_until_ready(deadline)
        with locked_gate(self.path, deadline) as gate:
            if keep_alive_s is not None:
                gate.set_keep_alive(keep_alive_s)
            os.utime(gate.descriptor)  # the new mtime shows the node a client that comes and goes between two checks
        return node

    def detach(self) -> None:
        """Ends all leases, and waits for the node to stop unless it is still needed."""
        for lease in list(self.leases):
            lease.has_ended = True
        self.leases.clear()
        clients, self._clients = self._clients, None
        if clients is not None:
            clients.close()
            wait_for_unused_node(self.path)

    def note_dropped_lease(self) -> None:
        """Starts the grace period again. It takes no lock, because a garbage collection can interrupt any code."""
        self._dropped_at = now_s()
        if self.is_attached and not self._has_timer:
            self._has_timer = True
            try:
                _thread.start_new_thread(self._close_after_grace_period, ())  # `threading` takes locks
            except RuntimeError:  # the process is ending, or has too many threads
                self._has_timer = False

    def _close_after_grace_period(self) -> None:
        while (left_s := self._dropped_at + GRACE_PERIOD_S - now_s()) > 0:
            threading.Event().wait(left_s)  # the application's tests may have patched `time.sleep`
        with self.mutex:
            self._has_timer = False
            if not list(self.leases):  # `len` may still count a lease that is being collected
                self._close_descriptor()

    def _close_descriptor(self) -> None:
        """Gives up the lock, but leaves it to any process that shares the descriptor through a fork."""
        clients, self._clients = self._clients, None
        if clients is not None:
            os.close(clients.descriptor)

    def disown(self) -> None:
        """Drops the inherited lock in a forked process, which takes its own if it ever uses a client."""
        self.mutex = threading.RLock()
        for lease in self.leases:
            lease.node = None
        self._has_timer = False
        self._close_descriptor()


class DirectoryLease:
    """One client's use of a directory. Thread-safe."""

    def __init__(self, *, directory: OpenDirectory, keep_alive_s: float | None, node_arguments: list[str]) -> None:
        self.path = directory.path
        self.node: NodeHandle | None = None
        self.endpoint = ""
        self.has_ended = False
        self._token = ""
        self._directory = directory
        self._keep_alive_s = keep_alive_s
        self._node_arguments = node_arguments
        self._on_drop = weakref.finalize(self, directory.note_dropped_lease)
        self._on_drop.atexit = False

    def token(self) -> str:
        return self._token

    def acquire(self) -> None:
        """Creates the directory if needed, and returns when its node serves. Raises DirectoryError and OSError."""
        directory = self._directory
        with directory.mutex, ExitStack() as on_failure:
            if directory.is_replaced:
                directory.detach()
            if not self.path.exists():
                make_directory(self.path)
            check_owners(self.path)
            has_data(self.path)  # called only to raise for unrelated files: an empty directory is fine
            directory.leases.add(self)
            on_failure.callback(self.release)
            self._attach(lambda _: None)
            on_failure.pop_all()

    def needs_renewal(self) -> bool:
        """Whether the node has ended. Ask before each call, because another application may then have its port."""
        node = self.node
        return node is None or not node.is_running()

    def renew(self, move_to: Callable[[str], None]) -> None:
        """Finds or starts a node, and passes its endpoint to `move_to` if that is new. Raises Unavailable."""
        try:
            with self._directory.mutex:
                if not self.needs_renewal():  # another thread was first
                    return
                if self.has_ended or self._directory.is_replaced or not has_data(self.path):
                    raise DirectoryError("it has been closed, deleted or moved")
                self._attach(move_to)
        except (DirectoryError, OSError) as error:
            raise Unavailable(Reason.NO_ENDPOINT, f"can't reopen {self.path}: {error}") from None

    def _attach(self, move_to: Callable[[str], None]) -> None:
        node = self._directory.attach(self._keep_alive_s, self._node_arguments)
        if node.token != self._token:  # each node has its own token
            move_to(node.endpoint)
        self.endpoint = node.endpoint
        self._token = node.token
        self.node = node  # last, because it lets the calls of other threads proceed

    def release(self) -> None:
        """Ends the lease, and waits for the node to stop unless other clients or `keep_alive` keep it running."""
        directory = self._directory
        with directory.mutex:
            self.has_ended = True
            self.node = None
            self._on_drop.detach()
            if self in directory.leases:
                directory.leases.remove(self)
                if not directory.leases:
                    directory.detach()

    def runnable(self, message: str) -> str:
        return with_directory(message, self.path)  # adds --local to the commands that it suggests

    @staticmethod
    async def in_thread(method: Callable[..., None], *arguments: Any) -> None:
        """Runs a method like `asyncio.to_thread`, but also in an `atexit` function, where executors refuse work."""
        if threading.main_thread().is_alive():
            await asyncio.to_thread(method, *arguments)
        else:
            method(*arguments)


def check_owners(path: Path) -> None:
    """Raises PermissionError if another user could read the data, or would be locked out of their own."""
    owner = path.stat().st_uid
    # A volume or a bind mount and its subdirectories often belong to a user of the host. The files then decide.
    if not (is_trusted(owner) or os.path.isdir(path / ENGINE_DIRECTORY) or owner == mount_point_of(path).stat().st_uid):
        raise wrong_owner("it", owner)
    for name in (*DATABASE_FILES, f"{TOKEN_FILE}.new"):  # the token is written to that file first
        with suppress(FileNotFoundError):
            owner = (path / name).lstat().st_uid
            is_locked_out = owner != os.geteuid() and not os.access(path / name, os.R_OK | os.W_OK, effective_ids=True)
            if not is_trusted(owner) or is_locked_out:
                raise wrong_owner(name, owner)


def mount_point_of(path: Path) -> Path:
    """The root of the file system that contains the absolute path."""
    return next(filter(os.path.ismount, (path, *path.parents)))


def has_data(path: Path) -> bool:
    """Whether the directory holds a database. Raises DirectoryError rather than mix data with unrelated files."""
    if belongs_to_dev(path):
        raise DirectoryError(f"it belongs to `ringhold dev`: run `{dev_command(path)}`, and connect to that cluster")
    names = set(os.listdir(path)) if path.exists() else set()
    if names & {CLIENTS_FILE, GATE_FILE, DATA_LOCK_FILE} or names >= {IDENTITY_FILE, ENGINE_DIRECTORY}:
        return True
    if unrelated := [name for name in names if not name.startswith(".") and name != "lost+found"]:
        raise DirectoryError(f"it contains other files, such as {min(unrelated)!r}: use a new or empty directory")
    return False


_DIRECTORIES: dict[Path, OpenDirectory] = {}


def directory_at(path: Path) -> OpenDirectory:
    return _DIRECTORIES.setdefault(path, OpenDirectory(path))


def _disown_all() -> None:
    for directory in _DIRECTORIES.values():
        directory.disown()


class _DetachAtExit:
    """Waits for unused nodes, so that `python app.py && cp -r data backup` copies files that no longer change.

    An ordinary exit function would run before those that the application has registered earlier, which may still
    write. `atexit` drops its arguments only after it has called all functions. Without this, nodes stop a moment later.
    """

    def __del__(self) -> None:
        for directory in list(_DIRECTORIES.values()):
            # A forked pool worker drops the exit functions before it uses its clients.
            if directory.is_attached:
                with directory.mutex:
                    directory.detach()


os.register_at_fork(after_in_child=_disown_all)
atexit.register(lambda _: None, _DetachAtExit())
