"""Runs the measured processes: nodes here, other systems in modules of their own."""

import json
import os
import random
import shutil
import socket
import ssl
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from prometheus_client.parser import text_string_to_metric_families
from prometheus_client.samples import Sample

from ringhold.node.state.datadir.cluster_secret import SECRET_FILE, create_cluster_secret

from ..harness.errors import BenchmarkFailed

NODES = 3
HOST = "127.0.0.1"
PORTS = range(10_000, 20_000)
"""Below the ephemeral range, in which the first nodes' outgoing connections could take the port of a slower node."""
UNUSED_PORTS = iter(random.sample(PORTS, len(PORTS)))
READY_TIMEOUT_S = 900.0
"""etcd reads all its keys when it starts, which takes several minutes with millions of them."""
STOP_TIMEOUT_S = 10.0
POLL_INTERVAL_S = 0.01
POLL_S = 0.25
"""For polls that cost the servers work."""
BLOCK_BYTES = 512
"""The unit of `st_blocks`."""

UNSCRUBBED = {"RINGHOLD_SCRUB_BYTES_PER_S": "0"}
"""A background scrub starts a minute after its node, so it would disturb some runs and not others."""

WITHOUT_PROXIES = urllib.request.build_opener(urllib.request.ProxyHandler({}))
"""Opens URLs on this machine without the proxy of the environment."""


@dataclass(slots=True)
class Server:
    """A child process that listens on `address` and logs to `log`."""

    address: str
    log: Path
    process: subprocess.Popen[bytes]

    def cpu_s(self) -> float:
        """User and system CPU time since the start. Unlike /proc, the process's CPU clock has no steps of 10 ms."""
        clock = (~self.process.pid << 3) | 2  # as clock_getcpuclockid(3) computes it on Linux
        return time.clock_gettime(clock)

    def resident_bytes(self) -> int:
        """Resident memory, including shared pages."""
        lines = Path(f"/proc/{self.process.pid}/smaps_rollup").read_text().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith("Rss:")) * 1024

    def peak_resident_bytes(self) -> int:
        """The most resident memory since the start, or 0 if the process has ended."""
        if self.process.poll() is not None:
            return 0
        lines = Path(f"/proc/{self.process.pid}/status").read_text().splitlines()
        return sum(int(line.split()[1]) for line in lines if line.startswith("VmHWM:")) * 1024

    def reset_peak_resident_bytes(self) -> None:
        Path(f"/proc/{self.process.pid}/clear_refs").write_text("5")  # see proc(5)

    def written_bytes(self) -> int:
        """What the process has passed to `write` and its like since the start. That leaves out `send`."""
        lines = Path(f"/proc/{self.process.pid}/io").read_text().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith("wchar:"))

    def events(self, *, containing: str) -> list[dict[str, Any]]:
        """The complete lines with this text, of a log in JSON."""
        lines = self.log.read_text(errors="replace").split("\n")[:-1]
        return [json.loads(line) for line in lines if line.startswith('{"') and containing in line]

    def send_signal(self, number: int) -> None:
        self.process.send_signal(number)

    def check_running(self) -> None:
        """Raises BenchmarkFailed if the process has ended."""
        if self.process.poll() is not None:
            last_lines = "\n".join(self.log.read_text().splitlines()[-20:])
            raise BenchmarkFailed(f"the server at {self.address} ended with {self.process.returncode}:\n{last_lines}")


