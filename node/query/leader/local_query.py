"""Answers index queries and scans from the groups of this node. Start at `LocalQueries.query`.

A query reads one *view*, a snapshot of the engine, in time slices (P4, P8). Concurrent queries share a view in a *pass*
(passes.py). A query gets a timer only while it really waits, which few ever do.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterable, Mapping, Sequence
from contextlib import closing, suppress
from functools import partial
from math import inf
from typing import Any, NamedTuple, TypeAlias, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from ....api._internal.indexes.sort_orders import GAP_CAUSES
from ....api._internal.slicing import NEEDS_PAUSE, Sliced, per_slice
from ....api._internal.wire.merge import NodeMatches, response_bytes
from ....api.errors import InvalidRequest, Overloaded, Reason
from ....api.limits import MIB
from ....ring.topology import group_of_partition
from ...reading.aggregates import NodeAggregate, aggregate_in_slices
from ...reading.assumed_indexes import check_assumed, is_as_assumed, with_public_names
from ...reading.continued_counts import BY_INDEX, count_index
from ...reading.filtered_queries import filtered_count, filtered_query
from ...reading.pair_counts import GroupCount, NodeCounts, count_in_slices
from ...reading.queries import ReadTimes, RowsDamaged, query_in_slices
from ...reading.united_indexes import read_as_one
from ...replication.groups import Groups
from ...replication.pending import NotLeader
from ...replication.replicas import ReplicaSet
from ...runtime.backlog_limit import BacklogLimit
from ...runtime.event_loop import next_idle_slice, next_slice
from ...runtime.slices import with_pauses
from ...runtime.supervisor import Supervisor
from ...statemachine.array_fields import ArrayFields
from ...statemachine.catalog import Outline
from ...statemachine.query_spec import QuerySpec
from ...statemachine.records import RecordStateMachine
from ...storage.checksums import Damaged
from ...storage.cold_reads import ColdReadDetector
from ...storage.engine import Engine, EngineView, ViewClosed
from ..planning.field_bounds import WHOLE_RECORD
from ..planning.index_choice import excludes_null
from .indexed_sorts import indexed_sort
from .narrowing import narrowed
from .passes import Passes
from .running_sorts import RunningSorts
from .sorting import sorted_query

KEPT_VIEWS_MAX = 16
"""Together with the views of running queries, these stay below the number of views that an engine allows."""

KEPT_S_MAX = 3.0
"""How long a view is kept. Higher serves slower callers, but an abandoned count keeps old rows alive for longer."""

VIEW_AGE_S_MAX = 300.0
"""An older view is not kept again. Else a caller that repeats a page would keep RocksDB from ever freeing its files."""


WARMED_BYTES_MAX = MIB
"""The most that one pause prefetches. A page may have room for only the first of many large records."""


Result = TypeVar("Result")

QUERIES_AT_ONCE_MAX = 32
"""A query may keep an engine view open, and the engine closes the oldest one if there are too many. Others wait."""

LARGE_QUERIES_MAX = 2
"""The queries that may parse large records at once (P12). With two, one slow filter does not block all others."""

MATCH_WORK = 256
"""The work of finding and merging a match; half as much in one group. A page that exceeds a slice yields first."""

CONFIRM_S_MAX = 0.5
"""If no majority confirms the leader within this time, the group is refused."""

AGGREGATE_S_MAX = 0.2
"""A page of an aggregate ends after this time. Admission control would take a slower answer for overload."""

VIEWS_PER_QUERY_MAX = 3
"""If the engine closes this many views of a query, the query fails with Overloaded."""

INDEX_HAS_GAPS = "the index may lack records that match $ne: null"
"""Gateways recognize the refusal by these words, with which leaders of release 0.6.0 begin it too."""

NO_MATCHES = NodeMatches((), has_more=False)
NO_COUNTS: Sequence[GroupCount] = ()


class LeaseMissing(Exception):
    """This node is the leader of these groups but has no lease, so it must confirm its leadership first."""

    def __init__(self, groups: Sequence[int]) -> None:
        super().__init__(f"no lease for groups {groups}")
        self.groups = groups


class NodeAnswer(NamedTuple):
    """The first matches of some groups of one node, and the groups that it refused.

    `behind_ms`: the matches include every write that was acknowledged at least this long before the read; None if
    unknown. `lost`: the groups among `refused` of which this node has no healthy replica. `counts`: the result of a
    query with `count_only`, which has no matches.
    """

    answer: NodeMatches
    refused: Sequence[int]
    behind_ms: int | None = 0
    lost: Sequence[int] = ()
    counts: Sequence[GroupCount] = ()


class SelectedGroups(Struct, frozen=True):
    """The groups that this node reads and those that it refuses. `behind_ms` is the staleness bound of the former."""

    groups: Sequence[int]
    refused: Sequence[int]
    behind_ms: int | None = 0


Query: TypeAlias = Callable[[Sequence[int], QuerySpec], Coroutine[Any, Any, NodeAnswer]]
SelectGroups: TypeAlias = Callable[[Sequence[int]], SelectedGroups]
WantedGroups: TypeAlias = tuple[SelectGroups, tuple[int, ...]]


class ViewedGroups(Struct, frozen=True):
    """Selected groups as they were when a view was opened. `records` tell later whether a replica was replaced.

    `outlines` has the distinct catalogs of the groups, each with one of its groups, and `array_fields` the distinct
    results of `ArrayFields.known`. `nested` and `gapless` have those of the attributes with these names.
    """

    selected: SelectedGroups
    records: Mapping[int, object]
    times: ReadTimes
    outlines: Mapping[Outline | None, int]
    array_fields: Collection[frozenset[int] | None]
    nested: Collection[frozenset[int] | None]
    gapless: Collection[frozenset[int] | None]


class LocalQueries:
    """Answers queries from the groups that this node leads, or, for stale queries, from all of its replicas."""

    def __init__(
        self, *, groups: Groups, replica_set: ReplicaSet, supervisor: Supervisor, timeout_factor: float = 1.0
    ) -> None:
        self._groups = groups
        self._replica_set = replica_set
        self._confirm_s_max = CONFIRM_S_MAX * timeout_factor
        self._query_slots = asyncio.Semaphore(QUERIES_AT_ONCE_MAX)
        self._large_turns = asyncio.Semaphore(LARGE_QUERIES_MAX)
        self._backlog = 0
        self._backlog_limit = BacklogLimit(QUERIES_AT_ONCE_MAX)
        self._led: tuple[int, ...] = ()
        self._passes = Passes(open_view=self._open_view, check=self._check_for_pass)
        self._kept_views = KeptViews()
        self._running_sorts = RunningSorts(supervisor=supervisor, reusable_bytes=reusable_bytes)
        self.refused = 0

    @property
    def hosted(self) -> frozenset[int]:
        """The groups that have a replica on this node."""
        return frozenset(self._groups.group_ids)

    def led(self, partitions: int) -> Sequence[int]:
        """The groups of partitions that this node believes to lead. `query` finds out whether it does."""
        if not self._passes.is_wanted((self._select_with_lease, self._led)):  # else the belief is of this iteration
            groups = range(group_of_partition(0), group_of_partition(partitions))
            self._led = tuple(self._groups.groups_led(groups))
        return self._led

    async def query(self, groups: Sequence[int], spec: QuerySpec, timeout_s: float = inf) -> NodeAnswer:
        """Return the first matches of those `groups` that this node leads, all as of one moment within the call.

        The lease is checked and the view is opened without an await in between, so the view includes every acknowledged
        write. Groups with damaged rows are refused. Raises Overloaded, TimeoutError, CatalogDiffers.
        """
        if spec.result.sorting is not None and spec.result.sorting.id:
            return await self._sort_once(self.query, groups, spec, timeout_s)
        until = asyncio.get_running_loop().time() + timeout_s
        try:
            return await self._query_in_slot(groups, spec, self._select_with_lease, until)
        except LeaseMissing as error:
            confirmed = await wait_until(until, self._confirm_leaders(error.groups))
        return await self._query_in_slot(groups, spec, partial(self._select_led, confirmed), until)

    async def readable(self, groups: Sequence[int]) -> Sequence[int]:
        """Return those `groups` whose rows include every acknowledged write. Read them before the next await."""
        try:
            return self._select_with_lease(groups).groups
        except LeaseMissing as error:
            return self._select_led(await self._confirm_leaders(error.groups), groups).groups

    async def query_stale(self, groups: Sequence[int], spec: QuerySpec, timeout_s: float = inf) -> NodeAnswer:
        """Like `query`, but for those `groups` that have a healthy replica here, whether or not it leads."""
        if spec.result.sorting is not None and spec.result.sorting.id:
            return await self._sort_once(self.query_stale, groups, spec, timeout_s)
        until = asyncio.get_running_loop().time() + timeout_s
        return await self._query_in_slot(groups, spec, self._select_hosted, until)

    async def _sort_once(self, query: Query, groups: Sequence[int], spec: QuerySpec, timeout_s: float) -> NodeAnswer:
        """Run a sort, or wait for the one that an earlier attempt began. The key tells apart the reads of one call."""
        sorting = spec.result.sorting
        assert sorting is not None
        key = query, tuple(groups), sorting, spec.source.index, spec.result.with_records
        start = partial(query, groups, spec.with_result(sorting=replace(sorting, id=b"")))
        return await self._running_sorts.answer(key, start, timeout_s)

    async def _query_in_slot(
        self, groups: Sequence[int], spec: QuerySpec, select: SelectGroups, until: float
    ) -> NodeAnswer:
        """Run a query once a slot is free. Raises Overloaded at once if the backlog of this node is too long."""
        now, limit = asyncio.get_running_loop().time, self._backlog_limit
        arrived_at, backlog = now(), self._backlog + 1
        if arrived_at < limit.until and backlog > limit.limit:
            self.refused += 1
            raise Overloaded(Reason.OVERLOADED, "too many queries wait on this node", {"retry_after_ms": "100"})
        self._backlog += 1
        matches_max = per_slice(MATCH_WORK if len(groups) > 1 else MATCH_WORK // 2)
        needs_turn = spec.limits.matches_max > matches_max and not spec.result.count_only  # a large page yields first
        may_share = not needs_turn and spec.result.progress is None
        slots = self._query_slots
        try:
            if (spec.source.index or spec.source.all_indexes) and self._groups.writes_index_rows(groups):
                # Waiting in a slot would hold up scans, and the queries of other partitions.
                await wait_until(until, self._groups.wait_for_index_rows(groups))
                needs_turn = may_share = False  # after another await, the next command may have postponed rows again
            await (wait_until(until, slots.acquire()) if slots.locked() else slots.acquire())
            try:
                if needs_turn:
                    await wait_until(until, next_slice())
                failure = None
                if may_share:
                    wanted = select, tuple(groups)
                    joined = self._passes.join(wanted)
                    try:
                        await self._passes.wait_for(joined)
                        # Without a view or checked groups, it reads alone.
                        if joined.view is not None and (viewed := joined.checked[wanted]) is not None:
                            return await self._query(joined.view, viewed, spec, until)
                    except (ViewClosed, RowsDamaged) as error:
                        failure = error
                    finally:
                        joined.leave()
                return await self._query_alone(groups, spec, select, until, failure)
            finally:
                slots.release()
        finally:
            self._backlog -= 1
            limit.record(backlog, (ended_at := now()) - arrived_at, ended_at)

    async def _query_alone(
        self, groups: Sequence[int], spec: QuerySpec, select: SelectGroups, until: float, failure: Exception | None
    ) -> NodeAnswer:
        """Read in views of its own, until one lasts. `failure` has ended the attempt in a pass, if there was one."""
        damaged = [failure.group] if isinstance(failure, RowsDamaged) else []
        views_closed = int(isinstance(failure, ViewClosed))
        while views_closed < VIEWS_PER_QUERY_MAX:
            usable = without(damaged, groups)
            unfinished: Sequence[int] = ()
            if (spec.source.index or spec.source.all_indexes) and self._groups.with_postponed_rows(usable):
                unfinished = await wait_until(until, self._groups.wait_for_index_rows(usable))
            viewed = self._viewed(select(without(unfinished, usable)))
            try:
                answer = await self._query_in_own_view(viewed, spec, until)
            except ViewClosed:
                views_closed += 1
            except RowsDamaged as error:  # the other groups are read again without it
                damaged.append(error.group)
            else:
                return answer._replace(refused=[*answer.refused, *unfinished, *damaged], lost=[*answer.lost, *damaged])
            await asyncio.sleep(0)
        raise Overloaded(Reason.OVERLOADED, "too many concurrent queries on this node", {"retry_after_ms": "100"})

    async def _query_in_own_view(self, viewed: ViewedGroups, spec: QuerySpec, until: float) -> NodeAnswer:
        """Run a query in a view of its own. A count in index order keeps that view for its next page."""
        groups, progress = viewed.selected.groups, spec.result.progress
        if progress is None or not groups or not progress.mark.startswith(BY_INDEX):
            with closing(self._open_view()) as view:
                return await self._query(view, viewed, spec, until)
        kept = self._kept_views.take(groups[0], progress.mark)
        view, viewed, opened_at = kept or (self._open_view(), viewed, asyncio.get_running_loop().time())
        is_kept = False
        try:
            answer = await self._query(view, viewed, spec, until)
            (count,) = answer.counts
            is_kept = bool(count.last) and self._kept_views.keep(count.group, count.mark, view, viewed, opened_at)
        finally:
            if not is_kept:
                view.close()
        return answer

    def _open_view(self) -> EngineView:
        return self._groups.view()

    def _check_for_pass(self, wanted: WantedGroups) -> ViewedGroups | None:
        """Select a query's groups for a shared view. None if it must wait, which must not delay the others."""
        select, groups = wanted
        if self._groups.with_postponed_rows(groups):
            return None
        try:
            return self._viewed(select(groups))
        except LeaseMissing:
            return None

    def _viewed(self, selected: SelectedGroups) -> ViewedGroups:
        """Capture the groups' state. No await may come between their selection, this call, and opening the view."""
        groups = selected.groups
        records = self._replica_set.records
        outlines: dict[Outline | None, int] = {}
        array_fields = set()
        nested = set()
        gapless = set()
        for group in groups:
            outline, arrays = self._indexes_of(group)
            outlines[outline] = group
            array_fields.add(arrays.known if arrays else None)
            nested.add(arrays.nested if arrays else None)
            gapless.add(arrays.gapless if arrays else None)
        times = self._groups.read_times(groups)
        return ViewedGroups(
            selected, {group: records[group] for group in groups}, times, outlines, array_fields, nested, gapless
        )

    async def _confirm_leaders(self, unconfirmed: Sequence[int]) -> frozenset[int]:
        """Return the groups for which a majority has confirmed this leader. Views opened afterwards are up to date."""
        confirmed: list[int] = []

        async def confirm(group: int) -> None:
            with suppress(NotLeader):
                await self._groups.confirm_leadership(group)
                confirmed.append(group)

        with suppress(TimeoutError):  # one group without a majority must not fail the others
            async with asyncio.timeout(self._confirm_s_max):
                await asyncio.gather(*map(confirm, unconfirmed))
        return frozenset(confirmed)

    def _select_with_lease(self, groups: Sequence[int]) -> SelectedGroups:
        """Select the groups with a read lease. Raises LeaseMissing if this node leads one without a lease."""
        selected = self._select_led(frozenset(), groups)
        if unconfirmed := [group for group in selected.refused if self._groups.is_leader(group)]:
            raise LeaseMissing(unconfirmed)
        return selected

    def _select_led(self, confirmed: frozenset[int], groups: Sequence[int]) -> SelectedGroups:
        led = self._groups.groups_with_read_lease(groups)
        if len(led) == len(groups):
            return SelectedGroups(led, ())
        others = without(led, groups)
        led += [group for group in others if group in confirmed and self._groups.is_leader(group)]
        return SelectedGroups(led, without(led, groups))

    def _select_hosted(self, groups: Sequence[int]) -> SelectedGroups:
        behind_ms: dict[int, int | None] = {}
        refused: list[int] = []
        for group in groups:
            try:
                behind_ms[group] = self._groups.behind_ms(group)
            except NotLeader:
                refused.append(group)
        return SelectedGroups(list(behind_ms), refused, max_behind_ms(behind_ms.values()))

    async def _query(self, view: EngineView, viewed: ViewedGroups, spec: QuerySpec, until: float) -> NodeAnswer:
        groups, refused = viewed.selected.groups, viewed.selected.refused
        found, counts = NO_MATCHES, NO_COUNTS
        planned = spec.source  # `narrowed` replaces this object only if it changes the ranges
        try:
            if spec.source.index or spec.source.declared or spec.source.outdated_from:
                check_catalogs(view, viewed, spec)
            if groups:
                if spec.test.once or (spec.test.filter is not None and spec.source.before_keys is None):
                    spec = await with_pauses(narrowed(spec, next(iter(viewed.outlines)), viewed.array_fields))
                spec = checked_for_gaps(spec, viewed)
                spec = covered_count(spec, viewed)
                pause: Callable[[], Awaitable[None]]
                is_light = spec.test.filter is None and spec.result.aggregate is None and spec.result.sorting is None
                pause = next_slice if is_light else next_idle_slice
                if self._groups.page_warming.needs_keys():
                    page = PagePrefetcher(
                        engine=self._replica_set.engine, warming=self._groups.page_warming, pause=pause
                    )
                    spec, pause = replace(spec, announce=page.announce), page.pause
                if self._replica_set.engine.is_one_tree and self._groups.seek_warming.needs_keys():
                    await self._prefetch_seeks(groups, spec, until)
                steps = steps_of(read_as_one(view, spec.source), groups, spec, viewed.times, until)
                result: Any = await with_pauses(steps, pause=pause, large_turns=self._large_turns, until=until)
                if spec.result.aggregate is not None:
                    part, counts, examined = result
                    found = NodeMatches([(b"", part)], has_more=False, examined=examined)
                elif spec.result.count_only:
                    counts, examined = result
                    found = NO_MATCHES._replace(examined=examined)
                else:
                    found = result
        except RowsDamaged as error:
            is_same_replica = self._replica_set.records[error.group] is viewed.records[error.group]
            if is_same_replica:  # else the view shows one that was replaced meanwhile
                self._replica_set.rebuild_from_peers(error.group, error.reason)
            raise
        lost = list(filter(self._replica_set.is_replica_lost, refused)) if refused else refused
        found = found if spec.source is planned else found._replace(is_narrowed=True)
        return NodeAnswer(found, refused, viewed.selected.behind_ms, lost, counts)

    async def _prefetch_seeks(self, groups: Sequence[int], spec: QuerySpec, until: float) -> None:
        """Prefetch the place at which the query begins in each group."""
        source = spec.source.by_index()[0]
        firsts = source.ranges_in_order()[:1] if source.ranges else [source.bounds]
        ranges = [each for first in firsts for each in replace(source, bounds=first).stored_ranges(groups)]
        if cold_keys := self._groups.seek_warming.cold_keys(
            [end if spec.source.descending else start for start, end in ranges]
        ):
            await wait_until(until, self._replica_set.engine.warm(cold_keys))

    def _indexes_of(self, group: int) -> tuple[Outline, ArrayFields] | tuple[None, None]:
        """A group's indexes and multikey fields. None for an unreadable catalog, which only index queries report."""
        machine = self._groups.state_machine(group)
        if not isinstance(machine, RecordStateMachine):  # a faulty node may ask for the system group
            return None, None
        try:
            return machine.indexes.outline(self._replica_set.engine), machine.indexes.array_fields
        except Damaged:
            return None, None


