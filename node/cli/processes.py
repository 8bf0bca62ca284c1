"""Starts, watches and stops several node processes on this machine, for `ringhold dev` and the demos."""

import asyncio
import os
import signal
import socket
from collections.abc import AsyncIterator, Callable, Coroutine, Sequence
from contextlib import closing
from typing import Any, Self, TypeAlias

from ...api.views.errors import CommandFailed
from ...core.host.durability import make_directory
from ...core.text.addresses import parse_address
from ..base.runtime.signals import exit_text, stop_signals
from ..local.children import PROBE_TIMEOUT_S, STOP_TIMEOUT_S, LocalNode, serve_command
from ..state.datadir.cluster_secret import SECRET_FILE, ClusterSecretError, create_cluster_secret

POLL_INTERVAL_S = 0.05
REPORT_INTERVAL_S = 15.0
KILL_DELAY_S = 1.0  # a terminal and a wrapper (make, timeout) may deliver the same Ctrl-C twice
READ_BYTES = 64 * 1024
LINE_BYTES_MAX = 1024 * 1024

TLS_VARIABLES = "RINGHOLD_TLS_"
"""Client commands use these variables too, possibly for another cluster, so local nodes don't inherit them."""

CLEAN_EXIT_CODES = (0, -signal.SIGTERM)  # killed by SIGTERM before it had installed its handler

ReportLine: TypeAlias = Callable[[str, str], None]
"""Called with the name of a node and a line of its output, or a line about it."""


class NodeProcesses:
    """An async context manager that runs nodes as child processes and stops them at the end.

    `__aenter__` returns when the processes are started, `wait_until_ready` when they serve. If a child exits, this is
    reported, and the others keep running. Each child has its own process group, so that Ctrl-C reaches only this
    process. If this process is killed, the nodes drain and stop by themselves.
    """

    def __init__(self, *, nodes: Sequence[LocalNode], report: ReportLine, arguments: Sequence[str] = ()) -> None:
        self._nodes = nodes
        self._report = report
        self._arguments = arguments
        self._secret_file = nodes[0].data_dir.parent / SECRET_FILE
        """Shared by all nodes under the same parent directory, also by those of other instances."""
        self._processes: dict[str, asyncio.subprocess.Process] = {}
        self._watchers: list[asyncio.Task[None]] = []
        self._is_stopping = False

    @property
    def endpoints(self) -> list[str]:
        return [node.grpc for node in self._nodes]

    @property
    def running_names(self) -> list[str]:
        return [name for name, process in self._processes.items() if process.returncode is None]

    async def __aenter__(self) -> Self:
        check_ports_are_free(self._nodes)
        try:
            create_cluster_secret(self._secret_file)
        except ClusterSecretError as error:
            raise CommandFailed(str(error)) from error
        try:
            for node in self._nodes:
                await self._start(node)
        except OSError as error:
            await self.stop()
            raise CommandFailed(f"can't start a node: {error}") from error
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()

    async def wait_until_ready(self) -> None:
        """Return when all nodes serve, however long a busy machine needs. Raises CommandFailed if one exits first."""
        now = asyncio.get_running_loop().time
        started_at = reported_at = now()
        waiting = list(self._nodes)
        while waiting := [node for node in waiting if not await is_ready(node.http)]:
            for name, process in self._processes.items():
                if process.returncode is not None:
                    ended = exit_text(process.returncode)
                    raise CommandFailed(f"{name} did not start: it {ended}; see its output above")
            if now() - reported_at >= REPORT_INTERVAL_S:
                reported_at = now()
                for node in waiting:
                    self._report(node.name, f"still starting after {reported_at - started_at:.0f} s; Ctrl-C stops it")
            await asyncio.sleep(POLL_INTERVAL_S)

    async def wait_until_exited(self) -> None:
        await asyncio.wait(self._watchers)

    async def stop(self) -> list[str]:
        """Send SIGTERM to all nodes, kill those that are still running after STOP_TIMEOUT_S, and wait for all of them.

        Returns a description of each node that was running and did not exit cleanly.
        """
        self._is_stopping = True
        running = self.running_names
        self._send(signal.SIGTERM)
        late = (await asyncio.wait(self._watchers, timeout=STOP_TIMEOUT_S))[1] if self._watchers else None
        if late:
            for name in self.running_names:
                self._report(name, f"did not stop within {STOP_TIMEOUT_S:.0f} s, killing it")
            self.kill()
            await asyncio.wait(late)
        codes = {name: self._processes[name].returncode for name in running}
        return [f"{name} {exit_text(code)}" for name, code in codes.items() if code not in CLEAN_EXIT_CODES]

    def kill(self) -> None:
        self._send(signal.SIGKILL)

    def _send(self, number: signal.Signals) -> None:
        for process in self._processes.values():
            if process.returncode is None:
                process.send_signal(number)

    async def _start(self, node: LocalNode) -> None:
        make_directory(node.data_dir)
        process = await asyncio.create_subprocess_exec(
            *serve_command(node, self._nodes, self._secret_file),
            *self._arguments,
            stdin=asyncio.subprocess.PIPE,  # closed when this process ends for any reason, which stops the node
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
            process_group=0,
            env={name: value for name, value in os.environ.items() if not name.startswith(TLS_VARIABLES)},
        )
        self._processes[node.name] = process
        self._watchers.append(asyncio.create_task(self._watch(node.name, process), name=f"attend {node.name}"))

    async def _watch(self, name: str, process: asyncio.subprocess.Process) -> None:
        assert process.stdout is not None
        async for line in read_lines(process.stdout):
            self._report(name, line)
        code = await process.wait()
        if not self._is_stopping:
            self._report(
                name, f"{exit_text(code)}; the other nodes keep running" if self.running_names else exit_text(code)
            )


