"""Counts records, the matches of an index query, and the entries of all indexes.

A count needs no order. It covers one partition after the other, so that nodes return numbers instead of keys. Its page
token has the next group (4 bytes), and the last pair that was counted there, if there is one.
"""

from collections import Counter
from collections.abc import Sequence

from msgspec.structs import replace

from ....api._internal.indexes.index_values import split_fields
from ....api._internal.wire import page_token
from ....api._internal.wire.hash_tags import tagged_key
from ....api._internal.wire.page_token import GROUP_BYTES
from ....api.proto.ringhold.v1 import kv_pb2
from ....ring.topology import Topology
from ...statemachine.queries import sum_indexes
from ...statemachine.query_spec import (
    NO_INDEX,
    WHOLE_VALUE,
    Output,
    PageLimits,
    QuerySpec,
    Source,
)
from ...storage.keyspace import Bounds, bounds_after, split_pair
from ..records import incomplete_error
from .coverage import Coverage, GatheredPage, PageRequest, Reading, reading_of
from .filters import filter_identity, filter_of
from .index_query import groups_of
from .key_walk import WalkPosition, is_walk, position_in, token_of
from .plans import Plan
from .scan import check_selection, segment_name, selected_groups, selected_keys
from .selections import fields_of
from .shares import fill_share