def reusable_bytes(answer: NodeAnswer) -> int | None:
    """The size of an answer that a retry may reuse. None if it has refused groups, which may be readable by then."""
    return None if answer.refused else response_bytes(answer.answer.matches)


def check_catalogs(view: EngineView, viewed: ViewedGroups, spec: QuerySpec) -> None:
    """Raise CatalogDiffers if a group's indexes are not those that the plan assumes. Also raises RowsDamaged."""
    for outline, group in viewed.outlines.items():
        if outline is None or not is_as_assumed(outline, spec):
            check_assumed(view, group, spec)


def checked_for_gaps(spec: QuerySpec, viewed: ViewedGroups) -> QuerySpec:
    """Lets a sort skip its scan if `$ne: null` proves an entry. Raises InvalidRequest if a query lacks that proof."""
    sorting = spec.result.sorting
    if sorting is None and not spec.test.needs_gapless_index:
        return spec
    index_id = spec.source.declared.get(spec.source.index)
    is_gapless = all(ids is not None and index_id in ids for ids in viewed.gapless)
    if spec.test.needs_gapless_index and not is_gapless:
        raise InvalidRequest(Reason.INDEX_NEEDED, f"{INDEX_HAS_GAPS}: {GAP_CAUSES}. Otherwise pass allow_scan")
    if not is_gapless or sorting is None or sorting.index is None or spec.test.filter is None:
        return spec
    has_all_matches = excludes_null(sorting.fields[0], WHOLE_RECORD.within(spec.test.filter.root))
    return spec.with_result(sorting=replace(sorting, index=replace(sorting.index, has_all_matches=has_all_matches)))


