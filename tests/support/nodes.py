"""Real nodes as processes on this machine."""

import os
import signal
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from http.client import HTTPResponse
from io import BytesIO, TextIOWrapper
from pathlib import Path
from urllib.error import HTTPError, URLError

from ringhold import Client, Tls
from ringhold.gossip.cluster_secrets import ClusterSecrets
from ringhold.node.state.datadir.cluster_secret import SECRET_FILE, create_cluster_secret, read_cluster_secrets

from .forked_processes import ForkedProcess
from .polling import PAUSE_S, wait_for_progress
from .ports import free_ports
from .releases import RELEASE_0_1_FORMAT_1, Release

READY_TIMEOUT_S = 120.0
STOP_TIMEOUT_S = 60.0
PAUSE_S_MAX = 0.2
PARTITIONS = 8
FEW_PARTITIONS = ("--partitions", str(PARTITIONS))
"""Each node still leads several, but elections, moves and queries cost much less than with the default."""
DEAD_PROXY = {"http_proxy": "http://127.0.0.1:1", "https_proxy": "http://127.0.0.1:1", "no_proxy": ""}
"""Added to the environment of every node, which must ignore proxies."""


def wait_until(condition: Callable[[], object], what: str, timeout_s: float = READY_TIMEOUT_S) -> None:
    """Poll until `condition` holds. Raises AssertionError after `timeout_s`, for which no test is rerun."""
    began = time.monotonic()
    while not condition():
        waited_s = time.monotonic() - began
        assert waited_s < timeout_s, f"not within {timeout_s} s: {what}"
        # Most conditions call nodes, so frequent polling would be the main cost of a long wait.
        time.sleep(min(PAUSE_S + waited_s / 10, PAUSE_S_MAX))


@dataclass
class NodeProcess:
    """A node: its addresses, options and environment, and its process while it runs."""

    name: str
    grpc: str
    http: str
    data_dir: Path
    arguments: Sequence[str] = ()
    environment: Mapping[str, str] = field(default_factory=dict)
    """Added to the test's own environment."""
    certificates: Path | None = None
    """A folder with the certificates of the cluster, for TLS. The test uses that of the node, too."""
    command_prefix: Sequence[str] = ()
    """Arguments before the node's command, for example to run it in a namespace. Without them, it is forked."""
    release: Release | None = None
    """The earlier release that the next start runs, instead of the package under test."""
    process: "subprocess.Popen[bytes] | ForkedProcess | None" = None
    log: Path = field(init=False)
    _awaited: object = field(default=None, init=False, repr=False)
    """The process whose exit code the test has asked for."""

    def __post_init__(self) -> None:
        self.log = self.data_dir.parent / f"{self.name}.log"

    @property
    def node_names(self) -> list[str]:
        """The names of the nodes that the command runs."""
        return [self.name]

    @property
    def command(self) -> list[str]:
        """The arguments of `ringhold`."""
        flags = {"--data-dir": str(self.data_dir), "--grpc": self.grpc, "--http": self.http, "--name": self.name}
        if self.certificates is not None:
            flags |= {
                "--tls-cert-file": str(self.certificates / f"{self.name}.crt"),
                "--tls-key-file": str(self.certificates / f"{self.name}.key"),
                "--tls-ca-file": str(self.certificates / "ca.crt"),
            }
        words = [word for flag in flags.items() for word in flag]
        return ["serve", *with_last_values([*words, *self.arguments])]

    @property
    def secret_file(self) -> Path:
        """The file with the cluster secret. Nodes whose logs are in the same folder share it."""
        return self.log.with_name(SECRET_FILE)

    def cluster_secrets(self) -> ClusterSecrets:
        return ClusterSecrets(read_cluster_secrets(self.secret_file))

    def start(self) -> None:
        self.check_not_failed()
        create_cluster_secret(self.secret_file)
        shared = {"RINGHOLD_CLUSTER_SECRET_FILE": str(self.secret_file)}
        if self.release is not None:
            # Format 1 has no cluster secret, and rejects the variable.
            shared = self.release.environment | ({} if self.release == RELEASE_0_1_FORMAT_1 else shared)
        environment = {**os.environ, **DEAD_PROXY, **shared, **self.environment}
        if not self.command_prefix and self.release is None:
            self.process = ForkedProcess(self.command, environment, self.log)
            return
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                [*self.command_prefix, sys.executable, "-m", "ringhold", *self.command],
                stdout=log,
                stderr=log,
                stdin=subprocess.DEVNULL,
                env=environment,
            )

    def is_ready(self) -> bool:
        assert self.process is not None
        assert self.process.poll() is None, f"{self.name} ended with {self.process.returncode}:\n{self.output}"
        return self.http_status("/health/ready") == 200

    def open_http(self, path: str, timeout_s: float) -> HTTPResponse:
        """The response to a GET request. Raises URLError or OSError."""
        if self.certificates is None:
            return urllib.request.urlopen(f"http://{self.http}{path}", timeout=timeout_s)  # type: ignore[no-any-return]
        context = ssl.create_default_context(cafile=self.certificates / "ca.crt")
        context.check_hostname = False  # the pods of tests have other addresses than their certificates
        context.load_cert_chain(self.certificates / f"{self.name}.crt", self.certificates / f"{self.name}.key")
        return urllib.request.urlopen(  # type: ignore[no-any-return]
            f"https://{self.http}{path}", timeout=timeout_s, context=context
        )

    def http_status(self, path: str) -> int:
        """The status of a GET request; 0 if there is no response."""
        try:
            with self.open_http(path, 2) as response:
                return int(response.status)
        except HTTPError as error:
            with error:
                return error.code
        except URLError, OSError:
            return 0

    def wait_until_ready(self) -> None:
        wait_until(self.is_ready, f"{self.name} is ready\n{self.output}")

    def kill(self) -> None:
        """Kill the process by SIGKILL, and wait until it has ended."""
        self.check_not_failed()
        self._end(signal.SIGKILL)

    def terminate(self) -> int:
        """Stop the process by SIGTERM. Returns its exit code."""
        return self._end(signal.SIGTERM)

    def wait(self, timeout_s: float = STOP_TIMEOUT_S) -> int:
        """Wait until the node exits by itself. Returns its exit code."""
        assert self.process is not None
        self._awaited = self.process
        return self.process.wait(timeout_s)

    def check_not_failed(self) -> None:
        """Raises AssertionError if the process has ended with an error that the test has not waited for."""
        if self.process is not None and self.process is not self._awaited:
            code = self.process.poll()
            assert code in {None, 0, -signal.SIGKILL}, f"{self.name} ended unnoticed with {code}:\n{self.output}"

    def signal(self, number: int) -> None:
        assert self.process is not None
        os.kill(self.process.pid, number)

    def _end(self, number: int) -> int:
        assert self.process is not None
        if self.process.poll() is None:
            with suppress(ProcessLookupError):  # the fork server has reaped it, and has not reported that yet
                self.signal(number)
        code = self.process.wait(STOP_TIMEOUT_S)
        self.process = None
        return code

    @property
    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    @property
    def output(self) -> str:
        return self.log.read_text() if self.log.exists() else ""


