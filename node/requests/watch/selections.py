"""What each watch selects, its tokens, and the index that finds the watches of a change."""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain
from typing import Literal, NamedTuple

from ringhold.api.errors import InvalidRequest, Reason
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.language.indexes.index_definitions import FIELDS_MAX
from ringhold.core.language.indexes.index_values import COMPOUND, FIELD_END
from ringhold.core.wire.page_token import query_checksum
from ringhold.core.wire.watch_token import decode_watch_token, token_bytes
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import Topology, group_of_partition, partition_of_group

from ...state.statemachine.history import StoredChange

INDEXED_PREFIX_BYTES_MAX = 64
"""Longer prefixes are indexed by their beginning. It limits the lookups for one change (P8)."""


class WatchSelection(NamedTuple):
    """A key, a prefix, or a value in an `index`.

    For a declared index it has its id, its stored name, and the `stored` values that the value stands for. Those of a
    compound index may have only leading fields.
    """

    match: Literal["key", "prefix", "index"]
    value: bytes
    index_name: str = ""
    index_id: int = 0
    stored: tuple[bytes, ...] = ()
    stored_name: str = ""

    def includes(self, change: StoredChange) -> bool:
        if self.index_id:
            return any(
                value.startswith(self.stored) if value.startswith(COMPOUND) else value in self.stored
                for name, value in change.derived
                if name == self.stored_name
            )
        if self.match == "index":
            return (self.index_name, self.value) in entries_of(change)
        return change.key == self.value if self.match == "key" else change.key.startswith(self.value)

    def checksum(self, cluster_id: str) -> bytes:
        """Identifies the selection in a token. It has the cluster id, as a recovery changes what revisions mean."""
        values = (b"%d" % self.index_id, b"declared", *self.stored) if self.index_id else (self.value, b"")
        return query_checksum(self.index_name, f"{self.match} {cluster_id}", values, descending=False)

    def accepts(self, checksum: bytes, cluster_id: str) -> bool:
        """Whether a token with this checksum continues a watch of the selection."""
        is_of_stream = not self.index_id and checksum == ANY_SELECTION.checksum(cluster_id)
        return is_of_stream or checksum == self.checksum(cluster_id)

    def as_request(self) -> kv_pb2.WatchRequest:
        if self.match == "index":
            return kv_pb2.WatchRequest(index=kv_pb2.IndexEntry(name=self.index_name, value=self.value))
        return kv_pb2.WatchRequest(key=self.value) if self.match == "key" else kv_pb2.WatchRequest(prefix=self.value)


ANY_SELECTION = WatchSelection("key", b"")
"""The selection in the token of a whole stream. It can't be a watch's, because no key is empty."""


def entries_of(change: StoredChange) -> list[tuple[str, bytes]]:
    """The index entries of a record after the change and before it."""
    explicit = [entry for record in (change.record, change.previous) if record for entry in record.indexes]
    return [*explicit, *change.derived]


@dataclass(slots=True, eq=False)
class Watcher:
    """One watch. `positions` has the last revision that it has passed, for groups where that is not the tail's.

    Only `Positions` changes them. The feed calls `enqueue` to tell the watcher's stream that it has something to do.
    A watch of an index keeps its request as `unresolved`, until it is known whether the index is declared.
    """

    watch_id: int
    selection: WatchSelection
    with_previous: bool
    groups: Sequence[int]
    positions: dict[int, int]
    enqueue: Callable[["Watcher"], None]
    unresolved: kv_pb2.WatchRequest | None = None


