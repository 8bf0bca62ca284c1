"""Answers index queries and scans from the groups of this node. Start at `LocalQueries.query`.

A gateway asks this node for the first matches in some groups. The node *selects* those that it may read, usually those
for which it holds a leader's lease, and *refuses* the others, which the gateway then asks elsewhere. With no await in
between, it opens a *view*, a snapshot of the engine. The view thus includes every acknowledged write (P4), and stays
the same while the query reads it in short *slices*, between which other requests run (P8).

The usual query passes three methods. `query` picks the rule that selects groups, `_select_with_lease`.
`_query_in_slot` admits the query, which joins a *pass*: the queries of one iteration of the event loop (passes.py). The
pass checks their leases by that rule (`_check_for_pass`), and opens one view for all. `_query` then reads the view.

All rare cases go to `_query_alone`, which checks the leases itself and opens a view of its own. It also waits for index
rows that a large write has *postponed*, and starts over if a row is damaged or the engine has closed its view.

`until` is always the query's deadline on the event loop's clock. Only a step that really waits sets a timer for it,
because few queries ever wait. See docs/internals/query-execution.md.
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

QUERIES_AT_ONCE_MAX = 32
"""The *slots* of running queries. Each may keep a view open, and the engine closes the oldest of too many."""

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

KEPT_VIEWS_MAX = 16
"""The views that are kept between two pages of a count. With those of running queries, an engine allows them all."""

KEPT_S_MAX = 3.0
"""How long a view is kept. Higher serves slower callers, but an abandoned count keeps old rows alive for longer."""

VIEW_AGE_S_MAX = 300.0
"""An older view is not kept again. Else a caller that repeats a page would keep RocksDB from ever freeing its files."""

PREFETCHED_BYTES_MAX = MIB
"""The most that one pause prefetches. A page may have room for only the first of many large records."""

INDEX_HAS_GAPS = "the index may lack records that match $ne: null"
"""Gateways recognize the refusal by these words, with which leaders of release 0.6.0 begin it too."""

Result = TypeVar("Result")
Pause: TypeAlias = Callable[[], Awaitable[None]]

NO_MATCHES = NodeMatches((), has_more=False)
NO_COUNTS: Sequence[GroupCount] = ()


class LeaseMissing(Exception):
    """This node is the leader of these groups but has no lease, so it must confirm its leadership first."""

    def __init__(self, groups: Sequence[int]) -> None:
        super().__init__(f"no lease for groups {groups}")
        self.groups = groups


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


class SelectedGroups(Struct, frozen=True):
    """The groups that this node reads and those that it refuses. `behind_ms` is the staleness bound of the former."""

    groups: Sequence[int]
    refused: Sequence[int]
    behind_ms: int | None = 0


Query: TypeAlias = Callable[[Sequence[int], QuerySpec], Coroutine[Any, Any, NodeAnswer]]
SelectGroups: TypeAlias = Callable[[Sequence[int]], SelectedGroups]
"""A rule for which groups this node may read: `_select_with_lease`, `_select_led` or `_select_hosted`."""

WantedGroups: TypeAlias = tuple[SelectGroups, tuple[int, ...]]
"""A query's rule and its groups. A pass selects only once for all queries that have the same."""


class ViewedGroups(Struct, frozen=True):
    """The selected groups, and their in-memory state at the moment at which a view was opened.

    The last four fields hold the distinct values among the groups, which usually all agree. None means unknown.
    """

    selected: SelectedGroups
    records: Mapping[int, object]
    """The record of each replica, whose identity tells later whether the replica has been replaced."""
    times: ReadTimes
    outlines: Mapping[Outline | None, int]
    """The catalogs of indexes, each with one group that has it."""
    array_fields: Collection[frozenset[int] | None]
    """The indexed fields in which some record has had several values."""
    nested: Collection[frozenset[int] | None]
    """The ids of the indexes that have had entries from nested arrays."""
    gapless: Collection[frozenset[int] | None]
    """The ids of the indexes that have no gaps (`checked_for_gaps`)."""


