"""Deletes by a filter: each call deletes the keys in its token if they still match, and walks on to find more.

Replicas parse no JSON, so they can't find these records themselves as they do for a plain range (delete_range.py). The
gateway finds them by a *walk* in key order (key_walk.py), which misses no record that matches throughout, and
key_pages.py deletes them.

Meeting a record twice is harmless here, so a delete first follows the index order, and the walk finds only what has
moved. If a command is too much work, the leader refuses it and the gateway deletes each record separately. The refusal
is a stored outcome, so a repeated page sends the same commands and reports the same count.
"""

from functools import partial
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from ringhold.api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ringhold.core.language.filters.parsing import invalid_filter, parse_filter
from ringhold.core.wire.page_token import damaged_token, query_checksum
from ringhold.core.wire.positions import QueryCursor, edge_after, position_in, token_of
from ringhold.node.state.statemachine.query_spec import PageLimits
from ringhold.node.state.storage.keyspace import END, Bounds, bounds_from
from ringhold.ring.access import Permissions
from ringhold.ring.topology import Topology

from ...query.execution.key_walk import PARTITIONS_PER_READ, KeyWalk, WalkPosition, are_few, walk_criteria
from ...query.execution.pipeline_types import is_selected_key, plan_checksum
from ...query.execution.scan_pages import scanned
from ...query.execution.scatter_gather import ScatterGather
from ...query.planning.criteria_planning import QueryPlan, check_criteria
from ...query.planning.planner import Planner
from ...query.planning.plans import Reading
from .key_pages import KeyPages, PendingKeys, Recheck


class DeletePage(msgspec.Struct, array_like=True, frozen=True):
    """The content of a token of DeleteByCriteria. `following` is None after the last keys.

    While there is a `cursor`, the deletion follows the order of its index, and the walk has not begun. It then takes a
    few partitions at a time, like the walk: those of `cursor_groups`, or all if that is None.
    """

    pending: PendingKeys
    following: WalkPosition | None
    cursor: QueryCursor | None = None
    cursor_groups: WalkPosition | None = None


class NextKeys(NamedTuple):
    keys: list[bytes]
    following: WalkPosition | None
    cursor: QueryCursor | None = None
    cursor_groups: WalkPosition | None = None


