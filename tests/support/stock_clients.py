"""Runs stock gRPC clients against real nodes in the situations of docs/guide/other-languages.md (P6).

A client is a program in any language, with the arguments `ENDPOINTS SERVICE_CONFIG MODE NUMBER`. If SERVICE_CONFIG is
empty, it opens its channel with the function of the guide. Otherwise the channel has that config and no interceptor.

In three modes, it prints the line `SERVICE/METHOD BEGAN_MS CODE MESSAGE` for each call, with the Unix time and the
numeric status. The services are called `store` and `kv`.

* `burst`: for each service, start NUMBER Sets at once, with a deadline of 120 s.
* `large-burst`: start NUMBER Sets of `store` at once, with a deadline of 60 s. A further argument gives the size of
  their values.
* `load`: until stdin ends, four workers for each service call Set, Get, GetByIndex and Delete for a new key, with a
  deadline of 10 s, and then pause for NUMBER milliseconds. After a failure, a worker goes on with the next key.

In the mode `remote`, it makes the calls that a test sends to it; see external/languages/remote.py.
"""

import json
import re
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import mkdtemp

from ringhold import Client, RingholdError

from .isolation import PeerLinks, peer_links
from .nodes import FEW_PARTITIONS, NodeProcess, run_ringhold, running_nodes, wait_until
from .ports import free_ports

ROOT = Path(__file__).resolve().parents[2]
GUIDE = (ROOT / "docs" / "guide" / "other-languages.md").read_text()
PLAIN_STUBS = [sys.executable, str(ROOT / "tests" / "cluster" / "programs" / "plain_stubs.py")]
WITH_IDS = ""
"""The service config of a client that uses the function of the guide."""
ROUND_ROBIN = json.dumps({"loadBalancingConfig": [{"round_robin": {}}]})
SERVICES = ("store", "kv")
BURST_CALLS = 5_000
CALLS_BETWEEN = 40
"""The successful calls of each client and service between two steps of a situation."""
NOTICED_S = 15.0
"""Keepalive notices a frozen node after 13 s. The rest is for timers that fire late on a busy machine."""
END_TIMEOUT_S = 150.0
DEADLINE_EXCEEDED = 4


def documented_nginx_config() -> str:
    page = (ROOT / "docs" / "guide" / "load-balancers.md").read_text()
    (block,) = re.findall(r"^```nginx\n(.*?)^```", page, re.DOTALL | re.MULTILINE)
    return block


CONFIG_WITHOUT_IDS = (ROOT / "examples" / "service-config.json").read_text()
"""The config for the time of an upgrade, which retries no writes."""


@dataclass(frozen=True)
class StockClient:
    name: str
    command: Sequence[str]
    endpoints: Sequence[str]
    service_config: str
    folder: Path | None = None
    """The working directory, from which the examples in Go and Java find their config."""

    def command_for(self, mode: str, *numbers: int) -> list[str]:
        return [*self.command, ",".join(self.endpoints), self.service_config, mode, *map(str, numbers)]


@dataclass(frozen=True)
class Call:
    service: str
    method: str
    began: float
    code: int
    message: str


class ClientProcess:
    """A running client, and the calls that it has finished."""

    def __init__(self, client: StockClient, mode: str, number: int, folder: Path, *further: int) -> None:
        self.name = client.name
        self._output = Path(mkdtemp(dir=folder), "calls")
        self._errors = self._output.with_name("errors")
        self._calls: list[Call] = []
        command = client.command_for(mode, number, *further)
        with self._output.open("w") as output, self._errors.open("w") as errors:
            self._process = subprocess.Popen(
                command, cwd=client.folder, stdin=subprocess.PIPE, stdout=output, stderr=errors
            )

    def calls(self) -> list[Call]:
        assert self._process.poll() in {None, 0}, f"{self.name} has failed:\n{self._errors.read_text()}"
        whole_lines = self._output.read_text().split("\n")[:-1]
        for line in whole_lines[len(self._calls) :]:
            name, began_ms, code, message = line.split(" ", 3)
            service, method = name.split("/")
            self._calls.append(Call(service, method, int(began_ms) / 1000, int(code), message))
        return self._calls

    def has_progressed(self, since: float) -> bool:
        succeeded = Counter(call.service for call in self.calls() if call.began >= since and call.code == 0)
        return all(succeeded[service] >= CALLS_BETWEEN for service in SERVICES)

    def finish(self) -> list[Call]:
        """Let the client end its calls and exit. Returns all calls."""
        self._process.communicate(timeout=END_TIMEOUT_S)
        return self.calls()

    def kill(self) -> None:
        with self._process:
            self._process.kill()


