"""Raft for one replica of one group, as a pure core: one state machine without I/O, threads or a clock.

The rules are those of Ongaro's dissertation ("Consensus: Bridging Theory and Practice", 2014; comments cite its
sections). Store liveness, leases and restarts are described in docs/internals/consensus.md.

*Support* (support.py) is a node's promise not to help to replace another one's leaders. The *rows* are the state
machine's data, and a replica is *healthy* if they can be used.

Each method that handles an event returns a `Ready`: what the caller must carry out now, or None if there is nothing. A
group commit of the caller calls `write`, stores the `Writes`, syncs, and calls `persisted`. Messages that depend on the
sync are in the `Ready` of `persisted`, so they can't be sent earlier.
"""

from collections.abc import Callable, Container, Sequence
from dataclasses import dataclass, field
from functools import partial
from math import inf
from typing import Generic, TypeVar

import msgspec

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import RaftKind, RaftMessage
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import HardState, LogEntry
from ringhold.ring.topology import SYSTEM_GROUP

from .clock_readings import ClockReading, decode_readings, encode_readings
from .configuration import Configuration
from .configuration_log import ConfigurationLog
from .log import Entry, EntryUnavailable, new_entry
from .messages import (
    APPEND,
    APPEND_RESPONSE,
    CONFIRM_LEADER,
    CONFIRM_LEADER_RESPONSE,
    GONE,
    LEADER_KINDS,
    PRE_VOTE,
    PRE_VOTE_RESPONSE,
    RESPONSE_KINDS,
    SNAPSHOT_OFFER,
    STEPPED_DOWN,
    TIMEOUT_NOW,
    VOTE,
    VOTE_RESPONSE,
    Outbound,
)
from .progress import BYTES_PER_MESSAGE_MAX, ENTRIES_PER_MESSAGE_MAX, STORED_ENTRIES_IN_FLIGHT_MAX, Progress
from .read_index import ReadIndexRounds
from .retention import LogRoom, Retention
from .standing import LAG_S_MAX, Standing
from .states import (
    CommittedEntry,
    LogClock,
    Ready,
    RecoveredReplica,
    ReplicaConfig,
    ReplicaRole,
    Rng,
    SnapshotMetadata,
    StalenessBound,
    Writes,
)
from .support import HEARTBEAT_INTERVAL_S, SUPPORT_S, Support
from .validation import TERM_JUMP_MAX, InvalidMessage, check_numbers, decode_entries

RANK_DELAY_S = 0.1
"""A replica waits for this long before it campaigns, for each voter that should lead rather than it."""

ELECTION_JITTER_S = 0.1
ELECTION_TIMEOUT_S = 0.4
"""A candidate that has not won after once to twice this time campaigns again (section 3.4)."""

UNSTEADY_DELAY_S = 1.0
"""A replica without steady links to a majority campaigns this much later, so that one with better links wins."""

TRANSFER_TIMEOUT_S = 0.5
"""If the target of a transfer is not the leader by then, the leader accepts commands again, or steps down."""

BUSY_FACTOR = 3
"""A change of leader in progress gets this multiple of its timeouts if nodes are slow. Their responses wait for the CPU
as they do for syncs, and starting over would only leave the group without a leader for longer.
"""

HANDOVER_TIMEOUT_S = 5.0
"""How long a leader that a joint configuration removes waits for a transfer. Then it leaves, and the others elect."""

RETRY_S = 0.2
"""Interval for repeating a ReadIndex round, and an APPEND to a member that must respond in its new support epoch."""

PROBE_RETRY_S = 1.0
"""A probe without a response within this time is repeated, without its entries."""

SNAPSHOT_OFFER_INTERVAL_S = 1.0

TIME_ENTRY_INTERVAL_S = 300.0
"""Interval for appending an empty entry to the log of an idle group. It bounds how far the log time of the next leader
can be behind: a recent anchor must never seem to be more than ten minutes in the future."""

SNAPSHOT_TIMEOUT_S = 30.0
"""The log is not kept any longer for a snapshot without progress for this time."""

QUIET_S_MIN = HEARTBEAT_INTERVAL_S
"""A replica skips a tick only if it can also wait this long for the next one."""

NO_BYTE_LIMIT = 1 << 62

Pending = TypeVar("Pending")
"""What the caller needs to complete a command or a read, such as a future. The core only hands it back."""


class QueuedCommand(msgspec.Struct, Generic[Pending], frozen=True):
    """A command that is in no log entry yet. `weight`: the number of its mutations."""

    command: bytes
    pending: Pending
    weight: int


@dataclass(slots=True)
class LeadershipTransfer:
    """A transfer in progress to the voter on the node `target`."""

    target: str
    deadline: float
    has_sent_timeout_now: bool = False


@dataclass(slots=True)
class LeaderState(Generic[Pending]):
    """The state of a leader (figure 2). Each election creates a new one."""

    term_start_index: int
    """Index of the first entry of this term."""
    quorum_active_at: float
    """Until when a majority has supported this leader."""
    last_entry: tuple[int, float]
    """The last index, and when it was first seen."""
    reads: ReadIndexRounds[Pending] = field(default_factory=ReadIndexRounds)
    transfer: LeadershipTransfer | None = None
    handover_deadline: float = inf
    """Set once a committed joint configuration removes this leader."""
    lease_disabled: bool = False
    lease_cached_until: float = -inf
    progress: dict[str, Progress] = field(default_factory=dict)


