"""Scans and views of the RocksDB engine, which do not walk over the tombstones outside of their range.

An iterator skips tombstones one by one until it finds a row or reaches its bound, with the GIL held. rocksdict makes
bounds hard to use (docs/decisions/0037-how-the-storage-libraries-are-used.md):

* The iterators of its snapshots see the current state, so a view must keep the iterators that it was created with.
* An iterator gets its upper bound when it is created, before a view knows its ranges. See `BoundedCursor`.
* There is no lower bound: `set_iterate_lower_bound` sets the upper one. See `RocksdbView._backward`.
"""

import ctypes
from collections.abc import Callable, Sequence

from rocksdict import Rdict, RdictIter, ReadOptions

from .engine import KeyRange, Row, ViewClosed
from .rocksdb_errors import EngineCallGuard, ExpectedStatus

BOUND_BYTES = 16 * 1024
"""More than the longest key of a node. Longer keys are read without a bound."""

NO_BOUND = b"\xff" * BOUND_BYTES
BOUND_END = bytes(16)
"""Follows a key in a bound, so that the rest of an earlier bound has next to no effect."""

SKIPPED_MAX = 64
"""A backward scan skips this many tombstones in a row before it checks whether its range has further rows. Lowering
it: more scans need the check, which costs a seek and walks over the tombstones at the start of the range."""


def scan_forward(database: Rdict, start: bytes, end: bytes, limit: int) -> list[Row]:
    """Scan the current state."""
    options = ReadOptions()
    options.set_iterate_upper_bound(end)  # RocksDB keeps only a pointer: `end` must outlive the iterator
    values: list[bytes] = []
    keys = _forward(database.iter(options), start, end, limit, values)
    return list(zip(keys, values, strict=True))


class BoundedCursor:
    """An iterator whose upper bound can be moved between seeks.

    RocksDB allows this: it reads the bound through a pointer. rocksdict passes the address of a `bytes` object, so the
    cursor has one of its own and overwrites it. If rocksdict made a copy instead, the cursor would have no bound, and
    still be correct: callers compare each key with their range.
    """

    def __init__(self, database: Rdict) -> None:
        self._bound = bytes(bytearray(NO_BOUND))  # a new object, which nothing else may see
        address = ctypes.cast(ctypes.c_char_p(self._bound), ctypes.c_void_p).value
        assert address is not None, "an object has an address"
        self._writable = (ctypes.c_char * BOUND_BYTES).from_address(address)
        options = _view_options()
        options.set_iterate_upper_bound(self._bound)
        self._rows = database.iter(options)

    def up_to(self, last: bytes) -> RdictIter:
        """The iterator, with a bound just behind `last`. Seek next, and keep it no longer than the cursor."""
        bound = last + BOUND_END
        self._writable.raw = bound if len(bound) <= BOUND_BYTES else NO_BOUND
        return self._rows


class RocksdbView:
    """Two iterators, which see the state at their creation."""

    def __init__(self, *, database: Rdict, guard: EngineCallGuard, views: "dict[RocksdbView, None]") -> None:
        options = _view_options()
        options.set_max_skippable_internal_keys(SKIPPED_MAX)
        self._impatient: RdictIter | None = database.iter(options)
        self._cursor: BoundedCursor | None = BoundedCursor(database)
        self._guard = guard
        self._views = views
        views[self] = None

    def get(self, key: bytes) -> bytes | None:
        return self.get_many((key,))[0]

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
        up_to = self._open_cursor().up_to
        found: list[bytes | None] = []
        with self._guard:
            for key in keys:
                rows = up_to(key)
                rows.seek(key)
                if rows.key() == key:
                    found.append(rows.value())
                else:
                    rows.status()
                    found.append(None)
        return found

    def scan(self, start: bytes, end: bytes, *, limit: int, reverse: bool = False) -> list[Row]:
        cursor = self._open_cursor()
        values: list[bytes] = []
        with self._guard:
            if reverse:
                keys = self._backward(start, end, limit, values)
            else:
                keys = _forward(cursor.up_to(end), start, end, limit, values)
        return list(zip(keys, values, strict=True))

    def scan_keys(self, ranges: Sequence[KeyRange], *, limit: int, reverse: bool = False) -> list[list[bytes]]:
        up_to = self._open_cursor().up_to
        with self._guard:
            if reverse:
                return [self._backward(start, end, limit, None) for start, end in ranges]
            return [_forward(up_to(end), start, end, limit, None) for start, end in ranges]

    def close(self) -> None:
        self._cursor = self._impatient = None
        self._views.pop(self, None)

    def _open_cursor(self) -> BoundedCursor:
        if self._cursor is None:
            raise ViewClosed("the view is closed")
        return self._cursor

    def _backward(self, start: bytes, end: bytes, limit: int, values: list[bytes] | None) -> list[bytes]:
        """Like `_forward`, from the end of the range.

        The impatient iterator gives up in a long run of tombstones, and does not tell where. The scan then looks for
        the first row of the range, forwards, and continues down to that row and no further.
        """
        assert self._impatient is not None, "the view is open"
        keys = _down_to(self._impatient, start, end, limit, values)
        with ExpectedStatus("Result incomplete"):
            self._impatient.status()
            return keys
        end = keys[-1] if keys else end
        rows = self._open_cursor().up_to(end)
        if len(keys) < limit and (first := _forward(rows, start, end, 1, None)):
            keys += _down_to(rows, first[0], end, limit - len(keys), values)
            rows.status()
        return keys


def _view_options() -> ReadOptions:
    options = ReadOptions()
    options.set_background_purge_on_iterator_cleanup(True)  # or `close` deletes the tables that only the view has kept
    return options


def _forward(rows: RdictIter, start: bytes, end: bytes, limit: int, values: list[bytes] | None) -> list[bytes]:
    """Return the first keys of a range, and append their values to `values`.

    Row by row, because `items()` of rocksdict ends silently on an error, like a complete result.
    """
    keys: list[bytes] = []
    if start >= end or limit <= 0:
        return keys
    rows.seek(start)
    current: Callable[[], bytes | None] = rows.key
    step = rows.next
    while (key := current()) is not None and key < end:
        keys.append(key)
        if values is not None:
            values.append(rows.value())
        limit -= 1
        if not limit:
            return keys
        step()
    rows.status()
    return keys


def _down_to(rows: RdictIter, start: bytes, end: bytes, limit: int, values: list[bytes] | None) -> list[bytes]:
    """Like `_forward`, from the end. Never steps past a row with the key `start`. The caller checks the status."""
    keys: list[bytes] = []
    if start >= end or limit <= 0:
        return keys
    rows.seek_for_prev(end)
    current: Callable[[], bytes | None] = rows.key
    step = rows.prev
    if current() == end:
        step()
    while (key := current()) is not None and key >= start:
        keys.append(key)
        if values is not None:
            values.append(rows.value())
        limit -= 1
        if not limit or key == start:
            break
        step()
    return keys
