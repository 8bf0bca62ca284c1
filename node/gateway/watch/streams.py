"""Serves streams of watches. See docs/decisions/0050-watchers-read-a-replicated-history.md.

A position only advances over changes that were returned or are not selected, and the changes of a group are read
without gaps. So a watch gets each change once and in order, and its token continues it at any gateway. Changes are read
when the stream is asked for its next response, so a slow reader has no queue.
"""

import asyncio
import random
from collections import Counter, deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import islice
from math import ceil
from typing import TypeAlias, cast

from ....api.errors import Compacted, InvalidRequest, Overloaded, Reason, RingholdError, Unavailable
from ....api.limits import KIB, MIB, Limits
from ....api.proto.ringhold.v1 import kv_pb2
from ....api.status import to_operation_error
from ....api.watch_token import WatchToken, decode_watch_token, token_bytes
from ....ring.hashing import partition_of
from ....ring.topology import Topology, group_of_partition, partition_of_group
from ...runtime.clock import Clock
from ...runtime.event_loop import next_slice
from ...statemachine.history import StoredChange
from ..gathering import GatheringRoom
from ..records import fill_record, incomplete_error
from ..routing.retries import isolated_error
from .change_feed import UNANSWERED_S_MAX, ChangeFeed, GroupChanges
from .selections import Selection, Watcher, selection_of

PROGRESS_INTERVAL_S = 0.9
"""Clients are promised a token in every second."""

PAGE_BYTES_MAX = 512 * KIB
"""A response ends with the change that reaches this size. So it examines at most 512 of them (P8)."""

READ_BYTES_EXPECTED = 2 * MIB
"""One change with its previous record. The read of a watcher is counted only when all leaders have answered."""

STARTS_PER_TURN = 128
"""Watches of a stream that begin with one request to each leader."""

PARTITIONS_PER_WATCH = 128
"""A watch of more partitions needs more memory, and counts several times towards `watches_max`."""

ANY_SELECTION = Selection("key", b"")
"""That of the token of a whole stream. No key is empty."""

Hide: TypeAlias = Callable[[kv_pb2.WatchResponse], None]
"""Removes the changes that the reader of a stream may not see."""