def covered_count(spec: QuerySpec, viewed: ViewedGroups) -> QuerySpec:
    """Drops the filter if the entries prove it. A count that must still read records gets a smaller page."""
    if not (spec.test.is_covered and spec.result.count_only):
        return spec
    index_id = spec.source.declared.get(spec.source.index)
    if all(ids is not None and index_id not in ids for ids in viewed.nested):
        spec = spec.with_test(filter=None, entries=None)
    if spec.test.filter is None and not spec.test.where:
        return spec
    return spec.with_limits(matches_max=max(1, min(spec.limits.matches_max, spec.limits.examined_max)))


async def wait_until(until: float, waiting: Awaitable[Result]) -> Result:
    """Await something with a deadline on the event loop's clock. Raises TimeoutError."""
    async with asyncio.timeout_at(None if until == inf else until):
        return await waiting


def steps_of(
    view: EngineView, groups: Sequence[int], spec: QuerySpec, times: ReadTimes, until: float
) -> Sliced[NodeMatches | NodeCounts | NodeAggregate]:
    if spec.result.aggregate is not None:
        now = asyncio.get_running_loop().time
        ends_at = now() + min(AGGREGATE_S_MAX, (until - now()) / 2)
        return aggregate_in_slices(view, groups, spec, times, lambda: now() >= ends_at)
    if spec.result.sorting is not None:
        sort = sorted_query if spec.result.sorting.index is None else indexed_sort
        return sort(lambda some, part: steps_of(view, some, part, times, until), groups, spec)
    if spec.result.count_only and spec.source.index:
        return count_index(view, groups, spec, times)
    if spec.test.filter is not None:
        return (filtered_count if spec.result.count_only else filtered_query)(view, groups, spec, times)
    if not spec.result.count_only:
        return query_in_slices(view, groups, spec, times)
    return (count_all_indexes if spec.source.all_indexes else count_in_slices)(view, groups, spec, times)


