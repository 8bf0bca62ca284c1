"""Runs the node behind `Client.local`: one for each directory, shared by the clients of this process.

See docs/guide/local.md.
"""

import atexit
import os
import secrets
import threading
import time
import weakref
from contextlib import ExitStack
from pathlib import Path

from ...api._internal.host.durability import write_durably
from ...api._internal.host.system import IS_POSIX
from ..datadir.cluster_secret import SECRET_FILE, ClusterSecretError, create_cluster_secret, restrict_access
from ..datadir.folder import IDENTITY_FILE, LOCK_FILE, read_identity
from ..datadir.process_folders import further_members
from ..runtime.signals import exit_text
from ..storage.folder_lock import FolderError, FolderInUse, FolderLock
from .children import (
    HOST,
    NEEDS_POSIX,
    POLL_INTERVAL_S,
    STOP_TIMEOUT_S,
    ChildNode,
    LocalNode,
    reserved_port,
    serve_command,
    wait_for_start,
)

OWNER_LOCK_FILE = "local.lock"
"""Locked by the application. The node's own lock outlasts a killed application by a moment."""
TOKEN_FILE = "local.token"  # noqa: S105 - the name of a file
LOG_FILE = "local.log"


class OpenDirectory:
    """A directory that this process has locked, and its node. The addresses and the token survive a node's restart."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.token = secrets.token_hex(32)
        self.leases: set[int] = set()
        self.child: ChildNode | None = None
        check_is_for_data(path)
        with ExitStack() as held:
            held.callback(FolderLock(path, OWNER_LOCK_FILE).release)
            self._lock_status = (path / OWNER_LOCK_FILE).stat()
            wait_for_earlier_node(path)
            ports = [held.enter_context(reserved_port()).getsockname()[1] for _ in range(2)]
            self.grpc, self._http = (f"{HOST}:{port}" for port in ports)
            (path / LOG_FILE).unlink(missing_ok=True)
            self._held = held.pop_all()

    @property
    def is_replaced(self) -> bool:
        """Whether the directory was deleted or moved while it was open, as by a notebook cell that starts afresh."""
        return not self.is_at(self.path)

    def is_at(self, path: Path) -> bool:
        lock_file = path / OWNER_LOCK_FILE
        return lock_file.exists() and os.path.samestat(lock_file.stat(), self._lock_status)

    def ensure_running(self) -> None:
        """Returns when the node serves. Raises FolderError, ClusterSecretError and OSError."""
        if self.child is not None:
            if self.child.exit_code is None:
                return
            self.child.kill()  # closes its pipe
        with ExitStack() as on_failure:
            self.child = self._start()
            on_failure.callback(self.child.kill)
            if failure := wait_for_start([self.child]):
                raise FolderError(failure)
            on_failure.pop_all()

    def _start(self) -> ChildNode:
        token_file = self.path / TOKEN_FILE
        secret_file = self.path / SECRET_FILE
        settings = {"owner_token_file": token_file, "log_level": "warning"}
        identity = read_identity(self.path)
        if identity is None:
            create_cluster_secret(secret_file)
        elif identity.left or (identity.former and not identity.cluster_id) or further_members(self.path):
            raise FolderError("it belongs to a cluster of several nodes: start it with `ringhold serve`")
        else:
            settings |= {"cluster": identity.cluster, "engine": identity.engine}
        if not secret_file.exists():  # it is kept elsewhere, and `ringhold serve` must not find a wrong one here later
            secret_file = token_file
        restrict_access(secret_file)  # as `serve` does: git and zip files don't keep its mode
        write_durably(token_file, self.token.encode())
        node = LocalNode(identity.name if identity else "local", self.grpc, self._http, self.path)
        command = serve_command(node, [node], secret_file)
        return ChildNode(node=node, command=command, settings=settings, log_file=self.path / LOG_FILE)

    def close(self) -> None:
        """Stops the node, and unlocks the directory."""
        with self._held:
            if self.child is None:
                return
            if self.is_replaced:
                self.child.kill()  # it must write nothing to the new directory
            else:
                self.child.stop()
                (self.path / TOKEN_FILE).unlink(missing_ok=True)

    def disown(self) -> None:
        """In a forked process, whose copy of the lock would outlast the parent."""
        self.child = None
        self._held.close()


class DirectoryLease:
    """Keeps the node of a directory running until it is released or garbage-collected."""

    def __init__(self, directory: OpenDirectory) -> None:
        self._directory = directory
        self.endpoint = directory.grpc
        self.token = directory.token
        directory.leases.add(id(self))
        weakref.finalize(self, DIRECTORIES.abandon, directory, id(self)).atexit = False

    def release(self) -> None:
        """Returns when the node has stopped, if this was its last lease."""
        self._directory.leases.discard(id(self))
        DIRECTORIES.close_unused()

    def explain(self, error: Exception) -> None:
        """Adds a note to the error of a call if the node has ended."""
        child = self._directory.child
        if child is not None and child.exit_code is not None:
            log_file = self._directory.path / LOG_FILE
            error.add_note(f"The node {exit_text(child.exit_code)}; see {log_file}. `Client.local` starts it again.")


class OpenDirectories:
    """The directories that this process has open. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.RLock()  # a signal handler may close a client
        self._by_path: dict[Path, OpenDirectory] = {}

    def lease(self, given: str | os.PathLike[str]) -> DirectoryLease:
        """Returns when the directory's node serves. Raises RuntimeError."""
        if not IS_POSIX:
            raise RuntimeError(NEEDS_POSIX)
        if not os.fspath(given):
            raise ValueError("the path of the directory is empty")
        path = Path(given).expanduser().resolve()
        try:
            with self._lock:
                return self._lease(path)
        except FolderInUse as error:
            raise RuntimeError(
                f"{error}. To share the data between processes, run one `ringhold serve --data-dir {path}`, "
                "and connect with Client() instead of Client.local()"
            ) from None
        except (FolderError, ClusterSecretError, OSError) as error:
            raise RuntimeError(f"can't open {path}: {error}") from None

    def _lease(self, path: Path) -> DirectoryLease:
        for former, moved in self._by_path.copy().items():
            if moved.is_at(path) and moved.is_replaced and self._by_path.pop(former, None) is not None:
                moved.close()  # its node still uses the former path
        # Unlisted until it has its lease, or a garbage collection in between could close it.
        directory = self._by_path.pop(path, None)
        if directory is not None and directory.is_replaced:
            directory.close()
            directory = None
        directory = directory or OpenDirectory(path)
        lease = DirectoryLease(directory)
        self._by_path[path] = directory
        with ExitStack() as on_failure:
            on_failure.callback(lease.release)
            directory.ensure_running()
            on_failure.pop_all()
        return lease

    def close_unused(self) -> None:
        with self._lock:
            for path, directory in self._by_path.copy().items():
                if not directory.leases and self._by_path.pop(path, None) is not None:
                    directory.close()

    def abandon(self, directory: OpenDirectory, lease_id: int) -> None:
        """A finalizer must not wait for another thread. What it skips is closed at the next release, or at exit."""
        directory.leases.discard(lease_id)
        if self._lock.acquire(blocking=False):
            try:
                self.close_unused()
            finally:
                self._lock.release()

    def close_all(self) -> None:
        """At exit, so that the next command finds the directories unlocked."""
        with self._lock:
            while self._by_path:
                self._by_path.popitem()[1].close()

    def disown(self) -> None:
        """In a forked process."""
        self._lock = threading.RLock()
        while self._by_path:
            self._by_path.popitem()[1].disown()


