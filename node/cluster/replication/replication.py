"""Builds the parts that replicate all groups of a node, and drives their timers.

All groups share one write loop (write_loop.py), one heartbeat for each other node (heartbeats.py), and one frame of
messages for each node. See docs/internals/consensus.md.
"""

import asyncio
import random
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from math import inf

from ringhold.api.limits import MIB
from ringhold.core.language.slicing import WORK_PER_STEP
from ringhold.gossip.alignment import aligned_pause_s

from ...base.runtime.clock import Clock
from ...base.runtime.event_loop import next_iteration
from ...base.runtime.histogram import Histogram
from ...base.runtime.slices import Slice
from ...context import NodeSettings
from ...state.datadir.disk_space import Reserve
from ...state.raft.catch_up import DELAY_S_MAX, PACED_S
from ...state.raft.log import BYTES_IN_MEMORY_MAX
from ...state.raft.replica import QUIET_S_MIN, Replica
from ...state.raft.states import RecoveredReplica, ReplicaConfig
from ...state.raft.support import DiskRoom, Support
from ...state.statemachine.cost import SLICE_WORK_MAX
from ...state.storage.engine import Engine
from .applier import Applier, ApplierConfig, EntryObserver
from .chores import ChoreLoop
from .client_activity import ClientActivity
from .command_latency import CommandLatency
from .disk_health import DiskHealth
from .events import (
    ApplyingFailed,
    ClaimsStored,
    ConfigurationApplied,
    DiskState,
    GroupsEvent,
    LeaderChanged,
    LinkFoundSlow,
    TransactionsPending,
    WriteLoopEvent,
)
from .expiry import RecordExpiry
from .groups import Groups
from .heartbeats import Heartbeats
from .inbox import RaftInbox
from .leader_transfer import (
    CONGESTED_S,
    DISK_FULL,
    DISK_SLOW,
    DISK_STALLED,
    DRAINING,
    LINK_SLOW,
    SYNC_STUCK,
    LeaderTransfers,
)
from .liveness import Liveness
from .log_clocks import LogClocks
from .long_logs import LongLogs
from .membership_change import MembershipChanges
from .pacer import Pacer
from .pending import (
    BACKLOG_BYTES_MIN,
    CommandAdmission,
    PendingCommand,
)
from .proposals import ProposalLimits, Proposals
from .replicas import ReplicaSet
from .sweeps import BackupSweeps, HistorySweeps, OutcomeSweeps
from .usage_counters import UsageCounters
from .write_loop import RaftTransport, WriteLoop

TICK_INTERVAL_S = 0.05

TIMER_SLACK_S = 0.001
"""The event loop has its own clock, by which a timer can fire slightly early."""

LOG_CHECK_INTERVAL_S = 0.25
"""How often ticks look for logs to compact, while they find none. A group that writes compacts its log anyway."""

TRANSACTIONS_INTERVAL_S = 0.2
PENDING_TRANSACTIONS_INTERVAL_S = 0.125
"""How often a leader looks for overdue transactions, while it has none and while it has some. A tick must follow."""

TICK_WORK = 128
"""The work of ticking one replica, in the units of a `Slice`."""

SYNC_STUCK_S = 1.0
"""If a sync takes longer, the node transfers its leaderships."""

SYNC_STUCK_HOLD_S = 5.0
"""How long a node refuses leadership after a stuck sync, because the disk may hang again soon."""


@dataclass(frozen=True, slots=True)
class GroupsConfig:
    """The limits of a node's groups.

    * `pending_commands_max`, `pending_bytes_max`: commands without an outcome. More are refused as overload.
    * `answer_bytes_max`: rows that one batch may read from one group. Larger answers are refused.
    * `value_bytes_max`: the value that a patch may leave.
    * `preparing_work_max`: a slice of deriving entries and computing patches (statemachine/cost.py).
    * `disk_reserve_bytes`: see `Reserve`.
    * `log_cache_bytes`: applied entries in memory, of all logs together.
    * `replica`: the settings of each replica.
    * `timeout_factor`: by how much the timeouts are longer, because the peers are far away.
    """

    pending_commands_max: int = 16_384
    pending_bytes_max: int = 64 * MIB
    answer_bytes_max: int = 3 * MIB
    value_bytes_max: int = MIB
    preparing_work_max: int = SLICE_WORK_MAX
    disk_reserve_bytes: int | None = 0
    log_cache_bytes: int = 64 * MIB
    replica: ReplicaConfig = field(default_factory=ReplicaConfig)
    applier: ApplierConfig = field(default_factory=ApplierConfig)
    timeout_factor: float = 1.0

    @classmethod
    def of(cls, settings: NodeSettings) -> "GroupsConfig":
        return cls(
            pending_bytes_max=settings.limits.request_bytes_in_flight_max,
            disk_reserve_bytes=settings.disk_reserve_bytes,
            value_bytes_max=settings.limits.value_bytes_max,
            log_cache_bytes=settings.memory.log_cache_bytes,
            replica=ReplicaConfig(uses_leases=settings.reads == "lease"),
            timeout_factor=settings.timeout_factor,
            applier=ApplierConfig(sync_wait_s_max=settings.sync_wait_s_max),
        )