class KeptView(NamedTuple):
    """A view that the pages of one count read, with the state of its groups, and the time at which it was opened."""

    view: EngineView
    viewed: ViewedGroups
    opened_at: float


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
        is_recent = self._passes.is_wanted((self._select_with_lease, self._led))  # a query has just asked for them
        if not is_recent:
            groups = range(group_of_partition(0), group_of_partition(partitions))
            self._led = tuple(self._groups.groups_led(groups))
        return self._led

    async def query(self, groups: Sequence[int], spec: QuerySpec, timeout_s: float = inf) -> NodeAnswer:
        """Return the first matches of those `groups` that this node leads, all as of one moment within the call.

        A leader without a lease has a majority confirm it, and tries again. Groups with damaged rows are refused.
        Raises Overloaded, TimeoutError, CatalogDiffers.
        """
        if spec.result.sorting is not None and spec.result.sorting.id:
            return await self._sort_once(self.query, groups, spec, timeout_s)
        until = asyncio.get_running_loop().time() + timeout_s
        try:
            return await self._query_in_slot(groups, spec, self._select_with_lease, until)
        except LeaseMissing as error:
            confirmed = await wait_until(until, self._confirm_leaders(error.groups))
        return await self._query_in_slot(groups, spec, partial(self._select_led, confirmed), until)

    async def _query_in_slot(
        self, groups: Sequence[int], spec: QuerySpec, select: SelectGroups, until: float
    ) -> NodeAnswer:
        """Admit a query, and run it in the view of a pass if possible, or else in its own.

        Raises Overloaded at once if too many queries wait on this node, and LeaseMissing if `select` does.
        """
        now, slots = asyncio.get_running_loop().time, self._query_slots
        arrived_at = now()
        backlog = self._enter_backlog(arrived_at)
        matches_per_slice = per_slice(MATCH_WORK if len(groups) > 1 else MATCH_WORK // 2)
        is_large_page = spec.limits.matches_max > matches_per_slice and not spec.result.count_only
        has_slot = False
        try:
            # 1. Take a slot, usually at once. A rare wait for postponed index rows comes first, so as to hold no slot.
            reads_index = spec.source.index or spec.source.all_indexes
            waits_for_rows = reads_index and self._groups.writes_index_rows(groups)
            if waits_for_rows:
                await wait_until(until, self._groups.wait_for_index_rows(groups))
            await (wait_until(until, slots.acquire()) if slots.locked() else slots.acquire())
            has_slot = True

            # 2. Three rare kinds of query read alone. A large page first lets small requests run, unless it has just
            # waited for rows: the next write might postpone more.
            if is_large_page and not waits_for_rows:
                await wait_until(until, next_slice())
            may_keep_view = spec.result.progress is not None  # a count of one group, in several pages
            if is_large_page or waits_for_rows or may_keep_view:
                return await self._query_alone(groups, spec, select, until)

            # 3. The usual read. The lease check happens in `wait_for`: the pass calls `_check_for_pass`, stores the
            # result in `checked`, and opens its view, with no await in between.
            wanted = select, tuple(groups)
            failure: Exception | None = None
            joined = self._passes.join(wanted)
            try:
                await self._passes.wait_for(joined)
                if joined.view is not None and (viewed := joined.checked[wanted]) is not None:
                    return await self._query(joined.view, viewed, spec, until)
            except (ViewClosed, RowsDamaged) as error:
                failure = error
            finally:
                joined.leave()
            # Rare: the pass could not serve the query. If a lease is still missing, LeaseMissing now reaches `query`.
            return await self._query_alone(groups, spec, select, until, failure)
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

    async def _query(self, view: EngineView, viewed: ViewedGroups, spec: QuerySpec, until: float) -> NodeAnswer:
        """Run a query in an open view. If it meets damaged rows, start rebuilding their replica, and raise."""
        groups = viewed.selected.groups
        planned_source = spec.source
        try:
            # The gateway may have planned with an old catalog. Check the index ids that it assumed (`declared`), and
            # that the catalog has not reached the version at which it must plan again (`outdated_from`).
            assumes_catalog = spec.source.index or spec.source.declared or spec.source.outdated_from
            if assumes_catalog:
                check_catalogs(view, viewed, spec)
            if not groups:
                return self._answer(viewed.selected, NO_MATCHES, NO_COUNTS)

            # Three refinements of `spec`, which a plain lookup passes unchanged. The first reads less if the index has
            # no arrays. A plan allows for them if it skips a record's further entries (`once`), or filters entries of
            # several index values (no common value `before_keys`).
            allows_for_arrays = spec.test.once or (spec.test.filter is not None and spec.source.before_keys is None)
            if allows_for_arrays:
                spec = await with_pauses(narrowed(spec, next(iter(viewed.outlines)), viewed.array_fields))
            spec = checked_for_gaps(spec, viewed)
            spec = covered_count(spec, viewed)

            # Read, with a pause after each slice. Prefetch only if the disk has been slow, and only in an engine in
            # which a lookup loads the pages that a seek needs (`is_one_tree`).
            spec, pause = self._with_pause(spec)
            if self._replica_set.engine.is_one_tree and self._groups.seek_warming.needs_keys():
                await self._prefetch_seeks(groups, spec, until)
            # `read_as_one` returns the same view, except that it presents the indexes of an `$or` as one.
            steps = steps_of(read_as_one(view, spec.source), groups, spec, viewed.times, until)
            result: Any = await with_pauses(steps, pause=pause, large_turns=self._large_turns, until=until)
        except RowsDamaged as error:
            is_same_replica = self._replica_set.records[error.group] is viewed.records[error.group]
            if is_same_replica:  # else the view shows one that was replaced meanwhile
                self._replica_set.rebuild_from_peers(error.group, error.reason)
            raise

        # Answer.
        if spec.result.aggregate is not None:  # its encoded subtotals travel as the row of a single match
            found = NodeMatches([(b"", result.part)], has_more=False, examined=result.examined)
            counts = result.counts
        elif spec.result.count_only:
            counts, examined = result
            found = NO_MATCHES._replace(examined=examined)
        else:
            found, counts = result, NO_COUNTS
        if spec.source is not planned_source:  # `narrowed` replaces this object only if it changes the ranges
            found = found._replace(is_narrowed=True)
        return self._answer(viewed.selected, found, counts)

    def _answer(self, selected: SelectedGroups, found: NodeMatches, counts: Sequence[GroupCount]) -> NodeAnswer:
        refused = selected.refused
        lost = list(filter(self._replica_set.is_replica_lost, refused)) if refused else refused
        return NodeAnswer(found, refused, selected.behind_ms, lost, counts)

    def _with_pause(self, spec: QuerySpec) -> tuple[QuerySpec, Pause]:
        """Choose what a query awaits between its slices. Returns the query to run, and that pause.

        Filters, aggregates and sorts give way to other requests for longer. While records may have to come from the
        disk, the query also announces which it needs next, and the pause prefetches them.
        """
        is_light = spec.test.filter is None and spec.result.aggregate is None and spec.result.sorting is None
        pause: Pause = next_slice if is_light else next_idle_slice
        if not self._groups.page_warming.needs_keys():
            return spec, pause
        prefetcher = PagePrefetcher(engine=self._replica_set.engine, detector=self._groups.page_warming, pause=pause)
        return replace(spec, announce=prefetcher.announce), prefetcher.pause

    async def _prefetch_seeks(self, groups: Sequence[int], spec: QuerySpec, until: float) -> None:
        """Prefetch the place at which the query begins in each group."""
        source = spec.source.by_index()[0]
        firsts = source.ranges_in_order()[:1] if source.ranges else [source.bounds]
        ranges = [each for first in firsts for each in replace(source, bounds=first).stored_ranges(groups)]
        if cold_keys := self._groups.seek_warming.cold_keys(
            [end if spec.source.descending else start for start, end in ranges]
        ):
            await wait_until(until, self._replica_set.engine.warm(cold_keys))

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
        """Run a sort that has an ID, or wait for the same sort if an earlier attempt of the call has begun it.

        One call may make several reads with the same ID, so the key also has what tells those apart.
        """
        sorting = spec.result.sorting
        assert sorting is not None
        key = query, tuple(groups), sorting, spec.source.index, spec.result.with_records
        start = partial(query, groups, spec.with_result(sorting=replace(sorting, id=b"")))
        return await self._running_sorts.answer(key, start, timeout_s)

    async def _query_alone(
        self,
        groups: Sequence[int],
        spec: QuerySpec,
        select: SelectGroups,
        until: float,
        failure_in_pass: Exception | None = None,
    ) -> NodeAnswer:
        """Run a query in a view of its own, and start over in a new view if that fails.

        A group with damaged rows is left out of later attempts, and refused. So is a group whose postponed index rows
        are still unfinished after the wait. Raises Overloaded if the engine closes too many of the query's views.
        """
        damaged = [failure_in_pass.group] if isinstance(failure_in_pass, RowsDamaged) else []
        views_closed = 1 if isinstance(failure_in_pass, ViewClosed) else 0
        reads_index = spec.source.index or spec.source.all_indexes
        while views_closed < VIEWS_PER_QUERY_MAX:
            usable = without(damaged, groups)
            unfinished: Sequence[int] = ()
            if reads_index and self._groups.with_postponed_rows(usable):
                unfinished = await wait_until(until, self._groups.wait_for_index_rows(usable))
            viewed = self._viewed(select(without(unfinished, usable)))
            try:
                answer = await self._query_in_own_view(viewed, spec, until)
            except ViewClosed:
                views_closed += 1
            except RowsDamaged as error:
                damaged.append(error.group)
            else:
                return answer._replace(refused=[*answer.refused, *unfinished, *damaged], lost=[*answer.lost, *damaged])
            await asyncio.sleep(0)
        raise Overloaded(Reason.OVERLOADED, "too many concurrent queries on this node", {"retry_after_ms": "100"})

    async def _query_in_own_view(self, viewed: ViewedGroups, spec: QuerySpec, until: float) -> NodeAnswer:
        """Open a view, run a query in it, and close it.

        The exception is a count of one group in index order, whose pages must all read the same records. It takes the
        view that its previous page has kept, if there is one, and keeps it again unless the count is complete.
        """
        groups, progress = viewed.selected.groups, spec.result.progress
        if progress is None or not groups or not progress.mark.startswith(BY_INDEX):
            with closing(self._open_view()) as view:
                return await self._query(view, viewed, spec, until)
        kept = self._kept_views.take(groups[0], progress.mark)
        if kept is None:
            kept = KeptView(self._open_view(), viewed, asyncio.get_running_loop().time())
        is_kept_again = False
        try:
            answer = await self._query(kept.view, kept.viewed, spec, until)
            (count,) = answer.counts
            has_next_page = bool(count.last)
            is_kept_again = has_next_page and self._kept_views.keep(count.group, count.mark, kept)
        finally:
            if not is_kept_again:
                kept.view.close()
        return answer

    def _open_view(self) -> EngineView:
        return self._groups.view()

    def _check_for_pass(self, wanted: WantedGroups) -> ViewedGroups | None:
        """The lease check of the usual query: select its groups just before a pass opens its view.

        Returns None if index rows or a lease are missing, because raising would disturb the whole pass. The query then
        repeats the check in `_query_alone`, where it can wait or raise on its own.
        """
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
        """Select the groups with a read lease, and those that this node still leads after it was `confirmed`."""
        led = self._groups.groups_with_read_lease(groups)
        if len(led) == len(groups):
            return SelectedGroups(led, ())
        others = without(led, groups)
        led += [group for group in others if group in confirmed and self._groups.is_leader(group)]
        return SelectedGroups(led, without(led, groups))

    def _select_hosted(self, groups: Sequence[int]) -> SelectedGroups:
        """Select the groups with a healthy replica on this node, for a stale read."""
        behind_ms: dict[int, int | None] = {}
        refused: list[int] = []
        for group in groups:
            try:
                behind_ms[group] = self._groups.behind_ms(group)
            except NotLeader:
                refused.append(group)
        return SelectedGroups(list(behind_ms), refused, max_behind_ms(behind_ms.values()))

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
    """Check whether the index has an entry for every match of the query.

    A *gap* is a record that matches `$ne: null` but has no index entry, such as one with NaN. If no group has gaps and
    the filter excludes null in the first sort field, the returned query lets an indexed sort skip its scan for
    unindexed records. Raises InvalidRequest if the plan needs an index without gaps and a group may have one.
    """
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
    """Let a count skip the records if its filter is *covered*: each selected index entry proves a match.

    An entry from a nested array proves nothing, so the filter is dropped only if no group has had one. A count that
    must still read records gets a smaller page. Any other query is returned unchanged.
    """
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
    """Choose the computation that reads the view for this kind of query. It runs only when the caller advances it."""
    is_listing = spec.result.aggregate is None and spec.result.sorting is None and not spec.result.count_only
    if is_listing:
        read = query_in_slices if spec.test.filter is None else filtered_query
        return read(view, groups, spec, times)
    if spec.result.aggregate is not None:
        now = asyncio.get_running_loop().time
        ends_at = now() + min(AGGREGATE_S_MAX, (until - now()) / 2)
        return aggregate_in_slices(view, groups, spec, times, lambda: now() >= ends_at)
    if spec.result.sorting is not None:
        sort = sorted_query if spec.result.sorting.index is None else indexed_sort
        return sort(lambda some, part: steps_of(view, some, part, times, until), groups, spec)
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

    def __init__(self, *, engine: Engine, detector: ColdReadDetector, pause: Pause) -> None:
        self._engine = engine
        self._detector = detector
        self._pause = pause
        self._keys: Sequence[bytes] = ()

    def announce(self, keys: Sequence[bytes]) -> Sliced[None]:
        self._keys = self._detector.cold_keys(keys)
        if self._keys:
            yield NEEDS_PAUSE

    async def pause(self) -> None:
        keys, self._keys = self._keys, ()
        if keys:
            await self._engine.warm(keys, bytes_max=PREFETCHED_BYTES_MAX)
        await self._pause()


class KeptViews:
    """Keeps the view of a count for its next page, so that a large partition is counted quickly even under writes.

    Without its view, a count starts the partition over. A view is found by its group and the count's *mark*, which
    names the revision that it reads (continued_counts.py). Several counts may keep a view for the same group and mark.
    """

    def __init__(self) -> None:
        self._kept: dict[EngineView, tuple[int, bytes, KeptView, asyncio.TimerHandle]] = {}

    def keep(self, group: int, mark: bytes, kept: KeptView) -> bool:
        """Take over a view for KEPT_S_MAX. Returns False if it is too old, or there is no room.

        No other view is evicted, because many concurrent counts would then all lose theirs.
        """
        loop = asyncio.get_running_loop()
        if len(self._kept) >= KEPT_VIEWS_MAX or loop.time() >= kept.opened_at + VIEW_AGE_S_MAX:
            return False
        self._kept[kept.view] = group, mark, kept, loop.call_later(KEPT_S_MAX, self._drop, kept.view)
        return True

    def take(self, group: int, mark: bytes) -> KeptView | None:
        """Hand out a kept view, which the caller must close or keep again. The engine may have closed it already."""
        for kept_group, kept_mark, kept, timer in self._kept.values():
            if (kept_group, kept_mark) == (group, mark):
                timer.cancel()
                del self._kept[kept.view]
                return kept
        return None

    def _drop(self, view: EngineView) -> None:
        del self._kept[view]
        view.close()
