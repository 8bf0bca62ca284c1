"""Answers index queries and scans from the groups of this node. Start at `LocalQueries.query`.

A gateway asks this node for the first matches in some groups. A query takes three steps:

1. It is admitted, and takes one of a few *slots*, which limit the queries that run at once.
2. It *selects* the groups for which this node holds a leader's lease, and with no await in between opens a *view*, a
   snapshot of the engine. The view thus includes every acknowledged write (P4). The other groups are *refused*, and the
   gateway asks another node for them.
3. It reads the view in short *slices*, between which other requests run (P8).

Most queries end within their first slice. They take all three steps in one callback, without waiting for anything.

`until` is always the query's deadline on the event loop's clock. Only a step that really waits sets a timer for it,
because few queries ever wait. See docs/internals/query-execution.md.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from contextlib import closing
from functools import partial
from math import inf
from typing import Any, NamedTuple, TypeAlias

from msgspec.structs import replace

from ringhold.api.errors import Overloaded, Reason
from ringhold.core.language.slicing import Sliced, per_slice
from ringhold.core.wire.merge import NodeMatches, response_bytes
from ringhold.node.base.runtime.backlog_limit import BacklogLimit
from ringhold.node.base.runtime.event_loop import next_idle_slice, next_iteration, next_slice
from ringhold.node.base.runtime.slices import with_pauses
from ringhold.node.base.runtime.supervisor import Supervisor
from ringhold.node.cluster.replication.groups import Groups
from ringhold.node.cluster.replication.replicas import ReplicaSet
from ringhold.node.state.reading.aggregates import NodeAggregate, aggregate_in_slices
from ringhold.node.state.reading.assumed_indexes import CatalogDiffers, check_assumed, is_as_assumed, with_public_names
from ringhold.node.state.reading.continued_counts import BY_INDEX, count_index
from ringhold.node.state.reading.filtered_queries import filtered_count, filtered_query
from ringhold.node.state.reading.pair_counts import GroupCount, NodeCounts, count_in_slices
from ringhold.node.state.reading.queries import ReadTimes, RowsDamaged, query_in_slices
from ringhold.node.state.reading.united_indexes import read_as_one
from ringhold.node.state.statemachine.catalog import outline_of
from ringhold.node.state.statemachine.query_spec import QuerySpec
from ringhold.node.state.storage.engine import EngineView, ViewClosed
from ringhold.ring.topology import group_of_partition

from ..large_queries import ReadStopped
from .forecasts import with_progress
from .indexed_sorts import indexed_sort
from .kept_views import KeptView, KeptViews
from .large_reads import LargeReads, MeteredRead
from .prefetching import PagePrefetcher, Pause, first_seek_keys
from .read_order import ReadOrder
from .readable_groups import GroupSelector, LeaseMissing, SelectedGroups, SelectGroups, ViewedGroups, without
from .refinements import may_be_refined, refined
from .running_sorts import RunningSorts
from .sorting import sorted_query
from .way_choice import WayChoice, has_several_ways

QUERIES_AT_ONCE_MAX = 32
"""The number of slots. Each running query may keep a view open, and the engine closes the oldest of too many."""

BEGUN_IN_A_ROW_MAX = 16
"""After this many queries have begun, the event loop runs other callbacks. Higher: a Get waits longer behind a burst of
small queries. Lower: fewer of their replies share a frame."""

LARGE_QUERIES_MAX = 2
"""The queries that may parse large records at once (P12). With two, one slow filter does not block all others."""

MATCH_WORK = 256
"""The work of finding and merging a match; half as much in one group. A page that exceeds a slice is *large*."""

AGGREGATE_S_MAX = 0.2
"""A page of an aggregate ends after this time. Admission control would take a slower answer for overload."""

VIEWS_PER_QUERY_MAX = 3
"""If the engine closes this many views of a query, the query fails with Overloaded."""


NO_MATCHES = NodeMatches((), has_more=False)
NO_COUNTS: Sequence[GroupCount] = ()


class NodeAnswer(NamedTuple):
    """The first matches of some groups of one node, and the groups that it refused."""

    answer: NodeMatches
    refused: Sequence[int]
    behind_ms: int | None = 0
    """The matches include every write that was acknowledged at least this long before the read. None if unknown."""
    lost: Sequence[int] = ()
    """The groups among `refused` of which this node has no healthy replica."""
    counts: Sequence[GroupCount] = ()
    """The result of a query with `count_only`, which has no matches."""
    slices: int = 0
    """How many slices the read has taken beyond the first."""


Query: TypeAlias = Callable[[Sequence[int], QuerySpec], Coroutine[Any, Any, NodeAnswer]]


class Beginnings:
    """Lets BEGUN_IN_A_ROW_MAX reads begin, and the next ones in a later iteration. One frame can bring hundreds."""

    def __init__(self) -> None:
        self._left = asyncio.Semaphore(BEGUN_IN_A_ROW_MAX)
        self._taken = 0

    async def take(self) -> None:
        await self._left.acquire()
        self._taken += 1
        if self._taken == BEGUN_IN_A_ROW_MAX:
            asyncio.get_running_loop().call_soon(self._renew)

    def _renew(self) -> None:
        self._taken = 0
        for _ in range(BEGUN_IN_A_ROW_MAX):
            self._left.release()


class LocalQueries:
    """Answers queries from the groups that this node leads, or, for stale queries, from all of its replicas."""

    def __init__(
        self, *, groups: Groups, replica_set: ReplicaSet, supervisor: Supervisor, timeout_factor: float = 1.0
    ) -> None:
        self._groups = groups
        self._replica_set = replica_set
        self._selector = GroupSelector(groups=groups, replica_set=replica_set, timeout_factor=timeout_factor)

        self._query_slots = asyncio.Semaphore(QUERIES_AT_ONCE_MAX)
        self._large_turns = asyncio.Semaphore(LARGE_QUERIES_MAX)
        self._backlog = 0  # the queries that have a slot or wait for one
        self._backlog_limit = BacklogLimit(QUERIES_AT_ONCE_MAX)
        self.refused = 0  # the queries that were not admitted, for metrics
        self._beginnings = Beginnings()
        self._are_pages_large = False
        """Whether the last query whose limit allows a large page has found one, or has not ended yet."""

        self._kept_views = KeptViews()
        self._large_reads = LargeReads()
        self._read_order = ReadOrder()
        self.running_sorts = RunningSorts(supervisor=supervisor, reusable_bytes=reusable_bytes)

    async def query(self, groups: Sequence[int], spec: QuerySpec, timeout_s: float = inf) -> NodeAnswer:
        """Return the first matches of those `groups` that this node leads, all as of one moment within the call.

        A leader without a lease has a majority confirm it, and tries again. Groups with damaged rows are refused.
        Raises Overloaded, TimeoutError, ReadStopped if the query's budget allows that, and CatalogDiffers if the
        gateway has planned with other indexes.
        """
        if spec.result.sorting is not None and spec.result.sorting.id:
            return await self._sort_once(self.query, groups, spec, timeout_s)
        until = asyncio.get_running_loop().time() + timeout_s
        try:
            return await self._admit_and_read(groups, spec, self._selector.select_with_lease, until)
        except LeaseMissing as error:
            confirmed = await wait_until(until, self._selector.confirm_leaders(error.groups))
        return await self._admit_and_read(groups, spec, partial(self._selector.select_confirmed, confirmed), until)

    async def _admit_and_read(
        self, groups: Sequence[int], spec: QuerySpec, select: SelectGroups, until: float
    ) -> NodeAnswer:
        """Admit a query, wait until it may begin, and read the groups that `select` chooses.

        Raises Overloaded at once if too many queries wait on this node, and LeaseMissing if `select` does.
        """
        now, slots = asyncio.get_running_loop().time, self._query_slots
        arrived_at = now()
        backlog = self._enter_backlog(arrived_at)
        has_slot = False
        try:
            # A large write may have been applied before all of its index rows are written. That wait holds no slot.
            if spec.reads_entries and self._groups.writes_index_rows(groups):
                await wait_until(until, self._groups.wait_for_index_rows(groups))
            await (wait_until(until, slots.acquire()) if slots.locked() else slots.acquire())
            has_slot = True

            # A large page can't pause while it merges. If such pages are being read, small requests go first.
            small_max = per_slice(MATCH_WORK if len(groups) > 1 else MATCH_WORK // 2)
            may_be_large = spec.limits.matches_max > small_max and not spec.result.count_only
            if may_be_large and self._are_pages_large:
                await wait_until(until, next_slice())
            await self._beginnings.take()

            self._are_pages_large |= may_be_large
            answer = await self._read(groups, spec, select, until)
            if may_be_large:
                self._are_pages_large = answer.slices > 0 or answer.answer.examined > small_max
            return answer
        finally:
            if has_slot:
                slots.release()
            self._backlog -= 1
            ended_at = now()
            self._backlog_limit.record(backlog, ended_at - arrived_at, ended_at)

    def _enter_backlog(self, now: float) -> int:
        """Count a new query among those that wait or run, and return their number. Raises Overloaded if too many do."""
        is_limited = now < self._backlog_limit.until  # only while queries have been slow for a while
        if is_limited and self._backlog + 1 > self._backlog_limit.limit:
            self.refused += 1
            raise Overloaded(Reason.OVERLOADED, "too many queries wait on this node", {"retry_after_ms": "100"})
        self._backlog += 1
        return self._backlog

    async def _read(self, groups: Sequence[int], spec: QuerySpec, select: SelectGroups, until: float) -> NodeAnswer:
        """Select the groups and read them in a view. Starts over in a new view if that fails.

        A group with damaged rows is left out of later attempts, and refused. So is a group whose postponed index rows
        are still unfinished after the wait. Raises Overloaded if the engine closes too many of the query's views.
        """
        usable, damaged = groups, []
        views_closed = 0
        while views_closed < VIEWS_PER_QUERY_MAX:
            unfinished: Sequence[int] = ()
            if spec.reads_entries and self._groups.with_postponed_rows(usable):
                unfinished = await wait_until(until, self._groups.wait_for_index_rows(usable))
            viewed = self._selector.capture(select(without(unfinished, usable) if unfinished else usable))
            progress = spec.result.progress
            try:
                if progress is not None and viewed.selected.groups and progress.mark.startswith(BY_INDEX):
                    answer = await self._count_in_kept_view(viewed, spec, progress.mark, until)
                else:
                    with closing(self._groups.view()) as view:
                        answer = await self._read_view(view, viewed, spec, until)
            except ViewClosed:
                views_closed += 1
            except RowsDamaged as error:
                damaged.append(error.group)
                usable = without(damaged, groups)
            else:
                if not unfinished and not damaged:
                    return answer
                return answer._replace(refused=[*answer.refused, *unfinished, *damaged], lost=[*answer.lost, *damaged])
            await next_iteration()
        raise Overloaded(Reason.OVERLOADED, "too many concurrent queries on this node", {"retry_after_ms": "100"})

    async def _read_view(self, view: EngineView, viewed: ViewedGroups, planned: QuerySpec, until: float) -> NodeAnswer:
        """Run a query in an open view. If it meets damaged rows, start rebuilding their replica, and raise."""
        groups = viewed.selected.groups
        try:
            # 1. Check and refine the gateway's plan, which may rest on an old catalog of indexes.
            assumes_catalog = planned.source.index or planned.source.declared or planned.source.outdated_from
            if assumes_catalog:
                check_catalogs(view, viewed, planned)
            if not groups:
                return self._answer(viewed.selected, NO_MATCHES, NO_COUNTS)
            spec = await refined(planned, viewed) if may_be_refined(planned) else planned

            # 2. Choose the pause between slices. Filters, aggregates and sorts give way to other requests for longer.
            is_light = spec.test.filter is None and spec.result.aggregate is None and spec.result.sorting is None
            pause: Pause = next_slice if is_light else next_idle_slice
            if spec.test.filter is not None:
                spec = with_progress(spec)
            read = MeteredRead(
                large_reads=self._large_reads, order=self._read_order, view=view, groups=groups, spec=spec, pause=pause
            )
            pause = read.pause

            # 3. Rare: prefetch, if reads from the disk have been slow. Other reads advance while this one waits for it.
            if self._groups.cold_pages.needs_keys():
                spec, pause = self._with_prefetched_records(spec, pause)
            if self._replica_set.engine.is_one_tree and self._groups.cold_seeks.needs_keys():
                await self._prefetch_seeks(groups, spec, until)

            # 4. Read, through another index if the gateway allows that and it turns out to be cheaper.
            read_plan = partial(steps_of, times=viewed.times, until=until)
            choice = None
            if has_several_ways(spec):
                choice = WayChoice(read=read_plan, view=view, viewed=viewed, spec=spec, metered=read)
            steps = read_plan(view, groups, spec) if choice is None else choice.run()
            try:
                result = await with_pauses(steps, pause=pause, large_turns=self._large_turns, until=until)
            finally:
                read.end()
        except RowsDamaged as error:
            self._rebuild_replica(error, viewed)
            raise

        found, counts = (result, NO_COUNTS) if isinstance(result, NodeMatches) else matches_and_counts(result)
        if choice is not None:
            found = choice.reported(found)
        if spec.source is not planned.source:  # `refined` has narrowed the ranges
            found = found._replace(is_narrowed=True)
        return self._answer(viewed.selected, found, counts, read.slices)

    def _answer(
        self, selected: SelectedGroups, found: NodeMatches, counts: Sequence[GroupCount], slices: int = 0
    ) -> NodeAnswer:
        refused = selected.refused
        lost = list(filter(self._replica_set.is_replica_lost, refused)) if refused else refused
        return NodeAnswer(found, refused, selected.behind_ms, lost, counts, slices)

    # The other entry points.

    async def query_stale(self, groups: Sequence[int], spec: QuerySpec, timeout_s: float = inf) -> NodeAnswer:
        """Like `query`, but for those `groups` that have a healthy replica here, whether or not it leads."""
        if spec.result.sorting is not None and spec.result.sorting.id:
            return await self._sort_once(self.query_stale, groups, spec, timeout_s)
        until = asyncio.get_running_loop().time() + timeout_s
        return await self._admit_and_read(groups, spec, self._selector.select_hosted, until)

    async def readable(self, groups: Sequence[int]) -> Sequence[int]:
        """Return those `groups` whose rows include every acknowledged write. Read them before the next await."""
        try:
            return self._selector.select_with_lease(groups).groups
        except LeaseMissing as error:
            return self._selector.select_confirmed(await self._selector.confirm_leaders(error.groups), groups).groups

    def has_no_catalog_after(self, version: int, groups: Sequence[int]) -> bool:
        """Whether this node has a lease for the groups, and their catalogs are no later. That needs no read."""
        viewed = self._selector.capture(self._selector.select_confirmed(frozenset(), groups))
        is_known = not viewed.selected.refused
        return is_known and all(each and each.stored.catalog.version <= version for each in viewed.outlines)

    def led(self, partitions: int) -> Sequence[int]:
        """The groups of partitions that this node believes to lead. `query` finds out whether it does."""
        return self._groups.groups_led(range(group_of_partition(0), group_of_partition(partitions)))

    @property
    def hosted(self) -> frozenset[int]:
        """The groups that have a replica on this node."""
        return frozenset(self._groups.group_ids)

    # Continued counts, retried sorts, slow disks and damaged rows.

    async def _count_in_kept_view(self, viewed: ViewedGroups, spec: QuerySpec, mark: bytes, until: float) -> NodeAnswer:
        """Read one page of a count of one group in index order, whose pages must all read the same records.

        It takes the view that its previous page has kept, if there is one, and keeps it unless the count is complete.
        """
        kept = self._kept_views.take(viewed.selected.groups[0], mark)
        if kept is None:
            kept = KeptView(self._groups.view(), viewed, asyncio.get_running_loop().time())
        is_kept_again = False
        try:
            answer = await self._read_view(kept.view, kept.viewed, spec, until)
            (count,) = answer.counts
            has_next_page = bool(count.last)
            is_kept_again = has_next_page and self._kept_views.keep(count.group, count.mark, kept)
        finally:
            if not is_kept_again:
                kept.view.close()
        return answer

    async def _sort_once(self, query: Query, groups: Sequence[int], spec: QuerySpec, timeout_s: float) -> NodeAnswer:
        """Run a sort that has an ID, or wait for the same sort if an earlier attempt of the call has begun it.

        One call may make several reads with the same ID, so the key also has what tells those apart.
        """
        sorting = spec.result.sorting
        assert sorting is not None
        key = query, tuple(groups), sorting, spec.source.index, spec.result.with_records
        without_id = spec.with_result(sorting=replace(sorting, id=b""))

        def start(wait_until_wanted: Callable[[], Awaitable[None]]) -> Coroutine[Any, Any, NodeAnswer]:
            budget = replace(spec.budget, wait_until_wanted=wait_until_wanted)
            return query(groups, replace(without_id, budget=budget))

        now = asyncio.get_running_loop().time
        until = now() + timeout_s
        while True:
            try:
                return await self.running_sorts.answer(key, start, until - now())
            except ReadStopped:
                # An earlier attempt may have begun the sort with a budget that allows stopping, unlike this one's.
                if spec.budget.may_stop:
                    raise
            except CatalogDiffers as differs:
                # It may also have had an earlier plan, which the gateway has replaced after another leader's refusal.
                if not is_as_assumed(outline_of(differs.catalog.SerializeToString()), spec):
                    raise

    def _with_prefetched_records(self, spec: QuerySpec, pause: Pause) -> tuple[QuerySpec, Pause]:
        """Return a query that announces which records it needs next, and a pause that prefetches them."""
        prefetcher = PagePrefetcher(engine=self._replica_set.engine, detector=self._groups.cold_pages, pause=pause)
        return replace(spec, announce=prefetcher.announce), prefetcher.pause

    async def _prefetch_seeks(self, groups: Sequence[int], spec: QuerySpec, until: float) -> None:
        """Look up the keys at which the query begins. In an engine that `is_one_tree`, this loads what a seek needs."""
        if cold_keys := self._groups.cold_seeks.cold_keys(first_seek_keys(groups, spec)):
            await wait_until(until, self._replica_set.engine.prefetch(cold_keys))

    def _rebuild_replica(self, error: RowsDamaged, viewed: ViewedGroups) -> None:
        is_same_replica = self._replica_set.records[error.group] is viewed.records[error.group]
        if is_same_replica:  # else the view shows one that was replaced meanwhile
            self._replica_set.rebuild_from_peers(error.group, error.reason)


def check_catalogs(view: EngineView, viewed: ViewedGroups, spec: QuerySpec) -> None:
    """Raise CatalogDiffers if a group's indexes are not those that the plan assumes. Also raises RowsDamaged."""
    for outline, group in viewed.outlines.items():
        if outline is None or not is_as_assumed(outline, spec):
            check_assumed(view, group, spec)


