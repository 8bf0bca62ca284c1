"""Finds the rows of an import that a later row with the same key replaces, without keeping the keys in memory.

The hash and the line of each key are put into buckets, which go to a temporary file in runs, and are searched one at a
time. The bucket and the hash have 74 bits, so that two of 100 million keys look alike once in four million imports.
"""

import tempfile
from array import array
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from itertools import accumulate
from typing import BinaryIO, NamedTuple

from xxhash import xxh3_128_intdigest

from ..limits import MIB
from .rows import BadRow, NewRecord

BUCKETS = 1_024
ROW_BYTES = 16
RUN_ROWS = 4 * MIB // ROW_BYTES


class Repeat(NamedTuple):
    """A `line` with the key of an `earlier` one."""

    line: int
    earlier: int


class RepeatedKeys:
    """Remembers the keys of one import, and counts those that are repeated."""

    def __init__(self) -> None:
        self._buckets = [array("Q") for _ in range(BUCKETS)]
        """Each has a hash and a line for each of its rows."""
        self._file: BinaryIO | None = None
        self._runs: list[array[int]] = []
        """The offsets of the buckets of each run in the file, and of its end."""
        self._error: OSError | None = None

    def close(self) -> None:
        if self._file is not None:
            with suppress(OSError):  # it writes what a full disk has refused before
                self._file.close()

    def observe(self, records: Iterable[NewRecord | BadRow]) -> Iterator[NewRecord | BadRow]:
        """Yield the records, and remember their keys."""
        buckets = self._buckets
        for number, record in enumerate(records, 1):
            if isinstance(record, NewRecord):
                digest = xxh3_128_intdigest(record.key)
                buckets[digest % BUCKETS].extend((digest >> 64, record.line))
            if not number % RUN_ROWS:
                self._write_run()
            yield record

    def count(self, rejected: Collection[int], among: Collection[int] = ()) -> tuple[int, Repeat | None]:
        """The number of rows that repeat a key, and the first one. The `rejected` lines have replaced nothing.

        If there are lines in `among`, only these are counted. Raises OSError if the temporary file could not be used.
        """
        if self._error is not None:
            raise self._error
        count, first = 0, None
        for bucket in range(BUCKETS):
            for repeat in self._repeats_in(bucket, rejected):
                if not among or repeat.line in among:
                    count, first = count + 1, min(first or repeat, repeat)
        return count, first

    def _write_run(self) -> None:
        try:
            self._file = self._file or tempfile.TemporaryFile()  # noqa: SIM115 (see `close`)
            start = self._file.tell()
            self._runs.append(array("Q", accumulate(map(self._file.write, self._buckets), initial=start)))
        except OSError as error:
            self._error = error
        for bucket in self._buckets:
            del bucket[:]

    def _repeats_in(self, bucket: int, rejected: Collection[int]) -> Iterator[Repeat]:
        rows = array("Q")
        for offsets in self._runs:
            assert self._file is not None, "it has the runs"
            self._file.seek(offsets[bucket])
            rows.frombytes(self._file.read(offsets[bucket + 1] - offsets[bucket]))
        rows += self._buckets[bucket]
        first_lines: dict[int, int] = {}
        for digest, line in zip(rows[::2], rows[1::2], strict=True):
            if line not in rejected and (earlier := first_lines.setdefault(digest, line)) != line:
                yield Repeat(line, earlier)
