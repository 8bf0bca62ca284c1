"""Finds each record that meets some criteria at most once, however it changes, and all that meet them throughout.

A write can move a record's entries forward or back in an index, but not its key. So a *walk* takes some partitions at a
time, and their matches in the order of the keys. Its position does not depend on an index. See
docs/internals/query-execution.md.

The keys of a page become one command for each of their partitions, and few large commands cost less than many small
ones. So a walk for a change that has more than one page takes only PARTITIONS_PER_READ at a time.
"""

from collections.abc import Sequence
from typing import Annotated

import msgspec
from msgspec.structs import replace

from ringhold.core.language.keys import common_prefixes
from ringhold.core.wire import page_token
from ringhold.core.wire.hash_tags import has_hash_tag
from ringhold.core.wire.merge import Page, truncate_to_bytes
from ringhold.node.state.statemachine.query_spec import (
    NO_INDEX,
    Edges,
    PageLimits,
    QuerySpec,
    RecordTest,
    Source,
    selected_entries,
)
from ringhold.node.state.storage.keyspace import END, bounds_after, keys_with_prefix

from ..planning.plans import Reading
from .pipeline_types import QuerySelection
from .scatter_gather import ScatterGather
from .visible_matches import skipping_until

SORTED_KEYS_MAX = 4_096
"""The most matches of an index that are read at once and sorted by key, again for each page. Higher: pages cost more.
Lower: more partitions are scanned."""

PARTITIONS_PER_READ = 4
"""Higher: the commands of a page are smaller. Lower: fewer leaders work on a page at once."""


class WalkPosition(msgspec.Struct, array_like=True, frozen=True):
    """Where a walk continues: after `done` groups of the plan, and in the next `span` groups after `last_key`.

    `must_scan`: these groups have more matches in the index than one read returns.
    """

    done: Annotated[int, msgspec.Meta(ge=0)]
    span: Annotated[int, msgspec.Meta(ge=1)]
    last_key: bytes = b""
    must_scan: bool = False

    def after_groups(self) -> "WalkPosition":
        return WalkPosition(self.done + self.span, self.span)

    def widened(self) -> "WalkPosition":
        return WalkPosition(self.done, 2 * self.span)


