"""Puts what the pipeline has found into the fields that the responses of Scan, GetByIndex and Query have in common."""

from collections.abc import Callable, Sequence
from typing import TypeAlias, TypeVar

from ....api._internal.wire.merge import Match
from ....api._internal.wire.page_token import share_checksum
from ....api._internal.wire.stored_rows import STORED_FORMAT
from ....api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ....ring.topology import Topology, partition_of_group
from ...router.records import incomplete_error
from ...runtime.slices import ITEM_WORK, in_portions
from ...statemachine.encoding import without_derived
from ..planning.plans import Plan
from .pipeline_types import QueryResult

Item = TypeVar("Item")

PageResponse: TypeAlias = kv_pb2.GetByIndexResponse | kv_pb2.ScanResponse | queries_pb2.QueryResponse


def describe(response: PageResponse, found: QueryResult, plan: Plan, topology: Topology, checksum: bytes) -> None:
    """Set the fields other than matches and tokens. `checksum` is that of the tokens, for a partial result."""
    response.topology_epoch = topology.epoch
    response.examined = found.examined
    if found.count:
        response.count = found.count
    if found.is_inexact:
        assert not isinstance(response, kv_pb2.ScanResponse), "a key can't move"
        response.inexact = True
    if found.share is not None:
        share = response.share
        share.MergeFrom(found.share)
        share.query_checksum = share_checksum(checksum, plan.rebuilds)
        response.stored.format = STORED_FORMAT
    if found.explanation is not None:
        assert not isinstance(response, kv_pb2.ScanResponse), "a scan can't ask for one"
        response.explanation.CopyFrom(found.explanation)
    if (gathered := found.gathered) is None:
        return
    if gathered.missing:
        assert not isinstance(response, queries_pb2.QueryResponse), "a Query is never partial"
        response.missing_partitions.extend(map(partition_of_group, gathered.missing))
    if gathered.is_stale:
        response.stale = True
        if gathered.behind_ms is not None:
            response.behind_ms = gathered.behind_ms


async def fill_messages(
    fill: Callable[[Sequence[Item]], None], items: Sequence[Item], plan: Plan, work: int = ITEM_WORK
) -> None:
    """Let `fill` decode the items, with pauses (P8). Raises Incomplete."""
    try:
        await in_portions(fill, items, work)
    except ValueError as error:  # a pair or a row that another node has sent
        raise incomplete_error(plan.groups) from error


def fill_stored(stored: kv_pb2.StoredMatches, matches: Sequence[Match], *, with_records: bool) -> None:
    """Pass matches on as they are stored, except for derived index entries."""
    stored.format = STORED_FORMAT
    if not matches:
        return
    stored.pairs.extend([pair for pair, _ in matches])
    if with_records:
        stored.rows.extend(without_derived([row for _, row in matches]))
