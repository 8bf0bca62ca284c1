"""The loop of the deletes and patches by query. The client makes one call for each page of keys.

A call changes the keys in its page token, finds the next keys, and returns them in the next token. So the first call
changes nothing, and a repeated call sends the same commands as before (key_pages.py).

A write can move a record in an index, but can't change its key. So only a *walk*, which goes in the order of the keys
(key_walk.py), finds every record that matches throughout, and finds it once. But a walk must scan the partitions that
have many matches. Meeting a record twice is harmless for a delete, which therefore follows the order of its index
first, and leaves to the walk only what has moved. See docs/internals/query-execution.md.
"""

from abc import ABC, abstractmethod
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from ringhold.core.wire.page_token import damaged_token, invalid_token
from ringhold.core.wire.positions import QueryCursor, edge_after, token_of
from ringhold.node.state.storage.keyspace import END, bounds_from

from ...query.execution.counts import can_move
from ...query.execution.index_pages import page_spec
from ...query.execution.key_walk import PARTITIONS_PER_READ, KeyWalk, WalkPosition, are_few
from ...query.execution.pipeline_types import QueryContext, QuerySelection
from ..mutations import refusal_of
from .key_pages import KeyPages, PendingKeys, Recheck


class Position(NamedTuple):
    """Where the search for keys continues. `walk` is None once all keys are found.

    While there is a `cursor`, a delete follows the order of its index, and the walk has not begun. It then takes a few
    partitions at a time, like the walk: those of `cursor_groups`, or all if that is None.
    """

    walk: WalkPosition | None
    cursor: QueryCursor | None = None
    cursor_groups: WalkPosition | None = None


class BulkChange(ABC):
    """One call. Each kind of request has a subclass, which finds its keys and knows the layout of its tokens.

    During an upgrade, the calls of one run reach gateways of two releases. So a layout may only grow at its end, and
    must mean the same without the new fields. `checksum` binds the tokens to the request.
    """

    def __init__(self, *, pages: KeyPages, context: QueryContext, recheck: Recheck, checksum: bytes) -> None:
        self._pages = pages
        self._context = context
        self._recheck = recheck
        self._checksum = checksum
        self._limits = recheck.page_limits(pages.limits)

    async def run(self, token: bytes) -> tuple[int, bytes]:
        """Return the number of changed records, and the next token, which is empty at the end.

        Raises as a query, and Incomplete if the call should be repeated.
        """
        count, position = 0, None
        if token:
            pending, position = self._decode(token)
            for _, key in pending.keys:  # anybody can make a token (P11)
                if not self._may_change(key) or not 0 < len(key) <= self._pages.limits.key_bytes_max:
                    raise invalid_token("the page token has keys that this request may not delete or patch")
            count = await self._change(pending)
            if position is not None and position.walk is None:
                return count, b""
        keys, position = await self._find(position)
        if not keys and position.walk is None:
            return count, b""
        anchored = await self._pages.anchored(keys, self._context.topology, self._context.deadline)
        page = await self._next_page(PendingKeys(self._pages.new_request_id(), anchored, b""), position)
        return count, token_of(page, self._checksum)

    @abstractmethod
    def _decode(self, token: bytes) -> tuple[PendingKeys, Position | None]:
        """The keys and the position in a token. Without a position the search starts over. Raises InvalidRequest."""

    @abstractmethod
    def _may_change(self, key: bytes) -> bool:
        """Whether the key is among those for which the request was authorised."""

    @abstractmethod
    async def _find(self, position: Position | None) -> tuple[list[bytes], Position]:
        """The next keys, and the position after them. None is the start."""

    @abstractmethod
    async def _next_page(self, pending: PendingKeys, position: Position) -> msgspec.Struct:
        """The content of the next token."""

    async def _change(self, pending: PendingKeys) -> int:
        """Change the records that still match, and return their number. Unless overridden, that is a delete."""
        results = await self._pages.results(pending, self._recheck, self._context)
        for key, result in results:
            if result.refusal:
                raise refusal_of(result, 0, self._context.user, key)
        return sum(result.version > 0 for _, result in results)  # version 0: nothing was deleted

    def _walk_of(self, selection: QuerySelection) -> KeyWalk:
        scatter_gather, deadline = self._pages.pipeline.scatter_gather, self._context.deadline
        return KeyWalk(scatter_gather=scatter_gather, selection=selection, deadline=deadline, limits=self._limits)

    async def _keys_to_delete(self, selection: QuerySelection, position: Position) -> tuple[list[bytes], Position]:
        """Find the next keys: first in the order of the index, then in the order of the keys."""
        # The entries of one value are in the order of the keys, so a walk reads them just as well. But under several
        # key prefixes it sorts them, and scans the partitions that have too many.
        spec = selection.plan.spec
        if position.cursor is not None and (can_move(spec) or len(spec.test.key_prefixes) > 1):
            keys, position = await self._keys_in_index_order(selection, position, position.cursor)
            if keys or position.cursor is not None or position.walk is None:
                return keys, position
        keys, following = await self._walk_of(selection).next_keys_to_change(position.walk)
        return keys, Position(following)

    async def _keys_in_index_order(
        self, selection: QuerySelection, position: Position, cursor: QueryCursor
    ) -> tuple[list[bytes], Position]:
        plan, limits, walk, part = selection.plan, self._limits, position.walk, position.cursor_groups
        asked = plan.groups if part is None else plan.groups[part.done : part.done + part.span]
        if not asked:
            raise damaged_token()
        spec = replace(page_spec(plan, limits.matches_max, b"", b""), limits=limits)
        spec = spec.with_source(bounds=bounds_from(spec.source.bounds, cursor.edge, descending=False))
        found = await self._pages.pipeline.page(
            replace(selection, plan=plan._replace(groups=asked)), spec, self._context
        )
        keys = list(dict.fromkeys([pair.partition(END)[2] for pair, _ in found.page.matches]))
        # Even a first page takes several reads if it skips the entries of other keys.
        if not found.page.more and not cursor.edge and part is None and not selection.hides_keys:
            return keys, Position(None)  # each partition was read at one moment, so no record has moved past
        # If a whole page of entries doesn't match, they stay in the index, and the walk has to scan anyway.
        if any(each.examined >= limits.examined_max for each in found.answers):
            return keys, Position(walk)
        if found.page.more:
            onward = QueryCursor(cursor.choice, edge_after(found.page, descending=False))
            return keys, Position(walk, onward, part or WalkPosition(0, PARTITIONS_PER_READ))
        if part is None or (part := part.after_groups()).done >= len(plan.groups):
            return keys, Position(walk if can_move(plan.spec) else None)
        if are_few(keys, limits) and not cursor.edge:
            part = part.widened()
        return keys, Position(walk, QueryCursor(cursor.choice), part)
