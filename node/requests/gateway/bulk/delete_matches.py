"""Answers DeleteMatches, which deletes the records that a named index finds, with the loop of bulk_change.py.

If a rebuild replaces an index of the query, the deletion starts over in the new index, which has only what is left.
"""

from collections.abc import Sequence
from itertools import chain, repeat

from msgspec.structs import replace

from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.language.indexes.selections import check_whole_index
from ringhold.core.language.keys import common_prefixes
from ringhold.core.wire import page_token
from ringhold.core.wire.positions import QueryCursor, position_in
from ringhold.node.state.statemachine.query_spec import selected_entries
from ringhold.node.state.statemachine.stored_names import rebuilt_id_in, with_rebuilt_id
from ringhold.node.state.storage.keyspace import NOTHING
from ringhold.ring.access import Permissions, Right
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import group_of_partition

from ...query.execution.counts import can_move
from ...query.execution.index_pages import page_spec
from ...query.execution.key_walk import WalkPosition
from ...query.execution.pipeline_types import QueryContext, QuerySelection, plan_checksum
from ...query.planning.plans import Plan, Reading
from .bulk_change import BulkChange, Position
from .key_pages import KeyPages, PendingKeys, Recheck, WrappedWalk


def affected_prefixes(user: Permissions | None, key_prefix: bytes) -> tuple[bytes, ...]:
    """The prefixes of the keys under `key_prefix` that the user may read."""
    return common_prefixes((b"",) if user is None else user.prefixes[Right.READ], key_prefix)


async def delete_matches(
    pages: KeyPages, request: kv_pb2.DeleteMatchesRequest, context: QueryContext
) -> kv_pb2.DeleteMatchesResponse:
    """Delete one page of matches. A dry run lists or counts them."""
    check_whole_index(request.query, request.whole_index)
    if request.key_prefix:
        pages.limits.check_key(request.key_prefix)
    query = request.query
    prefixes = affected_prefixes(context.user, request.key_prefix)

    async def answer(plan: Plan) -> kv_pb2.DeleteMatchesResponse:
        if not prefixes:
            return kv_pb2.DeleteMatchesResponse()
        spec = plan.spec.with_test(key_prefixes=() if b"" in prefixes else prefixes)
        spec = spec.with_limits(matches_max=pages.limits.page_examined_max)
        selection = QuerySelection(plan._replace(spec=spec), bool(query.hash_tag), hides_keys=b"" not in prefixes)
        if not request.dry_run:
            delete = IndexDelete(pages=pages, selection=selection, key_prefix=request.key_prefix, context=context)
            count, token = await delete.run(request.page_token)
            return kv_pb2.DeleteMatchesResponse(count=count, next_page_token=token)
        if request.walk:  # for a client that tests and deletes the records itself
            checksum = plan_checksum(selection.plan, "walk", request.key_prefix)
            keys, token = await pages.pipeline.walk(selection, context, request.page_token, checksum)
            return kv_pb2.DeleteMatchesResponse(walked=kv_pb2.WalkedKeys(keys=keys), next_page_token=token)
        return await _count_matches(pages, request, selection, context)

    return await pages.planner.run_selection(query, context.topology, context.deadline, answer, context.user)


class MatchesPage(PendingKeys):
    """The content of a token of DeleteMatches. Gateways of 0.12.0 ignore the added fields, and begin the walk."""

    cursor: QueryCursor | None = None
    cursor_groups: WalkPosition | None = None


