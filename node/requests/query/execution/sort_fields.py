"""Refuses an order that is not what its author means: one in SQL's notation, or by times that are text.

Any field may be optional, and missing from all records. Only a name such as "points desc" is in doubt. If all matches
lack it, one page of a scan looks for a record that has a field of that name.
"""

import json
from collections.abc import Iterator, Sequence
from functools import reduce
from operator import and_, gt, lt

from ringhold.api.errors import TRANSIENT_ERRORS
from ringhold.api.proto.ringhold.v1.kv_pb2 import ScanRequest
from ringhold.api.proto.ringhold.v1.queries_pb2 import QueryRequest
from ringhold.core.language.filters.conditions import And, Condition, Exists, Not, Or
from ringhold.core.language.filters.parsing import parse_filter
from ringhold.core.language.indexes.sort_orders import notation_advice
from ringhold.core.language.indexes.text_times import check_order_of_times, first_in_time
from ringhold.core.language.values.paths import Path, names_of, path_text
from ringhold.core.wire.merge import Match, NodeMatches
from ringhold.node.state.statemachine.encoding import value_in_row
from ringhold.node.state.statemachine.query_spec import QuerySpec
from ringhold.node.state.storage.keyspace import END
from ringhold.ring.topology import Topology

from ..planning.selection_ranges import invalid
from ..planning.sort_planning import AS_WRITTEN, PlannedSort
from .pipeline import Pipeline
from .scan_pages import scan_page

SEARCH_S_MAX = 2.0
"""The search also gets at most a quarter of the time that its query has left."""

ACCEPTED_MAX = 1_024


class SortFieldCheck:
    """The check of one gateway. It searches for each field of a prefix only until it has accepted it."""

    def __init__(self, pipeline: Pipeline) -> None:
        self._pipeline = pipeline
        self._accepted: set[tuple[bytes, Path]] = set()

    async def check(
        self,
        request: QueryRequest,
        sort: PlannedSort,
        answers: Sequence[NodeMatches],
        topology: Topology,
        deadline: float,
    ) -> None:
        """Raises InvalidRequest. Any key of a dict is valid in a model, so its orders are checked too."""
        for field, advice in doubtful_fields(sort, answers):
            subject = (request.criteria.prefix, path := names_of(field))
            if subject in self._accepted:
                continue
            if request.criteria.filter and tests_existence(parse_filter(request.criteria.filter).root, path):
                continue
            if await self._is_nowhere(*subject, topology, deadline):
                raise invalid(
                    f"no record under the prefix has the sort field {field!r}: {advice} "
                    f"If that is its name, sort by {field}:default=null"
                )
            if len(self._accepted) >= ACCEPTED_MAX:
                self._accepted.clear()
            self._accepted.add(subject)

    async def _is_nowhere(self, prefix: bytes, path: Path, topology: Topology, deadline: float) -> bool:
        now = self._pipeline.scatter_gather.router.clock.now()
        wanted = json.dumps({path_text(path): {"$exists": True}})
        search = ScanRequest(prefix=prefix, filter=wanted, limit=1, keys_only=True)
        try:
            page = await scan_page(self._pipeline, search, topology, now + min(SEARCH_S_MAX, (deadline - now) / 4))
        except TRANSIENT_ERRORS:  # the query itself has an answer, and may not need the partition that is down
            return False
        return not (page.records or page.next_page_token)


def doubtful_fields(sort: PlannedSort, answers: Sequence[NodeMatches]) -> Iterator[tuple[str, str]]:
    """The sort fields in another notation that no match and no index has, each with what was probably meant."""
    if not any(each.matches for each in answers):
        return
    indexed = 0 if sort.sorting.index is None else sort.sorting.index.shared_fields
    absent = reduce(and_, [each.absent_sort_fields for each in answers])
    for place, (field, index) in enumerate(zip(sort.sorting.fields, sort.read_by, strict=False)):
        if absent & (1 << place) and index == AS_WRITTEN and place >= indexed:
            is_descending = sort.sorting.descending != (place in sort.sorting.inverted)
            if place and field.path.lower() in ("asc", "desc"):
                yield field.path, "for a descending field, put - before its name."
            elif advice := notation_advice(f"-{field.path}" if is_descending else field.path):
                yield field.path, advice


def tests_existence(condition: Condition, path: Path) -> bool:
    """Whether a filter has `$exists` for the path, so that its author expects records without it."""
    match condition:
        case And() | Or():
            return any(tests_existence(part, path) for part in condition.parts)
        case Not():
            return tests_existence(condition.part, path)
    return isinstance(condition, Exists) and condition.path == path


def check_times(request: QueryRequest, matches: Sequence[Match], following: Sequence[bytes] = ()) -> None:
    """Raises InvalidRequest if a page has sorted times as text, and wrongly. A model says itself what is a time.

    `following` is the `first_in_time` of the pairs after the page, as far as they are known.
    """
    if request.order_by and not request.sort_fields and matches:
        positions = [pair.partition(END)[0] for pair, _ in matches]  # a key may be a time too
        has_rows = bool(matches[0][1])  # a large offset skips only pairs
        check_order_of_times(
            request.order_by,
            positions,
            lambda number: value_in_row(matches[number][1]) if has_rows else b"{}",
            is_projected=bool(request.fields) or not has_rows,
        )
        for each in following:
            check_times(request, [matches[-1], (each, b"")])


def check_sorted_times(
    request: QueryRequest, spec: QuerySpec, page: Sequence[Match], answers: Sequence[NodeMatches]
) -> None:
    """`check_times` for a sort in memory. It has seen all values, so a page also fails if it lacks an earlier time.

    A leader that may stop early in the order of an index has not. Its choice must not show (P19), so such a sort is
    checked like any page of that index.
    """
    sorting, rivals, descending = spec.result.sorting, spec.test.rivals, spec.source.descending
    if (sorting is not None and sorting.index is not None) or (rivals is not None and rivals.sort_index):
        check_times(request, page)
    elif page and not request.sort_fields:
        last, is_after = page[-1][0], lt if descending else gt
        rest = [pair for each in answers for pair, _ in each.matches if is_after(pair, last)]
        rest += [pair for each in answers for pair in each.next_in_time]
        check_times(request, page, first_in_time(rest, descending=descending))
