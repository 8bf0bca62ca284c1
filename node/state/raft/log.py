"""The log of one replica. Its newest entries are in memory; older ones are read from storage.

Entries that are not applied are always in memory. Older ones are only needed for a follower that was away. Terms never
decrease along a log (section 3.5), so the log stores only the indexes at which the term changes. The log also knows
which of its entries storage does not have yet, as in etcd's `log_unstable.go`.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Sequence
from typing import TypeAlias

import msgspec

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import LogEntry

from .entry_sizes import EntrySizes

ENTRIES_IN_MEMORY_MAX = 64
"""Applied entries kept in memory for followers that are slightly behind."""

BYTES_IN_MEMORY_MAX = 128 * 1024
"""Size of these entries. A larger entry is read from storage, because each of thousands of groups may have one."""


class Entry(msgspec.Struct):
    """A log entry, encoded as it is stored and sent, and decoded."""

    index: int
    term: int
    encoded: bytes
    content: LogEntry


def new_entry(index: int, content: LogEntry) -> Entry:
    return Entry(index, content.term, content.SerializeToString(), content)


def decode_entry(index: int, encoded: bytes) -> Entry:
    """Decodes an entry as it is sent. Raises DecodeError."""
    content = LogEntry.FromString(encoded)
    return Entry(index, content.term, encoded, content)


class EntryUnavailable(Exception):
    """An entry is not in memory, and can't be read from storage."""


EntryReader: TypeAlias = Callable[[int, int, int], Sequence[Entry]]
"""Reads the entries first … last from storage, up to the one that reaches a size in bytes. Raises EntryUnavailable."""


