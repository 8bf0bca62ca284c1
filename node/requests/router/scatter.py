"""Scatters a question to the leaders of many groups, with one request per node, and retries until all have answered."""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Coroutine, Iterable, Mapping, Sequence
from typing import Any, TypeAlias

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Reply, Request
from ringhold.ring.topology import SYSTEM_GROUP

from .failures import PEER_ERRORS
from .forwarding import copy_of
from .retries import CUT_OFF_ATTEMPTS
from .router import Router

Refusals: TypeAlias = Mapping[int, str | None]
"""The groups for which a node has not answered, each with the leader that it has named, if any."""


class Rounds:
    """Asks groups in *rounds* until all have answered. `missing` are those that have not, after `count` rounds.

    The caller sends the requests of a round through `ask`, and then asks again if `pause` allows that. `first_backoff`
    is the number of failures that the first pause counts; see `RetryPolicy.pause`.
    """

    def __init__(self, *, router: Router, groups: Sequence[int], deadline: float, first_backoff: int) -> None:
        self.missing = groups
        self.count = 0
        self.timeout_s = router.retry_policy.timeout_s(deadline)
        """The time that each node gets in the next round."""
        self._router = router
        self._deadline = deadline
        self._first_backoff = first_backoff
        self._unanswered = 0

    async def ask(self, of_nodes: Iterable[Coroutine[Any, Any, Refusals]]) -> None:
        """Run one round, in which the nodes are asked concurrently, and in this order. Raises the first error."""
        loop, clock = asyncio.get_running_loop(), self._router.clock
        began_at = clock.now()
        asking = [loop.create_task(each, eager_start=True) for each in of_nodes]
        try:
            refused = set[int]().union(*await asyncio.gather(*asking))
        finally:
            for each in asking:  # if one has raised, the others would go on working in vain
                each.cancel()
        self.missing = [group for group in self.missing if group in refused] if refused else ()
        self.count += 1
        self._unanswered += clock.now() - began_at >= 0.9 * self.timeout_s

    async def pause(self, retry_until: float) -> bool:
        """Wait before the next round. Returns False if it could not begin by `retry_until`, or is hopeless."""
        policy = self._router.retry_policy
        if self.count >= CUT_OFF_ATTEMPTS and self._router.is_cut_off():
            return False
        may_retry = await policy.pause(self._first_backoff + self.count - 1, retry_until)
        self.timeout_s = policy.timeout_s(self._deadline, self._unanswered)  # or a slow node would only ever begin
        return may_retry


class Question(ABC):
    """What `ask_leaders` asks of groups. A subclass builds the requests and gathers the answers."""

    first_backoff = 0

    def __init__(self, router: Router) -> None:
        self.router = router

    @abstractmethod
    def request(self, groups: Sequence[int]) -> Request:
        """The request for one node."""

    @abstractmethod
    def take(self, node: str, groups: Sequence[int], reply: Reply, /) -> Refusals:
        """Keep the answer of a node."""

    def fail(self, _node: str, groups: Sequence[int], _error: Exception, /) -> Refusals:
        """Handle a node that has not answered. Raising the error ends the question."""
        return dict.fromkeys(groups)

    def assign(self, groups: Sequence[int]) -> Mapping[str, Sequence[int]]:
        """The groups for each node of the next round, in the order of asking."""
        return by_leader(self.router, groups)

    def gives_up(self, _missing: Sequence[int], _rounds: int, /) -> bool:
        """Whether to stop asking, although there is time for another round."""
        return False


async def ask_leaders(question: Question, groups: Sequence[int], *, deadline: float, retry_until: float) -> list[int]:
    """Ask in rounds, the last begun by `retry_until` and ended by `deadline`. Returns the groups without an answer."""
    rounds = Rounds(router=question.router, groups=groups, deadline=deadline, first_backoff=question.first_backoff)
    while rounds.missing:
        assigned = question.assign(rounds.missing).items()
        await rounds.ask([ask_node(question, node, some, rounds.timeout_s, deadline) for node, some in assigned])
        if not rounds.missing or question.gives_up(rounds.missing, rounds.count) or not await rounds.pause(retry_until):
            break
    return list(rounds.missing)


async def ask_node(
    question: Question, node: str, groups: Sequence[int], timeout_s: float, deadline: float = 0.0
) -> Refusals:
    """Ask one node once. The router learns from its refusals whom to ask next.

    `deadline` names a traced request, and limits the wait for a working leader or a large reply.
    """
    router = question.router
    try:
        request = router.timings.prepare(question.request(groups), deadline)
        reply = await router.request(node, groups[0], request, timeout_s, deadline, led=groups)
        refusals = question.take(node, groups, reply)
    except PEER_ERRORS as error:
        refusals = question.fail(node, groups, error)
    router.record_refusals(node, refusals)
    return refusals


class Reachability(dict[str, bool]):
    """Caches which nodes are reachable, because there are many more groups than nodes."""

    def __init__(self, router: Router) -> None:
        self._router = router

    def __missing__(self, node: str) -> bool:
        self[node] = is_reachable = self._router.is_reachable(node)
        return is_reachable


def by_leader(router: Router, groups: Sequence[int]) -> Mapping[str, Sequence[int]]:
    """The groups by their presumed leaders.

    Every query needs this for the range of all partitions, so that result is kept until a leader changes. An outdated
    one would cost a further round, but can't make an answer stale: each leader checks its leases.
    """
    assignments = router.leader_cache.assignments
    if isinstance(groups, range) and (kept := assignments.get(groups)) and all(map(router.is_reachable, kept)):
        return kept
    assigned: dict[str, list[int]] = {}
    is_reachable = Reachability(router).__getitem__
    for group in groups:
        assigned.setdefault(router.pick_target(group, is_reachable), []).append(group)
    if isinstance(groups, range):
        assignments[groups] = assigned
    return assigned


async def ask_nodes(router: Router, nodes: Sequence[str], request: Request, timeout_s: float) -> dict[str, Reply]:
    """Ask nodes about themselves. Returns the replies of those that are reachable and answer in time.

    Unlike `ask_leaders`, this asks once: no other node can answer for a silent one, and its silence is a result.
    """

    async def ask(node: str) -> Reply | None:
        if not router.is_reachable(node):
            return None
        try:
            return await router.request(node, SYSTEM_GROUP, copy_of(request), timeout_s)
        except PEER_ERRORS:
            return None

    replies = await asyncio.gather(*map(ask, nodes))
    return {node: reply for node, reply in zip(nodes, replies, strict=True) if reply is not None}
