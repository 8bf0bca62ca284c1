"""How a write becomes durable: one loop stores and applies the Raft logs of all groups of a node.

One round of the loop is a *group commit*. A write passes these steps, each of which handles all groups that have work:

1. **Append.** A leader puts the queued commands of its group into one log entry, and sends it to the followers at once,
   in parallel with its own disk write (Ongaro's dissertation, section 10.2.1).
2. **One engine write** stores the new entries and votes of all groups atomically.
3. **One sync** makes them durable (sync_wait.py). After it, the leader counts its own copy towards the majority, and
   followers send their acknowledgements and votes.
4. **Apply.** An entry that a majority has synced is committed. The next engine write also contains what committed
   commands change: records, index entries and outcomes.
5. **Answer.** After that engine write, the callers get the outcomes of their commands.

So a Set takes two group commits at its leader: one stores its entry (steps 1 to 3), and a later one applies it (4 and
5). `_write` does both for whichever groups are due. A replica does no I/O itself. Its methods return a `Ready`, and
`carry_out` sends the messages in it, and schedules the group for storing or applying.

Commands and messages that arrive during a sync share the next write. The order is safe for these reasons:

* A replica acknowledges or votes only after the sync, so a committed entry survives a power loss of all nodes.
* A replica applies only entries that an earlier engine write has stored. A crash loses at most the last engine
  writes, so the records are never ahead of the log.
* Answers need no second sync: the entry is durable on a majority, and a restarted replica applies it again.
* A failed sync is never retried, because written data may be lost even if a second sync succeeds. The node stops.

Two kinds of *backlog* arise under heavy load. The applier's backlog has committed entries that did not fit into their
*slice*, the work between two turns of the event loop. The compaction backlog, from 0 to 1, says how far the engine is
behind in merging its files. As it grows, leaders first refuse commands, and then the loop pauses.

See docs/internals/consensus.md. The rules of Raft are in node/state/raft/, the changes that commands make in
applier.py.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from functools import partial
from math import inf
from typing import Protocol, TypeAlias

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat, RaftMessage
from ringhold.ring.topology import SYSTEM_GROUP

from ...base.runtime.batching import coalesce
from ...base.runtime.clock import Clock
from ...base.runtime.histogram import Histogram
from ...state.raft.configuration import Configuration
from ...state.raft.messages import Outbound
from ...state.raft.replica import Replica
from ...state.raft.states import Ready, Writes
from ...state.statemachine.cost import stored_bytes
from ...state.storage.cold_reads import ColdReadDetector
from ...state.storage.engine import Engine, WriteBatch
from ...state.storage.keyspace import node_key
from .applier import ROWS_REPLACED, AppliedEntry, Applier, EntryToApply, FailedGroup, prefetch_entries
from .commit_stages import EntryTimer
from .events import ApplyingFailed, ConfigurationApplied, LeaderChanged, SnapshotOffered, WriteLoopEvent
from .pending import Applied, CommandAdmission, LeadershipLost, NotLeader, PendingCommand
from .raft_storage import put_writes
from .sync_wait import SyncWait

DEFERRED_ENTRIES_MAX = 64
"""Committed entries that a follower collects before it applies them. No caller waits for them, and applying many at
once costs less (docs/internals/consensus.md)."""

RARE_WRITES_S = 0.3
"""If followers have applied nothing for this long, waiting for the next tick would not make their batch larger."""

INTERVAL_S_PER_COMMAND = 0.00005
"""The minimum interval between two group commits, for each pending command.

It is well below the CPU time that a command needs, so on average no command waits longer than it would wait for the
processor. Commands that arrive in this interval share one write, one sync and one frame for each node
(docs/internals/reasons.md).
"""
INTERVAL_S_MAX = 0.01
"""The upper limit of that interval."""
PAUSE_S_MIN = 0.0005
"""A shorter rest of the interval is skipped, because the event loop rounds each pause up to a millisecond."""

IDLE_ITERATIONS = 2
"""Under load, a group commit begins after this many iterations of the event loop without new work. Handling a frame
takes two."""

BACKLOG_ADMITTED_MAX = 0.5
"""With a higher backlog of compactions (`Engine.compaction_backlog`), leaders refuse new commands. Raising it: more of
a burst is accepted, with less room for the entries of other nodes' groups."""