class Log:
    """The entries after `first_index`, up to `last_index`. So the first entry is at `first_index + 1`.

        compacted.start   first_index      durable_index      written_index       last_index
        | yet to delete   |      synced    |    only written  |   only in memory  |

    Of the entry at `first_index` only the term is needed, for a message with the next entry (figure 2). Compaction
    leaves that entry in storage, where a start reads its term. In a new log, or one that a snapshot has replaced,
    storage lacks it. The *tail*, the newest entries, is in memory whether or not it is stored.
    """

    def __init__(
        self,
        *,
        terms: Sequence[tuple[int, int]],
        last_index: int,
        tail: Iterable[Entry],
        read_entries: EntryReader,
        sizes: EntrySizes | None = None,
        stored_from: int | None = None,
        summarized_index: int = 0,
    ) -> None:
        """The log as storage contains it.

        `terms`: (index, term) of the first entry of each term; the first index is `first_index`. `tail`: the entries up
        to `last_index` that must be in memory, without gaps. `sizes`: of all entries from `first_index` on; without it
        storage has none. `stored_from`: the lowest index in storage, which may be before the log (unrelated to the
        method of that name).
        """
        self._term_starts = [index for index, _ in terms]
        self._terms = [term for _, term in terms]
        self.first_index = self._term_starts[0]
        """The index before the first entry. The terms are known from this index on."""
        self.last_index = self.written_index = self.durable_index = last_index
        """`written_index`: storage has the entries up to here. `durable_index`: they are synced up to here."""
        self.last_term = self._terms[-1]
        self._tail = list(tail)
        self._tail_bytes = sum(len(entry.encoded) for entry in self._tail)
        self._read_entries = read_entries
        assert self.first_index <= last_index, "the log ends before it begins"
        assert not self._tail or self._tail[-1].index == last_index, "the entries in memory are not the last ones"
        assert not self._tail or self._tail[0].index == self._tail_start, "the entries in memory have a gap"
        assert sizes is not None or self.first_index == last_index, "the sizes of the entries are unknown"
        self.sizes = sizes or sizes_after(last_index)
        self.compacted = range(self.first_index if stored_from is None else stored_from, self.first_index)
        """Indexes of compacted entries that storage may still contain."""
        self.compacted_bytes: int | None = None if self.compacted else 0
        """Their size, if it is known exactly."""
        self.summarized_index = summarized_index
        """Where the stored summary ends (replication/log_summary.py). A start reads the entries from here on."""
        self.appended_bytes = 0
        """The bytes of all entries appended since this process opened the log."""
        self._truncated = range(0)
        """Indexes of truncated entries that storage still contains."""

    @property
    def size_bytes(self) -> int:
        return self.sizes.total

    @property
    def _tail_start(self) -> int:
        return self.last_index + 1 - len(self._tail)

    def term(self, index: int) -> int | None:
        """The term of the entry; None if it is compacted or does not exist yet. The term at index 0 is 0."""
        if self._term_starts[-1] <= index <= self.last_index:
            return self.last_term
        if not self._term_starts[0] <= index <= self.last_index:
            return None
        return self._terms[bisect_right(self._term_starts, index) - 1]

    def terms_up_to(self, index: int) -> list[tuple[int, int]]:
        """(index, term) of the first entry of each term."""
        return list(zip(self._term_starts[: bisect_right(self._term_starts, index)], self._terms, strict=False))

    def find_conflict_by_term(self, index: int, term: int) -> int:
        """The last index up to `index` whose term is at most `term`; `first_index` if there is none.

        Another log that has `term` at `index` can match this one at most up to there (section 3.5).
        """
        position = min(index, self.last_index)
        while position > self.first_index and (self.term(position) or 0) > term:
            position = self._term_starts[bisect_right(self._term_starts, position) - 1] - 1
        return max(position, self.first_index)

    def append(self, entry: Entry) -> None:
        assert entry.index == self.last_index + 1, f"entry {entry.index} after {self.last_index}"
        assert entry.term >= self.last_term, "the term of an entry is lower than that of the entry before"
        if entry.term > self.last_term:
            self._term_starts.append(entry.index)
            self._terms.append(entry.term)
            self.last_term = entry.term
        size = len(entry.encoded)
        self._tail.append(entry)
        self._tail_bytes += size
        self.appended_bytes += size
        self.sizes.add(size)
        self.last_index = entry.index

    def truncate(self, index: int) -> None:
        """Removes the entries from `index` on, which conflict with the log of a leader (section 3.5)."""
        assert index >= self._tail_start, "an entry that may be committed would be removed"
        stored = self.stored_from(index)
        if index < stored.stop:
            self._truncated = stored
        self.written_index = min(self.written_index, index - 1)
        self.durable_index = min(self.durable_index, index - 1)
        removed = self._tail[index - self._tail_start :]
        del self._tail[index - self._tail_start :]
        self._tail_bytes -= sum(len(entry.encoded) for entry in removed)
        self.sizes.remove_from(index)
        self.last_index = index - 1
        while self._term_starts[-1] > self.last_index:
            self._term_starts.pop()
            self._terms.pop()
        self.last_term = self._terms[-1]

    # Storage

    def take_unwritten(self) -> tuple[Sequence[Entry], range]:
        """The entries that storage lacks, and the indexes that it must delete first. The caller must store them now."""
        unwritten = self.last_index - self.written_index
        entries = self._tail[-unwritten:] if unwritten else ()
        truncated, self._truncated = self._truncated, range(0)
        self.written_index = self.last_index
        return entries, truncated

    def persisted(self, index: int, term: int) -> None:
        """Records that storage has synced the log as it was when this entry was the last one.

        If the log still has this entry, all entries before it are durable, too (log matching, section 3.5). If it was
        replaced in the meantime, the new entries are not durable yet.
        """
        if index > self.durable_index and self.term(index) == term:
            self.durable_index = index

    def stored_from(self, index: int) -> range:
        """The entries that storage must delete if the log ends before `index`, including truncated ones."""
        end = max(self.written_index + 1, self._truncated.stop)
        return range(min(index, self._truncated.start) if self._truncated else index, end)

    def entries(self, first: int, last: int, bytes_max: int) -> Sequence[Entry]:
        """The first of the entries first … last that fit into `bytes_max`; at least one, if there is one.

        Raises EntryUnavailable. The caller should then compact the applied entries.
        """
        if first == last == self.last_index and self._tail:
            return self._tail[-1:]
        found: list[Entry] = []
        size = 0
        for entry in self._between(first, min(last, self.last_index), bytes_max):
            size += len(entry.encoded)
            if found and size > bytes_max:
                break
            found.append(entry)
        return found

    def cached(self, index: int) -> Entry | None:
        """The entry, if it is in memory."""
        return self._tail[index - self._tail_start] if self._tail_start <= index <= self.last_index else None

    def is_evicted(self, index: int) -> bool:
        """Whether the entry is before the tail, so that it would have to be read from storage."""
        return index < self._tail_start

    def _between(self, first: int, last: int, bytes_max: int) -> Sequence[Entry]:
        start = self._tail_start
        if first >= start:
            return self._tail[first - start : last + 1 - start]
        return self._read_entries(first, min(last, start - 1, first + ENTRIES_IN_MEMORY_MAX - 1), bytes_max)

    def evict(self, applied_index: int, bytes_max: int = BYTES_IN_MEMORY_MAX) -> None:
        """Drops applied entries from memory, but not from storage, beyond a limit. Keeps half, so that this is rare."""
        if len(self._tail) <= ENTRIES_IN_MEMORY_MAX and self._tail_bytes <= bytes_max:
            return
        applied_count = applied_index + 1 - self._tail_start
        count = max(0, len(self._tail) - ENTRIES_IN_MEMORY_MAX // 2)  # how many to drop
        size = sum(len(entry.encoded) for entry in self._tail[count:applied_count])
        while size > bytes_max // 2:
            size -= len(self._tail[count].encoded)
            count += 1
        self._evict(min(count, applied_count))

    def _evict(self, count: int) -> None:
        if count > 0:
            self._tail_bytes -= sum(len(entry.encoded) for entry in self._tail[:count])
            del self._tail[:count]

    def first_index_within(self, bytes_max: int) -> int:
        """The `first_index` with which the log fits. If it has to move, an eighth is left free, so that is rare."""
        if self.size_bytes <= bytes_max:
            return self.first_index
        return min(self.last_index, self.sizes.index_after(self.size_bytes - bytes_max * 7 // 8))

    def restore(self, index: int, term: int) -> bool:
        """Continues from a snapshot whose last entry has this index and term (figure 5.3, steps 6 and 7).

        Later entries remain if the log contains the last entry of the snapshot. Otherwise the log is replaced, and the
        result is False. The caller has deleted the entries of `stored_from(index)` from storage then.
        """
        if self.term(index) == term:
            self.compact(index)
            self.written_index = max(self.written_index, index)
            return True
        self._mark_compacted(index)
        self._term_starts, self._terms = [index], [term]
        self.last_term = term
        self.first_index = self.last_index = self.written_index = self.durable_index = index
        self._tail.clear()
        self._truncated = range(0)
        self.sizes = sizes_after(index)
        self._tail_bytes = 0
        return False

    def compact(self, index: int) -> None:
        """Removes the entries before `index`, and that at `index` except for its term."""
        term = self.term(index)
        assert term is not None, "the term of the entry is unknown"
        self._mark_compacted(index)
        self.sizes.remove_before(index)
        position = bisect_right(self._term_starts, index) - 1
        self._term_starts[: position + 1] = [index]
        self._terms[: position + 1] = [term]
        self.first_index = index
        self._evict(index + 1 - self._tail_start)

    def _mark_compacted(self, index: int) -> None:
        self.compacted = range(self.compacted.start, index)
        if self.compacted_bytes is not None and self.sizes.is_exact_before(index):
            self.compacted_bytes += self.sizes.before(index)
        else:
            self.compacted_bytes = None

    def deleted_before(self, index: int) -> None:
        """Records that storage has deleted the compacted entries before `index`."""
        self.compacted = range(index, self.first_index)
        self.compacted_bytes = None if self.compacted else 0


def sizes_after(index: int) -> EntrySizes:
    """The sizes of an empty log whose `first_index` is `index`. No entry is stored there, so it counts as 0 bytes."""
    sizes = EntrySizes(index)
    sizes.add(0)
    return sizes