class Replica(Generic[Pending]):
    """One replica of one group. `now` is always the time of one clock that continues during a suspend (P7)."""

    downtime_ms = 0
    """What a sole node has added to the log time for its stop. The first entry of its next term says so."""

    def __init__(
        self,
        *,
        group: int,
        node_id: str,
        recovered: RecoveredReplica,
        support: Support,
        rng: Rng,
        may_vote_from: float,
        config: ReplicaConfig | None = None,
    ) -> None:
        """`may_vote_from`: the time at which all promises that it may have made before a restart have expired."""
        self.group = group
        self.node_id = node_id
        self.replica_id = recovered.replica_id
        self.config = config or ReplicaConfig()
        self.support = support
        self._retry_s = RETRY_S * support.timeout_factor
        self.log = recovered.log
        self.configurations = ConfigurationLog(recovered.configurations)
        # A crash may keep a snapshot and lose the later term that came with it. Nothing was sent in that term.
        self.term = max(recovered.hard_state.term, recovered.log.last_term)
        self.voted_for = recovered.hard_state.voted_for if self.term == recovered.hard_state.term else ""
        self.role = ReplicaRole.FOLLOWER
        self.leader: str | None = None
        """The node of the leader of this term, if this replica knows it."""
        self.leader_state: LeaderState[Pending] | None = None
        """None unless this replica is the leader."""
        self.is_healthy = recovered.is_healthy
        """Whether the rows can be used. If not, the replica needs a snapshot."""
        self.applied_index = self.commit_index = recovered.applied_index
        self.replicated_index = 0
        """Every member has the log durably up to here, or gets a snapshot instead."""
        self.staleness_bound = StalenessBound()
        self._led_at = -inf
        """When this replica last served as the leader, so that its rows were current."""
        self._log_clock = LogClock(recovered.log_time_ms)
        self._taken_index = recovered.applied_index
        """`take_committed` has returned the entries up to here."""

        self._rng = rng
        self._may_vote_from = may_vote_from
        self._campaign_at: float | None = None
        """When the election timer expires. None while this replica follows. A leader does not use it."""
        self._quiet_until = -inf
        """Ticks have nothing to do before this time, unless another event happens first."""
        self._votes: dict[str, bool] = {}

        self._leader_epoch = 0
        """The epoch of this node's support for the leader when the leader's newest message arrived."""
        self._last_leader_message_at = -inf
        self._leader_first_index = 0
        """The leader's log begins after this index, if it has offered a snapshot since its newest entries."""

        self._queued: list[QueuedCommand[Pending]] = []
        self._appended: dict[int, Sequence[Pending]] = {}
        """The commands in entries of this term, by index."""

        self._ready: Ready[Pending] = Ready()
        self._reported_leader: tuple[str | None, int] | None = None
        self._hard_state_changed = False
        self._written_vote = HardState(term=self.term, voted_for=self.voted_for)
        """The term and the vote that storage has got last."""
        self._messages_after_sync: list[Outbound] = []
        """Messages that depend on changes that are not durable yet."""

    # State

    @property
    def configuration(self) -> Configuration:
        """The newest configuration in the log. It is valid as soon as it is appended (section 4.1)."""
        return self.configurations.newest

    @property
    def configuration_index(self) -> int:
        return self.configurations.newest_index

    @property
    def is_leader(self) -> bool:
        return self.leader_state is not None

    @property
    def is_sole_voter(self) -> bool:
        """Whether this replica is the only voter in every configuration that may turn out to be valid."""
        return all(each.voting_nodes == (self.node_id,) for each in self.configurations.all)

    @property
    def has_applied_current_term(self) -> bool:
        """Whether this replica is the leader and has applied an entry of its term (section 6.4, step 1).

        The rows then contain everything that was acknowledged: by earlier terms, because it is before this entry; by
        this term, because a leader applies an entry before it acknowledges it.
        """
        state = self.leader_state
        return state is not None and self.is_healthy and self.applied_index >= state.term_start_index

    @property
    def is_transferring_leadership(self) -> bool:
        return self.leader_state is not None and self.leader_state.transfer is not None

    @property
    def needs_snapshot(self) -> bool:
        """Whether entries can't help: the rows can't be used, or the leader's log begins too late."""
        return not self.is_healthy or self.commit_index < self._leader_first_index

    def has_read_lease(self, now: float) -> bool:
        """Whether a linearizable read may use the applied rows now, without a message to another replica."""
        return self.has_applied_current_term and self.has_lease(now)

    def is_supported_leader(self, now: float) -> bool:
        """Like `has_read_lease`, but also where leases are disabled. Enough for a report, not for a read."""
        return self.has_applied_current_term and self.has_majority_support(now)

    def log_time_ms(self, now: float) -> int:
        return self._log_clock.at(now)

    def clock_reading(self, now: float) -> ClockReading:
        return self.group, self.log.last_index, self.log.last_term, self._log_clock.at(now)

    def adopt_clock_reading(self, reading: ClockReading) -> None:
        """Advances the log time, if the reading was counted from the last entry of this log."""
        _, index, term, log_time_ms = reading
        if index == self.log.last_index and term == self.log.last_term:
            self._log_clock.advance_to(log_time_ms)

    # Requests

    def propose(self, command: bytes, pending: Pending, weight: int = 1) -> None:
        """Queues a command for the entry that the next `write` appends. `weight`: the number of its mutations."""
        assert self.leader_state is not None, "a command was proposed to a replica that is not the leader"
        self._queued.append(QueuedCommand(command, pending, weight))

    def withdraw_queued(self, is_unwanted: Callable[[Pending], bool]) -> list[Pending]:
        """Removes and returns the unwanted ones among the commands that are in no entry yet."""
        withdrawn = [each.pending for each in self._queued if is_unwanted(each.pending)]
        if withdrawn:
            self._queued = [each for each in self._queued if not is_unwanted(each.pending)]
        return withdrawn

    def pending_in(self, index: int) -> Sequence[Pending]:
        """The commands that this replica has put into an entry, until `take_committed` returns them."""
        return self._appended.get(index, ())

    def propose_configuration(
        self, configuration: Configuration, expected_index: int, now: float
    ) -> Ready[Pending] | None:
        """Appends a configuration that was planned for the one at `expected_index`. None if that is not allowed now."""
        return self._take_ready() if self._append_configuration(configuration, expected_index, now) else None

    def read_index(self, pending: Pending, now: float) -> Ready[Pending] | None:
        """Confirms that this replica is the leader (ReadIndex). A `Ready` confirms or rejects `pending`."""
        if self.leader_state is None:
            self._ready.rejected_reads.append(pending)
        else:
            self.leader_state.reads.add(pending)
            self._advance_reads(self.leader_state, now)
        return self._take_ready()

    def campaign(self, now: float) -> Ready[Pending] | None:
        """Starts an election, if that is allowed now."""
        self._campaign(now)
        return self._take_ready()

    def transfer_leadership(self, target: str, now: float) -> Ready[Pending] | None:
        """Transfers the leadership to a voter once it has the whole log (section 3.10). New commands wait meanwhile."""
        state = self.leader_state
        assert state is not None, "only a leader can transfer its leadership"
        assert target in self.configuration.voting_nodes
        assert target != self.node_id, "a leader transfers its leadership to itself"
        state.transfer = LeadershipTransfer(target, now + self._at_least_a_response(TRANSFER_TIMEOUT_S, target))
        self._replicate(state, now)
        self._advance_transfer(state, now)
        return self._take_ready()

    def stop(self, now: float) -> Ready[Pending] | None:
        """Ends this replica for good. Fails pending commands and reads; a leader informs its followers."""
        self._become_follower(self.term, None, now)
        return self._take_ready()

    # Storage

    @property
    def has_unwritten_vote(self) -> bool:
        """Whether the term or the vote has changed since the last `write`."""
        return self._hard_state_changed

    def write(self, now: float, weight_max: int, bytes_max: int) -> Ready[Pending] | None:
        """Returns what to store now, in `writes`. A leader first appends an entry with the queued commands.

        `weight_max`, `bytes_max`: limits for the commands of one entry. A single command may be larger.
        """
        state = self.leader_state
        if state is not None:
            if self._queued and state.transfer is None:
                self._append_queued(now, weight_max, bytes_max)
            self._replicate(state, now)  # before the own sync (section 10.2.1)
        log, messages = self.log, self._messages_after_sync
        self._messages_after_sync = []
        assert log.first_index <= self.applied_index <= self.commit_index <= log.last_index, "indexes are out of order"
        if log.written_index == log.last_index and not self._hard_state_changed:
            self._ready.messages += messages  # everything that they depend on is durable already
            return self._take_ready()
        hard_state = None
        if self._hard_state_changed:
            before, hard_state = self._written_vote, HardState(term=self.term, voted_for=self.voted_for)
            assert self.term >= before.term, "the term went back"
            assert self.term > before.term or before.voted_for in ("", self.voted_for), "a second vote in one term"
            self._written_vote, self._hard_state_changed = hard_state, False
        entries, truncated = log.take_unwritten()
        self._ready.writes = Writes(entries, truncated, hard_state, messages, self.term, log.last_index, log.last_term)
        return self._take_ready()

    def _append_queued(self, now: float, weight_max: int, bytes_max: int) -> None:
        commands: list[bytes] = []
        pending: list[Pending] = []
        weight = size = 0
        for each in self._queued:
            weight += each.weight
            size += len(each.command)
            if commands and (weight > weight_max or size > bytes_max):
                break
            commands.append(each.command)
            pending.append(each.pending)
        del self._queued[: len(commands)]
        self._appended[self.log.last_index + 1] = pending
        self._append_new(LogEntry(commands=commands), now)

    def persisted(self, writes: Writes, now: float) -> Ready[Pending] | None:
        """Records that `writes` are synced. The result has the messages that waited for the sync."""
        self.log.persisted(writes.last_index, writes.last_term)
        self._ready.messages += writes.messages
        if self.role is ReplicaRole.CANDIDATE and writes.term == self.term:
            # The candidate's own vote is durable now (figure 2). The requests for the others are sent at the same time.
            self._votes[self.node_id] = True
            self._campaign_at = now + self._election_timeout_s(self._busy_factor(now))
            self._become_leader_if_won(now)
        if self.leader_state is not None and self._may_commit_by_own_copy(self.leader_state):
            self._advance_commit(self.leader_state, now)
        return self._take_ready()

    def _may_commit_by_own_copy(self, state: LeaderState[Pending]) -> bool:
        """Whether the leader's own sync may commit entries. Usually it ends first, and a majority needs another."""
        for progress in state.progress.values():
            if progress.match > self.commit_index:
                return True
        return self.configurations.newest.halves[0].quorum == 1  # a sole voter needs no other copy

    def take_committed(self) -> list[CommittedEntry[Pending]]:
        """The next committed entries, to be applied in this order.

        Only entries that have been passed to storage. Otherwise a crash could leave rows without their log entry.
        """
        last = min(self.commit_index, self.log.written_index)
        if last <= self._taken_index or not self.is_healthy:
            return []
        entries = self.log.entries(self._taken_index + 1, last, NO_BYTE_LIMIT)
        assert len(entries) == last - self._taken_index, "a committed entry that is not applied is not in memory"
        self._taken_index = last
        return [CommittedEntry(entry, self._appended.pop(entry.index, ())) for entry in entries]

    def applied(self, index: int, now: float) -> Ready[Pending] | None:
        """Records that the state machine has applied all entries up to `index`."""
        assert self.applied_index <= index, "the applied index went back"
        assert index <= self._taken_index <= self.commit_index, "an entry was applied that is not committed and stored"
        self.applied_index = index
        self.configurations.apply(index)
        self.log.evict(index)
        if self.leader_state is not None and self.leader_state.reads:
            self._advance_reads(self.leader_state, now)
        return self._take_ready()

    def compactable_index(self) -> int:
        """The index up to which the log can be compacted, because no member will ask for these entries."""
        return min(self.applied_index, self.replicated_index)

    def limit_log(self, retention: Retention, room: LogRoom, now: float) -> None:
        """Compacts the entries of a long log that are not worth their room, although a member lacks them."""
        index = retention.needed_after(
            self.log,
            self.config.log_bounds,
            room,
            members=None if self.leader_state is None else self.leader_state.progress.values(),
            applied_index=self.applied_index,
            replicated_index=self.replicated_index,
            now=now,
        )
        if index > self.log.first_index:
            self.log.compact(index)

    # Rows and snapshots

    def invalidate_rows(self) -> Ready[Pending] | None:
        """Marks the rows as unusable. Log and vote remain. The replica applies and serves nothing from now on.

        If it is the leader, the caller should transfer the leadership. Entries that it has appended may be committed.
        """
        self.is_healthy = False
        self._campaign_at = None
        if self.leader_state is None:
            self.role = ReplicaRole.FOLLOWER
        else:
            self._ready.rejected_reads += self.leader_state.reads.take_all()
        self._report_snapshot_need()
        self._fail_commands()
        return self._take_ready()

    def accepts_snapshot(self, index: int) -> bool:
        """Whether a snapshot of this index helps, and is not older than the rows."""
        return index >= self.applied_index if not self.is_healthy else index > self.commit_index

    def contradicts_committed(self, index: int, term: int) -> bool:
        """Whether an accepted snapshot would remove committed entries that it lacks. No correct member sends one."""
        return index < self.commit_index and self.log.term(index) != term

    def conflicting_entries(self, index: int, term: int) -> range:
        """Indexes of the stored entries that conflict with a snapshot (figure 5.3, step 7).

        None conflict if the log contains the last entry of the snapshot. Later entries are then still needed, and
        earlier ones are compacted.
        """
        return range(0) if self.log.term(index) == term else self.log.stored_from(index)

    def snapshot_installed(self, snapshot: SnapshotMetadata, now: float) -> Ready[Pending] | None:
        """Continues from a snapshot. Its rows are written and the conflicting entries deleted, but not synced yet."""
        assert snapshot.index >= self.applied_index, "the snapshot is older than the rows"
        assert not self.contradicts_committed(snapshot.index, snapshot.term), "a committed entry would be removed"
        if snapshot.term > self.term:
            self._become_follower(snapshot.term, None, now)
        keeps_later = self.log.restore(snapshot.index, snapshot.term)
        self.configurations.restore(snapshot.configuration_index, snapshot.configuration, keeps_later=keeps_later)
        self.commit_index = max(self.commit_index, snapshot.index)
        self.applied_index = self._taken_index = snapshot.index
        self.is_healthy = True
        if not keeps_later:
            self._log_clock.observe(snapshot.log_time_ms)
        self._leader_first_index = 0
        self._hard_state_changed = True  # the next group commit then syncs, and the response waits for it
        self._report_snapshot_need()
        return self._take_ready()

    def _report_snapshot_need(self) -> None:
        """Informs the leader whether this replica needs a snapshot."""
        if self.leader is not None and self.leader_state is None:
            message = self._make_message(
                self.leader, APPEND_RESPONSE, index=self.commit_index, needs_snapshot=self.needs_snapshot
            )
            message.support_epoch = self._leader_epoch  # this replica promises nothing in a newer epoch yet
            self._messages_after_sync.append(Outbound(self.leader, message))

    # Time and connections

    def is_quiet(self, now: float) -> bool:
        """Whether ticks have nothing to do for `QUIET_S_MIN`, unless another event happens first."""
        return now + QUIET_S_MIN < self._quiet_until

    def is_steady(self, now: float) -> bool:
        """Whether the next tick can wait for `QUIET_S_MIN`: no timeout can be due, and no member needs attention."""
        until = now + QUIET_S_MIN
        if until < self._quiet_until:
            return True
        state = self.leader_state
        if state is None:
            return self.supports_leader(until)
        if state.transfer is not None or state.reads or not self.has_applied_current_term:
            return False
        configuration = self.configurations.newest
        if configuration.is_joint or configuration.learners:
            return False
        for node, progress in state.progress.items():
            is_behind = progress.is_probing or progress.needs_snapshot or progress.next <= self.commit_index
            if is_behind or self._supported_until(state, node) <= until:
                return False
        return True

    def tick(self, now: float) -> Ready[Pending] | None:
        """Runs timeouts. Called several times per `SUPPORT_S`."""
        if self.is_quiet(now):
            return None
        state = self.leader_state
        if state is not None:
            if self.has_applied_current_term:
                self._led_at = now
            self._tick_leader(state, now)
            ready = self._take_ready()
            if ready is None:
                self._become_quiet(state, now)
            return ready
        if self.supports_leader(now):
            self._quiet_until = self._supports_leader_until()
            return None
        if self._campaign_at is None:
            self._reset_election_timer(now)
        elif self.support.patience.has_expired(self._campaign_at + self._campaign_delay_s(), now):
            self._campaign(now)
        return self._take_ready()

    def session_changed(self, node: str, now: float) -> None:
        """Handles the beginning or end of a session with a node, after which messages in flight may be lost."""
        self._quiet_until = -inf
        state = self.leader_state
        if state is not None:
            state.quorum_active_at = min(state.quorum_active_at, now)
            progress = state.progress.get(node)
            if progress is not None:
                progress.support_epoch = 0  # the member must respond in its new epoch
                progress.restart_probe()
        elif self.leader is None and self.role is not ReplicaRole.CANDIDATE:
            self._reset_election_timer(now)  # another voter may be reachable now

    def peer_restarted(self, node: str, now: float) -> None:
        """Forgets the leader if it was on the node that has restarted. The next event reports this."""
        if self.leader == node:
            self._quiet_until = -inf
            self._forget_leader(now)

    def probe_member(self, node: str, now: float) -> Ready[Pending] | None:
        """Probes a member that may lack entries, unless it was contacted just before. Only a leader does this.

        Unacknowledged entries may still be in transit, and repeating them would swamp a slow link. The probe follows
        them in the session, so the member rejects it if they were lost.
        """
        progress = self._progress_of(node)
        if progress is None or now - progress.sent_at < self._retry_s or self._lacks_entries_for(progress):
            return None
        if not progress.is_lost:
            self._ask_for_response(node, progress, now)
        return self._take_ready()

    # Messages

    def step(
        self,
        source: str,
        message: RaftMessage,
        now: float,
        sent_after: float | None = None,
        entries: Sequence[Entry] | None = None,
    ) -> Ready[Pending] | None:
        """Handles a message of another member. Raises InvalidMessage, and has changed nothing then.

        `sent_after`: the message was created after this time of this node. `entries`: the result of `decode_entries`,
        if the caller has it.
        """
        kind = message.kind
        check_numbers(message)
        if kind == GONE:
            self._handle_gone(source, message, now)
            return self._take_ready()
        if not self._has_current_replica_ids(source, message):
            return None
        term = message.term
        if entries is None:
            entries = decode_entries(message) if kind == APPEND else ()
        if entries:
            self._check_configurations(message, entries)
        if term > self.term and not self._adopt_term(source, message, now):
            return None
        if term < self.term and kind not in (PRE_VOTE, PRE_VOTE_RESPONSE):
            self._reject_lower_term(source, message)
        elif kind in LEADER_KINDS:
            self._handle_leader_message(source, message, entries, now, sent_after)
        elif kind == APPEND_RESPONSE:
            self._handle_append_response(source, message, now)
        elif kind == CONFIRM_LEADER_RESPONSE:
            self._handle_confirm_leader_response(source, message, now)
        else:
            self._handle_election_message(source, message, now)
        return self._take_ready()

    def _check_configurations(self, message: RaftMessage, entries: Sequence[Entry]) -> None:
        """Checks that no entry to be accepted changes the voters unsafely (chapter 4). Raises InvalidMessage."""
        previous = None
        for entry in entries:
            if entry.content.HasField("configuration") and entry.index > self.commit_index:
                if message.term < self.term or not self._would_accept(message, entries):
                    return
                previous = previous or self.configurations.at(max(message.index, self.commit_index))
                configuration = Configuration.decode(entry.content.configuration)
                if previous.voters and not configuration.may_follow(previous):
                    raise InvalidMessage(
                        f"the configuration of entry {entry.index} changes more than one voter at once"
                    )
                previous = configuration

    def _handle_leader_message(
        self, source: str, message: RaftMessage, entries: Sequence[Entry], now: float, sent_after: float | None
    ) -> None:
        if self.leader not in (None, source):
            raise InvalidMessage(f"node {self.leader} is already the leader of term {self.term}")
        self._follow(source, now)
        if message.kind == APPEND:
            self._handle_append(source, message, entries, sent_after)
        elif message.kind == SNAPSHOT_OFFER:
            self._handle_snapshot_offer(source, message)
        else:
            self._reply(source, message, CONFIRM_LEADER_RESPONSE, round=message.round)

    def _handle_election_message(self, source: str, message: RaftMessage, now: float) -> None:
        if message.kind == PRE_VOTE:
            self._handle_pre_vote(source, message, now)
        elif message.kind == VOTE:
            self._handle_vote(source, message, now)
        elif message.kind in (PRE_VOTE_RESPONSE, VOTE_RESPONSE):
            self._handle_vote_response(source, message, now)
        elif message.kind == TIMEOUT_NOW:
            self._handle_timeout_now(source, message)
        elif message.kind == STEPPED_DOWN and self.leader == source:
            self._forget_leader(now)

    def _has_current_replica_ids(self, source: str, message: RaftMessage) -> bool:
        """Whether the message is from and for the present replicas of the two nodes.

        A response must be from the replica asked. A leader or candidate is ignored only if a committed entry has
        replaced it, because another leader may have added its node at a lower index than an uncommitted entry does.
        """
        if message.target_replica != self.replica_id:
            return False
        replica_id = message.source_replica
        if replica_id == self.configurations.newest.replica_ids.get(source, replica_id):
            return True
        if message.kind in RESPONSE_KINDS:
            return False
        return replica_id >= self.configurations.at(self.commit_index).replica_ids.get(source, 0)

    def _adopt_term(self, source: str, message: RaftMessage, now: float) -> bool:
        """Adopts the later term of a message (figure 2, all servers). False if the message must be ignored."""
        if self.term and message.term > self.term + TERM_JUMP_MAX:
            raise InvalidMessage(f"term {message.term} is too far ahead of {self.term}")
        if message.kind == PRE_VOTE or (message.kind == PRE_VOTE_RESPONSE and not message.rejected):
            return True  # no replica is in this term yet (section 9.6)
        if (
            message.kind not in LEADER_KINDS
            and not message.transfer
            and self._must_reject_higher_term(source, message.kind, now)
        ):
            return False
        self._become_follower(message.term, None, now)
        return True

    def _must_reject_higher_term(self, source: str, kind: RaftKind, now: float) -> bool:
        """Whether the leader may have a lease that depends on this replica (section 4.2.3).

        In a later term this replica would not support the leader any longer.
        """
        if kind == VOTE:
            return self._rejects_candidate(source, now)
        return self.leader_state is None and self.leader != source and self.supports_leader(now)

    def _reject_lower_term(self, source: str, message: RaftMessage) -> None:
        """Informs a leader or candidate of an earlier term about this one (figure 2).

        The sender may be the leader of this very term when the response arrives. So the response must not look like one
        to an APPEND of this term, which would acknowledge entries or support.
        """
        if message.kind in (*LEADER_KINDS, VOTE):
            self._reply(source, message, VOTE_RESPONSE, rejected=True)

    # Terms and roles

    def supports_leader(self, now: float) -> bool:
        """Whether this replica must not help to elect another leader.

        Its node supports the leader's node in the epoch in which the replica follows. Or the leader has sent a message
        within the same time (section 4.2.3), because support may not have begun yet for a new leader.
        """
        return now < self._supports_leader_until()

    def _supports_leader_until(self) -> float:
        if self.leader is None:
            return -inf
        supported_until = self.support.support_for_until(self.leader, self._leader_epoch)
        return max(self._last_leader_message_at + self.support.support_s, supported_until)

    def _follow(self, leader: str, now: float) -> None:
        """Follows the leader of this term (section 3.2), and supports it in the present epoch of this node."""
        assert self.leader_state is None, "two leaders in one term"
        if self.role is not ReplicaRole.FOLLOWER or self.leader != leader:
            self._become_follower(self.term, leader, now)
        self._leader_epoch = self.support.epoch_for(leader)
        self._last_leader_message_at = now
        self._campaign_at = None

    def _become_leader(self, now: float) -> None:
        assert self.role is ReplicaRole.CANDIDATE, "a leader that was not elected in this term"
        assert self.voted_for == self.node_id, "a leader that has voted for another node"
        self.role = ReplicaRole.LEADER
        self.leader = self.node_id
        self._log_clock.start(now)
        first_index = self.log.last_index + 1
        state = self.leader_state = LeaderState(first_index, now, (first_index, now))
        self._track_members(state, now)
        # Entries of earlier terms are committed only together with one of this term (section 3.6.2).
        self._append_new(LogEntry(downtime_ms=self.downtime_ms), now)
        self.downtime_ms = 0
        self._replicate(state, now)

    def _forget_leader(self, now: float) -> None:
        self._become_follower(self.term, None, now)
        self._reset_election_timer(now)

    def _become_follower(self, term: int, leader: str | None, now: float) -> None:
        """Follows `leader` (None if it is unknown) in `term`, which is the present one or a later one."""
        assert term >= self.term, "the term would go back"
        state = self.leader_state
        if state is not None:
            for node, progress in state.progress.items():  # so that no member waits until its support expires
                message = self._make_message(node, STEPPED_DOWN)
                message.target_replica = progress.replica_id  # the newest configuration may not contain the member
                self._ready.messages.append(Outbound(node, message))
                self.support.catch_up_windows[node].forget(self.group)
            self._log_clock.stop(now)
            self._ready.rejected_reads += state.reads.take_all()
            self.leader_state = None
            self._fail_commands()
        if term > self.term:
            self.term = term
            self.voted_for = ""
            self._hard_state_changed = True
        self.role = ReplicaRole.FOLLOWER
        self.leader = leader
        self._campaign_at = None

    def _fail_commands(self) -> None:
        """Rejects all queued commands. The outcome of the appended ones becomes unknown."""
        self._ready.rejected_commands += [each.pending for each in self._queued]
        self._queued.clear()
        for pending in self._appended.values():
            self._ready.unknown_commands += pending
        self._appended.clear()

    # Elections (sections 3.4, 3.6.1, 4.2.3 and 9.6)

    def _reset_election_timer(self, now: float) -> None:
        """Starts the timer. It is shorter for replicas that should lead."""
        rank = self.configuration.leader_rank(self.node_id)
        factor = self.support.timeout_factor
        self._campaign_at = now + rank * RANK_DELAY_S * factor + self._rng.uniform(0, ELECTION_JITTER_S) * factor

    def _campaign_delay_s(self) -> float:
        """The extra wait before a campaign with bad links. It is no ban: this replica may be the only one to win."""
        is_steady = self._has_quorum_without(self.support.unsteady_links)
        return 0.0 if is_steady else UNSTEADY_DELAY_S * self.support.timeout_factor

    def _has_quorum_without(self, nodes: Container[str]) -> bool:
        return self.configuration.has_quorum(lambda voter: voter not in nodes)

    def _election_timeout_s(self, factor: int = 1) -> float:
        return self._at_least_a_response(factor * ELECTION_TIMEOUT_S) * self._rng.uniform(1, 2)

    def _busy_factor(self, now: float) -> int:
        return BUSY_FACTOR if now < self.support.writers_delayed_until else 1

    def _at_least_a_response(self, timeout_s: float, needed: str = "") -> float:
        """A timeout, made long enough for the responses of the other voters, which wait for their syncs."""
        response_s = self.support.response_s(self.configuration, self.node_id, needed)
        return max(timeout_s * self.support.timeout_factor, response_s)

    def _campaign(self, now: float) -> None:
        """Asks for pre-votes (section 9.6), if this replica may become the leader now.

        A replica that the newest configuration removes may be needed until that is committed (section 4.2.2). One whose
        rows can't be used could not serve requests.
        """
        is_voter = any(self.node_id in each.voting_nodes for each in self.configurations.all)
        if self.leader_state is not None or not self.is_healthy or not is_voter or self.supports_leader(now):
            return
        if now < self._may_vote_from and not self.is_sole_voter:
            return
        self.leader = None
        self.role = ReplicaRole.PRE_CANDIDATE
        self._votes = {self.node_id: True}
        self._campaign_at = now + self._election_timeout_s()
        if self._has_won():
            self._start_election(transfer=False)
        else:
            self._request_votes(PRE_VOTE, self.term + 1, self._ready.messages, transfer=False)

    def _start_election(self, *, transfer: bool) -> None:
        """Becomes a candidate in the next term (section 3.4). The requests are sent once the own vote is durable."""
        self.term += 1
        self.voted_for = self.node_id
        self._hard_state_changed = True
        self.role = ReplicaRole.CANDIDATE
        self.leader = None
        self._votes = {}
        self._campaign_at = inf  # `persisted` starts the timer
        self._request_votes(VOTE, self.term, self._messages_after_sync, transfer=transfer)

    def _request_votes(self, kind: RaftKind, term: int, messages: list[Outbound], *, transfer: bool) -> None:
        last_index, last_term = self.log.last_index, self.log.last_term
        for voter in self.configuration.voting_nodes:
            if voter != self.node_id:
                request = self._make_message(
                    voter, kind, term=term, index=last_index, log_term=last_term, transfer=transfer
                )
                messages.append(Outbound(voter, request))

    def _rejects_candidate(self, candidate: str, now: float) -> bool:
        """Whether this replica must not vote for the candidate, because there is a leader or may be one."""
        state = self.leader_state
        if state is not None:  # a majority may still follow this leader
            return self.has_lease(now) or now < state.quorum_active_at + self.support.support_s
        if now < self._may_vote_from:
            return True
        return self.leader != candidate and self.supports_leader(now)

    def _handle_pre_vote(self, source: str, message: RaftMessage, now: float) -> None:
        is_later = message.term > self.term
        granted = is_later and self._is_up_to_date(message) and not self._rejects_candidate(source, now)
        term = message.term if granted else self.term
        self._reply(source, message, PRE_VOTE_RESPONSE, term=term, rejected=not granted)
        if granted:
            self._yield_to_candidate(source, message, now)

    def _yield_to_candidate(self, source: str, message: RaftMessage, now: float) -> None:
        """Postpones the own campaign after a granted pre-vote. Otherwise both would vote for themselves, and none win.

        If this replica has asked for pre-votes, too, the one with the newer log continues, and with equal logs the one
        that should lead.
        """
        if self.role is ReplicaRole.PRE_CANDIDATE:
            rank_of = self.configuration.leader_rank
            own = (self.log.last_term, self.log.last_index, -rank_of(self.node_id))
            if own < (message.log_term, message.index, -rank_of(source)):
                self.role = ReplicaRole.FOLLOWER
        if self.role is ReplicaRole.FOLLOWER:
            self._campaign_at = now + self._election_timeout_s()

    def _handle_vote(self, source: str, message: RaftMessage, now: float) -> None:
        """Votes once in a term, for a candidate whose log has all committed entries (sections 3.4 and 3.6.1)."""
        granted = (
            self.voted_for in ("", source)
            and self.leader_state is None
            and self._is_up_to_date(message)
            and (message.transfer or not self._rejects_candidate(source, now))
        )
        if granted:
            self._hard_state_changed |= self.voted_for != source
            self.voted_for = source
            self._campaign_at = now + self._election_timeout_s(self._busy_factor(now))
        response = self._reply(source, message, VOTE_RESPONSE, rejected=not granted)
        if granted:  # a candidate that was away may have all entries of an idle group, but not its time
            response.clock_reading = encode_readings([self.clock_reading(now)])

    def _is_up_to_date(self, message: RaftMessage) -> bool:
        """The election restriction (section 3.6.1): the later last term wins, then the longer log."""
        return (message.log_term, message.index) >= (self.log.last_term, self.log.last_index)

    def _handle_vote_response(self, source: str, message: RaftMessage, now: float) -> None:
        is_pre_vote = message.kind == PRE_VOTE_RESPONSE
        if self.role is not (ReplicaRole.PRE_CANDIDATE if is_pre_vote else ReplicaRole.CANDIDATE):
            return
        if is_pre_vote and not message.rejected and message.term != self.term + 1:
            return
        if not message.rejected:
            self._votes[source] = True  # a later rejection by the same voter does not take the vote back
            for reading in decode_readings(message.clock_reading):
                self.adopt_clock_reading(reading)
        if not is_pre_vote:
            self._become_leader_if_won(now)
        elif self._has_won():
            self._start_election(transfer=False)

    def _handle_timeout_now(self, source: str, message: RaftMessage) -> None:
        """The leader transfers its leadership: start an election at once, without pre-votes (section 3.10).

        A late message is ignored, because the leader or the last index has changed.
        """
        can_lead = self.is_healthy and self.node_id in self.configuration.voting_nodes
        if can_lead and self.leader == source and message.index == self.log.last_index:
            self._start_election(transfer=True)

    def _has_won(self) -> bool:
        return self.configuration.has_quorum(lambda voter: self._votes.get(voter, False))

    def _become_leader_if_won(self, now: float) -> None:
        if self._has_won():
            self._become_leader(now)

    # Following (figure 2 and section 3.5; chapter 5 for snapshots)

    def _handle_append(
        self, source: str, message: RaftMessage, entries: Sequence[Entry], sent_after: float | None
    ) -> None:
        """AppendEntries (figure 2). Committed entries are not compared: every leader that can commit has them."""
        previous, commit_index = message.index, self.commit_index
        if previous <= commit_index:
            if self._conflicts_with_committed(message, entries):
                return
        elif self.log.term(previous) != message.log_term:
            hint = self.log.find_conflict_by_term(previous, message.log_term)
            hint_term = self.log.term(hint) or 0
            self._reply(source, message, APPEND_RESPONSE, rejected=True, index=previous, hint=hint, log_term=hint_term)
            return
        self._leader_first_index = 0
        last_new = previous + len(entries)
        for entry in entries:
            if entry.index > commit_index:
                self._accept_entry(entry)
        self.replicated_index = max(self.replicated_index, message.replicated_index)
        leader_commit = message.commit
        if leader_commit > commit_index:
            # After the last entry of the message the logs may differ (figure 2, AppendEntries, rule 5).
            self.commit_index = max(commit_index, min(leader_commit, last_new))
        if sent_after is not None and not message.without_lease:
            self.staleness_bound.record(leader_commit, sent_after, self.applied_index)
        if not message.commit_only:
            self._reply(source, message, APPEND_RESPONSE, index=max(last_new, self.commit_index))

    def _would_accept(self, message: RaftMessage, entries: Sequence[Entry]) -> bool:
        """Whether the entries of an APPEND fit this log."""
        if message.index <= self.commit_index:
            return not self._conflicts_with_committed(message, entries)
        return self.log.term(message.index) == message.log_term

    def _conflicts_with_committed(self, message: RaftMessage, entries: Sequence[Entry]) -> bool:
        """Whether the message conflicts with committed entries, so that a later leader must have replaced the sender.

        A snapshot may contain entries of the later leader before any message of its term arrives.
        """
        log, previous = self.log, message.index
        if log.term(previous) not in (None, message.log_term):
            return True
        committed = entries[: self.commit_index - previous]
        return bool(committed) and any(log.term(entry.index) not in (None, entry.term) for entry in committed)

    def _accept_entry(self, entry: Entry) -> None:
        """Appends an entry of the leader. Removes a conflicting one, and all that follow it (section 3.5)."""
        if entry.index <= self.log.last_index:
            if self.log.term(entry.index) == entry.term:
                return
            self._truncate(entry.index)
        self._append(entry)

    def _truncate(self, index: int) -> None:
        assert index > self.commit_index, "a committed entry would be removed"
        assert self.leader_state is None, "a leader only appends to its log (figure 3.2)"
        self.log.truncate(index)
        self.configurations.truncate(index)

    def _handle_snapshot_offer(self, source: str, message: RaftMessage) -> None:
        """The leader's log begins after `message.index` (chapter 5). Decides whether this replica needs a snapshot.

        A leader compacts only entries that it has applied. If this replica has the last of them, it has all of them
        (log matching, section 3.5), and they are committed. The response acknowledges the commit index: everything up
        to there is in the leader's log or in its snapshot.
        """
        self._leader_first_index = message.index
        if self.log.term(message.index) == message.log_term:
            self.commit_index = max(self.commit_index, message.index)
        if self.needs_snapshot or self.support.is_disk_full:
            self._ready.snapshot_offered_by = source
        self._reply(source, message, APPEND_RESPONSE, index=self.commit_index)

    # Leases (section 6.4.1; docs/internals/consensus.md proves that they are safe)

    def has_lease(self, now: float) -> bool:
        """Whether this replica leads, and no other can be elected before `now`. A computed lease holds to its end."""
        state = self.leader_state
        return state is not None and (now < state.lease_cached_until or now < self._lease_until(state))

    def has_majority_support(self, now: float) -> bool:
        """Whether this replica has a lease, or would have one with `uses_leases`. No proof if its clock can stop."""
        if self.has_lease(now):
            return True
        state = self.leader_state
        if state is None or state.lease_disabled or self.config.uses_leases:
            return False
        return now < self._quorum_supported_until(state)

    def has_current_commit_index(self, now: float) -> bool:
        """Whether the commit index covers everything that any leader has acknowledged until now (section 6.4).

        It relies on the clock also without `uses_leases`, so see `Support.are_clocks_trusted` before a promise.
        """
        state = self.leader_state
        return state is not None and self.commit_index >= state.term_start_index and self.has_majority_support(now)

    def _lease_until(self, state: LeaderState[Pending]) -> float:
        """Until when no other leader can be elected (section 6.4.1); -inf if that is not certain.

        A majority of the newest appended configuration has responded in this term, in a support epoch that is still the
        newest. None of these voters helps to elect another leader before its support expires, and every other majority
        needs one of them. After TIMEOUT_NOW the target may be elected at any time (section 3.10).
        """
        if state.lease_disabled or not self.config.uses_leases:
            return inf if self.is_sole_voter else -inf
        state.lease_cached_until = self._quorum_supported_until(state)
        return state.lease_cached_until

    def _quorum_supported_until(self, state: LeaderState[Pending]) -> float:
        return self.configuration.quorum_value(partial(self._supported_until, state))

    def _supported_until(self, state: LeaderState[Pending], node: str) -> float:
        if node == self.node_id:
            return inf
        progress = state.progress.get(node)
        if progress is None or not progress.support_epoch:
            return -inf
        return self.support.support_from_until(node, progress.support_epoch)

    def _tick_leader(self, state: LeaderState[Pending], now: float) -> None:
        if now < state.lease_cached_until or self._quorum_supported_until(state) > now:
            state.quorum_active_at = now
        elif self._has_lost_quorum(state, now):
            self._become_follower(self.term, None, now)  # check-quorum (section 6.2)
            return
        if state.transfer is not None and self._is_overdue(state.transfer, now):
            if state.transfer.has_sent_timeout_now:  # this leader can't have a lease in this term again
                self._become_follower(self.term, None, now)
                return
            state.transfer = None
        self._advance_reads(state, now)
        if state.reads.is_in_flight and now - state.reads.sent_at >= self._retry_s:
            state.reads.sent_at = now
            self._send_round(state)
        self._advance_replicated_index(state)
        last_index, since = self.log.last_index, state.last_entry[1]
        if last_index != state.last_entry[0]:
            state.last_entry = (last_index, now)
        elif now - since >= TIME_ENTRY_INTERVAL_S and state.transfer is None:
            self._append_new(LogEntry(), now)
            self._replicate(state, now)
        full_disks = self.support.full_disks
        can_spare_full_disks = full_disks and self.group != SYSTEM_GROUP and self.has_quorum_with_disk_space(now)
        for node, progress in state.progress.items():
            if progress.pending_snapshot_index is not None:
                progress.clear_pending_snapshot(now)
            progress.is_disk_full = bool(can_spare_full_disks) and node in full_disks
            progress.lag.observe(progress.match, self.commit_index, now)
            self._tick_member(state, node, progress, now)
        self._advance_membership(state, now)

    def _is_overdue(self, transfer: LeadershipTransfer, now: float) -> bool:
        """Whether a transfer has timed out. An unreachable or stalled target loses the extra time for being slow."""
        if transfer.target in self.support.broken_links or transfer.target in self.support.stalled_disks:
            transfer.deadline = min(transfer.deadline, now + TRANSFER_TIMEOUT_S * self.support.timeout_factor)
        return now >= transfer.deadline

    def _has_lost_quorum(self, state: LeaderState[Pending], now: float) -> bool:
        """Whether a leader without the support of a majority should stop waiting for it."""
        if not self._has_quorum_without(self.support.broken_links):
            wait_s = 0.0
        elif self._awaits_first_responses(state, now):
            wait_s = self._at_least_a_response(BUSY_FACTOR * SUPPORT_S)
        else:
            wait_s = self._at_least_a_response(SUPPORT_S)
        return self.support.patience.has_expired(state.quorum_active_at + wait_s, now)

    def _awaits_first_responses(self, state: LeaderState[Pending], now: float) -> bool:
        """Whether this leader is new and hears from a majority. Their support counts only once they have responded."""
        if self.commit_index >= state.term_start_index:
            return False
        support = self.support
        silent = {voter for voter in state.progress if not support.is_connected(voter, now)}
        return self._has_quorum_without(silent | support.stalled_disks)

    def _become_quiet(self, state: LeaderState[Pending], now: float) -> None:
        """Skips the next ticks if all members have the whole log, know what is committed, and support this leader.

        Then only the end of their support, or another event, gives a tick something to do. Idle groups cost little this
        way, as with quiescence in CockroachDB.
        """
        last_index, replicated_index = self.log.last_index, min(self.replicated_index, self.log.first_index)
        if self.commit_index < last_index or state.reads or state.transfer is not None or not self.is_healthy:
            return
        if self.configuration.is_joint:
            return
        until = now + self.support.support_s
        for node, progress in state.progress.items():
            is_current = progress.match == progress.sent_commit == last_index
            if not is_current or progress.sent_replicated_index < replicated_index or progress.needs_snapshot:
                return
            until = min(until, self._supported_until(state, node))
        if until > now:
            self._quiet_until = state.quorum_active_at = until

    # Replication (figure 2 and section 3.5, with the pipelining of section 10.2)

    def match_index(self, node: str) -> int:
        """The index up to which a member has the log durably, as far as this leader knows; 0 if it does not lead."""
        if node == self.node_id:
            return self.log.durable_index
        progress = self.leader_state.progress.get(node) if self.leader_state is not None else None
        return progress.match if progress is not None else 0

    def _progress_of(self, node: str) -> Progress | None:
        return self.leader_state.progress.get(node) if self.leader_state is not None else None

    def _track_members(self, state: LeaderState[Pending], now: float) -> None:
        """Creates and removes Progress objects for the newest configuration.

        A new learner is contacted only after the entry that adds it is committed. If the entry is undone, another one
        may get its index, and that is the replica's id. A voter's replica exists, also if a restart has set back this
        leader's commit index. A removed member is contacted until its removal is committed, so that it learns of it.
        """
        commit_index, configuration = self.commit_index, self.configuration
        replica_ids = {
            node: each
            for node, each in configuration.replica_ids.items()
            if each <= commit_index or node in configuration.voting_nodes
        }
        is_committed = commit_index >= self.configuration_index
        state.progress = {
            node: each
            for node, each in state.progress.items()
            if replica_ids.get(node) == each.replica_id or not (is_committed or node in configuration.replica_ids)
        }
        for node, replica_id in replica_ids.items():
            if node != self.node_id and node not in state.progress:
                progress = state.progress[node] = Progress(replica_id, self.log.last_index + 1, sent_at=now)
                # Only a snapshot offer creates the replica of a learner. Its response says whether it needs a snapshot.
                progress.needs_snapshot = configuration.members[node] in configuration.learners

    def _replicate(self, state: LeaderState[Pending], now: float) -> None:
        """Sends each member the entries that it lacks, within flow control. Members share equal messages."""
        last = self.log.last_index
        shared: dict[tuple[int, int], tuple[RaftMessage, int, int]] = {}  # by next index and replica id
        for node, progress in state.progress.items():
            while progress.next <= last and progress.may_send() and not self._lacks_entries_for(progress):
                if progress.next <= self.applied_index and self.log.is_evicted(progress.next):
                    self._replicate_to(node, progress, now)
                    break
                key = (progress.next, progress.replica_id)
                append = shared.get(key)
                if append is None:
                    append = self._make_append(progress, now)
                    if append is None:
                        break
                    shared[key] = append
                self._send_append(node, progress, append, now)

    def _send_stored(self, node: str, progress: Progress, now: float) -> None:
        """Puts one more message in flight for a member that is far behind. Reading many would block the caller (P8)."""
        window, in_flight = self.support.catch_up_windows[node], progress.next - 1 - progress.match
        if in_flight >= STORED_ENTRIES_IN_FLIGHT_MAX * self.support.timeout_factor:
            return
        is_paced = now < self.support.writers_delayed_until and self._may_pace(node, progress, now)
        if is_paced and not window.is_due(progress, self.log.appended_bytes, now):
            return
        if not window.take_turn(self.group, now):
            return
        append = self._make_append(progress, now)
        if append is None:
            self._offer_snapshot(node, progress, now)
            return
        _, last_index, size = append
        window.record(self.group, progress, last_index, size, now)
        if is_paced:
            window.charge(progress, size, self.log.appended_bytes, now)
        else:
            progress.paced_until_bytes = self.log.appended_bytes
        self._send_append(node, progress, append, now)

    def _may_pace(self, node: str, progress: Progress, now: float) -> bool:
        """Whether a member has fallen behind, has not been paced for too long, and no commit waits for it."""
        if self.standing_of(node, now) is not Standing.BEHIND or not progress.lag.allows_pacing(now):
            return False
        return self.configuration.has_quorum(lambda voter: self.is_in_step(voter, now))

    def _ask_for_response(self, node: str, progress: Progress, now: float) -> None:
        """Sends an APPEND without entries. It needs no turn, and reads nothing for a member that may be away."""
        message = self._make_empty_append(progress, now)
        message.last_index = message.index
        self._send_append(node, progress, (message, message.index, 0), now)

    def _replicate_to(self, node: str, progress: Progress, now: float) -> None:
        """Sends a member the entries that it lacks, or a probe, or the offer of a snapshot."""
        if self._lacks_entries_for(progress):
            self._offer_snapshot(node, progress, now)
        elif not progress.may_send():
            return
        elif not self.log.is_evicted(progress.next):
            append = self._make_append(progress, now)
            assert append is not None, "entries in memory can't be read"
            self._send_append(node, progress, append, now)
        elif progress.is_probing:
            self._ask_for_response(node, progress, now)
        else:
            self._send_stored(node, progress, now)

    def _lacks_entries_for(self, progress: Progress) -> bool:
        """Whether the member gets no entries of this log, so that it needs a snapshot (chapter 5)."""
        is_behind = progress.next <= self.log.last_index
        return progress.needs_snapshot or progress.next <= self.log.first_index or (progress.is_disk_full and is_behind)

    def _offer_snapshot(self, node: str, progress: Progress, now: float) -> None:
        """Offers a snapshot, once in an interval. It is shorter while the member does not support this leader."""
        member, state, log = self.configuration.members.get(node), self.leader_state, self.log
        if progress.is_lost or member is None or state is None:
            return
        if member.replica_id > self.commit_index:  # the member would take the offer for invalid (validation.py)
            return
        interval_s = self._retry_s if self._supported_until(state, node) <= now else SNAPSHOT_OFFER_INTERVAL_S
        if now - progress.snapshot_offered_at >= interval_s:
            progress.snapshot_offered_at = progress.sent_at = now
            position = {"index": log.first_index, "log_term": log.term(log.first_index) or 0}
            self._send(
                node, SNAPSHOT_OFFER, **position, commit=self.commit_index, loss_generation=member.loss_generation
            )

    def _send_append(self, node: str, progress: Progress, append: tuple[RaftMessage, int, int], now: float) -> None:
        """Sends an APPEND that was made in this event, and so has the present commit index and replicated index."""
        message, last_index, size = append
        progress.sent_entries(last_index, size, self.commit_index, now)
        progress.sent_replicated_index = self.replicated_index
        self._ready.messages.append(Outbound(node, message))

    def _make_append(self, progress: Progress, now: float) -> tuple[RaftMessage, int, int] | None:
        """An APPEND with the next entries, the index of the last one, and their size in bytes.

        None if the entries can't be read from storage. They are applied, so the log is compacted, and the member gets a
        snapshot.
        """
        previous = progress.next - 1
        last = min(self.log.last_index, previous + ENTRIES_PER_MESSAGE_MAX)
        try:
            entries = self.log.entries(progress.next, last, BYTES_PER_MESSAGE_MAX)
        except EntryUnavailable:
            self.log.compact(min(last, self.applied_index))
            return None
        encoded = [entry.encoded for entry in entries]
        message = self._make_empty_append(progress, now)
        message.entries.extend(encoded)
        message.last_index = last = previous + len(encoded)
        return message, last, sum(map(len, encoded))

    def _make_empty_append(self, progress: Progress, now: float) -> RaftMessage:
        previous = progress.next - 1
        term = self.log.term(previous)
        assert term is not None, "an APPEND for a member that needs a snapshot"
        message = self._new_message(APPEND, progress.replica_id)
        message.index = previous
        message.log_term = term
        message.commit = self.commit_index
        message.replicated_index = self.replicated_index
        if not self.has_current_commit_index(now):
            message.without_lease = True
        return message

    def _tick_member(self, state: LeaderState[Pending], node: str, progress: Progress, now: float) -> None:
        """Repeats lost messages, and sends the commit index if no entry has carried it."""
        idle_s = now - progress.sent_at
        if self._lacks_entries_for(progress):
            self._offer_snapshot(node, progress, now)
        elif progress.is_probing:
            if not progress.is_paused:
                self._replicate_to(node, progress, now)
            elif idle_s >= PROBE_RETRY_S * self.support.timeout_factor and not progress.is_lost:
                self._ask_for_response(node, progress, now)  # the entries of the first probe may still be in transit
        elif self._supported_until(state, node) <= now and self.support.is_alive(node, now):
            if idle_s >= self._retry_s:
                self._replicate_to(node, progress, now)
                if progress.sent_at < now and progress.may_send() and not self._lacks_entries_for(progress):
                    self._ask_for_response(node, progress, now)  # the lease must not wait for the group's turn
        elif self.log.is_evicted(progress.next) and progress.sent_commit >= progress.next - 1:
            self._replicate_to(node, progress, now)  # in an idle group, each response only replaces its message
        elif (
            progress.sent_commit < min(self.commit_index, progress.next - 1)
            # The member still keeps entries that this leader has compacted.
            or progress.sent_replicated_index < min(self.replicated_index, self.log.first_index)
        ):
            update = self._make_empty_append(progress, now)
            update.commit_only, update.last_index = True, update.index
            self._send_append(node, progress, (update, progress.next - 1, 0), now)

    def _handle_append_response(self, node: str, message: RaftMessage, now: float) -> None:
        """Handles the response to an APPEND or SNAPSHOT_OFFER of this term."""
        state, index = self.leader_state, message.index
        if state is None or (progress := state.progress.get(node)) is None:
            return
        if index > progress.sent_index and index > max(self.commit_index, state.term_start_index - 1):
            raise InvalidMessage(f"entry {index} is acknowledged, but it was neither sent nor committed")
        progress.support_epoch = message.support_epoch
        progress.needs_snapshot = message.needs_snapshot
        if message.rejected:
            self._handle_rejection(node, progress, message, now)
        elif progress.maybe_update(index) and progress.match > self.commit_index:
            self._advance_commit(state, now)
        if self.leader_state is not state:
            return  # a configuration without this leader was committed
        if state.transfer is not None:
            self._advance_transfer(state, now)
        if progress.next <= self.log.last_index:
            self._replicate_to(node, progress, now)

    def _handle_rejection(self, node: str, progress: Progress, message: RaftMessage, now: float) -> None:
        """Goes back to where the logs may match, term by term and not entry by entry (section 3.5)."""
        is_current = message.index == progress.next - 1 if progress.is_probing else message.index > progress.match
        if is_current:
            progress.decrease_next(self.log.find_conflict_by_term(message.hint, message.log_term) + 1)
            self._replicate_to(node, progress, now)

    def _advance_commit(self, state: LeaderState[Pending], now: float) -> None:
        """Commits the entries that a majority has durably, if the last one is of this term (section 3.6.2)."""
        configuration, configuration_index = self.configurations.newest, self.configurations.newest_index
        index = int(configuration.quorum_value(self.match_index))
        if index <= self.commit_index or self.log.term(index) != self.term:
            return
        commits_configuration = self.commit_index < configuration_index <= index
        self.commit_index = index
        if (transfer := state.transfer) is not None and not transfer.has_sent_timeout_now:
            # A backlog is draining, and new commands would wait behind it anyway.
            transfer.deadline = max(transfer.deadline, now + TRANSFER_TIMEOUT_S * self.support.timeout_factor)
        if commits_configuration:
            self._inform_removed_members(state, now)
            self._track_members(state, now)
        if index >= configuration_index and self.node_id not in configuration.voting_nodes:
            self._become_follower(self.term, None, now)  # it leads until its removal is committed (section 4.2.2)

    def _inform_removed_members(self, state: LeaderState[Pending], now: float) -> None:
        """Sends the commit index to members that this configuration removes, so that they can delete their data.

        Sent once, and only to members that have the configuration. A replica that misses it asks later
        (rebalance/replica_gc.py).
        """
        for node, progress in state.progress.items():
            is_removed = self.configuration.replica_ids.get(node) != progress.replica_id
            if is_removed and not progress.is_probing and progress.next > self.configuration_index:
                self._ready.messages.append(Outbound(node, self._make_empty_append(progress, now)))

    def _advance_replicated_index(self, state: LeaderState[Pending]) -> None:
        """Computes the index up to which every member has the log durably, so that none will need the entries again.

        Not while a configuration is uncommitted: if it is undone, members that it removed need the log. A member that
        gets a snapshot holds back only what this log keeps for it, so that the followers keep no more.
        """
        if self.commit_index >= self.configuration_index:
            first = self.log.first_index
            matches = [
                first if each.match < first and each.is_beyond_log(first) else each.match
                for each in state.progress.values()
            ]
            replicated_index = min([*matches, self.log.durable_index, self.commit_index])
            self.replicated_index = max(self.replicated_index, replicated_index)

    # Members (section 4)

    def record_snapshot_progress(self, node: str, index: int, now: float) -> None:
        """Records that a member is receiving a snapshot of `index`. A leader keeps the later entries for it."""
        progress = self._progress_of(node)
        if progress is not None:
            progress.pending_snapshot_index = index
            progress.pending_snapshot_until = now + SNAPSHOT_TIMEOUT_S

    def can_become_leader(self, node: str) -> bool:
        """Whether a member has rows that it can serve, as far as this leader knows; False if it does not lead."""
        progress = self._progress_of(node)
        return progress is not None and not progress.needs_snapshot and not progress.is_lost

    def is_removable_voter(self, node: str, now: float) -> bool:
        """Whether this replica leads, and a majority of the other voters is alive and has caught up."""
        others = [voter for voter in self.configuration.voting_nodes if voter != node]
        return sum(self.is_in_step(voter, now) for voter in others) > len(others) // 2

    def promotable_learners(self, now: float) -> list[str]:
        """The nodes of this leader's learners that have caught up."""
        return [each.node_id for each in self.configuration.learners if self.is_in_step(each.node_id, now)]

    def standing_of(self, node: str, now: float) -> Standing:
        """Whether a member can stand in for a failed one, as far as this replica knows (standing.py).

        A replica knows most about itself. A leader knows the logs of the others, and a follower only their heartbeats.
        """
        support, state = self.support, self.leader_state
        current_since = now - LAG_S_MAX * support.timeout_factor
        if node == self.node_id:
            standing = self._own_standing(current_since)
        elif node in support.stalled_disks:  # in a quiet group it lacks little, but would acknowledge nothing
            standing = Standing.DISK_STALLED
        elif state is not None:
            standing = self._follower_standing(state, node, current_since, now)
        else:
            standing = Standing.WORKING if support.is_connected(node, now) else Standing.UNREACHABLE
        if standing is Standing.WORKING and node not in self.configuration.voting_nodes:
            return Standing.NOT_VOTING
        return standing

    def _own_standing(self, current_since: float) -> Standing:
        if self.support.is_disk_stalled:
            return Standing.DISK_STALLED
        if not self.is_healthy:
            return Standing.REBUILDING
        if self.has_applied_current_term or self._led_at > current_since:
            return Standing.WORKING
        as_of = self.staleness_bound.as_of(self.applied_index)
        return Standing.WORKING if as_of is not None and as_of > current_since else Standing.BEHIND

    def _follower_standing(self, state: LeaderState[Pending], node: str, current_since: float, now: float) -> Standing:
        progress = state.progress.get(node)
        if progress is None:
            return Standing.UNREACHABLE
        if progress.is_disk_full and node in self.support.full_disks:
            return Standing.DISK_FULL
        if progress.match < self.commit_index and progress.lag.behind_since <= current_since:
            return Standing.BEHIND
        if not self.support.is_connected(node, now):  # not its support, which each change of leader interrupts
            return Standing.UNREACHABLE
        return Standing.REBUILDING if progress.needs_snapshot or progress.is_lost else Standing.WORKING

    def working_voters(self, now: float) -> int:
        """The number of working replicas, in the weaker half of a joint configuration."""
        return min(
            sum(self.standing_of(node, now) is Standing.WORKING for node in half.voting_nodes)
            for half in self.configuration.halves
        )

    def entries_behind(self, node: str) -> int:
        """The committed entries that another member lacks; 0 unless this replica leads."""
        state, progress = self.leader_state, self._progress_of(node)
        if state is None or progress is None:
            return 0
        # A new leader does not know what a silent member has. It lacks at least the entries of this term.
        return max(0, self.commit_index - (progress.match or state.term_start_index - 1))

    def is_in_step(self, node: str, now: float) -> bool:
        """Whether this replica leads, and its quorum can start to depend on a member without pausing writes.

        The member must be working, except that it need not vote yet, support this leader, and lack at most one message.
        """
        state = self.leader_state
        if state is None:
            return False
        if node == self.node_id:
            return True
        if not self.match_index(node) or self._supported_until(state, node) <= now:
            return False
        is_working = self.standing_of(node, now) in (Standing.WORKING, Standing.NOT_VOTING)
        return is_working and self.entries_behind(node) <= ENTRIES_PER_MESSAGE_MAX

    def has_quorum_with_disk_space(self, now: float) -> bool:
        """Whether this replica leads, and a majority of the voters has caught up and has free disk space.

        These voters can store new data alone. The others then get no entries while their disks are full. Without such a
        majority they get entries, but the caller must refuse commands that need space.
        """
        full_disks, index = self.support.full_disks, self.log.last_index - ENTRIES_PER_MESSAGE_MAX

        def can_store(node: str) -> bool:
            if node == self.node_id:
                return not self.support.is_disk_full
            return node not in full_disks and self.is_in_step(node, now) and self.match_index(node) >= index

        return self.is_leader and self.configuration.has_quorum(can_store)

    def _handle_gone(self, node: str, message: RaftMessage, now: float) -> None:
        """Replaces a member that has lost its log or vote. Only a leader can, so its node tells each leader."""
        state, progress = self.leader_state, self._progress_of(node)
        if state is not None and progress is not None and progress.replica_id == message.source_replica:
            progress.is_lost = True
            progress.loss_generation = message.loss_generation
            self._advance_membership(state, now)

    def _advance_membership(self, state: LeaderState[Pending], now: float) -> None:
        """Ends a joint configuration, replaces a lost member, or promotes learners: one change at a time (section 4.1).

        Lost members come before learners. An additional voter next to one that never votes again would increase the
        number of other voters that are needed.
        """
        if self.commit_index < self.configuration_index:
            return
        configuration = self.configuration
        if configuration.is_joint:
            self._leave_joint(state, now)
            return
        for node, progress in state.progress.items():
            if progress.is_lost:
                lost = configuration.members[node]
                replaced = configuration.with_replacement(lost, self.log.last_index + 1, progress.loss_generation)
                self._append_configuration(replaced, self.configuration_index, now)
                return
        if configuration.learners and (learners := self.promotable_learners(now)):
            change = self.config.plan_promotion(self.group, learners, now)
            if change is not None:
                self._append_configuration(configuration.with_change(change), self.configuration_index, now)

    def _leave_joint(self, state: LeaderState[Pending], now: float) -> None:
        """Ends a committed joint configuration. Every leader does so, whoever began it (section 4.3)."""
        remaining = self.configuration.without_outgoing()
        if not remaining.has_quorum(lambda node: self.is_in_step(node, now)):
            return  # a leaving voter may have one of the last copies of the rows
        if self.node_id not in remaining.voting_nodes:
            # The caller transfers the leadership, which interrupts requests for less time than an election.
            deadline = now + HANDOVER_TIMEOUT_S * self.support.timeout_factor
            state.handover_deadline = min(state.handover_deadline, deadline)
            if now < state.handover_deadline:
                return
        self._append_configuration(remaining, self.configuration_index, now)

    def _append_configuration(self, configuration: Configuration, expected_index: int, now: float) -> bool:
        """Appends a configuration, which is valid at once (section 4.1), for leases, too. False if not allowed now.

        The previous configuration must be committed, and an entry of this term (section 4.1, as corrected in 2015).
        """
        state = self.leader_state
        if (
            state is None
            or state.transfer is not None
            or self.commit_index < max(state.term_start_index, self.configuration_index)
            or expected_index != self.configuration_index
            or not configuration.may_follow(self.configuration)
        ):
            return False
        self._append_new(LogEntry(configuration=configuration.encode()), now)
        state.lease_cached_until = -inf
        self._track_members(state, now)
        self._replicate(state, now)
        return True

    # Reads (section 6.4)

    def _advance_reads(self, state: LeaderState[Pending], now: float) -> None:
        """Confirms reads by the lease, or by ReadIndex rounds without one."""
        reads = state.reads
        if not reads or not self.has_applied_current_term:
            return
        if self.has_lease(now):
            self._ready.confirmed_reads += reads.take_all()
            return
        while True:
            if reads.has_quorum(self.configuration):
                self._ready.confirmed_reads += reads.take_confirmed()
            if not reads.begin_round(self.node_id, now):
                return
            self._send_round(state)

    def _handle_confirm_leader_response(self, node: str, message: RaftMessage, now: float) -> None:
        state, progress = self.leader_state, self._progress_of(node)
        if state is None:
            return
        if progress is not None:
            progress.support_epoch = message.support_epoch
        state.reads.receive_ack(node, message.round)
        self._advance_reads(state, now)

    def _send_round(self, state: LeaderState[Pending]) -> None:
        for voter in self.configuration.voting_nodes:
            if voter != self.node_id:
                self._send(voter, CONFIRM_LEADER, round=state.reads.round)

    # Leadership transfer (section 3.10)

    def _advance_transfer(self, state: LeaderState[Pending], now: float) -> None:
        """Sends TIMEOUT_NOW once the target has the whole log."""
        transfer = state.transfer
        assert transfer is not None
        if now >= transfer.deadline:
            return  # the next tick ends the transfer
        if self.match_index(transfer.target) == self.log.last_index and not transfer.has_sent_timeout_now:
            transfer.has_sent_timeout_now = True
            election_s = self._busy_factor(now) * TRANSFER_TIMEOUT_S * self.support.timeout_factor
            transfer.deadline = max(transfer.deadline, now + election_s)
            state.lease_disabled = True  # for the rest of the term, because the target may be elected at any time
            state.lease_cached_until = -inf
            self._send(transfer.target, TIMEOUT_NOW, index=self.log.last_index)

    # Entries and messages

    def _append_new(self, content: LogEntry, now: float) -> None:
        """Appends a new entry of this leader, with its term and log time."""
        assert self.leader_state is not None, "only a leader creates entries"
        content.term = self.term
        content.log_time_ms = self._log_clock.at(now)
        self._append(new_entry(self.log.last_index + 1, content))

    def _append(self, entry: Entry) -> None:
        assert entry.term <= self.term, "an entry of a term that has not begun here"
        self.log.append(entry)
        self._log_clock.observe(entry.content.log_time_ms)
        if entry.content.HasField("configuration"):
            self.configurations.append(entry.index, Configuration.decode(entry.content.configuration))

    def _send(self, target: str, kind: RaftKind, **fields: int) -> None:
        """Sends a message at once. It must not depend on anything that is not durable."""
        self._ready.messages.append(Outbound(target, self._make_message(target, kind, **fields)))

    def _reply(self, target: str, request: RaftMessage, kind: RaftKind, **fields: int) -> RaftMessage:
        """Sends a response after the next sync, with the present support epoch."""
        message = self._new_message(kind, request.source_replica)  # it may be newer than this replica's configuration
        for name, value in fields.items():
            setattr(message, name, value)
        if kind in (APPEND_RESPONSE, CONFIRM_LEADER_RESPONSE):
            message.support_epoch = self.support.epoch_for(target)
        if kind == APPEND_RESPONSE and self.needs_snapshot:
            message.needs_snapshot = True
        self._messages_after_sync.append(Outbound(target, message))
        return message

    def _make_message(self, target: str, kind: RaftKind, **fields: int) -> RaftMessage:
        """A message to a member of the newest configuration, in this replica's term if `fields` has no other."""
        message = self._new_message(kind, self.configurations.newest.replica_ids.get(target, 0))
        for name, value in fields.items():
            setattr(message, name, value)
        return message

    def _new_message(self, kind: RaftKind, target_replica: int) -> RaftMessage:
        """The fields that all messages have. Assigning them costs less than passing them to the constructor."""
        message = RaftMessage()
        message.kind = kind
        message.group = self.group
        message.term = self.term
        if self.replica_id or target_replica:  # both are 0 for a group's first replicas, and 0 is the default
            message.source_replica, message.target_replica = self.replica_id, target_replica
        return message

    def _take_ready(self) -> Ready[Pending] | None:
        """What the event has caused, and whether there is something to write or to apply. None if there is nothing."""
        ready, log, state = self._ready, self.log, self.leader_state
        self._quiet_until = -inf
        ready.must_write = bool(
            self._messages_after_sync
            or self._hard_state_changed
            or log.written_index < log.last_index
            or (self._queued and state is not None and state.transfer is None)
        )
        if self.commit_index > self._taken_index and self.is_healthy:
            ready.unapplied_count = max(0, min(self.commit_index, log.written_index) - self._taken_index)
        if self._reported_leader != (self.leader, self.term):
            self._reported_leader = (self.leader, self.term)
            ready.leader_changed = True
        elif not (
            ready.must_write
            or ready.messages
            or ready.unapplied_count
            or ready.writes is not None
            or ready.confirmed_reads
            or ready.rejected_reads
            or ready.rejected_commands
            or ready.unknown_commands
            or ready.snapshot_offered_by is not None
        ):
            return None
        self._ready = Ready()
        return ready
