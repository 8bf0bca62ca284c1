"""Forwards one attempt of a call to another node, and decodes the reply. The router chooses the node, and retries.

A call travels in one of three ways. A read of one key, or one small command, is *packed*: it shares a compact message
with other such calls. Any other call is a request of its own. If the connection to the node is down, the request goes
through a *relay*, a third node that reaches both. requests/leader_service.py is the receiving side.

An attempt waits for `timeout_s`, and then for up to `overtime_s` more while the node `is_working`.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from typing import Protocol, TypeAlias

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import ReadRequest, RelayRequest, Reply, Request

from ...cluster.peers.exchange import Exchange, RequestLost, RequestNotSent
from ...cluster.peers.packed_calls import PackedOutcome, PackedRow
from ...cluster.replication.liveness import Liveness
from ...cluster.replication.pending import Applied, ReadAnswer
from ...state.statemachine.operations import Command
from .failures import from_failure
from .leader_cache import LeaderCache
from .request_timing import RequestTimings
from .retries import RetryPolicy

PACKED_COMMAND_BYTES_MAX = 4 * 1024
"""A larger command gains nothing by being packed with others."""

AnswerHere: TypeAlias = Callable[[Request], Awaitable[Reply]]
"""Serves a request that this node sends to itself: `PeerService.answer`."""


class RoutedCommand(Protocol):
    """The part of the router's `Proposal` that forwarding needs."""

    group: int
    command: Command
    deadline: float


class Forwarder:
    """Sends the calls of this node to other nodes, and knows which of them it can reach."""

    def __init__(
        self,
        *,
        node_id: str,
        exchange: Exchange,
        answer_here: AnswerHere,
        liveness: Liveness,
        leader_cache: LeaderCache,
        timings: RequestTimings,
        retry_policy: RetryPolicy,
        rng: random.Random,
    ) -> None:
        self._node_id = node_id
        self._exchange = exchange
        self._answer_here = answer_here
        self._liveness = liveness
        self._leader_cache = leader_cache
        self._timings = timings
        self._retry_policy = retry_policy
        self._rng = rng

    def send_read(
        self, leader: str, group: int, keys: Sequence[bytes], bytes_max: int, timeout_s: float, deadline: float
    ) -> Awaitable[Reply | PackedRow]:
        """Start a linearizable read on the leader, packed if it has one key. `answer_in` decodes the reply."""
        overtime_s = self._retry_policy.overtime_s(timeout_s, deadline)
        if len(keys) == 1 and not bytes_max and self._may_pack(leader, deadline):
            is_working = partial(self.is_working, leader, (group,))
            return self._exchange.read(leader, group, keys[0], timeout_s, overtime_s, is_working)
        request = Request(read=ReadRequest(group=group, keys=keys, bytes_max=bytes_max))
        if self._timings.traceparents:
            self._timings.prepare(request, deadline)
        return self._send(leader, request, timeout_s, overtime_s, (group,))

    def send_commands(
        self, leader: str, proposals: Sequence[RoutedCommand], timeout_s: float, overtime_s: float
    ) -> asyncio.Future[Reply] | asyncio.Future[Reply | PackedOutcome]:
        """Start commands on the leader, packed if there is only one and it is small. `applied_in` decodes the reply."""
        first = proposals[0]
        command = first.command
        # The steps of transactions are never packed, so that they keep their order.
        is_plain = len(proposals) == 1 and command.step is None and len(command.operations) <= PACKED_COMMAND_BYTES_MAX
        if is_plain and self._may_pack(leader, first.deadline):
            is_working = partial(self.is_working, leader, (first.group,))
            return self._exchange.propose(leader, first.group, command.encode(), timeout_s, overtime_s, is_working)
        request = self._timings.prepare(Request(), first.deadline)
        groups, commands = request.propose.groups, request.propose.commands
        for proposal in proposals:
            groups.append(proposal.group)
            commands.append(proposal.command.encode())
        return self._send(leader, request, timeout_s, overtime_s, groups[:])

    async def request(
        self,
        node_id: str,
        group: int,
        request: Request,
        timeout_s: float,
        deadline: float = 0.0,
        *,
        led: Sequence[int] | None = None,
    ) -> Reply:
        """Send a request to this node or another, and return its reply. Raises the error that the reply stands for.

        With a `deadline`, a reply that is already arriving may take until then. If `led` is given, so may a node that
        is working and leads those groups. No reply of this node can get lost, so only its handler limits that wait.
        """
        overtime_s = self._retry_policy.overtime_s(timeout_s, deadline) if deadline else 0.0
        if node_id == self._node_id:
            request.timeout_ms = max(1, int((timeout_s + overtime_s) * 1000))
            reply = await self._answer_here(request)
        else:
            reply = await self._send(node_id, request, timeout_s, overtime_s, led)
        if reply.WhichOneof("body") == "failure":
            raise from_failure(reply.failure, group)
        return reply

    def _send(
        self, node_id: str, request: Request, timeout_s: float, overtime_s: float, led: Sequence[int] | None
    ) -> "asyncio.Future[Reply]":
        """Start a request as `Exchange.request` does, through a relay if the connection to the node is down."""
        if self._liveness.is_isolated:  # a connection on which nothing arrives may still seem to be open
            raise RequestNotSent("this node has no connection to any other node")
        is_working = None if led is None else partial(self.is_working, node_id, led)
        if not self.is_connected(node_id):
            relay = self._relay_to(node_id)
            if relay is None and led and (detours := self.detours_to(led[0])):
                relay = self._rng.choice(detours)
            if relay is not None:
                relayed = Request(relay=RelayRequest(node_id=node_id, request=request))
                return self._exchange.request(relay, relayed, timeout_s, overtime_s, is_working)
        return self._exchange.request(node_id, request, timeout_s, overtime_s, is_working)

    async def relay(self, request: Request) -> Reply:
        """Pass a request of another node on to the node that it names, and the reply back.

        This node sends it directly or not at all, so it takes one more hop and never goes in circles. The sender learns
        whether the request may have arrived, as if it had sent it itself. So commands still take effect once (P3).
        """
        target, relayed = request.relay.node_id, request.relay.request
        if relayed.HasField("relay") or not self.is_connected(target):
            raise RequestNotSent(f"no connection to node {target}")
        return await self._exchange.request(target, relayed, request.timeout_ms / 1000)

    def _may_pack(self, leader: str, deadline: float) -> bool:
        """Whether a call may be packed. It needs a request of its own if it is traced, or may need a relay."""
        is_traced = deadline in self._timings.traceparents
        return not is_traced and self.is_connected(leader) and not self._liveness.is_isolated

    def is_reachable(self, node_id: str) -> bool:
        """Whether a node can answer a request: it is this node or a connected one, or a connected one reaches it."""
        return self.is_connected(node_id) or self._relay_to(node_id) is not None

    def is_working(self, node_id: str, groups: Iterable[int]) -> bool:
        """Whether a slow attempt at another node should go on: the node is reachable, and still leads the groups.

        A node with a hung disk sends heartbeats, but they refuse leadership. That also tells a gateway that has no
        replica of the groups, and so would not hear of their new leaders.
        """
        if not self.is_reachable(node_id) or self._liveness.refuses_leadership(node_id):
            return False
        cached = map(self._leader_cache.get, groups)
        return all(each.leader == node_id or each.learned_at is None for each in cached)

    def is_connected(self, node_id: str) -> bool:
        """Whether a node is this one, or has a session and exchanges heartbeats. One that hangs keeps its session."""
        return node_id == self._node_id or (
            self._exchange.is_connected(node_id) and self._liveness.is_peer_alive(node_id)
        )

    def _relay_to(self, node_id: str) -> str | None:
        """A connected node that follows the given one and so can reach it. None if none is known."""
        relay = self._leader_cache.relay_to(node_id)
        is_usable = relay is not None and relay != self._node_id and self.is_connected(relay)
        return relay if is_usable else None

    def detours_to(self, group: int) -> list[str]:
        """The connected nodes, if none of them has a replica of the group. Any of them may reach its leader."""
        if any(node != self._node_id and self.is_connected(node) for node in self._leader_cache.replicas(group)):
            return []
        return list(filter(self._exchange.is_connected, self._liveness.live_peers()))


