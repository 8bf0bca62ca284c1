"""The encoding of stored keys, and the bounds of index queries and scans.

Stored keys sort like the tuples that they encode. A group therefore has one range for each kind of row, and an index
can be read in order. See docs/internals/formats.md.

    kind (1 byte) | group (4 bytes, big-endian) | components

The last component is raw. The others are escaped (0x00 becomes 0x00 0xFF) and terminated by 0x00 0x01, which sorts
before every possible continuation. Numbers have 8 bytes, big-endian.

    kind       components                            value
    NODE       name, without a group                 see node/state/own_records/
    STATE                                            GroupState; the messages are those of records.proto
    VOTE                                             HardState
               "log"                                 LogSummary
    LOG        index                                 LogEntry
    ROW        key                                   row (statemachine/encoding.py)
    INDEX      name, value, key                      empty
    DEDUPE     anchor minute, request id             owner if any, and outcome (statemachine/dedupe.py)
               2^63 + anchor minute, owner, id       the same, if another user has taken the first key
               2^64 - 1, user                        number and size of the user's outcomes
    EXPIRY     log time in ms, key                   empty
    REPLICA                                          ReplicaRecord
    HISTORY    revision                              change (statemachine/history.py)
    CATALOG                                          GroupCatalog
    PRESERVED  index of the marker, key              the row in a snapshot, or empty if there was none
               2^63 + that index, interval, key      the row in a journal, or empty if it is deleted
    PREPARED   id of the part                        PreparedPart
    DECISION   id of the attempt                     Decision
    CLAIM      name and value, both escaped          Claim
    POSTPONED  key                                   the entries that the index still has (statemachine/index_rows.py)

For example, the index entry city = Paris of the key user:1 in group 7 is:

    06  00 00 00 07  63 69 74 79 00 01  50 61 72 69 73 00 01  75 73 65 72 3a 31

A *pair* is the part of an index key after its prefix: the escaped value and the raw key. For a scan it is the raw key.
"""

import re
from collections.abc import Iterable
from enum import IntEnum
from functools import lru_cache
from typing import NamedTuple

from ringhold.core.language.indexes.index_values import COMPOUND
from ringhold.core.language.keys import prefix_end


class Kind(IntEnum):
    """The first byte of a stored key. The values are stored on disk: never reuse one."""

    NODE = 0x01
    STATE = 0x02
    VOTE = 0x03
    LOG = 0x04
    ROW = 0x05
    INDEX = 0x06
    DEDUPE = 0x07
    EXPIRY = 0x08
    REPLICA = 0x09
    HISTORY = 0x0A
    CATALOG = 0x0B
    PRESERVED = 0x0C
    PREPARED = 0x0D
    DECISION = 0x0E
    CLAIM = 0x0F
    POSTPONED = 0x10

    @property
    def bounds(self) -> "Bounds":
        """The range that contains the keys of this kind in all groups."""
        return Bounds(bytes([self]), bytes([self + 1]))


GROUP_KINDS = tuple(kind for kind in Kind if kind is not Kind.NODE)
"""The kinds of rows that belong to a group, in contrast to the node's own records."""

PREFIX_BYTES = 5
END = b"\x00\x01"
AFTER_END = b"\x00\x02"

GROUP_SETS_CACHED_MAX = 64
"""Most queries of a node are for the same groups: those that it leads."""

_ESCAPED_FIELD = re.compile(rb"\x00\xff\x00\xff|(?:[^\x00]++|\x00\xff\xff)*+\x00\xff\x01")
"""A field of a compound value (core/language/indexes/index_values.py) within a pair: null, or any other."""

ESCAPED_FIELD_END = b"\x00\xff\x01"
ESCAPED_NULL = b"\x00\xff\x00\xff"
_ENDED_NULL = ESCAPED_NULL + ESCAPED_FIELD_END

_NODE = bytes([Kind.NODE])
_STATE, _VOTE, _LOG, _ROW, _INDEX, _DEDUPE, _EXPIRY, _REPLICA, _HISTORY, _CATALOG, _PRESERVED = (
    kind << 32 for kind in GROUP_KINDS if kind <= Kind.PRESERVED
)


class Bounds(NamedTuple):
    """start <= key < end. For pairs, an empty `end` means up to the end of the index, or up to the last record."""

    start: bytes
    end: bytes

    def includes(self, other: "Bounds") -> bool:
        """Whether everything within `other` is within these bounds, too. Both may have an open end."""
        return self.start <= other.start and (not self.end or b"" < other.end <= self.end)


NOTHING = Bounds(b"\x00", b"\x00")


def prefix(kind: Kind, group: int) -> bytes:
    """The prefix of all keys of one kind in a group.

    >>> prefix(Kind.ROW, 7).hex(" ")
    '05 00 00 00 07'
    """
    return (kind << 32 | group).to_bytes(5, "big")


