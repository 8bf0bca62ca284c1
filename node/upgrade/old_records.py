"""Computes the final records of a format 1 partition: its rows, with the unapplied log entries applied to them."""

from collections import Counter
from collections.abc import Iterator

from ...ring.topology import partition_of_group
from ..state.statemachine.encoding import StoredRecord
from ..state.storage import keyspace
from ..state.storage.checksums import Damaged
from ..state.storage.keyspace import PREFIX_BYTES, Kind
from .format_1 import OldMutation, decode_old_command, decode_old_row, old_partition_of, old_record_bytes
from .old_replicas import RecordSource

WINDOW_MS = 300_000
MINUTE_MS = 60_000
OUTCOMES_MAX = 1_000_000
"""The constants of deduplication in format 1. They decide which commands of a log have an effect."""


class OldPartition:
    """Applies the unapplied entries in memory, where the earlier release also kept them. Raises Damaged.

    `revision` and `log_time_ms` are those after the last entry. `unapplied_writes` counts the changes that it has made.
    """

    def __init__(self, source: RecordSource) -> None:
        self._engine, self._group, self._state = source.base.node.engine, source.base.group, source.base.state
        self._changed: dict[bytes, StoredRecord | None] = {}
        self.revision, self.log_time_ms = self._state.revision, self._state.log_time_ms
        if source.base.state.applied_index < source.newest.last_index:
            self._apply_entries(source)
        self.unapplied_writes = self.revision - self._state.revision

    def records(self, partitions: int) -> Iterator[tuple[bytes, StoredRecord]]:
        """Each key and its record, in no order. Raises Damaged, at the latest after the last one."""
        keys = size = 0
        for stored_key, stored in self._engine.rows(*keyspace.kind_range(Kind.ROW, self._group)):
            key, record = stored_key[PREFIX_BYTES:], decode_old_row(stored)
            if old_partition_of(key, partitions) != partition_of_group(self._group):
                raise Damaged("a key is damaged")  # keys have no checksum
            keys += 1
            size += old_record_bytes(key, record)
            if key not in self._changed:
                yield key, record
        if (keys, size) != (self._state.keys, self._state.bytes):
            raise Damaged(f"it has {keys} records of {size} bytes, not {self._state.keys} of {self._state.bytes}")
        yield from ((key, record) for key, record in self._changed.items() if record is not None)

    def _apply_entries(self, source: RecordSource) -> None:
        """Apply the entries. Skips repeated and expired commands, and those for whose outcome there was no room."""
        stored = self._engine.rows(*keyspace.kind_range(Kind.DEDUPE, self._group))
        by_minute = Counter(int.from_bytes(key[PREFIX_BYTES : PREFIX_BYTES + 8], "big") for key, _ in stored)
        if by_minute.total() != self._state.dedupe_records:
            raise Damaged(f"it has {by_minute.total()} outcomes of requests, not {self._state.dedupe_records}")
        added: set[bytes] = set()
        evicted = 0
        for entry in source.unapplied_entries():
            self.log_time_ms = max(self.log_time_ms, entry.log_time_ms)
            oldest_ms = self.log_time_ms - WINDOW_MS
            expired = sum(count for minute, count in by_minute.items() if minute < oldest_ms // MINUTE_MS)
            evicted = min(expired, evicted + 2 * len(entry.commands) + 16)  # the rate at which format 1 evicts
            for command in map(decode_old_command, entry.commands):
                minute = command.anchor_ms // MINUTE_MS
                key = keyspace.dedupe_key(self._group, minute, command.request_id)
                is_refused = command.anchor_ms < oldest_ms or by_minute.total() - evicted >= OUTCOMES_MAX
                if is_refused or key in added or self._engine.get(key) is not None:
                    continue
                added.add(key)
                by_minute[minute] += 1
                for mutation in command.mutations:
                    self._mutate(mutation)

    def _mutate(self, mutation: OldMutation) -> None:
        key, value, indexes = mutation
        if key in self._changed:
            old = self._changed[key]
        else:
            stored = self._engine.get(keyspace.row_key(self._group, key))
            old = None if stored is None else decode_old_row(stored)
        if value is None and old is None:
            return
        self.revision += 1
        created = old.create_version if old else self.revision
        self._changed[key] = None if value is None else StoredRecord(value, self.revision, created, indexes)