def count_all_indexes(view: EngineView, groups: Sequence[int], spec: QuerySpec, times: ReadTimes) -> Sliced[NodeCounts]:
    counts, examined = yield from count_index(view, groups, spec, times)
    return NodeCounts([with_public_names(view, each) for each in counts], examined)


def without(some: Sequence[int], groups: Sequence[int]) -> list[int]:
    """The elements of `groups` that are not in `some`.

    >>> without([1, 3], [1, 2, 3, 4])
    [2, 4]
    """
    chosen = set(some)
    return [group for group in groups if group not in chosen]


def max_behind_ms(behind_ms: Iterable[int | None]) -> int | None:
    """The staleness bound of a whole, given those of its parts; None if one of them is unknown.

    >>> max_behind_ms([3, 0, 12]), max_behind_ms([3, None]), max_behind_ms([])
    (12, None, 0)
    """
    furthest = 0
    for age in behind_ms:
        if age is None:
            return None
        furthest = max(furthest, age)
    return furthest


class PagePrefetcher:
    """Prefetches the records of one query's page during its pauses, because the read itself can't await.

    `announce` is the query's `QuerySpec.announce`, and `pause` replaces the given one. See storage/cold_reads.py.
    """

    def __init__(self, *, engine: Engine, warming: ColdReadDetector, pause: Callable[[], Awaitable[None]]) -> None:
        self._engine = engine
        self._warming = warming
        self._pause = pause
        self._keys: Sequence[bytes] = ()

    def announce(self, keys: Sequence[bytes]) -> Sliced[None]:
        self._keys = self._warming.cold_keys(keys)
        if self._keys:
            yield NEEDS_PAUSE

    async def pause(self) -> None:
        keys, self._keys = self._keys, ()
        if keys:
            await self._engine.warm(keys, bytes_max=WARMED_BYTES_MAX)
        await self._pause()


