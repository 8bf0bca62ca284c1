"""Finds the records of a selection in a way that no write can evade, for the end of DeleteMatches.

Pages in the order of an index miss a record whose entry moves behind their position. Two kinds of read don't: one that
has all matches of a partition at one moment (P4), and a scan, because a key can't move. The first is much cheaper, so a
sweep asks as many partitions at once as answer completely, and scans only one that has too many entries for that.
"""

from collections.abc import Sequence
from typing import Annotated

import msgspec

from ....api._internal.wire.merge import Page
from ....ring.hashing import hashed_part
from ...statemachine.queries import FILTERS_MAX
from ...statemachine.query_spec import (
    NO_INDEX,
    QuerySpec,
    selected_entries,
)
from ...storage.keyspace import END, bounds_after, keys_with_prefix
from .coverage import Coverage, Reading
from .plans import Plan
from .visible_matches import SKIPPING_S_MAX


class SweepPosition(msgspec.Struct, array_like=True, frozen=True):
    """`done` counts the swept groups of the plan, and `span` those that the next read asks.

    With a span of 0, the next group is scanned: the keys after `last_key` under the prefix with the number `prefix`.
    """

    done: Annotated[int, msgspec.Meta(ge=0)]
    span: Annotated[int, msgspec.Meta(ge=0)]
    prefix: Annotated[int, msgspec.Meta(ge=0)] = 0
    last_key: bytes = b""


def common_prefixes(prefixes: Sequence[bytes], other: bytes) -> tuple[bytes, ...]:
    """The prefixes of the keys that have `other` and one of `prefixes`.

    >>> common_prefixes([b"a/", b"b/1", b"b"], b"b/")
    (b'b/1', b'b/')
    """
    return tuple(max(each, other) for each in prefixes if each.startswith(other) or other.startswith(each))


class Sweep:
    """One call's part of a sweep over the keys with `prefixes`. The spec of the plan has the limits of a page."""

    def __init__(self, *, coverage: Coverage, plan: Plan, prefixes: Sequence[bytes], deadline: float) -> None:
        self._coverage = coverage
        self._plan = plan
        self._prefixes = common_prefixes(prefixes, plan.definition.prefix if plan.definition else b"")
        self._deadline = deadline

    async def next_keys(self, start: SweepPosition) -> tuple[list[bytes], SweepPosition | None]:
        """Keys that may match, and the position after them, which is None at the end. Raises as `Coverage.gather`.

        It reads on while it finds nothing, so that the number of pages does not show how many entries are hidden.
        """
        clock, position = self._coverage.router.clock, start
        stop_at = clock.now() + min(SKIPPING_S_MAX, (self._deadline - clock.now()) / 2)
        keys: list[bytes] = []
        while self._prefixes and position.done < len(self._plan.groups):
            if keys or (position is not start and clock.now() >= stop_at):
                return keys, position
            keys, position = await (self._read_index(position) if position.span else self._scan(position))
        return keys, None

    async def _read_index(self, position: SweepPosition) -> tuple[list[bytes], SweepPosition]:
        groups = self._plan.groups[position.done : position.done + position.span]
        page = await self._read(
            groups, self._plan.spec.with_test(key_prefixes=() if b"" in self._prefixes else self._prefixes)
        )
        keys = [pair.partition(END)[2] for pair, _ in page.matches]
        if page.more:
            return keys, SweepPosition(position.done, len(groups) // 2)
        return keys, SweepPosition(position.done + len(groups), position.span)

    async def _scan(self, position: SweepPosition) -> tuple[list[bytes], SweepPosition]:
        if position.prefix >= len(self._prefixes):
            return [], SweepPosition(position.done + 1, 1)
        spec, bounds = self._plan.spec, keys_with_prefix(self._prefixes[position.prefix])
        if position.last_key:
            bounds = bounds_after(bounds, position.last_key, descending=False)
        # A condition that has no room only lets more keys through: the deletion of each tests them all.
        where = [selected_entries(spec), *spec.test.where][:FILTERS_MAX]
        scan = spec.with_source(index=NO_INDEX, bounds=bounds, ranges=()).with_test(where=where, hash_tag=b"")
        page = await self._read([self._plan.groups[position.done]], scan)
        keys = [
            key for key, _ in page.matches if not spec.test.hash_tag or hashed_part(key) == spec.test.hash_tag != key
        ]
        if not page.more:
            return keys, SweepPosition(position.done, 0, position.prefix + 1)
        assert page.resume is not None, "a page that is not the last one has an end"
        return keys, SweepPosition(position.done, 0, position.prefix, page.resume)

    async def _read(self, groups: Sequence[int], spec: QuerySpec) -> Page:
        gathered = await self._coverage.gather(groups, spec, Reading(), self._deadline)
        return gathered.merge(spec, groups)
