"""Starts all servers of a table. Idle systems keep running, so that each is measured under equal conditions."""

from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from . import etcd
from .bodies import batch_request
from .cases import ECHO, CountedCase, EchoCase, H2loadCase
from .etcd import EtcdServers
from .plan import Plan, Progress
from .servers import Cluster, EchoServers, Servers
from .workloads import Gateway, Workload, Workloads

ETCD = "etcd"
MONGODB = "MongoDB"
SHARDED = "sharded MongoDB"
POSTGRESQL = "PostgreSQL"
PEERS = (ETCD, MONGODB, SHARDED, POSTGRESQL)
BASELINE_SUFFIX = ", baseline"


@dataclass(frozen=True, slots=True)
class RingholdCluster:
    """A settled cluster of Ringhold and its workloads."""

    name: str
    engine: str
    cluster: Cluster
    gateway: Gateway
    workloads: Workloads

    def case(self, workload_of: Callable[[Workloads], Workload]) -> CountedCase:
        return CountedCase(self.name, workload_of(self.workloads), self.cluster)


@dataclass(frozen=True, slots=True)
class Systems:
    """The running systems. `etcd` is None if not installed or not requested."""

    echo: EchoServers
    ringhold_clusters: list[RingholdCluster]
    etcd: EtcdServers | None

    def against_echo(self, workload_of: Callable[[Workloads], Workload]) -> Iterator[H2loadCase]:
        """A case for the echo servers, and one for each cluster of Ringhold.

        The echo servers get the bodies and connections of the first cluster.
        """
        first = self.ringhold_clusters[0]
        echo_of = dict(zip(first.cluster.addresses, self.echo.addresses, strict=True))
        yield EchoCase(workload_of(first.workloads), self.echo, echo_of)
        for ringhold in self.ringhold_clusters:
            yield ringhold.case(workload_of)

    def servers(self) -> Mapping[str, Servers]:
        """The servers of all systems, by the system's name."""
        found: dict[str, Servers] = {ECHO: self.echo}
        found |= {ringhold.name: ringhold.cluster for ringhold in self.ringhold_clusters}
        if self.etcd:
            found[ETCD] = self.etcd
        return found

    def import_records(self, name: str, count: int) -> int:
        """Write about `count` records to one system. Returns how many were added, which is 0 for the echo servers."""
        if name == ETCD and self.etcd:
            etcd.import_records(self.etcd, count)
            return count
        for ringhold in self.ringhold_clusters:
            if name == ringhold.name:
                ringhold.gateway.import_records(count, batch_request)
                return count
        return 0


def name_of(engine: str) -> str:
    """The name of this version of Ringhold in the tables."""
    return f"Ringhold, {engine}"


@contextmanager
def running_systems(plan: Plan, folder: Path, progress: Progress) -> Iterator[Systems]:
    """Start all systems of a plan, and wait until they are ready and settled. Raises BenchmarkFailed."""
    with ExitStack() as stack:
        echo = stack.enter_context(EchoServers(folder / "echo"))
        echo.wait_until_ready()
        ringholds = [stack.enter_context(running_ringhold(folder, engine, None)) for engine in plan.engines]
        if plan.baseline:
            ringholds += [stack.enter_context(running_ringhold(folder, each, plan.baseline)) for each in plan.engines]
        with_etcd = not plan.ringhold_only and check_installed(etcd.is_installed(), ETCD, progress)
        yield Systems(echo, ringholds, running_etcd(stack, folder) if with_etcd else None)


@contextmanager
def running_ringhold(folder: Path, engine: str, source: Path | None) -> Iterator[RingholdCluster]:
    """A new cluster that runs this code, or that of the clone `source`."""
    name = name_of(engine) + (BASELINE_SUFFIX if source else "")
    with ExitStack() as stack:
        cluster = stack.enter_context(Cluster(folder / name.replace(", ", "-"), engine, source))
        cluster.wait_until_ready()
        cluster.restart_all()  # most nodes run on a store that they have reopened
        gateway = Gateway(cluster.addresses[0])
        stack.callback(gateway.close)
        gateway.wait_until_settled()
        yield RingholdCluster(name, engine, cluster, gateway, Workloads(gateway))


def running_etcd(stack: ExitStack, folder: Path) -> EtcdServers:
    servers = stack.enter_context(EtcdServers(folder / "etcd"))
    servers.wait_until_ready()
    return servers


def check_installed(is_installed: bool, name: str, progress: Progress) -> bool:
    if not is_installed:
        progress(f"without {name}: not on the PATH (make system-tools installs it)")
    return is_installed