BACKLOG_STORED_MAX = 0.9
"""With a higher backlog, nothing is stored. Other nodes can commit without this one, as long as they are a majority."""

BACKLOG_CHECK_S = 0.05
"""How often a paused write looks at the backlog again."""

PROBE_KEY = node_key("probe")
"""A key without a row. Deleting it gives a sync something to do."""

StoredWrites: TypeAlias = tuple[Replica[PendingCommand], Writes]
"""A replica, and the entries or the vote that an engine write stores for it."""


class RaftTransport(Protocol):
    """Sends Raft messages and heartbeats to other nodes."""

    def post(self, peer_id: str, message: RaftMessage) -> None:
        """Send a message with the next frame. It is dropped if there is no session with the peer."""

    def send_all(self, messages: Iterable[tuple[str, RaftMessage]]) -> None:
        """`post` each message to its peer. No further messages follow soon, so the frames may leave at once."""

    def send_heartbeat(self, peer_id: str, heartbeat: Heartbeat) -> None:
        """Send a heartbeat at once. It may be lost."""

    def due_heartbeats(self, peers: Iterable[str], needed: Container[str]) -> Iterable[str]:
        """Begin a round of heartbeats, and return the peers that get one: all whose links do not rest."""

    def is_resting(self, peer_id: str) -> bool:
        """Whether the peer is presumably alive although its heartbeats are rare."""