class Watches:
    """What the streams of one gateway share."""

    def __init__(
        self, *, feed: ChangeFeed, topology: Callable[[], Topology], limits: Limits, clock: Clock, rng: random.Random
    ) -> None:
        self.feed = feed
        self.topology = topology
        self.limits = limits
        self.clock = clock
        self.rng = rng
        self.room = GatheringRoom(limits.gathered_bytes_max, READ_BYTES_EXPECTED)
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
        """A caller may have as many watches as are still free, which leaves room for others. Raises Overloaded."""
        if self._by_caller[caller] >= self.limits.watches_max - self.count:
            message = f"this node has {self.count} watches, {self._by_caller[caller]} of them for this client"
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
        self.watchers: dict[int, Watcher] = {}
        self.has_work = asyncio.Event()
        self._watches = watches
        self._feed = watches.feed
        self._clock = watches.clock
        self._caller = caller
        self._starting: dict[Watcher, float] = {}
        """Watchers that wait for an answer of their leaders, and since when."""
        self._ready: dict[Watcher, None] = {}
        self._turn: deque[Watcher] = deque()
        """Those that were ready when this turn began. Each gets one response, then new watchers start."""
        self._groups: Counter[int] = Counter()
        self._report_at = self._clock.now() + PROGRESS_INTERVAL_S

    def add(self, request: kv_pb2.WatchRequest) -> None:
        """Begin a watch, in place of one with the same id. Raises InvalidRequest and Overloaded."""
        self.remove(request.watch_id)
        selection, topology = selection_of(request, self._watches.limits), self._watches.topology()
        groups = range(group_of_partition(0), group_of_partition(topology.partitions))
        if request.key:
            groups = groups[partition_of(request.key, topology.partitions) :][:1]
        positions = positions_in(request.token, selection, groups, topology) if request.token else {}
        watcher = Watcher(request.watch_id, selection, request.with_previous, groups, positions, self._enqueue)
        self._watches.admit(self._caller, watcher)
        self.watchers[request.watch_id] = watcher
        self._starting[watcher] = self._clock.now()
        self.has_work.set()

    def remove(self, watch_id: int) -> None:
        """End a watch, if there is one with this id."""
        watcher = self.watchers.pop(watch_id, None)
        if watcher is None:
            return
        self._watches.release(self._caller, watcher)
        self._ready.pop(watcher, None)
        if self._starting.pop(watcher, None) is None:
            self._feed.remove(watcher)
            self._groups.subtract(watcher.groups)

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
        while not self._watches.is_closed:
            response = None
            if self._feed.is_cut_off(self.watchers.values()):
                raise isolated_error("continue at another one from the last token")
            if self._clock.now() >= self._report_at:
                response = self._report_progress(hide)
            elif self._turn:
                await next_slice()
                response = await self._serve(self._turn.popleft(), hide)
            elif self._starting or self._ready:
                await self._start_watchers()
                self._turn, self._ready = deque(self._ready), {}
            else:
                await self._wait()
            if response is not None:
                return response
        raise Unavailable(Reason.DRAINING, "this node is stopping; continue at another one from the last token")

    def _enqueue(self, watcher: Watcher) -> None:
        self._ready[watcher] = None
        self.has_work.set()

    async def _wait(self) -> None:
        self.has_work.clear()
        timer = asyncio.get_running_loop().call_later(self._report_at - self._clock.now() + 0.001, self.has_work.set)
        try:
            await self.has_work.wait()
        finally:
            timer.cancel()

    def _report_progress(self, hide: Hide | None) -> kv_pb2.WatchResponse | None:
        """One token for all watchers at the end of their tails. Others get their own, and so does a single watcher."""
        self._report_at = self._clock.now() + PROGRESS_INTERVAL_S
        groups = [group for group, watchers in self._groups.items() if watchers]
        if silent := [group for group in groups if not self._feed.is_current(group)]:
            raise incomplete_error(sorted(silent))
        is_single = len(self.watchers) == 1
        excluded = [each for each in self.watchers.values() if each.positions or each.is_report_due or is_single]
        if hide is not None:  # all of them, whether or not a hidden change has left them behind
            indexed = [each for each in self.watchers.values() if each.selection.match == "index"]
            excluded = [each for each in excluded if each.selection.match != "index"] + indexed
            for watcher in indexed:
                self._ready.pop(watcher, None)
        for watcher in excluded:
            if watcher not in self._starting:
                watcher.is_report_due = True
                self._ready[watcher] = None
        if is_single:
            return None
        progress = kv_pb2.WatchProgress(
            token=self._token(ANY_SELECTION, groups, {}), excluded_watch_ids=[each.watch_id for each in excluded]
        )
        return kv_pb2.WatchResponse(progress=progress)

    async def _start_watchers(self) -> None:
        """A watch without a token begins at revisions that the leaders have named after its request had arrived."""
        watchers = list(islice(self._starting, STARTS_PER_TURN))
        if not watchers:
            return
        await next_slice()
        revisions = await self._feed.follow(self._unknown_groups(watchers))
        watchers = [each for each in watchers if each in self._starting]
        for watcher in watchers:
            watcher.positions = {
                **{group: revisions[group] for group in watcher.groups if group in revisions},
                **watcher.positions,
            }
        unknown = set(self._unknown_groups(watchers))
        for watcher in watchers:
            added_at = self._starting[watcher]
            if unknown.isdisjoint(watcher.groups):
                del self._starting[watcher]
                self._feed.add(watcher)
                self._groups.update(watcher.groups)
                self._ready[watcher] = None
            elif self._clock.now() - added_at > UNANSWERED_S_MAX:
                raise incomplete_error(sorted(unknown))
            else:
                self._starting[watcher] = self._starting.pop(watcher)  # after the others

    def _unknown_groups(self, watchers: Sequence[Watcher]) -> list[int]:
        """The groups in which one of the watchers has no position, or that the feed does not follow."""
        groups = {group for watcher in watchers for group in watcher.groups}
        unplaced = {group for watcher in watchers for group in watcher.groups if group not in watcher.positions}
        return sorted(group for group in groups if group in unplaced or not self._feed.is_current(group))

    async def _serve(self, watcher: Watcher, hide: Hide | None) -> kv_pb2.WatchResponse | None:
        """Read the next page of a watcher. None if it has nothing to report."""
        if not self._is_running(watcher):
            return None
        tails, positions = self._feed.tails, watcher.positions
        uncached = [group for group, position in positions.items() if position < tails[group].start]
        self._watches.rng.shuffle(uncached)  # the first ones may fill the reply
        answers = await self._read_from_leaders(uncached, positions) if uncached else {}
        if not self._is_running(watcher):
            return None
        if error := compacted_error(answers, positions):
            return self.refuse(watcher.watch_id, error)
        response, room = kv_pb2.WatchResponse(watch_id=watcher.watch_id), PAGE_BYTES_MAX
        for group in list(positions):
            position, tail, passed = positions[group], tails[group], 0
            if room > 0:
                changes = answers[group].changes if group in answers else tail.changes_after(position)
                passed, room = add_changes(response, watcher, group, changes, room)
                del positions[group]  # if it stays behind, the other groups come first in the next page
            if position + passed != tail.revision:
                positions[group] = position + passed
        if room < PAGE_BYTES_MAX and any(position < tails[group].revision for group, position in positions.items()):
            self._ready[watcher] = None
        if hide is not None and response.changes:
            hide(response)
        if not response.changes and not watcher.is_report_due:
            return None
        watcher.is_report_due = False
        response.token = self._token(watcher.selection, watcher.groups, positions)
        return response

    async def _read_from_leaders(self, groups: Sequence[int], after: Mapping[int, int]) -> dict[int, GroupChanges]:
        """Returns nothing if there is no room. The watcher then tries again with its next report of progress."""
        try:
            async with self._watches.room.enter() as gathering:
                answers = await self._feed.read(groups, after)
                gathering.add(sum([change.size for answer in answers.values() for change in answer.changes]))
                return answers
        except Overloaded:
            return {}

    def _is_running(self, watcher: Watcher) -> bool:
        return self.watchers.get(watcher.watch_id) is watcher

    def _token(self, selection: Selection, groups: Iterable[int], positions: Mapping[int, int]) -> bytes:
        tails = self._feed.tails
        revisions = {partition_of_group(group): positions.get(group, tails[group].revision) for group in groups}
        return WatchToken(selection.checksum(self._watches.topology().cluster_id), revisions).encode()


