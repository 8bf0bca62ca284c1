"""Answers GetChanges: the selected changes after a token. Nodes keep no state of a watcher between two calls.

The token has a revision for each partition. It only advances over changes that were returned or are not selected, and
the changes of a partition are read without gaps. So a watcher gets each change once and in order, from any gateway.
"""

import asyncio
import random
from bisect import bisect_left
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple, cast

from ...api.errors import Compacted, InvalidRequest
from ...api.limits import KIB, Limits
from ...api.proto.ringhold.v1 import kv_pb2
from ...api.watch_token import WatchToken, decode_watch_token, token_bytes
from ...ring.hashing import partition_of
from ...ring.topology import Topology, group_of_partition, partition_of_group
from ..runtime.clock import Clock
from ..statemachine.history import StoredChange
from ..storage.keyspace import Bounds, keys_with_prefix
from .change_feed import ChangeFeed, NewChanges, Tail
from .index_query import fill_record, groups_of, incomplete_error
from .page_token import query_checksum

WAIT_MS_DEFAULT = 1_000

UNANSWERED_S_MAX = 3.0
"""If the leader of a partition has not answered for longer, watchers get an error instead of silence (P5)."""

PAGE_BYTES_MAX = 512 * KIB
"""A page ends with the change that reaches this size. So it examines at most 512 of them (P8)."""


class Selection(NamedTuple):
    """The keys that a watcher selects, and the index entry that they must have, if any."""

    keys: Bounds
    entry: tuple[str, bytes] | None = None

    def includes(self, change: StoredChange) -> bool:
        if self.entry is not None:
            return any(record and self.entry in record.indexes for record in (change.record, change.previous))
        return self._has_key(change.key)

    def includes_any(self, news: NewChanges) -> bool:
        if self.entry is not None:
            return self.entry in news.entries
        first = bisect_left(news.keys, self.keys.start)
        return first < len(news.keys) and self._has_key(news.keys[first])

    def _has_key(self, key: bytes) -> bool:
        return self.keys.start <= key and (not self.keys.end or key < self.keys.end)

    def checksum(self, cluster_id: str) -> bytes:
        """Revisions of another cluster, such as the one before a recovery, mean other changes."""
        name, value = self.entry or ("", b"")
        return query_checksum(name, cluster_id, self.keys, Bounds(value, b""), descending=False)


class ChangePage:
    """The response to one call so far. `positions` has the last revision that it has passed, by group."""

    def __init__(self, *, request: kv_pb2.GetChangesRequest, selection: Selection, positions: dict[int, int]) -> None:
        self.positions = positions
        self.response = kv_pb2.GetChangesResponse()
        self.has_news = asyncio.Event()
        self._with_previous = request.with_previous
        self._selection = selection
        self._size = 0

    @property
    def is_full(self) -> bool:
        return self._size >= PAGE_BYTES_MAX

    def add(self, group: int, changes: Sequence[StoredChange]) -> None:
        """Pass the changes that follow the position, as far as there is room."""
        partition = partition_of_group(group)
        for change in changes:
            if self.is_full:
                return
            self._size += change.size
            self.positions[group] = version = self.positions[group] + 1
            if self._selection.includes(change):
                kind = cast("kv_pb2.ChangeKind", change.kind)
                added = self.response.changes.add(kind=kind, key=change.key, partition=partition, version=version)
                if change.record:
                    fill_record(added.record, change.key, change.record)
                if change.previous and self._with_previous:
                    fill_record(added.previous, change.key, change.previous)

    def notice(self, news: NewChanges) -> None:
        """Pass changes that are not selected without waking the call."""
        position = self.positions[news.group]
        if position < news.after or self._selection.includes_any(news):
            self.has_news.set()
        else:
            self.positions[news.group] = max(position, news.revision)


