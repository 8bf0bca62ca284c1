"""Runs a real cluster through faults of networks and disks: `python -m chaos`, from the folder tests/, as root.

Clients with two endpoints each read, write, query, scan, watch and run transactions all the time. Prints a table with
the effect of each fault on them. Returns 1 if a result contradicts the others, if a write is lost, if a node has
stopped, or if a fault of the network makes an operation fail.
"""

import argparse
import re
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise
from pathlib import Path

from simulation.checkers.history import Completion, History
from support.history_checks import check_final_state, log_tails
from support.load import Failure, Load, running_load
from support.nodes import NodeProcess, metrics_of, running_nodes, wait_for_preferred_leaders, wait_until

from ringhold import Tls
from ringhold.node.base.tls.creation import CertificateAuthority, create_authority

from . import porcupine
from .disk import faulty_disk
from .faults import FAULTS, GRPC_PORT, HTTP_PORT, LINK_FAULTS, ChaosCluster, Machine
from .network import Host, Network, enter_namespaces
from .readers import Readers, running_readers
from .transactions import CLIENTS, Transactions, running_transactions

RECOVERY_TIMEOUT_S = 90.0
OPERATIONS_BETWEEN = 10
"""How many operations each client completes between two faults."""


@dataclass(frozen=True, slots=True)
class Clients:
    """The clients of all kinds."""

    load: Load
    readers: Readers
    transactions: Transactions

    @property
    def failures(self) -> list[Failure]:
        return [*self.load.failures, *self.readers.failures, *self.transactions.failures]

    def wait_until_served(self) -> None:
        self.load.wait_for(OPERATIONS_BETWEEN, RECOVERY_TIMEOUT_S)
        self.transactions.wait_for(OPERATIONS_BETWEEN, RECOVERY_TIMEOUT_S)


@dataclass(frozen=True, slots=True)
class Effect:
    """What clients noticed of a fault, from its beginning until every client was served again."""

    fault: str
    successful: int
    failures: Counter[str]
    """The failed operations by reason."""
    gap_s: float
    slowest_s: float
    watch_delay_s: float

    def __str__(self) -> str:
        failed = ", ".join(f"{count} {reason}" for reason, count in self.failures.most_common()) or "0"
        times = " | ".join(f"{seconds:.1f}" for seconds in (self.gap_s, self.slowest_s, self.watch_delay_s))
        return f"| {self.fault} | {self.successful} | {failed} | {times} |"


HEADER = (
    "| fault | successful | failed | longest gap (s) | slowest success (s) | latest change (s) |\n" + "|---" * 6 + "|"
)


def successes(history: History) -> Iterator[tuple[float, float]]:
    """Begin and end of all successful operations."""
    yield from ((one.invoked, one.returned) for one in history.mutations if one.completion is Completion.OK)
    yield from ((read.invoked, read.returned) for read in history.reads)
    yield from ((page.invoked, page.returned) for page in history.pages)


def effect_of(fault: str, clients: Clients, begin: float, end: float) -> Effect:
    history, readers = clients.load.history, clients.readers
    calls = (*successes(history), *readers.scans, *clients.transactions.successes())
    served = [each for each in calls if begin <= each[1] <= end]
    moments = sorted([begin, *(returned for _, returned in served), end])
    return Effect(
        fault,
        len(served),
        Counter(str(failure.error.reason) for failure in clients.failures if begin <= failure.at <= end),
        max(later - earlier for earlier, later in pairwise(moments)),
        max((returned - invoked for invoked, returned in served), default=0.0),
        readers.watch_delay_s(history, begin, end),
    )


def cluster_of(folder: Path, count: int, arguments: Sequence[str], *, with_tls: bool) -> ChaosCluster:
    """The hosts and nodes of a new cluster. The nodes are not started."""
    network = Network()
    hosts = [network.add_host(f"node-{number + 1}") for number in range(count)]
    seeds = ",".join(f"{host.address}:{HTTP_PORT}" for host in hosts)
    forming = ["--seeds", seeds, "--bootstrap-expect", str(count), "--insecure", "--trust", "everyone"]
    certificates = create_certificates(folder / "certificates", hosts) if with_tls else None
    nodes = [
        NodeProcess(
            host.name,
            f"{host.address}:{GRPC_PORT}",
            f"{host.address}:{HTTP_PORT}",
            folder / host.name,
            [*forming, *arguments],
            certificates=certificates,
            command_prefix=host.command_prefix,
        )
        for host in hosts
    ]
    return ChaosCluster(network, [Machine(host, node) for host, node in zip(hosts, nodes, strict=True)])


def create_certificates(folder: Path, hosts: Sequence[Host]) -> Path:
    """A CA and a certificate for each host, with its present and its next address. Returns the folder."""
    create_authority(folder, "ringhold")
    authority = CertificateAuthority.load(folder)
    for host in hosts:
        authority.create_node(host.name, [host.address, replace(host, last_byte=host.last_byte + 1).address])
    return folder


def wait_for_direct_connections(nodes: Sequence[NodeProcess]) -> None:
    """So the faults meet the path that clients usually take. Those that cut it make them fall back to gRPC."""
    wait_until(
        lambda: all(re.search(r"^ringhold_direct_connections [1-9]", metrics_of(node), re.MULTILINE) for node in nodes),
        "clients have direct connections to all nodes",
    )


