"""Counts the bytes of the records in each replica under each prefix with a quota. See node/requests/usage/.

A replica reads the rows of a prefix once, and from then on adds what each batch changes. Followers do so too, so a new
leader has its figures at once. The counters are not replicated: no row of a group and no outcome depends on them. Each
batch stores the counters that it changes, so they survive a crash. A counter is stored with a serial number and the
checksum of its group's state, which *names* that state. After a restart, a group's counters are trusted only if the
newest names the present state. Otherwise the rows have changed without them, and are read again.

The usual changes are counted straight from the bytes of the stored rows (statemachine/encoding.py):

    checksum header | kind | two versions | size of the index entries | index entries | value | expiry, if any
"""

import asyncio
from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from ringhold.api.limits import KIB
from ringhold.core.language.slicing import WORK_PER_STEP
from ringhold.ring.topology import SYSTEM_GROUP

from ...base.runtime.event_loop import next_slice
from ...base.runtime.slices import Slice
from ...state.own_records.saved_usage import USAGE_COUNTER_PREFIX, SavedUsageCounter
from ...state.statemachine.contract import StateMachine
from ...state.statemachine.encoding import NO_INDEXES, ROW
from ...state.statemachine.sizes import ENTRIES_AT, ENTRIES_SIZE, stored_size
from ...state.statemachine.staged import StagedBatch
from ...state.storage.checksums import HEADER_BYTES, add_checksum
from ...state.storage.engine import Engine, WriteBatch
from ...state.storage.keyspace import PREFIX_BYTES, Kind, group_of, keys_with_prefix, row_key, row_ranges

ROWS_PER_READ = 128
BYTES_PER_READ = 64 * KIB
"""The limits of one scan, while a new counter reads the existing rows."""

_ROW = int(Kind.ROW)
_STATE = int(Kind.STATE)
_KIND_AT = HEADER_BYTES
"""Where a stored row says whether it ends with an expiry."""
_WITHOUT_EXPIRY = ROW[0]
_OVERHEAD_BYTES = PREFIX_BYTES + ENTRIES_AT
"""What does not count as usage: the prefix of the stored key, and all of the row before its index entries."""


@dataclass(slots=True)
class UsageCounter:
    """The usage counter of one prefix in one replica.

    `used_bytes` covers the rows before the stored key `position`, which reaches `end` when all are read. `machine`
    identifies the rows, because a snapshot replaces both.
    """

    group: int
    machine: StateMachine
    position: bytes
    end: bytes
    used_bytes: int = 0

    @property
    def is_complete(self) -> bool:
        return self.position == self.end


