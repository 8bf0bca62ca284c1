"""Launches the node of a local directory, and finds out where it listens."""

import json
import os
import subprocess
import weakref
from contextlib import closing
from pathlib import Path

from ..host.interpreter import node_environment, python_executable
from .locks import (
    LOG_FILE,
    NODE_FILE,
    TOKEN_FILE,
    DirectoryError,
    Gate,
    LockFile,
    is_locked,
    network_namespace,
    pause,
)

DATA_LOCK_FILE = "node.lock"
"""Every kind of node locks it."""
LOG_LINES_SHOWN = 20


def launch_node(directory: Path, gate: Gate, arguments: list[str]) -> None:
    """Returns when the node has locked its file, long before it serves. Raises DirectoryError and OSError."""
    if not (directory / TOKEN_FILE).exists():  # a leftover token shows a crash, whose log is worth keeping
        if is_locked(directory / DATA_LOCK_FILE):
            raise DirectoryError("it is in use by a server: stop that, or connect to it with Client()")
        (directory / LOG_FILE).unlink(missing_ok=True)
    (directory / NODE_FILE).unlink(missing_ok=True)
    with closing(LockFile(directory / LOG_FILE, os.O_CREAT | os.O_APPEND)) as log:
        subprocess.run(  # noqa: S603 - this interpreter and a module of this package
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
        raise start_failure(directory)


def start_failure(directory: Path) -> DirectoryError:
    lines = (directory / LOG_FILE).read_text(errors="replace").splitlines()
    return DirectoryError("\n".join([f"its node ended while starting. {LOG_FILE} says:", *lines[-LOG_LINES_SHOWN:]]))


class NodeHandle:
    """One node process. Its successor has another file, address and token."""

    def __init__(self, directory: Path) -> None:
        self.endpoint = ""
        self.token = ""
        self._directory = directory
        self._file = LockFile(directory / NODE_FILE)
        # Not closed explicitly, because other threads may be calling `is_running`.
        weakref.finalize(self, os.close, self._file.descriptor).atexit = False

    def is_running(self) -> bool:
        return not self._file.try_shared()

    def wait_until_ready(self, deadline: float) -> None:
        """Sets `endpoint` and `token`. Raises DirectoryError and TimeoutError."""
        while self.is_running() and not self._file.read().endswith("\n"):
            pause(deadline, f"its node does not serve yet: see {LOG_FILE}")
        line = self._file.read()
        if not line.endswith("\n"):
            raise start_failure(self._directory)
        report = json.loads(line)
        if "error" in report:
            raise DirectoryError(report["error"])
        if len({report["network"], network_namespace()} - {""}) > 1:
            raise DirectoryError("it is open in another container: run `ringhold serve`, and connect with Client()")
        self.endpoint = report["grpc"]
        self.token = report["token"]