class Servers:
    """Processes that run within a `with` block."""

    def __init__(
        self, folder: Path, commands: Sequence[tuple[str, list[str]]], environment: Mapping[str, str] | None = None
    ) -> None:
        """`folder` has the files of the processes. `environment` is added to that of this process."""
        self.folder = folder
        self._commands = list(commands)
        self._environment = {**os.environ, **(environment or {})}
        self.servers: list[Server] = []

    @property
    def addresses(self) -> list[str]:
        return [server.address for server in self.servers]

    def __enter__(self) -> Self:
        self.folder.mkdir(parents=True, exist_ok=True)
        self.servers += [self._start(number) for number in range(len(self._commands))]
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for server in self.servers:
            server.process.terminate()
        for server in self.servers:
            try:
                server.process.wait(STOP_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                server.process.kill()
                server.process.wait()

    def _start(self, number: int) -> Server:
        address, command = self._commands[number]
        log = self.folder / f"{address.rpartition(':')[2]}.log"
        with log.open("ab") as output:
            process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=self._environment
            )
        return Server(address, log, process)

    def kill(self, number: int) -> None:
        """Send SIGKILL. Does not wait until the process has ended."""
        self.servers[number].process.kill()

    def kill_all(self) -> None:
        """For servers whose data is discarded. Stopped gracefully, they would wait seconds for successors."""
        for number in range(len(self.servers)):
            self.kill(number)

    def stop(self, number: int) -> None:
        """Send SIGTERM and wait until the process has ended. Raises TimeoutExpired."""
        self.servers[number].process.terminate()
        self.servers[number].process.wait(STOP_TIMEOUT_S)

    def restart(self, number: int) -> None:
        """Start a killed or stopped process again, with the same command."""
        self.servers[number].process.wait()
        self.servers[number] = self._start(number)

    def restart_all(self) -> None:
        """Stop all processes, start them again and wait until they are ready. Raises BenchmarkFailed."""
        for server in self.servers:
            server.process.terminate()
        for number in range(len(self.servers)):
            self.restart(number)
        self.wait_until_ready()

    def cpu_s(self) -> float:
        """CPU time of all processes since their start."""
        return sum(server.cpu_s() for server in self.servers)

    def disk_bytes(self) -> int:
        """Disk space of the files, including preallocated space."""
        return disk_bytes_of(self.folder)

    def is_ready(self, server: Server) -> bool:
        """Whether the server accepts connections."""
        host, _, port = server.address.rpartition(":")
        with socket.socket() as probe:
            return probe.connect_ex((host, int(port))) == 0

    def wait_until_ready(self) -> None:
        """Return when all are ready. Raises BenchmarkFailed."""
        self.wait_for(self.servers)

    def wait_for(self, waiting: Sequence[Server]) -> None:
        """Return when these are ready. Raises BenchmarkFailed."""
        deadline = time.monotonic() + READY_TIMEOUT_S
        while waiting := [server for server in waiting if not self.is_ready(server)]:
            for server in waiting:
                server.check_running()
            if time.monotonic() > deadline:
                raise BenchmarkFailed(f"not ready after {READY_TIMEOUT_S:.0f} s: {waiting[0].address}")
            time.sleep(POLL_INTERVAL_S)


