"""Answers DeleteRange with a filter, and DeleteByCriteria, with the loop of bulk_change.py.

Replicas parse no JSON, so they can't find these records themselves as they do for a plain range (delete_range.py).
"""

import msgspec
from msgspec.structs import replace

from ringhold.api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ringhold.core.language.filters.parsing import invalid_filter, parse_filter
from ringhold.core.wire.page_token import query_checksum
from ringhold.core.wire.positions import QueryCursor, position_in

from ...query.execution.key_walk import WalkPosition
from ...query.execution.pipeline_types import QueryContext, QuerySelection, by_criteria, is_selected_key, plan_checksum
from ...query.execution.scan_pages import scanned
from ...query.planning.criteria_planning import QueryPlan, check_criteria
from .bulk_change import BulkChange, Position
from .key_pages import KeyPages, PendingKeys, Recheck


async def delete_filtered_range(
    pages: KeyPages, request: kv_pb2.DeleteRangeRequest, context: QueryContext
) -> kv_pb2.DeleteRangeResponse:
    selection = scanned(scan_of(request), context.topology, pages.limits)
    count, token = await FilteredRangeDelete(pages=pages, selection=selection, context=context).run(request.page_token)
    return kv_pb2.DeleteRangeResponse(count=count, next_page_token=token)


class FilteredRangeDelete(BulkChange):
    """Its token has only a key as its position, so its walk always takes all partitions at once."""

    def __init__(self, *, pages: KeyPages, selection: QuerySelection, context: QueryContext) -> None:
        recheck = Recheck.of((), selection.plan.spec.test.filter)
        super().__init__(
            pages=pages, context=context, recheck=recheck, checksum=plan_checksum(selection.plan, "delete")
        )
        self._selection = selection

    def _decode(self, token: bytes) -> tuple[PendingKeys, Position]:
        pending = position_in(token, self._checksum, PendingKeys)
        walk = WalkPosition(0, len(self._selection.plan.groups), pending.following)
        return pending, Position(walk if pending.following else None)

    def _may_change(self, key: bytes) -> bool:
        start, end = self._selection.plan.spec.source.bounds
        return start <= key and (not end or key < end)

    async def _find(self, position: Position | None) -> tuple[list[bytes], Position]:
        keys, following = await self._walk_of(self._selection).next_keys(position.walk if position else None)
        return keys, Position(following)

    async def _next_page(self, pending: PendingKeys, position: Position) -> PendingKeys:
        return replace(pending, following=position.walk.last_key if position.walk else b"")


def scan_of(request: kv_pb2.DeleteRangeRequest) -> kv_pb2.ScanRequest:
    """The scan for the records that a deletion selects."""
    scan = kv_pb2.ScanRequest(filter=request.filter, as_written=request.as_written)
    if request.HasField("prefix"):
        scan.prefix = request.prefix
    elif request.HasField("range"):
        scan.range.CopyFrom(request.range)
    return scan


async def delete_by_criteria(
    pages: KeyPages, request: queries_pb2.DeleteByCriteriaRequest, context: QueryContext
) -> queries_pb2.DeleteByCriteriaResponse:
    if not request.criteria.filter:  # often a variable that was not set
        raise invalid_filter("a delete needs a filter; {} matches all records")
    check_criteria(request.criteria, pages.limits)
    count, token = await CriteriaDelete(pages=pages, criteria=request.criteria, context=context).run(request.page_token)
    return queries_pb2.DeleteByCriteriaResponse(count=count, next_page_token=token)


class DeletePage(msgspec.Struct, array_like=True, frozen=True):
    """The content of a token of DeleteByCriteria: the keys, and the fields of a `Position`."""

    pending: PendingKeys
    walk: WalkPosition | None
    cursor: QueryCursor | None = None
    cursor_groups: WalkPosition | None = None


class CriteriaDelete(BulkChange):
    """Each call plans the query again. If that chooses another index, the cursor is useless, and the walk begins."""

    def __init__(self, *, pages: KeyPages, criteria: queries_pb2.Criteria, context: QueryContext) -> None:
        wanted = parse_filter(criteria.filter)
        identity = [wanted.identity.encode(), criteria.prefix, criteria.hash_tag, b"%d" % context.topology.partitions]
        checksum = query_checksum("", "delete by criteria", identity, descending=False)
        super().__init__(pages=pages, context=context, recheck=Recheck.of((), wanted), checksum=checksum)
        self._criteria = criteria

    def _decode(self, token: bytes) -> tuple[PendingKeys, Position]:
        page = position_in(token, self._checksum, DeletePage)
        return page.pending, Position(page.walk, page.cursor, page.cursor_groups)

    def _may_change(self, key: bytes) -> bool:
        return is_selected_key(self._criteria, key)

    async def _find(self, position: Position | None) -> tuple[list[bytes], Position]:
        async def find(planned: QueryPlan) -> tuple[list[bytes], Position]:
            start = position or Position(WalkPosition(0, len(planned.plan.groups)), QueryCursor(planned.choice))
            if start.cursor is not None and (start.cursor.choice != planned.choice or planned.hides_keys):
                start = Position(start.walk)
            return await self._keys_to_delete(by_criteria(self._criteria, planned), start)

        context = self._context
        return await self._pages.planner.run_criteria(
            self._criteria, context.topology, context.deadline, context.user, find
        )

    async def _next_page(self, pending: PendingKeys, position: Position) -> DeletePage:
        return DeletePage(pending, *position)
