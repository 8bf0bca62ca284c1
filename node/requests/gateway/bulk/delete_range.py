"""Answers DeleteRange: each page is one command in each of a few partitions, which deletes the next records there.

The page token determines these commands completely, with their request_id and anchors. A page that is repeated, or that
arrives late, therefore finds their outcomes (P3): it reports the same number, and deletes no record that was written
after the deletion had ended. For the same reason the first call only creates a token.
"""

import asyncio
import random
from typing import Annotated, TypeAlias

import msgspec

from ringhold.api.errors import RingholdError
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.wire import page_token
from ringhold.core.wire.commands import REQUEST_ID_BYTES
from ringhold.core.wire.positions import position_in, token_of
from ringhold.node.state.statemachine.operations import DELETE_RANGE, Command, encode_operation
from ringhold.node.state.statemachine.query_spec import NO_INDEX
from ringhold.node.state.statemachine.records import RANGE_KEYS_MAX
from ringhold.node.state.storage.keyspace import Bounds
from ringhold.ring.access import Permissions, owner_of
from ringhold.ring.topology import Topology, group_of_partition

from ...query.execution.scan_pages import check_selection, selected_keys
from ...router.outcomes import applied_outcome
from ...router.router import Router
from .key_pages import failures_as_incomplete

PARTITIONS_PER_PAGE = 8
"""Raising it deletes faster, and lets replicas apply more commands without a pause (P8)."""

LOWEST_KEY = b"\x00"


class PartitionCursor(msgspec.Struct, array_like=True):
    """Where the deletion continues in a partition."""

    partition: Annotated[int, msgspec.Meta(ge=0)]
    anchor_ms: Annotated[int, msgspec.Meta(ge=0)]
    key: bytes


Cursors: TypeAlias = Annotated[list[PartitionCursor], msgspec.Meta(max_length=PARTITIONS_PER_PAGE)]
"""An alias, because Python 3.14 evaluates annotations at first use, when a test may have lowered the limit."""


class RangeDeletePosition(msgspec.Struct, array_like=True):
    """The content of a page token. The deletion has not begun in the partitions from `next_partition` on."""

    request_id: Annotated[bytes, msgspec.Meta(max_length=REQUEST_ID_BYTES)]
    cursors: Cursors
    next_partition: Annotated[int, msgspec.Meta(ge=0)]


class RangeDeletes:
    def __init__(self, *, router: Router, limits: Limits, rng: random.Random) -> None:
        self._router = router
        self._limits = limits
        self._rng = rng

    async def delete_page(
        self, request: kv_pb2.DeleteRangeRequest, topology: Topology, deadline: float, user: Permissions | None
    ) -> kv_pb2.DeleteRangeResponse:
        """Delete one page. Raises InvalidRequest, DataLoss, and Incomplete if the request should be repeated."""
        check_selection(request, self._limits)
        bounds = selected_keys(request)
        checksum = page_token.query_checksum(NO_INDEX, "delete", bounds, descending=False)
        position = (
            self._decode(request.page_token, checksum, topology)
            if request.page_token
            else RangeDeletePosition(b"", [], 0)
        )
        with failures_as_incomplete():
            count, cursors = await self._delete(position, bounds, owner_of(user), deadline)
            added = range(position.next_partition, topology.partitions)[: PARTITIONS_PER_PAGE - len(cursors)]
            cursors += await asyncio.gather(*(self._first_cursor(partition, deadline) for partition in added))
        if not cursors:
            return kv_pb2.DeleteRangeResponse(count=count)
        following = RangeDeletePosition(
            self._rng.randbytes(REQUEST_ID_BYTES), cursors, position.next_partition + len(added)
        )
        return kv_pb2.DeleteRangeResponse(count=count, next_page_token=token_of(following, checksum))

    def _decode(self, token: bytes, checksum: bytes, topology: Topology) -> RangeDeletePosition:
        position = position_in(token, checksum, RangeDeletePosition)
        for cursor in position.cursors:
            if cursor.partition >= topology.partitions or not 0 < len(cursor.key) <= self._limits.key_bytes_max:
                raise page_token.damaged_token()
        return position

    async def _first_cursor(self, partition: int, deadline: float) -> PartitionCursor:
        answer = await self._router.read(group_of_partition(partition), (), deadline)
        return PartitionCursor(partition, max(1, answer.log_time_ms), LOWEST_KEY)  # an anchor of 0 would mean none

    async def _delete(
        self, position: RangeDeletePosition, bounds: Bounds, owner: bytes | None, deadline: float
    ) -> tuple[int, list[PartitionCursor]]:
        """Run the commands of a page. Returns the number of deleted records, and the cursors that are not at an end."""
        commands: list[tuple[int, Command]] = []
        for cursor in position.cursors:
            start = max(bounds.start, cursor.key)  # a forged token must not widen the range that was authorised
            operation = encode_operation(DELETE_RANGE, start, bounds.end)
            command = Command(position.request_id, cursor.anchor_ms, operation, RANGE_KEYS_MAX, owner=owner)
            commands.append((group_of_partition(cursor.partition), command))
        count, cursors = 0, []
        for cursor, applied in zip(position.cursors, await self._router.propose_many(commands, deadline), strict=True):
            if isinstance(applied, RingholdError):
                raise applied
            results = applied_outcome(applied, changes=None).results
            count += sum(result.version > 0 for result in results)  # version 0: nothing was deleted
            if results and (next_key := results[-1].row):  # here `row` is the key at which to continue
                cursors.append(PartitionCursor(cursor.partition, max(1, applied.log_time_ms), next_key))
        return count, cursors
