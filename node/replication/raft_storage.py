"""Stores the Raft state of a replica (log entries, term and vote) in the engine, and loads it when the node starts."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial

from ...api.proto.ringhold.storage.v1.records_pb2 import GroupState, HardState, LogEntry, ReplicaRecord
from ..raft.compacted import CompactedEntries
from ..raft.configuration import Configuration
from ..raft.log import Entry, EntryUnavailable, Log
from ..raft.states import RecoveredReplica, Writes
from ..storage import keyspace
from ..storage.checksums import HEADER_BYTES, Damaged, add_checksum, decode_message
from ..storage.engine import Engine, WriteBatch
from ..storage.replica_records import HEALTHY
from ..storage.scanning import scan_all

ENTRIES_PER_RANGE_MIN = 64
"""Consecutive log entries that are deleted as a range instead of one by one. With a range for every 8 entries, reads in
RocksDB took three times as long. With one for every 64 they were not slower than before."""


class RaftStateLost(Exception):
    """The log or the vote of a replica is missing or damaged, so its earlier promises are unknown."""


def put_writes(batch: WriteBatch, group: int, writes: Writes) -> int:
    """Stage the log entries and the vote of a replica. Returns the approximate number of bytes."""
    if writes.truncated:
        delete_entries(batch, group, writes.truncated)
    size = 0
    for entry in writes.entries:
        batch.put(keyspace.log_key(group, entry.index), add_checksum(entry.encoded))
        size += len(entry.encoded)
    if writes.hard_state is not None:
        batch.put(keyspace.vote_key(group), add_checksum(writes.hard_state.SerializeToString()))
    return size


def delete_entries(batch: WriteBatch, group: int, indexes: range) -> None:
    """Stage the deletion of consecutive log entries, except for those that the same batch stores."""
    if len(indexes) >= ENTRIES_PER_RANGE_MIN:
        batch.delete_range(*keyspace.log_range(group, indexes[0], indexes[-1]))
        return
    for index in indexes:
        batch.delete(keyspace.log_key(group, index))


def load_replica(engine: Engine, group: int, record: ReplicaRecord, state: GroupState) -> RecoveredReplica:
    """Load the Raft state of a replica. Raises RaftStateLost.

    `state` is the position of the rows, or the last valid one if they can't be used.
    """
    configurations = [(state.configuration_index, Configuration.decode(state.configuration))]
    log = load_log(engine, group, state)
    log_time_ms = state.log_time_ms
    for entry in log.entries(state.applied_index + 1, log.last_index, 1 << 62):
        log_time_ms = max(log_time_ms, entry.content.log_time_ms)
        if entry.content.HasField("configuration"):
            configurations.append((entry.index, Configuration.decode(entry.content.configuration)))
    return RecoveredReplica(
        replica_id=record.replica_id,
        hard_state=load_hard_state(engine, group),
        applied_index=state.applied_index,
        log_time_ms=log_time_ms,
        log=log,
        configurations=configurations,
        is_healthy=record.status == HEALTHY,
    )


def load_hard_state(engine: Engine, group: int) -> HardState:
    """Raises RaftStateLost if term and vote are missing or damaged."""
    vote = engine.get(keyspace.vote_key(group))
    if vote is None:
        raise RaftStateLost("its vote is missing")
    try:
        return decode_message(HardState, vote)
    except Damaged as error:
        raise RaftStateLost(f"its vote is damaged: {error}") from error


@dataclass(slots=True)
class EntryRun:
    """A run of readable log entries with consecutive indexes."""

    first: int
    last: int
    sizes: list[int] = field(default_factory=list)
    """The size of each entry in bytes."""
    terms: list[tuple[int, int]] = field(default_factory=list)
    """The first index of each term."""
    unapplied: list[Entry] = field(default_factory=list)
    """The entries that are not applied yet."""

    def append(self, entry: Entry, *, is_applied: bool) -> None:
        self.last = entry.index
        self.sizes.append(len(entry.encoded))
        if not self.terms or self.terms[-1][1] < entry.term:
            self.terms.append((entry.index, entry.term))
        if not is_applied:
            self.unapplied.append(entry)


def load_log(engine: Engine, group: int, state: GroupState) -> Log:
    """The stored log. Entries that are not applied are kept in memory.

    Only the last run of consecutive entries belongs to the log. Applied entries before it count as compacted: a damaged
    entry, or a log that a snapshot has replaced, separates them. Raises RaftStateLost if an entry that is not applied
    is missing or damaged.
    """
    applied = state.applied_index
    run, compacted = EntryRun(1, 0), CompactedEntries()
    for index, entry in scan_entries(engine, group):
        if index > max(run.last, applied) + 1:
            raise RaftStateLost(f"its log has a gap before {index}")
        if entry is None and index > applied:
            raise RaftStateLost(f"entry {index} of its log is damaged")
        if entry is None or index != run.last + 1:
            compacted.add(run.first, run.sizes)
            run = EntryRun(index, index - 1)
        if entry is not None:
            run.append(entry, is_applied=index <= applied)
        else:
            compacted.add(index, [0])
            run = EntryRun(index + 1, index)
    read_entries = partial(load_entries, engine, group)
    if run.last < run.first or run.last < applied:
        compacted.add(run.first, run.sizes)
        return Log(
            terms=[(applied, state.applied_term)],
            last_index=applied,
            tail=(),
            read_entries=read_entries,
            compacted=compacted,
        )
    terms = [(0, 0), *run.terms] if run.first == 1 else run.terms
    if run.first == applied + 1:
        terms = [(applied, state.applied_term), *run.terms]
    return Log(
        terms=terms,
        last_index=run.last,
        tail=run.unapplied,
        read_entries=read_entries,
        sizes=run.sizes,
        compacted=compacted,
    )


def scan_entries(engine: Engine, group: int) -> Iterator[tuple[int, Entry | None]]:
    """All stored entries with their indexes, in order. None stands for a damaged entry."""
    for key, stored in scan_all(engine, *keyspace.kind_range(keyspace.Kind.LOG, group)):
        index = keyspace.split_log_key(key)[1]
        try:
            yield index, decode_stored_entry(index, stored)
        except Damaged:
            yield index, None


def decode_stored_entry(index: int, stored: bytes) -> Entry:
    """Raises Damaged."""
    content = decode_message(LogEntry, stored)
    return Entry(index, content.term, stored[HEADER_BYTES:], content)


def load_entries(engine: Engine, group: int, first: int, last: int) -> list[Entry]:
    """The entries from `first` to `last`. Raises EntryUnavailable if one is missing or damaged."""
    bounds = keyspace.log_range(group, first, last) if first <= last else (b"", b"")
    try:
        rows = scan_all(engine, *bounds)
        entries = [decode_stored_entry(keyspace.split_log_key(key)[1], stored) for key, stored in rows]
    except Damaged as error:
        raise EntryUnavailable(f"an entry of the log of group {group} is damaged: {error}") from error
    if [entry.index for entry in entries] != list(range(first, last + 1)):
        raise EntryUnavailable(f"entries {first} to {last} of the log of group {group} are not complete")
    return entries
