"""Answers DeleteRange with a filter: each call deletes the keys in its token if they still match, and scans for more.

Replicas parse no JSON, so they can't find these records as they do those of a plain range (delete_range.py). The tokens
and commands are those of key_pages.py. A key can't move, so the scan misses no record that matches all the time.
"""

from ...api._internal.access_rules import Permissions
from ...api._internal.filters.parsing import Filter
from ...api._internal.wire import page_token
from ...api.proto.ringhold.v1 import kv_pb2
from ...ring.topology import Topology
from ..statemachine.query_spec import (
    NO_INDEX,
    PageLimits,
    QuerySpec,
    RecordTest,
    Source,
)
from ..storage.keyspace import Bounds, bounds_after
from .key_pages import TOKEN_KEY_BYTES_MAX, KeyPages, PendingKeys, Recheck
from .queries.coverage import Coverage, reading_of
from .queries.filters import filter_identity
from .queries.scan import check_selection, selected_groups, selected_keys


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
        check_selection(request, limits)
        bounds, recheck = selected_keys(request), Recheck.of((), wanted)
        checksum = page_token.query_checksum(NO_INDEX, "delete", bounds, *filter_identity(wanted), descending=False)
        count = 0
        if request.page_token:
            position = self._deletes.decode(request.page_token, checksum, lambda key: is_within(key, bounds))
            count = await self._deletes.delete(position, recheck, topology, deadline, user)
            if not position.following:
                return kv_pb2.DeleteRangeResponse(count=count)
            bounds = bounds_after(bounds, position.following, descending=False)
        spec = QuerySpec(
            source=Source(index=NO_INDEX, bounds=bounds),
            limits=PageLimits(
                matches_max=recheck.keys_per_page(limits),
                bytes_max=TOKEN_KEY_BYTES_MAX,
                examined_max=limits.page_examined_max,
            ),
            test=RecordTest(filter=wanted),
        )
        scan = scan_of(request)
        groups = selected_groups(scan, topology)
        page = (await self._coverage.gather(groups, spec, reading_of(scan), deadline)).merge(spec, groups)
        if not page.matches and not page.more:
            return kv_pb2.DeleteRangeResponse(count=count)
        following = page.resume if page.more and page.resume else b""
        keys = await self._deletes.anchored([key for key, _ in page.matches], topology, deadline)
        pending = PendingKeys(self._deletes.new_request_id(), keys, following)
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
