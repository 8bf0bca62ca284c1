"""Answers GetByIndex: queries the leaders of all partitions, one request per node, and merges the matches into a page.

scan.py answers Scan in the same way.

A stale page is read from any replica: from this node where it has one, otherwise from other nodes.

Each partition answers once per call, as of a moment within the call. The page therefore includes every match that
existed during the whole call (P4). Partitions whose leader moved or failed are queried again. The result is a complete
page, or an error that names the missing partitions (P5). The approach resembles the coverage queries of Riak.
"""

import asyncio
from collections.abc import Container, Sequence
from dataclasses import dataclass, field, replace
from functools import cache, lru_cache, partial
from math import ceil, exp, lgamma, log, log1p, sqrt
from typing import TypeAlias

from ....api.errors import Incomplete, InvalidRequest, Reason, RingholdError
from ....api.limits import Limits
from ....api.proto.ringhold.internal.v1.peer_pb2 import EntryRange, QueryReply, QueryRequest, Request
from ....api.proto.ringhold.v1 import kv_pb2
from ....ring.access import Permissions, Right
from ....ring.topology import Topology, group_of_partition, partition_of_group
from ...peers.exchange import RequestLost, RequestNotSent
from ...replication.pending import NotLeader
from ...runtime.clock import Clock
from ...runtime.event_loop import next_slice
from ...statemachine.encoding import decode_row
from ...statemachine.merge import InvalidAnswer, NodeMatches, Page, merge_page, response_bytes
from ...statemachine.queries import FILTERS_MAX, GroupCount, IndexCount, QuerySpec
from ...storage import keyspace
from ...storage.keyspace import Bounds
from ..gathering import Gathering, GatheringRoom
from ..leader.local_query import MATCHES_PER_SLICE, NO_MATCHES, LocalQueries, NodeAnswer, max_behind_ms
from ..records import fill_record, is_stale
from ..routing.leader_cache import LeaderCache
from ..routing.lost_groups import LostReplicas, no_healthy_replica
from ..routing.retries import RetryPolicy
from ..routing.router import Router
from . import page_token
from .visible_matches import bounds_of_keys, visible_page

PAGE_ITEMS_DEFAULT = 100

SHORT_PAGES_MAX = 1e-4
"""The highest accepted share of pages that end early because a node had more of the matches than it was asked for."""

PAGES_GATHERED_MAX = 4
"""All nodes together send this many times the bytes of a page, and each at least one match. Lower: shorter pages."""

NEGLIGIBLE = 1e-6
"""A sum ends when its next term is smaller than this fraction of it, because later terms only get smaller."""

LIMITS_CACHED_MAX = 1024
"""Cached results of `node_limit`: queries are alike, and nodes lead only a few different numbers of groups."""

NO_LEADERS: Sequence[str] = ()
NO_ROW = b""

PageRequest: TypeAlias = kv_pb2.GetByIndexRequest | kv_pb2.ScanRequest
PageResponse: TypeAlias = kv_pb2.GetByIndexResponse | kv_pb2.ScanResponse


@dataclass(slots=True)
class GatheredPage:
    """The answers to one call so far, and the groups that have not answered yet.

    `asked` lists the nodes that were queried for each group of a stale page, once per query. `counts` has the results
    of a query with `count_only`, by group.
    """

    missing: list[int]
    is_stale: bool
    lost_replicas: LostReplicas
    gathering: Gathering | None = None
    answers: list[NodeMatches] = field(default_factory=list)
    behind_ms: int | None = 0
    asked: dict[int, list[str]] = field(default_factory=dict)
    counts: dict[int, GroupCount] = field(default_factory=dict)

    def add(self, node: str, asked: Sequence[int], reply: NodeAnswer) -> None:
        refused = set(reply.refused)
        answered = {group for group in asked if group not in refused}
        if answered:
            if self.gathering is not None:
                self.gathering.add(response_bytes(reply.answer.matches))
            self.answers.append(reply.answer)
            self.counts.update({count.group: count for count in reply.counts if count.group in answered})
            self.behind_ms = max_behind_ms((self.behind_ms, reply.behind_ms))
            self.missing = [group for group in self.missing if group not in answered]
        lost = set(reply.lost)
        for group in refused.intersection(asked):
            self.lost_replicas.record(group, node, is_lost=group in lost)

    @property
    def examined(self) -> int:
        """The number of pairs that all nodes have read."""
        return sum([answer.examined for answer in self.answers])

    @property
    def lost_groups(self) -> Sequence[int]:
        """The missing groups of which no node has a healthy replica."""
        return [group for group in self.missing if self.lost_replicas.is_group_lost(group)]


