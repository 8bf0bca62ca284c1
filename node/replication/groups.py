"""The Raft groups of a node, as the rest of the node uses them: proposals, reads, messages, and their timers.

All groups share one write loop (write_loop.py), one heartbeat for each other node (heartbeats.py), and one frame of
messages for each node. See docs/protocols/consensus.md.
"""

import asyncio
import random
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from math import ceil, inf

from xxhash import xxh3_64_digest

from ...api.errors import Overloaded, Reason, Unavailable
from ...api.limits import MIB, too_large
from ...api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat, RaftMessage
from ...ring.topology import SYSTEM_GROUP
from ..raft.log import BYTES_IN_MEMORY_MAX, Entry
from ..raft.messages import APPEND
from ..raft.replica import Replica
from ..raft.states import RecoveredReplica, ReplicaConfig
from ..raft.support import DRIFT_MAX, HEARTBEAT_INTERVAL_S, RESTART_HOLD_S, LinkState, Support
from ..raft.validation import InvalidMessage, decode_entries
from ..runtime.clock import Clock
from ..runtime.log_limit import LogRateLimit
from ..statemachine.contract import StateMachine, UnknownCommand
from ..statemachine.dedupe import DEDUPE_WINDOW_MS
from ..statemachine.expiry import ReadTime
from ..statemachine.operations import needs_space, parse_command
from ..statemachine.records import parse_commands
from ..storage import keyspace
from ..storage.checksums import Damaged, verify_checksum
from ..storage.engine import Engine, EngineView
from ..storage.replica_records import HEALTHY
from .applier import Applier, ApplierConfig
from .command_latency import CommandLatency
from .events import (
    ApplyingFailed,
    ConfigurationApplied,
    GroupsEvent,
    LeaderChanged,
    ReplicaStatusChanged,
    WriteLoopEvent,
)
from .expiry import RecordExpiry
from .heartbeats import Heartbeats
from .leader_transfer import DISK_FULL, DRAINING, SYNC_STUCK, LeaderTransfers
from .membership_change import MembershipChanges
from .pending import (
    AnchorOutOfRange,
    Applied,
    CommandAdmission,
    NotLeader,
    PendingCommand,
    ReadAnswer,
    only_copy_damaged,
)
from .repair import ReplicaRepair
from .replicas import ReplicaSet
from .write_loop import RaftTransport, WriteLoop, not_leader

ANCHOR_AHEAD_MS_MAX = 24 * 3600 * 1000
"""How far an anchor may be ahead of the log time below feature level 2. The log time falls back if the leader of an
idle group changes, by up to six hours after one of release 8549a2d."""

TICK_INTERVAL_S = 0.05

ISOLATED_ROUNDS = 3
"""Rounds of heartbeats without any living peer after which this node is isolated. Lower: a pause of the process can
look like it. Higher: more requests wait in vain."""

REPLICAS_PER_SLICE = 256
"""Replicas that are ticked before other tasks get a turn (P8)."""

SYNC_STUCK_S = 1.0
"""If a sync takes longer, the node transfers its leaderships."""

SYNC_STUCK_HOLD_S = 5.0
"""How long a node refuses leadership after a stuck sync, because the disk may hang again soon."""


@dataclass(frozen=True, slots=True)
class GroupsConfig:
    """The limits of a node's groups.

    * `pending_commands_max`, `pending_bytes_max`: commands without an outcome. More are refused as overload.
    * `answer_bytes_max`: rows that one batch may read from one group. Larger answers are refused.
    * `log_cache_bytes`: applied entries in memory, of all logs together.
    * `replica`: the settings of each replica.
    * `timeout_factor`: by how much the timeouts are longer, because the peers are far away.
    """

    pending_commands_max: int = 16_384
    pending_bytes_max: int = 64 * MIB
    answer_bytes_max: int = 3 * MIB
    log_cache_bytes: int = 64 * MIB
    replica: ReplicaConfig = field(default_factory=ReplicaConfig)
    applier: ApplierConfig = field(default_factory=ApplierConfig)
    timeout_factor: float = 1.0


@dataclass(frozen=True, slots=True)
class NodeProcess:
    """The process that the replicas run in. Its generation is higher than that of each earlier process of the node."""

    node_id: str
    generation: int