class Watches:
    """Serves the watchers of one gateway."""

    def __init__(
        self, *, feed: ChangeFeed, topology: Callable[[], Topology], limits: Limits, clock: Clock, rng: random.Random
    ) -> None:
        self._feed = feed
        self._topology = topology
        self._limits = limits
        self._clock = clock
        self._rng = rng
        self._waiting: dict[ChangePage, None] = {}
        self._is_closed = False

    @property
    def waiting(self) -> int:
        """The number of calls that wait for a change."""
        return len(self._waiting)

    def close(self) -> None:
        """Answer all calls without waiting, because the node is stopping."""
        self._is_closed = True
        for page in self._waiting:
            page.has_news.set()

    async def get_changes(self, request: kv_pb2.GetChangesRequest, deadline: float) -> kv_pb2.GetChangesResponse:
        """Raises Compacted, Incomplete, InvalidRequest."""
        selection, topology = selection_of(request, self._limits), self._topology()
        checksum = selection.checksum(topology.cluster_id)
        groups = (
            [group_of_partition(partition_of(request.key, topology.partitions))] if request.key else groups_of(topology)
        )
        if request.token:
            page = ChangePage(
                request=request, selection=selection, positions=positions_in(request.token, checksum, groups)
            )
            wait_ms, now = request.wait_ms if request.HasField("wait_ms") else WAIT_MS_DEFAULT, self._clock.now()
            await self._fill(page, groups, now + min(wait_ms / 1000, (deadline - now) / 2), deadline)
        else:
            present = await self._feed.read(groups, {}, deadline)
            positions = {group: present[group].revision for group in groups}
            page = ChangePage(request=request, selection=selection, positions=positions)
        revisions = {partition_of_group(group): revision for group, revision in page.positions.items()}
        page.response.token = WatchToken(checksum, revisions).encode()
        return page.response

    async def _fill(self, page: ChangePage, groups: Sequence[int], wait_until: float, deadline: float) -> None:
        while True:
            tails = await self._feed.tails(groups, deadline)
            oldest = self._clock.now() - UNANSWERED_S_MAX
            if silent := [group for group, tail in tails.items() if tail.answered_at < oldest]:
                raise incomplete_error(silent)
            behind = [group for group, tail in tails.items() if page.positions[group] < tail.revision]
            self._rng.shuffle(behind)  # the first ones may fill the page
            cached = {group: tails[group].changes_after(page.positions[group]) for group in behind}
            if uncached := [group for group, changes in cached.items() if changes is None]:
                cached |= await self._read_from_leaders(uncached, page.positions, deadline)
            for group, changes in cached.items():
                page.add(group, changes or ())
            wait_s = wait_until - self._clock.now()
            if page.response.changes or page.is_full or uncached or wait_s <= 0 or self._is_closed:
                return
            await self._wait(page, tails, wait_s)

    async def _read_from_leaders(
        self, groups: Sequence[int], positions: Mapping[int, int], deadline: float
    ) -> dict[int, Sequence[StoredChange]]:
        answers = await self._feed.read(groups, positions, deadline)
        for group, answer in answers.items():
            if answer.compacted > positions[group]:
                partition, oldest = partition_of_group(group), answer.compacted + 1
                raise Compacted(
                    "COMPACTED",
                    f"the watch needs version {positions[group] + 1} of partition {partition}, whose history begins at "
                    f"{oldest}: start a new watch, then read the records again",
                    {"partition": str(partition), "oldest_version": str(oldest)},
                )
        return {group: answer.changes for group, answer in answers.items()}

    async def _wait(self, page: ChangePage, tails: Mapping[int, Tail], seconds: float) -> None:
        page.has_news.clear()
        listener = page.notice
        self._waiting[page] = None
        for tail in tails.values():
            tail.listeners[listener] = None
        timer = asyncio.get_running_loop().call_later(max(seconds, 0.001), page.has_news.set)
        try:
            await page.has_news.wait()
        finally:
            timer.cancel()
            del self._waiting[page]
            for tail in tails.values():
                del tail.listeners[listener]


def selection_of(request: kv_pb2.GetChangesRequest, limits: Limits) -> Selection:
    """Raises InvalidRequest."""
    match request.WhichOneof("match"):
        case "key":
            limits.check_key(request.key)
            return Selection(Bounds(request.key, request.key + b"\x00"))
        case "prefix":
            if request.prefix:
                limits.check_key(request.prefix)
            return Selection(keys_with_prefix(request.prefix))
        case "index":
            entry = request.index.name, request.index.value
            limits.check_indexes([entry])
            return Selection(keys_with_prefix(b""), entry)
    raise InvalidRequest("QUERY_INVALID", "the watch has no key, prefix or index entry")


def positions_in(token: bytes, checksum: bytes, groups: Sequence[int]) -> dict[int, int]:
    """The revisions of a token, by group. Raises InvalidRequest."""
    if len(token) <= token_bytes(len(groups)):
        selection, revisions = decode_watch_token(token)
        positions = {group_of_partition(partition): revision for partition, revision in revisions.items()}
        if selection == checksum and positions.keys() == set(groups):
            return positions
    raise InvalidRequest("BAD_WATCH_TOKEN", "the token belongs to another key, prefix, index entry or cluster")
