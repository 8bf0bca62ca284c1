"""The faults of a cluster in namespaces. Each lasts as long as its context."""

import re
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from functools import partial
from signal import SIGCONT, SIGSTOP
from typing import TypeAlias

from support.nodes import NodeProcess, metrics_of, wait_until

from .disk import FAILING_SYNC, SLOW_SYNC, filled, sync_fault
from .network import Host, Network, routing_rules, rules_for_port

GRPC_PORT = 50051
HTTP_PORT = 50052
WEBSOCKETS = 3
"""Between two nodes. Under load, that for Raft messages sends the most packets."""
LEADERSHIP_TIMEOUT_S = 90.0
"""After earlier faults, leaderships return only when the hold-down of the links has ended."""


@dataclass(frozen=True)
class Machine:
    """A node and its host."""

    host: Host
    node: NodeProcess


@dataclass(frozen=True)
class ChaosCluster:
    """The machines and the network between them. The first machine is the one that fails."""

    network: Network
    machines: Sequence[Machine]

    @property
    def first(self) -> Machine:
        return self.machines[0]

    @property
    def hosts(self) -> list[Host]:
        return [machine.host for machine in self.machines]


Fault: TypeAlias = Callable[[ChaosCluster], AbstractContextManager[None]]


def cut_link(cluster: ChaosCluster) -> AbstractContextManager[None]:
    """Two nodes don't reach each other. All others reach both."""
    return cluster.network.cut(cluster.hosts[:1], cluster.hosts[1:2])


def cut_outgoing(cluster: ChaosCluster) -> AbstractContextManager[None]:
    """One node receives from another, which receives nothing from it."""
    return cluster.network.cut_one_way(cluster.hosts[:1], cluster.hosts[1:2])


def isolate(cluster: ChaosCluster) -> AbstractContextManager[None]:
    """One node reaches no other. Clients reach all of them."""
    return cluster.network.cut(cluster.hosts[:1], cluster.hosts[1:])


def silence(cluster: ChaosCluster) -> AbstractContextManager[None]:
    """The others receive nothing from one node, which receives everything."""
    return cluster.network.cut_one_way(cluster.hosts[:1], cluster.hosts[1:])


def bridge(cluster: ChaosCluster) -> AbstractContextManager[None]:
    """Two halves that only the node in the middle connects. With three nodes, this is a cut link."""
    half = len(cluster.hosts) // 2
    return cluster.network.cut(cluster.hosts[:half], cluster.hosts[-half:])


def port_rules(cluster: ChaosCluster, port: int, *action: str) -> list[tuple[str, ...]]:
    return [rule for other in cluster.hosts[1:] for rule in rules_for_port(cluster.first.host, other, port, *action)]


def websocket_rules(cluster: ChaosCluster, count: int, *action: str) -> list[tuple[str, ...]]:
    """Rules for the busiest connections to each other node. Gossip uses the same port, but sends far fewer packets."""
    host = cluster.first.host
    ports = [
        (other, port) for other in cluster.hosts[1:] for port in host.busiest_connections(other, HTTP_PORT)[:count]
    ]
    return [rule for other, port in ports for rule in rules_for_port(host, other, port, *action)]


def cut_port(cluster: ChaosCluster, port: int) -> AbstractContextManager[None]:
    """Nothing passes on this port between one node and the others. Clients reach it."""
    return routing_rules(port_rules(cluster, port, "blackhole"))


def is_leading(node: NodeProcess) -> bool:
    return re.search(r"^ringhold_partitions_led [1-9]", metrics_of(node), re.MULTILINE) is not None


@contextmanager
def cut_grpc(cluster: ChaosCluster) -> Iterator[None]:
    """The gRPC port is cut between one node and the others, at least until that node has lost its leaderships.

    The port carries only empty tethers, so nothing happens until a ping fails, which takes longer than a short fault.
    """
    node = cluster.first.node
    wait_until(lambda: is_leading(node), "the node leads a partition", LEADERSHIP_TIMEOUT_S)
    with cut_port(cluster, GRPC_PORT):
        yield
        wait_until(lambda: not is_leading(node), "the node has lost its leaderships")


