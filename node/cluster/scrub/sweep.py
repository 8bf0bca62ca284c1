"""The cursor of a scrub within one replica, and the sums of all rows behind it. See docs/internals/storage.md.

An *entry* is the stored key of an index row or an expiry row. Its hash enters an XOR sum once for the record that lists
it, and once for the row itself, so intact data sums to zero. Writes correct the sums, so a sweep holds no view.
"""

from bisect import bisect_left
from collections.abc import Iterable, Mapping, Sequence
from struct import Struct
from typing import Annotated, TypeAlias

import msgspec
from xxhash import xxh3_64_intdigest

from ...state.statemachine.cost import ENTRY_WORK, SLICE_WORK_MAX
from ...state.statemachine.encoding import DERIVED, EXPIRING_ROW, NUMBER_BYTES, SIZE_BYTES
from ...state.statemachine.sizes import ENTRIES_AT, ENTRIES_SIZE
from ...state.storage.checksums import HEADER_BYTES, Damaged, add_checksum, verify_checksum
from ...state.storage.engine import EngineView, Reader, Row
from ...state.storage.keyspace import END, PREFIX_BYTES, Bounds, Kind, kind_range, prefix
from .steps import occupied, size_of

ENTRY_KINDS = (Kind.INDEX, Kind.EXPIRY)
COUNTED_KINDS = (Kind.ROW, Kind.PREPARED, Kind.DECISION, Kind.CLAIM, Kind.POSTPONED)
SWEPT_KINDS = (Kind.ROW, *ENTRY_KINDS, Kind.DEDUPE, Kind.HISTORY, Kind.CATALOG, Kind.PRESERVED, *COUNTED_KINDS[1:])
"""The kinds in the order of reading. Records must precede their entries."""

BUCKETS = 64
"""The number of sums, a power of two. More would save lookups after a mismatch, but every write stores all sums."""

SEARCHED_ENTRIES_MAX = 1_000_000
"""A search covers only as many mismatched buckets as hold this many entries, and at least one."""

FOLLOWED_ENTRIES_MAX = 2 * SLICE_WORK_MAX // ENTRY_WORK
"""A write cannot pause (P8). With more entries than this, the state machine postpones index rows as well."""

Unsigned: TypeAlias = Annotated[int, msgspec.Meta(ge=0)]

_BUCKET_MASK = BUCKETS - 1
_SIZE_MASK = DERIVED - 1
_read_size = Struct(">I").unpack_from
_ROW_KIND = slice(HEADER_BYTES, HEADER_BYTES + 1)
_EXPIRING = EXPIRING_ROW[0]


