"""Keeps the index rows of a partition in step with its records, also if they are too many for one slice (P4, P8).

A small transaction can delete 250 records with 4,096 entries each, and must change all records in one engine write. So
a replica may *postpone* index rows: with a record it stores which entries the index still has for it, and writes the
difference in the next slices. Until then it applies nothing else of the partition, and answers no index query of it.
See docs/internals/consensus.md, "Postponed index rows".

A record's *content* is `size of the entries (4) | entries | value`. An entry is stored as `size (4) | name | value`,
with name and value each ending in END. Its *index row* has the key `prefix | name | value | record's key`, and no
value. A row of the kind POSTPONED has the key of its record, and the old content without the value as its payload.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState
from ringhold.core.language.indexes.field_values import FIRST_ENTRIES_MAX
from ringhold.core.language.indexes.index_derivation import RECORD_ENTRIES_MAX

from ..storage.checksums import Damaged, add_checksum, verify_checksum
from ..storage.engine import Reader
from ..storage.keyspace import END, PREFIX_BYTES, Kind, kind_range, prefix, row_key
from .cost import ENTRY_WORK, ROW_WORK, Cost
from .declared_indexes import DeclaredIndexes
from .encoding import NO_INDEXES, ROW_HEAD_BYTES, SIZE_BYTES, split_valid_indexes, stored_entries, with_derived
from .entry_progress import EntryProgress
from .staged import StagedBatch
from .unique_entries import UniqueEntries, name_of

LOOKUPS_MAX = 32
"""The unique entries of a postponed record that are looked up one by one. With more, parsing it costs less."""

LONG_LIST_VALUES_MAX = RECORD_ENTRIES_MAX
"""The limit for the sum of `long_list_values` in a command that can't pause. Any one record must fit."""

PREFETCHED_ENTRY_BYTES_MAX = 16 * 1024
"""The index rows of a record with more entries are not prefetched: parsing them would hold the GIL."""


class IndexRows:
    """The index rows of one partition. Its methods raise Damaged."""

    def __init__(self, *, group: int, state: GroupState, indexes: DeclaredIndexes, unique: UniqueEntries) -> None:
        self._group = group
        self._state = state
        self._indexes = indexes
        self._unique = unique
        self._index_prefix = prefix(Kind.INDEX, group)

    def replace(self, key: bytes, old_content: bytes, new_content: bytes, staged: StagedBatch) -> None:
        """Delete the entries that only the old content has, and add those that only the new one has, now or later."""
        self._indexes.note_value(new_content, staged)
        new = without_value(new_content)
        if old_content.startswith(new):  # the same entries, because both begin with their size
            return
        entries = split_valid_indexes(new)
        if len(entries) > 1:  # never later, because replicas do not postpone the same records
            self._indexes.note_entries(entries, staged)
        old = NO_INDEXES if old_content is NO_INDEXES else without_value(old_content)
        count = (old.count(END) + new.count(END)) // 2  # each entry has two ENDs
        work = len(old) + len(new) + count * (len(key) + ROW_WORK + ENTRY_WORK)
        # Once a record is postponed, its old content no longer says what the index has. So all later ones are, too.
        if self._state.postponed_records or staged.cost.work + work > staged.postpone_at_work:
            staged.cost.work += work  # ends the slice as soon as the command allows that
            self._postpone(key, old, new, staged)
        elif old == NO_INDEXES:  # as below, but faster
            staged.cost.written += len(new) - SIZE_BYTES + len(entries) * (len(key) - SIZE_BYTES)
            staged.cost.work += work
            self._write(key, (), entries, staged)
        else:
            # `add_entries` counts the cost, and returns the difference: (lost, gained).
            self._write(key, *staged.cost.add_entries(key, stored_entries(old), entries), staged)

    def _postpone(self, key: bytes, old: bytes, new: bytes, staged: StagedBatch) -> None:
        place = postponed_key(self._group, key)
        if not self._state.postponed_records or staged.get(place) is None:
            staged.changes[place] = add_checksum(old)
            self._state.postponed_records += 1
        # The outcome of the command depends on the rows of unique indexes, so these can't wait.
        names = self._unique.names_on(key, staged)
        if any(name in old or name in new for name in names):
            had = self._unique_entries(key, old, staged)
            has = [entry for entry in split_valid_indexes(new) if entry.startswith(names)]
            self._write(key, *Cost().add_entries(key, had, has), staged)  # only the difference: `catch_up` counts

    def _unique_entries(self, key: bytes, old: bytes, staged: StagedBatch) -> list[bytes]:
        """The entries of a stored record in unique indexes. If they are few, its thousands of others are not parsed."""
        names = self._unique.names_on(key, staged)
        candidates = list(islice(possible_entries(old, names), LOOKUPS_MAX + 1))
        if len(candidates) > LOOKUPS_MAX:
            return [entry for entry in stored_entries(old) if entry.startswith(names)]
        # The rows of unique indexes are never behind, so they tell which candidates are real.
        return [entry for entry in candidates if self._unique.has(entry, key, staged)]

    def catch_up(self, progress: EntryProgress, staged: StagedBatch) -> None:
        """Write postponed rows until there are none, or the slice is full."""
        start, end = kind_range(Kind.POSTPONED, self._group)
        while self._state.postponed_records:
            found = staged.scan(start, end, limit=1)
            if not found:
                raise Damaged("the group has fewer postponed records than its state says")
            start, stored = found[0]
            if not self._catch_up_record(start[PREFIX_BYTES:], decode_postponed(stored), progress, staged):
                return
            staged.changes[start] = None
            self._state.postponed_records -= 1
            progress.index_rows = 0
            if staged.must_pause:
                return

    def _catch_up_record(self, key: bytes, old: list[bytes], progress: EntryProgress, staged: StagedBatch) -> bool:
        """Write one record's postponed rows. False after a pause; the record, and so its difference, stays the same."""
        stored = staged.get(row_key(self._group, key))
        new = [] if stored is None else stored_entries(verify_checksum(stored)[ROW_HEAD_BYTES:])
        lost, gained = Cost().add_entries(key, old, new)  # only the difference; the loop counts the cost
        changed = [*lost, *gained]
        cost = staged.cost
        for entry in changed[progress.index_rows :]:  # earlier slices have written the first ones
            index_key = self._index_prefix + entry + key
            if progress.index_rows < len(lost):
                staged.changes[index_key] = None
                cost.add_rows(deleted=len(entry) + len(key))
            else:
                staged.changes[index_key] = b""
                cost.add_rows(written=len(entry) + len(key))
            cost.work += ROW_WORK
            progress.index_rows += 1
            # Reading and parsing a large record can fill a slice. If that counted here, each would write only one row.
            if cost.work >= staged.pause_at_work:
                break
        cost.work += (len(old) + len(new)) * ENTRY_WORK
        return progress.index_rows >= len(changed)

    def _write(self, key: bytes, lost: Iterable[bytes], gained: Iterable[bytes], staged: StagedBatch) -> None:
        for entry in lost:
            staged.changes[self._index_prefix + entry + key] = None
        for entry in gained:
            staged.changes[self._index_prefix + entry + key] = b""


