"""Applies the committed entries of all groups of a node, without blocking the event loop for long (P8).

To *apply* an entry is to pass it to the state machine of its group, which *stages* its changes: it adds them to a batch
in memory. The write loop (write_loop.py) then writes that batch to the engine. Usually a group commit is just this:
`take_slices` collects the newly committed entries, `apply` stages them all, and the loop writes the batch.

The rest of this module is for entries that take too long for that. A *slice* is what runs between two turns of the
event loop. It has a budget of time and one of *work*, which estimates processor time in bytes read and written (a MiB
is about 5 ms; statemachine/cost.py). The cost of an entry is known only once it runs, so a slice can use up either
budget early. After `apply`, each entry of a slice is in one of four states:

* *Applied*: its changes are staged, and its outcomes are returned.
* *Waiting*: it has not begun, because a budget was used up, or an earlier entry of its group waits. It is in the
  `Backlog`, from which later group commits take entries group by group. So each group keeps its log order.
* *Paused*: its state machine has stopped between two of its operations. It is in the backlog too, and continues there.
* *Failed*: a row of its group is damaged, or a command is unknown. Nothing of that group in the slice takes effect.

The applier also deletes applied entries from the logs (`compact_logs`). See docs/internals/consensus.md.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import chain, groupby
from typing import NamedTuple, TypeAlias

import msgspec

from ringhold.api.limits import KIB, MIB

from ...base.runtime.clock import Clock
from ...base.runtime.slices import COMMANDS_S_MAX, Slice
from ...state.raft.replica import Replica
from ...state.raft.states import CommittedEntry
from ...state.statemachine.contract import StateMachine, UnknownCommand
from ...state.statemachine.cost import SLICE_WORK_MAX
from ...state.statemachine.index_rows import changed_index_keys
from ...state.statemachine.records import RecordStateMachine
from ...state.statemachine.staged import StagedBatch
from ...state.storage import keyspace
from ...state.storage.checksums import Damaged
from ...state.storage.cold_reads import ColdReadDetector
from ...state.storage.engine import Engine, WriteBatch
from .pending import PendingCommand
from .raft_storage import delete_compacted
from .usage_counters import UsageCounters

EntryObserver: TypeAlias = Callable[[Mapping[bytes, bytes | None]], None]
"""Gets all changes of the unwritten batch after each entry of its group, and after each pause within an entry."""

PREFETCHED_BYTES_MAX = 16 * 1024 * 1024
"""The most that is prefetched for one slice. Larger records are applied over many group commits anyway."""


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
    * `bytes_stored_max`: log entries of all groups in one engine write. Further groups wait for the next one.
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
    """A committed entry, the state machine that applies it, and the keys that applying it will read."""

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


ROWS_REPLACED = Failure("the rows were replaced or marked damaged after the entries were taken", is_damage=False)
"""The failure of an entry whose state machine is no longer that of its group. This needs no report."""


class FailedGroup(NamedTuple):
    """A group whose committed entries can't be applied, and the commands that wait for them."""

    group: int
    failure: Failure
    pending: Sequence[PendingCommand]


