"""Estimates how many bytes of deleted and overwritten rows the files of RocksDB hold.

RocksDB counts tombstones, but does not know the size of what they hide: a thousand of them may stand for a kilobyte
each, or for a megabyte. So the engine looks up a sample of the rows that it is about to replace. The estimate ignores
compression and RocksDB's own compactions, and is therefore too high rather than too low. It is kept in a file of the
data directory (docs/internals/formats.md#data-directory). reclaiming.py decides by it when to compact.
"""

import os
import struct
from collections.abc import Iterable
from itertools import islice
from pathlib import Path

from rocksdict import Rdict

from ringhold.core.host.system import sync

from ..engine import WriteBatch
from ..keyspace import Bounds, Kind
from .options import MIB
from .views import scan_forward

RECORD = struct.Struct(">QQ")
"""The number of RocksDB's newest OPTIONS file, and the estimate."""

UNSAVED_BYTES_MAX = MIB // 4
EXACT_KEYS = 256
EXACT_RANGES = 4
RANGE_ROWS_MAX = 1024
RANGE_BYTES_MAX = 4 * MIB
"""A deleted range is measured up to these limits. A larger one counts with all tables that it touches."""

SHORT_LIVED = (Bounds(Kind.NODE.bounds.start, Kind.LOG.bounds.end), Kind.DEDUPE.bounds, Kind.HISTORY.bounds)
"""Every write passes through these ranges and leaves garbage there. That is no reason to rewrite the records."""

WITHOUT_VALUES = (Kind.INDEX.bounds.start, Kind.EXPIRY.bounds.start)
"""The size of these rows is known without a lookup, which could wait for the disk."""


class Sampler[Change]:
    """Picks each of the first `exact` changes, every second of the next `exact`, then every third, and so on.

    So a few changes are measured exactly, and the cost of many grows with the logarithm of their number.

    >>> Sampler(2).pick("abcdefghi", 9)
    [('a', 1), ('b', 1), ('c', 2), ('e', 3), ('h', 4)]
    """

    def __init__(self, exact: int) -> None:
        self._exact = exact
        self._seen = 0
        self._next = 0

    def pick(self, changes: Iterable[Change], count: int) -> list[tuple[Change, int]]:
        """The sampled ones among `count` changes, each with the number of changes that it stands for."""
        position = self._seen
        self._seen += count
        picked = []
        rest = iter(changes)
        while self._next < self._seen:
            weight = 1 + self._next // self._exact
            picked.append((next(islice(rest, self._next - position, None)), weight))
            position = self._next + 1
            self._next += weight
        return picked


class GarbageEstimate:
    """The estimated garbage, in `bytes`. Methods that change it require the engine's write lock, and raise OSError.

    `short_lived_bytes` counts the garbage in SHORT_LIVED apart. It has a second file, because earlier releases
    accept only one record in the first.

    `last_opening` is `newest_options_number` before the database was opened. If the file does not name it, a program
    that keeps no estimate and may write no Bloom filters has used the database. Then all its tables count as garbage.
    """

    def __init__(self, *, database: Rdict, path: Path, last_opening: int) -> None:
        self._database = database
        short_lived_path = path.with_suffix(".short-lived")
        estimate = saved_estimate(path, last_opening)
        self.bytes = self._table_bytes(b"", None) if estimate is None else estimate
        self.short_lived_bytes = saved_estimate(short_lived_path, last_opening) or 0
        self.renew_samples()
        self._files: list[int] = []
        try:
            for each in (path, short_lived_path):
                self._files.append(os.open(each, os.O_WRONLY | os.O_CREAT, 0o644))
            self.note_options()
            sync(self._files[0])  # without it, the next start would count all tables
        except OSError:
            self.close()
            raise

    def note_options(self) -> None:
        """Record that the newest OPTIONS file is one of this process."""
        self._opening = newest_options_number(Path(self._database.path()))
        self._save()

    def renew_samples(self) -> None:
        """Measure the next changes exactly again."""
        self._keys: Sampler[bytes] = Sampler(EXACT_KEYS)
        self._ranges: Sampler[tuple[bytes, bytes]] = Sampler(EXACT_RANGES)

    def count(self, batch: WriteBatch) -> None:
        """Add the rows that a batch will replace. Call it before the batch is written."""
        for key, weight in self._keys.pick(batch.changes, len(batch.changes)):
            if key.startswith(WITHOUT_VALUES):
                self.bytes += weight * len(key) if batch.changes[key] is None else 0
            elif (value := self._database.get(key)) is not None:
                self._add(key, key, weight * (len(key) + len(value)))
        if batch.range_deletes:
            for (start, end), weight in self._ranges.pick(batch.range_deletes, len(batch.range_deletes)):
                self._add(start, end, weight * self._range_bytes(start, end))
        if self.bytes + self.short_lived_bytes - self._saved_bytes > UNSAVED_BYTES_MAX:
            self._save()

    def _add(self, start: bytes, end: bytes, size: int) -> None:
        if any(low <= start and end <= high for low, high in SHORT_LIVED):
            self.short_lived_bytes += size
        else:
            self.bytes += size

    def short_lived_in_tables(self, added_bytes: int) -> int:
        """That garbage after more is added. On a busy node its estimate only grows, so the tables there limit it."""
        return min(self.short_lived_bytes + added_bytes, sum(self._table_bytes(*each) for each in SHORT_LIVED))

    def subtract(self, removed_bytes: int, short_lived_bytes: int) -> None:
        """Note what a pass has removed. A purge may begin during the last step of a pass, and count the same bytes."""
        self.short_lived_bytes = max(0, self.short_lived_bytes - short_lived_bytes)
        self.bytes = max(0, self.bytes - removed_bytes)
        self._save()

    def close(self) -> None:
        for file in self._files:
            os.close(file)

    def _save(self) -> None:
        """Save the estimates in place, which needs no free space, and without a sync: a wrong one harms no row."""
        for file, estimate in zip(self._files, (self.bytes, self.short_lived_bytes), strict=True):
            os.pwrite(file, RECORD.pack(self._opening, min(estimate, 2**62)), 0)
        self._saved_bytes = self.bytes + self.short_lived_bytes

    def _range_bytes(self, start: bytes, end: bytes) -> int:
        count = size = 0
        rest, limit = start, 4
        while count < RANGE_ROWS_MAX and size < RANGE_BYTES_MAX:
            rows = scan_forward(self._database, rest, end, limit)
            count += len(rows)
            size += sum(len(key) + len(value) for key, value in rows)
            if len(rows) < limit:
                return size
            rest, limit = rows[-1][0] + b"\x00", min(2 * limit, 1 + RANGE_BYTES_MAX * count // (size + 1))
        return size + self._table_bytes(rest, end)

    def _table_bytes(self, start: bytes, end: bytes | None) -> int:
        """The size of the tables that may have keys in a range."""
        tables = self._database.live_files()
        return sum(
            table["size"] for table in tables if start <= table["end_key"] and (end is None or table["start_key"] < end)
        )


def saved_estimate(path: Path, last_opening: int) -> int | None:
    """The estimate in a file. None unless the last opening of the database has saved it."""
    stored = path.read_bytes() if path.exists() else b""
    opening, estimate = RECORD.unpack(stored) if len(stored) == RECORD.size else (None, 0)
    return estimate if opening == last_opening else None


def newest_options_number(directory: Path) -> int:
    """Identifies the last opening of a database, because each writes a file OPTIONS-N with a higher N. 0 if none."""
    return max((int(file.name.removeprefix("OPTIONS-")) for file in directory.glob("OPTIONS-*[0-9]")), default=0)
