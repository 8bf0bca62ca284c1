"""Describes any scan, query, count or aggregate that a leader runs: a source, a test, a result and limits.

A *pair* is an index value with a record's key, or in a scan only the key. These are structs because each layer narrows
them, and `dataclasses.replace` would be a twentieth of a small query. See docs/internals/query-execution.md.
"""

from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from itertools import chain, groupby
from types import MappingProxyType
from typing import NamedTuple, TypeAlias

from msgspec import Struct
from msgspec.structs import replace

from ringhold.core.language.aggregates.aggregations import Aggregation
from ringhold.core.language.filters.parsing import Filter
from ringhold.core.language.indexes.index_fields import IndexField
from ringhold.core.language.slicing import Sliced

from ..storage.engine import KeyRange
from ..storage.keyspace import (
    AFTER_END,
    END,
    NOTHING,
    PREFIX_BYTES,
    Bounds,
    Kind,
    entry_range,
    escape,
    index_ranges,
    kind_range,
    row_ranges,
)

NO_INDEX = ""
WHOLE_VALUE = -1
WHOLE_PAIR = -2

SMALL_QUERY_MAX = 32
"""A query that takes more slices than this, on all leaders together, is large (query/large_queries.py)."""

RIVALS_MAX = 32
"""A gateway names at most this many `Rivals`."""

Edges: TypeAlias = Sequence[bytes]
"""The starts and ends of ranges, in ascending order. `Bounds` are those of one range."""


class IndexBranch(Struct, frozen=True):
    """The part of an index that serves one branch of an `$or`. An order begins after its `merged_fields`."""

    index: str
    ranges: Sequence[Bounds]
    is_compound: bool = False
    merged_fields: int = 0
    narrow_ranges: Sequence[Bounds] | None = None
    """If known, the ranges for a record whose entries all have one value in the field at `narrowed_place`."""
    narrowed_place: int = 0


class Source(Struct, frozen=True):
    """The pairs that are read (storage/keyspace.py), and their order. Those of NO_INDEX are the keys of records."""

    index: str
    bounds: Bounds
    descending: bool = False
    ranges: Sequence[Bounds] = ()
    """If there are any, only these parts of `bounds` are read."""
    merged_fields: int = 0
    """The number of leading fields that are left out of the pairs and their order (merged_ranges.py)."""
    all_indexes: bool = False
    """The entries of all indexes, from `bounds.start` on. Only a count reads them."""
    declared: Mapping[str, int] = MappingProxyType({})
    """The ids that the gateway has assumed for declared indexes."""
    outdated_from: int = 0
    """A group whose catalog has this version, or a later one, sends that instead of an answer."""
    united: Sequence[IndexBranch] = ()
    """If there are any, `index` and `ranges` stand for these together (united_indexes.py)."""
    order_fields: int = 0
    """Unless 0, the `united` indexes are merged in the order of this many fields."""

    @property
    def is_merged(self) -> bool:
        return bool(self.merged_fields or self.order_fields)

    def by_index(self) -> list["Source"]:
        """One source for each stored index that this one reads. United indexes are read from their beginning."""
        if not self.united:
            return [self]
        whole = replace(self, bounds=Bounds(b"", b""), united=(), order_fields=0)
        return [replace(whole, index=each.index, ranges=each.ranges or [NOTHING]) for each in self.united]

    def stored_ranges(self, groups: Sequence[int]) -> list[KeyRange]:
        """The range of stored keys in each group."""
        if self.all_indexes:
            ranges = [kind_range(Kind.INDEX, group) for group in groups]
            return [(start + self.bounds.start, end) for start, end in ranges]
        return index_ranges(groups, self.index, self.bounds) if self.index else row_ranges(groups, self.bounds)

    @property
    def before_keys(self) -> bytes | None:
        """The bytes that precede the key in every pair. None if they differ, so that a write can move a record."""
        if not self.index:
            return None if self.all_indexes else b""
        value, end, _ = self.bounds.start.partition(END)
        # An empty range has no value: a caller that makes new bounds of it would find matches.
        return value + END if end and value + END < self.bounds.end <= value + AFTER_END else None

    def ranges_in_order(self) -> list[Bounds]:
        """The `ranges` cut to the `bounds`, in the order of the matches."""
        low, high = self.bounds
        cut = [Bounds(max(start, low), min(end, high) if end and high else end or high) for start, end in self.ranges]
        kept = [each for each in cut if not each.end or each.start < each.end]
        return kept[::-1] if self.descending else kept

    def portions_of(self, ranges: Sequence[Bounds], count: int) -> Iterator[list[Bounds]]:
        """Split ranges into lists of at most `count`, each within one stored index."""
        for _, of_one_index in groupby(ranges, lambda each: each.start[:1] if self.united else b""):
            listed = list(of_one_index)
            yield from (listed[first : first + count] for first in range(0, len(listed), count))

    def pair_offset(self) -> int:
        """The position of the pair in a stored key."""
        return PREFIX_BYTES + len(escape(self.index.encode())) if self.index else PREFIX_BYTES


