"""Finds the cheapest way for a leader to produce what a plan asks for. All ways give the same answer (P19).

The gateway chooses an index without statistics, and that fixes the order and the page tokens. A leader has four *ways*:

* It reads the planned index.
* It *lists* the records of a rival (rivals.py), and reads only those.
* It *follows* a rival that is too large to list. That needs a single value in both, whose entries are in key order.
* For a sort, it reads the index of the first sort field until the page is full (indexed_sorts.py).

A page begins with the plan, and compares the ways each time the cost of what it has read has doubled. If another
is far cheaper it starts over, so it costs a small multiple of its best way. A read that is certain to need many records
compares before it begins. A comparison counts index entries in a sample of the groups, over which hashing spreads the
keys. It goes only as far as the plan is costly. A wrong estimate costs time, and never changes an answer.

Costs are in records that are read and tested. See docs/internals/query-execution.md.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from math import inf
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from ringhold.api.errors import InvalidRequest, Reason
from ringhold.core.language.slicing import Sliced
from ringhold.core.wire.merge import NodeMatches
from ringhold.node.state.reading.shortcuts import SKIPPED_COST, Entries, ShortcutView, moved
from ringhold.node.state.statemachine.query_spec import QuerySpec, RecordTest, Sorting, Source
from ringhold.node.state.storage.engine import EngineView
from ringhold.node.state.storage.keyspace import Bounds

from ..planning.criteria_planning import in_order_of_index
from ..planning.field_bounds import WHOLE_RECORD
from ..planning.sort_planning import sort_index_of
from .large_reads import MeteredRead
from .narrowing import narrowed
from .readable_groups import ViewedGroups
from .refinements import checked_for_gaps
from .rivals import Ranges, Rival, RivalIndex, RivalSearch, usable_indexes

COST_MIN = 48
"""A plan that costs less is not compared with anything, because that would take a good part of its time."""

FIRST_ROWS = 8
"""A page is first compared after this many rows, which show how often its records match."""

GAIN_MIN = 2
"""A rival must be this many times cheaper than the plan. Lower: more reads start over for a gain within the noise."""

ENTRY_TEST_GAIN = 4
"""A plan that rejects records by their entries (narrowing.py) is taken to be this many times cheaper."""

SAMPLED_GROUPS = 2
FIRST_SAMPLE = 32
SAMPLE_MAX = 512
"""The entries of the plan that are counted at first, and at most until the read has tested as many records."""

LISTED_MAX = 20_000
"""The cost of the largest rival that is listed (P12). It is that of the largest sort."""

SORTED_PER_MATCH = 16
"""A source is sorted at once if it has at most this many records for each match of the page."""

type Read = Callable[[EngineView, Sequence[int], QuerySpec], Sliced[Any]]


class Way(Struct, frozen=True):
    """How a read proceeds. Without `rivals` or a `sort_index`, it reads the plan."""

    rivals: tuple[Entries, ...] = ()
    is_listed: bool = False
    sort_index: RivalIndex | None = None
    sorting: Sorting | None = None
    """The sort, with the `sort_index`."""


PLANNED = Way()


def has_several_ways(spec: QuerySpec) -> bool:
    """Only a read that tests its records can do without some. One that trusts the entries must get them all."""
    trusts_entries = spec.test.filter is None or (spec.result.aggregate and spec.result.aggregate.measured)
    return spec.test.rivals is not None and not trusts_entries


class WayChoice:
    """Runs one read of a query that `has_several_ways`. `view` is the one that it reads."""

    def __init__(
        self, *, read: Read, view: EngineView, viewed: ViewedGroups, spec: QuerySpec, metered: MeteredRead
    ) -> None:
        assert spec.test.rivals is not None
        assert spec.test.filter is not None
        self._filter = spec.test.filter
        self._rivals = rivals = spec.test.rivals
        self._read = read
        self._metered = metered
        self._engine_view = view
        self._viewed = viewed
        self._spec = spec
        self.view = ShortcutView(view=view, spec=spec, value=rivals.planned_value, key_prefix=rivals.key_prefix)
        self._groups = viewed.selected.groups
        self._sample = self._groups[:SAMPLED_GROUPS]
        self._way = PLANNED
        self._rows_before = 0  # those that earlier ways have read
        self._may_use_order = bool(rivals.sort_index) and spec.result.sorting is not None
        self._entries: dict[Ranges, Entries] = {}
        self._planned: list[Entries] = []
        self._indexes: list[RivalIndex] | None = None
        self._found: list[Rival] | None = None

    def run(self) -> Sliced[Any]:
        """Return the result of `read`, and raise as that does."""
        steps = self._read(self.view, self._groups, self._spec)
        compared_at = 0.0
        while True:
            if self._spent() >= compared_at:
                self._metered.is_foreseeable = False
                steps = (yield from self._start_better_way()) or steps
                self._metered.is_foreseeable = self._way == PLANNED
                compared_at = inf if self._way.is_listed else max(2 * self._spent(), FIRST_ROWS)
            try:
                yield next(steps)
                continue
            except StopIteration as end:
                is_short = self._way.sort_index is not None and end.value.read_until
                if not (
                    is_short and (yield from ends_within(self._planned_entries(), self._groups, self._sorted_max()))
                ):
                    return end.value
            except InvalidRequest as error:
                if self._way.sort_index is None or error.reason != Reason.INDEX_NEEDED:
                    raise
            # The sort's index has too many ties or records without a value, or has left a page short.
            self._may_use_order = False
            steps = yield from self._start(PLANNED)
            compared_at = 0

    def reported(self, found: NodeMatches) -> NodeMatches:
        """The answer with the rows of all ways that were tried, and the indexes of the one that has given it."""
        way = self._way
        if way == PLANNED and not self._rows_before:
            return found
        ranges = Counter([way.sort_index.definition.stored_name] if way.sort_index else ())
        for each in way.rivals:
            ranges[each.index] += len(each.ranges)
        examined = max(found.examined, self.view.rows)
        sorted_records = found.examined if way.sort_index is None else 0  # its ties have their own limit
        return found._replace(
            examined=examined,
            examined_besides=examined - sorted_records,
            sort_work=found.sort_work if way.sort_index is None else 0,
            shortcuts=ranges,
        )

    def _spent(self) -> float:
        """The cost of all ways so far. It includes skipped entries, but not the few that each group reads ahead."""
        return max(self.view.rows, SKIPPED_COST * self.view.entries - len(self._groups))

    def _start_better_way(self) -> Sliced[Sliced[Any] | None]:
        way = yield from self._best_way()
        if way == self._way:
            return None
        if way.is_listed and not (yield from self._list(way.rivals)):
            if self._way.sort_index is None:
                return None
            way = PLANNED
        return (yield from self._start(way))

    def _start(self, way: Way) -> Sliced[Sliced[Any]]:
        self._way, self._rows_before = way, self.view.rows
        spec = self._spec
        if spec.tested is not None:
            spec.tested.examined = spec.tested.matched = spec.tested.work = 0
        if not way.rivals:
            self.view.read_whole()
        elif not way.is_listed:
            self.view.follow(way.rivals[0])
        if way.sort_index is not None and way.sorting is not None:
            spec = yield from self._in_order_of(way.sort_index, way.sorting)
        return self._read(self.view, self._groups, spec)

    # Comparing the ways.

    def _best_way(self) -> Sliced[Way]:
        wanted = self._records_wanted()
        if wanted < COST_MIN:
            return self._way
        planned = self._planned_entries()
        if all(each.has_ended(group) for each in planned for group in self._sample) and self._has_underestimated():
            self._sample = self._groups  # the keys are not spread evenly, as with hash tags
        sample = self._sample
        scale = len(self._groups) / len(sample)
        counted_max = min(wanted, GAIN_MIN * LISTED_MAX * len(self._groups)) / scale
        if not self._may_use_order:
            counted_max = min(counted_max, max(SAMPLE_MAX, 2 * GAIN_MIN * self._spent()))
        counted = min(FIRST_SAMPLE, counted_max)
        while True:
            has_ended = yield from ends_within(planned, sample, counted)
            cost = min(cost_of(planned, sample), inf if has_ended else counted)
            if has_ended and cost * scale < COST_MIN:
                return PLANNED
            gain = GAIN_MIN * (1 if self._spec.test.entries is None else ENTRY_TEST_GAIN)
            if rivals := (yield from self._cheapest((yield from self._all_rivals()), cost / gain)):
                return Way(tuple(rivals), is_listed=True)
            if has_ended or counted >= counted_max:
                break
            counted = min(4 * counted, counted_max)
        is_sorted_sooner = has_ended and cost * scale <= self._sorted_max()
        if self._may_use_order and not is_sorted_sooner and (in_order := self._way_in_order()):
            return in_order
        if self._rivals.planned_value and self._spec.result.sorting is None and not has_ended:
            return self._sparsest_way()
        return PLANNED

    def _has_underestimated(self) -> bool:
        estimate = cost_of(self._planned, self._sample) * len(self._groups) / len(self._sample)
        return self._way == PLANNED and self.view.rows - self._rows_before > GAIN_MIN * max(estimate, COST_MIN)

    def _records_wanted(self) -> float:
        """How many records the present way would test if its source had no end. For a sort, those that cost as much."""
        result, tested, page = self._spec.result, self._spec.tested, self._spec.limits.matches_max
        if result.count_only or tested is None or (result.sorting is not None and not self._may_use_order):
            return inf
        expected = max(page * (tested.examined + 1) / (tested.matched + 1), self._spent())
        if result.sorting is None:
            return expected
        return min(max(expected, SORTED_PER_MATCH * page, COST_MIN), GAIN_MIN * self._sorted_max())

    def _sorted_max(self) -> float:
        """This leader's part of the limit of a sort."""
        sorting = self._spec.result.sorting
        return inf if sorting is None else sorting.examined_max * len(self._groups) / self._rivals.groups

    def _cheapest(self, rivals: Sequence[Rival], cost_max: float) -> Sliced[list[Entries]]:
        """The entries of the rival that costs the least in the sample. Empty if all cost more than `cost_max`."""
        cheapest: list[Entries] = []
        for rival in rivals:
            found: list[Entries] = []
            if isinstance(rival, Ranges):
                entries = self._entries_of(rival)
                if entries not in self._planned or len(self._planned) > 1:
                    found = [entries] if (yield from entries.ends_within(self._sample, cost_max)) else []
            else:
                for branch in rival:
                    if not (more := (yield from self._cheapest(branch, cost_max - cost_of(found, self._sample)))):
                        found = []
                        break
                    found += [each for each in more if each not in found]
            if found:
                cheapest, cost_max = found, cost_of(found, self._sample)
        return cheapest

    def _sparsest_way(self) -> Way:
        """Follow the rival that has far fewer of the next keys than the plan, if there is one."""
        (planned,) = self._planned
        best, fewest = PLANNED, sum([len(planned.keys.get(group, ())) for group in self._sample]) / GAIN_MIN
        for rival in self._found or ():
            if isinstance(rival, Ranges) and value_of(rival):
                entries = self._entries_of(rival)
                count = sum([self._count_beside(entries, planned, group) for group in self._sample])
                if count < fewest:
                    best, fewest = Way((entries,)), count
        return best

    def _count_beside(self, rival: Entries, planned: Entries, group: int) -> float:
        """The keys of a rival up to the last one that was scanned in the plan. Infinite if it has not got so far."""
        keys, planned_keys = rival.keys.get(group, []), planned.keys.get(group)
        if planned_keys and not planned.has_ended(group):
            last, descending = planned_keys[-1], self._spec.source.descending
            if (count := sum([key >= last if descending else key <= last for key in keys])) < len(keys):
                return count
        return len(keys) if rival.has_ended(group) else inf

    # The entries of the plan and of its rivals.

    def _planned_entries(self) -> list[Entries]:
        if not self._planned:
            self._planned = [self._entries_of(ranges_of(each)) for each in self._spec.source.by_index()]
        return self._planned

    def _usable_indexes(self) -> list[RivalIndex]:
        if self._indexes is None:
            self._indexes = usable_indexes(self._rivals, self._viewed)
        return self._indexes

    def _all_rivals(self) -> Sliced[list[Rival]]:
        if self._found is None:
            source = self._spec.source
            planned = self._viewed.ready_index(source.declared.get(source.index, 0))
            self._found = yield from RivalSearch(self._usable_indexes()).of_filter(self._filter.root, planned)
        return self._found

    def _entries_of(self, whole: Ranges) -> Entries:
        """The entries in some ranges. Those of one value are cut to the keys that the read can return."""
        source, rivals = self._spec.source, self._rivals
        if value := value_of(whole):
            own, bounds = rivals.planned_value, source.bounds
            if not own:
                own, bounds = value, whole.ranges[0]
            whole = Ranges(whole.index, (moved(bounds, own, value, rivals.key_prefix),))
        if (entries := self._entries.get(whole)) is None:
            aggregate = self._spec.result.aggregate
            entries = self._entries[whole] = Entries(
                view=self._engine_view,
                index=whole.index,
                ranges=whole.ranges,
                key_prefix=rivals.key_prefix,
                hash_tag=self._spec.test.hash_tag if aggregate is None else aggregate.hash_tag,
                descending=source.descending,
            )
        return entries

    def _list(self, rivals: Sequence[Entries]) -> Sliced[bool]:
        """Make the view present the records of rivals. False if the sample has misled, or they are too large."""
        groups, sample = self._groups, self._sample
        if self._spec.result.count_only:  # an answer may leave out the later groups
            groups = groups[: max(1, int(LISTED_MAX / GAIN_MIN * len(sample) / (cost_of(rivals, sample) + 1)))]
        cost_max = min(LISTED_MAX, max(COST_MIN, cost_of(self._planned, sample) * len(groups) / len(sample)))
        if not (yield from ends_within(rivals, groups, cost_max)):
            self._sample = self._groups
            return False
        if not (yield from self.view.list_records(rivals, groups)):
            self._found = []  # each further comparison would read the large records again
            self._rows_before = self.view.rows
            return False
        self._groups = groups
        return True

    # Sorts.

    def _way_in_order(self) -> Way | None:
        """The way through the index of the sort's first field, if that is ready."""
        sorting, rivals = self._spec.result.sorting, self._rivals
        assert sorting is not None
        for index in self._usable_indexes():
            if index.id == rivals.sort_index:
                root = WHOLE_RECORD.within(self._filter.root)
                if found := sort_index_of(sorting, index.definition, root, rivals.key_prefix):
                    return Way(sort_index=index, sorting=replace(sorting, index=found))
        return None

    def _in_order_of(self, index: RivalIndex, sorting: Sorting) -> Sliced[QuerySpec]:
        """The same sort, as a gateway plans it if no other index serves the filter."""
        spec, name = self._spec, index.definition.stored_name
        source = Source(name, Bounds(b"", b""), spec.source.descending, declared={name: index.id})
        spec = replace(spec, source=source, test=RecordTest(hash_tag=spec.test.hash_tag, filter=self._filter))
        spec = in_order_of_index(spec, index.definition, sorting, self._rivals.key_prefix)
        spec = yield from narrowed(spec, next(iter(self._viewed.outlines)), self._viewed.array_fields)
        return checked_for_gaps(spec, self._viewed)


def ranges_of(source: Source) -> Ranges:
    """What is left of the ranges of one stored index. The bounds of merged ranges are no positions in the index."""
    if not source.ranges:
        return Ranges(source.index, (source.bounds,))
    return Ranges(source.index, tuple(source.ranges if source.is_merged else source.ranges_in_order()))


def value_of(whole: Ranges) -> bytes:
    """The escaped and ended value of ranges that have only one, and so are in the order of keys. Otherwise empty."""
    return (Source(whole.index, whole.ranges[0]).before_keys or b"") if len(whole.ranges) == 1 else b""


def cost_of(entries: Sequence[Entries], groups: Sequence[int]) -> float:
    return sum([each.cost(groups) for each in entries])


def ends_within(entries: Sequence[Entries], groups: Sequence[int], cost_max: float) -> Sliced[bool]:
    for each in entries:
        if not (yield from each.ends_within(groups, cost_max)):
            return False
        cost_max -= each.cost(groups)
    return True
