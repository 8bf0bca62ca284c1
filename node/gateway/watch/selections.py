"""What a gateway knows of each watch, and the index that finds the watches of a change.

A watcher has a position of its own only in groups where it is not at the end of the feed's tail. So a change costs
nothing for watchers that do not select it, like the synced watchers of etcd.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Literal, NamedTuple

from ....api.errors import InvalidRequest, Reason
from ....api.limits import Limits
from ....api.proto.ringhold.v1 import kv_pb2
from ...statemachine.history import StoredChange
from ...storage.keyspace import Bounds
from ..queries.page_token import query_checksum

INDEXED_PREFIX_BYTES_MAX = 64
"""Longer prefixes are indexed by their beginning. It limits the lookups for one change (P8)."""


class Selection(NamedTuple):
    """A key, a prefix, or a value in an `index`."""

    match: Literal["key", "prefix", "index"]
    value: bytes
    index_name: str = ""

    def includes(self, change: StoredChange) -> bool:
        if self.match == "index":
            return (self.index_name, self.value) in entries_of(change)
        return change.key == self.value if self.match == "key" else change.key.startswith(self.value)

    def checksum(self, cluster_id: str) -> bytes:
        """Revisions of another cluster, such as the one before a recovery, mean other changes."""
        return query_checksum(self.index_name, f"{self.match} {cluster_id}", Bounds(self.value, b""), descending=False)

    def as_request(self) -> kv_pb2.WatchRequest:
        if self.match == "index":
            return kv_pb2.WatchRequest(index=kv_pb2.IndexEntry(name=self.index_name, value=self.value))
        return kv_pb2.WatchRequest(key=self.value) if self.match == "key" else kv_pb2.WatchRequest(prefix=self.value)


def selection_of(request: kv_pb2.WatchRequest, limits: Limits) -> Selection:
    """Raises InvalidRequest."""
    match request.WhichOneof("match"):
        case "key":
            limits.check_key(request.key)
            return Selection("key", request.key)
        case "prefix":
            if request.prefix:
                limits.check_key(request.prefix)
            return Selection("prefix", request.prefix)
        case "index":
            limits.check_indexes([(request.index.name, request.index.value)])
            return Selection("index", request.index.value, request.index.name)
    raise InvalidRequest(Reason.QUERY_INVALID, "the watch has no key, prefix or index entry")


def entries_of(change: StoredChange) -> list[tuple[str, bytes]]:
    """The index entries of a record after the change and before it."""
    return [entry for record in (change.record, change.previous) if record for entry in record.indexes]


@dataclass(slots=True, eq=False)
class Watcher:
    """One watch. `positions` has the last revision that it has passed, for groups where that is not the tail's.

    `enqueue` tells its stream that it has something to do. `is_report_due`: its next response is sent even if it has no
    changes.
    """

    watch_id: int
    selection: Selection
    with_previous: bool
    groups: Sequence[int]
    positions: dict[int, int]
    enqueue: Callable[["Watcher"], None]
    is_report_due: bool = True

    def fall_behind(self, group: int, revision: int) -> None:
        """The tail of a group has moved on, and the watcher must read the changes after `revision`."""
        if group in self.groups:
            self.positions.setdefault(group, revision)
            self.enqueue(self)


class WatcherIndex:
    """The watchers of a gateway, by what they select."""

    def __init__(self) -> None:
        self._watchers: dict[tuple[str, bytes, str], dict[Watcher, None]] = {}
        self._prefix_sizes: Counter[int] = Counter()

    def __iter__(self) -> Iterator[Watcher]:
        return (watcher for watchers in self._watchers.values() for watcher in watchers)

    def add(self, watcher: Watcher) -> None:
        indexed = indexed_as(watcher.selection)
        self._watchers.setdefault(indexed, {})[watcher] = None
        if indexed.match == "prefix":
            self._prefix_sizes[len(indexed.value)] += 1

    def remove(self, watcher: Watcher) -> None:
        indexed = indexed_as(watcher.selection)
        del self._watchers[indexed][watcher]
        if not self._watchers[indexed]:
            del self._watchers[indexed]
        if indexed.match == "prefix":
            self._prefix_sizes -= Counter([len(indexed.value)])

    def notify(self, group: int, after: int, changes: Sequence[StoredChange]) -> int:
        """Leave each watcher before the first of the changes that it may select. Returns the number of these watchers.

        `changes` follow the revision `after`.
        """
        positions: dict[tuple[str, bytes, str], int] = {}
        for position, change in enumerate(changes, after):
            positions.setdefault(("key", change.key, ""), position)
            for size in self._prefix_sizes:
                positions.setdefault(("prefix", change.key[:size], ""), position)
            for name, value in entries_of(change):
                positions.setdefault(("index", value, name), position)
        notified = 0
        for selection, position in positions.items():
            for watcher in self._watchers.get(selection, ()):
                watcher.fall_behind(group, position)
                notified += 1
        return notified


def indexed_as(selection: Selection) -> Selection:
    return Selection("prefix", selection.value[:INDEXED_PREFIX_BYTES_MAX]) if selection.match == "prefix" else selection