class Rivals(Struct, frozen=True):
    """The indexes through which a leader may read the plan, if that is cheaper (query/leader/way_choice.py)."""

    indexes: Sequence[int]
    """Their ids. The user may query them all."""
    key_prefix: bytes
    """The keys of all matches have it."""
    groups: int
    """The number of groups that the query reads on all nodes together."""
    planned_value: bytes = b""
    """If the plan selects a single value, what precedes the keys in its pairs."""
    sort_index: int = 0
    """The one among `indexes` that gives the order of a sort, or 0."""


class RecordTest(Struct, frozen=True):
    """What makes a pair a match. Keys without one of the `key_prefixes`, or the `hash_tag`, are skipped unread."""

    key_prefixes: tuple[bytes, ...] = ()
    hash_tag: bytes = b""
    where: Sequence[Edges] = ()
    """The record has an index entry within each item (`keyspace.entry_range`)."""
    once: bool = False
    """A record matches only with its first entry in the last item of `where`, or with `once_last` its last.

    For united indexes, that is the first of its `united_pairs`.
    """
    once_last: bool = False
    filter: Filter | None = None
    """On the value of the record (filtered_queries.py)."""
    entries: Callable[[bytes], bool] | None = None
    """Rejects a pair whose record can't meet the filter, and need not be read. Only the leader sets it."""
    skip_to: Callable[[bytes], bytes] | None = None
    """Maps a pair that `entries` rejects to the edge up to which it rejects all further ones, or to no bytes."""
    is_covered: bool = False
    """Whether each selected entry that is not from a nested array proves the filter (covered_filters.py)."""
    needs_gapless_index: bool = False
    """Whether leaders refuse the query if a match of `$ne: null` may have no entry (index_gaps.py)."""
    rivals: Rivals | None = None
    """They count only together with the `filter`."""


class MeasuredIndex(NamedTuple):
    """The entries whose field at `place` an aggregate measures: one for each match (reading/index_ends.py)."""

    source: Source
    fields: int
    place: int
    is_descending: bool
    reads_times: bool
    """Whether strings that are times are compared as such, unlike in the index."""
    omits_nulls: bool
    """Whether the matches without a value have no entry. All keys of the plan's source then match."""
    has_other_keys: bool
    """Whether entries may lack the prefix or the hash tag of the aggregate."""


class AggregateSpec(NamedTuple):
    """Adds up the records whose keys have `prefix` and `hash_tag`. In some groups, only those `after` a key."""

    aggregation: Aggregation
    prefix: bytes
    hash_tag: bytes
    after: Mapping[int, bytes]
    indexes: Sequence[int] = ()
    """The ids of the indexes whose entries may be read in place of the records, the best first."""
    measured: MeasuredIndex | None = None
    """The one that is read. Only the leader sets it (leader/covered_reads.py)."""


class CountProgress(NamedTuple):
    """How far one group is counted (continued_counts.py). The keys of all matches have the `prefix`."""

    mark: bytes
    last: bytes
    prefix: bytes


class SortIndex(Struct, frozen=True):
    """An index that a sort reads whole, and whose first `shared_fields` give the order (leader/indexed_sorts.py).

    The index lacks the records without a first value, which a scan of `key_prefix` finds.
    """

    key_prefix: bytes
    fields: int
    shared_fields: int
    descending: frozenset[int]
    has_all_matches: bool = False
    """No record that the index lacks can match, so there is no scan. Only the leader sets it."""

    def is_read_backwards(self, sorting: "Sorting") -> bool:
        return sorting.descending != (0 in self.descending)