class IndexQueries:
    """Runs index queries and scans on all partitions of the cluster."""

    def __init__(
        self,
        *,
        node_id: str,
        local_queries: LocalQueries,
        router: Router,
        leader_cache: LeaderCache,
        retry_policy: RetryPolicy,
        clock: Clock,
        limits: Limits,
    ) -> None:
        self._node_id = node_id
        self._local_queries = local_queries
        self._router = router
        self._leader_cache = leader_cache
        self._retry_policy = retry_policy
        self._clock = clock
        self._limits = limits
        self._room = GatheringRoom(limits.gathered_bytes_max)

    async def get_page(
        self, request: kv_pb2.GetByIndexRequest, topology: Topology, deadline: float, user: Permissions | None
    ) -> kv_pb2.GetByIndexResponse:
        """Return one page of the matches that the user may read.

        Raises InvalidRequest; Incomplete and DataLoss unless `allow_partial`.
        """
        bounds, where = selected_pairs(request, self._limits), filters_of(request, self._limits)
        checksum = page_token.query_checksum(
            request.index, request.WhichOneof("match") or "", bounds, *where, descending=request.descending
        )
        prefixes = None if user is None or user.allows(Right.READ) else user.prefixes[Right.READ]
        if prefixes and request.HasField("equals"):
            bounds = bounds_of_keys(bounds, prefixes)
        if request.page_token:
            last = page_token.decode(request.page_token, checksum)
            bounds = keyspace.bounds_after(bounds, last, descending=request.descending)
        spec = QuerySpec(
            index=request.index,
            bounds=bounds,
            descending=request.descending,
            limit=page_limit(request.limit, self._limits),
            bytes_max=self._limits.page_bytes_max,
            with_records=request.with_records,
            where=where,
            examined_max=self._limits.page_examined_max if where else self._limits.page_counted_max,
            key_prefixes=prefixes or (),
        )
        groups = groups_of(topology)
        whole = GatheredPage([], is_stale(request.consistency), LostReplicas(self._clock, self._leader_cache))
        response = kv_pb2.GetByIndexResponse()

        async def read(part: QuerySpec) -> Page:
            gathered = await self.gather(groups, part, request, deadline)
            whole.missing = sorted({*whole.missing, *gathered.missing})
            whole.behind_ms = max_behind_ms((whole.behind_ms, gathered.behind_ms))
            response.examined = gathered.examined if prefixes is None else 0
            return merge_answers(gathered.answers, part, groups)

        if prefixes is None:
            page = await read(spec)
        else:
            page = await visible_page(spec, read, self._clock, deadline) if prefixes else Page([], False, None)
        try:
            await fill_matches(response, page, with_records=spec.with_records)
        except ValueError as error:  # a pair or a row that another node has sent
            raise incomplete_error(groups) from error
        response.next_page_token = next_token(page, checksum)
        describe_coverage(response, whole, topology)
        return response

    async def gather(
        self, groups: Sequence[int], spec: QuerySpec, request: PageRequest, deadline: float
    ) -> GatheredPage:
        """Query the groups as requested. Raises Overloaded; without `allow_partial` Incomplete, DataLoss."""
        lost_replicas = LostReplicas(self._clock, self._leader_cache)
        async with self._room.enter() as gathering:
            page_so_far = GatheredPage(list(groups), is_stale(request.consistency), lost_replicas, gathering)
            await self._query_until_complete(page_so_far, spec, deadline, wait_for_all=not request.allow_partial)
            if page_so_far.missing and not request.allow_partial:
                raise incomplete_error(page_so_far.missing)
            if spec.limit > MATCHES_PER_SLICE:
                await next_slice()  # for the merge: the answers to many queries arrive in one frame
        return page_so_far

    async def _query_until_complete(
        self, page_so_far: GatheredPage, spec: QuerySpec, deadline: float, *, wait_for_all: bool
    ) -> None:
        """Query until all groups have answered or the deadline passes, or until this node is isolated.

        With `wait_for_all`, raises DataLoss for groups without a healthy replica. Without it, queries each group at
        most twice.
        """
        groups = len(page_so_far.missing)
        attempt = unanswered = 0
        while True:
            began_at, timeout_s = self._clock.now(), self._retry_policy.timeout_s(deadline, unanswered)
            rounds = sorted(self._assign_nodes(page_so_far).items(), key=self._is_local)
            shares = {node: with_node_limit(spec, len(asked), groups, len(rounds)) for node, asked in rounds}
            await asyncio.gather(
                *(self._query_node(node, asked, shares[node], timeout_s, page_so_far) for node, asked in rounds)
            )
            attempt += 1
            unanswered += self._clock.now() - began_at >= 0.9 * timeout_s  # else a slow node would only ever begin
            if wait_for_all and page_so_far.lost_groups:
                raise no_healthy_replica(page_so_far.lost_groups)
            if not page_so_far.missing or (attempt == 2 and not wait_for_all) or self._router.is_isolated:
                return
            if not await self._retry_policy.pause(attempt, deadline):
                return

    def _is_local(self, share: tuple[str, list[int]]) -> bool:
        """Sort key that puts the query of this node last, see `_query_node`."""
        return share[0] == self._node_id

    def _assign_nodes(self, page_so_far: GatheredPage) -> dict[str, list[int]]:
        """Choose the node to query for each missing group."""
        return self._by_replica(page_so_far) if page_so_far.is_stale else self._by_leader(page_so_far)

    def _by_leader(self, page_so_far: GatheredPage) -> dict[str, list[int]]:
        by_leader: dict[str, list[int]] = {}
        reaches = cache(self._router.is_reachable)
        for group in page_so_far.missing:
            node = page_so_far.lost_replicas.pick_other_replica(group, self._router.pick_target(group, reaches))
            by_leader.setdefault(node, []).append(group)
        return by_leader

    def _by_replica(self, page_so_far: GatheredPage) -> dict[str, list[int]]:
        """Choose the replica that was queried least so far, preferably on this node, otherwise on a reachable node.

        Among equals, prefer a node that is queried for other groups anyway, so that fewer nodes are involved.
        """
        hosted = self._local_queries.hosted
        by_replica: dict[str, list[int]] = {}
        for group in page_so_far.missing:
            asked = page_so_far.asked.setdefault(group, [])
            if group in hosted and not asked:
                chosen = self._node_id
            else:
                chosen = min(self._candidates(group, hosted), key=partial(self._preference, asked, by_replica))
            asked.append(chosen)
            by_replica.setdefault(chosen, []).append(group)
        return by_replica

    def _candidates(self, group: int, hosted: Container[int]) -> list[str]:
        others = [node for node in self._leader_cache.replicas(group) if node != self._node_id]
        return [self._node_id, *others] if group in hosted or not others else others

    def _preference(self, asked: Sequence[str], chosen: Container[str], node: str) -> tuple[int, bool, bool, bool]:
        return asked.count(node), node != self._node_id, not self._router.is_reachable(node), node not in chosen

    async def _query_node(
        self, node: str, asked: list[int], spec: QuerySpec, timeout_s: float, page_so_far: GatheredPage
    ) -> None:
        """Query a node and add its answer. If the node does not answer, its groups stay missing."""
        if node == self._node_id:
            await asyncio.sleep(0)  # lets the requests to other nodes be sent before the local read
            query = self._local_queries.query_stale if page_so_far.is_stale else self._local_queries.query
            answer, leaders = await query(asked, spec), NO_LEADERS
        else:
            request = query_request(asked, spec)
            request.stale = page_so_far.is_stale
            answer, leaders = await self._query_peer(node, request, timeout_s)
        page_so_far.add(node, asked, answer)
        if not page_so_far.is_stale:
            named = dict(zip(answer.refused, leaders, strict=False))
            refused = set(asked).intersection(answer.refused)
            self._router.record_refusals(node, {group: named.get(group) or None for group in sorted(refused)})

    async def _query_peer(self, node: str, request: QueryRequest, timeout_s: float) -> tuple[NodeAnswer, Sequence[str]]:
        """Query another node. Returns its answer and the leaders that it named for the groups it refused.

        If the node does not answer, all groups count as refused.
        """
        try:
            reply = (await self._router.request(node, request.groups[0], Request(query=request), timeout_s)).query
            return node_answer(reply), reply.leader_hints
        except (NotLeader, RequestLost, RequestNotSent, InvalidAnswer):
            return NodeAnswer(NO_MATCHES, request.groups), NO_LEADERS


