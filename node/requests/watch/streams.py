"""Serves streams of watches. See docs/internals/reasons.md.

watcher_turns.py decides each step. This module does the I/O for it, and limits the watches of each caller.
"""

import asyncio
import random
from collections import Counter, deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from math import ceil

from ringhold.api.errors import (
    TRANSIENT_ERRORS,
    Compacted,
    Conflict,
    InvalidRequest,
    Overloaded,
    Reason,
    RingholdError,
    Unavailable,
    error_for,
    format_key,
)
from ringhold.api.limits import MIB, Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.wire.status import to_operation_error
from ringhold.ring.topology import Topology

from ...base.runtime.event_loop import next_slice
from ..query.planning.planner import Planner
from ..query.planning.selection_ranges import equal_values
from ..router.response_memory import ResponseMemory
from ..router.retries import isolated_error
from .change_feed import ChangeFeed, size_of
from .positions import GroupChanges
from .selections import Watcher, fits_token, foreign_token, new_watcher
from .watcher_turns import AwaitChanges, Hide, ReportProgress, ServeWatcher, StartWatchers, WatcherTurns

READ_BYTES_EXPECTED = 2 * MIB
"""One change with its previous record. The read of a watcher is counted only when all leaders have answered."""

PARTITIONS_PER_WATCH = 128
"""A watch of more partitions needs more memory, and counts several times towards `watches_max`."""
LOOKUP_S_MAX = 1.0
"""How long the partitions are asked for a definition. The other watchers of the stream wait in the meantime."""


class Watches:
    """What the streams of one gateway share."""

    def __init__(
        self,
        *,
        feed: ChangeFeed,
        planner: Planner,
        topology: Callable[[], Topology],
        limits: Limits,
        rng: random.Random,
    ) -> None:
        self.feed = feed
        self.planner = planner
        self.topology = topology
        self.limits = limits
        self.rng = rng
        self.room = ResponseMemory(limits.gathered_bytes_max, READ_BYTES_EXPECTED)
        self.streams: dict[WatchStream, None] = {}
        self.count = 0
        """The watches of all streams."""
        self.is_closed = False
        self._by_caller: Counter[str] = Counter()

    def open(self, caller: str) -> "WatchStream":
        """A stream without watches, which must be closed. Streams of the same `caller` share a limit."""
        stream = WatchStream(self, caller)
        self.streams[stream] = None
        return stream

    def close(self) -> None:
        """End all streams, because the node is stopping."""
        self.is_closed = True
        for stream in self.streams:
            stream.has_work.set()

    def admit(self, caller: str, watcher: Watcher) -> None:
        """Count a watch. A caller may have as many as are still free, leaving room for others. Raises Overloaded."""
        if self._by_caller[caller] >= self.limits.watches_max - self.count:
            message = (
                f"this node has {self.count} watches, {self._by_caller[caller]} of them for this client. It allows "
                f"{self.limits.watches_max} (watches_max), and a client no more than are still free"
            )
            raise Overloaded(Reason.OVERLOADED, message, {"retry_after_ms": "1000"})
        self._by_caller[caller] += weight_of(watcher)
        self.count += weight_of(watcher)

    def release(self, caller: str, watcher: Watcher) -> None:
        self.count -= weight_of(watcher)
        self._by_caller[caller] -= weight_of(watcher)
        if not self._by_caller[caller]:
            del self._by_caller[caller]