class Counts:
    """Each method returns one page. They raise InvalidRequest; Incomplete and DataLoss unless `allow_partial`."""

    def __init__(self, coverage: Coverage) -> None:
        self._coverage = coverage
        self._limits = limits = coverage.limits
        self._all_records = QuerySpec(
            source=Source(index=NO_INDEX, bounds=Bounds(b"", b"")),
            limits=PageLimits(matches_max=limits.page_counted_max, bytes_max=limits.page_bytes_max),
            result=Output(count_only=True),
        )

    async def records(self, request: kv_pb2.ScanRequest, topology: Topology, deadline: float) -> kv_pb2.ScanResponse:
        check_selection(request, self._limits)
        spec = self._all_records.with_source(bounds=selected_keys(request)).with_test(
            filter=filter_of(request, topology)
        )
        if request.shares:
            share, checksum = kv_pb2.ScanResponse(), count_checksum(spec, request, None)
            return await fill_share(share, self._coverage, topology, spec, request.shares, checksum, deadline)
        count, gathered, token = await self._page(spec, request, topology, deadline)
        response = kv_pb2.ScanResponse(count=count, next_page_token=token)
        if request.filter:
            response.examined = gathered.examined
        gathered.describe(response, topology)
        return response

    async def matches(
        self, request: kv_pb2.GetByIndexRequest, topology: Topology, deadline: float, plan: Plan
    ) -> kv_pb2.GetByIndexResponse:
        """Their number, or their numbers by value."""
        if is_walk(request, topology):
            return await self._entries(request, deadline, plan)
        spec = plan.spec.with_result(count_only=True)
        if request.shares:
            share = kv_pb2.GetByIndexResponse()
            checksum = page_token.share_checksum(count_checksum(spec, request, plan), plan.rebuilds)
            return await fill_share(share, self._coverage, topology, spec, request.shares, checksum, deadline)
        leading: list[int] = []
        if request.count_by_value:
            given = fields_of(request, plan.definition)
            leading = [len(each.any_of.values) for each in given if each.HasField("any_of")]
            fields = len(plan.definition.fields) if plan.definition else 1
            spec = spec.with_result(counted_fields=min(fields, len(leading) + 1) if fields > 1 else WHOLE_VALUE)
        count, gathered, token = await self._page(spec, request, topology, deadline, plan)
        response = kv_pb2.GetByIndexResponse(count=count, next_page_token=token, examined=gathered.examined)
        gathered.describe(response, topology)
        sums: Counter[bytes] = Counter()
        for each in gathered.counts.values():
            sums.update(dict(each.values))
        is_one_field = spec.result.counted_fields > 0 and all(
            size == 1 for size in leading[: spec.result.counted_fields - 1]
        )
        try:
            for value in sorted(sums):
                response.value_counts.add(value=split_fields(value)[-1] if is_one_field else value, count=sums[value])
        except ValueError as error:  # a value that another node has sent
            raise incomplete_error(plan.groups) from error
        return response

    async def _entries(
        self, request: kv_pb2.GetByIndexRequest, deadline: float, plan: Plan
    ) -> kv_pb2.GetByIndexResponse:
        """What a count would count, for a client that tests the records. It asks as many partitions as fit in a page.

        Only a partition that fills a page alone is read in parts. `last_key` of the position is then a pair.
        """
        checksum = page_token.query_checksum(plan.index_name, "entries", *plan.identity(), descending=False)
        position = WalkPosition(0, len(plan.groups))
        if request.page_token:
            position = position_in(request.page_token, checksum, WalkPosition)
        if not (groups := plan.groups[position.done : position.done + position.span]):
            raise page_token.invalid_token("the page token is damaged")
        limit = self._limits.page_examined_max
        spec = (
            plan.spec.with_source(descending=False)
            .with_limits(matches_max=limit)
            .with_result(count_only=False, with_records=False)
        )
        if position.last_key:
            spec = spec.with_source(bounds=bounds_after(spec.source.bounds, position.last_key, descending=False))
        page = (await self._coverage.gather(groups, spec, Reading(), deadline)).merge(spec, groups)
        entries = []
        if page.more and len(groups) > 1:
            position = replace(position, span=len(groups) // 2)
        else:
            entries = [split_pair(pair) for pair, _ in page.matches]
            position = replace(position, last_key=page.resume) if page.more else position.after_groups()
        walked = kv_pb2.WalkedKeys(values=[value for value, _ in entries], keys=[key for _, key in entries])
        token = token_of(position if position.done < len(plan.groups) else None, checksum)
        return kv_pb2.GetByIndexResponse(walked=walked, next_page_token=token)

    async def indexes(
        self, request: kv_pb2.ListIndexesRequest, topology: Topology, deadline: float
    ) -> kv_pb2.ListIndexesResponse:
        spec = self._all_records.with_source(all_indexes=True)
        _, gathered, token = await self._page(
            spec, kv_pb2.ScanRequest(page_token=request.page_token), topology, deadline
        )
        response = kv_pb2.ListIndexesResponse(next_page_token=token)
        for name, entries, size in sum_indexes(each for count in gathered.counts.values() for each in count.indexes):
            response.indexes.add(name=name, entries=entries, bytes=size)
        return response

    async def _page(
        self, spec: QuerySpec, request: PageRequest, topology: Topology, deadline: float, plan: Plan | None = None
    ) -> tuple[int, GatheredPage, bytes]:
        """Count in the next partitions, or in a part of the next one. Returns the sum, their answers, and the token."""
        checksum = count_checksum(spec, request, plan)
        groups, last = plan.groups if plan else selected_groups(request, topology), b""
        if request.page_token:
            position = page_token.decode_position(request.page_token, checksum)
            if plan is None and tagged_key(request) and int.from_bytes(position[:GROUP_BYTES]) != groups[0]:
                groups = groups_of(topology)  # the token is from an earlier release, which counts in all partitions
            groups, last = decode_count_position(position, groups)
        if last:
            spec = spec.with_source(bounds=bounds_after(spec.source.bounds, last, descending=False))
        asked = groups[:1] if last else groups  # the narrowed bounds hold only for this group
        gathered = await self._coverage.gather(asked, spec, reading_of(request), deadline)
        # The token can name only one position, so the page ends in the first group that was not counted completely.
        total, complete, last = 0, 0, b""
        for group in asked:
            if group not in gathered.missing:  # else the page is partial, and the group counts as empty
                if (count := gathered.counts.get(group)) is None:
                    break
                total, last = total + count.pairs, count.last
                if last:
                    break
            complete += 1
        if not complete and not last:  # only an invalid answer of a node has no count for its groups
            raise incomplete_error(asked[:1])
        covered = set(asked[: complete + bool(last)])
        gathered.missing = [group for group in gathered.missing if group in covered]
        gathered.counts = {group: count for group, count in gathered.counts.items() if group in covered}
        left = groups[complete:]
        token = page_token.encode(page_token.count_position(left[0], last), checksum) if left else b""
        return total, gathered, token


def count_checksum(spec: QuerySpec, request: PageRequest, plan: Plan | None) -> bytes:
    kind = (
        "indexes"
        if spec.source.all_indexes
        else "values"
        if spec.result.counted_fields
        else "count" + segment_name(request)
    )
    if plan is None:
        return page_token.query_checksum(
            spec.source.index, kind, spec.source.bounds, *filter_identity(spec.test.filter), descending=False
        )
    return page_token.query_checksum(plan.index_name, kind, *plan.identity(), descending=False)


def decode_count_position(position: bytes, groups: Sequence[int]) -> tuple[Sequence[int], bytes]:
    """Return the groups that are left, and the last key that was counted in the first one. Raises InvalidRequest."""
    group = int.from_bytes(position[:GROUP_BYTES], "big")
    if len(position) < GROUP_BYTES or group not in groups:
        raise page_token.invalid_token("the page token is damaged")
    return groups[groups.index(group) :], position[GROUP_BYTES:]