class Sorting(Struct, frozen=True):
    """A sort on the leader: the matches get pairs of these fields, and come in their order (query/leader/sorting.py).

    `descending` is the direction of the first field, and those at the `inverted` places have the other. The source
    gives the direction of the page, which differs for a previous one.
    """

    fields: tuple[IndexField, ...]
    inverted: frozenset[int]
    descending: bool
    examined_max: int
    bounds: Bounds = Bounds(b"", b"")
    index: SortIndex | None = None
    id: bytes = b""
    """The same for all attempts of one call, and for no other call (leader/running_sorts.py)."""

    @property
    def is_given_by_index(self) -> bool:
        return self.index is not None and self.index.shared_fields == len(self.fields)


class Output(Struct, frozen=True):
    """What is returned of the matches: their pairs, also their records, their number, or an aggregate."""

    with_records: bool = False
    fields: Sequence[str] = ()
    """If there are any, records are cut to them."""
    count_only: bool = False
    counted_fields: int = 0
    """Makes a count by that many leading fields, by the WHOLE_VALUE, or in the order of keys by the WHOLE_PAIR."""
    progress: CountProgress | None = None
    aggregate: AggregateSpec | None = None
    sorting: Sorting | None = None


class PageLimits(Struct, frozen=True):
    """Where an answer ends. For a count, `matches_max` limits the pairs that are read."""

    matches_max: int
    bytes_max: int
    examined_max: int = 0
    """A query whose test skips pairs ends early after examining this many."""
    entries_max: int = 0
    """Unless 0, the `matches_max` of a count whose leader finds that it need not read the records."""


class ReadBudget(Struct, frozen=True):
    """How a read shares its leader with others (query/leader/large_reads.py and read_order.py)."""

    small_slices: int = SMALL_QUERY_MAX
    """The read is large if it takes more slices."""
    began_at: float = 0.0
    """When the query began, on its gateway's clock. A read without that time counts as older than the others."""
    may_stop: bool = False
    """Whether a leader with too many large reads may stop this one."""
    on_large: Callable[[], None] | None = None
    """Called when the read becomes large. Only the gateway's own node gets it."""
    wait_until_wanted: Callable[[], Awaitable[None]] | None = None
    """Awaited before each slice. Only the leader sets it (query/leader/running_sorts.py)."""


class TestedRecords(Struct):
    """How many records a filter has tested so far, how many of them have matched, and the work of that."""

    examined: int = 0
    matched: int = 0
    work: int = 0


class QuerySpec(Struct, frozen=True):
    """The first pairs of the `source` that pass the `test`."""

    source: Source
    limits: PageLimits
    test: RecordTest = RecordTest()
    result: Output = Output()
    announce: Callable[[Sequence[bytes]], Sliced[None]] | None = None
    """If there is one, it gets the keys of rows before they are looked up, and may pause until they are cached."""
    budget: ReadBudget = ReadBudget()
    tested: TestedRecords | None = None
    """If there is one, a read with a filter reports its progress there (query/leader/forecasts.py)."""

    def with_source(self, **changes: object) -> "QuerySpec":
        return replace(self, source=replace(self.source, **changes))

    def with_limits(self, **changes: object) -> "QuerySpec":
        return replace(self, limits=replace(self.limits, **changes))

    def with_test(self, **changes: object) -> "QuerySpec":
        return replace(self, test=replace(self.test, **changes))

    def with_result(self, **changes: object) -> "QuerySpec":
        return replace(self, result=replace(self.result, **changes))

    @property
    def reads_entries(self) -> bool:
        """Whether the query may read index entries, so that it must wait for those that are postponed."""
        aggregate = self.result.aggregate
        return bool(self.source.index or self.source.all_indexes or (aggregate is not None and aggregate.indexes))

    @property
    def page_bounds(self) -> Bounds:
        """The bounds of the pairs in the answer. A sort reads its whole source for each page."""
        return (self.result.sorting or self.source).bounds

    def with_page_bounds(self, bounds: Bounds) -> "QuerySpec":
        if (sorting := self.result.sorting) is None:
            return self.with_source(bounds=bounds)
        return self.with_result(sorting=replace(sorting, bounds=bounds))

    def parts(self) -> list["QuerySpec"]:
        """One query for each of the ranges that are within the bounds, in the order of the matches."""
        if not self.source.ranges:
            return [self]
        return [self.with_source(bounds=each, ranges=()) for each in self.source.ranges_in_order()]


def selected_entries(spec: QuerySpec) -> tuple[bytes, ...]:
    """The ranges of a query as a condition on a record."""
    return tuple(
        chain.from_iterable(entry_range(spec.source.index, each) for each in spec.source.ranges or [spec.source.bounds])
    )
