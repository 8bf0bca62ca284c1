"""Scatters a query to the leaders of many partitions, one request per node, and gathers their answers.

Each partition answers once per call, as of a moment within the call. The page therefore includes every match that
existed during the whole call (P4). Partitions whose leader moved or failed are queried again. The result is a complete
page, or an error that names the missing partitions (P5). The approach resembles the coverage queries of Riak.

router/scatter.py paces the rounds of requests, and query/wire.py has their format.

A stale page is read from any replica: from this node where it has one, otherwise from the nearest other node.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from math import ceil, exp, lgamma, log, log1p, log10, sqrt

from msgspec.structs import replace

from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import QueryReply, Request
from ringhold.core.language.slicing import per_slice
from ringhold.core.wire.merge import InvalidAnswer, NodeMatches, Page, merge_page, response_bytes
from ringhold.node.base.runtime.event_loop import next_iteration, next_slice
from ringhold.node.state.reading.pair_counts import GroupCount
from ringhold.node.state.statemachine.query_spec import QuerySpec

from ...router.failures import UNANSWERED
from ...router.records import incomplete_error
from ...router.response_memory import ResponseMemory, ResponseReservation
from ...router.retries import LostReplicas, no_healthy_replica
from ...router.router import Router
from ...router.scatter import Refusals, Rounds, by_leader
from ..large_queries import ReadStopped
from ..leader.local_query import MATCH_WORK, NO_MATCHES, LocalQueries, NodeAnswer
from ..leader.readable_groups import max_behind_ms
from ..planning.plans import Reading
from ..wire import decode_answer, encode_query

SHORT_PAGES_MAX = 1e-4
"""The highest accepted fraction of pages that end early because a node had more matches than it was asked for."""

PAGES_GATHERED_MAX = 4
"""All nodes together send this many times the bytes of a page, and each at least one match. Lower: shorter pages."""

NEGLIGIBLE = 1e-6
"""A sum ends when its next term is smaller than this fraction of it, because later terms only get smaller."""

LIMITS_CACHED_MAX = 1024
"""Cached results of `node_limit`: queries are alike, and nodes lead only a few different numbers of groups."""


@dataclass(slots=True)
class GatheredPage:
    """The answers to one call, and the groups that have not answered. `counts` is for `count_only`, by group."""

    is_stale: bool
    missing: list[int] = field(default_factory=list)
    answers: list[NodeMatches] = field(default_factory=list)
    behind_ms: int | None = 0
    counts: dict[int, GroupCount] = field(default_factory=dict)
    sources: list[tuple[str, int, float]] = field(default_factory=list)
    """The origin of each answer: its node, the number of its groups, and the seconds since its round began."""

    @property
    def examined(self) -> int:
        """The number of pairs that all nodes have read."""
        return sum([answer.examined for answer in self.answers])

    def merge(self, spec: QuerySpec, groups: Sequence[int]) -> Page:
        """Merge the answers into a page. If one of them is invalid, raises Incomplete for all `groups`."""
        try:
            return merge_page(
                self.answers,
                limit=spec.limits.matches_max,
                bytes_max=spec.limits.bytes_max,
                descending=spec.source.descending,
            )
        except InvalidAnswer as error:
            raise incomplete_error(groups) from error


class ScatterGather:
    """Runs the queries of one gateway, which share a memory budget for the answers that they have gathered."""

    def __init__(self, *, router: Router, local_queries: LocalQueries, limits: Limits) -> None:
        self.router = router
        self.local_queries = local_queries
        self.limits = limits
        self._memory = ResponseMemory(limits.gathered_bytes_max)

    async def gather(self, groups: Sequence[int], spec: QuerySpec, reading: Reading, deadline: float) -> GatheredPage:
        """Query the groups as requested. Raises Overloaded; without `allow_partial` Incomplete, DataLoss."""
        if (weight := reading.weight) is None:
            return await self._gather(groups, spec, reading, deadline)
        await weight.begin_read(spec, groups)
        try:
            page = await self._gather(groups, spec, reading, deadline)
        except ReadStopped:
            await weight.wait_to_repeat()
            page = await self._gather(groups, spec, reading, deadline)
        weight.end_read()
        return page

    async def _gather(self, groups: Sequence[int], spec: QuerySpec, reading: Reading, deadline: float) -> GatheredPage:
        if len(groups) == 1 and (own := await self._read_own(groups[0], spec, reading)) is not None:
            return own
        async with self._memory.enter() as reservation:
            question = PageQuestion(
                scatter_gather=self, spec=spec, reading=reading, groups=len(groups), reservation=reservation
            )
            page = await question.ask(groups, deadline)
            if sum([len(each.matches) for each in page.answers]) > per_slice(MATCH_WORK):
                await next_slice()  # for the merge: the answers to many queries arrive in one frame
        return page

    async def _read_own(self, group: int, spec: QuerySpec, reading: Reading) -> GatheredPage | None:
        """The page of one group that this node leads, without a task. None if it must be asked for in rounds.

        It reserves no memory, because its answer does not wait for others.
        """
        router = self.router
        if reading.is_stale or not router.groups.has_read_lease(group):
            return None
        began_at = router.clock.now()
        own = await self.local_queries.query([group], with_budget(spec, reading, 1, 1))
        if own.refused:
            return None
        if own.slices and reading.weight is not None:
            reading.weight.record(own.slices, 1, 1)
        sources = [(router.node_id, 1, router.clock.now() - began_at)]
        counts = {group: own.counts[0]} if own.counts else {}
        return GatheredPage(is_stale=False, answers=[own.answer], counts=counts, sources=sources)


class PageQuestion:
    """Asks `groups` groups for one page, and gathers their answers in `page`."""

    def __init__(
        self,
        *,
        scatter_gather: ScatterGather,
        spec: QuerySpec,
        reading: Reading,
        groups: int,
        reservation: ResponseReservation,
    ) -> None:
        self.router = scatter_gather.router
        self.is_stale = reading.is_stale
        self.page = GatheredPage(self.is_stale)
        self._local_queries = scatter_gather.local_queries
        self._spec = spec
        self._reading = reading
        self._groups = groups
        self._reservation = reservation
        self._lost_replicas = LostReplicas(self.router.clock, self.router.leader_cache)
        self._nodes_in_round = 0
        self._round_began_at = 0.0
        self._asked: dict[int, list[str]] = {}
        """The nodes that were queried for each group of a stale page, once per query."""

    async def ask(self, groups: Sequence[int], deadline: float) -> GatheredPage:
        """Ask in rounds until all groups have answered. Raises as `ScatterGather.gather`, and ReadStopped."""
        rounds = Rounds(router=self.router, groups=groups, deadline=deadline, first_backoff=1)
        while rounds.missing:
            assigned = self.assign(rounds.missing)
            # This node goes last: its read blocks the loop, and the requests to the others should be sent before.
            nodes = sorted(assigned, key=self.router.node_id.__eq__)
            await rounds.ask([self._ask_node(node, assigned[node], rounds.timeout_s, deadline) for node in nodes])
            if not rounds.missing or self._gives_up(rounds) or not await rounds.pause(deadline):
                break
        if rounds.missing and not self._reading.allows_partial:
            raise incomplete_error(rounds.missing)
        self.page.missing += rounds.missing
        return self.page

    def assign(self, groups: Sequence[int]) -> Mapping[str, Sequence[int]]:
        """The groups for each node of the next round."""
        if self.is_stale:
            assigned: Mapping[str, Sequence[int]] = self._by_replica(groups)
        else:
            assigned = self._lost_replicas.avoided_in(by_leader(self.router, groups))
        self._nodes_in_round, self._round_began_at = len(assigned), self.router.clock.now()
        return assigned

    def _by_replica(self, groups: Sequence[int]) -> dict[str, list[int]]:
        router, own, hosted = self.router, self.router.node_id, self._local_queries.hosted
        assigned: dict[str, list[int]] = {}
        for group in groups:
            asked, chosen = self._asked.setdefault(group, []), own
            if asked or group not in hosted:
                # Preferring the nodes that are queried for other groups anyway involves fewer of them.
                others = list(router.other_replicas(group, preferred=assigned))
                chosen = min([own, *others] if group in hosted or not others else others, key=asked.count)
            asked.append(chosen)
            assigned.setdefault(chosen, []).append(group)
        return assigned

    async def _ask_node(self, node: str, groups: Sequence[int], timeout_s: float, deadline: float) -> Refusals:
        """Ask one node once. The router learns from its refusals whom to ask next."""
        spec = node_spec(self._spec, len(groups), self._groups, self._nodes_in_round)
        spec = with_budget(spec, self._reading, len(groups), self._groups)
        answer: NodeAnswer | None = None
        leaders: Sequence[str] = ()
        try:
            if node == self.router.node_id:
                await next_iteration()  # the other requests leave meanwhile, and concurrent lookups can be coalesced
                query = self._local_queries.query_stale if self.is_stale else self._local_queries.query
                answer = await query(groups, spec)
            else:
                reply = await self._request(node, groups, spec, timeout_s, deadline)
                if reply.is_stopped and self._reading.weight is not None:
                    raise ReadStopped
                answer = decode_answer(reply)  # a late or invalid answer counts as none
                leaders = reply.leader_hints if answer is not None and answer.refused else ()
        except UNANSWERED:  # other errors, such as Overloaded, end the query: further rounds would add to the load
            pass
        refusals = self._add(node, groups, answer or NodeAnswer(NO_MATCHES, groups), leaders)
        if refusals and not self.is_stale:  # any replica may answer a stale read, so a refusal says nothing of leaders
            self.router.record_refusals(node, refusals)
        return refusals

    async def _request(
        self, node: str, groups: Sequence[int], spec: QuerySpec, timeout_s: float, deadline: float
    ) -> QueryReply:
        """Send the query to another node, and again while that node is still sorting."""
        router = self.router
        led = None if self.is_stale or self._reading.allows_partial else groups  # neither waits for a slow leader
        while True:
            request = Request(query=encode_query(groups, spec, is_stale=self.is_stale))
            router.timings.prepare(request, deadline)
            reply = (await router.request(node, groups[0], request, timeout_s, deadline, led=led)).query
            if not reply.is_sorting or router.clock.now() >= deadline:
                return reply

    def _add(self, node: str, groups: Sequence[int], answer: NodeAnswer, leaders: Sequence[str]) -> Refusals:
        """Add the answer of a node, which names `leaders` for the groups that it refuses. Raises Overloaded."""
        page, answered = self.page, set(groups).difference(answer.refused)
        if answer.slices and self._reading.weight is not None:
            self._reading.weight.record(answer.slices, len(groups), self._groups)
        if answered:
            self._reservation.add(response_bytes(answer.answer.matches))
            page.answers.append(answer.answer)
            page.sources.append((node, len(answered), self.router.clock.now() - self._round_began_at))
            if answer.counts:
                page.counts.update({count.group: count for count in answer.counts if count.group in answered})
            page.behind_ms = max_behind_ms((page.behind_ms, answer.behind_ms))
        if not answer.refused:
            return {}
        named, lost = dict(zip(answer.refused, leaders, strict=False)), set(answer.lost)
        refusals = {group: named.get(group) or None for group in groups if group not in answered}
        for group in refusals:
            self._lost_replicas.record(group, node, is_lost=group in lost)
        return refusals

    def _gives_up(self, rounds: Rounds) -> bool:
        """Whether to stop asking. Raises DataLoss for groups without a healthy replica, unless partial is allowed."""
        if self._reading.allows_partial:  # the second round follows redirects; a third would wait for elections
            return rounds.count == 2 or self.router.is_isolated
        if lost := [group for group in rounds.missing if self._lost_replicas.is_group_lost(group)]:
            raise no_healthy_replica(lost)
        return self.router.is_isolated


def with_budget(spec: QuerySpec, reading: Reading, groups: int, groups_in_all: int) -> QuerySpec:
    """The query with the budget of slices for a node that answers for `groups` of `groups_in_all` groups."""
    return spec if reading.weight is None else replace(spec, budget=reading.weight.budget(groups, groups_in_all))


def node_spec(
    spec: QuerySpec, groups: int, groups_in_all: int, nodes: int, short_max: float = SHORT_PAGES_MAX
) -> QuerySpec:
    """The query with the limits for one of `nodes` nodes, which answers for `groups` of `groups_in_all` groups."""
    bytes_max = min(spec.limits.bytes_max, max(1, spec.limits.bytes_max * PAGES_GATHERED_MAX * groups // groups_in_all))
    if spec.result.aggregate is not None:  # its answers don't grow with the records, so more nodes read more of them
        return spec.with_limits(bytes_max=bytes_max)
    return spec.with_limits(
        matches_max=node_limit(spec.limits.matches_max, groups, groups_in_all, nodes, short_max), bytes_max=bytes_max
    )


@lru_cache(maxsize=LIMITS_CACHED_MAX)
def node_limit(limit: int, groups: int, groups_in_all: int, nodes: int, short_max: float = SHORT_PAGES_MAX) -> int:
    """How many matches to request from each of `nodes` nodes, if it leads `groups` of `groups_in_all` groups.

    Keys are distributed by their hash. The number of matches that a node has among the first `limit` is therefore
    binomially distributed. A page is short if a node reaches its limit before the last match, which becomes more likely
    with more nodes. The result is the smallest limit that keeps the probability of a short page below `short_max`,
    and at least a standard deviation above the mean for each of its decimal places. A short page ends with a page
    token like any other.

    >>> node_limit(100, 21, 64, 3), node_limit(100, 64, 64, 1), node_limit(7, 21, 64, 3)
    (56, 100, 7)
    >>> node_limit(100, 41, 4096, 100), node_limit(100, 4, 4096, 1000)
    (9, 5)
    """
    mean = limit * groups / groups_in_all
    asked = min(limit, ceil(mean - log10(short_max) * sqrt(mean)))
    while asked < limit and nodes * binomial_tail(limit - 1, groups / groups_in_all, asked) > short_max:
        asked += 1
    return asked


def binomial_tail(draws: int, chance: float, least: int) -> float:
    """The probability of `least` or more successes in `draws` draws; 0 < `least` <= `draws`, 0 < `chance` < 1.

    >>> round(binomial_tail(3, 0.5, 2), 6)
    0.5
    """
    log_ways = lgamma(draws + 1) - lgamma(least + 1) - lgamma(draws - least + 1)
    term = exp(log_ways + least * log(chance) + (draws - least) * log1p(-chance))
    odds = chance / (1 - chance)
    tail = 0.0
    for hits in range(least, draws + 1):
        tail += term
        term *= (draws - hits) / (hits + 1) * odds
        if term < NEGLIGIBLE * tail:
            break
    return tail