def selected_pairs(request: kv_pb2.GetByIndexRequest | kv_pb2.IndexFilter, limits: Limits) -> Bounds:
    """The bounds of a query or a condition, as pairs of index value and key. Raises InvalidRequest."""
    limits.check_index_name(request.index)
    match request.WhichOneof("match"):
        case "equals":
            limits.check_index_value(request.equals)
            return keyspace.equals_bounds(request.equals)
        case "prefix":
            limits.check_index_value(request.prefix)
            return keyspace.prefix_bounds(request.prefix)
        case "range":
            start = request.range.start if request.range.HasField("start") else None
            end = request.range.end if request.range.HasField("end") else None
            for bound in (start, end):
                limits.check_index_value(bound or b"")
            if start is not None and end is not None and start > end:
                raise InvalidRequest(Reason.QUERY_INVALID, "the range ends before it starts")
            return keyspace.range_bounds(start, end)
    raise InvalidRequest(Reason.QUERY_INVALID, "the query has no value, prefix or range")


def filters_of(request: kv_pb2.GetByIndexRequest, limits: Limits) -> list[Bounds]:
    """The further conditions of a query, as in `QuerySpec.where`. Raises InvalidRequest."""
    if len(request.where) > FILTERS_MAX:
        message = f"a query has at most {FILTERS_MAX} further conditions, this one has {len(request.where)}"
        raise InvalidRequest(Reason.QUERY_INVALID, message, {"limit": str(FILTERS_MAX)})
    return [keyspace.entry_range(each.index, selected_pairs(each, limits)) for each in request.where]