class WriteLoop:
    """Runs the group commits of a node. `run` is the loop. All other methods run between its awaits."""

    def __init__(
        self,
        *,
        engine: Engine,
        clock: Clock,
        replicas: Mapping[int, Replica[PendingCommand]],
        applier: Applier,
        admission: CommandAdmission,
        transport: RaftTransport,
        publish: Callable[[WriteLoopEvent], None],
    ) -> None:
        self.publish = publish
        self._engine = engine
        self._clock = clock
        self._replicas = replicas
        self._applier = applier
        self._admission = admission
        self._transport = transport
        self._cold_reads = ColdReadDetector(engine=engine, now=clock.now)
        self._sync_wait = SyncWait(applier.config.sync_wait_s_max)

        # The work for the next group commit. A dict without values is a set that keeps its order.
        self._wake = asyncio.Event()
        self._to_write: dict[int, None] = {}
        """Groups that have something to store."""
        self._to_apply: dict[int, None] = {}
        """Groups that have committed entries to apply."""
        self._node_rows: dict[bytes, bytes] = {}
        """Rows to store that belong to the node, and to no group."""
        self._next_sync_callbacks: list[Callable[[], None]] = []
        self._outbox: list[Outbound] | None = None
        """Collects the messages of a step that visits many replicas, so that they leave together. None otherwise."""

        # Work that is held back
        self._deferred: dict[int, None] = {}
        """Followers that have committed entries, and apply them later in bulk."""
        self._deferred_applied_at = -inf
        self._suspended: Counter[int] = Counter()
        """Groups that store nothing for now, each with the number of callers of `suspend` that want it so."""
        self._storing_once: set[int] = set()
        """Suspended groups that may store in the next group commit."""

        # The sync. At most one runs at a time.
        self._sync_task: asyncio.Task[None] | None = None
        """The sync that runs in the background, if any."""
        self._syncing: Sequence[StoredWrites] = ()
        """What the running sync makes durable."""
        self._sync_callbacks: Sequence[Callable[[], None]] = ()
        """To call after the running sync."""
        self._sync_started_at = 0.0
        self._sync_s_max = 0.0
        self._ended_sync_s: float | None = None

        # For other components
        self.has_applied = asyncio.Event()
        """Set after each engine write that has applied entries. A task clears it before it waits."""
        self.needs_ticks = asyncio.Event()
        """Set when a replica may need its timers again. An idle node's tick loop clears it before a long pause."""
        self.before_write: list[Callable[[WriteBatch], None]] = []
        """Scrubs get each batch while the engine still has the old rows, and may add a node record to it."""
        self.observe_batch: Callable[[WriteBatch], None] | None = None
        """Gets each written batch during snapshot transfers. No other write changes a healthy replica's rows."""
        self.entry_timer = EntryTimer()
        self.sync_times = Histogram()
        self.apply_times = Histogram()
        """The duration of each engine write that applies entries, with the work that has prepared it."""
        self.compaction_backlog = engine.compaction_backlog()

    # The group commit

    async def run(self) -> None:
        """Run group commits until cancelled. Raises EngineFailed: the node must stop, and no command is answered."""
        backlog = self._applier.backlog
        last_began_at = self._clock.now()
        try:
            while True:
                # A sync in the background can end during any wait, so `_finish_sync` follows each of them.
                await self._wake.wait()
                if self._sync_task is not None:
                    self._finish_sync()
                while self.is_paused:
                    await self._clock.sleep(BACKLOG_CHECK_S)
                    self._finish_sync()

                # A single command is written at once. Under load, it pays to let more work arrive first.
                is_busy = self._admission.pending_commands > 1 or len(self._to_write) > 1 or len(self._to_apply) > 1
                if is_busy:
                    await coalesce(self._count_work, IDLE_ITERATIONS)
                    await self._wait_for_pace(last_began_at)
                    self._finish_sync()

                last_began_at = self._clock.now()
                self._wake.clear()
                has_work = self._to_write or self._to_apply or self._next_sync_callbacks or backlog.by_group
                if has_work:
                    await self._run_group_commit()
                    if self._wake.is_set():
                        await asyncio.sleep(0)  # waiting for a set event would give no other task a turn (P8)
        finally:
            if self._sync_task is not None:
                self._sync_task.cancel()
            self._admission.abandon()

    async def _run_group_commit(self) -> None:
        """Apply committed entries and store new ones, for all groups that have some. Usually that is one `_write`.

        If there is more to apply than fits into one slice, the older entries get engine writes of their own first. If
        a sync is still running, the new entries wait for the next group commit.
        """
        if self._applier.backlog.by_group:
            await self._apply_backlog()
        to_apply: Sequence[EntryToApply] = ()
        if self._to_apply:
            *earlier_slices, to_apply = self._take_slices_to_apply()
            if earlier_slices:
                await self._apply_slices(earlier_slices)
            if to_apply and self._cold_reads.needs_keys():
                await self._prefetch(to_apply)

        to_store: Sequence[Replica[PendingCommand]] = ()
        if self._to_write and self._sync_task is None:
            to_store = self._take_replicas_to_store()

        if to_apply or to_store or self._next_sync_callbacks:
            self._write(to_apply, to_store)
        if self._applier.backlog.by_group:
            self._wake.set()

    def _take_slices_to_apply(self) -> list[list[EntryToApply]]:
        groups, self._to_apply = self._to_apply, {}
        return self._applier.take_slices([self._replicas[group] for group in groups if group in self._replicas])

    def _take_replicas_to_store(self) -> list[Replica[PendingCommand]]:
        groups, self._to_write = self._to_write, {}
        replicas = [self._replicas[group] for group in groups if group in self._replicas]
        return self._without_suspended(replicas) if self._suspended else replicas

    def _write(self, to_apply: Sequence[EntryToApply], to_store: Sequence[Replica[PendingCommand]]) -> None:
        """Do one engine write, answer the commands that it applied, and start the sync if new entries were stored.

        `to_apply` are committed entries. `to_store` are the replicas that may append and store new entries.
        """
        batch, began_at = WriteBatch(), self._clock.now()
        applied, failed = self._applier.apply(to_apply, batch) if to_apply else ((), ())
        stored = self._stage_writes(to_store, batch) if to_store else []
        assert self._sync_task is None or not stored, "the running sync would not make these entries durable"
        self._write_batch(batch)

        for replica, writes in stored:
            if replica.leader_state is not None and writes.entries:
                self._start_timing(replica, writes.last_index)
        if applied:
            self.apply_times.observe(self._clock.now() - began_at)
            self._answer_applied(applied)
            self.has_applied.set()
        if failed:
            self._report_failures(failed)

        if self._sync_task is None and (stored or self._next_sync_callbacks):
            self._start_sync(stored)

    def _stage_writes(self, replicas: Sequence[Replica[PendingCommand]], batch: WriteBatch) -> list[StoredWrites]:
        """Have the replicas append their queued commands, and stage what they must store and compact.

        Leaders send the new entries to their followers here, before the engine write. To *stage* is to add to
        `batch`, which is still in memory.
        """
        now, limits = self._clock.now(), self._applier.config
        stored: list[StoredWrites] = []
        size = 0
        self._outbox = []
        if self._admission.has_old_commands(now):
            self._drop_abandoned_commands(replicas)
        for replica in replicas:
            is_batch_full = size >= limits.bytes_stored_max
            if is_batch_full or (self._applier.backlog.by_group and self._applier.is_behind(replica)):
                self.schedule(replica.group)  # for the next group commit
                continue
            ready = replica.write(now, limits.reads_max // 2, limits.bytes_max)  # a mutation may need two reads
            if ready is not None:
                if ready.writes is not None:
                    size += put_writes(batch, replica.group, ready.writes)
                    stored.append((replica, ready.writes))
                self.carry_out(replica, ready)
        self._send_outbox()  # now, so that the followers work in parallel with this write
        self._applier.compact_logs(replicas, batch, size)
        return stored

    def _write_batch(self, batch: WriteBatch) -> None:
        """Write the batch to the engine, without a sync. Rows of the node join it if their sync can start next."""
        if self._node_rows and self._sync_task is None:
            batch.changes.update(self._node_rows)
            self._node_rows.clear()
        if batch.changes or batch.range_deletes:
            for follow in self.before_write:
                follow(batch)
            self._engine.write(batch)
            self._admission.reserve.charge(stored_bytes(batch))
            if self.observe_batch is not None:
                self.observe_batch(batch)

    def _start_timing(self, leader: Replica[PendingCommand], index: int) -> None:
        """Begin to time the stages of a stored entry (commit_stages.py). Its first command keeps the times for all."""
        if pending := leader.pending_in(index):
            pending[0].entry_times = self.entry_timer.record_write(leader.group, index, self._clock.now())

    def _answer_applied(self, applied: Sequence[AppliedEntry]) -> None:
        """Answer the commands of applied entries. The engine write has returned, so reads see their effects (P4)."""
        now = self._clock.now()

        # The replicas learn how far their logs are applied, which releases the reads that wait for that.
        last_indexes = {each.group: each.committed.entry.index for each in applied}
        for group, index in last_indexes.items():
            replica = self._replicas[group]
            self.carry_out(replica, replica.applied(index, now))

        # Only the leader that has proposed an entry has pending commands for it.
        for each in applied:
            committed = each.committed
            if committed.pending:
                replica = self._replicas[each.group]
                log_time_ms = committed.entry.content.log_time_ms
                if (times := committed.pending[0].entry_times) is not None:
                    times.applied_at = now
                for command, outcome in zip(committed.pending, each.outcomes, strict=True):
                    result = Applied(
                        outcome, replica.term, log_time_ms, command.proposed_at, times, command.changed_bytes
                    )
                    self._admission.complete(command, result)
                    self._admission.record_applied(command, now)

        # Other components learn what has changed.
        for group in last_indexes:
            state_machine = self._applier.state_machines[group]
            assert state_machine.state.applied_index == self._replicas[group].applied_index, "rows and log disagree"
            state_machine.after_write()
        for each in applied:
            entry = each.committed.entry
            if entry.content.HasField("configuration") and each.group in self._replicas:
                configuration = Configuration.decode(entry.content.configuration)
                self.publish(ConfigurationApplied(each.group, entry.index, configuration))

    # The sync

    def _start_sync(self, stored: Sequence[StoredWrites]) -> None:
        """Make what was just written durable, and then call `_handle_synced`. Raises EngineFailed.

        While the disk is fast, the event loop waits for the sync right here (sync_wait.py). Otherwise the sync runs in
        the background, and its end wakes `run`, which calls `_finish_sync`.
        """
        self._syncing = stored
        self._sync_callbacks, self._next_sync_callbacks = self._next_sync_callbacks, []
        self._sync_started_at = now = self._clock.now()
        if self._sync_wait.try_sync(self._engine, now):
            self._ended_sync_s = self._clock.now() - now
            self._handle_synced()
        else:
            self._sync_task = asyncio.get_running_loop().create_task(self._engine.sync())
            self._sync_task.add_done_callback(partial(self._note_end_of_sync, now))

    def _note_end_of_sync(self, started_at: float, _: "asyncio.Task[None]") -> None:
        """Time a sync when it ends. A busy loop reaches `_finish_sync` only later, which is not the disk's fault."""
        self._ended_sync_s = self._clock.now() - started_at
        self._wake.set()

    def _finish_sync(self) -> None:
        """Continue after a sync in the background, if one has returned. Raises EngineFailed if it has failed."""
        if self._sync_task is not None and self._sync_task.done():
            finished, self._sync_task = self._sync_task, None
            finished.result()
            self._handle_synced()

    def _handle_synced(self) -> None:
        """Send the acknowledgements and votes that had to wait for the sync. Leaders count their own copy from now."""
        now = self._clock.now()
        self._sync_s_max = max(self._sync_s_max, now - self._sync_started_at)
        self.sync_times.observe(now - self._sync_started_at)
        self.entry_timer.record_sync(self._sync_started_at, now)
        self._outbox = []
        for replica, writes in self._syncing:
            if self._replicas.get(replica.group) is not replica:
                continue  # a replica that was destroyed during the sync must not send anything
            self.carry_out(replica, replica.persisted(writes, now))
        self._send_outbox()
        callbacks, self._sync_callbacks = self._sync_callbacks, ()
        for callback in callbacks:
            callback()

    # What replicas have ready

    def carry_out(self, replica: Replica[PendingCommand], ready: Ready[PendingCommand] | None) -> None:  # noqa: C901 - one branch for each effect
        """Carry out what an event of a replica has caused, except for its writes.

        Sends its messages, answers reads and failed commands, announces a new leader, and schedules the group if there
        is something to store or apply. Call it with the result of every method of a replica that returns a `Ready`.
        """
        if ready is None:
            return
        if self._outbox is not None:
            self._outbox += ready.messages
        elif ready.messages:
            for target, message in ready.messages:
                self._transport.post(target, message)
        if ready.confirmed_reads or ready.rejected_reads:
            self._answer_reads(replica, ready)
        if ready.rejected_commands or ready.unknown_commands:
            self._fail_commands(replica, ready)
        if ready.snapshot_offered_by is not None:
            self.publish(SnapshotOffered(replica.group, ready.snapshot_offered_by))
        if ready.leader_changed:
            self.needs_ticks.set()
            self.publish(LeaderChanged(replica.group, replica.leader, replica.term))
        if ready.must_write:
            self.schedule(replica.group)
        if not ready.unapplied_count:
            return

        must_apply_now = (
            replica.leader_state is not None  # callers wait for their outcomes
            or replica.group == SYSTEM_GROUP  # routing and permissions depend on it
            or ready.unapplied_count >= DEFERRED_ENTRIES_MAX
            # Many steps of an index build at once would hold up the commands of all other groups.
            or self._applier.state_machines[replica.group].state.has_unfinished_index
        )
        if must_apply_now:
            self.entry_timer.record_commit(replica.group, replica.commit_index, self._clock.now())
            self._to_apply[replica.group] = None
            self._wake.set()
        else:  # no caller waits at a follower, so it applies in bulk
            self._deferred[replica.group] = None

    def tick(self, replicas: Iterable[Replica[PendingCommand]], now: float) -> None:
        """Run the timers of these replicas. Their messages leave together."""
        self._outbox = []
        for replica in replicas:
            if (ready := replica.tick(now)) is not None:
                self.carry_out(replica, ready)
        self._send_outbox()

    def send(self, peer_id: str, message: RaftMessage) -> None:
        """Send a message on behalf of a replica that does not exist here."""
        self._transport.post(peer_id, message)

    def _send_outbox(self) -> None:
        """Send the collected messages.

        Call it in the callback that has collected them, so that no heartbeat or new session can come in between.
        """
        messages, self._outbox = self._outbox, None
        if messages:
            self._transport.send_all(messages)

    def _answer_reads(self, replica: Replica[PendingCommand], ready: Ready[PendingCommand]) -> None:
        for read in ready.confirmed_reads:
            if not read.future.done():
                read.future.set_result(None)
        for read in ready.rejected_reads:
            if not read.future.done():
                read.future.set_exception(not_leader(replica))

    def _fail_commands(self, replica: Replica[PendingCommand], ready: Ready[PendingCommand]) -> None:
        """Fail the commands of a leader that stepped down.

        Those that it had not appended are never applied. The next leader may commit or remove the others.
        """
        for command in ready.rejected_commands:
            self._admission.complete(command, not_leader(replica))
        for command in ready.unknown_commands:
            reason = "the leader stepped down before the command was committed"
            self._admission.complete(command, LeadershipLost(reason))

    # Group commits under load, and other rare cases

    def _count_work(self) -> int:
        return self._admission.pending_commands + len(self._to_write) + len(self._to_apply)

    async def _wait_for_pace(self, last_began_at: float) -> None:
        """Wait for the rest of the minimum interval between two group commits. See `INTERVAL_S_PER_COMMAND`."""
        commands = self._admission.pending_commands
        if commands <= 1:
            return
        interval_s = min(INTERVAL_S_MAX, commands * INTERVAL_S_PER_COMMAND)
        rest_s = interval_s - (self._clock.now() - last_began_at)
        if rest_s > PAUSE_S_MIN:
            await self._clock.sleep(rest_s)

    async def _apply_slices(self, slices: Iterable[Sequence[EntryToApply]]) -> None:
        """Apply each slice with an engine write of its own, and let other tasks run after it (P8)."""
        for slice_ in slices:
            if self._cold_reads.needs_keys():
                await self._prefetch(slice_)
            self._write(slice_, ())
            await asyncio.sleep(0)

    async def _apply_backlog(self) -> None:
        """Give one turn to the applier's backlog.

        Once an entry has to wait again, the later slices of its group only return to the backlog. That is quick, so
        no pause follows them.
        """
        for slice_ in self._applier.take_backlog():
            makes_progress = any(each.group not in self._applier.backlog.by_group for each in slice_)
            self._write(slice_, ())
            if makes_progress:
                self.has_applied.set()  # even if no entry is complete, because queries may wait for a part of one
                await asyncio.sleep(0)

    async def _prefetch(self, slice_: Sequence[EntryToApply]) -> None:
        """Have threads read the rows of a slice that are not cached, so that applying does not wait for the disk."""
        has_waited = await prefetch_entries(self._engine, self._cold_reads, slice_)
        if has_waited:
            self._finish_sync()  # or a long group commit would look like a stuck sync, and leaderships would move

    def _without_suspended(self, replicas: Iterable[Replica[PendingCommand]]) -> list[Replica[PendingCommand]]:
        """Leave out the groups that `suspend` holds back. `resume` and `store_once` schedule them again."""
        held_back = self._suspended.keys() - self._storing_once
        self._storing_once.clear()
        return [each for each in replicas if each.group not in held_back or each.has_unwritten_vote]

    def _drop_abandoned_commands(self, replicas: Iterable[Replica[PendingCommand]]) -> None:
        """Drop the queued commands for which nobody waits any longer, before they get into a log."""
        for replica in replicas:
            for abandoned in replica.withdraw_queued(PendingCommand.is_abandoned):
                self._admission.drop(abandoned)

    def _report_failures(self, failed: Iterable[FailedGroup]) -> None:
        """Fail the commands that can't be applied here. Other replicas do apply them, so their outcome is unknown."""
        for group, failure, pending in failed:
            for command in pending:
                self._admission.complete(command, LeadershipLost("the leader can't apply its log"))
            if failure is not ROWS_REPLACED and group in self._replicas:
                self.publish(ApplyingFailed(group, failure.reason, is_damage=failure.is_damage))

    # What other components ask of the next group commit

    def schedule(self, group: int) -> None:
        """Have the replica of the group store what it has in the next group commit."""
        self._to_write[group] = None
        self._wake.set()

    def schedule_deferred(self) -> None:
        """Have followers apply their deferred entries in the next group commit."""
        if self._deferred:
            self._to_apply |= self._deferred
            self._deferred = {}
            self._deferred_applied_at = self._clock.now()
            self._wake.set()

    def schedule_rare_deferred(self, now: float) -> None:
        """Have followers apply their deferred entries, if writes are too rare to be applied in bulk."""
        if now - self._deferred_applied_at >= RARE_WRITES_S:
            self.schedule_deferred()

    def call_after_sync(self, callback: Callable[[], None]) -> None:
        """Call `callback` when everything that has been written so far is durable."""
        self._next_sync_callbacks.append(callback)
        self._wake.set()

    def store_node_row(self, key: bytes, value: bytes) -> None:
        """Write and sync a row of this node with the next entries, or alone if there are none."""
        if not self._node_rows:
            self.call_after_sync(lambda: None)  # a waiting callback causes a group commit with a sync
        self._node_rows[key] = value

    def probe_disk(self) -> None:
        """Cause a sync that reaches the disk, unless one is under way. Raises EngineFailed."""
        if self._sync_task is None and not self._next_sync_callbacks and not self.is_paused:
            batch = WriteBatch()
            batch.delete(PROBE_KEY)
            self._engine.write(batch)
            self.call_after_sync(lambda: None)

    def suspend(self, group: int) -> None:
        """Stop storing the group's entries until `resume`, so that its writers do not outrun a snapshot transfer.

        To its replica and its writers, that looks like a slow disk. It still stores when it has to vote.
        """
        self._suspended[group] += 1

    def store_once(self, group: int) -> None:
        """Let a suspended group take part in the next group commit that stores anything."""
        self._storing_once.add(group)
        self.schedule(group)

    def resume(self, group: int) -> None:
        self._suspended -= Counter([group])  # also removes the group once its count is 0
        self.schedule(group)

    # How well the disk and the applier keep up

    def measure_backlog(self) -> None:
        """Look at the engine's backlog of compactions. The engine can write a few files between two ticks."""
        self.compaction_backlog = self._engine.compaction_backlog()

    @property
    def refuses_commands(self) -> bool:
        """Whether the engine is written to faster than it compacts its files."""
        return self.compaction_backlog > BACKLOG_ADMITTED_MAX

    @property
    def is_paused(self) -> bool:
        """Whether writes wait for compactions, because the engine would soon delay them and block the event loop."""
        return self.compaction_backlog > BACKLOG_STORED_MAX

    @property
    def is_steady(self) -> bool:
        """Whether applying and compacting keep up so well that ticks need not watch them closely."""
        return not self._applier.backlog.by_group and self.compaction_backlog <= BACKLOG_ADMITTED_MAX / 2

    def catching_up(self) -> set[int]:
        """The groups that write postponed index rows in the next group commits."""
        return self._applier.backlog.catching_up()

    @property
    def sync_running_s(self) -> float:
        """The duration of the running sync so far; 0 if none is running."""
        return self._clock.now() - self._sync_started_at if self._sync_task is not None else 0.0

    @property
    def sync_s_max(self) -> float:
        """The longest duration of a sync since the process started, including the running one."""
        return max(self._sync_s_max, self.sync_running_s)

    def take_ended_sync_s(self) -> float | None:
        """The duration of the last sync that has ended since the previous call; None if none has."""
        ended_s, self._ended_sync_s = self._ended_sync_s, None
        return ended_s


def not_leader(replica: Replica[PendingCommand]) -> NotLeader:
    """The error of a replica that can't serve as leader, with the leader that it knows."""
    leader = None if replica.leader == replica.node_id else replica.leader
    return NotLeader(replica.group, leader, replica.term, is_replica_lost=not replica.is_healthy)
