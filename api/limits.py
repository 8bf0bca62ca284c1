"""The limits of requests, and the checks that a node makes before it processes a request."""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from .errors import InvalidRequest, Reason, format_key

KIB = 1024
MIB = 1024 * KIB

COMMAND_NUMBER_BYTES_MAX = 4
"""The suffix that `command_id` in core/wire/commands.py adds to a request_id: a slash and at most three digits."""

TTL_MS_MAX = 100 * 365 * 24 * 3600 * 1000
"""100 years. It is no setting, because all replicas must accept the same commands."""


def limit(default: float) -> Any:
    """A field of Limits. The settings of a node (node/config.py) refuse lower values than 1, or 1 ms."""
    return field(default=default, metadata={"ge": 1 if isinstance(default, int) else 0.001})


@dataclass(frozen=True, slots=True)
class Limits:
    """The largest accepted sizes and counts.

    Raising one of them raises the memory that a request needs, and the time for which a commit blocks its group.
    """

    key_bytes_max: int = limit(4 * KIB)
    """Size of a key."""
    value_bytes_max: int = limit(1 * MIB)
    """Size of a value."""
    index_entries_max: int = limit(32)
    """Explicit index entries of a record."""
    index_name_bytes_max: int = limit(128)
    """Size of the name of an index."""
    index_value_bytes_max: int = limit(1 * KIB)
    """Size of the value of an index entry."""
    request_id_bytes_max: int = limit(64)
    """Size of a request ID."""
    batch_operations_max: int = limit(1_000)
    """Operations in a batch."""
    batch_bytes_max: int = limit(3 * MIB)
    """Size of a batch or a transaction."""
    page_items_max: int = limit(1_000)
    """Matches in a page of an index query, and records in a page of a scan."""
    page_bytes_max: int = limit(3 * MIB)
    """Size of a page of an index query or a scan."""
    page_counted_max: int = limit(50_000)
    """Records that one page of a count covers."""
    page_examined_max: int = limit(10_000)
    """Index entries that a node examines for one page of a query with further conditions."""
    message_bytes_max: int = limit(4 * MIB)
    """Size of a gRPC message, and of the JSON body of a REST request."""
    requests_in_flight_max: int = limit(4_096)
    """Requests that the node processes at a time. More are refused as `OVERLOADED`. If one client uses them up, others
    can exceed the limit by a quarter."""
    requests_waiting_max: int = limit(8_192)
    """Requests that wait on each direct connection while the event loop of the node is busy."""
    unread_answer_bytes_max: int = limit(128 * MIB)
    """Size of all responses that clients have not read yet, and of REST bodies that are still arriving. One client can
    use half of it. If there is no room, a request is refused as `OVERLOADED`."""
    watches_max: int = limit(20_000)
    """Open watches on the node. One client can use half of them. More are refused as `OVERLOADED`."""
    deadline_default_s: float = limit(10.0)
    """Seconds that a request without a deadline may take."""
    deadline_max_s: float = limit(60.0)
    """Seconds that a request may take, whatever its deadline."""
    metadata_bytes_max: int = limit(64 * KIB)
    """Size of the metadata of a gRPC call, and of the headers of a REST request."""
    streams_per_connection_max: int = limit(256)
    """Concurrent gRPC calls of a connection."""
    request_bytes_in_flight_max: int = limit(64 * MIB)
    """Size of the writes, batches and queries that are running or waiting on the node. The same limit applies
    separately to commands that are waiting to commit. More are refused as `OVERLOADED`."""
    gathered_bytes_max: int = limit(64 * MIB)
    """Size of the records that the node has read for responses that are still incomplete: for pages, for batches, and
    for watchers that are behind. Further requests wait for a second, and are then refused as `OVERLOADED`."""
    sort_examined_max: int = limit(20_000)
    """Records that all nodes together examine to sort a query without an index. A larger sort is refused."""

    def check_key(self, key: bytes) -> None:
        if not key:
            raise InvalidRequest(Reason.KEY_EMPTY, "the key is empty")
        if len(key) > self.key_bytes_max:
            error = too_large(Reason.KEY_TOO_LARGE, "the key", len(key), self.key_bytes_max)
            name_key(error, key)
            raise error

    def check_value(self, value: bytes) -> None:
        if len(value) > self.value_bytes_max:
            raise too_large(Reason.VALUE_TOO_LARGE, "the value", len(value), self.value_bytes_max)

    def check_request_id(self, request_id: bytes) -> None:
        if len(request_id) > self.request_id_bytes_max:
            raise too_large(Reason.REQUEST_ID_TOO_LARGE, "the request_id", len(request_id), self.request_id_bytes_max)

    def check_batch_length(self, operations: int) -> None:
        if operations > self.batch_operations_max:
            raise InvalidRequest(
                Reason.BATCH_TOO_LARGE,
                f"a batch has at most {self.batch_operations_max} operations, this one has {operations}",
                {"count": str(operations), "limit": str(self.batch_operations_max)},
            )

    def check_resolvable(self, request_id: bytes, anchor: int) -> None:
        """Checks the request_id and anchor of a Resolve. The id may have the suffix of a command."""
        if not request_id:
            raise InvalidRequest(Reason.REQUEST_ID_EMPTY, "the request_id of the mutation to resolve is missing")
        limit = self.request_id_bytes_max + COMMAND_NUMBER_BYTES_MAX
        if len(request_id) > limit:
            raise too_large(Reason.REQUEST_ID_TOO_LARGE, "the request_id", len(request_id), limit)
        if not anchor:
            raise InvalidRequest(Reason.ANCHOR_INVALID, "the anchor of the mutation to resolve is missing")

    def check_index_name(self, name: str) -> None:
        size = len(name.encode())
        if not 0 < size <= self.index_name_bytes_max:
            raise InvalidRequest(
                Reason.INDEX_NAME_INVALID,
                f"an index name has 1 to {self.index_name_bytes_max} bytes, this one has {size}",
                {"size": str(size), "limit": str(self.index_name_bytes_max)},
            )

    def check_index_value(self, value: bytes) -> None:
        if len(value) > self.index_value_bytes_max:
            raise too_large(Reason.INDEX_VALUE_TOO_LARGE, "an index value", len(value), self.index_value_bytes_max)

    def check_indexes(self, entries: Iterable[tuple[str, bytes]]) -> None:
        seen: set[tuple[str, bytes]] = set()
        for name, value in entries:
            if len(seen) == self.index_entries_max:
                raise InvalidRequest(
                    Reason.TOO_MANY_INDEX_ENTRIES,
                    f"a record has at most {self.index_entries_max} index entries, this one has more",
                    {"limit": str(self.index_entries_max)},
                )
            self.check_index_name(name)
            self.check_index_value(value)
            if (name, value) in seen:
                raise InvalidRequest(Reason.DUPLICATE_INDEX_ENTRY, f"the index entry {name}={value!r} is given twice")
            seen.add((name, value))


def too_large(reason: Reason, what: str, size: int, limit: int) -> InvalidRequest:
    """The error for an input that exceeds its limit in bytes."""
    message = f"{what} has {size} bytes, at most {limit} are allowed"
    return InvalidRequest(reason, message, {"size": str(size), "limit": str(limit)})


def name_key(error: Exception, key: bytes) -> None:
    """Says in the error of an operation which one it is, among the others of a batch or a transaction."""
    place = f"for the key {format_key(key)}"
    if isinstance(error, InvalidRequest):
        error.message = f"{error.message} ({place})"
        error.args = (error.message,)
    else:
        error.add_note(place)