def with_last_values(words: Sequence[str]) -> list[str]:
    """Lets a test override a flag by appending it, which the command would refuse."""
    flags: dict[str, list[str]] = {}
    for word in words:
        if str(word).startswith("--"):
            values = flags[word.partition("=")[0]] = []
        values.append(word)
    return [word for values in flags.values() for word in values]


def node_processes(folder: Path, count: int, arguments: Sequence[str] = ()) -> list[NodeProcess]:
    """The nodes of a new cluster. They are not started."""
    folder.mkdir(parents=True, exist_ok=True)
    ports = free_ports(2 * count)
    https = [f"127.0.0.1:{port}" for port in ports[count:]]
    forming = ["--seeds", ",".join(https), "--bootstrap-expect", str(count)] if count > 1 else []
    return [
        NodeProcess(
            f"node-{number + 1}",
            f"127.0.0.1:{ports[number]}",
            https[number],
            folder / f"node-{number + 1}",
            [*forming, *arguments],
        )
        for number in range(count)
    ]


@contextmanager
def running_nodes(nodes: Sequence[NodeProcess]) -> Iterator[Sequence[NodeProcess]]:
    """Run the nodes during the block, which starts when all are ready. At the end they are killed.

    Fails if a node has failed unnoticed, since the others may have served the test. A test expects an exit by `wait`.
    """
    # A node that does not become ready with earlier data may have lost some, so only a new cluster's start is rerun.
    wait = wait_until if any(any(node.data_dir.glob("*")) for node in nodes) else wait_for_progress
    try:
        for node in nodes:
            node.start()
        for node in nodes:
            wait(node.is_ready, f"{node.name} is ready", READY_TIMEOUT_S)
        yield nodes
        for node in nodes:
            node.check_not_failed()
    finally:
        for node in nodes:
            if node.is_running:
                node.kill()


def restart_with_seeds(first: NodeProcess, *joiners: NodeProcess) -> None:
    """Let nodes join one that was started alone. It serves again once one of them runs."""
    assert first.terminate() == 0
    first.arguments = [*first.arguments, "--seeds", ",".join(node.http for node in joiners)]
    first.start()


def wait_for_preferred_leaders(endpoint: str, tls: Tls | bool = False) -> None:
    """In its first seconds, a cluster moves leaderships."""
    with Client(endpoint, tls=tls) as client:
        wait_until(
            lambda: all(each.leader == each.replicas[0] for each in client.admin.topology().partitions),
            "every partition is led by its preferred leader",
        )


def metrics_of(node: NodeProcess) -> str:
    """The text of the node's /metrics."""
    with node.open_http("/metrics", 5) as response:
        return str(response.read().decode())


def run_ringhold(*arguments: str) -> "subprocess.CompletedProcess[str]":
    """Run a command of `ringhold`. Its settings come from the arguments only."""
    ended = run_ringhold_binary(*arguments)
    output, errors = (TextIOWrapper(BytesIO(each)).read() for each in (ended.stdout, ended.stderr))
    return subprocess.CompletedProcess(arguments, ended.returncode, output, errors)


def run_ringhold_binary(*arguments: str) -> "subprocess.CompletedProcess[bytes]":
    environment = {name: value for name, value in os.environ.items() if not name.startswith("RINGHOLD_")}
    with tempfile.TemporaryDirectory() as directory:
        output, errors = Path(directory, "stdout"), Path(directory, "stderr")
        process = ForkedProcess(arguments, environment, output, errors)
        try:
            code = process.wait(60)
        finally:
            process.kill()
        return subprocess.CompletedProcess(arguments, code, output.read_bytes(), errors.read_bytes())


def found_with(release: Release, node: NodeProcess) -> None:
    """Leaves a stopped node whose cluster has the feature level of an earlier release."""
    node.release = release
    with running_nodes([node]):
        assert node.terminate() == 0
    node.release = None