def weight_of(watcher: Watcher) -> int:
    return ceil(len(watcher.groups) / PARTITIONS_PER_WATCH)


def add_changes(
    response: kv_pb2.WatchResponse, watcher: Watcher, group: int, changes: Sequence[StoredChange], room: int
) -> tuple[int, int]:
    """Pass the changes after the watcher's position until `room` bytes are used. Returns their number and the rest."""
    partition, passed = partition_of_group(group), 0
    for version, change in enumerate(changes, watcher.positions[group] + 1):
        if room <= 0:
            break
        passed, room = passed + 1, room - change.size
        if watcher.selection.includes(change):
            kind = cast("kv_pb2.ChangeKind", change.kind)
            added = response.changes.add(kind=kind, key=change.key, partition=partition, version=version)
            if change.record:
                fill_record(added.record, change.key, change.record)
            if change.previous and watcher.with_previous:
                fill_record(added.previous, change.key, change.previous)
    return passed, room


def compacted_error(answers: Mapping[int, GroupChanges], positions: Mapping[int, int]) -> Compacted | None:
    """The error if a leader no longer has the change after a position."""
    for group, answer in answers.items():
        if answer.compacted > positions[group]:
            partition, oldest = partition_of_group(group), answer.compacted + 1
            return Compacted(
                Reason.COMPACTED,
                f"the watch needs version {positions[group] + 1} of partition {partition}, whose history begins at "
                f"{oldest}: start a new watch, then read the records again",
                {"partition": str(partition), "oldest_version": str(oldest)},
            )
    return None


def positions_in(token: bytes, selection: Selection, groups: Sequence[int], topology: Topology) -> dict[int, int]:
    """The revisions of a token for the groups of a watch. Raises InvalidRequest."""
    if len(token) <= token_bytes(topology.partitions):
        checksum, revisions = decode_watch_token(token)
        is_valid = any(checksum == each.checksum(topology.cluster_id) for each in (selection, ANY_SELECTION))
        if is_valid and all(partition_of_group(group) in revisions for group in groups):
            return {group: revisions[partition_of_group(group)] for group in groups}
    raise InvalidRequest(Reason.BAD_WATCH_TOKEN, "the token belongs to another key, prefix, index entry or cluster")
