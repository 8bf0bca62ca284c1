"""A system's servers with the process of its client. The servers are suspended unless it is their turn.

Three idle servers use up to a tenth of a core, and more while they compact, so the others would slow down the system
that is measured. Suspended, each system does its background work in its own turns.
"""

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from dataclasses import asdict, dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import Any

from ringhold import Client, Grant, Right, Role
from ringhold.node.base.tls.creation import CertificateAuthority, create_authority

from ..harness.errors import BenchmarkFailed
from ..harness.figures import Percentiles, Row, Run
from ..harness.plan import Progress
from ..harness.rounds import Comparison, Pace, in_turns, run_case
from ..systems.etcd import EtcdServers
from ..systems.mongodb import MongoDbServers
from ..systems.names import turn_of
from ..systems.postgresql import PostgreSqlServers
from ..systems.servers import NODES, Cluster, Servers, create_package_folder, free_ports
from ..systems.settling import SETTLE_PAUSE_S, SETTLE_TIMEOUT_S
from .drivers import DRIVERS, Access
from .program import Task

ROOT = Path(__file__).parents[2]
CALM_SHARE = 0.3
"""Of one core, for three servers."""
CALM_TIMEOUT_S = 20.0


class Contestant:
    """Its servers have been started, and end with `stack`. With `source`, the client is that of another clone."""

    def __init__(self, name: str, kind: str, servers: Servers, stack: ExitStack, source: Path | None = None) -> None:
        self.name, self.kind, self.servers = name, kind, servers
        self.access = Access(servers.addresses)
        path = {"PYTHONPATH": str(create_package_folder(source, servers.folder))} if source else {}
        self._environment = os.environ | path
        self._stack = stack
        self._has_turn = False
        stack.callback(self._signal, signal.SIGKILL)  # what they have acknowledged is durable

    @cached_property
    def _program(self) -> subprocess.Popen[str]:
        command = [sys.executable, "-m", "benchmarks.versus.program", self.kind]
        program = subprocess.Popen(
            command, cwd=ROOT, env=self._environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        self._stack.enter_context(program)
        self._stack.callback(program.kill)
        return program

    def client(self) -> Client:
        return Client(self.access.addresses, **self.access.for_ringhold())

    def driver(self) -> AbstractContextManager[Any]:
        """The system's blocking driver, in this process. Needs a turn."""
        return closing(DRIVERS[self.kind][0](self.access))

    def suspend(self) -> None:
        self._signal(signal.SIGSTOP)

    @contextmanager
    def turn(self) -> Iterator[None]:
        """The servers run within the block, which begins when they have their leaders. Raises BenchmarkFailed."""
        if self._has_turn:
            yield
            return
        self._signal(signal.SIGCONT)
        self._has_turn = True
        try:
            self._wait_for_leaders()
            yield
        finally:
            self._has_turn = False
            self.suspend()

    def reopen(self) -> None:
        """Restart the servers, and wait for a while until they have no background work. Needs a turn."""
        self.servers.restart_all()
        self._wait_for_leaders()
        self.wait_until_idle()

    def wait_until_idle(self) -> None:
        """Gives up after CALM_TIMEOUT_S. Needs a turn."""
        deadline = time.monotonic() + CALM_TIMEOUT_S
        while time.monotonic() < deadline:
            before_s = self.servers.cpu_s()
            time.sleep(0.3)
            if self.servers.cpu_s() - before_s < 0.3 * CALM_SHARE * len(self.servers.servers) / NODES:
                return

    def run(self, task: Task) -> Run:
        """Needs a turn. Raises BenchmarkFailed."""
        print(json.dumps([asdict(self.access), asdict(task)]), file=self._program.stdin, flush=True)
        self._next_line(task)
        before_s = [server.cpu_s() for server in self.servers.servers]
        done = json.loads(self._next_line(task))
        used_s = [server.cpu_s() - before for server, before in zip(self.servers.servers, before_s, strict=True)]
        return Run(
            operations=task.end - task.first or done["calls"],
            seconds=done["seconds"],
            server_cpu_s=sum(used_s),
            latency=Percentiles(**done["latency"]),
            client_cpu_s=done["cpu_s"],
            slowest_s=done["slowest_s"],
            busiest_cpu_s=max(used_s),
        )

    def _next_line(self, task: Task) -> str:
        if line := self._program.stdout.readline():
            return line
        raise BenchmarkFailed(f"the client of {self.name} failed in the workload {task.workload}; its error is above")

    def _signal(self, number: int) -> None:
        for server in self.servers.servers:
            server.send_signal(number)

    def _wait_for_leaders(self) -> None:
        self.servers.wait_until_ready()
        if isinstance(self.servers, EtcdServers):
            self.access = Access([self.servers.leader()])
        elif isinstance(self.servers, Cluster):
            deadline = time.monotonic() + SETTLE_TIMEOUT_S
            with self.client() as client:
                while True:
                    client.count(prefix="none")  # needs the leader of every partition
                    if all(each.leader == each.replicas[0] for each in client.admin.topology().partitions):
                        return
                    if time.monotonic() > deadline:
                        raise BenchmarkFailed(f"{self.name}: not every partition is led by its preferred leader")
                    time.sleep(SETTLE_PAUSE_S)


@dataclass(frozen=True, slots=True)
class ClientCase:
    """A workload of a contestant's client."""

    system: str
    contestant: Contestant
    task: Task

    def run(self, number: int, seconds: float) -> Run:
        with self.contestant.turn():
            return self.contestant.run(replace(self.task, seconds=seconds))


def measure_in_turns(
    contestants: Sequence[Contestant], rows: Sequence[Comparison], pace: Pace, progress: Progress
) -> list[Row]:
    """Run all rows of a system in one turn per round, because resuming its servers can take longer than a run.

    A baseline or a variant shares the turn of its system, and the two alternate row by row. Raises InvalidRun.
    """
    versions: dict[str, list[Contestant]] = {}
    for each in contestants:
        versions.setdefault(turn_of(each.name), []).append(each)
    runs: dict[str, dict[str, list[Run]]] = {row.name: {case.system: [] for case in row.cases} for row in rows}
    for number, system in in_turns(list(versions), pace.rounds):
        progress(f"round {number + 1} of {pace.rounds}: {system}")
        with ExitStack() as stack:
            for each in versions[system]:
                stack.enter_context(each.turn())
                each.wait_until_idle()
            for row in rows:
                cases = [case for case in row.cases if turn_of(case.system) == system]
                for case in cases if number % 2 == 0 else reversed(cases):
                    runs[row.name][case.system].append(run_case(case, number, pace.run_s, progress))
    return [Row(row.name, row.title, runs[row.name]) for row in rows]


def ports_of(folder: Path, count: int = 2 * NODES) -> list[int]:
    """Free ports for a new folder, and the same ones later, because the stores contain the members' addresses."""
    file = folder / "ports.json"
    if not file.exists():
        folder.mkdir(parents=True, exist_ok=True)
        file.write_text(json.dumps(free_ports(count)))
    return json.loads(file.read_text())


def start_ringhold(
    name: str,
    folder: Path,
    stack: ExitStack,
    engine: str,
    source: Path | None = None,
    environment: Mapping[str, str] | None = None,
) -> Contestant:
    ports = ports_of(folder)
    cluster = stack.enter_context(Cluster(folder, engine, source, environment=environment, ports=ports))
    return Contestant(name, "ringhold", cluster, stack, source)


def start_secured(
    name: str,
    folder: Path,
    stack: ExitStack,
    engine: str,
    source: Path | None = None,
    environment: Mapping[str, str] | None = None,
) -> Contestant:
    """Ringhold with TLS on all connections, whose client is a user with permissions for records and indexes."""
    certificates, token_file = folder / "certificates", folder / "token"
    ports = ports_of(folder)
    if not certificates.exists():
        create_authority(certificates, "ringhold")
        authority = CertificateAuthority.load(certificates)
        for number in range(NODES):
            authority.create_node(f"node-{number + 1}", [])
    cluster = Cluster(folder, engine, source, environment=environment, certificates=certificates, ports=ports)
    secured = Contestant(name, "ringhold", stack.enter_context(cluster), stack, source)
    secured.access = Access(cluster.addresses, str(certificates / "ca.crt"))
    if not token_file.exists():
        cluster.wait_until_ready()
        with secured.client() as client:
            secured.access = replace(secured.access, token=client.admin.create_user("root", roles=["admin"]))
        with secured.client() as client:
            grants = tuple(map(Grant, (Right.READ, Right.WRITE, Right.QUERY, Right.INDEX)))
            client.admin.change_access(Role("keys", grants))
            token_file.write_text(client.admin.create_user("user", roles=["keys"]))
    secured.access = replace(secured.access, token=token_file.read_text())
    return secured


def start_etcd(name: str, folder: Path, stack: ExitStack) -> Contestant:
    """Its limits are raised to take the same batches and as many records as the others."""
    options = ("--max-txn-ops=2000", f"--quota-backend-bytes={8 * 2**30}")
    return Contestant(name, "etcd", stack.enter_context(EtcdServers(folder, ports_of(folder), options)), stack)


def start_mongodb(name: str, folder: Path, stack: ExitStack) -> Contestant:
    servers = stack.enter_context(MongoDbServers(folder, ports_of(folder, NODES)))
    return with_indexes(Contestant(name, "mongodb", servers, stack))


def start_postgresql(name: str, folder: Path, stack: ExitStack) -> Contestant:
    servers = stack.enter_context(PostgreSqlServers(folder, ports_of(folder, NODES)))
    contestant = Contestant(name, "postgresql", servers, stack)
    contestant.access = Access(servers.addresses, token=servers.password)
    return with_indexes(contestant)


def with_indexes(contestant: Contestant) -> Contestant:
    contestant.servers.wait_until_ready()
    with contestant.driver() as driver:
        driver.create_indexes()
    return contestant