def steps_of(
    view: EngineView, groups: Sequence[int], spec: QuerySpec, times: ReadTimes, until: float
) -> Sliced[NodeMatches | NodeCounts | NodeAggregate]:
    """Choose the computation that reads the view for this kind of query. It runs only when the caller advances it."""
    if spec.result.sorting is not None:
        sort = sorted_query if spec.result.sorting.index is None else indexed_sort
        return sort(lambda some, part: steps_of(view, some, part, times, until), groups, spec)
    view = read_as_one(view, spec.source)  # the same view, except that it presents the indexes of an `$or` as one
    is_listing = spec.result.aggregate is None and not spec.result.count_only
    if is_listing:
        read = query_in_slices if spec.test.filter is None else filtered_query
        return read(view, groups, spec, times)
    if spec.result.aggregate is not None:
        now = asyncio.get_running_loop().time
        ends_at = now() + min(AGGREGATE_S_MAX, (until - now()) / 2)
        return aggregate_in_slices(view, groups, spec, times, lambda: now() >= ends_at)
    if spec.source.index:
        return count_index(view, groups, spec, times)
    if spec.test.filter is not None:
        return filtered_count(view, groups, spec, times)
    if spec.source.all_indexes:
        return count_all_indexes(view, groups, spec, times)
    return count_in_slices(view, groups, spec, times)


def count_all_indexes(view: EngineView, groups: Sequence[int], spec: QuerySpec, times: ReadTimes) -> Sliced[NodeCounts]:
    counts, examined = yield from count_index(view, groups, spec, times)
    return NodeCounts([with_public_names(view, each) for each in counts], examined)


def matches_and_counts(result: NodeAggregate | NodeCounts) -> tuple[NodeMatches, Sequence[GroupCount]]:
    """Convert the result of an aggregate or of a count to the parts of a NodeAnswer."""
    if isinstance(result, NodeAggregate):  # its encoded subtotals travel as the row of a single match
        return NodeMatches([(b"", result.part)], has_more=False, examined=result.examined), result.counts
    counts, examined = result
    return NO_MATCHES._replace(examined=examined), counts


def reusable_bytes(answer: NodeAnswer) -> int | None:
    """The size of an answer that a retry may reuse. None if it has refused groups, which may be readable by then."""
    return None if answer.refused else response_bytes(answer.answer.matches)


async def wait_until[Result](until: float, waiting: Awaitable[Result]) -> Result:
    """Await something with a deadline on the event loop's clock. Raises TimeoutError."""
    async with asyncio.timeout_at(None if until == inf else until):
        return await waiting
