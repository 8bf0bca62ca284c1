# Written by `make client` from _async/watchdog.py: change that module instead.
"""Abandons an attempt whose node has stopped working, so that the call can try another node before its deadline.

A slow answer alone is no reason, because a retry would only add to the load of a busy node. So while gRPC attempts are
in flight, the watchdog looks at them every TICK_S, and sends *probes* to the nodes of the slow ones. Each attempt names
its `silence_s`, and is abandoned if its node is in one of two states:

* *Silent*: the node has answered nothing for that long, not even a ping. It is dead, frozen or unreachable.
* *Cut off*: the node answers, but lacks the leader of a partition that another node, the *witness*, reaches.

Direct connections send their own pings, and only ask `is_cut_off`. _core/liveness.py has the rules for both states, and
docs/internals/network.md the reasons.

There is no lock, although threads share the blocking watchdog: a signal handler or a forked child could find it taken,
and wait forever. Instead, each change of a dictionary is one step, loops use a copy, and a race only costs a probe.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import Protocol

from google.protobuf.empty_pb2 import Empty

from ...proto.ringhold.v1.cluster_pb2 import TopologyRequest, TopologyResponse
from .._core.calls import Event, ResponseReceived, SendRequest
from .._core.liveness import PING_SHARE, is_silent, lacks_leader, leaderless_partitions, reached_leaders
from .._core.routing import LOGGER, Metadata, Routing

TICK_S = 0.05
PING_TIMEOUT_S = 5.0
TOPOLOGY_TIMEOUT_S = 1.0

LEADER_CHECK_S = 1.0
LEADER_RECHECK_S = 0.2
"""The pause between two requests for the topology of a slow node, and the pause while it lacks a leader."""


class ProbeHost(Protocol):
    """What the watchdog needs from the connections of its client."""

    def run_later(self, seconds: float, step: Callable[[], None], /) -> bool:
        """Runs the step in the background. Returns False if that is impossible."""

    def start_probe(self, probe: Callable[[], None], /) -> None:
        """Runs the probe in the background, if that is possible."""

    def send_probe(self, send: SendRequest, /) -> Event:
        """Sends a request once, over gRPC."""


@dataclass(slots=True)
class NodeWatch:
    """What is known about one node. All fields are times on the client's clock; an infinite one means "never"."""

    heard_at: float = -inf
    """Its latest answer, to a call or to a ping."""
    pinged_at: float = inf
    """The first ping since that answer. A node is not silent before it has had time to answer this."""
    next_ping_at: float = -inf
    """No ping before this time. It lies ahead while one is in flight."""
    cut_off_at: float = -inf
    """When it was last found cut off. That ends the slow attempts that had begun by then, and no later ones."""
    next_leader_check_at: float = -inf
    """No check of its leaders before this time. It lies ahead during a check, and for a pause after it."""


