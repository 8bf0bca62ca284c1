"""A cluster whose nodes advertise delaying relays, and whose CPU time can be limited."""

import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import NamedTuple

from ..servers import HOST, NODES, UNSCRUBBED, Cluster, Servers, free_ports
from .cpu_limit import CpuLimit

RELAY_SCRIPT = Path(__file__).with_name("relay.py")
HOSTS = NODES + 1
"""One is left for a node that joins."""


class Ports(NamedTuple):
    grpc: int
    http: int
    relayed_grpc: int
    relayed_http: int


class SlowCluster(Cluster):
    """Clients learn the advertised addresses, so they are as far from the nodes as these are from each other."""

    def __init__(
        self,
        folder: Path,
        engine: str,
        source: Path | None,
        *,
        options: Sequence[str],
        hosts: Sequence[Ports],
        limits: Sequence[CpuLimit],
    ) -> None:
        self._hosts = hosts
        self._limits = limits
        ports = [each.grpc for each in hosts[:NODES]] + [each.http for each in hosts[:NODES]]
        super().__init__(folder, engine, source, options=options, environment=UNSCRUBBED, ports=ports)

    @property
    def addresses(self) -> list[str]:
        return [f"{HOST}:{each.relayed_grpc}" for each in self._hosts[: len(self.servers)]]

    def limit_cpu(self, cores: float) -> None:
        """Limits each node, including one that starts later."""
        for limit in self._limits:
            limit.set(cores)

    def _command(self, folder: Path, number: int) -> list[str]:
        ports = self._hosts[number]
        command = [*super()._command(folder, number), "--host", f"host-{number + 1}"]
        command += ["--advertise-grpc", f"{HOST}:{ports.relayed_grpc}"]
        command += ["--advertise-http", f"{HOST}:{ports.relayed_http}"]
        return self._limits[number].wrap(command)

    def _joining_ports(self) -> Sequence[int]:
        ports = self._hosts[len(self.servers)]
        return ports.grpc, ports.http


@contextmanager
def slow_cluster(
    folder: Path, engine: str, source: Path | None = None, *, round_trip_s: float, options: Sequence[str] = ()
) -> Iterator[SlowCluster]:
    """Three ready nodes, which have no CPU limit yet. Raises BenchmarkFailed."""
    ports = free_ports(len(Ports._fields) * HOSTS)
    hosts = [Ports(*ports[number::HOSTS]) for number in range(HOSTS)]
    relay = [sys.executable, "-P", str(RELAY_SCRIPT), str(round_trip_s)]
    for each in hosts:
        relay += [f"{each.relayed_grpc}:{each.grpc}", f"{each.relayed_http}:{each.http}"]
    with ExitStack() as stack:
        limits = [stack.enter_context(closing(CpuLimit())) for _ in hosts]
        relays = stack.enter_context(Servers(folder, [(f"{HOST}:{hosts[-1].relayed_http}", relay)]))
        relays.wait_until_ready()
        cluster = stack.enter_context(SlowCluster(folder, engine, source, options=options, hosts=hosts, limits=limits))
        cluster.wait_until_ready()
        yield cluster