class Applier:
    """Applies the entries of all groups to the engine of the node."""

    def __init__(self, *, engine: Engine, config: ApplierConfig, clock: Clock) -> None:
        self._engine = engine
        self._slice = Slice(now=clock.now, seconds_max=COMMANDS_S_MAX)
        """The stopwatch of the running slice. The staged batch limits the work, so no state machine sees a clock."""
        self.config = config
        self.state_machines: dict[int, StateMachine] = {}
        self.backlog = Backlog(self.state_machines)
        self.usage_counters = UsageCounters(engine, self.state_machines)
        self.entry_observers: dict[int, list[EntryObserver]] = {}

    # Applying

    def take_slices(self, replicas: Iterable[Replica[PendingCommand]]) -> list[list[EntryToApply]]:
        """Take the committed entries of the replicas, cut into slices. There is always one, which may be empty."""
        taken: list[EntryToApply] = []
        for replica in replicas:
            for committed in replica.take_committed():
                state_machine, entry = self.state_machines[replica.group], committed.entry
                try:
                    keys = state_machine.keys_to_prefetch(entry.index, entry.content)
                except UnknownCommand:
                    keys = []  # `apply` gets the same error, and reports it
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

    def apply(self, slice_: Sequence[EntryToApply], batch: WriteBatch) -> tuple[list[AppliedEntry], list[FailedGroup]]:
        """Stage what the entries change: rows, index entries, outcomes and states, for one atomic write (P4).

        Returns the entries that were applied to their end, and the groups that have failed. All other entries are in
        the backlog. A group fails if a row is damaged or a command unknown. Then none of its entries in this slice take
        effect, and no later ones until its rows are replaced.
        """
        # Not a copy: once the loop adds an entry to the backlog, the later entries of its group must see that.
        work_max, groups_with_backlog = self.config.work_max, self.backlog.by_group
        staged = self._staged(batch)
        staged.prefetch(
            chain.from_iterable(
                each.reads for each in slice_ if each.may_prefetch and each.group not in groups_with_backlog
            )
        )
        applied: list[AppliedEntry] = []
        failures: dict[int, Failure] = {}
        self._slice.renew()  # start the stopwatch only now, or a slow prefetch would have been in vain
        for each in slice_:
            group, state_machine, committed = each.group, each.state_machine, each.committed
            if self.state_machines.get(group) is not state_machine:
                failures.setdefault(group, ROWS_REPLACED)
            if group in failures:
                continue

            # Usually no entry must wait. `spend(0)` only asks the stopwatch whether the time is up.
            is_out_of_time = bool(applied) and self._slice.spend(0)  # never before the first entry, to ensure progress
            is_out_of_work = staged.bytes_read + staged.cost.work >= work_max
            follows_waiting_entry = group in groups_with_backlog
            must_wait = is_out_of_time or is_out_of_work or follows_waiting_entry
            if must_wait:
                # A group is *late* if other groups have used up the time. Late groups share one turn of the backlog.
                is_late = is_out_of_time and not follows_waiting_entry and group != applied[-1].group
                self.backlog.add(each, is_late=is_late)
                continue

            staged.changed_by.clear()  # it collects what this entry's commands change, for their users' rate limits
            staged.is_awaited = bool(committed.pending)  # whether callers on this node wait for the outcomes
            try:
                outcomes = state_machine.apply(committed.entry.index, committed.entry.content, staged)
                if group in self.entry_observers:
                    self._notify_observers(group, staged)
                if staged.changed_by:
                    note_changes(committed.pending, staged.changed_by)
                if outcomes is not None:
                    applied.append(AppliedEntry(group, committed, outcomes))
                else:  # the state machine has paused within the entry, and continues there when it gets it again
                    self.backlog.add(each)
            except (Damaged, UnknownCommand) as error:
                failures[group] = failure_of(error, committed.entry.index)
                discard_staged(batch, group)
        self.usage_counters.add_changes(staged)
        if not failures:
            return applied, []
        return [each for each in applied if each.group not in failures], failed_groups(slice_, failures)

    def _staged(self, batch: WriteBatch) -> StagedBatch:
        """Wrap the batch for the state machines, with the two ways to put off work.

        * To *pause* (or *divide* an entry) is to stop between two operations, and run the others in a later slice.
        * To *postpone* is to write a record now and its index rows later, which helps where a command can't pause.
          Index queries must wait for those rows, so it begins only at twice the work of a slice. A light record that
          merely crosses the limit of the slice is then still written whole.
        """
        staged = StagedBatch(self._engine, batch)
        staged.pause_at_work = self.config.work_max
        staged.postpone_at_work = 2 * self.config.work_max
        return staged

    def _notify_observers(self, group: int, staged: StagedBatch) -> None:
        for observe in self.entry_observers[group]:
            observe(staged.changes)

    # Entries that had to wait

    def take_backlog(self) -> list[list[EntryToApply]]:
        """Take the waiting entries whose turn it is, cut into slices. `apply` puts back those that must wait again."""
        runs = self.backlog.take_turn(self.config.bytes_max)
        return [slice_ for run in runs for slice_ in self._cut_into_slices(run)]

    def is_behind(self, replica: Replica[PendingCommand]) -> bool:
        """Whether a replica must store nothing more for now, because entries stay in memory until they are applied."""
        waiting = self.backlog.by_group.get(replica.group)
        return waiting is not None and encoded_bytes(waiting) >= self.config.backlog_bytes_max

    # Compacting the logs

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