def kind_range(kind: Kind, group: int) -> Bounds:
    """The range that contains exactly the keys of one kind in a group."""
    start = kind << 32 | group
    return Bounds(start.to_bytes(5, "big"), (start + 1).to_bytes(5, "big"))


def node_key(name: str) -> bytes:
    """The key of a record of the node itself, which belongs to no group."""
    return _NODE + name.encode()


SWEEP_KEY = node_key("scrub-sweep")
"""The background scrub's sums of one replica. Whatever replaces rows outside of the write loop must delete it."""


def state_key(group: int) -> bytes:
    return (_STATE | group).to_bytes(5, "big")


def vote_key(group: int) -> bytes:
    return (_VOTE | group).to_bytes(5, "big")


def log_summary_key(group: int) -> bytes:
    """A key beside the vote, where every release deletes it with the replica, and none takes it for an entry."""
    return vote_key(group) + b"log"


def replica_key(group: int) -> bytes:
    return (_REPLICA | group).to_bytes(5, "big")


def catalog_key(group: int) -> bytes:
    return (_CATALOG | group).to_bytes(5, "big")


def log_key(group: int, index: int) -> bytes:
    return (_LOG | group).to_bytes(5, "big") + index.to_bytes(8, "big")


def log_range(group: int, first: int, last: int) -> Bounds:
    """The log records with first <= index <= last."""
    return Bounds(log_key(group, first), log_key(group, last) + b"\x00")


def row_key(group: int, key: bytes) -> bytes:
    return (_ROW | group).to_bytes(5, "big") + key


def index_prefix(group: int, name: str) -> bytes:
    """The prefix of all keys of one index in a group. A pair follows it."""
    return (_INDEX | group).to_bytes(5, "big") + escape(name.encode())


def index_key(group: int, name: str, value: bytes, key: bytes) -> bytes:
    return index_prefix(group, name) + make_pair(value, key)


def dedupe_key(group: int, anchor_minute: int, request_id: bytes) -> bytes:
    return (_DEDUPE | group).to_bytes(5, "big") + anchor_minute.to_bytes(8, "big") + request_id


def expiry_key(group: int, expiry_ms: int, key: bytes) -> bytes:
    return (_EXPIRY | group).to_bytes(5, "big") + expiry_ms.to_bytes(8, "big") + key


def history_key(group: int, revision: int) -> bytes:
    return (_HISTORY | group).to_bytes(5, "big") + revision.to_bytes(8, "big")


def preserved_key(group: int, marker: int, key: bytes) -> bytes:
    """The key of a row as it was in the consistent snapshot whose marker has this index."""
    return (_PRESERVED | group).to_bytes(5, "big") + marker.to_bytes(8, "big") + key


def split_expiry_key(stored: bytes) -> tuple[int, bytes]:
    """(log time of the expiry, key)."""
    return int.from_bytes(stored[5:13], "big"), stored[13:]


def group_of(stored: bytes) -> int:
    return int.from_bytes(stored[1:5], "big")


def belongs_to_group(stored: bytes, group: int) -> bool:
    return stored[0] != Kind.NODE and group_of(stored) == group


def split_log_key(stored: bytes) -> tuple[int, int]:
    """(group, index)."""
    return group_of(stored), int.from_bytes(stored[5:], "big")


def split_row_key(stored: bytes) -> tuple[int, bytes]:
    """(group, key)."""
    return group_of(stored), stored[5:]


def split_index_key(stored: bytes) -> tuple[int, str, bytes, bytes]:
    """(group, name, value, key)."""
    name, rest = split_component(stored[5:])
    value, key = split_component(rest)
    return group_of(stored), name.decode(), value, key


def escape(component: bytes) -> bytes:
    r"""Escape a component that is followed by others, and append the terminator.

    >>> escape(b"a\x00b")
    b'a\x00\xffb\x00\x01'
    """
    return component.replace(b"\x00", b"\x00\xff") + END


def split_component(encoded: bytes) -> tuple[bytes, bytes]:
    """Split off the first, escaped component. Raises ValueError if it has no terminator.

    In an escaped component each 0x00 is followed by 0xFF, so the first 0x00 0x01 is the terminator.
    """
    escaped, end, rest = encoded.partition(END)
    if not end:
        raise ValueError("a key component without an end")
    return escaped.replace(b"\x00\xff", b"\x00"), rest


def make_pair(value: bytes, key: bytes) -> bytes:
    r"""The pair of an index entry. Pairs sort like the tuples (value, key).

    >>> make_pair(b"Paris", b"user:1")
    b'Paris\x00\x01user:1'
    """
    return escape(value) + key


split_pair = split_component
"""(value, key) of a pair. Raises ValueError if it is not one."""


def leading_fields(pair: bytes, count: int) -> bytes:
    r"""The beginning of a pair that has the first fields of its compound value, as far as there are any.

    >>> leading_fields(make_pair(b"\xfdann\x00\x01\x00\x00", b"key"), 1)
    b'\xfdann\x00\xff\x01'
    """
    end = 1
    for _ in range(count):
        if field := _ESCAPED_FIELD.match(pair, end):
            end = field.end()
    return pair[:end]


