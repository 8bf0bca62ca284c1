"""What the local replicas know of their groups, and reads of their rows, with the leadership that permits them.

Nothing here changes a group: commands go to proposals.py. See docs/internals/consensus.md.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from math import ceil

from ringhold.api.errors import Reason
from ringhold.api.limits import too_large

from ...base.runtime.clock import Clock
from ...state.raft.support import DRIFT_MAX
from ...state.statemachine.contract import StateMachine
from ...state.statemachine.expiry import ReadTime, expiry_time_ms
from ...state.statemachine.locks import Locks
from ...state.statemachine.records import RecordStateMachine
from ...state.statemachine.skipped_versions import versions_may_return
from ...state.storage import keyspace
from ...state.storage.checksums import Damaged, verify_checksum
from ...state.storage.cold_reads import ColdReadDetector
from ...state.storage.engine import Engine, EngineView, WriteBatch
from .expiry import expiring
from .pending import (
    WAIT_SHARE,
    PendingCommand,
    ReadAnswer,
    keys_locked,
    only_copy_damaged,
)
from .replicas import ReplicaSet
from .write_loop import WriteLoop

NO_LOCKS = Locks()


class ReadMustWait(Exception):
    """A record to be read is locked by these parts of transactions. `Groups.read_after` continues the read."""

    def __init__(self, parts: Sequence[bytes]) -> None:
        super().__init__("a record is locked")
        self.parts = parts


class Groups:
    """The groups of this node as requests read them. `answer_bytes_max` limits the rows of one response."""

    def __init__(
        self,
        *,
        node_id: str,
        engine: Engine,
        clock: Clock,
        replica_set: ReplicaSet,
        write_loop: WriteLoop,
        answer_bytes_max: int,
    ) -> None:
        self.node_id = node_id
        self.waiting_reads = 0
        """The reads that wait for locked keys now."""
        self.read_bytes: defaultdict[int, int] = defaultdict(int)
        """The size of the records that were read by key, for each group."""
        self.is_vacated = False
        """Whether this node's replicas were given to others while it was dead. Those that are left may be weeks old."""
        self.cold_gets = ColdReadDetector(engine=engine, now=clock.now)
        self.cold_pages = ColdReadDetector(engine=engine, now=clock.now)
        self.cold_seeks = ColdReadDetector(engine=engine, now=clock.now)
        self._engine = engine
        self._clock = clock
        self._replicas = replica_set.replicas
        self._replica_set = replica_set
        self._state_machines = replica_set.state_machines
        self._write_loop = write_loop
        self._answer_bytes_max = answer_bytes_max

    # State

    @property
    def group_ids(self) -> Sequence[int]:
        return list(self._replicas)

    @property
    def led_groups(self) -> Sequence[int]:
        """The groups for which `is_supported_leader` holds."""
        now = self._clock.now()
        return [group for group, replica in self._replicas.items() if replica.is_supported_leader(now)]

    @property
    def before_write(self) -> list[Callable[[WriteBatch], None]]:
        """The callbacks that get every engine write with applied entries."""
        return self._write_loop.before_write

    def state_machine(self, group: int) -> StateMachine:
        return self._state_machines[group]

    def term(self, group: int) -> int:
        return self._replicas[group].term

    def log_time_ms(self, group: int) -> int:
        return self._replicas[group].log_time_ms(self._clock.now())

    def has_replica(self, group: int) -> bool:
        return group in self._replicas

    def is_healthy(self, group: int) -> bool:
        """Whether there is a local replica whose rows can be used, so that it has a `state_machine`."""
        return group in self._state_machines

    def leader_hint(self, group: int) -> tuple[str | None, int]:
        """The leader that the local replica knows (None if unknown) and its term. (None, 0) without a replica."""
        replica = self._replicas.get(group)
        return (replica.leader, replica.term) if replica is not None else (None, 0)

    def is_leader(self, group: int) -> bool:
        """Whether the local replica is healthy and believes that it leads. This alone does not permit a read."""
        replica = self._replicas.get(group)
        return replica is not None and replica.leader_state is not None and replica.is_healthy

    def groups_led(self, groups: Iterable[int]) -> list[int]:
        """The subset of `groups` for which `is_leader` holds. Every small query asks this of all partitions."""
        replica_of = self._replicas.get
        return [group for group in groups if (it := replica_of(group)) and it.leader_state and it.is_healthy]

    def is_supported_leader(self, group: int) -> bool:
        """Whether this node leads with a read lease, or would have one but for `reads = quorum`.

        It is enough for reports, and to begin work that ends with a command. A read needs `has_read_lease` or
        `confirm_leadership`.
        """
        replica = self._replicas.get(group)
        return replica is not None and replica.is_supported_leader(self._clock.now())

    async def next_applied(self) -> None:
        """Return when further entries of any group are applied."""
        self._write_loop.has_applied.clear()
        await self._write_loop.has_applied.wait()

    def writes_index_rows(self, groups: Sequence[int]) -> bool:
        """Whether one of the groups is writing its postponed index rows."""
        return not self._write_loop.catching_up().isdisjoint(groups)

    async def wait_for_index_rows(self, groups: Sequence[int]) -> Sequence[int]:
        """Wait until the groups have written their postponed index rows. Read them before the next await.

        Returns the groups that still have some: after a restart or a snapshot, they wait for their entry.
        """
        while self.writes_index_rows(groups):
            await self.next_applied()
        return self.with_postponed_rows(groups)

    def with_postponed_rows(self, groups: Sequence[int]) -> Sequence[int]:
        """The subset of `groups` whose indexes lack postponed rows now."""
        machines = self._state_machines
        return [group for group in groups if group in machines and machines[group].state.postponed_records]

    # Reads

    def has_read_lease(self, group: int) -> bool:
        """Whether this node may answer reads of the group now. Call it before reading any row."""
        replica = self._replicas.get(group)
        return replica is not None and replica.has_read_lease(self._clock.now())

    def groups_with_read_lease(self, groups: Iterable[int]) -> list[int]:
        """The subset of `groups` that have a read lease now. Call it before reading any row."""
        now, replica_of = self._clock.now(), self._replicas.get
        return [group for group in groups if (replica := replica_of(group)) is not None and replica.has_read_lease(now)]

    async def confirm_leadership(self, group: int) -> None:
        """Confirm by a majority that this node leads the group (ReadIndex), for a read without a lease.

        A read right after the return sees every write that was acknowledged before the call. Raises NotLeader. There is
        no timeout: the caller must set one.
        """
        replica = self._replicas.get(group)
        if replica is None or not replica.is_leader or not replica.is_healthy:
            raise self._replica_set.not_leader(group)
        now = self._clock.now()
        read = PendingCommand(asyncio.get_running_loop().create_future(), 0, now)
        self._write_loop.carry_out(replica, replica.read_index(read, now))
        await read.future

    def cold_rows(self, group: int, keys: Sequence[bytes]) -> Sequence[bytes]:
        """The stored keys to `prefetch` before these records are read, so that the read does not wait for the disk."""
        if not self.cold_gets.needs_keys() or group not in self._state_machines:
            return ()
        return self.cold_gets.cold_keys([keyspace.row_key(group, key) for key in keys])

    async def prefetch(self, cold_rows: Sequence[bytes], bytes_max: int) -> None:
        """Prefetch rows from the disk. Anything can change meanwhile, so check the leadership afterwards."""
        await self._engine.prefetch(cold_rows, bytes_max=bytes_max or self._answer_bytes_max)

    def read(self, group: int, keys: Sequence[bytes], bytes_max: int = 0) -> ReadAnswer:
        """The newest rows under `keys`. The group must have a read lease.

        With `bytes_max`, the answer has only the first rows that fit into it, which may be none.

        Raises NotLeader without a lease, or if a row is damaged and will be rebuilt; DataLoss if the damaged row is the
        only copy; InvalidRequest if the rows are too large for one answer; ReadMustWait.
        """
        now = self._clock.now()
        replica = self._replicas.get(group)
        if replica is None or not replica.has_read_lease(now):
            raise self._replica_set.not_leader(group)
        state = self._state_machines[group].state
        if state.prepared_parts:
            self._check_unlocked(group, keys)
        rows = self._read_rows(group, keys, bytes_max)
        return ReadAnswer(rows, replica.term, replica.log_time_ms(now), versions_may_return=versions_may_return(state))

    def read_confirmed(self, group: int, keys: Sequence[bytes], bytes_max: int = 0) -> ReadAnswer:
        """The newest rows under `keys`, right after `confirm_leadership` has returned, without an await in between.

        Raises the errors of `read`. NotLeader if the leadership was lost at that moment: the replica may then already
        have applied entries that the new leader has not applied yet, and a later read there would not see them.
        """
        self._check_unlocked(group, keys)
        return self._read_as_leader(group, keys, bytes_max)

    async def read_after(
        self, wait: ReadMustWait, group: int, keys: Sequence[bytes], bytes_max: int, timeout_s: float
    ) -> ReadAnswer:
        """Continue a read when its parts are finished. Raises KeysLocked before `timeout_s`, and the errors of `read`.

        Newer locks are ignored, so that a busy key can be read. Their transactions were decided after the read began.
        """
        await self.wait_for_parts(group, wait.parts, timeout_s)
        return self._read_as_leader(group, keys, bytes_max)

    async def wait_for_parts(self, group: int, parts: Sequence[bytes], timeout_s: float) -> None:
        """Wait until the parts end or the leadership is lost. Raises KeysLocked before `timeout_s`, and NotLeader."""
        self.waiting_reads += 1
        try:
            async with asyncio.timeout(timeout_s * WAIT_SHARE):
                while self.is_leader(group) and any(map(self._locks(group).has_part, parts)):
                    await self.next_applied()
        except TimeoutError:
            raise keys_locked() if self.is_leader(group) else self._replica_set.not_leader(group) from None
        finally:
            self.waiting_reads -= 1

    def _locks(self, group: int) -> Locks:
        machine = self._state_machines.get(group)
        return machine.parts.locks if isinstance(machine, RecordStateMachine) else NO_LOCKS

    def _check_unlocked(self, group: int, keys: Sequence[bytes]) -> None:
        """Raises ReadMustWait if a prepared part of a transaction is going to write one of the keys."""
        if (locks := self._locks(group)) and (parts := locks.writers(keys)):
            raise ReadMustWait(parts)

    def _read_as_leader(self, group: int, keys: Sequence[bytes], bytes_max: int) -> ReadAnswer:
        replica = self._replicas.get(group)
        if replica is None or not replica.has_applied_current_term:
            raise self._replica_set.not_leader(group)
        rows = self._read_rows(group, keys, bytes_max)
        may_return = versions_may_return(self._state_machines[group].state)
        return ReadAnswer(rows, replica.term, replica.log_time_ms(self._clock.now()), versions_may_return=may_return)

    def read_stale(self, group: int, keys: Sequence[bytes], bytes_max: int = 0) -> ReadAnswer:
        """The rows that the local replica has. Raises NotLeader if it is not healthy, DataLoss, or InvalidRequest."""
        replica = self._replicas.get(group)
        if replica is None or not replica.is_healthy:
            raise self._replica_set.not_leader(group)
        now, rows = self._clock.now(), self._read_rows(group, keys, bytes_max)
        return ReadAnswer(rows, replica.term, replica.log_time_ms(now), self.behind_ms(group))

    def behind_ms(self, group: int) -> int | None:
        """The staleness bound: the local rows include every write that was acknowledged at least this long ago.

        0 for a leader with a lease; None if no leader has reported its commit index yet, or if the clock of a member
        may stop. The maximum clock drift is included, because callers have other clocks. Raises NotLeader if the local
        replica is not healthy, or is a follower on a vacated node.
        """
        replica = self._replicas.get(group)
        if replica is None or not replica.is_healthy:
            raise self._replica_set.not_leader(group)
        now = self._clock.now()
        if replica.has_read_lease(now):
            return 0
        if self.is_vacated and not replica.is_supported_leader(now):
            raise self._replica_set.not_leader(group)
        as_of = replica.staleness_bound.as_of(replica.applied_index)
        if as_of is None or not replica.support.are_clocks_trusted(replica.configuration.replica_ids):
            return None
        return ceil((now - as_of) * 1000 * (1 + DRIFT_MAX))

    def view(self) -> EngineView:
        """A consistent view of the engine, for queries. Take it right after checking the leases of the groups."""
        return self._engine.snapshot()

    def read_times(self, groups: Iterable[int]) -> dict[int, ReadTime]:
        """The log times of a view that is opened now, for those of the groups that have records with a TTL."""
        times: dict[int, ReadTime] = {}
        for group, machine in expiring(self._state_machines, groups):
            applied_ms = expiry_time_ms(machine.state, machine.state.log_time_ms)
            expired = machine.expiry_index.due_keys(self._engine, applied_ms, 1)
            locked = frozenset(machine.parts.locks.holders)  # as of the view
            times[group] = ReadTime(applied_ms, self.log_time_ms(group), bool(expired), locked)
        return times

    def _read_rows(self, group: int, keys: Sequence[bytes], bytes_max: int) -> list[bytes | None]:
        """Read the rows one by one, because the size of each is known only when it has been read (P12)."""
        stored: list[bytes | None] = []
        size, answer_bytes_max = 0, self._answer_bytes_max
        for key in keys:
            row = self._engine.get(keyspace.row_key(group, key))
            size += len(row) if row else 0
            if 0 < bytes_max < size:
                break
            if size > answer_bytes_max and stored:
                if bytes_max:
                    break
                raise too_large(Reason.ANSWER_TOO_LARGE, "the answer so far", size, answer_bytes_max)
            stored.append(row)
        self.read_bytes[group] += size
        try:
            rows = [None if row is None else verify_checksum(row) for row in stored]
        except Damaged as error:
            if self._replica_set.rebuild_from_peers(group, f"a row that was read is damaged: {error}"):
                raise self._replica_set.not_leader(group) from error
            raise only_copy_damaged(group, error) from error
        state = self._state_machines[group].state
        if not state.expiring_keys:
            return rows
        time = ReadTime(
            expiry_time_ms(state, state.log_time_ms), self.log_time_ms(group), locked=self._locks(group).holders
        )
        return [row and time.as_read(key, row) for key, row in zip(keys, rows, strict=False)]