def matching_reply(request: Request, reply: Reply) -> Reply:
    """Returns the reply. Raises RequestLost if it answers another kind of request."""
    if reply.WhichOneof("body") != request.WhichOneof("body"):
        raise RequestLost("the reply is of another kind")
    return reply


def copy_of(request: Request) -> Request:
    """A request can be sent only once: the exchange writes an id into it, and keeps it until its frame leaves."""
    copy = Request()
    copy.CopyFrom(request)
    return copy


def answer_in(reply: Reply | PackedRow, group: int, keys: Sequence[bytes], bytes_max: int) -> ReadAnswer:
    """The result of a linearizable read on another node. Raises the error of a failed read."""
    if isinstance(reply, tuple):
        row, term, log_time_ms, versions_may_return = reply
        return ReadAnswer([row or None], term, log_time_ms, 0, versions_may_return)
    if reply.WhichOneof("body") == "failure":
        raise from_failure(reply.failure, group)
    read = reply.read
    return ReadAnswer(rows_in(reply, keys, bytes_max), read.term, read.log_time_ms, 0, read.versions_may_return)


def rows_in(reply: Reply, keys: Sequence[bytes], bytes_max: int) -> list[bytes | None]:
    """The rows in the reply to a read. Raises RequestLost unless there is one for each key that had room."""
    rows = reply.read.rows
    if len(rows) != len(keys) and not (bytes_max and reply.read.has_more and len(rows) < len(keys)):
        raise RequestLost(f"the reply has {len(rows)} rows for {len(keys)} keys")
    return [row or None for row in rows]


def applied_in(reply: Reply | PackedOutcome, position: int, group: int) -> Applied:
    """Return the outcome of a command from the reply of another node. Raises the error of a failed command."""
    if isinstance(reply, tuple):  # packed: the outcome, the term, the log time and the changed bytes come first
        if not reply[0]:
            raise RequestLost("the reply has no outcome for the command")
        return Applied(reply[0], reply[1], reply[2], changed_bytes=reply[3])
    if reply.WhichOneof("body") == "failure":
        raise from_failure(reply.failure, group)
    answer = reply.propose
    if position >= min(len(answer.outcomes), len(answer.terms), len(answer.log_times_ms)):
        raise RequestLost("the reply has no outcome for the command")
    outcome = answer.outcomes[position]
    if not outcome:
        raise from_failure(answer.failures[position], group)
    changed_bytes = answer.changed_bytes[position] if answer.changed_bytes else 0
    return Applied(outcome, answer.terms[position], answer.log_times_ms[position], changed_bytes=changed_bytes)