async def read_lines(stream: asyncio.StreamReader) -> AsyncIterator[str]:
    """The lines of a stream without line ends. A line over LINE_BYTES_MAX is split."""
    partial_line = b""
    while chunk := await stream.read(READ_BYTES):
        *complete, partial_line = (partial_line + chunk).split(b"\n")
        for line in complete:
            yield line.decode(errors="replace")
        if len(partial_line) > LINE_BYTES_MAX:
            yield partial_line.decode(errors="replace")
            partial_line = b""
    if partial_line:
        yield partial_line.decode(errors="replace")


async def is_ready(http: str) -> bool:
    """Whether the node at this HTTP address serves."""
    host, port = parse_address(http)
    try:
        async with asyncio.timeout(PROBE_TIMEOUT_S):
            reader, writer = await asyncio.open_connection(host, port)
            with closing(writer):
                writer.write(f"GET /health/ready HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n".encode())
                return b" 200 " in await reader.readline()
    except OSError:  # refused, reset, timed out
        return False


def check_ports_are_free(nodes: Sequence[LocalNode]) -> None:
    """Raise CommandFailed if a port of a node is in use."""
    for address in [address for node in nodes for address in (node.grpc, node.http)]:
        with socket.socket() as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind(parse_address(address))
            except OSError as error:
                raise CommandFailed(f"can't listen on {address}: {os.strerror(error.errno or 0)}") from error


def stop_on_signals(cluster: NodeProcesses) -> asyncio.Event:
    """An event that is set by the first stop signal. A signal at least KILL_DELAY_S later kills the nodes."""
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    first_at: float | None = None

    def stop_or_kill() -> None:
        nonlocal first_at
        first_at = first_at or loop.time()
        stop.set()
        if loop.time() - first_at >= KILL_DELAY_S:
            cluster.kill()

    for number in stop_signals():
        loop.add_signal_handler(number, stop_or_kill)
    return stop


async def finishes_before(work: Coroutine[Any, Any, object], stop: asyncio.Event) -> bool:
    """Run `work`, but cancel it when `stop` is set. Returns whether it ended before that. Raises what it raises."""
    task, stopping = asyncio.create_task(work), asyncio.create_task(stop.wait())
    await asyncio.wait((task, stopping), return_when=asyncio.FIRST_COMPLETED)
    has_ended = task.done()
    task.cancel()
    stopping.cancel()
    await asyncio.wait((task, stopping))
    if has_ended:
        task.result()
    return has_ended