def new_watcher(
    request: kv_pb2.WatchRequest, limits: Limits, topology: Topology, enqueue: Callable[[Watcher], None]
) -> Watcher:
    """The watcher of a request, at the positions of its token if it has one. Raises InvalidRequest."""
    groups = range(group_of_partition(0), group_of_partition(topology.partitions))
    match request.WhichOneof("match"):
        case "key":
            limits.check_key(request.key)
            selection = WatchSelection("key", request.key)
            groups = groups[partition_of(request.key, topology.partitions) :][:1]
        case "prefix":
            if request.prefix:
                limits.check_key(request.prefix)
            selection = WatchSelection("prefix", request.prefix)
        case "index":
            limits.check_indexes([(request.index.name, request.index.value)])
            if len(request.floats) > FIELDS_MAX:
                raise InvalidRequest(Reason.QUERY_INVALID, f"the value of a watch has at most {FIELDS_MAX} floats")
            selection = WatchSelection("index", request.index.value, request.index.name)
        case _:
            raise InvalidRequest(Reason.QUERY_INVALID, "the watch has no key, prefix or index entry")
    positions = positions_in(request.token, groups, topology) if request.token else {}
    watcher = Watcher(request.watch_id, selection, request.with_previous, groups, positions, enqueue)
    if selection.match == "index":
        watcher.unresolved = request
    elif not fits_token(selection, request.token, topology):
        raise foreign_token()
    return watcher


def fits_token(selection: WatchSelection, token: bytes, topology: Topology) -> bool:
    """Whether a token, which must have passed `positions_in`, continues this selection. True without a token."""
    return not token or selection.accepts(decode_watch_token(token).selection, topology.cluster_id)


def positions_in(token: bytes, groups: Sequence[int], topology: Topology) -> dict[int, int]:
    """The revisions of a token for the groups of a watch. Raises InvalidRequest."""
    if len(token) <= token_bytes(topology.partitions):
        revisions = decode_watch_token(token).revisions
        if all(partition_of_group(group) in revisions for group in groups):
            return {group: revisions[partition_of_group(group)] for group in groups}
    raise foreign_token()


def foreign_token() -> InvalidRequest:
    message = (
        "the token belongs to another key, prefix, index entry or cluster, or its index was created, rebuilt or dropped"
    )
    return InvalidRequest(Reason.BAD_WATCH_TOKEN, message)


class WatcherIndex:
    """The watchers of a gateway, by what they select."""

    def __init__(self) -> None:
        self._watchers: dict[tuple[str, bytes, str], dict[Watcher, None]] = {}
        self._prefix_sizes: Counter[int] = Counter()

    def __iter__(self) -> Iterator[Watcher]:
        return iter(dict.fromkeys(chain.from_iterable(self._watchers.values())))

    def add(self, watcher: Watcher) -> None:
        for match, value, name in indexed_as(watcher.selection):
            self._watchers.setdefault((match, value, name), {})[watcher] = None
            if match == "prefix":
                self._prefix_sizes[len(value)] += 1

    def remove(self, watcher: Watcher) -> None:
        for indexed in indexed_as(watcher.selection):
            del self._watchers[indexed][watcher]
            if not self._watchers[indexed]:
                del self._watchers[indexed]
            if watcher.selection.match == "prefix":
                self._prefix_sizes -= Counter([len(indexed[1])])

    def selecting(self, after: int, changes: Sequence[StoredChange]) -> list[tuple[Watcher, int]]:
        """The watchers that may select one of the changes after a revision, each with the revision before its first."""
        positions: dict[tuple[str, bytes, str], int] = {}
        for position, change in enumerate(changes, after):
            positions.setdefault(("key", change.key, ""), position)
            for size in self._prefix_sizes:
                positions.setdefault(("prefix", change.key[:size], ""), position)
            for name, value in entries_of(change):
                positions.setdefault(("index", first_field(value), name), position)
        # By ascending revision, so the first one counts for a watcher that is indexed twice.
        return [(each, at) for selection, at in positions.items() for each in self._watchers.get(selection, ())]


def indexed_as(selection: WatchSelection) -> list[tuple[str, bytes, str]]:
    if selection.match == "index":
        values = dict.fromkeys(map(first_field, selection.stored or [selection.value]))
        return [("index", value, selection.stored_name or selection.index_name) for value in values]
    size = INDEXED_PREFIX_BYTES_MAX if selection.match == "prefix" else None
    return [(selection.match, selection.value[:size], "")]


def first_field(value: bytes) -> bytes:
    """What all index values have in common that a watch of leading fields selects."""
    return value.partition(FIELD_END)[0] if value.startswith(COMPOUND) else value