class Groups:
    """All replicas of this node. The `run_...` methods are its loops. All other methods run between their awaits."""

    def __init__(
        self,
        *,
        process: NodeProcess,
        engine: Engine,
        clock: Clock,
        rng: random.Random,
        transport: RaftTransport,
        publish: Callable[[GroupsEvent], None],
        config: GroupsConfig | None = None,
    ) -> None:
        self._publish = publish
        self._node_id = process.node_id
        self._transport = transport
        self._engine = engine
        self._clock = clock
        self._rng = rng
        self._config = config or GroupsConfig()
        self._may_vote_from = clock.now() + RESTART_HOLD_S
        self._support = Support(process.generation, self._config.timeout_factor)
        self._replicas: dict[int, Replica[PendingCommand]] = {}
        self._applier = Applier(engine, self._config.applier)
        self.command_latency = CommandLatency(clock.now())
        self._admission = CommandAdmission(
            commands_max=self._config.pending_commands_max,
            bytes_max=self._config.pending_bytes_max,
            latency=self.command_latency,
        )
        self._heartbeats = Heartbeats(self._support, self._replicas.values)
        self._transfers = LeaderTransfers(self._node_id, self._support)
        self._write_loop = WriteLoop(
            engine=engine,
            clock=clock,
            replicas=self._replicas,
            applier=self._applier,
            admission=self._admission,
            transport=transport,
            publish=self._handle_event,
        )
        self.replica_set = ReplicaSet(
            engine=engine,
            clock=clock,
            replicas=self._replicas,
            applier=self._applier,
            write_loop=self._write_loop,
            make_replica=self._make_replica,
            generation=process.generation,
        )
        self.membership_changes = MembershipChanges(
            replicas=self._replicas, transfers=self._transfers, write_loop=self._write_loop, clock=clock
        )
        self.repair = ReplicaRepair(engine=engine, replicas=self._replicas, records=self.replica_set.records)
        self.expiry = RecordExpiry(
            engine=engine,
            clock=clock,
            replicas=self._replicas,
            state_machines=self._applier.state_machines,
            propose=self.propose,
        )
        self._peers: Sequence[str] = ()
        self._link_states: dict[str, LinkState] = {}
        self._cluster_groups = range(2**32)
        self._rounds_without_peers = 0
        self._sync_stuck_until = -inf
        self._is_closed = False
        self._unreadable_limit = LogRateLimit()

    # Settings by the node

    def set_peers(self, peers: Iterable[str]) -> None:
        """Set the nodes to exchange heartbeats with."""
        self._peers = tuple(peers)

    def set_link_state(self, peer_id: str, state: LinkState) -> None:
        self._link_states[peer_id] = state
        self._support.set_link_state(peer_id, state)

    def set_cluster_groups(self, groups: range) -> None:
        """Set the groups that the cluster has. Messages of other groups are invalid."""
        self._cluster_groups = groups

    def set_feature_level(self, level: int) -> None:
        """Set the level that all nodes support, and that this node's folder is pinned to."""
        self._applier.may_divide_entries = level > 1

    def set_preferred_leaders(self, leaders: Mapping[int, str]) -> None:
        """Set the node that should lead each group. Another leader transfers its leadership to it."""
        self._transfers.preferred_leaders = leaders

    def set_leadership_blocker(self, reason: str, is_on: bool) -> None:
        """Set or clear a reason to refuse leadership. While any is set, this node transfers its leaderships away."""
        self._transfers.set_leadership_blocker(reason, is_on)

    def set_disk_full(self, is_full: bool) -> None:
        """While the disk is full, refuse commands that need space, and refuse leadership."""
        self._support.is_disk_full = is_full
        self.set_leadership_blocker(DISK_FULL, is_full)

    def open(self, group: int, *, is_new: bool = False) -> None:
        """Open the replica of a group from what the engine contains.

        Unless `is_new`, an earlier process may have made promises for it. It does not vote until these have expired.
        """
        self.replica_set.open(group, -inf if is_new else self._may_vote_from)
        replica = self._replicas.get(group)
        if replica is not None and replica.is_sole_voter:
            self._write_loop.carry_out(replica, replica.campaign(self._clock.now()))

    def _make_replica(self, group: int, found: RecoveredReplica, may_vote_from: float) -> Replica[PendingCommand]:
        return Replica(
            group=group,
            node_id=self._node_id,
            recovered=found,
            support=self._support,
            rng=self._rng,
            may_vote_from=may_vote_from,
            config=self._config.replica,
        )

    # State, reads and proposals

    @property
    def timeout_factor(self) -> float:
        return self._config.timeout_factor

    @property
    def group_ids(self) -> Sequence[int]:
        return list(self._replicas)

    @property
    def led_groups(self) -> Sequence[int]:
        """The groups that this node leads with a read lease."""
        now = self._clock.now()
        return [group for group, replica in self._replicas.items() if replica.has_read_lease(now)]

    def is_replica_lost(self, group: int) -> bool:
        """Whether this node should have a replica of the group but has no healthy one.

        True for all groups without a record if the engine was rebuilt: it is unknown which replicas the old one had.
        """
        record = self.replica_set.records.get(group)
        return record.status != HEALTHY if record is not None else self.replica_set.rebuilt_since > 0

    def rebuild_from_peers(self, group: int, reason: str) -> bool:
        """Stop using the rows of a group, because one is damaged, and wait for a snapshot from another replica.

        Returns False and changes nothing if this is the sole voter: there is no other copy, and most rows are good.
        """
        replica = self._replicas.get(group)
        if replica is not None and replica.is_sole_voter:
            return False
        if replica is not None:
            self.replica_set.mark_damaged(group, reason)
        return True

    @property
    def leaderless_replicas(self) -> int:
        """The number of local replicas that know no leader."""
        return sum(replica.leader is None for replica in self._replicas.values())

    @property
    def longest_log_entries(self) -> int:
        """The number of entries in the longest log. It grows while a member is unreachable, up to its `LogBounds`."""
        return max((replica.log.last_index - replica.log.first_index for replica in self._replicas.values()), default=0)

    @property
    def log_bytes(self) -> int:
        return sum(replica.log.size_bytes for replica in self._replicas.values())

    @property
    def admission(self) -> CommandAdmission:
        return self._admission

    @property
    def pending_commands(self) -> int:
        return self._admission.pending_commands

    @property
    def pending_bytes(self) -> int:
        return self._admission.pending_bytes

    @property
    def leadership_blockers(self) -> Sequence[str]:
        """The reasons why this node refuses leadership. Empty if it accepts."""
        return self._transfers.leadership_blockers

    @property
    def compaction_backlog(self) -> float:
        """As `Engine.compaction_backlog`, at the last tick."""
        return self._write_loop.compaction_backlog

    @property
    def is_storing_paused(self) -> bool:
        """Whether writes wait for the engine's compactions."""
        return self._write_loop.is_paused

    @property
    def sync_running_s(self) -> float:
        return self._write_loop.sync_running_s

    @property
    def sync_s_max(self) -> float:
        return self._write_loop.sync_s_max

    def state_machine(self, group: int) -> StateMachine:
        return self._applier.state_machines[group]

    def stored_bytes(self, group: int) -> int:
        """The size of the records of the local replica; 0 if its rows can't be used."""
        state_machine = self._applier.state_machines.get(group)
        return state_machine.state.bytes if state_machine is not None else 0

    def term(self, group: int) -> int:
        return self._replicas[group].term

    def log_time_ms(self, group: int) -> int:
        return self._replicas[group].log_time_ms(self._clock.now())

    def has_replica(self, group: int) -> bool:
        return group in self._replicas

    def leader_hint(self, group: int) -> tuple[str | None, int]:
        """The leader that the local replica knows (None if unknown) and its term. (None, 0) without a replica."""
        replica = self._replicas.get(group)
        return (replica.leader, replica.term) if replica is not None else (None, 0)

    def is_leader(self, group: int) -> bool:
        """Whether the local replica is healthy and believes that it leads. This alone does not permit a read."""
        replica = self._replicas.get(group)
        return replica is not None and replica.is_leader and replica.is_healthy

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
            raise self._not_leader(group)
        now = self._clock.now()
        read = PendingCommand(asyncio.get_running_loop().create_future(), 0, now)
        self._write_loop.carry_out(replica, replica.read_index(read, now))
        await read.future

    def read(self, group: int, keys: Sequence[bytes], bytes_max: int = 0) -> ReadAnswer:
        """The newest rows under `keys`. The group must have a read lease.

        With `bytes_max`, the answer has only the first rows that fit into it, which may be none.

        Raises NotLeader without a lease, or if a row is damaged and will be rebuilt; DataLoss if the damaged row is the
        only copy; InvalidRequest if the rows are too large for one answer.
        """
        now = self._clock.now()
        replica = self._replicas.get(group)
        if replica is None or not replica.has_read_lease(now):
            raise self._not_leader(group)
        return ReadAnswer(self._read_rows(group, keys, bytes_max), replica.term, replica.log_time_ms(now))

    def read_confirmed(self, group: int, keys: Sequence[bytes], bytes_max: int = 0) -> ReadAnswer:
        """The newest rows under `keys`, right after `confirm_leadership` has returned, without an await in between.

        Raises the errors of `read`. NotLeader if the leadership was lost at that moment: the replica may then already
        have applied entries that the new leader has not applied yet, and a later read there would not see them.
        """
        replica = self._replicas.get(group)
        if replica is None or not replica.has_applied_current_term:
            raise self._not_leader(group)
        return ReadAnswer(self._read_rows(group, keys, bytes_max), replica.term, replica.log_time_ms(self._clock.now()))

    def read_stale(self, group: int, keys: Sequence[bytes], bytes_max: int = 0) -> ReadAnswer:
        """The rows that the local replica has. Raises NotLeader if it is not healthy, DataLoss, or InvalidRequest."""
        replica = self._replicas.get(group)
        if replica is None or not replica.is_healthy:
            raise self._not_leader(group)
        now, rows = self._clock.now(), self._read_rows(group, keys, bytes_max)
        return ReadAnswer(rows, replica.term, replica.log_time_ms(now), self.behind_ms(group))

    def behind_ms(self, group: int) -> int | None:
        """The staleness bound: the local rows include every write that was acknowledged at least this long ago.

        0 for a leader with a lease; None if no leader has reported its commit index yet. The maximum clock drift is
        included, because callers have other clocks. Raises NotLeader if the local replica is not healthy.
        """
        replica = self._replicas.get(group)
        if replica is None or not replica.is_healthy:
            raise self._not_leader(group)
        now = self._clock.now()
        if replica.has_read_lease(now):
            return 0
        as_of = replica.staleness_bound.as_of(replica.applied_index)
        return None if as_of is None else ceil((now - as_of) * 1000 * (1 + DRIFT_MAX))

    def view(self) -> EngineView:
        """A consistent view of the engine, for queries. Take it right after checking the leases of the groups."""
        return self._engine.snapshot()

    def propose(
        self,
        group: int,
        command: bytes,
        anchor_ms: int,
        mutations: int = 1,
        *,
        ahead_ms_max: int = ANCHOR_AHEAD_MS_MAX,
    ) -> "asyncio.Future[Applied]":
        """Propose a command. The future returns its outcome when the command is committed and applied.

        If the same command is already pending here, it is not appended again. The future then has the same outcome.

        `mutations` is the number of mutations in the command. A full disk rejects commands that need space, but not
        those of the system group: they may admit the node that brings space.

        Raises NotLeader, AnchorOutOfRange, Overloaded or Unavailable if the command was not appended and never will be.
        The future raises NotLeader for the same reason, and LeadershipLost if the outcome is unknown.
        """
        if self._is_closed:
            raise Unavailable(Reason.DRAINING, "this node is stopping")
        replica = self._replicas.get(group)
        if replica is None or not replica.is_leader or not replica.is_healthy:
            raise self._not_leader(group)
        command_id = (group, xxh3_64_digest(command))
        repeated = self._admission.repeat(command_id)
        if repeated is not None:
            return repeated
        is_a_disk_full = self._support.is_disk_full or self._support.full_disks
        if is_a_disk_full and group != SYSTEM_GROUP and needs_space(parse_command(command).operations):
            self._transfers.check_disk_space(replica, self._clock.now())
        if self._write_loop.refuses_commands and group != SYSTEM_GROUP:
            reason = "the storage engine is written to faster than it can compact its files"
            raise Overloaded(Reason.OVERLOADED, reason, {"retry_after_ms": "200"})
        now = self._clock.now()
        log_time_ms = replica.log_time_ms(now)
        if not log_time_ms - DEDUPE_WINDOW_MS < anchor_ms <= log_time_ms + ahead_ms_max:
            raise AnchorOutOfRange(log_time_ms)
        pending = self._admission.admit(command_id, len(command), now)
        replica.propose(command, pending, mutations)
        self._write_loop.schedule(group)
        return pending.future

    # Messages from other nodes

    def session_began(self, peer_id: str) -> None:
        """Frames are exchanged with the peer from now on. Messages that were sent before may be lost."""
        self._reset_session(peer_id)

    def session_ended(self, peer_id: str) -> None:
        self._reset_session(peer_id)

    def _reset_session(self, peer_id: str) -> None:
        now = self._clock.now()
        self._support.withdraw(peer_id, now)
        for replica in self._replicas.values():
            replica.session_changed(peer_id, now)

    def receive(self, peer_id: str, messages: Sequence[RaftMessage], last_received_heartbeat: int) -> None:
        """Handle the Raft messages of a frame. Raises InvalidMessage if the peer can't have followed the protocol.

        The peer made them after it had received this node's heartbeat `last_received_heartbeat` (0 if none). A message
        with commands that this version can't read is ignored, because its sender may be newer. The group then has one
        replica less, until this node is updated.
        """
        now = self._clock.now()
        sent_after = (
            self._support.heartbeat_sent_at(peer_id, last_received_heartbeat) if last_received_heartbeat else None
        )
        for message in messages:
            replica = self._replicas.get(message.group)
            if (
                replica is not None
                and peer_id != replica.leader  # a leader that has removed itself still says that it steps down
                and peer_id not in replica.configurations.newest.replica_ids
                and not replica.configurations.may_have_member(peer_id, message.source_replica)
            ):
                continue
            if replica is None or message.target_replica != replica.replica_id:
                if message.group not in self._cluster_groups:
                    raise InvalidMessage(f"there is no group {message.group}")
                replica = self.replica_set.handle_unknown_replica(peer_id, message)
            if replica is None:
                continue
            entries = None
            if message.kind == APPEND:
                entries = decode_entries(message)
                try:
                    self._parse_commands(replica, entries)
                except UnknownCommand as error:
                    self._report_unreadable(message.group, peer_id, error)
                    continue
            self._write_loop.carry_out(replica, replica.step(peer_id, message, now, sent_after, entries))

    def _parse_commands(self, replica: Replica[PendingCommand], entries: Iterable[Entry]) -> None:
        """Raises UnknownCommand if this version can't apply one of the entries. Skips those that are committed here."""
        state_machine = self._applier.state_machines.get(replica.group)
        for entry in entries:
            if entry.index <= replica.commit_index:
                continue
            if state_machine is not None:
                state_machine.parse(entry.index, entry.content)
            elif replica.group != SYSTEM_GROUP:  # it waits for a snapshot
                parse_commands(entry.content)

    def _report_unreadable(self, group: int, peer_id: str, error: UnknownCommand) -> None:
        skipped = self._unreadable_limit.admit(peer_id, self._clock.now())
        if skipped is not None:
            figures = {"group": group, "leader": peer_id, "error": str(error), "skipped": skipped}
            self._publish(ReplicaStatusChanged("entries_unreadable", figures))

    def receive_heartbeat(self, peer_id: str, heartbeat: Heartbeat) -> None:
        now = self._clock.now()
        self._heartbeats.receive(peer_id, heartbeat, now)
        if heartbeat.digest_differs:
            for replica in self._replicas.values():
                self._write_loop.carry_out(replica, replica.probe_member(peer_id, now))

    def is_peer_alive(self, peer_id: str) -> bool:
        """Whether heartbeats and requests pass between the peer and this node, in both directions."""
        if peer_id in self._support.broken_links:
            return self._link_states[peer_id] is LinkState.WITHOUT_RAFT
        return self._support.is_connected(peer_id, self._clock.now())

    def _hears(self, peer_id: str, now: float) -> bool:
        """As `is_peer_alive`, but a late acknowledgement of this node's heartbeats does not count against the peer."""
        if peer_id in self._support.broken_links:
            return self.is_peer_alive(peer_id)
        return self._support.is_alive(peer_id, now)

    @property
    def is_isolated(self) -> bool:
        """Whether this node has no connection to any other node, so that no request that needs one can succeed.

        Every node sends a heartbeat to every other one each `HEARTBEAT_INTERVAL_S`, on the connection that also carries
        the replies to requests. If none arrives for `SUPPORT_S`, or if all links are DOWN, no reply does either.
        Without others there is no majority, so a leader on this node can't commit a command or confirm a read. Only
        reads under a lease that is still valid, stale reads, and groups whose sole voter is this node need no other.

        After a pause of this process, heartbeats wait in its sockets. So several rounds must find none, and the event
        loop receives what has arrived between two rounds.
        """
        return self._rounds_without_peers >= ISOLATED_ROUNDS * self.timeout_factor

    def last_received_heartbeat(self, peer_id: str) -> int:
        """The number of the newest heartbeat that was received from the peer in this session; 0 if none."""
        return self._support.last_received_heartbeat(peer_id)

    # Loops

    async def run_write_loop(self) -> None:
        """Run write cycles until cancelled. Raises EngineFailed, which must stop the node."""
        try:
            await self._write_loop.run()
        finally:
            self._is_closed = True

    async def run_ticks(self) -> None:
        """Tick the timers of all replicas, check for a stuck sync, and start leadership transfers, until cancelled."""
        while True:
            due_at = self._clock.now() + TICK_INTERVAL_S
            await self._clock.sleep(TICK_INTERVAL_S)
            now = self._clock.now()
            self._support.patience.record_delay(now - due_at, now)
            cache_bytes = self._config.log_cache_bytes // max(1, len(self._replicas))
            for count, replica in enumerate(list(self._replicas.values()), 1):
                if cache_bytes < BYTES_IN_MEMORY_MAX:
                    replica.log.evict(replica.applied_index, cache_bytes)
                if (ready := replica.tick(now)) is not None:
                    self._write_loop.carry_out(replica, ready)
                if self._applier.has_log_to_compact(replica):
                    self._write_loop.schedule(replica.group)  # an idle group has no other reason for a write cycle
                if count % REPLICAS_PER_SLICE == 0:
                    await asyncio.sleep(0)
                    now = self._clock.now()
            if self._support.patience.has_expired(now - self.sync_running_s + SYNC_STUCK_S, now):
                self._sync_stuck_until = now + SYNC_STUCK_HOLD_S
            self._transfers.set_leadership_blocker(SYNC_STUCK, now < self._sync_stuck_until)
            self._write_loop.measure_backlog()
            self._write_loop.schedule_deferred()
            self.expiry.tick(now, self.pending_commands)
            for replica, ready in self._transfers.start_due_transfers(self._replicas.values(), now):
                self._write_loop.carry_out(replica, ready)

    async def run_heartbeats(self) -> None:
        """Send a heartbeat to each peer in regular intervals, until cancelled."""
        while True:
            now = self._clock.now()
            has_peers = not self._peers or any(self._hears(peer, now) for peer in self._peers)
            self._rounds_without_peers = 0 if has_peers else self._rounds_without_peers + 1
            refuses = self._transfers.refuses_leadership
            for peer in self._peers:
                heartbeat = self._heartbeats.make_heartbeat(peer, now, refuses_leadership=refuses)
                self._transport.send_heartbeat(peer, heartbeat)
            await self._clock.sleep(HEARTBEAT_INTERVAL_S)

    async def transfer_leaderships(self) -> None:
        """Refuse leadership from now on, and return when no group is led here that another node could lead."""
        self.set_leadership_blocker(DRAINING, True)
        while any(
            replica.is_leader and self._transfers.has_transfer_target(replica, self._clock.now())
            for replica in self._replicas.values()
        ):
            await self._clock.sleep(TICK_INTERVAL_S / 2)

    async def next_applied(self) -> None:
        """Return when further entries of any group are applied."""
        self._write_loop.has_applied.clear()
        await self._write_loop.has_applied.wait()

    async def drain(self) -> None:
        """Refuse new commands, and return when all pending ones are answered or the write loop has ended."""
        self._is_closed = True
        await self._admission.idle.wait()

    def _handle_event(self, event: WriteLoopEvent) -> None:
        match event:
            case ApplyingFailed(group, reason, is_damage=True):
                self.replica_set.mark_damaged(group, reason)
                return
            case ApplyingFailed(group, reason):
                self.replica_set.stop_serving(group, reason)
                return
            case ConfigurationApplied(group, index, configuration):
                self.replica_set.remove_if_not_member(group, index, configuration)
                return
            case LeaderChanged(group, self._node_id, _):
                self._transfers.leadership_gained(group, self._clock.now())
        self._publish(event)

    def _not_leader(self, group: int) -> NotLeader:
        replica = self._replicas.get(group)
        if replica is None:
            return NotLeader(group, None, 0, is_replica_lost=self.is_replica_lost(group))
        return not_leader(replica)

    def _read_rows(self, group: int, keys: Sequence[bytes], bytes_max: int) -> list[bytes | None]:
        """One row after the other, because the size of each is known only when it has been read (P12)."""
        stored: list[bytes | None] = []
        size, answer_bytes_max = 0, self._config.answer_bytes_max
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
        try:
            rows = [None if row is None else verify_checksum(row) for row in stored]
        except Damaged as error:
            if self.rebuild_from_peers(group, f"a row that was read is damaged: {error}"):
                raise self._not_leader(group) from error
            raise only_copy_damaged(group, error) from error
        state = self._applier.state_machines[group].state
        if not state.expiring_keys:
            return rows
        time = ReadTime(state.log_time_ms, self.log_time_ms(group))
        return [row and time.as_read(row) for row in rows]