class WatchStream:
    """Any number of watches with one reader. It has no task of its own, and one timer while its reader waits."""

    def __init__(self, watches: Watches, caller: str) -> None:
        self._watches = watches
        self._feed = watches.feed
        self._clock = watches.feed.router.clock
        self._caller = caller
        self._turns = WatcherTurns(watches.feed.positions, self._clock.now())
        self.watchers: Mapping[int, Watcher] = self._turns.watchers
        self.has_work = asyncio.Event()
        self._ending: deque[tuple[Watcher, RingholdError]] = deque()
        self._indexes = WatchedIndexes(
            feed=watches.feed,
            planner=watches.planner,
            topology=watches.topology,
            limits=watches.limits,
            end=lambda watcher, error: self._ending.append((watcher, error)),
        )

    def add(self, request: kv_pb2.WatchRequest) -> None:
        """Begin a watch, in place of one with the same id. Raises InvalidRequest and Overloaded."""
        self.remove(request.watch_id)
        watcher = new_watcher(request, self._watches.limits, self._watches.topology(), self._enqueue)
        self._watches.admit(self._caller, watcher)
        self._turns.add(watcher, self._clock.now())
        self.has_work.set()

    def remove(self, watch_id: int) -> None:
        if (watcher := self.watchers.get(watch_id)) is not None:
            self._watches.release(self._caller, watcher)
            self._turns.remove(watcher)

    def refuse(self, watch_id: int, error: RingholdError) -> kv_pb2.WatchResponse:
        """End a watch, and return the response that says so. Raises the error for the id 0, which ends the stream."""
        self.remove(watch_id)
        if not watch_id:
            raise error
        return kv_pb2.WatchResponse(watch_id=watch_id, error=to_operation_error(error))

    def close(self) -> None:
        for watch_id in list(self.watchers):
            self.remove(watch_id)
        del self._watches.streams[self]

    async def next_response(self, hide: Hide | None = None) -> kv_pb2.WatchResponse:
        """Wait for changes, or until progress must be reported. The first response of a watch says that it has begun.

        With `hide`, the responses to watches of index entries don't show that a hidden record has had the entry.

        Raises Incomplete if a partition has no leader, Unavailable if the node stops or is isolated, and as `refuse`.
        """
        turns, now = self._turns, self._clock.now
        while not self._watches.is_closed:
            if self._feed.is_cut_off(self.watchers.values()):
                raise isolated_error("continue at another node from the last token")
            while self._ending:
                watcher, error = self._ending.popleft()
                if turns.is_running(watcher):
                    return self.refuse(watcher.watch_id, error)
            response = None
            match turns.next_step(now()):
                case ReportProgress():
                    await self._indexes.check(self.watchers.values())
                    response = turns.progress(now(), self._watches.topology().cluster_id, hide)
                case StartWatchers(watchers):
                    await next_slice()
                    revisions = await self._feed.follow(turns.unknown_groups(watchers, now()))
                    await self._indexes.resolve(watchers)
                    turns.start([each for each in watchers if each.unresolved is None], revisions, now())
                case ServeWatcher(watcher):
                    await next_slice()
                    response = await self._serve(watcher, hide)
                case AwaitChanges(until):
                    self.has_work.clear()
                    timer = asyncio.get_running_loop().call_later(until - now() + 0.001, self.has_work.set)
                    try:
                        await self.has_work.wait()
                    finally:
                        timer.cancel()
            if response is not None:
                return response
        raise Unavailable(Reason.DRAINING, "this node is stopping; continue at another node from the last token")

    def _enqueue(self, watcher: Watcher) -> None:
        self._turns.wake(watcher)
        self.has_work.set()

    async def _serve(self, watcher: Watcher, hide: Hide | None) -> kv_pb2.WatchResponse | None:
        answers: dict[int, GroupChanges] = {}
        if self._turns.is_running(watcher) and (uncached := self._feed.positions.uncached(watcher)):
            self._watches.rng.shuffle(uncached)  # the first ones may fill the reply
            try:
                async with self._watches.room.enter() as gathering:
                    answers = await self._feed.read_page(uncached, watcher.positions)
                    gathering.add(size_of(answers))
            except Overloaded:  # there is no room for them; the watcher tries again with its next report of progress
                answers = {}
        try:
            return self._turns.page(watcher, answers, self._watches.topology().cluster_id, hide, self._clock.now())
        except Compacted as error:
            return self.refuse(watcher.watch_id, error)


def weight_of(watcher: Watcher) -> int:
    return ceil(len(watcher.groups) / PARTITIONS_PER_WATCH)


