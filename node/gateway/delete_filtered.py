"""Answers DeleteRange with a filter: each call deletes the keys in its token if they still match, and scans for more.

Replicas parse no JSON, so they can't find these records as they do those of a plain range (delete_range.py). The tokens
and commands are those of key_pages.py. A key can't move, so the scan misses no record that matches all the time.
"""

from ...api._internal.access_rules import Permissions
from ...api._internal.filters.parsing import Filter
from ...api.proto.ringhold.v1 import kv_pb2
from ...ring.topology import Topology
from ..storage.keyspace import Bounds
from .key_pages import KeyPages, PendingKeys, Recheck
from .queries.coverage import Coverage
from .queries.key_walk import KeyWalk
from .queries.scan import scanned
from .queries.selected import plan_checksum
from .queries.walk_positions import WalkPosition


class FilteredDeletes:
    """Deletes the records in a range of keys that match a filter."""

    def __init__(self, *, coverage: Coverage, deletes: KeyPages) -> None:
        self._coverage = coverage
        self._deletes = deletes

    async def delete_page(
        self,
        request: kv_pb2.DeleteRangeRequest,
        wanted: Filter,
        topology: Topology,
        deadline: float,
        user: Permissions | None,
    ) -> kv_pb2.DeleteRangeResponse:
        """Raises as a scan. Raises Incomplete if the same request should be repeated."""
        limits = self._coverage.limits
        selection = scanned(scan_of(request), topology, limits)
        bounds, recheck = selection.plan.spec.source.bounds, Recheck.of((), wanted)
        checksum = plan_checksum(selection.plan, "delete")
        count, start = 0, None
        if request.page_token:
            position = self._deletes.decode(request.page_token, checksum, lambda key: is_within(key, bounds))
            count = await self._deletes.delete(position, recheck, topology, deadline, user)
            if not position.following:
                return kv_pb2.DeleteRangeResponse(count=count)
            start = WalkPosition(0, len(selection.plan.groups), position.following)
        walk = KeyWalk(
            coverage=self._coverage, selection=selection, deadline=deadline, limits=recheck.page_limits(limits)
        )
        found, following = await walk.next_keys(start)
        if not found and following is None:
            return kv_pb2.DeleteRangeResponse(count=count)
        keys = await self._deletes.anchored(found, topology, deadline)
        # The walk of a scan takes all partitions at once, so a key is its whole position.
        pending = PendingKeys(self._deletes.new_request_id(), keys, following.last_key if following else b"")
        return kv_pb2.DeleteRangeResponse(count=count, next_page_token=pending.token(checksum))


def scan_of(request: kv_pb2.DeleteRangeRequest) -> kv_pb2.ScanRequest:
    """The scan for the records that a deletion selects."""
    scan = kv_pb2.ScanRequest(filter=request.filter)
    if request.HasField("prefix"):
        scan.prefix = request.prefix
    elif request.HasField("range"):
        scan.range.CopyFrom(request.range)
    return scan


def is_within(key: bytes, bounds: Bounds) -> bool:
    return bounds.start <= key and (not bounds.end or key < bounds.end)
