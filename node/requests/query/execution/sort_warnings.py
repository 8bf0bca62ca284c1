"""Warns about a sort that succeeds, but scans, or will fail with more records."""

from collections.abc import Sequence

from ringhold.core.language.indexes.sort_orders import GAP_CAUSES, SCANS_AFTER_INDEX
from ringhold.core.wire.merge import NodeMatches
from ringhold.node.state.statemachine.query_spec import Sorting

from ..leader.sorting import share_of_limits
from ..planning.index_advice import range_advice
from ..planning.sort_planning import PlannedSort

WARNING_SHARE = 1 / 4
"""The fraction of either sort limit from which a query warns. It leaves time to create the index."""

QUIET_SCAN_RECORDS_MAX = 1_000
"""A smaller scan costs no more than a large page, so it causes no warning."""

SCANS_FOR_GAPS = f"{SCANS_AFTER_INDEX} or in its place, because {GAP_CAUSES}. Otherwise pass allow_scan"


def sorted_records(sorting: Sorting, answers: Sequence[NodeMatches]) -> int:
    """The records of all leaders that count toward the limit."""
    return sum([each.examined if sorting.index is None else each.sort_ties for each in answers])


def warnings_of(sort: PlannedSort, answers: Sequence[NodeMatches]) -> list[str]:
    return _limit_warnings(sort, answers) + _scan_warnings(sort, answers)


def _scan_warnings(sort: PlannedSort, answers: Sequence[NodeMatches]) -> list[str]:
    """Warn of a large scan, which a leader makes if the index does not fill its page and may lack matches."""
    examined = sum([each.examined for each in answers if not (each.has_more or each.index_has_all_matches)])
    if not sort.scans_unasked or examined <= QUIET_SCAN_RECORDS_MAX:
        return []
    return [f"{SCANS_FOR_GAPS}, or {range_advice(sort.sorting.fields[0])}"]


def _limit_warnings(sort: PlannedSort, answers: Sequence[NodeMatches]) -> list[str]:
    """Warn of a sort near its limits. The message has no varying number, so that Python shows it only once."""
    sorting = sort.sorting
    works = [each.sort_work for each in answers]
    work = sum(works) if sorting.index is None else max(works, default=0)
    if sort.refusal is None or share_of_limits(sorted_records(sorting, answers), work, sorting) < WARNING_SHARE:
        return []
    message = (
        "this query is sorted in memory and has used at least a quarter of the sort limit. It will fail with more than "
        f"{sorting.examined_max:,} records, or fewer large ones: {sort.refusal.message}"
    )
    return [message]