class Sweep(msgspec.Struct):
    """One pass over the rows of a replica, stored under SWEEP_KEY. The names of the fields are stored.

    The first reading covers all rows. If a sum or a counter is wrong, a *search* reads the affected kinds again.
    """

    group: Annotated[int, msgspec.Meta(ge=0, lt=2**32)]
    state_checksum: bytes = b""
    """Identifies the group's state when the sweep was stored. Earlier releases write without correcting the sums."""
    kinds: tuple[Kind, ...] = SWEPT_KINDS
    """The kinds that are left, beginning with the current one."""
    rest: Bounds | None = None
    """The unread part of the current kind; None until it is begun. Keys after its end count as read."""
    checked_until: bytes = b""
    """Trails `rest` while the checks of a portion pause, so that an interruption skips none."""
    count: int = 0
    size: int = 0
    """The number and size of the rows of the current kind that have been read."""
    sums: Annotated[list[Unsigned], msgspec.Meta(min_length=BUCKETS, max_length=BUCKETS)] = msgspec.field(
        default_factory=lambda: [0] * BUCKETS
    )
    entries_read: Unsigned = 0
    are_sums_void: bool = False
    """Set if the sums could not keep up with a write. The search then looks up every entry."""
    has_damaged_record: bool = False
    miscounts: dict[Kind, str] = msgspec.field(default_factory=dict)
    """The descriptions of wrong counters."""
    is_search: bool = False
    searched_buckets: frozenset[int] = frozenset()

    def unchecked(self, view: EngineView) -> Bounds:
        """The range of the next portion. Begins the current kind if necessary."""
        if self.rest is None:
            self.rest = occupied(view, kind_range(self.kinds[0], self.group))
            self.checked_until = self.rest.start
        return Bounds(self.checked_until, self.rest.end)

    def read_rows(self, rows: Sequence[Row]) -> None:
        """Move the cursor past a portion. After an interruption, it has passed the first rows already."""
        start = self._move_past(rows[-1][0])
        unread = rows[bisect_left(rows, (start, b"")) :]
        self._count_rows(unread)
        if self.kinds[0] is Kind.ROW and not self.is_search:
            self._add_entries(listed_entries(self.group, unread))

    def read_entries(self, entries: Sequence[bytes]) -> None:
        """Move the cursor past a portion of entries. Only a search can be interrupted within such a portion."""
        self._move_past(entries[-1])
        if not self.is_search:
            self._add_entries(entries)
            self.entries_read += len(entries)

    def _move_past(self, stored_key: bytes) -> bytes:
        """Move the cursor past a key, and return where it was."""
        assert self.rest is not None, "`unchecked` has begun the kind"
        start, end = self.rest
        self.rest = Bounds(max(start, stored_key + b"\x00"), end)
        return start

    def _add_entries(self, entries: Iterable[bytes]) -> None:
        """XOR entries into the sums, so that adding an entry again removes it."""
        sums = self.sums
        for digest in map(xxh3_64_intdigest, entries):
            sums[digest & _BUCKET_MASK] ^= digest

    def _count_rows(self, rows: Sequence[Row], sign: int = 1) -> None:
        """Count rows of the current kind as `GroupState` does."""
        if self.kinds[0] is Kind.ROW:
            size = size_of(rows) - len(rows) * (PREFIX_BYTES + ENTRIES_AT)
            size -= NUMBER_BYTES * [stored[_ROW_KIND] for _, stored in rows].count(EXPIRING_ROW)
        else:
            size = sum([len(stored) for _, stored in rows])
        self.count += sign * len(rows)
        self.size += sign * size

    def end_kind(self) -> None:
        self.kinds = self.kinds[1:]
        self.rest = None
        self.count = self.size = 0
        if not self.kinds and not self.is_search:
            self._begin_search()

    def _begin_search(self) -> None:
        """Choose the kinds and buckets to read again. If all is intact, there are none."""
        mismatched = [bucket for bucket, total in enumerate(self.sums) if total]
        buckets_max = max(1, BUCKETS * SEARCHED_ENTRIES_MAX // max(1, self.entries_read))
        self.searched_buckets = frozenset(range(BUCKETS) if self.are_sums_void else mismatched[:buckets_max])
        kinds = set(self.miscounts)
        if self.searched_buckets:
            kinds.update((Kind.ROW, *ENTRY_KINDS))
        self.kinds = tuple(kind for kind in SWEPT_KINDS if kind in kinds)
        self.miscounts = {}
        self.is_search = True

    def suspects(self, entries: Iterable[bytes]) -> list[bytes]:
        """The entries that the search must look up."""
        buckets = self.searched_buckets
        return sorted([entry for entry in entries if xxh3_64_intdigest(entry) & _BUCKET_MASK in buckets])

    def _has_read(self, stored_key: bytes) -> bool:
        if stored_key[0] != self.kinds[0]:
            return stored_key[0] not in self.kinds
        return self.rest is not None and not self.rest.start <= stored_key < self.rest.end

    def follow(self, before: Reader, changes: Mapping[bytes, bytes | None]) -> None:
        """Correct the sums and counts for a batch that is about to be written."""
        if not self.kinds:
            return
        kind = self.kinds[0]
        is_summing = Kind.EXPIRY in self.kinds and not (self.is_search or self.are_sums_void)
        if not is_summing and kind not in COUNTED_KINDS:
            return
        start = prefix(Kind.ROW if is_summing else kind, self.group)
        keys = [key for key in changes if key.startswith(start) and self._has_read(key)]
        if not keys:
            return
        # The state machine has just read these rows, so they are cached.
        old = [(key, stored) for key in keys if (stored := before.get(key)) is not None]
        new = [(key, stored) for key in keys if (stored := changes[key]) is not None]
        if kind in COUNTED_KINDS:
            self._count_rows(old, -1)
            self._count_rows(new)
        if is_summing:
            self._follow_records(old, new)

    def _follow_records(self, old: list[Row], new: list[Row]) -> None:
        """Correct the sums for changed records. An entry behind the cursor changes too, which cancels out."""
        ends = sum([stored.count(END, ENTRIES_AT, entries_end(stored)) for _, stored in old + new])
        if ends // 2 > FOLLOWED_ENTRIES_MAX:  # each entry has two ENDs
            self.are_sums_void = True
            return
        changed = listed_entries(self.group, old) ^ listed_entries(self.group, new)
        self._add_entries([entry for entry in changed if not self._has_read(entry)])

    def encode(self) -> bytes:
        return add_checksum(msgspec.msgpack.encode(self))

    @staticmethod
    def decode(stored: bytes) -> "Sweep":
        """The inverse of `encode`. Raises Damaged."""
        try:
            sweep = msgspec.msgpack.decode(verify_checksum(stored), type=Sweep)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise Damaged(f"its content can't be read: {error}") from error
        if not set(sweep.kinds).issubset(SWEPT_KINDS):
            raise Damaged("it names rows that a sweep does not read")
        return sweep


def entries_end(stored: bytes) -> int:
    """Where the value of a stored record begins."""
    return ENTRIES_AT + int.from_bytes(stored[ENTRIES_SIZE])


def listed_entries(group: int, records: Iterable[Row]) -> set[bytes]:
    """The entries that these records must have. Accepts any bytes; `record_checks` verifies them."""
    index_prefix = prefix(Kind.INDEX, group)
    expiry_prefix = prefix(Kind.EXPIRY, group)
    entries = set()  # a client may give a record the same entry twice
    for stored_key, stored in records:
        if len(stored) < ENTRIES_AT:
            continue
        position = ENTRIES_AT
        end = position + _read_size(stored, position - SIZE_BYTES)[0]
        if end > len(stored):
            continue
        key = stored_key[PREFIX_BYTES:]
        while (start := position + SIZE_BYTES) < end:
            position = start + (_read_size(stored, position)[0] & _SIZE_MASK)
            entries.add(index_prefix + stored[start:position] + key)
        if stored[HEADER_BYTES] == _EXPIRING:
            entries.add(expiry_prefix + stored[-NUMBER_BYTES:] + key)
    return entries