class KeptViews:
    """Keeps the view of a count for its next page, so that a large partition is counted quickly even under writes.

    Without its view, a count starts the partition over. Several counts may keep a view for the same group and mark.
    """

    def __init__(self) -> None:
        self._kept: dict[EngineView, tuple[int, bytes, ViewedGroups, float, asyncio.TimerHandle]] = {}

    def keep(self, group: int, mark: bytes, view: EngineView, viewed: ViewedGroups, opened_at: float) -> bool:
        """Take over a view, unless there is no room. Evicting the oldest would make many counts all lose theirs."""
        loop = asyncio.get_running_loop()
        if len(self._kept) >= KEPT_VIEWS_MAX or loop.time() >= opened_at + VIEW_AGE_S_MAX:
            return False
        self._kept[view] = group, mark, viewed, opened_at, loop.call_later(KEPT_S_MAX, self._drop, view)
        return True

    def take(self, group: int, mark: bytes) -> tuple[EngineView, ViewedGroups, float] | None:
        """Hand out a kept view, which the caller must close or keep again. The engine may have closed it already."""
        for view, (kept_group, kept_mark, viewed, opened_at, timer) in self._kept.items():
            if (kept_group, kept_mark) == (group, mark):
                timer.cancel()
                del self._kept[view]
                return view, viewed, opened_at
        return None

    def _drop(self, view: EngineView) -> None:
        del self._kept[view]
        view.close()