class WatchedIndexes:
    """Binds one stream's index watches to their definitions, and finds those whose index has changed since.

    `end` takes each watcher that can't begin or continue, with the reason. A running watch learns a little late that
    its index was dropped, rebuilt or declared, and may get tokens until then. They are bound to the id of the index,
    which is never used again, so none of them continues a watch that has missed a change.
    """

    def __init__(
        self,
        *,
        feed: ChangeFeed,
        planner: Planner,
        topology: Callable[[], Topology],
        limits: Limits,
        end: Callable[[Watcher, RingholdError], None],
    ) -> None:
        self._feed = feed
        self._planner = planner
        self._topology = topology
        self._limits = limits
        self._end = end
        self._checked_changes = 0
        """The `catalog_changes` of the feed up to which the running watchers were checked."""

    async def resolve(self, starting: Iterable[Watcher]) -> None:
        """Complete the selections of watchers, after the feed has asked their leaders. Raises as an index query."""
        for name, watchers in by_index(each for each in starting if each.unresolved is not None).items():
            try:
                declared = await self._declaration(name) if self._may_be_declared(watchers) else None
            except Conflict as not_ready:
                for watcher in watchers:
                    self._end(watcher, not_ready)
                continue
            for watcher in watchers:
                try:
                    self._bind(watcher, declared)
                except InvalidRequest as error:
                    self._end(watcher, error)

    async def check(self, watchers: Iterable[Watcher]) -> None:
        """End the watchers whose index is no longer what it was. This costs nothing while no catalog changes."""
        changes = self._feed.catalog_changes
        if changes == self._checked_changes:
            return
        with suppress(*TRANSIENT_ERRORS):  # the next call tries again
            for name, of_index in by_index(each for each in watchers if each.unresolved is None).items():
                try:
                    declared = await self._declaration(name)
                    index_id = declared[0] if declared else 0
                except Conflict:
                    index_id = None
                for watcher in of_index:
                    if watcher.selection.index_id != index_id:
                        self._end(watcher, index_changed(watcher))
            self._checked_changes = changes

    async def _declaration(self, name: str) -> tuple[int, IndexDefinition] | None:
        return await self._planner.declaration(name, self._topology(), self._feed.router.clock.now() + LOOKUP_S_MAX)

    def _may_be_declared(self, watchers: Sequence[Watcher]) -> bool:
        """Whether the index may be declared. Not if no leader has shown a catalog, and the tokens agree with that."""
        feed, now = self._feed, self._feed.router.clock.now()
        has_answer = any(feed.positions.is_current(group, now) for group in watchers[0].groups)
        return feed.catalog_changes > 0 or not has_answer or not all(map(self._fits_token, watchers))

    def _fits_token(self, watcher: Watcher) -> bool:
        return watcher.unresolved is None or fits_token(watcher.selection, watcher.unresolved.token, self._topology())

    def _bind(self, watcher: Watcher, declared: tuple[int, IndexDefinition] | None) -> None:
        assert watcher.unresolved is not None, "a watcher is bound once"
        if declared is not None:
            (index_id, definition), selection = declared, watcher.selection
            given = watcher.unresolved
            stored = tuple(
                equal_values(selection.value, definition, self._limits, infers=given.infer_types, floats=given.floats)
            )
            watcher.selection = selection._replace(index_id=index_id, stored=stored, stored_name=definition.stored_name)
        if not self._fits_token(watcher):
            raise foreign_token()
        watcher.unresolved = None


def by_index(watchers: Iterable[Watcher]) -> dict[str, list[Watcher]]:
    named: dict[str, list[Watcher]] = {}
    for watcher in watchers:
        if watcher.selection.match == "index":
            named.setdefault(watcher.selection.index_name, []).append(watcher)
    return named


def index_changed(watcher: Watcher) -> RingholdError:
    name = watcher.selection.index_name
    change = "was dropped or rebuilt" if watcher.selection.index_id else "was declared"
    message = f"the watch has ended, because index {format_key(name.encode())} {change}"
    return error_for(Reason.INDEX_NOT_READY, message, {"index": name})
