"""Warns about a sort that succeeds, but scans, will fail with more records, or probably has a misspelled field."""

from collections.abc import Sequence
from functools import reduce
from operator import and_

from ....api._internal.indexes.sort_orders import ABSENT_SORT_FIELD, GAP_CAUSES, SCANS_AFTER_INDEX, notation_advice
from ....api._internal.wire.merge import NodeMatches
from ....api.proto.ringhold.v1.queries_pb2 import QueryRequest
from ...statemachine.query_spec import Sorting
from ..leader.sorting import share_of_limits
from ..planning.index_advice import range_advice
from ..planning.sort_planning import AS_WRITTEN, PlannedSort

WARNING_SHARE = 1 / 4
"""The fraction of either sort limit from which a query warns. It leaves time to create the index."""

QUIET_SCAN_RECORDS_MAX = 1_000
"""A smaller scan costs no more than a large page, so it causes no warning."""

SCANS_FOR_GAPS = f"{SCANS_AFTER_INDEX} or in its place, because {GAP_CAUSES}. Otherwise pass allow_scan"


def sorted_records(sorting: Sorting, answers: Sequence[NodeMatches]) -> int:
    """The records of all leaders that count toward the limit."""
    return sum([each.examined if sorting.index is None else each.sort_ties for each in answers])


def warnings_of(request: QueryRequest, sort: PlannedSort, answers: Sequence[NodeMatches]) -> list[str]:
    """The warnings for a sorted page. Only the first page checks field names, and a model has checked its own."""
    of_fields = [] if request.page_token else field_warnings(sort, answers, has_model=bool(request.sort_fields))
    return _limit_warnings(sort, answers) + _scan_warnings(sort, answers) + of_fields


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


def field_warnings(sort: PlannedSort, answers: Sequence[NodeMatches], *, has_model: bool = False) -> list[str]:
    """Warn of sort fields that no record has. A field of an index is known to be spelled correctly."""
    if not any(each.matches for each in answers):
        return []
    indexed = 0 if sort.sorting.index is None else sort.sorting.index.shared_fields
    absent = reduce(and_, [each.absent_sort_fields for each in answers])
    warnings = []
    for place, (field, index) in enumerate(zip(sort.sorting.fields, sort.read_by, strict=False)):
        if not absent & (1 << place) or index != AS_WRITTEN or place < indexed:
            continue
        is_descending = sort.sorting.descending != (place in sort.sorting.inverted)
        advice = notation_advice(f"-{field.path}" if is_descending else field.path)
        if advice or not has_model:  # a model has checked the spelling, but any key of a dict is valid
            problem = f"{ABSENT_SORT_FIELD} {field.path!r}, so it does not affect the order"
            warnings.append(f"{problem}: {advice or 'check its spelling'}")
    return warnings