class Watchdog:
    """Abandons attempts whose node is silent, or is cut off from a leader that other nodes reach."""

    def __init__(self, *, host: Callable[[], ProbeHost | None], routing: Routing, now: Callable[[], float]) -> None:
        self._host = host  # a weak reference, because a cycle would keep the connections of a dropped client open
        self._routing = routing
        self._now = now
        self._attempts: dict[Callable[[], object], tuple[SendRequest, float]] = {}
        """The request and the start of each watched attempt, by the function that abandons it."""
        self._nodes: dict[str, NodeWatch] = {}
        self._is_tick_due = False

    def watch(self, send: SendRequest, abandon: Callable[[], object]) -> bool:
        """Calls `abandon` if the node of a gRPC call stops working before `forget`. Returns False if it cannot."""
        self._attempts[abandon] = send, self._now()
        return self._schedule_tick()

    def forget(self, abandon: Callable[[], object]) -> bool:
        """Returns False if the attempt was abandoned."""
        return self._attempts.pop(abandon, None) is not None

    def record_answer(self, address: str) -> None:
        """Notes that a node has answered, which ends its silence for all attempts."""
        if (node := self._nodes.get(address)) is not None:
            node.heard_at = self._now()
            node.pinged_at = inf

    def is_cut_off(self, send: SendRequest, began_at: float, now: float) -> bool:
        """Whether the node of a slow attempt lacks a leader that another node reaches. Call it repeatedly."""
        if now - began_at < send.silence_s:
            return False
        node = self._node(send.address)
        if now >= node.next_leader_check_at and (host := self._host()) is not None:
            node.next_leader_check_at = now + 3 * TOPOLOGY_TIMEOUT_S  # a check makes up to three requests
            host.start_probe(partial(self._check_leaders, host, send, node))
        return node.cut_off_at >= began_at

    def _node(self, address: str) -> NodeWatch:
        """The state of a node. Creating one drops those of the nodes that the client no longer knows."""
        if (node := self._nodes.get(address)) is None:
            self._nodes = {known: each for known, each in self._nodes.copy().items() if known in self._routing.nodes}
            node = self._nodes[address] = NodeWatch()
        return node

    def _schedule_tick(self) -> bool:
        """Makes sure that a tick is due. Returns False if the host can't run one."""
        if self._is_tick_due:
            return True
        is_started = False
        try:
            self._is_tick_due = True
            is_started = (host := self._host()) is not None and host.run_later(TICK_S, self._tick)
        finally:  # a signal handler may raise
            if not is_started:
                self._is_tick_due = False
        return is_started

    def _tick(self) -> None:
        self._is_tick_due = False
        now = self._now()
        for abandon, (send, began_at) in self._attempts.copy().items():
            if (self._is_silent(send, began_at, now) or self.is_cut_off(send, began_at, now)) and self.forget(abandon):
                abandon()
        if self._attempts:
            self._schedule_tick()

    def _is_silent(self, send: SendRequest, began_at: float, now: float) -> bool:
        """Whether the node of an attempt is silent. Pings it well before that, so that a working node can answer."""
        node = self._node(send.address)
        quiet_s = now - max(began_at, node.heard_at)
        if quiet_s >= PING_SHARE * send.silence_s and now >= node.next_ping_at and (host := self._host()) is not None:
            node.pinged_at = min(node.pinged_at, now)
            node.next_ping_at = now + PING_TIMEOUT_S
            host.start_probe(partial(self._ping, host, send.address, node))
        return is_silent(send.silence_s, quiet_s=quiet_s, ping_age_s=now - node.pinged_at)

    def _ping(self, host: ProbeHost, address: str, node: NodeWatch) -> None:
        event = host.send_probe(SendRequest(address, Empty(), PING_TIMEOUT_S))
        if isinstance(event, ResponseReceived):  # an error may come from a proxy
            self.record_answer(address)
        node.next_ping_at = self._now()

    def _check_leaders(self, host: ProbeHost, send: SendRequest, node: NodeWatch) -> None:
        """Notes if the node lacks a leader that another node reaches.

        If no node has a leader, the attempt goes on: only its node can tell that a write was not applied.
        """
        own = topology_of(host, send.address, send.metadata)
        if own is None or not (leaderless := leaderless_partitions(own)):
            node.next_leader_check_at = self._now() + LEADER_CHECK_S
            return
        self._routing.observe_leaderless(leaderless)
        # A node that this one reaches may be on the same side of a network partition, so it is a poor witness.
        reached = set(reached_leaders(own).values())
        same_side = {address for address, known in self._routing.nodes.items() if known.node_id in reached}
        witness = self._routing.choose_witness({send.address, *same_side}, self._now())
        other = None if witness == send.address else topology_of(host, witness, send.metadata)
        if other is not None and lacks_leader(own, other):
            # The election may have ended between the two answers.
            own = topology_of(host, send.address, send.metadata)
            if own is not None and lacks_leader(own, other):
                LOGGER.debug("%s lacks a leader that %s reaches", send.address, witness)
                node.cut_off_at = self._now()
        node.next_leader_check_at = self._now() + LEADER_RECHECK_S


def topology_of(host: ProbeHost, address: str, metadata: Metadata) -> TopologyResponse | None:
    event = host.send_probe(SendRequest(address, TopologyRequest(), TOPOLOGY_TIMEOUT_S, metadata))
    return event.response if isinstance(event, ResponseReceived) else None
