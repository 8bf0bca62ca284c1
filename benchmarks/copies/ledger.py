"""Knows what the drill has written, and judges answers by it."""

from collections.abc import AsyncIterable
from dataclasses import dataclass, field
from typing import Any

from ringhold import Match, Record

from ..harness.errors import BenchmarkFailed
from .records import FIELDS, Dataset, is_deleted, key_of, number_of


@dataclass(slots=True)
class Ledger:
    """A record has one write at a time, which makes its next revision."""

    dataset: Dataset
    acknowledged: dict[int, int] = field(default_factory=dict)
    """The revisions of the records that were written after the load."""

    in_doubt: set[int] = field(default_factory=set)
    """Records whose write is running or has failed."""

    def revision_of(self, number: int) -> int:
        return self.acknowledged.get(number, 0)

    def possible_revisions(self, number: int, oldest: int | None = None) -> range:
        """`oldest` is the revision that was acknowledged when the read began, if writes have gone on since."""
        revision = self.revision_of(number)
        newest = revision + (number in self.in_doubt)
        return range(revision if oldest is None else oldest, newest + 1)

    def check_value(self, number: int, value: bytes | None, oldest: int | None = None) -> None:
        """`value` is None if the record was not found. Raises BenchmarkFailed."""
        revisions = self.possible_revisions(number, oldest)
        for revision in revisions:
            expected = None if is_deleted(number, revision) else self.dataset.value_of(number, revision)
            if value == expected:
                return
        found = "is missing" if value is None else f"has the value {value[:40]!r}"
        raise BenchmarkFailed(f"{key_of(number)!r} {found}, but should have one of the revisions {list(revisions)}")

    async def check_records(self, records: AsyncIterable[Record]) -> None:
        """Judge a scan of all records, after the writes have ended. Raises BenchmarkFailed."""
        seen = bytearray(self.dataset.records)
        async for record in records:
            self.check_value(mark_seen(seen, record.key), record.value)
        self._check_unseen(seen)

    async def check_index(self, name: str, matches: AsyncIterable[Match[Any]]) -> None:
        """Judge a query of a whole index, after the writes have ended. Raises BenchmarkFailed."""
        seen = bytearray(self.dataset.records)
        value_of = FIELDS[name]
        previous: tuple[Any, ...] = ()
        async for match in matches:
            number = mark_seen(seen, match.key)
            value = match.decoded_index_value
            revisions = self.possible_revisions(number)
            expected = [value_of(number, each) for each in revisions if not is_deleted(number, each)]
            if value not in expected:
                raise BenchmarkFailed(f"{match.key!r} is found under {value!r}, but should have one of {expected}")
            if (value, number) < previous:
                raise BenchmarkFailed(f"{match.key!r} is out of order")
            previous = (value, number)
        self._check_unseen(seen)

    def _check_unseen(self, seen: bytearray) -> None:
        for number, is_seen in enumerate(seen):
            if not is_seen:
                self.check_value(number, None)


def mark_seen(seen: bytearray, key: bytes) -> int:
    """Returns the key's number. Raises BenchmarkFailed."""
    number = number_of(key)
    if number >= len(seen):
        raise BenchmarkFailed(f"{key!r} was never written")
    if seen[number]:
        raise BenchmarkFailed(f"{key!r} is found twice")
    seen[number] = True
    return number