class IndexDelete(BulkChange):
    def __init__(self, *, pages: KeyPages, selection: QuerySelection, key_prefix: bytes, context: QueryContext) -> None:
        self._selection = selection
        self._plan = _matching_once(selection.plan)
        self._test = self._plan.spec.test
        recheck = Recheck.of(self._test.where, self._test.filter)
        checksum = plan_checksum(selection.plan, "delete", key_prefix)
        super().__init__(pages=pages, context=context, recheck=recheck, checksum=checksum)

    def _decode(self, token: bytes) -> tuple[PendingKeys, Position | None]:
        page = position_in(token, self._checksum, MatchesPage)
        # A repeated page must send the same commands (P3), so they name the indexes that have found its keys.
        conditions = list(map(with_rebuilt_id, self._test.where, chain(page.rebuilt_ids, repeat(0))))
        self._recheck = Recheck.of(conditions, self._test.filter)
        # A gateway of 0.12.0 puts its place in the index into `following`. The records before that place are deleted.
        if conditions != list(self._test.where) or page.following:
            return page, None
        walk = None if page.walk is None else page.walk.walk or WalkPosition(page.walk.done, page.walk.span)
        return page, Position(walk, page.cursor, page.cursor_groups)

    def _may_change(self, key: bytes) -> bool:
        return key.startswith(self._test.key_prefixes or b"")

    async def _change(self, pending: PendingKeys) -> int:
        # Nothing is deleted or scanned unless the indexes still mean what they did when they found the keys.
        await self._check_indexes(self._plan.groups[:1])
        count = await super()._change(pending)
        if self._plan.declared and count < len(pending.keys):
            # A record may have lost its entry only because its partition has switched to a successor.
            partitions = self._context.topology.partitions
            groups = {group_of_partition(partition_of(key, partitions)) for _, key in pending.keys}
            await self._check_indexes(sorted(groups))
        return count

    async def _check_indexes(self, groups: Sequence[int]) -> None:
        """Check that these groups still have the indexes of the plan. Raises CatalogDiffers."""
        probe = self._plan.spec.with_source(bounds=NOTHING, ranges=()).with_limits(matches_max=1)
        await self._pages.pipeline.scatter_gather.gather(groups, probe, Reading(), self._context.deadline)

    async def _find(self, position: Position | None) -> tuple[list[bytes], Position]:
        # Not by `_plan`: any entry must find its record, because the first one may have been passed.
        start = position or Position(WalkPosition(0, len(self._plan.groups)), QueryCursor())
        return await self._keys_to_delete(self._selection, start)

    async def _next_page(self, pending: PendingKeys, position: Position) -> MatchesPage:
        walk, cursor, cursor_groups = position
        wrapped = WrappedWalk(walk.done, walk.span, walk=walk) if walk else None
        rebuilt_ids = tuple(map(rebuilt_id_in, self._test.where))
        return MatchesPage(pending.request_id, pending.keys, b"", wrapped, rebuilt_ids, cursor, cursor_groups)


async def _count_matches(
    pages: KeyPages, request: kv_pb2.DeleteMatchesRequest, selection: QuerySelection, context: QueryContext
) -> kv_pb2.DeleteMatchesResponse:
    """A dry run that counts the next matches, each record once."""
    plan, token = _matching_once(selection.plan), request.page_token
    if not can_move(plan.spec):
        checksum = plan_checksum(plan, request.query.WhichOneof("match") or "")
        spec = page_spec(plan, pages.limits.page_items_max, token, checksum)
        page = (await pages.pipeline.page(selection, spec, context)).page
        next_token = page_token.after_page(page, checksum)
        return kv_pb2.DeleteMatchesResponse(count=len(page.matches), next_page_token=next_token)
    checksum = plan_checksum(plan, "count", request.key_prefix)
    counted = replace(selection, plan=plan, hides_keys=not context.sees_all)
    found = await pages.pipeline.count(counted, context, token, checksum)
    return kv_pb2.DeleteMatchesResponse(count=found.count, next_page_token=found.count_token, inexact=found.is_inexact)


def _matching_once(plan: Plan) -> Plan:
    """The plan with its ranges as one more condition, so that a record matches once, and can be rechecked by key."""
    spec = plan.spec
    return plan._replace(spec=spec.with_test(where=[*spec.test.where, selected_entries(spec)], once=True))