def run_fault(name: str, cluster: ChaosCluster, clients: Clients, seconds: float) -> Effect:
    """Raises AssertionError if an operation fails under a fault of the network."""
    begin = time.monotonic()
    with FAULTS[name](cluster):
        time.sleep(seconds)
    for machine in cluster.machines:
        machine.node.wait_until_ready()
    clients.wait_until_served()
    effect = effect_of(name, clients, begin, time.monotonic())
    assert not (effect.failures and name in LINK_FAULTS), effect
    return effect


def run_strangers(cluster: ChaosCluster, clients: Clients, seconds: float) -> Effect:
    """Let strangers attack all ports. Raises AssertionError if an operation fails."""
    addresses = [address for machine in cluster.machines for address in (machine.node.grpc, machine.node.http)]
    command = [sys.executable, "-m", "chaos.strangers", "--seconds", str(seconds), *addresses]
    if cluster.first.node.certificates is not None:
        command.append("--tls")
    begin = time.monotonic()
    subprocess.run([*cluster.network.add_host("strangers").command_prefix, *command], check=True)
    clients.wait_until_served()
    effect = effect_of("strangers", clients, begin, time.monotonic())
    failures = [
        str(failure) for failure in (*clients.load.failures, *clients.transactions.failures) if failure.at >= begin
    ]
    assert not failures, "\n".join(["strangers caused failures:", *failures])
    return effect


def restart(nodes: Sequence[NodeProcess]) -> None:
    """Restart one node after the other. Raises AssertionError if one had stopped, or does not stop or start."""
    for node in nodes:
        assert node.is_running, f"{node.name} has stopped"
        assert node.terminate() == 0
        node.start()
        node.wait_until_ready()


def run(folder: Path, arguments: argparse.Namespace) -> None:
    """Run all faults, one after the other. Raises AssertionError."""
    cluster = cluster_of(folder, arguments.nodes, ["--engine", arguments.engine], with_tls=arguments.tls)
    nodes = [machine.node for machine in cluster.machines]
    history, endpoints = History(), [node.grpc for node in nodes]
    tls = Tls(folder / "certificates" / "ca.crt") if arguments.tls else False
    with faulty_disk(cluster.first.node), running_nodes(nodes):
        try:
            with (
                running_load(endpoints, history, arguments.seed, tls) as load,
                running_readers(endpoints, tls) as readers,
                running_transactions(endpoints, arguments.transactors, arguments.seed, tls) as transactions,
            ):
                clients = Clients(load, readers, transactions)
                clients.wait_until_served()
                wait_for_direct_connections(nodes)
                print(HEADER, flush=True)
                for name in arguments.faults:
                    if arguments.settle:
                        wait_for_preferred_leaders(nodes[1].grpc, tls)
                    print(run_fault(name, cluster, clients, arguments.seconds), flush=True)
                if arguments.strangers:
                    print(run_strangers(cluster, clients, arguments.strangers), flush=True)
            for failure in clients.failures:
                print(failure, file=sys.stderr)
            restart(nodes)
            check_final_state(nodes, history)
            transactions.read_all([node.grpc for node in nodes], tls)
        except AssertionError as error:
            error.add_note(log_tails(nodes))
            raise
    if reason := porcupine.why_unavailable():
        print(f"PORCUPINE HAS NOT CHECKED THE HISTORY: it {reason}")
    else:
        wrong = porcupine.violations(history)
        assert not wrong, f"Porcupine: {wrong}"
        print(f"Porcupine has checked {len(history.mutations) + len(history.reads):,} operations on single keys")
        print(porcupine.check_transactions(transactions.histories))


def main() -> int:
    parser = argparse.ArgumentParser(prog="chaos", description=__doc__)
    parser.add_argument("--faults", nargs="*", choices=FAULTS, default=list(FAULTS), help="(default: all)")
    parser.add_argument("--seconds", type=float, default=20.0, help="duration of each fault (default: %(default)s)")
    parser.add_argument(
        "--strangers", type=float, default=0.0, metavar="SECONDS", help="then let strangers attack all ports"
    )
    parser.add_argument(
        "--transactors", type=int, default=CLIENTS, help="clients that run transactions (default: %(default)s)"
    )
    parser.add_argument("--settle", action="store_true", help="before each fault, wait until leaderships have returned")
    parser.add_argument("--tls", action="store_true", help="encrypt all connections")
    parser.add_argument("--nodes", type=int, default=3, help="(default: %(default)s)")
    parser.add_argument("--engine", choices=["rocksdb", "sqlite"], default="sqlite", help="(default: %(default)s)")
    parser.add_argument("--seed", type=int, default=0, help="determines the operations (default: %(default)s)")
    arguments = parser.parse_args()
    if not porcupine.why_unavailable():
        porcupine.download()
    enter_namespaces("chaos", sys.argv[1:])
    with tempfile.TemporaryDirectory() as folder:
        run(Path(folder), arguments)
    return 0


if __name__ == "__main__":
    sys.exit(main())
