"""Remembers where a scan has found nothing but tombstones, so that the next scan begins behind them.

Workers poll a queue from the same key, and each job that is done leaves a tombstone there until a compaction. See
docs/internals/storage.md, "Deleted data in RocksDB".
"""

from dataclasses import dataclass

from ringhold.core.language.keys import prefix_end

from ..engine import WriteBatch
from ..keyspace import PREFIX_BYTES

SCANS_PER_SEARCH = 31
"""One scan in this many pays a second seek to look for a new gap. A prime, so that each scan of a cycle gets a turn."""

GAPS_PER_PREFIX_MAX = 16
PREFIXES_MAX = 1_024
"""A put is compared with each gap of its prefix. Beyond these limits, the oldest are forgotten."""

CHANGES_PER_SWEEP = 1_000_000
"""A gap is forgotten if no scan has used it during this many changes."""


@dataclass(slots=True)
class TombstoneGap:
    """A key range, from its start up to `end`, that has had no row at any sequence number from `since` on."""

    end: bytes
    since: int
    is_used: bool = True


class Gaps:
    """The known gaps, by key prefix and start. Each lies within one prefix. Every write must pass `note_write`."""

    def __init__(self) -> None:
        self.by_prefix: dict[bytes, dict[bytes, TombstoneGap]] = {}
        self._scans = 0
        self._changes = 0

    def is_search_due(self) -> bool:
        """Count a scan, and return whether it should look for a new gap."""
        self._scans += 1
        return not self._scans % SCANS_PER_SEARCH

    def find(self, start: bytes, sequence: int) -> TombstoneGap | None:
        """The gap that begins at `start`, if it holds for a view with this sequence number."""
        gaps = self.by_prefix.get(start[:PREFIX_BYTES])
        if gaps is None or (gap := gaps.get(start)) is None or gap.since > sequence:
            return None
        gap.is_used = True
        return gap

    def add(self, start: bytes, end: bytes, sequence: int) -> None:
        """Remember a range that has no row now. `sequence` is the latest sequence number."""
        prefix = start[:PREFIX_BYTES]
        if len(prefix) < PREFIX_BYTES:
            return
        gaps = self.by_prefix.setdefault(prefix, {})
        gaps[start] = TombstoneGap(min(end, prefix_end(prefix) or end), sequence)
        if len(gaps) > GAPS_PER_PREFIX_MAX:
            del gaps[next(iter(gaps))]
        if len(self.by_prefix) > PREFIXES_MAX:
            del self.by_prefix[next(iter(self.by_prefix))]

    def note_write(self, batch: WriteBatch) -> None:
        """End each gap at the first row that the batch puts into it."""
        by_prefix = self.by_prefix
        if not by_prefix:
            return
        for key, value in batch.changes.items():
            if value is not None and (gaps := by_prefix.get(key[:PREFIX_BYTES])):
                for start, gap in gaps.items():
                    if start <= key < gap.end:
                        gap.end = key
        self._changes += len(batch.changes)
        if self._changes >= CHANGES_PER_SWEEP:
            self._sweep()

    def _sweep(self) -> None:
        self._changes = 0
        for prefix, gaps in list(self.by_prefix.items()):
            for start, gap in list(gaps.items()):
                if not gap.is_used:
                    del gaps[start]
                gap.is_used = False
            if not gaps:
                del self.by_prefix[prefix]