def fixed_fields(bounds: Bounds, fields: int) -> int:
    """The number of leading fields that all pairs within the bounds have in common."""
    start, end = bounds
    value, has_end, _ = start.partition(END)
    if has_end and b"" < end <= value + AFTER_END:
        return fields
    if fields == 1 or not end or not start.startswith(COMPOUND):
        return 0
    leading = COMPOUND
    for count in range(fields):
        longer = leading_fields(start, count + 1)
        if longer == leading or end > prefix_end(longer):
            return count
        leading = longer
    return fields


def escaped_fields(escaped: bytes) -> list[bytes]:
    r"""The fields of a compound value as a pair has them, without their ends. One further item follows them.

    >>> escaped_fields(escape(b"\xfdann\x00\x01\x00\x00\x00\x01"))[:-1] == [b"ann", ESCAPED_NULL, b""]
    True
    """
    return escaped[1:].replace(ESCAPED_NULL, _ENDED_NULL).split(ESCAPED_FIELD_END)


def equals_bounds(value: bytes) -> Bounds:
    """The pairs whose value is `value`."""
    escaped = value.replace(b"\x00", b"\x00\xff")
    return Bounds(escaped + END, escaped + AFTER_END)


def prefix_bounds(value_prefix: bytes) -> Bounds:
    r"""The bounds of all pairs whose value starts with `value_prefix`; of all pairs if it is empty.

    Exactly these values have an escaped form that starts with the escaped prefix. The end is open if there are no
    larger pairs.

    >>> prefix_bounds(b"a\xff")
    Bounds(start=b'a\xff', end=b'b')
    >>> prefix_bounds(b"\xff")
    Bounds(start=b'\xff', end=b'')
    """
    return keys_with_prefix(value_prefix.replace(b"\x00", b"\x00\xff"))


def range_bounds(start: bytes | None, end: bytes | None) -> Bounds:
    """The bounds of all pairs with start <= value < end; None means unbounded."""
    return Bounds(b"" if start is None else escape(start), b"" if end is None else escape(end))


def keys_with_prefix(key_prefix: bytes) -> Bounds:
    r"""The bounds of a scan of all keys that start with `key_prefix`. The end is open if there are no larger keys.

    >>> keys_with_prefix(b"user:")
    Bounds(start=b'user:', end=b'user;')
    """
    return Bounds(key_prefix, prefix_end(key_prefix))


def keys_between(start: bytes | None, end: bytes | None) -> Bounds:
    """The bounds of a scan of all keys with start <= key < end; None means unbounded. Keys are never empty."""
    return Bounds(start or b"", b"" if end is None else end or b"\x00")


def bounds_after(bounds: Bounds, last: bytes, *, descending: bool) -> Bounds:
    """The rest of `bounds` after the pair `last`."""
    if not descending:
        return Bounds(max(bounds.start, last + b"\x00"), bounds.end)
    return Bounds(bounds.start, min(bounds.end, last) if bounds.end else last)


def bounds_from(bounds: Bounds, first: bytes, *, descending: bool) -> Bounds:
    """The rest of `bounds` from the pair `first` on. All of them if that is empty."""
    if descending and first:
        return bounds_after(bounds, first + b"\x00", descending=True)
    return Bounds(max(bounds.start, first), bounds.end)


def index_range(group: int, name: str, bounds: Bounds) -> Bounds:
    """The range of stored keys of an index in a group whose pairs are within `bounds`."""
    start = index_prefix(group, name)
    return Bounds(start + bounds.start, start + bounds.end if bounds.end else start[:-2] + AFTER_END)


def entry_range(name: str, bounds: Bounds) -> Bounds:
    """`index_range` without the prefix of a group. That is how rows store their index entries."""
    start, end = index_range(0, name, bounds)
    return Bounds(start[PREFIX_BYTES:], end[PREFIX_BYTES:])


def index_ranges(groups: Iterable[int], name: str, bounds: Bounds) -> list[tuple[bytes, bytes]]:
    """`index_range` for each group."""
    escaped = escape(name.encode())
    start = escaped + bounds.start
    end = escaped + bounds.end if bounds.end else escaped[: -len(END)] + AFTER_END
    return [(begin + start, begin + end) for begin in _index_prefixes(tuple(groups))]


@lru_cache(maxsize=GROUP_SETS_CACHED_MAX)
def _index_prefixes(groups: tuple[int, ...]) -> list[bytes]:
    return [prefix(Kind.INDEX, group) for group in groups]


def row_ranges(groups: Iterable[int], bounds: Bounds) -> list[tuple[bytes, bytes]]:
    """The range of stored row keys within `bounds`, for each group."""
    if not bounds.end:
        return [(row_key(group, bounds.start), kind_range(Kind.ROW, group).end) for group in groups]
    return [(row_key(group, bounds.start), row_key(group, bounds.end)) for group in groups]
