"""Launches the node of a local directory, and finds out where it listens."""

import json
import os
import subprocess
import time
import weakref
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

from ..host.interpreter import node_environment, python_executable
from ..host.system import now_s
from .locks import (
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
    network_namespace,
    pause,
    wrong_owner,
)

DATA_LOCK_FILE = "node.lock"
"""Every kind of node locks it."""
LOG_LINES_SHOWN = 20
PROBE_BYTES = 64 * 1024
"""More than a file system stores without a free block."""
REMOTE_NODE_WAIT_S = 2.0
"""How long a node on another machine has to answer. The first start after a power loss takes this much longer."""
OTHER_MACHINE = "it is open on another machine: run `ringhold serve` there, and connect with Client()"


def check_no_remote_node(directory: Path, gate: Gate) -> None:
    """Raises DirectoryError if a node serves on another machine, whose locks the file system does not show.

    Its file looks like one that was left before a reboot, but a running node touches it after each visit at the gate.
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
    """Opens the file, which makes a network file system refresh its cached times."""
    with closing(LockFile(path)) as file:
        return os.fstat(file.descriptor).st_mtime_ns


def is_from_other_boot(report: dict[str, Any]) -> bool:
    """False if either ID is unknown. Nodes of release 0.6.0 report none."""
    return len({report.get("boot", ""), boot_id()} - {""}) > 1


def launch_node(directory: Path, gate: Gate, arguments: list[str]) -> None:
    """Returns when the node has locked its file, long before it serves. Raises DirectoryError and OSError."""
    if not (directory / TOKEN_FILE).exists():  # a leftover token shows a crash, whose log is worth keeping
        if is_locked(directory / DATA_LOCK_FILE):
            raise DirectoryError("it is in use by a server: stop that, or connect to it with Client()")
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
        return not self._file.try_shared()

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
        if len({report["network"], network_namespace()} - {""}) > 1:
            raise DirectoryError("it is open in another container: run `ringhold serve`, and connect with Client()")
        self.endpoint = report["grpc"]
        self.token = report["token"]