class Situations:
    """A cluster of three nodes, and what happens to it while clients call it.

    Each situation leaves a settled cluster of three. It returns the calls of each client, by its name.
    """

    def __init__(self, nodes: Sequence[NodeProcess], links: PeerLinks, pause_ms: int) -> None:
        self.nodes = nodes[:3]
        self.endpoints = [node.grpc for node in nodes]
        """Includes the address of the node that joins, as a DNS name can before the node is ready."""
        self._spare = nodes[3]
        self.links = links
        self._pause_ms = pause_ms
        self._folder = self._spare.data_dir.parent
        self._running: list[ClientProcess] = []

    def burst(self, client: StockClient) -> dict[str, list[Call]]:
        process = ClientProcess(client, "burst", BURST_CALLS, self._folder)
        try:
            calls = process.finish()
        finally:
            process.kill()
        assert Counter(call.service for call in calls) == dict.fromkeys(SERVICES, BURST_CALLS)
        return {client.name: calls}

    def large_burst(self, client: StockClient, count: int, value_bytes: int) -> dict[str, list[Call]]:
        with self._large_burst(client, count, value_bytes) as process:
            return {client.name: process.finish()}

    def kill_in_large_burst(self, client: StockClient, count: int, value_bytes: int) -> dict[str, list[Call]]:
        node = self.nodes[0]
        with self._large_burst(client, count, value_bytes) as process:
            wait_until(lambda: bool(process.calls()), "the first call has ended")
            node.kill()
            ended_before = len(process.calls())
            calls = process.finish()
        node.start()
        self.wait_until_healthy(self.nodes)
        assert ended_before < count, "the burst was over before the node was killed"
        return {client.name: calls}

    @contextmanager
    def _large_burst(self, client: StockClient, count: int, value_bytes: int) -> Iterator[ClientProcess]:
        self.wait_until_healthy(self.nodes)
        process = ClientProcess(client, "large-burst", count, self._folder, value_bytes)
        try:
            yield process
            assert len(process.calls()) == count
        finally:
            process.kill()

    def rolling_restart(self, clients: Sequence[StockClient]) -> dict[str, list[Call]]:
        with self._load(clients) as calls:
            for node in self.nodes:
                assert node.terminate() == 0
                node.start()
                self.wait_until_healthy(self.nodes)
                self._wait_for_calls()
        return calls

    def join_and_decommission(self, clients: Sequence[StockClient]) -> dict[str, list[Call]]:
        """The node leaves only after it has served calls of the clients."""
        with self._load(clients) as calls:
            self._spare.start()
            self.wait_until_healthy([*self.nodes, self._spare])
            wait_until(lambda: has_served_calls(self._spare), f"the clients use {self._spare.name}")
            self._wait_for_calls()
            ended = run_ringhold("node", "decommission", self.nodes[0].name, "--endpoints", self.nodes[1].grpc)
            assert ended.returncode == 0, ended.stderr
            leaving, self.nodes = self.nodes[0], [*self.nodes[1:], self._spare]
            assert leaving.wait(END_TIMEOUT_S) == 0
            self._wait_for_calls()
        return calls

    def kill(self, clients: Sequence[StockClient]) -> dict[str, list[Call]]:
        node = self.nodes[0]
        with self._load(clients) as calls:
            node.kill()
            self._wait_for_calls()
            node.start()
            self.wait_until_healthy(self.nodes)
        return calls

    def isolate(self, clients: Sequence[StockClient]) -> dict[str, list[Call]]:
        """Clients still reach the node. The isolation lasts until every call that it has caught has ended."""
        node = self.nodes[1]
        with ExitStack() as isolation, self._load(clients) as calls:
            isolation.enter_context(self.links.isolated(node))
            wait_until(lambda: not node.is_ready(), f"{node.name} reports that it is not ready")
            self._wait_for_calls()
        return calls

    def freeze(self, clients: Sequence[StockClient]) -> dict[str, list[Call]]:
        """Leaves out the calls that timed out and began before keepalive had to notice."""
        node = self.nodes[2]
        with ExitStack() as frozen, self._load(clients) as calls:
            node.signal(signal.SIGSTOP)
            frozen.callback(node.signal, signal.SIGCONT)
            noticed = time.time() + NOTICED_S
            self._wait_for_calls(since=noticed)
        for name, made in calls.items():
            calls[name] = [call for call in made if call.code != DEADLINE_EXCEEDED or call.began >= noticed]
            print(f"{name}: {len(made) - len(calls[name])} calls timed out before the node was noticed")
        return calls

    @contextmanager
    def _load(self, clients: Sequence[StockClient]) -> Iterator[dict[str, list[Call]]]:
        """Runs the clients during the block, which starts when they make calls. Then fills the dictionary."""
        self.wait_until_healthy(self.nodes)
        calls: dict[str, list[Call]] = {}
        self._running = [ClientProcess(client, "load", self._pause_ms, self._folder) for client in clients]
        try:
            self._wait_for_calls()
            yield calls
            calls.update({process.name: after_warm_up(process.finish()) for process in self._running})
        finally:
            for process in self._running:
                process.kill()

    def _wait_for_calls(self, since: float | None = None) -> None:
        since = since or time.time()
        wait_until(lambda: all(each.has_progressed(since) for each in self._running), "every client makes calls")

    def wait_until_healthy(self, members: Sequence[NodeProcess]) -> None:
        wait_until(lambda: all(node.is_ready() for node in members), "all nodes are ready")
        with Client([node.grpc for node in members], timeout=3) as client:
            wait_until(lambda: is_healthy(client, len(members)), "the cluster is healthy")


