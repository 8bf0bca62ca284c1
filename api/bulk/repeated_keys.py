"""Counts the rows of an import that a later row with the same key replaces, without keeping the keys in memory.

The hashes of the keys are divided into buckets, which go to a temporary file in runs, and are counted one at a time.
Among 100 million keys, two have the same 64 bits with a probability of 0.03%. The count is then one too high.
"""

import tempfile
from array import array
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import accumulate
from typing import BinaryIO

from xxhash import xxh3_64_intdigest

from ..limits import MIB
from .rows import BadRow, ImportWarnings, NewRecord, quoted_names

BUCKETS = 1_024
HASH_BYTES = 8
RUN_HASHES = 4 * MIB // HASH_BYTES

SAMPLE_KEYS_MAX = 2_000
"""A key that repeats one of the first ones is shown as an example."""


class RepeatedKeys:
    """Counts repeated keys. If the temporary file can't be used, there is a warning instead of a count."""

    def __init__(self, warnings: ImportWarnings) -> None:
        self._warnings = warnings
        self._buckets = [array("Q") for _ in range(BUCKETS)]
        self._file: BinaryIO | None = None
        self._runs: list[array[int]] = []
        """The offsets of the buckets of each run in the file, and of its end."""
        self._error: OSError | None = None
        self._example: bytes | None = None

    def close(self) -> None:
        if self._file is not None:
            with suppress(OSError):  # it writes what a full disk has refused before
                self._file.close()

    def observe(self, records: Iterable[NewRecord | BadRow]) -> Iterator[NewRecord | BadRow]:
        """Yield the records, and remember their keys."""
        buckets, sample = self._buckets, set[int]()
        for number, record in enumerate(records, 1):
            if isinstance(record, NewRecord):
                digest = xxh3_64_intdigest(record.key)
                buckets[digest % BUCKETS].append(digest)
                if digest in sample:
                    self._example = self._example or record.key
                elif number <= SAMPLE_KEYS_MAX:
                    sample.add(digest)
            if not number % RUN_HASHES:
                self._write_run()
            yield record

    def report(self, rejected: Iterable[bytes]) -> int:
        """Return how many rows were replaced, and warn if any were. A row with a `rejected` key has replaced none."""
        removed: dict[int, list[int]] = {}
        for digest in map(xxh3_64_intdigest, rejected):
            removed.setdefault(digest % BUCKETS, []).append(digest)
        try:
            replaced = sum(self._repeats_in(number, removed.get(number, [])) for number in range(BUCKETS))
        except OSError as error:
            problem = f"the temporary directory can't be used: {error.strerror}"
            self._warnings.add("replaced", f"rows with the same key are not counted, because {problem}")
            return 0
        if replaced:
            rows = "1 row was" if replaced == 1 else f"{replaced} rows were"
            example = f", such as {quoted_names([self._example.decode(errors='replace')])}" if self._example else ""
            self._warnings.add("replaced", f"{rows} replaced by a later one with the same key{example}")
        return replaced

    def _write_run(self) -> None:
        try:
            self._file = self._file or tempfile.TemporaryFile()  # noqa: SIM115 (see `close`)
            start = self._file.tell()
            self._runs.append(array("Q", accumulate(map(self._file.write, self._buckets), initial=start)))
        except OSError as error:
            self._error = error
        for bucket in self._buckets:
            del bucket[:]

    def _repeats_in(self, bucket: int, removed: Iterable[int]) -> int:
        """The number of repeated hashes in a bucket. Raises OSError, also that of an earlier write."""
        if self._error is not None:
            raise self._error
        digests = array("Q", self._buckets[bucket])
        for offsets in self._runs:
            assert self._file is not None, "it has the runs"
            self._file.seek(offsets[bucket])
            digests.frombytes(self._file.read(offsets[bucket + 1] - offsets[bucket]))
        for digest in removed:
            digests.remove(digest)
        return len(digests) - len(set(digests))
