"""Finds each record that meets some criteria at most once, however it changes, and all that meet them throughout.

A write can move a record's entries forward or back in an index, but not its key. So a walk takes some partitions at a
time, and their matches in the order of the keys. Its position does not depend on an index.
See docs/internals/patches.md.
"""

from collections.abc import Sequence
from typing import Annotated, TypeVar

import msgspec
from msgspec.structs import replace

from ....api._internal.wire import page_token
from ....api._internal.wire.merge import Page, truncate_to_bytes
from ....api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ....ring.topology import Topology
from ...statemachine.query_spec import (
    NO_INDEX,
    PageLimits,
    QuerySpec,
    RecordTest,
    Source,
)
from ...storage.keyspace import END, bounds_after, keys_with_prefix
from .coverage import Coverage, Reading
from .criteria_plans import QueryPlan
from .visible_matches import SKIPPING_S_MAX

Position = TypeVar("Position")

WALKS_LEVEL = 4
"""From this feature level on every gateway can continue a walk that a client has begun."""

SORTED_KEYS_MAX = 4_096
"""So many matches of an index are read at one moment and sorted, for each page again. Raising it makes pages dearer,
and lowering it has more partitions scanned."""


class WalkPosition(msgspec.Struct, array_like=True, frozen=True):
    """The first `done` groups of a plan have been passed, and in the next `span` the keys up to `last_key`.

    `must_scan`: these groups have more matches in the index than one read returns.
    """

    done: Annotated[int, msgspec.Meta(ge=0)]
    span: Annotated[int, msgspec.Meta(ge=1)]
    last_key: bytes = b""
    must_scan: bool = False

    def after_groups(self) -> "WalkPosition":
        return WalkPosition(self.done + self.span, self.span)


def is_walk(
    request: queries_pb2.QueryRequest | kv_pb2.DeleteMatchesRequest | kv_pb2.GetByIndexRequest, topology: Topology
) -> bool:
    """Below the level the flag is ignored, as by release 0.3.0. A token shows that another gateway knows the level."""
    return request.walk and (topology.feature_level >= WALKS_LEVEL or bool(request.page_token))


def position_in(token: bytes, checksum: bytes, kind: type[Position]) -> Position:
    """Raises InvalidRequest."""
    try:
        return msgspec.msgpack.decode(page_token.decode_position(token, checksum), type=kind)
    except (msgspec.DecodeError, RecursionError) as error:
        raise page_token.invalid_token("the page token is damaged") from error


def token_of(position: msgspec.Struct | None, checksum: bytes) -> bytes:
    return b"" if position is None else page_token.encode(msgspec.msgpack.encode(position), checksum)


class KeyWalk:
    """One call's part of a walk. A page has at most `limit` keys, of about `bytes_max` bytes."""

    def __init__(
        self,
        *,
        coverage: Coverage,
        criteria: queries_pb2.Criteria,
        planned: QueryPlan,
        limit: int,
        bytes_max: int,
        deadline: float,
    ) -> None:
        self._coverage = coverage
        self._criteria = criteria
        self._planned = planned
        self._limit = limit
        self._bytes_max = bytes_max
        self._deadline = deadline

    async def next_keys(self, start: WalkPosition | None) -> tuple[list[bytes], WalkPosition | None]:
        """Keys that have matched, and the position after them. None is the beginning, and in the result the end.

        It reads on while it finds nothing, so that the number of pages does not show how many entries are hidden.
        Raises as `Coverage.gather`.
        """
        clock, groups = self._coverage.router.clock, self._planned.plan.groups
        stop_at = clock.now() + min(SKIPPING_S_MAX, (self._deadline - clock.now()) / 2)
        position = start or WalkPosition(0, len(groups))
        while some := groups[position.done : position.done + position.span]:
            keys, position = await self._step(some, position)
            if keys or clock.now() >= stop_at:
                return keys, position if position.done < len(groups) else None
        return [], None

    async def _step(self, groups: Sequence[int], position: WalkPosition) -> tuple[list[bytes], WalkPosition]:
        spec, access = self._planned.plan.spec, self._planned.access
        if access is None:
            return await self._read_by_key(groups, spec, b"", position)
        if position.must_scan:
            return await self._read_by_key(groups, self._scan(), b"", position)
        value, end, _ = spec.source.bounds.start.partition(END)
        # The entries of one value are in the order of their keys. Those of a unique one may lack the prefix.
        if access.whole_value is not None and end and not access.definition.unique:
            return await self._read_by_key(groups, spec, value + end, position)
        return await self._read_at_once(groups, position)

    def _scan(self) -> QuerySpec:
        return QuerySpec(
            source=Source(index=NO_INDEX, bounds=keys_with_prefix(self._criteria.prefix)),
            limits=PageLimits(
                matches_max=self._limit, bytes_max=self._bytes_max, examined_max=self._coverage.limits.page_examined_max
            ),
            test=RecordTest(hash_tag=self._criteria.hash_tag, filter=self._planned.filter),
        )

    async def _read_by_key(
        self, groups: Sequence[int], spec: QuerySpec, before_key: bytes, position: WalkPosition
    ) -> tuple[list[bytes], WalkPosition]:
        """For a query each of whose pairs is `before_key` and a key."""
        spec = spec.with_limits(matches_max=self._limit, bytes_max=self._bytes_max)
        if position.last_key:
            spec = spec.with_source(
                bounds=bounds_after(spec.source.bounds, before_key + position.last_key, descending=False)
            )
        page = await self._read(groups, spec)
        keys = [pair.removeprefix(before_key) for pair, _ in page.matches]
        if not page.more:
            return keys, position.after_groups()
        assert page.resume is not None, "a page that is not the last one has an end"
        return keys, replace(position, last_key=page.resume.removeprefix(before_key))

    async def _read_at_once(self, groups: Sequence[int], position: WalkPosition) -> tuple[list[bytes], WalkPosition]:
        """Only a read that has all matches of a partition, at one moment (P4), can be sorted by key."""
        spec = self._planned.plan.spec
        page = await self._read(groups, spec.with_limits(matches_max=min(spec.limits.matches_max, SORTED_KEYS_MAX)))
        if page.more and (len(groups) == 1 or position.last_key):
            return [], replace(position, must_scan=True)
        if page.more:
            return [], replace(position, span=len(groups) // 2)
        found = {pair.partition(END)[2] for pair, _ in page.matches}
        left = [(key, b"") for key in sorted(found) if key > position.last_key]
        keys = [key for key, _ in truncate_to_bytes(left[: self._limit], self._bytes_max)]
        return keys, position.after_groups() if len(keys) == len(left) else replace(position, last_key=keys[-1])

    async def _read(self, groups: Sequence[int], spec: QuerySpec) -> Page:
        gathered = await self._coverage.gather(groups, spec, Reading(), self._deadline)
        return gathered.merge(spec, groups)