class UsageCounters:
    """The usage counters of a node. `machines` has the state machines of its healthy replicas."""

    def __init__(self, engine: Engine, machines: Mapping[int, StateMachine]) -> None:
        self.prefixes: tuple[bytes, ...] = ()
        self._engine = engine
        self._machines = machines
        self._counters: dict[bytes, UsageCounter] = {}
        """The counters, by the stored key with which their rows begin."""
        self._lengths: list[int] = []
        """The distinct lengths of those keys, ascending."""
        self._counted_machines: dict[int, StateMachine] = {}
        self._unsaved: defaultdict[int, dict[bytes, None]] = defaultdict(dict)
        """By group, the counters whose stored value is outdated or must be deleted."""
        self._serial = 0
        self._has_work = asyncio.Event()

    def set_prefixes(self, prefixes: Iterable[bytes]) -> None:
        if (wanted := tuple(prefixes)) != self.prefixes:
            self.prefixes = wanted
            self._lengths = sorted({PREFIX_BYTES + len(prefix) for prefix in wanted})
            self._renew()

    def follow_replicas(self) -> None:
        """Begin to count the replicas that are new or replaced, and forget those that are gone."""
        if self.prefixes and self._counted_machines != self._machines:
            self._renew()

    def of(self, group: int, prefix: bytes) -> UsageCounter:
        """The counter of a prefix in a healthy replica of a partition. Call `follow_replicas` after the last await."""
        counter = self._counters[row_key(group, prefix)]
        assert counter.machine is self._machines[group], "the counter is of rows that have been replaced"
        return counter

    def resume(self, saved: Mapping[bytes, SavedUsageCounter | None]) -> None:
        """Continue from the stored counters that match the rows. Call it before the replicas apply anything."""
        self.follow_replicas()
        readable = sorted((each.serial, start, each) for start, each in saved.items() if each is not None)
        newest = {group_of(start): each.state for _, start, each in readable}
        current = {group for group, state in newest.items() if state == self._state_of(group)}
        self._serial = readable[-1][0] if readable else 0
        for start, each in saved.items():
            group = group_of(start)
            if each is not None and group in current and (counter := self._counters.get(start)) is not None:
                counter.position = each.position
                counter.used_bytes = each.used_bytes
                self._unsaved[group].pop(start, None)
            else:
                self._unsaved[group][start] = None
                self._has_work.set()

    def _state_of(self, group: int) -> bytes:
        """The checksum of a group's state. It is from memory, like the counters: both may include a failed batch."""
        machine = self._machines.get(group)
        return b"" if machine is None else add_checksum(machine.state.SerializeToString())[:HEADER_BYTES]

    def _renew(self) -> None:
        self._counted_machines = dict(self._machines)
        counters: dict[bytes, UsageCounter] = {}
        for group, machine in self._counted_machines.items():
            for prefix in self.prefixes if group != SYSTEM_GROUP else ():
                start = row_key(group, prefix)
                counter = self._counters.get(start)
                if counter is None or counter.machine is not machine:
                    counter = UsageCounter(group, machine, *row_ranges([group], keys_with_prefix(prefix))[0])
                    self._unsaved[group][start] = None
                counters[start] = counter
        for start, counter in self._counters.items():
            if start not in counters:
                self._unsaved[counter.group][start] = None
        self._counters = counters
        self._has_work.set()

    def add_changes(self, staged: StagedBatch) -> None:
        """Count a batch of applied entries, and add the counters to it. It must be written before the next await."""
        if not self._counters:
            return
        for state_key in self._count(staged):
            group = group_of(state_key)
            if self._counted_machines.get(group) is not self._machines.get(group):
                self._renew()  # the counters of the replaced rows must not name this state
            self._stage(group, (staged.changes[state_key] or b"")[:HEADER_BYTES], staged.changes)

    def _count(self, staged: StagedBatch) -> list[bytes]:
        """Count the changed rows. Returns the keys of the states in the batch; a row never changes without one."""
        # Every replica runs this for every write, so the usual cases call no function.
        counters = self._counters
        lengths = self._lengths
        loaded = staged.loaded
        state_keys = []
        for stored_key, new in staged.changes.items():
            if stored_key[0] != _ROW:
                if stored_key[0] == _STATE:
                    state_keys.append(stored_key)
                continue
            for length in lengths:
                start = stored_key[:length]
                if start in counters and stored_key < (counter := counters[start]).position:
                    self._unsaved[counter.group][start] = None
                    old = loaded[stored_key] if stored_key in loaded else self._engine.get(stored_key)
                    if (
                        old
                        and new
                        and old[ENTRIES_SIZE] == NO_INDEXES == new[ENTRIES_SIZE]
                        and old[_KIND_AT] == new[_KIND_AT]
                    ):
                        counter.used_bytes += len(new) - len(old)  # replaced, and neither has index entries
                    elif new and not old and new[ENTRIES_SIZE] == NO_INDEXES and new[_KIND_AT] == _WITHOUT_EXPIRY:
                        counter.used_bytes += len(stored_key) + len(new) - _OVERHEAD_BYTES
                    else:
                        key_bytes = len(stored_key) - PREFIX_BYTES
                        counter.used_bytes += stored_size(key_bytes, new) - stored_size(key_bytes, old)
                if start == stored_key:  # each further length would find the same counter again
                    break
        return state_keys

    def _stage(self, group: int, state: bytes, changes: dict[bytes, bytes | None]) -> None:
        """Stage all unsaved counters of a group together, because the newest one vouches for the others."""
        self._serial += 1
        starts = self._unsaved.pop(group, {})
        if group != SYSTEM_GROUP and self.prefixes and self._counters.keys().isdisjoint(starts):
            starts[row_key(group, self.prefixes[0])] = None  # one must name the new state
        for start in starts:
            counter = self._counters.get(start)
            saved = (
                None
                if counter is None
                else SavedUsageCounter(self._serial, state, counter.position, counter.used_bytes).encode()
            )
            changes[USAGE_COUNTER_PREFIX + start] = saved

    def _save(self, group: int) -> None:
        """Store a group's unsaved counters. Call `follow_replicas` after the last await. Raises EngineFailed."""
        if self._unsaved.get(group):
            batch = WriteBatch()
            self._stage(group, self._state_of(group), batch.changes)
            self._engine.write(batch)

    async def run(self) -> None:
        """Read the rows of new counters, until cancelled. They take turns, so a large prefix delays no small one."""
        while True:
            await self._has_work.wait()
            self._has_work.clear()
            while incomplete := [(start, each) for start, each in self._counters.items() if not each.is_complete]:
                for start, counter in incomplete:
                    await next_slice()
                    self.follow_replicas()
                    if self._counters.get(start) is counter:
                        self._read_slice(counter)
                        self._unsaved[counter.group][start] = None
                        self._save(counter.group)
            for group in list(self._unsaved):
                await next_slice()
                self.follow_replicas()
                self._save(group)

    def _read_slice(self, counter: UsageCounter) -> None:
        slice_ = Slice()
        while not (counter.is_complete or slice_.is_over):
            self._read_rows(counter)
            slice_.spend(WORK_PER_STEP)

    def _read_rows(self, counter: UsageCounter) -> None:
        rows = self._engine.scan(counter.position, counter.end, limit=ROWS_PER_READ, bytes_max=BYTES_PER_READ)
        counter.used_bytes += sum([stored_size(len(key) - PREFIX_BYTES, stored) for key, stored in rows])
        is_cut = len(rows) == ROWS_PER_READ or sum([len(stored) for _, stored in rows]) >= BYTES_PER_READ
        counter.position = rows[-1][0] + b"\x00" if is_cut else counter.end  # just after the last key