class KeyWalk:
    """One call's part of a walk. A page has as many keys as `limits` allow, by default as many as fit a response."""

    def __init__(
        self,
        *,
        scatter_gather: ScatterGather,
        selection: QuerySelection,
        deadline: float,
        limits: PageLimits | None = None,
        reading: Reading | None = None,
    ) -> None:
        examined_max = scatter_gather.limits.page_examined_max
        self._scatter_gather = scatter_gather
        self._selection = selection
        self._deadline = deadline
        self._reading = reading or Reading()
        self._sorted = PageLimits(
            min(SORTED_KEYS_MAX, examined_max), scatter_gather.limits.page_bytes_max, examined_max
        )
        self._spec = replace(selection.plan.spec, limits=limits or self._sorted)
        self.prefixes = common_prefixes(self._spec.test.key_prefixes or [b""], selection.key_prefix)
        """The key prefixes that the selection's matches can have."""

    async def next_keys(self, start: WalkPosition | None) -> tuple[list[bytes], WalkPosition | None]:
        """Return the next matching keys, and the position after them. A position of None is the start or the end.

        It reads on while it finds nothing, so that the number of pages does not show how many entries are hidden.
        Raises InvalidRequest, and as `ScatterGather.gather`.
        """
        clock, groups = self._scatter_gather.router.clock, self._selection.plan.groups
        stop_at = skipping_until(clock, self._deadline)
        position = self._checked(start)
        while asked := groups[position.done : position.done + position.span]:
            keys, position = await self._read_next(asked, position, self._spec)
            if keys or clock.now() >= stop_at:
                return keys, position if position.done < len(groups) else None
        return [], None

    async def next_keys_to_change(self, start: WalkPosition | None) -> tuple[list[bytes], WalkPosition | None]:
        """Like `next_keys`, but fill the page from few partitions. The caller must keep the whole position.

        The fewer matches the partitions have, the more of them a read takes.
        """
        clock, groups, limits = self._scatter_gather.router.clock, self._selection.plan.groups, self._spec.limits
        stop_at = skipping_until(clock, self._deadline)
        position = self._checked(start)
        keys: list[bytes] = []
        while asked := groups[position.done : position.done + position.span]:
            start, spec = position, replace(self._spec, limits=room_after(keys, limits))
            found, position = await self._read_next(asked, start, spec)
            is_first_read = not start.done and not start.last_key
            if is_first_read and position.last_key and len(asked) > PARTITIONS_PER_READ and not are_few(found, limits):
                position = WalkPosition(0, PARTITIONS_PER_READ)
                continue
            if position.done > start.done and not start.last_key and are_few(found, limits):
                position = position.widened()
            keys += found
            room = room_after(keys, limits)
            # A read returns at least one key, however long it is.
            has_room = room.matches_max and room.bytes_max >= self._scatter_gather.limits.key_bytes_max
            if (keys and (position.last_key or not has_room)) or clock.now() >= stop_at:
                break
        return keys, position if position.done < len(groups) else None

    def _checked(self, start: WalkPosition | None) -> WalkPosition:
        position = start or WalkPosition(0, len(self._selection.plan.groups))
        if len(position.last_key) > self._scatter_gather.limits.key_bytes_max:
            raise page_token.damaged_token()
        return position

    async def _read_next(
        self, groups: Sequence[int], position: WalkPosition, spec: QuerySpec
    ) -> tuple[list[bytes], WalkPosition]:
        if position.must_scan and spec.source.index:
            return await self._scan(groups, position, spec)
        before_keys = spec.source.before_keys  # None unless the entries are in key order, as those of one value
        if before_keys is None or len(spec.test.key_prefixes) > 1:
            return await self._read_at_once(groups, position, spec.limits)
        if spec.test.key_prefixes:  # so that no position is a hidden key
            spec = spec.with_source(bounds=keys_with_prefix(before_keys + spec.test.key_prefixes[0]))
        return await self._read_by_key(groups, spec, before_keys, position)

    async def _scan(
        self, groups: Sequence[int], position: WalkPosition, spec: QuerySpec
    ) -> tuple[list[bytes], WalkPosition]:
        """Finds the matches of an index among the records, under one prefix after the other."""
        passed, tag = position.last_key, spec.test.hash_tag
        scan = QuerySpec(Source(NO_INDEX, spec.source.bounds), spec.limits, RecordTest(filter=spec.test.filter))
        if self._selection.criteria_prefix is None:
            scan = scan.with_source(declared=spec.source.declared).with_test(where=self._entry_conditions())
        remaining = sorted(each for each in self.prefixes if each >= passed[: len(each)])
        for prefix in remaining:
            part = scan.with_source(bounds=keys_with_prefix(prefix))
            keys, following = await self._read_by_key(groups, part, b"", position)
            if keys and following.done > position.done and prefix != remaining[-1]:  # only this prefix has ended
                following = replace(position, last_key=keys[-1])
            if keys or following.done == position.done:
                return [key for key in keys if not tag or has_hash_tag(key, tag)], following
        return [], position.after_groups()

    def _entry_conditions(self) -> Sequence[Edges]:
        test = self._spec.test
        if test.once:  # then they end with the selection itself
            return test.where
        return [selected_entries(self._spec), *test.where]

    async def _read_by_key(
        self, groups: Sequence[int], spec: QuerySpec, before_keys: bytes, position: WalkPosition
    ) -> tuple[list[bytes], WalkPosition]:
        """Read the next keys of a query whose pairs all consist of `before_keys` and a key."""
        if position.last_key:
            last = before_keys + position.last_key
            spec = spec.with_source(bounds=bounds_after(spec.source.bounds, last, descending=False))
        page = await self._read(groups, spec)
        keys = [pair.removeprefix(before_keys) for pair, _ in page.matches]
        if not page.more:
            return keys, position.after_groups()
        assert page.resume is not None, "a page that is not the last one has an end"
        return keys, replace(position, last_key=page.resume.removeprefix(before_keys))

    async def _read_at_once(
        self, groups: Sequence[int], position: WalkPosition, limits: PageLimits
    ) -> tuple[list[bytes], WalkPosition]:
        """Read all matches of the groups at one moment (P4) and sort them by key. If too many, narrow the walk."""
        page = await self._read(groups, replace(self._spec, limits=self._sorted))
        if page.more and (len(groups) == 1 or position.last_key):
            return [], replace(position, must_scan=True)
        if page.more:
            return [], replace(position, span=len(groups) // 2)
        found = {pair.partition(END)[2] for pair, _ in page.matches}
        later = [(key, b"") for key in sorted(found) if key > position.last_key]
        keys = [key for key, _ in truncate_to_bytes(later[: limits.matches_max], limits.bytes_max)]
        return keys, position.after_groups() if len(keys) == len(later) else replace(position, last_key=keys[-1])

    async def _read(self, groups: Sequence[int], spec: QuerySpec) -> Page:
        gathered = await self._scatter_gather.gather(groups, spec, self._reading, self._deadline)
        return gathered.merge(spec, groups)


def room_after(keys: Sequence[bytes], limits: PageLimits) -> PageLimits:
    """What is left of a page that has these keys."""
    return PageLimits(limits.matches_max - len(keys), limits.bytes_max - sum(map(len, keys)), limits.examined_max)


def are_few(keys: Sequence[bytes], limits: PageLimits) -> bool:
    """Whether the keys fill less than a quarter of a page."""
    return 4 * len(keys) < limits.matches_max and 4 * sum(map(len, keys)) < limits.bytes_max
