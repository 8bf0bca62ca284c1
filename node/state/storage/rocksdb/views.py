"""Scans and views of the RocksDB engine, which do not walk over the tombstones outside of their range.

An iterator skips tombstones one by one until it finds a row or reaches its bound, with the GIL held. rocksdict makes
bounds hard to use (__init__.py lists its other pitfalls):

* The iterators of its snapshots see the current state, so a view must keep the iterators that it was created with.
* An iterator gets its upper bound when it is created, before a view knows its ranges. See `BoundedCursor`.
* There is no lower bound: `set_iterate_lower_bound` sets the upper one. See `RocksdbView._backward`.
"""

import ctypes
import sys
from bisect import bisect_left
from collections.abc import Sequence
from itertools import islice
from operator import itemgetter

from rocksdict import Rdict, RdictIter, ReadOptions, Snapshot

from ..engine import KeyRange, Row, ViewClosed
from .errors import EngineCallGuard, ExpectedStatus
from .gaps import Gaps

BOUND_BYTES = 8 * 1024
"""More than the longest key of a node. Longer keys are read without a bound."""

NO_BOUND = b"\xff" * BOUND_BYTES
BOUND_POINTER = ctypes.POINTER(ctypes.c_char * BOUND_BYTES)
BOUND_END = bytes(16)
"""Follows a key in a bound, so that the rest of an earlier bound has next to no effect."""

SKIPPED_MAX = 64
"""An iterator without a bound gives up after this many tombstones in a row. Lowering it: more reads need a second seek,
and backward scans then walk over the tombstones at the start of their own range."""

_first = itemgetter(0)


class ScannedValues:
    """The values that a scan has read. For `bytes_max` see `Reader.scan`."""

    def __init__(self, bytes_max: int) -> None:
        self.read: list[bytes] = []
        self.bytes_left = bytes_max or sys.maxsize


def scan_forward(database: Rdict, start: bytes, end: bytes, limit: int, bytes_max: int = 0) -> list[Row]:
    """Scan the current state."""
    options = ReadOptions()
    options.set_iterate_upper_bound(end)  # RocksDB keeps only a pointer: `end` must outlive the iterator
    values = ScannedValues(bytes_max)
    keys = _forward(database.iter(options), start, end, limit, values)
    return list(zip(keys, values.read, strict=True))


class BoundedCursor:
    """An iterator whose upper bound can be moved between seeks.

    RocksDB allows this: it reads the bound through a pointer. rocksdict passes the address of a `bytes` object, so the
    cursor has one of its own and overwrites it. If rocksdict made a copy instead, the cursor would have no bound, and
    still be correct: callers compare each key with their range.
    """

    def __init__(self, database: Rdict) -> None:
        self._bound = b"\xff" * BOUND_BYTES  # a new object, which nothing else may see
        self._writable = BOUND_POINTER.from_buffer_copy(ctypes.c_char_p(self._bound)).contents
        options = _view_options()
        options.set_iterate_upper_bound(self._bound)
        self._rows = database.iter(options)

    def up_to(self, last: bytes) -> RdictIter:
        """The iterator, with a bound just behind `last`. Seek next, and keep it no longer than the cursor."""
        bound = last + BOUND_END
        self._writable.raw = bound if len(bound) <= BOUND_BYTES else NO_BOUND
        return self._rows

    def keys_of(self, ranges: Sequence[KeyRange], limit: int) -> list[list[bytes]]:
        """The first keys of each range. Most ranges of a small query are empty, and these call no Python function."""
        rows, writable = self._rows, self._writable
        seek, key_here, check_status = rows.seek, rows.key, rows.status
        found: list[list[bytes]] = []
        for start, end in ranges:
            if start >= end or limit <= 0:
                found.append([])
                continue
            bound = end + BOUND_END  # as in `up_to`
            writable.raw = bound if len(bound) <= BOUND_BYTES else NO_BOUND
            seek(start)
            if (first := key_here()) is None:
                check_status()
                found.append([])
            else:
                found.append(_keys_from(rows, first, end, limit))
        return found