def after_warm_up(calls: Sequence[Call]) -> list[Call]:
    """Leaves out the first calls, before the situation. On a busy machine, they wait seconds for the JVM to start."""
    warm = [call for call in calls if call.code == 0][CALLS_BETWEEN]
    return [call for call in calls if call.began >= warm.began]


def is_healthy(client: Client, members: int) -> bool:
    try:
        status = client.admin.status()
    except RingholdError:
        return False
    present = [each for each in status.nodes if each.node.state != "REMOVED"]
    return status.health == "HEALTHY" and status.is_settled and len(present) == members


def has_served_calls(node: NodeProcess) -> bool:
    with Client(node.grpc) as client:
        return any(each.name == node.name and each.operations for each in client.admin.activity().nodes)


def summarize(calls: Mapping[str, Sequence[Call]]) -> dict[str, Counter[str]]:
    """Prints the numbers of calls and failures. Returns the failures of the clients that have some."""
    failures = {}
    for name, made in calls.items():
        failed = Counter(f"{call.service}/{call.method} {call.code} {call.message}" for call in made if call.code)
        print(f"{name}: {failed.total()} of {len(made)} calls failed", *failed.most_common(), sep="\n  ")
        if failed:
            failures[name] = failed
    return failures


@contextmanager
def situations(folder: Path, pause_ms: int) -> Iterator[Situations]:
    """Three running nodes and a spare one, which reach each other through relays."""
    nodes = []
    for number in range(1, 5):
        grpc, http = (f"127.0.0.1:{port}" for port in free_ports(2))
        nodes.append(NodeProcess(f"node-{number}", grpc, http, folder / f"node-{number}"))
    with peer_links() as links:
        seeds = ",".join(links.relayed(node.http) for node in nodes[:3])
        for node in nodes:
            forming = ["--bootstrap-expect", "3"] if node in nodes[:3] else []
            node.arguments = [*FEW_PARTITIONS, "--seeds", seeds, *forming, *links.advertising(node)]
        try:
            with running_nodes(nodes[:3]):
                yield Situations(nodes, links, pause_ms)
        finally:
            if nodes[3].is_running:
                nodes[3].kill()
