"""Applies the committed entries of all groups, in slices that do not block the event loop (P8).

A *slice* is the work between two turns of the event loop. Entries that do not fit stay in their group's *backlog*.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import chain, groupby
from typing import NamedTuple, TypeAlias

import msgspec

from ...api.limits import KIB, MIB
from ..raft.replica import Replica
from ..raft.states import CommittedEntry
from ..runtime.clock import Clock
from ..runtime.slices import COMMANDS_S_MAX, Slice
from ..statemachine.contract import StateMachine, UnknownCommand
from ..statemachine.cost import SLICE_WORK_MAX
from ..statemachine.index_rows import changed_index_keys
from ..statemachine.records import RecordStateMachine
from ..statemachine.staged import StagedBatch
from ..storage import keyspace
from ..storage.checksums import Damaged
from ..storage.cold_reads import ColdReadDetector
from ..storage.engine import Engine, WriteBatch
from .pending import PendingCommand
from .raft_storage import delete_compacted
from .usage_counters import UsageCounters

EntryObserver: TypeAlias = Callable[[Mapping[bytes, bytes | None]], None]
"""Gets all changes of the unwritten batch after each entry of its group, and after each pause within an entry."""

WARMED_BYTES_MAX = 16 * 1024 * 1024
"""The group commit waits for no more than this. Such large records are applied in many cycles anyway."""


@dataclass(frozen=True, slots=True)
class ApplierConfig:
    """The limits of one slice of applying, of storing entries, and of compacting the logs.

    * `reads_max`, `bytes_max`: rows that are read, and bytes of entries that are applied, before other tasks get a
      turn. A command reads the outcome of its request and the row of each mutation. That takes 15 to 20 µs for each
      row, including everything that follows, so that a slice takes less than 5 ms (P8). A single log entry keeps to the
      same limits.
    * `work_max`: the work of a slice (statemachine/cost.py). The rest of its entries become the *backlog* of their
      groups, of which each group commit applies one slice. So heavy records delay no other group, nor storing (P12).
    * `backlog_bytes_max`: a group whose backlog has entries of this size stores no further ones.
    * `bytes_stored_max`: log entries of all groups in one engine write. Further groups wait for the next cycle.
    * `compact_entries_min`, `compact_bytes_min`: a log is compacted if at least this much can be deleted. Lowering them
      causes more work in each group commit.
    * `delete_entries_max`, `delete_bytes_max`: log entries that one group commit deletes from the engine. It may always
      delete as many bytes as it stores.
    * `sync_wait_s_max`: how long the event loop may wait for the sync of stored entries (sync_wait.py).
    """

    reads_max: int = 192
    bytes_max: int = 64 * KIB
    work_max: int = SLICE_WORK_MAX
    backlog_bytes_max: int = MIB
    bytes_stored_max: int = 512 * KIB
    compact_entries_min: int = 256
    compact_bytes_min: int = 256 * KIB
    delete_entries_max: int = 1_024
    delete_bytes_max: int = 512 * KIB
    sync_wait_s_max: float = 0.0


class EntryToApply(msgspec.Struct, frozen=True):
    """A committed entry, the state machine that applies it, and the keys that this reads."""

    group: int
    state_machine: StateMachine
    committed: CommittedEntry[PendingCommand]
    reads: Sequence[bytes]
    may_prefetch: bool = True


class AppliedEntry(msgspec.Struct, frozen=True):
    """An applied entry and the encoded outcomes of its commands."""

    group: int
    committed: CommittedEntry[PendingCommand]
    outcomes: Sequence[bytes]


class Failure(NamedTuple):
    """Why an entry can't be applied: a row is damaged, or this version can't read a command."""

    reason: str
    is_damage: bool


class FailedGroup(NamedTuple):
    """A group whose committed entries can't be applied, and the commands that wait for them.

    `failure` is None if the rows were replaced or marked damaged after the entries were taken.
    """

    group: int
    failure: Failure | None
    pending: Sequence[PendingCommand]


class Applier:
    """Applies the entries of all groups to the engine of the node."""

    def __init__(self, *, engine: Engine, config: ApplierConfig, clock: Clock) -> None:
        self._engine = engine
        self._slice = Slice(now=clock.now, seconds_max=COMMANDS_S_MAX)
        """Limits only time, between entries. The staged batch limits the work, so no state machine sees a clock."""
        self.config = config
        self.state_machines: dict[int, StateMachine] = {}
        self.tallies = UsageCounters(engine, self.state_machines)
        self.entry_observers: dict[int, list[EntryObserver]] = {}
        self.may_divide_entries = False
        """Whether a slice may end within an entry. Releases without feature level 2 can't continue from there."""
        self.may_divide_ranges = False
        """Whether a slice may end within a DELETE_RANGE, which needs feature level 3 for the same reason."""
        self.may_postpone = False
        """Whether index rows may be written after their records (statemachine/index_rows.py)."""
        self._have_postponed: set[int] = set()
        """The groups that have had postponed rows since the last moment at which no group had any."""
        self.backlog: dict[int, list[EntryToApply]] = {}
        """The entries that were taken and are not applied yet. The group that has waited longest comes first."""
        self._late_groups: set[int] = set()
        """The groups that have a backlog because a slice ran out of time before it reached them."""

    def take_slices(self, replicas: Iterable[Replica[PendingCommand]]) -> list[list[EntryToApply]]:
        """Take the committed entries of the replicas, cut into slices. There is always at least one slice."""
        taken: list[EntryToApply] = []
        for replica in replicas:
            for committed in replica.take_committed():
                state_machine, entry = self.state_machines[replica.group], committed.entry
                try:
                    keys = state_machine.keys_to_prefetch(entry.index, entry.content)
                except UnknownCommand:
                    keys = []  # `apply` meets it again
                taken.append(EntryToApply(replica.group, state_machine, committed, keys))
        return self._cut_into_slices(taken)

    def _cut_into_slices(self, entries: Iterable[EntryToApply]) -> list[list[EntryToApply]]:
        slices: list[list[EntryToApply]] = [[]]
        reads = size = 0
        for each in entries:
            reads += len(each.reads)
            size += len(each.committed.entry.encoded)
            if slices[-1] and (reads > self.config.reads_max or size > self.config.bytes_max):
                slices.append([])
                reads, size = len(each.reads), len(each.committed.entry.encoded)
            slices[-1].append(each)
        return slices

    def take_backlog(self) -> list[list[EntryToApply]]:
        """Take the backlog whose turn it is, cut into slices. What `apply` leaves is the new backlog."""
        group = self._next_in_turn()
        is_current = self.backlog[group][0].state_machine is self.state_machines.get(group)
        if group in self._late_groups and is_current and not self._have_postponed:
            return self._cut_into_slices(self._take_late())
        self._late_groups.discard(group)
        entries = self.backlog.pop(group)
        by_machine = groupby(entries, key=lambda each: each.state_machine)  # a snapshot may have replaced it meanwhile
        return [slice_ for _, own_entries in by_machine for slice_ in self._cut_into_slices(own_entries)]

    def _take_late(self) -> list[EntryToApply]:
        """Take the backlog of the late groups, which share one turn because nothing suggests heavy entries.

        A CPU limit pauses the node in the middle of a slice. One cycle for each group would then take seconds.
        """
        taken: list[EntryToApply] = []
        size = 0
        for group, entries in list(self.backlog.items()):
            if size >= self.config.bytes_max:  # nothing is stored during a turn
                break
            if group in self._late_groups and entries[0].state_machine is self.state_machines.get(group):
                self._late_groups.remove(group)
                taken += self.backlog.pop(group)
                size += sum(len(each.committed.entry.encoded) for each in entries)
        return taken

    def _next_in_turn(self) -> int:
        """The group whose backlog is next. An index query needs a moment when none of its groups has postponed rows.

        So a group that has caught up waits for the others, or two groups with heavy writes could keep queries out.
        """
        catching_up = self.catching_up()
        self._have_postponed = self._have_postponed | catching_up if catching_up else set()
        caught_up = self._have_postponed - catching_up
        return next(group for group in self.backlog if group not in caught_up)

    def catching_up(self) -> set[int]:
        """The groups that write postponed index rows in the next cycles."""
        return {group for group, entries in self.backlog.items() if entries[0].state_machine.state.postponed_records}

    def is_behind(self, replica: Replica[PendingCommand]) -> bool:
        """Whether a replica must store nothing more for now, because entries stay in memory until they are applied."""
        backlog = self.backlog.get(replica.group)
        if backlog is None:
            return False
        return sum(len(each.committed.entry.encoded) for each in backlog) >= self.config.backlog_bytes_max

    def apply(self, slice_: Sequence[EntryToApply], batch: WriteBatch) -> tuple[list[AppliedEntry], list[FailedGroup]]:  # noqa: C901 - splitting it would add a call to every entry
        """Stage what the entries change: rows, index entries, outcomes and states, for one atomic write (P4).

        If a row is damaged or a command unknown, none of the group's entries in this slice take effect, and no later
        ones until the rows are replaced.
        """
        work_max, backlog = self.config.work_max, self.backlog
        staged = self._staged(batch)
        staged.prefetch(
            chain.from_iterable(each.reads for each in slice_ if each.may_prefetch and each.group not in backlog)
        )
        applied: list[AppliedEntry] = []
        failures: dict[int, Failure | None] = {}
        self._slice.renew()  # after the prefetch, whose rows would have to be read again
        for each in slice_:
            group, state_machine, committed = each.group, each.state_machine, each.committed
            if self.state_machines.get(group) is not state_machine:
                failures.setdefault(group, None)
            if group in failures:
                continue
            is_late = applied and self._slice.spend(0)  # out of time, after at least one entry
            if is_late and group not in backlog and group != applied[-1].group:
                self._late_groups.add(group)
            if is_late or group in backlog or staged.bytes_read + staged.cost.work >= work_max:
                self._put_back(each)
                continue
            staged.changed_by.clear()
            staged.is_awaited = bool(committed.pending)
            try:
                outcomes = state_machine.apply(committed.entry.index, committed.entry.content, staged)
                if group in self.entry_observers:
                    self._notify_observers(group, staged)
                if staged.changed_by:
                    note_changes(committed.pending, staged.changed_by)
                if outcomes is None:  # it has paused within the entry
                    self._put_back(each)
                else:
                    applied.append(AppliedEntry(group, committed, outcomes))
            except Damaged as error:
                failures[group] = Failure(f"a row that a command needs is damaged: {error}", is_damage=True)
                discard_staged(batch, group)
            except UnknownCommand as error:
                reason = f"this version can't read entry {committed.entry.index}: {error}"
                failures[group] = Failure(reason, is_damage=False)
                discard_staged(batch, group)
        self.tallies.add_changes(staged)
        if not failures:
            return applied, []
        return [each for each in applied if each.group not in failures], failed_groups(slice_, failures)

    def _notify_observers(self, group: int, staged: StagedBatch) -> None:
        for observe in self.entry_observers[group]:
            observe(staged.changes)

    def _staged(self, batch: WriteBatch) -> StagedBatch:
        """A batch that ends wherever the feature level allows it to."""
        staged = StagedBatch(self._engine, batch)
        staged.may_pause_ranges = self.may_divide_ranges
        if self.may_divide_entries:
            staged.pause_at_work = self.config.work_max
        if self.may_postpone:  # above the pause, so that the last light record of a slice makes no query wait
            staged.postpone_at_work = 2 * self.config.work_max
        return staged

    def _put_back(self, entry: EntryToApply) -> None:
        """Add an entry to the backlog. Its rows are not prefetched again: they are large, and a slice needs few."""
        self.backlog.setdefault(entry.group, []).append(msgspec.structs.replace(entry, may_prefetch=False))

    def compact_logs(self, replicas: Iterable[Replica[PendingCommand]], batch: WriteBatch, stored_bytes: int) -> None:
        """Delete log entries that no member needs, if there are enough of them.

        `stored_bytes` is the size of the entries that the same batch stores. At least as many bytes may be deleted, so
        that the logs stay within their bounds.
        """
        entries_left, bytes_left = self.config.delete_entries_max, max(self.config.delete_bytes_max, stored_bytes)
        for replica in replicas:
            log = replica.log
            if self._is_compaction_due(replica):
                log.compact(replica.compactable_index())
            if log.compacted and entries_left > 0 and bytes_left > 0:
                count, size = delete_compacted(self._engine, batch, replica.group, log, entries_left, bytes_left)
                entries_left -= count
                bytes_left -= size

    def has_log_to_compact(self, replica: Replica[PendingCommand]) -> bool:
        """Whether a group commit should compact the log of this replica."""
        return bool(replica.log.compacted) or self._is_compaction_due(replica)

    def _is_compaction_due(self, replica: Replica[PendingCommand]) -> bool:
        log, bytes_min = replica.log, self.config.compact_bytes_min
        if log.last_index - log.first_index < self.config.compact_entries_min and log.size_bytes < bytes_min:
            return False
        index = replica.compactable_index()
        count = index - log.first_index
        return count >= self.config.compact_entries_min or (
            log.size_bytes >= bytes_min and count > 0 and log.sizes.before(index) >= bytes_min
        )