class RocksdbView:
    """Two iterators and a snapshot, which see the state at their creation. The *impatient* iterator has no bound.

    Most views need only one of the three, and are closed before anything is written. So a view creates its iterators
    when it uses them, and the engine *pins* it before any row changes, which creates the rest.
    """

    def __init__(
        self, *, database: Rdict, guard: EngineCallGuard, views: "dict[RocksdbView, None]", gaps: Gaps
    ) -> None:
        self._gaps = gaps
        self._database = database
        self._sequence = database.latest_sequence_number()
        """Taken before the iterators. While it is the latest one, the database still is as they see it."""
        self._bounded: BoundedCursor | None = None
        self._impatient: RdictIter | None = None
        self._snapshot: Snapshot | None = None
        """Serves lookups, which use the Bloom filters. A seek would read a block of each level, which may be cold."""
        self._guard = guard
        self._views = views
        views[self] = None

    def pin(self) -> None:
        if self._snapshot is None:
            self._bounded_cursor()
            self._impatient_iterator()
            self._snapshot = self._database.snapshot()

    def get(self, key: bytes) -> bytes | None:
        return self.get_many((key,))[0]

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
        self._check_open()
        with self._guard:
            if self._snapshot is None or self._is_current():  # one call for all keys is faster
                values = self._database.get(list(keys))
                assert isinstance(values, list), "a list of keys gives a list of values"
                if self._snapshot is None or self._is_current():  # another thread may write
                    return values
            found: list[bytes | None] = [None] * len(keys)
            for position, key in enumerate(keys):
                # ExpectedStatus suppresses the error with this message, and continues after its block.
                with ExpectedStatus("key not found"):
                    found[position] = self._snapshot[key]
        return found

    def scan(self, start: bytes, end: bytes, *, limit: int, reverse: bool = False, bytes_max: int = 0) -> list[Row]:
        self._check_open()
        values = ScannedValues(bytes_max)
        cut = self._behind_gaps(ranges := [(start, end)])
        with self._guard:
            if reverse:
                keys = self._backward(*cut[0], limit, values)
            else:
                keys = _forward(self._bounded_cursor().up_to(end), *cut[0], limit, values)
            if limit > 0:
                self._note_gaps(ranges, cut, [keys], reverse)
        return list(zip(keys, values.read, strict=True))

    def scan_keys(self, ranges: Sequence[KeyRange], *, limit: int, reverse: bool = False) -> list[list[bytes]]:
        self._check_open()
        cut = self._behind_gaps(ranges)
        with self._guard:
            if reverse:
                found = [self._backward(*each, limit, None) for each in cut]
            else:
                found = self._bounded_cursor().keys_of(cut, limit)
            if limit > 0:
                self._note_gaps(ranges, cut, found, reverse)
        return found

    def close(self) -> None:
        self._bounded = self._impatient = self._snapshot = None
        self._views.pop(self, None)

    def _behind_gaps(self, ranges: Sequence[KeyRange]) -> Sequence[KeyRange]:
        """The ranges without their first parts that are known to have no row."""
        if not self._gaps.by_prefix:
            return ranges
        find, sequence = self._gaps.find, self._sequence
        return [(gap.end if (gap := find(start, sequence)) else start, end) for start, end in ranges]

    def _note_gaps(
        self, ranges: Sequence[KeyRange], rest: Sequence[KeyRange], found: Sequence[list[bytes]], reverse: bool
    ) -> None:
        """Extend the gaps that scans of the `rest` of these ranges have used, and now and then look for new ones."""
        may_search = self._gaps.is_search_due()
        if (not may_search and rest == ranges) or not self._is_current():
            return
        for (start, end), (scanned_from, _), keys in zip(ranges, rest, found, strict=True):
            first = keys[0] if keys else end
            if first <= scanned_from or (reverse and keys):
                continue
            if scanned_from > start or (may_search and self._has_many_tombstones_at(start)):
                self._gaps.add(start, first, self._sequence)

    def _has_many_tombstones_at(self, start: bytes) -> bool:
        impatient = self._impatient_iterator()
        impatient.seek(start)
        with ExpectedStatus("Result incomplete"):
            impatient.status()
            return False
        return True  # `status` has raised: the iterator gave up after SKIPPED_MAX tombstones

    def _is_current(self) -> bool:
        is_current: bool = self._database.latest_sequence_number() == self._sequence
        return is_current

    def _check_open(self) -> None:
        if self not in self._views:
            raise ViewClosed("the view is closed")

    def _bounded_cursor(self) -> BoundedCursor:
        if self._bounded is None:
            self._bounded = BoundedCursor(self._database)
        return self._bounded

    def _impatient_iterator(self) -> RdictIter:
        if self._impatient is None:
            options = _view_options()
            options.set_max_skippable_internal_keys(SKIPPED_MAX)
            self._impatient = self._database.iter(options)
        return self._impatient

    def _backward(self, start: bytes, end: bytes, limit: int, values: ScannedValues | None) -> list[bytes]:
        """Like `_forward`, from the end of the range.

        The impatient iterator gives up in a long run of tombstones, and does not tell where. The scan then looks for
        the first row of the range, forwards, and continues down to that row and no further.
        """
        impatient = self._impatient_iterator()
        keys = _down_to(impatient, start, end, limit, values)
        if len(keys) == limit or impatient.valid():
            return keys
        with ExpectedStatus("Result incomplete"):
            impatient.status()
            return keys
        end = keys[-1] if keys else end
        cursor = self._bounded_cursor()
        rows = cursor.up_to(end)
        if first := cursor.keys_of([(start, end)], 1)[0]:
            keys += _down_to(rows, first[0], end, limit - len(keys), values)
            rows.status()
        return keys