def silence_raft(cluster: ChaosCluster) -> AbstractContextManager[None]:
    """The Raft WebSockets of one node carry nothing. New ones work, once the keepalive has closed these."""
    return routing_rules(websocket_rules(cluster, 1, "blackhole"))


def cut_gossip(cluster: ChaosCluster) -> AbstractContextManager[None]:
    """Only its WebSockets pass on the HTTP port between one node and the others."""
    return routing_rules(
        [*port_rules(cluster, HTTP_PORT, "blackhole"), *websocket_rules(cluster, WEBSOCKETS, "lookup", "main")]
    )


@contextmanager
def flap(cluster: ChaosCluster, down_s: float, up_s: float) -> Iterator[None]:
    """One node is isolated and connected again, all the time."""
    ended = threading.Event()

    def run() -> None:
        while not ended.wait(up_s):
            with isolate(cluster):
                ended.wait(down_s)

    with ThreadPoolExecutor(1) as thread:
        flapping = thread.submit(run)
        try:
            yield
        finally:
            ended.set()
        flapping.result()


@contextmanager
def kill(cluster: ChaosCluster) -> Iterator[None]:
    """One node is killed, and restarted at the end."""
    cluster.first.node.kill()
    try:
        yield
    finally:
        cluster.first.node.start()


@contextmanager
def pause(cluster: ChaosCluster) -> Iterator[None]:
    """One process hangs. Its host still accepts connections."""
    cluster.first.node.signal(SIGSTOP)
    try:
        yield
    finally:
        cluster.first.node.signal(SIGCONT)


def slow_sync(cluster: ChaosCluster) -> AbstractContextManager[None]:
    """Each sync of one node takes two seconds."""
    return sync_fault(cluster.first.node, SLOW_SYNC)


@contextmanager
def failing_sync(cluster: ChaosCluster) -> Iterator[None]:
    """The syncs of one node fail. It must stop, and is restarted at the end."""
    node = cluster.first.node
    with sync_fault(node, FAILING_SYNC):
        yield
        assert node.wait() == 1
    node.start()


@contextmanager
def full_disk(cluster: ChaosCluster) -> Iterator[None]:
    """The disk of one node has less space than its reserve. Those of the others are large."""
    node = cluster.first.node
    with filled(node):
        yield
        wait_until(lambda: "disk_reserve_reached" in node.output, "the node notices its full disk")


@contextmanager
def change_address(cluster: ChaosCluster) -> Iterator[None]:
    """One node is killed and restarted with a new address, which it keeps."""
    machine = cluster.first
    machine.node.kill()
    machine.host.change_address()
    machine.node.grpc = f"{machine.host.address}:{GRPC_PORT}"
    machine.node.http = f"{machine.host.address}:{HTTP_PORT}"
    machine.node.start()
    yield


LINK_FAULTS: Mapping[str, Fault] = {
    "cut-grpc": cut_grpc,
    "cut-link": cut_link,
    "cut-outgoing": cut_outgoing,
    "isolate": isolate,
    "silence": silence,
    "bridge": bridge,
    "cut-http": partial(cut_port, port=HTTP_PORT),
    "silence-raft": silence_raft,
    "cut-gossip": cut_gossip,
    "flap": partial(flap, down_s=0.7, up_s=0.7),
    "flap-mostly-down": partial(flap, down_s=0.7, up_s=0.3),
}
"""No operation may fail under these."""

FAULTS: Mapping[str, Fault] = {
    **LINK_FAULTS,
    "kill": kill,
    "pause": pause,
    "slow-sync": slow_sync,
    "failing-sync": failing_sync,
    "full-disk": full_disk,
    "change-address": change_address,
}