def changed_index_keys(
    contents: Mapping[bytes, bytes], built: Mapping[bytes, bytes], key: bytes, stored: bytes | None
) -> list[bytes]:
    """The index rows that writing these contents will roughly add and delete, for prefetching (`FurtherKeys`).

    `contents` and `built` are by the stored key of a record, such as `key`, whose present row is `stored`. The rows in
    `built` instead gain those entries from a build step, and keep their others.
    """
    if key not in contents:
        return []
    new = with_derived(NO_INDEXES, built[key]) if key in built else without_value(contents[key])
    try:
        old = NO_INDEXES if stored is None or key in built else without_value(verify_checksum(stored)[ROW_HEAD_BYTES:])
        if old == new or len(old) + len(new) > PREFETCHED_ENTRY_BYTES_MAX:
            return []
        changed = set(stored_entries(old)).symmetric_difference(stored_entries(new))
    except Damaged:
        return []  # applying the command reports it
    index_prefix = bytes([Kind.INDEX]) + key[1:PREFIX_BYTES]
    return [index_prefix + entry + key[PREFIX_BYTES:] for entry in sorted(changed)]


def without_value(content: bytes) -> bytes:
    return content[: SIZE_BYTES + int.from_bytes(content[:SIZE_BYTES], "big")]


def long_list_values(old_content: bytes, new_content: bytes, unique_names: Sequence[bytes]) -> int:
    """The unique values in long lists that a record has before or after a change; 0 if it keeps all its entries.

    A *long list* is more than FIRST_ENTRIES_MAX entries of one record in one index, which release 0.2.0 does not allow.
    The count is exact, and so 0 wherever a log of 0.2.0 must replay with the same outcome. A content is empty if there
    is no record. Raises Damaged.
    """
    old = without_value(old_content or NO_INDEXES)
    new = without_value(new_content or NO_INDEXES)
    most = 0
    for content in (old, new) if old != new else ():
        if any(content.count(name) > FIRST_ENTRIES_MAX for name in unique_names):
            counts = Counter(map(name_of, stored_entries(content)))
            most = max(most, sum(counts[name] for name in unique_names if counts[name] > FIRST_ENTRIES_MAX))
    return most


def possible_entries(content: bytes, names: Iterable[bytes]) -> Iterator[bytes]:
    """All entries with these escaped names, and false ones where a value or another name ends like such a name."""
    for name in names:
        start = content.find(name)
        while start >= 0 and (end := content.find(END, start + len(name))) >= 0:
            yield content[start : end + len(END)]
            start = content.find(name, start + 1)


def postponed_key(group: int, key: bytes) -> bytes:
    return prefix(Kind.POSTPONED, group) + key


def decode_postponed(stored: bytes) -> list[bytes]:
    """The entries that the index had for a record when it was postponed. Raises Damaged."""
    return stored_entries(verify_checksum(stored))


def is_postponed(reader: Reader, group: int, key: bytes) -> bool:
    """Whether the index rows of a record may differ from its entries."""
    return reader.get(postponed_key(group, key)) is not None