@dataclass(frozen=True, slots=True)
class NodeProcess:
    """The process that the replicas run in. Its generation is higher than that of each earlier process of the node."""

    node_id: str
    generation: int


def make_support(config: GroupsConfig, generation: int) -> Support:
    support = Support(generation, config.timeout_factor)
    support.may_clock_stop = not config.replica.uses_leases
    return support


def make_admission(config: GroupsConfig, latency: CommandLatency) -> CommandAdmission:
    return CommandAdmission(
        commands_max=config.pending_commands_max,
        bytes_max=config.pending_bytes_max,
        latency=latency,
        reserve=Reserve(config.disk_reserve_bytes),
    )


class Replication:
    """The parts of this package. The rest of the node gets only those that it needs.

    `groups` reads, `proposals` writes, `inbox` receives from peers, `liveness` knows which of them are alive,
    `replica_set` creates and destroys replicas, and `membership_changes` and `transfers` move them and their leaders.
    `loop_lags` counts by how much each tick was late.
    """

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
        self._node_id, self._publish = process.node_id, publish
        self._clock, self._rng = clock, rng
        self._config = config = config or GroupsConfig()
        self._sync_stuck_until = self._announce_transactions_at = self._look_at_logs_at = -inf
        self._support = support = make_support(config, process.generation)
        self._replicas: dict[int, Replica[PendingCommand]] = {}
        self._applier = Applier(engine=engine, config=config.applier, clock=clock)
        self.disk_health = DiskHealth(support, self._replicas.values)
        self.loop_lags = Histogram()
        self.command_latency = CommandLatency(clock.now())
        self.pacer = Pacer(self.command_latency, clock.now())
        self.client_activity = ClientActivity(self.command_latency)
        self.admission = make_admission(config, self.command_latency)
        self.transfers = transfers = LeaderTransfers(self._node_id, support)
        self.write_loop = write_loop = WriteLoop(
            engine=engine,
            clock=clock,
            replicas=self._replicas,
            applier=self._applier,
            admission=self.admission,
            transport=transport,
            publish=self._handle_event,
        )
        self.replica_set = replica_set = ReplicaSet(
            engine=engine,
            clock=clock,
            replicas=self._replicas,
            applier=self._applier,
            write_loop=write_loop,
            make_replica=self._make_replica,
            generation=process.generation,
        )
        self.groups = Groups(
            node_id=self._node_id,
            engine=engine,
            clock=clock,
            replica_set=replica_set,
            write_loop=write_loop,
            answer_bytes_max=config.answer_bytes_max,
        )
        self.proposals = Proposals(
            clock=clock,
            support=support,
            replica_set=replica_set,
            admission=self.admission,
            transfers=transfers,
            write_loop=write_loop,
            limits=ProposalLimits(config.value_bytes_max, config.preparing_work_max, config.pending_bytes_max),
        )
        self.log_clocks = LogClocks(replica_set=replica_set, support=support, write_loop=write_loop)
        heartbeats = Heartbeats(support, self._replicas.values)
        self.inbox = RaftInbox(
            clock=clock,
            support=support,
            replica_set=replica_set,
            heartbeats=heartbeats,
            client_activity=self.client_activity,
            log_clocks=self.log_clocks,
            write_loop=write_loop,
        )
        self.liveness = Liveness(
            node_id=self._node_id,
            replicas=self._replicas,
            publish=publish,
            clock=clock,
            rng=rng,
            support=support,
            heartbeats=heartbeats,
            client_activity=self.client_activity,
            log_clocks=self.log_clocks,
            transfers=transfers,
            transport=transport,
        )
        self.membership_changes = MembershipChanges(
            replicas=self._replicas, transfers=transfers, write_loop=write_loop, clock=clock
        )
        self.backup_sweeps = BackupSweeps(replica_set=replica_set, support=support)
        self.history_sweeps = HistorySweeps()
        chores = (
            RecordExpiry(replica_set=replica_set, client_activity=self.client_activity),
            self.backup_sweeps,
            self.history_sweeps,
            OutcomeSweeps(engine=engine, publish=publish),
        )
        self._chores = ChoreLoop(
            chores=chores, replica_set=replica_set, proposals=self.proposals, admission=self.admission
        )

    def _make_replica(self, group: int, found: RecoveredReplica, may_vote_from: float) -> Replica[PendingCommand]:
        return Replica(
            group=group,
            node_id=self._node_id,
            recovered=found,
            support=self._support,
            rng=self._rng,
            may_vote_from=may_vote_from,
            config=replace(self._config.replica, plan_promotion=self.membership_changes.plan_promotion),
        )

    def set_disk_full(self, is_full: bool) -> None:
        """While the disk is full, refuse commands that need space, and refuse leadership."""
        self._support.is_disk_full = is_full
        self.transfers.set_leadership_blocker(DISK_FULL, is_full)
        if is_full:
            self.write_loop.needs_ticks.set()

    def set_disk_room(self, room: DiskRoom) -> None:
        """Say how much is left of the disk. It matters while the disk is full."""
        self._support.disk_room = room

    @property
    def support(self) -> Support:
        return self._support

    @property
    def usage_counters(self) -> UsageCounters:
        return self._applier.usage_counters

    @property
    def entry_observers(self) -> dict[int, list[EntryObserver]]:
        return self._applier.entry_observers

    @property
    def leaderless_replicas(self) -> int:
        """The number of local replicas that know no leader."""
        return sum(replica.leader is None for replica in self._replicas.values())

    @property
    def longest_log_entries(self) -> int:
        """The number of entries in the longest log. It grows while a member is behind (long_logs.py)."""
        return max((replica.log.last_index - replica.log.first_index for replica in self._replicas.values()), default=0)

    @property
    def log_bytes(self) -> int:
        return sum(replica.log.size_bytes for replica in self._replicas.values())

    async def run_ticks(self) -> None:
        """Tick the timers of all replicas, judge the disk, and start leadership transfers, until cancelled."""
        long_logs = LongLogs(replica_set=self.replica_set, reserve=self.admission.reserve)
        while True:
            due_at = await self._wait_for_tick()
            now = self._clock.now()
            self._support.patience.record_delay(now - due_at, now)
            self.loop_lags.observe(max(0.0, now - due_at))
            self._tick_disk_health(max(0.0, now - due_at), now)
            self._tick_link_health(max(0.0, now - due_at), now)
            cache_bytes = self._config.log_cache_bytes // max(1, len(self._replicas))
            if looks_at_logs := now >= self._look_at_logs_at:
                self._look_at_logs_at = now + LOG_CHECK_INTERVAL_S
                long_logs.check(now)
            replicas = list(self._replicas.values())
            slice_, count = Slice(), WORK_PER_STEP // TICK_WORK
            for start in range(0, len(replicas), count):
                if start and slice_.spend(count * TICK_WORK):
                    await slice_.pause(next_iteration)
                    now = self._clock.now()
                ticked = replicas[start : start + count]
                self.write_loop.tick(ticked, now)
                for replica in ticked:
                    if cache_bytes < BYTES_IN_MEMORY_MAX:
                        replica.log.evict(replica.applied_index, cache_bytes)
                    if looks_at_logs and self._applier.has_log_to_compact(replica):
                        self.write_loop.schedule(replica.group)  # an idle group has no other reason for a group commit
                        self._look_at_logs_at = -inf
            self._tick_stuck_sync(now)
            self.write_loop.measure_backlog()
            self.write_loop.schedule_deferred()
            self._chores.tick(now)
            self.log_clocks.tick(now)
            self._tick_transactions(now)
            self._tick_congestion(now - due_at, now)
            for replica, ready in self.transfers.start_due_transfers(self._replicas.values(), now):
                self.write_loop.carry_out(replica, ready)

    def _tick_congestion(self, late_s: float, now: float) -> None:
        support, waited_s = self._support, self.admission.longest_wait_s(now)
        self.transfers.is_congested = waited_s > CONGESTED_S
        if max(waited_s, late_s) > DELAY_S_MAX * support.timeout_factor:
            support.writers_delayed_until = now + PACED_S

    def _tick_stuck_sync(self, now: float) -> None:
        running_s = self.write_loop.sync_running_s
        if self._support.patience.has_expired(now - running_s + SYNC_STUCK_S, now):
            self._sync_stuck_until = now + SYNC_STUCK_HOLD_S
        is_stuck = now < self._sync_stuck_until
        self.transfers.set_leadership_blocker(SYNC_STUCK, is_stuck)
        self.transfers.are_all_disks_slow = is_stuck and self.disk_health.is_ordinary(running_s)

    def _tick_disk_health(self, late_s: float, now: float) -> None:
        disk, write_loop = self.disk_health, self.write_loop
        disk.observe(now, late_s=late_s, ended_s=write_loop.take_ended_sync_s(), running_s=write_loop.sync_running_s)
        if (change := disk.judge(now)) is not None:
            self.transfers.set_leadership_blocker(DISK_SLOW, change.state is DiskState.SLOW)
            self.transfers.set_leadership_blocker(DISK_STALLED, change.state is DiskState.STALLED)
            self._publish(change)
        if disk.needs_probe(now):
            write_loop.probe_disk()

    def _tick_link_health(self, late_s: float, now: float) -> None:
        link, admission = self.transfers.link_health, self.admission
        awaits_followers = admission.pending_bytes >= BACKLOG_BYTES_MIN and any(
            replica.is_leader and replica.commit_index < replica.log.durable_index
            for replica in self._replicas.values()
        )
        waited_s = admission.longest_wait_s(now) if awaits_followers else 0.0
        link.observe(now, late_s=late_s, waited_s=waited_s, refused=admission.refused)
        if link.judge(now):
            self._publish(LinkFoundSlow(link.backoff_s))
        self.transfers.set_leadership_blocker(LINK_SLOW, link.is_slow)

    async def _wait_for_tick(self) -> float:
        """Wait for the next tick, and return the time at which it was due. A steady node leaves out two of three."""
        now = self._clock.now()
        pause_s = min(aligned_pause_s(now, QUIET_S_MIN), self._chores.needs_tick_at - now + TIMER_SLACK_S)
        if pause_s > TICK_INTERVAL_S and self._is_steady(now):
            due_at = now + pause_s
            needs_ticks = self.write_loop.needs_ticks
            needs_ticks.clear()
            timer = asyncio.get_running_loop().call_later(pause_s, needs_ticks.set)
            try:
                await needs_ticks.wait()
            finally:
                timer.cancel()
            now = self._clock.now()
            if now > due_at - TICK_INTERVAL_S:  # otherwise it was woken early, and takes the next regular tick
                return due_at
        pause_s = aligned_pause_s(now, TICK_INTERVAL_S)
        await self._clock.sleep(pause_s)
        return now + pause_s

    def _is_steady(self, now: float) -> bool:
        """Whether nothing needs frequent ticks: no timeout is near, nothing queues up, and no work is paced by them."""
        return (
            self.write_loop.is_steady
            and self.write_loop.sync_running_s < TICK_INTERVAL_S
            and self.admission.pending_bytes < BACKLOG_BYTES_MIN
            and not self.admission.has_old_commands(now)
            and not self._support.has_write_queue
            and not self.proposals.lock_queues.by_group
            and self._look_at_logs_at > -inf  # no log waits to be compacted
            and not self.transfers.refuses_leadership
            and all(replica.is_steady(now) for replica in self._replicas.values())
        )

    def _tick_transactions(self, now: float) -> None:
        self.proposals.lock_queues.tick()
        if now < self._announce_transactions_at:
            return
        self._announce_transactions_at = now + TRANSACTIONS_INTERVAL_S
        for group, machine in list(self._applier.state_machines.items()):
            if (machine.state.prepared_parts or machine.state.decisions) and self.groups.is_leader(group):
                self._publish(TransactionsPending(group))
                self._announce_transactions_at = now + PENDING_TRANSACTIONS_INTERVAL_S
        if any(
            each.state.claims and self.groups.is_leader(group) for group, each in self._applier.state_machines.items()
        ):
            self._publish(ClaimsStored())

    async def transfer_leaderships(self) -> None:
        """Refuse leadership from now on, and return when no group is led here that another node could lead."""
        self.transfers.set_leadership_blocker(DRAINING, True)
        self.write_loop.needs_ticks.set()
        while any(
            replica.is_leader and self.transfers.has_transfer_target(replica, self._clock.now())
            for replica in self._replicas.values()
        ):
            await self._clock.sleep(TICK_INTERVAL_S / 2)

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
            case LeaderChanged(group, self._node_id, _):  # matches only if this node is the new leader
                self.transfers.leadership_gained(group, self._clock.now())
        self._publish(event)
