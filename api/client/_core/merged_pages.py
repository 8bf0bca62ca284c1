"""Merges the partial results of all leaders into the page that a gateway would have sent (page_calls.py).

A partial result is a response with the first matches of the partitions that one node leads. Its `share` field says
which partitions those are. See docs/internals/query-execution.md.
"""

from collections.abc import Sequence
from typing import Any, TypeAlias

from msgspec import Struct

from ringhold.core.wire import page_token
from ringhold.core.wire.merge import VALUE_END, InvalidAnswer, Match, NodeMatches, matches_in, merge_page
from ringhold.core.wire.positions import QueryCursor, choice_in, edge_after, is_descending, token_of
from ringhold.core.wire.stored_rows import STORED_FORMAT
from ringhold.ring.topology import group_of_partition

from ...proto.ringhold.v1 import kv_pb2, queries_pb2
from ...proto.ringhold.v1.queries_pb2 import QueryRequest
from .wire import PageRequest, PageResponse

AnyPageRequest: TypeAlias = PageRequest | queries_pb2.QueryRequest

MergedPage: TypeAlias = tuple[PageResponse, Sequence[Match]]
"""A response as a gateway would have sent it, and beside it the matches."""


def has_each_partition_once(results: Sequence[PageResponse], partitions: int) -> bool:
    """Whether the partial results cover the whole ring. A change of leader can leave out a partition or repeat it."""
    named: list[int] = []
    for each in results:
        named += each.share.partitions[:]  # a slice is twice as fast as the iterator of protobuf
    named.sort()
    return named == list(range(partitions))


def merge_partial_results(query: AnyPageRequest, results: Sequence[Any]) -> MergedPage | None:
    """Merges partial results into a gateway's page. None if one is invalid, or the leaders disagree on the query."""
    first = results[0]
    checksum = first.share.query_checksum  # identifies the query and its indexes, and ties a page token to them
    is_of_index = isinstance(first, kv_pb2.GetByIndexResponse)
    answers: list[NodeMatches] = []
    page_sizes: list[int] = []
    epoch = examined = 0
    for each in results:
        header, stored = each.share, each.stored  # each access to a message makes an object
        if header.query_checksum != checksum or stored.format != STORED_FORMAT:
            return None
        answers.append(NodeMatches(matches_in(stored), header.has_more, 0, header.read_until))  # 0: `examined`, unused
        page_sizes.append(header.page_bytes_max)
        epoch = max(epoch, each.topology_epoch)
        examined += each.examined
    response = type(first)()
    response.topology_epoch = epoch
    response.examined = examined
    # `join_offer` permits coalescing such lookups. `max` picks one that is set.
    if not isinstance(first, kv_pb2.ScanResponse):
        response.join_offer = max([each.join_offer for each in results])
    if is_of_index:
        response.is_compound = first.is_compound
        response.is_declared, response.index_prefix = first.is_declared, first.index_prefix

    if isinstance(query, QueryRequest):
        return _merge_query_results(query, results, answers, min(page_sizes), response)
    if query.count_only:
        response.count, position = sum_counts([each.share for each in results])
        response.next_page_token = page_token.encode(position, checksum) if position else b""
        return response, ()
    try:
        page = merge_page(answers, limit=query.limit, bytes_max=min(page_sizes), descending=query.descending)
    except InvalidAnswer:
        return None
    if page.more:
        response.next_page_token = page_token.after_page(page, checksum)
    return response, page.matches


def _merge_query_results(
    query: QueryRequest, results: Sequence[Any], answers: Sequence[NodeMatches], bytes_max: int, response: Any
) -> MergedPage | None:
    """Completes `response` for a Query, whose page token holds the chosen index and the *edge* where the page ended.

    Returns None if a partial result is invalid, or if the leaders chose different indexes, as they may during a build.
    """
    first = results[0].share
    choice, *other_choices = {choice_in(each.share) for each in results}  # the index that was read; empty for a scan
    if other_choices:
        return None
    response.first_page_token = results[0].first_page_token
    response.order_readings[:] = results[0].order_readings
    matches: Sequence[Match] = ()
    if query.count_only:
        response.count, position = sum_counts([each.share for each in results])
        edge = position and page_token.encode(position, first.count_checksum)  # a count's token, inside the Query's
    else:
        descending = is_descending(query)
        try:
            page = merge_page(answers, limit=query.limit, bytes_max=bytes_max, descending=descending)
        except InvalidAnswer:
            return None
        matches, edge = page.matches, edge_after(page, descending=descending)
        if not choice:  # leaders send a scanned key as an empty index value, VALUE_END and the key; keep only the key
            edge = edge.removeprefix(VALUE_END)
    if edge:
        response.next_page_token = token_of(QueryCursor(choice, edge), first.query_checksum)
    return response, matches


class PartitionCount(Struct):
    matches: int
    stopped_at: bytes
    """Where the leader stopped counting. It is empty if the leader reached the end of the partition."""


def sum_counts(results: Sequence[kv_pb2.PageShare]) -> tuple[int, bytes]:
    """Adds up the leaders' counts in the order of the partitions. Returns the sum and where the next page continues.

    A leader may stop within a partition, and then does not count its later ones. The sum ends at the first
    partition that was not counted completely. The position is empty if the count is complete.
    """
    counts: dict[int, PartitionCount] = {}
    for each in results:
        for place, (partition, matches) in enumerate(zip(each.partitions, each.counts, strict=False), 1):
            is_last_counted = place == len(each.counts)
            counts[partition] = PartitionCount(matches, each.read_until if is_last_counted else b"")
    total = 0
    for partition in range(sum([len(each.partitions) for each in results])):
        count = counts.get(partition)
        if count is None:
            return total, page_token.count_position(group_of_partition(partition), b"")
        total += count.matches
        if count.stopped_at:
            return total, page_token.count_position(group_of_partition(partition), count.stopped_at)
    return total, b""