def note_changes(pending: Sequence[PendingCommand], changed_by: Iterable[tuple[int, int]]) -> None:
    """Tell the commands of an entry what they have changed in this slice. None are pending at a follower."""
    for position, changed in changed_by if pending else ():
        pending[position].changed_bytes += changed


def discard_staged(batch: WriteBatch, group: int) -> None:
    for key in [key for key in batch.changes if keyspace.belongs_to_group(key, group)]:
        del batch.changes[key]


def failed_groups(slice_: Iterable[EntryToApply], failures: Mapping[int, Failure | None]) -> list[FailedGroup]:
    """The groups that failed in a slice, each with all of its commands in the slice."""
    pending: dict[int, list[PendingCommand]] = {group: [] for group in failures}
    for each in slice_:
        if each.group in pending:
            pending[each.group] += each.committed.pending
    return [FailedGroup(group, failures[group], commands) for group, commands in pending.items()]


async def prefetch_entries(engine: Engine, warming: ColdReadDetector, entries: Sequence[EntryToApply]) -> bool:
    """Prefetch the outcomes, records and perhaps index rows that a slice of entries will read and change.

    Returns whether it has waited, which it does only for rows that are not cached. Raises EngineFailed.
    """
    keys: list[bytes] = []
    contents: dict[bytes, bytes] = {}
    built: dict[bytes, bytes] = {}
    for each in entries:
        keys += each.reads
        if each.reads and isinstance(each.state_machine, RecordStateMachine):  # an unknown command has no reads
            entry = each.committed.entry
            contents |= each.state_machine.expected_contents(entry.index, entry.content)
            if engine.is_one_tree:
                built |= each.state_machine.built_entries(entry.index, entry.content)
    further = partial(changed_index_keys, contents, built) if engine.is_one_tree else None
    cold_keys = warming.cold_keys([*(key for key in keys if key not in contents), *contents], further)
    if cold_keys:
        await engine.warm(cold_keys, further, WARMED_BYTES_MAX)
    return bool(cold_keys)