class FilteredDeletes:
    """Answers DeleteRange with a filter, and DeleteByCriteria."""

    def __init__(self, *, scatter_gather: ScatterGather, planner: Planner, deletes: KeyPages) -> None:
        self._scatter_gather = scatter_gather
        self._planner = planner
        self._deletes = deletes

    async def delete_page(
        self,
        request: kv_pb2.DeleteRangeRequest,
        topology: Topology,
        deadline: float,
        user: Permissions | None,
    ) -> kv_pb2.DeleteRangeResponse:
        """Delete one page of a key range. Raises as a scan, and Incomplete if the request should be repeated."""
        limits = self._scatter_gather.limits
        selection = scanned(scan_of(request), topology, limits)
        bounds, recheck = selection.plan.spec.source.bounds, Recheck.of((), selection.plan.spec.test.filter)
        checksum = plan_checksum(selection.plan, "delete")
        count, start = 0, None
        if request.page_token:
            position = self._deletes.decode(request.page_token, checksum, lambda key: is_within(key, bounds))
            count = await self._deletes.delete(position, recheck, topology, deadline, user)
            if not position.following:
                return kv_pb2.DeleteRangeResponse(count=count)
            start = WalkPosition(0, len(selection.plan.groups), position.following)
        walk = KeyWalk(
            scatter_gather=self._scatter_gather,
            selection=selection,
            deadline=deadline,
            limits=recheck.page_limits(limits),
        )
        found, following = await walk.next_keys(start)
        if not found and following is None:
            return kv_pb2.DeleteRangeResponse(count=count)
        keys = await self._deletes.anchored(found, topology, deadline)
        # The walk of a scan takes all partitions at once, so a key is its whole position.
        pending = PendingKeys(self._deletes.new_request_id(), keys, following.last_key if following else b"")
        return kv_pb2.DeleteRangeResponse(count=count, next_page_token=pending.token(checksum))

    async def by_criteria(
        self,
        request: queries_pb2.DeleteByCriteriaRequest,
        topology: Topology,
        deadline: float,
        user: Permissions | None,
    ) -> queries_pb2.DeleteByCriteriaResponse:
        """Delete one page of matches. Raises as `Planner.run_criteria`, and Incomplete if it should be repeated."""
        criteria, limits = request.criteria, self._scatter_gather.limits
        if not criteria.filter:  # often a variable that was not set
            raise invalid_filter("a delete needs a filter; {} matches all records")
        check_criteria(criteria, limits)
        wanted = parse_filter(criteria.filter)
        recheck = Recheck.of((), wanted)
        identity = [wanted.identity.encode(), criteria.prefix, criteria.hash_tag, b"%d" % topology.partitions]
        checksum = query_checksum("", "delete by criteria", identity, descending=False)
        response = queries_pb2.DeleteByCriteriaResponse()
        page = None
        if request.page_token:
            page = position_in(request.page_token, checksum, DeletePage)
            self._deletes.check_keys(page.pending, partial(is_selected_key, criteria))
            response.count = await self._deletes.delete(page.pending, recheck, topology, deadline, user)
            if page.following is None:
                return response
        find = partial(self._next_keys, criteria, recheck.page_limits(limits), page, deadline)
        found = await self._planner.run_criteria(criteria, topology, deadline, user, find)
        if found.keys or found.following is not None:
            keys = await self._deletes.anchored(found.keys, topology, deadline)
            pending = PendingKeys(self._deletes.new_request_id(), keys, b"")
            following = DeletePage(pending, found.following, found.cursor, found.cursor_groups)
            response.next_page_token = token_of(following, checksum)
        return response

    async def _next_keys(
        self,
        criteria: queries_pb2.Criteria,
        limits: PageLimits,
        before: DeletePage | None,
        deadline: float,
        planned: QueryPlan,
    ) -> NextKeys:
        """Find the next keys to delete. Index order comes first, because a walk scans partitions with many matches."""
        cursor = QueryCursor(planned.choice) if before is None else before.cursor
        spec, groups = replace(planned.plan.spec, limits=limits), planned.plan.groups
        is_by_key = spec.source.before_keys is not None
        if cursor is None or cursor.choice != planned.choice or is_by_key or planned.hides_keys:
            start = None if before is None else before.following
            return NextKeys(*await walk_criteria(self._scatter_gather, criteria, limits, start, deadline, planned))
        part = None if before is None else before.cursor_groups
        asked = groups if part is None else groups[part.done : part.done + part.span]
        if not asked:
            raise damaged_token()
        spec = spec.with_source(bounds=bounds_from(spec.source.bounds, cursor.edge, descending=False))
        gathered = await self._scatter_gather.gather(asked, spec, Reading(), deadline)
        page = gathered.merge(spec, asked)
        keys = list(dict.fromkeys([pair.partition(END)[2] for pair, _ in page.matches]))
        if not page.more and not cursor.edge and part is None:
            return NextKeys(keys, None)  # each partition was read at one moment, so no record has moved past
        walk = WalkPosition(0, len(groups))
        # If a whole page of entries doesn't match, they stay in the index, and the walk has to scan anyway.
        if any(each.examined >= limits.examined_max for each in gathered.answers):
            return NextKeys(keys, walk)
        if page.more:
            onward = QueryCursor(planned.choice, edge_after(page, descending=False))
            return NextKeys(keys, walk, onward, part or WalkPosition(0, PARTITIONS_PER_READ))
        if part is None or (part := part.after_groups()).done >= len(groups):
            return NextKeys(keys, walk)
        if are_few(keys, limits) and not cursor.edge:
            part = part.widened()
        return NextKeys(keys, walk, QueryCursor(planned.choice), part)


def scan_of(request: kv_pb2.DeleteRangeRequest) -> kv_pb2.ScanRequest:
    """The scan for the records that a deletion selects."""
    scan = kv_pb2.ScanRequest(filter=request.filter, as_written=request.as_written)
    if request.HasField("prefix"):
        scan.prefix = request.prefix
    elif request.HasField("range"):
        scan.range.CopyFrom(request.range)
    return scan


def is_within(key: bytes, bounds: Bounds) -> bool:
    return bounds.start <= key and (not bounds.end or key < bounds.end)
