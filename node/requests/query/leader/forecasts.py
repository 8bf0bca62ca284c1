"""Foresees that a read will be large, long before it has taken the slices that prove it (large_reads.py).

Take a page of 20 matches whose first 600 records have had none, at 350 bytes of work each. Even if it has only missed
three by chance, it tests about 4,000 records, which is 43 slices. So it will be large, provided that its source has
that many pairs. Keys are spread over the groups by their hash, so a short sample of two groups answers that.

A forecast can be wrong, as when all matches come together. It only decides the order of reads, and never a result.
"""

from collections.abc import Sequence
from math import sqrt

from msgspec.structs import replace

from ringhold.api.limits import KIB
from ringhold.core.language.slicing import per_slice
from ringhold.node.state.reading import aggregates
from ringhold.node.state.reading.pair_counts import COUNTED_PAIR_WORK
from ringhold.node.state.reading.queries import BYTES_PER_SCAN
from ringhold.node.state.statemachine.query_spec import QuerySpec, Source, TestedRecords
from ringhold.node.state.storage.engine import EngineView

SORTED_RECORD_WORK = 2 * KIB
"""What a sort spends on each match, at least."""

SOURCE_MARGIN = 2
"""The sampled groups must have this many times the pairs of a large read, because groups differ by chance."""

MATCH_DEVIATIONS = 2
"""A page is taken to have been unlucky by this many standard deviations of its matches so far. Lower: small pages wait
among large ones. Higher: large pages with a low limit are foreseen later."""

SAMPLED_RANGES_MAX = 8
"""Of a source with many ranges, only the first ones are sampled. It then seems smaller than it is."""


class Forecast:
    """The expected size of one read, which must report its progress in `spec.tested` if it has a filter."""

    def __init__(self, *, view: EngineView, groups: Sequence[int], spec: QuerySpec) -> None:
        self._view = view
        self._groups = groups
        self._spec = spec
        self._is_undecidable = not has_foreseeable_work(spec)

    def exceeds(self, slices: int) -> bool:
        """Whether the read is likely to take more than `slices` in all. False while that is unclear."""
        spec = self._spec
        if self._is_undecidable or (spec.tested is not None and not spec.tested.examined):
            return False
        pairs = slices * per_slice(work_per_pair(spec))
        if pairs > pairs_wanted(spec):
            return False

        self._is_undecidable = True  # the source does not change, so it is sampled only once
        pairs_per_group = SOURCE_MARGIN * pairs // len(self._groups) + 1
        if pairs_per_group > 2 * per_slice(COUNTED_PAIR_WORK):  # the sample itself would take long
            return False
        sampled = {self._groups[0], self._groups[-1]}
        has_enough = has_records if scans_records(spec) else has_pairs
        return all(has_enough(self._view, group, spec.source, pairs_per_group) for group in sampled)


def has_foreseeable_work(spec: QuerySpec) -> bool:
    """Whether the read spends about the same on each pair of its source, instead of skipping most of them."""
    test, sorting = spec.test, spec.result.sorting
    skips_pairs = test.key_prefixes or test.hash_tag or test.skip_to is not None
    return not skips_pairs and (sorting is None or sorting.index is None)


def work_per_pair(spec: QuerySpec) -> int:
    """What the read has so far spent on a pair, or else the least that it can spend."""
    tested, is_sort = spec.tested, spec.result.sorting is not None
    if spec.result.aggregate is not None:
        return aggregates.RECORD_WORK if spec.result.aggregate.measured is None else COUNTED_PAIR_WORK
    if tested is None:
        return SORTED_RECORD_WORK if is_sort else COUNTED_PAIR_WORK
    sorting_work = SORTED_RECORD_WORK * tested.matched if is_sort else 0
    return max(1, (tested.work + sorting_work) // tested.examined)


def pairs_wanted(spec: QuerySpec) -> int:
    """How many pairs the read would examine of an endless source, at least."""
    result, limits = spec.result, spec.limits
    if result.sorting is not None:
        return result.sorting.examined_max
    if result.count_only or result.aggregate is not None or spec.tested is None:
        return limits.matches_max
    matched = spec.tested.matched + 1
    matched_with_luck = matched + MATCH_DEVIATIONS * sqrt(matched)
    return min(limits.examined_max, int(limits.matches_max * (spec.tested.examined + 1) / matched_with_luck))


def has_pairs(view: EngineView, group: int, source: Source, count: int) -> bool:
    """Whether one group has at least `count` pairs in the source."""
    source = source.by_index()[0]
    for bounds in source.ranges_in_order()[:SAMPLED_RANGES_MAX] if source.ranges else [source.bounds]:
        (keys,) = view.scan_keys(replace(source, bounds=bounds).stored_ranges([group]), limit=count)
        count -= len(keys)
        if not count:
            return True
    return False


def scans_records(spec: QuerySpec) -> bool:
    """Whether the source is the records themselves, and the read looks into each of them."""
    result = spec.result
    needs_values = spec.test.filter is not None or result.sorting is not None or result.aggregate is not None
    return needs_values and not spec.source.index


def has_records(view: EngineView, group: int, source: Source, count: int) -> bool:
    """Like `has_pairs`, but fewer records suffice if they are so large that reading them takes as long.

    The engines read the values even for a scan of keys, which no size would limit.
    """
    ((start, end),) = source.stored_ranges([group])
    rows = view.scan(start, end, limit=count, bytes_max=BYTES_PER_SCAN)
    return len(rows) == count or sum([len(stored) for _, stored in rows]) >= BYTES_PER_SCAN


def with_progress(spec: QuerySpec) -> QuerySpec:
    """The query with a place for its progress. An aggregate tests records in its own way, and reports none."""
    tests_records = spec.test.filter is not None and spec.result.aggregate is None
    return replace(spec, tested=TestedRecords()) if tests_records else spec