class Cluster(Servers):
    """A cluster of Ringhold, new unless the folder has one. Each node is started by `ringhold serve`."""

    def __init__(
        self,
        folder: Path,
        engine: str,
        source: Path | None = None,
        *,
        nodes: int = NODES,
        options: Sequence[str] = (),
        environment: Mapping[str, str] | None = None,
        certificates: Path | None = None,
        ports: Sequence[int] = (),
    ) -> None:
        """`source` is a clone whose code the nodes run. If None, they run the code that is imported here.

        With `certificates`, a folder with those of all nodes, the nodes use TLS. `ports` are those for gRPC and then
        those for HTTP; by default they are free ones.
        """
        self._certificates = certificates
        addresses = [f"{HOST}:{port}" for port in ports or free_ports(2 * nodes)]
        grpc, http = addresses[:nodes], addresses[nodes:]
        seeds = ["--seeds", ",".join(http), "--bootstrap-expect", str(nodes), "--engine", engine, *options]
        super().__init__(
            folder,
            [
                (grpc[number], [*self._command(folder, number), "--grpc", grpc[number], "--http", http[number], *seeds])
                for number in range(nodes)
            ],
            {
                **(environment or {}),
                **({} if source is None else {"PYTHONPATH": str(create_package_folder(source, folder))}),
            },
        )
        self.http = http
        self._join_options = ["--engine", engine, *options]
        self._http = dict(zip(grpc, http, strict=True))

    def _command(self, folder: Path, number: int) -> list[str]:
        command, certificates = serve_command(folder, number), self._certificates
        if certificates is None:
            return command
        own = str(certificates / f"node-{number + 1}")
        files = ["--tls-cert-file", f"{own}.crt", "--tls-key-file", f"{own}.key"]
        return [*command, *files, "--tls-ca-file", str(certificates / "ca.crt")]

    def _joining_ports(self) -> Sequence[int]:
        return free_ports(2)

    def join(self) -> None:
        """Start one more node, which joins the cluster. A node that ran alone is restarted with it as its seed."""
        number = len(self.servers)
        grpc, http = (f"{HOST}:{port}" for port in self._joining_ports())
        command = [*self._command(self.folder, number), "--grpc", grpc, "--http", http, *self._join_options]
        self._commands.append((grpc, [*command, "--seeds", ",".join(self.http)]))
        self.http.append(http)
        self._http[grpc] = http
        self.servers.append(self._start(number))
        if number == 1:
            self._restart_first_with_seed(http)

    def _restart_first_with_seed(self, seed: str) -> None:
        address, command = self._commands[0]
        at = command.index("--seeds")
        self._commands[0] = (address, [*command[:at], "--seeds", seed, *self._join_options])
        self.stop(0)
        self.restart(0)

    def is_ready(self, server: Server) -> bool:
        """Whether the node reports that it is ready."""
        return self.passes(server, "ready")

    def passes(self, server: Server, check: str) -> bool:
        """Whether the node passes one of its checks below `/health/`."""
        opener, scheme = WITHOUT_PROXIES, "http"
        if self._certificates is not None:
            context = ssl.create_default_context(cafile=self._certificates / "ca.crt")
            handlers = urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context)
            opener, scheme = urllib.request.build_opener(*handlers), "https"
        try:
            with opener.open(f"{scheme}://{self._http[server.address]}/health/{check}", timeout=1.0) as answer:
                return bool(answer.status == 200)
        except urllib.error.HTTPError as error:  # status 503
            error.close()
            return False
        except OSError:  # connection refused
            return False


def disk_bytes_of(folder: Path) -> int:
    blocks = 0
    for parent, _, names in os.walk(folder):
        for name in names:
            with suppress(FileNotFoundError):  # a running server has just deleted it
                blocks += Path(parent, name).stat().st_blocks
    return blocks * BLOCK_BYTES


def samples_of(http_addresses: Iterable[str], family_name: str) -> Iterator[Sample]:
    """The samples of one metric family from all servers."""
    for address in http_addresses:
        with WITHOUT_PROXIES.open(f"http://{address}/metrics", timeout=5.0) as answer:
            text = answer.read().decode()
        for family in text_string_to_metric_families(text):
            if family.name == family_name:
                yield from family.samples


def create_package_folder(source: Path, folder: Path) -> Path:
    """Create a folder in which the clone `source` is importable as `ringhold`."""
    path = folder / "source"
    path.mkdir(parents=True, exist_ok=True)
    (path / "ringhold").unlink(missing_ok=True)
    (path / "ringhold").symlink_to(source.resolve(), target_is_directory=True)
    return path


def serve_command(folder: Path, number: int) -> list[str]:
    name = f"node-{number + 1}"
    (folder / name).mkdir(parents=True, exist_ok=True)
    create_cluster_secret(folder / SECRET_FILE)
    shutil.copy(folder / SECRET_FILE, folder / name / SECRET_FILE)  # without a flag, which earlier versions do not have
    command = [sys.executable, "-P", "-m", "ringhold", "serve", "--log-level", "warning"]
    return [*command, "--name", name, "--data-dir", str(folder / name)]


def free_ports(count: int) -> list[int]:
    """Ports that are free now, and that this process has not chosen before. Raises BenchmarkFailed."""
    ports = list(islice(filter(is_free, UNUSED_PORTS), count))
    if len(ports) < count:
        raise BenchmarkFailed(f"too few ports from {PORTS[0]} to {PORTS[-1]} are free")
    return ports


def is_free(port: int) -> bool:
    try:
        socket.create_server((HOST, port)).close()
    except OSError:
        return False
    return True
