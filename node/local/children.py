"""Starts nodes as children that never outlive their parent. Application tests load it, so it imports no node code."""

import os
import socket
import subprocess
import time
import weakref
from collections.abc import Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException
from pathlib import Path

from ...core.host.durability import FILE_MODE
from ...core.host.interpreter import node_environment, python_executable
from ...core.host.system import IS_POSIX, now_s
from ..base.runtime.readiness import RULES_ARE_OUTDATED
from ..base.runtime.signals import exit_text

HOST = "127.0.0.1"
READY_TIMEOUT_S = 60.0
STOP_TIMEOUT_S = 10.0
PROBE_TIMEOUT_S = 1.0
POLL_INTERVAL_S = 0.01
LOG_LINES_SHOWN = 20


@dataclass(frozen=True, slots=True)
class LocalNode:
    name: str
    grpc: str
    http: str
    data_dir: Path


def local_nodes(directory: Path, ports: Sequence[int]) -> list[LocalNode]:
    """Nodes named node-1, node-2, …. Each gets the next two ports and its own directory.

    >>> local_nodes(Path("d"), [5001, 5002])
    [LocalNode(name='node-1', grpc='127.0.0.1:5001', http='127.0.0.1:5002', data_dir=PosixPath('d/node-1'))]
    """
    pairs = enumerate(zip(ports[::2], ports[1::2], strict=True), 1)
    return [
        LocalNode(f"node-{n}", f"{HOST}:{grpc}", f"{HOST}:{http}", directory / f"node-{n}") for n, (grpc, http) in pairs
    ]


def serve_command(node: LocalNode, nodes: Sequence[LocalNode], secret_file: Path) -> list[str]:
    """The command of one of `nodes`, which form a cluster. The node stops when its stdin closes."""
    command = [python_executable(), "-P", "-m", "ringhold", "serve", "--stop-with-stdin", "--name", node.name]
    command += ["--data-dir", str(node.data_dir), "--grpc", node.grpc, "--http", node.http]
    # The settings that it inherits may name other addresses, as those of the image do.
    command += ["--advertise-grpc", node.grpc, "--advertise-http", node.http]
    command += ["--cluster-secret-file", str(secret_file)]
    if len(nodes) > 1:
        command += ["--seeds", ",".join(each.http for each in nodes), "--bootstrap-expect", str(len(nodes))]
    return command


class ChildNode:
    """A node process, which starts at once. Its output is appended to `log_file`."""

    def __init__(
        self, *, node: LocalNode, command: Sequence[str], settings: Mapping[str, object], log_file: Path
    ) -> None:
        self.node = node
        self._log_file = log_file
        with open(log_file, "ab", opener=lambda name, flags: os.open(name, flags, FILE_MODE)) as log:
            self._process = subprocess.Popen(  # noqa: S603 (our own interpreter)
                command,
                stdin=subprocess.PIPE,  # closed when this process ends for any reason, which stops the node
                stdout=log,
                stderr=log,
                process_group=0,  # Ctrl-C in a debugger or a notebook must not reach it
                env=environment_with(settings),
            )
        _CHILDREN.add(self)

    @property
    def exit_code(self) -> int | None:
        """The exit code of the process; None while it runs."""
        return self._process.poll()

    def kill(self) -> None:
        with self._process:  # closes its stdin, and waits
            self._process.kill()

    def describe(self, problem: str) -> str:
        """The problem, followed by the end of the node's log."""
        lines = self._log_file.read_text(errors="replace").splitlines()
        return "\n".join([f"{self.node.name} {problem}:", *lines[-LOG_LINES_SHOWN:]])

    def disown(self) -> None:
        """Release the node in a forked process, which must neither keep it alive by its pipe nor stop it."""
        assert self._process.stdin is not None
        self._process.stdin.close()
        self._process.returncode = 0  # so that Popen sends no signal, and does not warn that the node is running


_CHILDREN: weakref.WeakSet[ChildNode] = weakref.WeakSet()


def _disown_children() -> None:
    for child in _CHILDREN:
        child.disown()


if IS_POSIX:
    os.register_at_fork(after_in_child=_disown_children)


def environment_with(settings: Mapping[str, object]) -> dict[str, str]:
    environment = node_environment()
    for name, value in settings.items():
        environment[f"RINGHOLD_{name.upper().replace('.', '__')}"] = str(value)
    return environment


def wait_for_start(children: Sequence[ChildNode]) -> str | None:
    """Wait until all nodes serve. Returns None, or the reason why one of them does not."""
    deadline = now_s() + READY_TIMEOUT_S
    waiting = list(children)
    while waiting := [child for child in waiting if not is_ready(child.node)]:
        for child in children:
            if child.exit_code is not None:
                return child.describe(exit_text(child.exit_code))
        if now_s() > deadline:
            return waiting[0].describe(f"does not serve after {READY_TIMEOUT_S:.0f} s")
        time.sleep(POLL_INTERVAL_S)
    return None


def reserved_port() -> socket.socket:
    """A socket that is bound and never listens. A node can listen on its port, but the system gives it to nobody else.

    A port that is only free now could be taken before the node starts, or while it is down.
    """
    reservation = socket.socket()
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservation.bind(("", 0))  # BSD lets another socket share the port only with a more specific address
    return reservation


def is_ready(node: LocalNode) -> bool:
    """Whether the node serves, or only waits for the system group to confirm its access rules.

    A test may restart the voters of that group later, and can't tell which nodes they are. The function blocks, because
    a fixture may run inside an event loop.
    """
    try:
        with closing(HTTPConnection(node.http, timeout=PROBE_TIMEOUT_S)) as connection:
            connection.request("GET", "/health/ready")
            with connection.getresponse() as response:
                return response.status == 200 or RULES_ARE_OUTDATED.encode() in response.read()
    except OSError, HTTPException:
        return False