DIRECTORIES = OpenDirectories()
if IS_POSIX:
    atexit.register(DIRECTORIES.close_all)
    os.register_at_fork(after_in_child=DIRECTORIES.disown)


def check_is_for_data(path: Path) -> None:
    """Raises FolderError rather than mix the node's files with unrelated ones."""
    names = {each.name for each in path.iterdir()} if path.exists() else set()
    if names & {IDENTITY_FILE, LOCK_FILE, OWNER_LOCK_FILE}:
        read_identity(path)  # another program may have a file of this name
    elif (path / "node-1" / IDENTITY_FILE).exists():
        raise FolderError("it belongs to `ringhold dev`: start that, and connect with Client()")
    elif unrelated := [name for name in names if not name.startswith(".") and name != "lost+found"]:
        raise FolderError(f"it contains other files, such as {min(unrelated)!r}: use a new or empty directory")


def wait_for_earlier_node(path: Path) -> None:
    """Raises FolderInUse if a node has the directory. A leftover token shows one that stops, as its parent has died."""
    patience_s = STOP_TIMEOUT_S if (path / TOKEN_FILE).exists() else 0.0
    deadline = time.monotonic() + patience_s
    while True:
        try:
            FolderLock(path, LOCK_FILE).release()
        except FolderInUse:
            if time.monotonic() >= deadline:
                raise
            time.sleep(POLL_INTERVAL_S)
        else:
            return