def groups_of(topology: Topology) -> Sequence[int]:
    """The groups of all partitions, in order."""
    return [group_of_partition(partition) for partition in range(topology.partitions)]


def page_limit(asked: int, limits: Limits) -> int:
    """The number of items in a page, if `asked` were requested; 0 means the default. Raises InvalidRequest."""
    items_max = limits.page_items_max
    if asked > items_max:
        message = f"a page has at most {items_max} items, {asked} were requested"
        raise InvalidRequest(Reason.PAGE_LIMIT_TOO_LARGE, message, {"limit": str(items_max), "asked": str(asked)})
    return asked or min(PAGE_ITEMS_DEFAULT, items_max)


def with_node_limit(spec: QuerySpec, groups: int, groups_in_all: int, nodes: int) -> QuerySpec:
    """The query with the limit for one of `nodes` nodes, which leads `groups` of the groups."""
    bytes_max = min(spec.bytes_max, max(1, spec.bytes_max * PAGES_GATHERED_MAX * groups // groups_in_all))
    return replace(spec, limit=node_limit(spec.limit, groups, groups_in_all, nodes), bytes_max=bytes_max)


@lru_cache(maxsize=LIMITS_CACHED_MAX)
def node_limit(limit: int, groups: int, groups_in_all: int, nodes: int) -> int:
    """How many matches to request from each of `nodes` nodes, if it leads `groups` of `groups_in_all` groups.

    Keys are distributed by their hash. The number of matches that a node has among the first `limit` is therefore
    binomially distributed. A page is short if a node reaches its limit before the last match, which becomes more likely
    with more nodes. The result is the smallest limit that keeps the probability of a short page below SHORT_PAGES_MAX,
    and at least four standard deviations above the mean. A short page ends with a page token like any other.

    >>> node_limit(100, 21, 64, 3), node_limit(100, 64, 64, 1), node_limit(7, 21, 64, 3)
    (56, 100, 7)
    >>> node_limit(100, 41, 4096, 100), node_limit(100, 4, 4096, 1000)
    (9, 5)
    """
    mean = limit * groups / groups_in_all
    share = min(limit, ceil(mean + 4 * sqrt(mean)))
    while share < limit and nodes * binomial_tail(limit - 1, groups / groups_in_all, share) > SHORT_PAGES_MAX:
        share += 1
    return share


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


def query_request(groups: Sequence[int], spec: QuerySpec) -> QueryRequest:
    return QueryRequest(
        groups=groups,
        index=spec.index,
        start=spec.bounds.start,
        end=spec.bounds.end,
        descending=spec.descending,
        limit=spec.limit,
        with_records=spec.with_records,
        bytes_max=spec.bytes_max,
        count_only=spec.count_only,
        where=[EntryRange(start=start, end=end) for start, end in spec.where],
        examined_max=spec.examined_max,
        all_indexes=spec.all_indexes,
        key_prefixes=spec.key_prefixes,
    )


def query_spec(request: QueryRequest) -> QuerySpec:
    return QuerySpec(
        index=request.index,
        bounds=Bounds(request.start, request.end),
        descending=request.descending,
        limit=request.limit,
        bytes_max=request.bytes_max,
        with_records=request.with_records,
        count_only=request.count_only,
        where=[Bounds(each.start, each.end) for each in request.where],
        examined_max=request.examined_max,
        all_indexes=request.all_indexes,
        key_prefixes=tuple(request.key_prefixes),
    )


def node_answer(reply: QueryReply) -> NodeAnswer:
    """Decode the answer of another node. Raises InvalidAnswer if it has rows, but not one for each match."""
    pairs, rows = reply.pairs, reply.rows
    if rows and len(rows) != len(pairs):
        raise InvalidAnswer(f"the answer has {len(pairs)} matches but {len(rows)} rows")
    matches = list(zip(pairs, rows or [NO_ROW] * len(pairs), strict=True))
    behind_ms = reply.behind_ms if reply.HasField("behind_ms") else None
    return NodeAnswer(
        NodeMatches(matches, reply.has_more, reply.examined, reply.read_until),
        list(reply.refused_groups),
        behind_ms,
        list(reply.lost_groups),
        [
            GroupCount(
                count.group,
                count.pairs,
                count.last,
                [IndexCount(each.name, each.entries, each.bytes) for each in count.indexes],
            )
            for count in reply.counts
        ],
    )


def describe_coverage(response: PageResponse, gathered: GatheredPage, topology: Topology) -> None:
    """Set the fields of a response that say which partitions it includes, and how old it may be."""
    response.missing_partitions.extend(map(partition_of_group, gathered.missing))
    response.topology_epoch = topology.epoch
    response.stale = gathered.is_stale
    if gathered.is_stale and gathered.behind_ms is not None:
        response.behind_ms = gathered.behind_ms


async def fill_matches(response: kv_pb2.GetByIndexResponse, page: Page, *, with_records: bool) -> None:
    """Add the matches of the page to the response, in slices that leave the event loop free in between (P8).

    Each match is filled in place, because protobuf copies a message that is added to another one.
    """
    add = response.matches.add
    for number, (pair, row) in enumerate(page.matches):
        if number and number % MATCHES_PER_SLICE == 0:
            await next_slice()
        value, key = keyspace.split_pair(pair)
        match = add(key=key, index_value=value)
        if with_records:
            fill_record(match.record, key, decode_row(row))


def merge_answers(answers: Sequence[NodeMatches], spec: QuerySpec, groups: Sequence[int]) -> Page:
    """Merge the answers into a page. If one of them is invalid, raises Incomplete for all partitions."""
    try:
        return merge_page(answers, limit=spec.limit, bytes_max=spec.bytes_max, descending=spec.descending)
    except InvalidAnswer as error:
        raise incomplete_error(groups) from error


def next_token(page: Page, checksum: bytes) -> bytes:
    """The token of the next page; empty if this is the last one."""
    return page_token.encode(page.resume, checksum) if page.more and page.resume is not None else b""


def incomplete_error(missing: Sequence[int]) -> RingholdError:
    """The error for groups that did not answer."""
    names = ", ".join(str(partition_of_group(group)) for group in missing)
    message = f"{len(missing)} partitions did not answer in time: {names}"
    return Incomplete(Reason.INCOMPLETE, message, {"missing": names.replace(" ", "")})