class Backlog:
    """The committed entries that did not fit into their slice, and the order in which their groups get a turn.

    Each group commit gives one turn, to the group that has waited longest. So heavy entries delay no other group for
    long. There are two exceptions:

    * A group is *late* if a slice ran out of time on the entries of other groups. Nothing suggests that its own entries
      are heavy, so late groups share one turn. Otherwise a CPU limit, which pauses the node in the middle of a slice,
      would cost one group commit for each group, and seconds in all.
    * A group is *catching up* while it writes index rows that it has postponed (statemachine/index_rows.py). An index
      query needs a moment at which none of its groups has such rows. So a group that has caught up gets no turn until
      all others have too, or two groups with heavy writes could keep queries out.
    """

    def __init__(self, state_machines: Mapping[int, StateMachine]) -> None:
        self._state_machines = state_machines
        self.by_group: dict[int, list[EntryToApply]] = {}
        """The waiting entries of each group that has some. The group that has waited longest comes first."""
        self._late_groups: set[int] = set()
        self._have_postponed: set[int] = set()
        """The groups that have had postponed rows since the last moment at which no group had any."""

    def add(self, entry: EntryToApply, *, is_late: bool = False) -> None:
        """Let an entry wait. Its rows are not prefetched again, because they are large and a slice needs few."""
        if is_late:
            self._late_groups.add(entry.group)
        self.by_group.setdefault(entry.group, []).append(msgspec.structs.replace(entry, may_prefetch=False))

    def take_turn(self, bytes_max: int) -> list[list[EntryToApply]]:
        """Remove the entries whose turn it is, and return them in *runs*, which must not share a slice.

        There is one run, unless a snapshot transfer has replaced the group's state machine between two of its entries.
        """
        group = self._next_in_turn()
        if self._may_share_turn(group) and not self._have_postponed:
            return [self._take_late_groups(bytes_max)]
        self._late_groups.discard(group)
        entries = self.by_group.pop(group)
        return [list(run) for _, run in groupby(entries, key=lambda each: each.state_machine)]

    def catching_up(self) -> set[int]:
        """The groups that write postponed index rows in the next group commits."""
        return {group for group, entries in self.by_group.items() if entries[0].state_machine.state.postponed_records}

    def _next_in_turn(self) -> int:
        catching_up = self.catching_up()
        self._have_postponed = (self._have_postponed | catching_up) if catching_up else set()
        caught_up = self._have_postponed - catching_up
        return next(group for group in self.by_group if group not in caught_up)

    def _may_share_turn(self, group: int) -> bool:
        has_same_state_machine = self.by_group[group][0].state_machine is self._state_machines.get(group)
        return group in self._late_groups and has_same_state_machine

    def _take_late_groups(self, bytes_max: int) -> list[EntryToApply]:
        taken: list[EntryToApply] = []
        size = 0
        for group, entries in list(self.by_group.items()):
            if size >= bytes_max:  # the node stores no new entries during a turn, so it must be short
                break
            if self._may_share_turn(group):
                self._late_groups.remove(group)
                taken += self.by_group.pop(group)
                size += encoded_bytes(entries)
        return taken


def encoded_bytes(entries: Iterable[EntryToApply]) -> int:
    return sum(len(each.committed.entry.encoded) for each in entries)


def note_changes(pending: Sequence[PendingCommand], changed_by: Iterable[tuple[int, int]]) -> None:
    """Add to each command of an entry the bytes that it has changed in this slice.

    `changed_by` has the position of a command in the entry, and its bytes. At a follower, no commands are pending.
    """
    if pending:
        for position, changed_bytes in changed_by:
            pending[position].changed_bytes += changed_bytes


def failure_of(error: Damaged | UnknownCommand, index: int) -> Failure:
    if isinstance(error, Damaged):
        return Failure(f"a row that a command needs is damaged: {error}", is_damage=True)
    return Failure(f"this version can't read entry {index}: {error}", is_damage=False)


def discard_staged(batch: WriteBatch, group: int) -> None:
    for key in [key for key in batch.changes if keyspace.belongs_to_group(key, group)]:
        del batch.changes[key]


def failed_groups(slice_: Iterable[EntryToApply], failures: Mapping[int, Failure]) -> list[FailedGroup]:
    """The groups that failed in a slice, each with all of its commands in the slice."""
    pending: dict[int, list[PendingCommand]] = {group: [] for group in failures}
    for each in slice_:
        if each.group in pending:
            pending[each.group] += each.committed.pending
    return [FailedGroup(group, failures[group], commands) for group, commands in pending.items()]


async def prefetch_entries(engine: Engine, cold_reads: ColdReadDetector, entries: Sequence[EntryToApply]) -> bool:
    """Prefetch the outcomes, records and perhaps index rows that a slice of entries will read and change.

    Threads read the rows that are not cached, so that `apply` does not block the event loop on the disk. Index rows
    are included only if the engine keeps all rows in one tree, where a write must first read the page that it changes.
    Returns whether it has waited for the threads. Raises EngineFailed.
    """
    keys: list[bytes] = []
    new_contents: dict[bytes, bytes] = {}  # by row key: the index entries and the value that a command will write
    built_entries: dict[bytes, bytes] = {}  # by row key: the index entries that an index build will add
    for each in entries:
        keys += each.reads
        if each.reads and isinstance(each.state_machine, RecordStateMachine):  # an unknown command has no reads
            entry = each.committed.entry
            new_contents |= each.state_machine.expected_contents(entry.index, entry.content)
            if engine.is_one_tree:
                built_entries |= each.state_machine.built_entries(entry.index, entry.content)
    # Which index rows change depends on the stored record. So this function is called with each row once it is read.
    index_keys_of = partial(changed_index_keys, new_contents, built_entries) if engine.is_one_tree else None
    cold_keys = cold_reads.cold_keys([*(key for key in keys if key not in new_contents), *new_contents], index_keys_of)
    if cold_keys:
        await engine.prefetch(cold_keys, index_keys_of, PREFETCHED_BYTES_MAX)
    return bool(cold_keys)
