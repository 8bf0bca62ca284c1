"""Asks gRPC clients to reconnect after the cluster has gained a node, so that they find it.

A stock client resolves its DNS name only when a connection ends. Some clients fail their open calls then, so the
connections of an unchanged cluster are left alone. See docs/internals/network.md, "The gRPC server".
"""

from collections.abc import Callable, Iterable
from typing import NamedTuple

from ...gossip.core.member import Member
from ...ring.topology import NodeState, Topology
from ..base.runtime.clock import Clock
from ..node import RunningNode
from ..server.http2.server import Http2Server

CHECK_INTERVAL_S = 5.0

LISTING_S = 150.0
"""The time from the arrival of a node to the first renewal. DNS may list the node only once it is ready, which can take
90 s (admin/catching_up.py). The DNS server and the client may then each keep the old answer for 30 s."""

SPREAD_S = 110.0
"""Connections are renewed at random within this time, so that no client loses all of them at once. The three times
leave 35 s of five minutes, because a client may postpone a lookup for 30 s."""


class Arrival(NamedTuple):
    """A running process of another node. DNS drops a node that stops, so each start is an arrival.

    A new node arrives a second time when it has joined, because it may be ready only once it has received its replicas.
    """

    node_id: str
    process_incarnation: tuple[int, int]
    is_joining: bool


def arrivals_in(topology: Topology | None, members: Iterable[Member], own_id: str) -> set[Arrival]:
    """The other nodes of the topology that gossip reports as running."""
    states = {node.id: node.state for node in topology.nodes} if topology else {}
    return {
        Arrival(member.node.id, member.process_incarnation, states[member.node.id] is NodeState.JOINING)
        for member in members
        if member.is_reachable and not member.is_unseen
        if member.node.id in states and member.node.id != own_id
    }


async def renew_after_arrivals(arrivals: Callable[[], set[Arrival]], renew: Callable[[], None], clock: Clock) -> None:
    """Call `renew` LISTING_S after each check at which `arrivals` has a new element."""
    known = arrivals()
    due_times: list[float] = []
    while True:
        await clock.sleep(CHECK_INTERVAL_S)
        current, now = arrivals(), clock.now()
        if current - known:
            due_times.append(now + LISTING_S)
        known = current
        if due_times and due_times[0] <= now:
            del due_times[0]
            renew()


async def renew_connections(node: RunningNode, server: Http2Server, clock: Clock) -> None:
    """Renew the server's connections for the nodes that arrive after this one has started."""

    def arrivals() -> set[Arrival]:
        return arrivals_in(node.topology_store.current, node.membership.gossip.members(), node.settings.node.id)

    await node.startup_ended.wait()
    await renew_after_arrivals(arrivals, lambda: server.renew_connections(SPREAD_S), clock)
