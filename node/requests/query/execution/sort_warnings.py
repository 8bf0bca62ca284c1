"""Warns of a sorted query that has succeeded, but is costly or will fail once there are more records.

If no index gives the order of a query, the leaders sort its matches in memory, in one of two ways:

* A *plain sort* (`sorting.index` is None) reads all matches for every page (leader/sorting.py).
* An *indexed sort* reads an index that gives the order, at least of the first fields, but lacks the records without a
  value. It sorts only *ties*, the records that the index does not order. If the index runs out before the page is full,
  it scans for the records that the index lacks (leader/indexed_sorts.py).

Each leader reports what it has done in its `NodeMatches`. From these, the gateway derives two warnings: the sort is
near its limit of records or of work, or it has made a large scan that the caller has not asked for.
"""

from collections.abc import Sequence

from ringhold.core.language.indexes.sort_orders import GAP_CAUSES, SCANS_AFTER_INDEX
from ringhold.core.language.slicing import Sliced
from ringhold.core.wire.merge import NodeMatches
from ringhold.node.state.statemachine.query_spec import Sorting

from ..leader.sorting import share_of_limits
from ..planning.index_advice import range_advice
from ..planning.sort_planning import PlannedSort, with_advice

WARNING_SHARE = 1 / 4
"""The fraction of either sort limit from which a query warns. It leaves time to create the index."""

QUIET_SCAN_RECORDS_MAX = 1_000
"""A smaller scan costs no more than a large page, so it causes no warning."""

SCANS_FOR_GAPS = f"{SCANS_AFTER_INDEX} or in its place, because {GAP_CAUSES}. Otherwise pass allow_scan"
"""The warning for an index with *gaps*: matches of `$ne: null` without an entry (statemachine/index_gaps.py)."""


def sorted_records(sorting: Sorting, answers: Sequence[NodeMatches]) -> int:
    """The records of all leaders that count toward the limit: all for a plain sort, and the ties for an indexed one."""
    if sorting.index is not None:
        return sum([each.sort_ties for each in answers])
    return sum([each.examined - each.examined_besides for each in answers])


def warnings_of(sort: PlannedSort, answers: Sequence[NodeMatches]) -> Sliced[list[str]]:
    """The warnings for one page, given the answer of each leader."""
    return (yield from _limit_warnings(sort, answers)) + _scan_warnings(sort, answers)


def _scan_warnings(sort: PlannedSort, answers: Sequence[NodeMatches]) -> list[str]:
    """Warn of a large scan by an indexed sort, unless the caller has allowed scans."""
    if not sort.scans_unasked:
        return []
    # A leader has scanned to the end unless its page was full before, or it knew that the index lacks no match.
    examined = sum([each.examined for each in answers if not (each.has_more or each.index_has_all_matches)])
    if examined <= QUIET_SCAN_RECORDS_MAX:
        return []
    return [f"{SCANS_FOR_GAPS}, or {range_advice(sort.sorting.fields[0])}"]


def _limit_warnings(sort: PlannedSort, answers: Sequence[NodeMatches]) -> Sliced[list[str]]:
    """Warn of a sort near its limits. The message has no varying number, so that Python shows it only once."""
    if sort.refusal is None:  # it says which index is missing; without it, there is nothing to advise
        return []
    sorting = sort.sorting
    works = [each.sort_work for each in answers]
    # The limit of work is for all leaders together in a plain sort, and for each of them in an indexed one.
    work = sum(works) if sorting.index is None else max(works, default=0)
    if share_of_limits(sorted_records(sorting, answers), work, sorting) < WARNING_SHARE:
        return []
    refusal = yield from with_advice(sort.refusal)
    message = (
        "this query is sorted in memory and has used at least a quarter of the sort limit. It will fail with more than "
        f"{sorting.examined_max:,} records, or fewer large ones: {refusal.message}"
    )
    return [message]
