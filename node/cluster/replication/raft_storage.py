"""Stores the Raft state of a replica (log entries, term and vote) in the engine, and loads it when the node starts."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import (
    GroupState,
    HardState,
    LogEntry,
    LogSummary,
    ReplicaRecord,
)

from ...state.raft.configuration import Configuration
from ...state.raft.entry_sizes import EntrySizes
from ...state.raft.log import Entry, EntryUnavailable, Log, sizes_after
from ...state.raft.states import RecoveredReplica, Writes
from ...state.storage import keyspace
from ...state.storage.checksums import HEADER_BYTES, Damaged, add_checksum, decode_message
from ...state.storage.engine import Engine, WriteBatch
from ...state.storage.replica_records import HEALTHY
from ...state.storage.scanning import scan_all
from .log_summary import load_summary

ENTRIES_PER_RANGE_MIN = 64
"""Consecutive log entries that are deleted as a range instead of one by one. With a range for every 8 entries, reads in
RocksDB took three times as long. With one for every 64 they were not slower than before."""

APPLIED_ENTRIES_READ_MAX = 50_000
"""The most applied entries that a start reads without a usable summary. Earlier ones count as compacted, which may cost
a member a snapshot. Reading millions would outlast the probes of an orchestrator, at each start again.
"""

APPLIED_BYTES_HELD_MAX = 16 * 1024 * 1024
"""If the state is lost, all entries count as not applied, and are held in memory. A longer log counts as compacted."""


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


def delete_compacted(
    engine: Engine, batch: WriteBatch, group: int, log: Log, entries_max: int, bytes_max: int
) -> tuple[int, int]:
    """Stage deleting the oldest compacted entries within both limits, or one larger. Returns their number and size."""
    indexes, size = log.compacted, log.compacted_bytes
    count = len(indexes)
    if size is None or count > entries_max or (size > bytes_max and count > 1):
        rows = engine.scan(*keyspace.log_range(group, indexes[0], indexes[-1]), limit=entries_max, bytes_max=bytes_max)
        size = sum(len(stored) for _, stored in rows)
        if len(rows) == entries_max or size >= bytes_max:
            if size > bytes_max and len(rows) > 1:
                size -= len(rows.pop()[1])
            indexes = range(indexes.start, keyspace.split_log_key(rows[-1][0])[1] + 1)
        count = len(rows)
    delete_entries(batch, group, indexes)
    log.deleted_before(indexes.stop)
    return count, size


def load_replica(engine: Engine, group: int, record: ReplicaRecord, state: GroupState) -> RecoveredReplica:
    """Load a replica's Raft state. `state` is the rows' position, or their last valid one. Raises RaftStateLost."""
    configurations = [(state.configuration_index, Configuration.decode(state.configuration))]
    log = load_log(engine, group, state)
    log_time_ms = state.log_time_ms
    for entry in log.entries(state.applied_index + 1, log.last_index, 1 << 62):  # no limit on bytes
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
    """The stored term and vote. Raises RaftStateLost if they are missing or damaged."""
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

    last: int
    sizes: EntrySizes
    terms: list[tuple[int, int]] = field(default_factory=list)
    """The first index of each term."""
    unapplied: list[Entry] = field(default_factory=list)
    """The entries that are not applied yet."""

    @classmethod
    def after(cls, index: int, term: int) -> "EntryRun":
        """A run that continues from an entry of which only the term is known."""
        return cls(index, sizes_after(index), [(index, term)])

    @classmethod
    def before(cls, entry: Entry, summary: LogSummary | None) -> "EntryRun":
        """The run to which an applied entry is appended if the one before it was not read."""
        if (
            summary is None
            or (summary.last_index, summary.terms[-1]) != (entry.index, entry.term)
            or summary.last_header != add_checksum(entry.encoded)[:HEADER_BYTES]
        ):
            return cls(entry.index - 1, EntrySizes(entry.index))
        sizes = EntrySizes(summary.term_starts[0])
        for size, count in zip(summary.span_bytes, summary.span_entries, strict=True):
            sizes.add(size, count)
        return cls(entry.index - 1, sizes, list(zip(summary.term_starts, summary.terms, strict=True)))

    def append(self, entry: Entry, *, is_applied: bool) -> None:
        self.last = entry.index
        self.sizes.add(len(entry.encoded))
        if not self.terms or self.terms[-1][1] < entry.term:
            self.terms.append((entry.index, entry.term))
        if not is_applied:
            self.unapplied.append(entry)


def load_log(engine: Engine, group: int, state: GroupState) -> Log:
    """The stored log. Entries that are not applied are kept in memory, and those in its summary are not read.

    Only the last run of consecutive entries belongs to the log. Applied entries before it count as compacted: a damaged
    entry, or a log that a snapshot has replaced, separates them. Raises RaftStateLost if an entry that is not applied
    is missing or damaged.
    """
    applied = state.applied_index
    if applied == 0:
        check_whole_log_fits(engine, group)
    summary = load_summary(engine, group, applied)
    summarized_index = 0 if summary is None else summary.last_index
    run = EntryRun.after(0, 0)
    for index, entry in scan_entries(engine, group, max(summarized_index, applied - APPLIED_ENTRIES_READ_MAX)):
        if index > max(run.last, applied) + 1:
            raise RaftStateLost(f"its log has a gap before {index}")
        if entry is None:
            if index > applied:
                raise RaftStateLost(f"entry {index} of its log is damaged")
            continue
        if index != run.last + 1:
            run = EntryRun.after(applied, state.applied_term) if index > applied else EntryRun.before(entry, summary)
        run.append(entry, is_applied=index <= applied)
    if run.last < applied:
        run = EntryRun.after(applied, state.applied_term)
    oldest = engine.scan(*keyspace.kind_range(keyspace.Kind.LOG, group), limit=1)
    stored_from = keyspace.split_log_key(oldest[0][0])[1] if oldest else applied
    log = Log(
        terms=run.terms,
        last_index=run.last,
        tail=run.unapplied,
        read_entries=partial(load_entries, engine, group),
        sizes=run.sizes,
        stored_from=stored_from,
        summarized_index=summarized_index,
    )
    if stored_from > log.first_index + 1:  # they were deleted after the summary was written
        log.compact(stored_from)
    return log


def check_whole_log_fits(engine: Engine, group: int) -> None:
    """Raise RaftStateLost if the log is too long to hold in memory, which would be exhausted at every start."""
    known = load_summary(engine, group, applied_index=1 << 64)  # accept a summary up to any index
    if known and (known.last_index > APPLIED_ENTRIES_READ_MAX or sum(known.span_bytes) > APPLIED_BYTES_HELD_MAX):
        raise RaftStateLost("its state is lost, and its log is too long to be read without it")


def scan_entries(engine: Engine, group: int, first: int = 0) -> Iterator[tuple[int, Entry | None]]:
    """The stored entries from `first` on with their indexes, in order. None stands for a damaged entry."""
    end = keyspace.kind_range(keyspace.Kind.LOG, group).end
    for key, stored in scan_all(engine, keyspace.log_key(group, first), end):
        index = keyspace.split_log_key(key)[1]
        try:
            yield index, decode_stored_entry(index, stored)
        except Damaged:
            yield index, None


def decode_stored_entry(index: int, stored: bytes) -> Entry:
    """Decode a stored log entry. Raises Damaged."""
    content = decode_message(LogEntry, stored)
    return Entry(index, content.term, stored[HEADER_BYTES:], content)


def load_entries(engine: Engine, group: int, first: int, last: int, bytes_max: int) -> list[Entry]:
    """Read stored entries, as an `EntryReader`. Raises EntryUnavailable if one is missing or damaged."""
    rows = engine.scan(*keyspace.log_range(group, first, last), limit=last + 1 - first, bytes_max=max(1, bytes_max))
    try:
        entries = [decode_stored_entry(keyspace.split_log_key(key)[1], stored) for key, stored in rows]
    except Damaged as error:
        raise EntryUnavailable(f"an entry of the log of group {group} is damaged: {error}") from error
    if not entries or entries[-1].index != first + len(entries) - 1:
        raise EntryUnavailable(f"entries {first} to {last} of the log of group {group} are not complete")
    return entries