def _view_options() -> ReadOptions:
    options = ReadOptions()
    options.set_background_purge_on_iterator_cleanup(True)  # or `close` deletes the tables that only the view has kept
    return options


def _forward(rows: RdictIter, start: bytes, end: bytes, limit: int, values: ScannedValues) -> list[bytes]:
    """Return the first keys of a range, and append their values to `values`.

    Row by row, because `items()` of rocksdict ends silently on an error, like a complete result.
    """
    keys: list[bytes] = []
    if start >= end or limit <= 0:
        return keys
    rows.seek(start)
    while (key := rows.key()) is not None and key < end:
        keys.append(key)
        values.read.append(value := rows.value())
        values.bytes_left -= len(value)
        limit -= 1
        if not limit or values.bytes_left <= 0:
            return keys
        rows.next()
    rows.status()
    return keys


def _keys_from(rows: RdictIter, first: bytes, end: bytes, limit: int) -> list[bytes]:
    """The keys before `end`, from the one at which the iterator stands. Most ranges have one key, or many."""
    if first >= end:  # the bound is not exact
        return []
    keys = [first]
    if limit == 1:
        return keys
    rows.next()
    if rows.valid():  # this loop runs in C: `zip` takes a key and then a step, until there is no key
        keys += map(_first, islice(zip(iter(rows.key, None), iter(rows.next, 0), strict=False), limit - 2))
    if (last := rows.key()) is None:
        rows.status()
    else:
        keys.append(last)
    if keys[-1] >= end:
        del keys[bisect_left(keys, end) :]
    return keys


def _down_to(rows: RdictIter, start: bytes, end: bytes, limit: int, values: ScannedValues | None) -> list[bytes]:
    """Like `_forward`, from the end. Never steps past a row with the key `start`. The caller checks the status."""
    keys: list[bytes] = []
    if start >= end or limit <= 0:
        return keys
    rows.seek_for_prev(end)
    if rows.key() == end:
        rows.prev()
    while (key := rows.key()) is not None and key >= start:
        keys.append(key)
        if values is not None:
            values.read.append(value := rows.value())
            values.bytes_left -= len(value)
            if values.bytes_left <= 0:
                return keys
        limit -= 1
        if not limit or key == start:
            break
        rows.prev()
    return keys
