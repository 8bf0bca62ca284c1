"""Scatters a question to the leaders of many groups, with one request per node, and retries until all have answered."""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from typing import TypeAlias

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Reply, Request
from ringhold.ring.topology import SYSTEM_GROUP

from .failures import PEER_ERRORS
from .retries import CUT_OFF_ATTEMPTS
from .router import Router

Refusals: TypeAlias = Mapping[int, str | None]
"""The groups for which a node has not answered, each with the leader that it has named, if any."""


class Question(ABC):
    """What `ask_leaders` asks of groups. A subclass builds the requests and gathers the answers.

    is_stale: any replica may answer, so a refusal says nothing about the leader.
    allows_partial: the caller prefers an incomplete answer to waiting for a slow node.
    first_backoff: the number of failures that the first pause counts; see `RetryPolicy.pause`.
    """

    is_stale = False
    allows_partial = False
    first_backoff = 0

    def __init__(self, router: Router) -> None:
        self.router = router

    @abstractmethod
    async def ask_here(self, groups: Sequence[int]) -> Refusals:
        """Ask this node, and keep its answer."""

    @abstractmethod
    def request(self, groups: Sequence[int]) -> Request:
        """The request for another node."""

    @abstractmethod
    def take(self, node: str, groups: Sequence[int], reply: Reply, /) -> Refusals:
        """Keep the answer of another node."""

    def is_pending(self, _reply: Reply, /) -> bool:
        """Whether the node is still working on its answer, and must be asked again. `take` gets only the last reply."""
        return False

    def fail(self, _node: str, groups: Sequence[int], _error: Exception, /) -> Refusals:
        """Handle a node that has not answered. Raising the error ends the question."""
        return dict.fromkeys(groups)

    def assign(self, groups: Sequence[int]) -> dict[str, list[int]]:
        """The groups for each node of the next round, in the order of asking."""
        return by_leader(self.router, groups)

    def gives_up(self, _missing: Sequence[int], _rounds: int, /) -> bool:
        """Whether to stop asking, although there is time for another round."""
        return False


async def ask_leaders(question: Question, groups: Sequence[int], *, deadline: float, retry_until: float) -> list[int]:
    """Ask in rounds, the last begun by `retry_until` and ended by `deadline`. Returns the groups without an answer."""
    policy, clock = question.router.retry_policy, question.router.clock
    missing, rounds, unanswered = list(groups), 0, 0
    while missing:
        began_at, timeout_s = clock.now(), policy.timeout_s(deadline, unanswered)
        asking = [
            asyncio.ensure_future(ask_node(question, node, some, timeout_s, deadline))
            for node, some in question.assign(missing).items()
        ]
        try:
            refused = set[int]().union(*await asyncio.gather(*asking))
        finally:
            for each in asking:  # if one has raised, the others would go on working in vain
                each.cancel()
        missing, rounds = [group for group in missing if group in refused], rounds + 1
        unanswered += clock.now() - began_at >= 0.9 * timeout_s  # more time, or a slow node would only ever begin
        if not missing or question.gives_up(missing, rounds):
            break
        if rounds >= CUT_OFF_ATTEMPTS and question.router.is_cut_off():
            break
        if not await policy.pause(question.first_backoff + rounds - 1, retry_until):
            break
    return missing


async def ask_node(
    question: Question, node: str, groups: Sequence[int], timeout_s: float, deadline: float = 0.0
) -> Refusals:
    """Ask one node once. The router learns from its refusals whom to ask next.

    `deadline` names a traced request, and limits the wait for a working leader or a large reply.
    """
    router = question.router
    try:
        if node == router.node_id:
            refusals = await question.ask_here(groups)
        else:
            led = None if question.is_stale or question.allows_partial else groups  # neither needs a slow node
            while True:
                request = router.timings.prepare(question.request(groups), deadline)
                reply = await router.request(node, groups[0], request, timeout_s, deadline, led=led)
                if not question.is_pending(reply) or router.clock.now() >= deadline:
                    break
            refusals = question.take(node, groups, reply)
    except PEER_ERRORS as error:
        refusals = question.fail(node, groups, error)
    if not question.is_stale:
        router.record_refusals(node, refusals)
    return refusals


class Reachability(dict[str, bool]):
    """Caches which nodes are reachable, because there are many more groups than nodes."""

    def __init__(self, router: Router) -> None:
        self._router = router

    def __missing__(self, node: str) -> bool:
        self[node] = is_reachable = self._router.is_reachable(node)
        return is_reachable


def by_leader(
    router: Router, groups: Sequence[int], redirect: Callable[[int, str], str] = lambda _, leader: leader
) -> dict[str, list[int]]:
    """The groups by their presumed leaders. `redirect` may name another node for a group."""
    assigned: dict[str, list[int]] = {}
    is_reachable = Reachability(router).__getitem__
    for group in groups:
        assigned.setdefault(redirect(group, router.pick_target(group, is_reachable)), []).append(group)
    return assigned


async def ask_nodes(
    router: Router, nodes: Sequence[str], request: Request, local: Callable[[], Reply], timeout_s: float
) -> dict[str, Reply]:
    """Ask nodes about themselves. Returns the replies of those that are reachable and answer in time.

    Unlike `ask_leaders`, this asks once: no other node can answer for a silent one, and its silence is a result.
    """

    async def ask(node: str) -> Reply | None:
        if node == router.node_id:
            return local()
        own = Request()  # the exchange writes an id into it
        own.CopyFrom(request)
        try:
            return await router.request(node, SYSTEM_GROUP, own, timeout_s) if router.is_reachable(node) else None
        except PEER_ERRORS:
            return None

    replies = await asyncio.gather(*map(ask, nodes))
    return {node: reply for node, reply in zip(nodes, replies, strict=True) if reply is not None}
