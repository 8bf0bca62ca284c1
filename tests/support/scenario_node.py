"""A node for the Raft scenarios: one replica, its disk, and its support for other nodes.

All that scenarios know of the interface of node/state/raft is in this file. The node does nothing by itself. Each
method is one step, and reports what changed.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from support.raft_disk import (
    GROUP,
    Disk,
    StoredReplica,
    applied_batch,
    compact_batch,
    install_batch,
    invalidate_rows_batch,
    log_batch,
)
from support.scenario_format import describe_entries, describe_log, describe_members, describe_range

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat, RaftMessage
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import LogEntry
from ringhold.node.cluster.replication.heartbeats import Heartbeats
from ringhold.node.state.raft.configuration import Configuration, ReplicaDescriptor, VoterChange
from ringhold.node.state.raft.messages import GONE, LEADER_KINDS, SNAPSHOT_OFFER
from ringhold.node.state.raft.replica import Replica
from ringhold.node.state.raft.states import Ready, Writes
from ringhold.node.state.raft.support import RESTART_HOLD_S, Support

WEIGHT_MAX = 100
BYTES_MAX = 1 << 20


class ShortestTimeouts:
    """Makes elections predictable: every random delay has its lowest value."""

    def uniform(self, a: float, _: float) -> float:
        return a


@dataclass(frozen=True)
class Surroundings:
    """What a node needs from its scenario."""

    now: Callable[[], float]
    send: Callable[[str, str, RaftMessage], None]
    """Arguments: source, target, message."""
    report_state: Callable[[str], None]
    report_storage: Callable[[str], None]


class ScenarioNode:
    """Raises AssertionError if a step is not possible, such as a read on a node without a replica."""

    def __init__(self, name: str, surroundings: Surroundings) -> None:
        self.name = name
        self.is_up = False
        self.is_paused = False
        self.disk: Disk | None = None
        self._outside = surroundings
        self._generation = 0
        self._destroyed_replica_id = -1
        self._replica: Replica[str] | None = None
        self._unsynced: list[Writes] = []
        self._has_work = False
        self._reported: dict[str, str] = {}

    @property
    def replica(self) -> Replica[str]:
        assert self._replica is not None, f"{self.name} has no replica"
        return self._replica

    @property
    def is_running(self) -> bool:
        return self.is_up and not self.is_paused

    # Starts and faults

    def create_replica(self, members: Sequence[str], terms: list[int], term: int) -> None:
        """Replaces the disk by one with a log of these terms. Nothing of it is applied.

        `members`: the nodes of the group, learners in brackets.
        """
        voters = tuple(ReplicaDescriptor(name, 0) for name in members if not name.startswith("("))
        learners = tuple(ReplicaDescriptor(name.strip("()"), 0) for name in members if name.startswith("("))
        entries = {index: LogEntry(term=each).SerializeToString() for index, each in enumerate(terms, 1)}
        stored = StoredReplica(0, 0, Configuration(voters, learners), term=max([term, *terms]), entries=entries)
        self.disk = Disk(stored)
        self.start(may_vote_from=0.0)

    def start(self, may_vote_from: float | None = None) -> None:
        """Starts the process. A replica that ran before must not vote until its promises have expired."""
        self._generation += 1
        self.is_up, self.is_paused = True, False
        self._support = Support(self._generation)
        self._heartbeats = Heartbeats(self._support, lambda: [] if self._replica is None else [self._replica])
        self._replica = None
        if self.disk is not None:
            self._open(self._outside.now() + RESTART_HOLD_S if may_vote_from is None else may_vote_from)

    def _open(self, may_vote_from: float) -> None:
        assert self.disk is not None
        self._unsynced = []
        self._has_work = False
        self._reported = {}
        self._replica = Replica(
            group=GROUP,
            node_id=self.name,
            recovered=self.disk.recovered(),
            support=self._support,
            rng=ShortestTimeouts(),
            may_vote_from=may_vote_from,
        )
        self._note_state()

    def crash(self, *, keeps_unsynced: bool, keeps_disk: bool) -> None:
        self.is_up = False
        if self.disk is not None:
            self.disk.crash(self.disk.unsynced_count if keeps_unsynced else 0)
            if not keeps_disk:
                self._destroyed_replica_id = self.disk.view.replica_id
                self.disk = None
        self._replica = None

    def pause(self) -> None:
        """The process hangs, and its sessions stay open."""
        self.is_paused = True

    def resume(self) -> None:
        self.is_paused = False

    def damage_rows(self) -> None:
        assert self.disk is not None
        ready = self.replica.invalidate_rows()
        self.disk.write(invalidate_rows_batch)
        self._carry_out(ready)

    # Time and connections

    def tick(self) -> None:
        if self._replica is not None:
            self._carry_out(self._replica.tick(self._outside.now()))

    def make_heartbeat(self, peer: str) -> Heartbeat:
        return self._heartbeats.make_heartbeat(peer, self._outside.now(), refuses_leadership=False)

    def receive_heartbeat(self, peer: str, heartbeat: Heartbeat) -> None:
        self._heartbeats.receive(peer, heartbeat, self._outside.now())
        if heartbeat.digest_differs and self._replica is not None:
            self._carry_out(self._replica.probe_member(peer, self._outside.now()))
        self._report_state()

    def session_changed(self, peer: str) -> None:
        """The session with another node has begun or ended."""
        self._support.withdraw(peer, self._outside.now())
        if self._replica is not None:
            self._replica.session_changed(peer, self._outside.now())
        self._report_state()

    # Messages

    def receive(self, source: str, message: RaftMessage) -> None:
        replica = self._replica_for(source, message)
        if replica is not None:
            self._carry_out(replica.step(source, message, self._outside.now()))

    def _replica_for(self, source: str, message: RaftMessage) -> Replica[str] | None:
        """The replica that the message addresses. The offer of a snapshot creates it; a lost one answers GONE."""
        wanted = message.target_replica
        present = self._destroyed_replica_id if self._replica is None else self._replica.replica_id
        if message.kind not in LEADER_KINDS or (self._replica is not None and wanted == present):
            return self._replica
        if wanted <= present:
            gone = RaftMessage(kind=GONE, group=GROUP, source_replica=wanted, target_replica=message.source_replica)
            self._outside.send(self.name, source, gone)
            return None
        if message.kind != SNAPSHOT_OFFER:
            return None
        if self._replica is not None:
            self._destroy_replica()
        self.disk = Disk(StoredReplica(wanted, 0, Configuration(()), is_healthy=False))
        self._outside.report_state(f"{self.name} creates replica {wanted}")
        self._open(0.0)
        return self._replica

    def _destroy_replica(self) -> None:
        replica = self.replica
        self._carry_out(replica.stop(self._outside.now()))
        self._destroyed_replica_id = replica.replica_id
        self._replica = self.disk = None
        self._outside.report_state(f"{self.name} destroys replica {replica.replica_id}")

    # Storage

    @property
    def has_work(self) -> bool:
        return self._replica is not None and (self._has_work or bool(self._unsynced))

    def write(self) -> None:
        """Stores what the replica asks for, without a sync."""
        writes = self._store_writes()
        if writes is not None:
            self._outside.report_storage(f"{self.name} writes {describe_writes(writes)}, not synced")

    def _store_writes(self) -> Writes | None:
        self._has_work = False
        ready = self.replica.write(self._outside.now(), WEIGHT_MAX, BYTES_MAX)
        writes = None if ready is None else ready.writes
        if writes is not None:
            assert self.disk is not None
            self.disk.write(log_batch(writes))
            self._unsynced.append(writes)
        self._carry_out(ready)
        return writes

    def sync(self) -> None:
        """Stores and syncs everything, then applies what is committed."""
        self._store_writes()
        unsynced, self._unsynced = self._unsynced, []
        for writes in unsynced:
            assert self.disk is not None
            self.disk.sync(self.disk.unsynced_count)
            self._outside.report_storage(f"{self.name} syncs {describe_writes(writes)}")
            self._carry_out(self.replica.persisted(writes, self._outside.now()))
        self._apply()

    def _apply(self) -> None:
        replica, disk = self.replica, self.disk
        assert disk is not None
        is_removed = False
        for committed in replica.take_committed():
            entry = committed.entry
            disk.write(applied_batch(entry))
            for command in committed.pending:
                self._outside.report_state(f"{self.name} answers {command}: applied at {entry.index}")
            if entry.content.HasField("configuration") and entry.index > replica.replica_id:
                configuration = Configuration.decode(entry.content.configuration)
                is_removed = configuration.replica_ids.get(self.name) != replica.replica_id
            self._carry_out(replica.applied(entry.index, self._outside.now()))
        if is_removed:
            self._destroy_replica()

    def compact_log(self) -> None:
        """Removes all applied entries from the log."""
        assert self.disk is not None
        self.replica.log.compact(self.replica.applied_index)
        self.disk.write(compact_batch(self.replica.log.compacted))
        self.replica.log.deleted_before(self.replica.log.first_index)

    def install_snapshot(self, source: "ScenarioNode") -> None:
        """Copies the rows of another node, if they help."""
        assert self.disk is not None
        assert source.disk is not None
        now, snapshot = self._outside.now(), source.disk.view.snapshot
        metadata = snapshot.metadata
        source.replica.record_snapshot_progress(self.name, metadata.index, now)
        if not self.replica.accepts_snapshot(metadata.index):
            self._outside.report_state(f"{self.name} does not need a snapshot of {metadata.index}")
            return
        if self.replica.is_healthy:
            self.damage_rows()
        conflicting = self.replica.conflicting_entries(metadata.index, metadata.term)
        self.disk.write(install_batch(snapshot, conflicting))
        ready = self.replica.snapshot_installed(metadata, now)
        self._outside.report_state(f"{self.name} installs a snapshot of {metadata.index}/{metadata.term}")
        self._carry_out(ready)

    # Requests

    def campaign(self) -> None:
        self._carry_out(self.replica.campaign(self._outside.now()))

    def propose(self, *commands: str) -> None:
        for command in commands:
            self.replica.propose(command.encode(), command)
            self._has_work = True

    def read(self, name: str) -> None:
        if self.replica.has_read_lease(self._outside.now()):
            self._outside.report_state(f"{self.name} answers {name} with its lease: index {self.replica.applied_index}")
        else:
            self._carry_out(self.replica.read_index(name, self._outside.now()))

    def transfer_leadership(self, target: str) -> None:
        self._carry_out(self.replica.transfer_leadership(target, self._outside.now()))

    def add_learner(self, node: str) -> None:
        self._propose_members(self.replica.configuration.with_learner(node, self.replica.log.last_index + 1))

    def promote(self, node: str) -> None:
        configuration = self.replica.configuration
        self._propose_members(configuration.with_promoted(configuration.members[node]))

    def plan_replacement(self, *nodes: str) -> None:
        def plan(_group: int, learners: Sequence[str], _now: float) -> VoterChange:
            return VoterChange(promoted=tuple(learners), removed=nodes)

        self.replica.config = replace(self.replica.config, plan_promotion=plan)

    def remove(self, *nodes: str) -> None:
        self._propose_members(self.replica.configuration.with_change(VoterChange(removed=nodes)))

    def _propose_members(self, configuration: Configuration) -> None:
        replica = self.replica
        ready = replica.propose_configuration(configuration, replica.configuration_index, self._outside.now())
        if ready is None:
            self._outside.report_state(f"{self.name} refuses the change")
        self._carry_out(ready)

    # Reports

    def _carry_out(self, ready: Ready[str] | None) -> None:
        """Sends the messages that an event has caused, and reports answers and changes of state."""
        if ready is not None:
            for target, message in ready.messages:
                self._outside.send(self.name, target, message)
            self._has_work = ready.must_write or ready.unapplied_count > 0
        self._report_state()
        if ready is None:
            return
        for read in ready.confirmed_reads:
            self._outside.report_state(f"{self.name} answers {read}: index {self.replica.applied_index}")
        for request in (*ready.rejected_reads, *ready.rejected_commands):
            self._outside.report_state(f"{self.name} answers {request}: rejected")
        for request in ready.unknown_commands:
            self._outside.report_state(f"{self.name} answers {request}: outcome unknown")
        if ready.snapshot_offered_by is not None:
            self._outside.report_state(f"{self.name} needs a snapshot, and {ready.snapshot_offered_by} offers one")

    def _report_state(self) -> None:
        if self._replica is not None:
            self._note_state(self._outside.report_state)

    def _note_state(self, report: Callable[[str], None] = lambda _: None) -> None:
        """Reports each part of the state that has changed since the last call."""
        replica = self.replica
        state = {
            "role": describe_role(replica),
            "members": f"has the members {describe_members(replica.configuration)}",
            "commit": f"commits up to {replica.commit_index}",
        }
        for part, text in state.items():
            if self._reported.get(part) != text:
                report(f"{self.name} {text}")
        self._reported = state

    def describe(self) -> str:
        """One line with the whole state."""
        if not self.is_up:
            return f"{self.name} is down"
        if self._replica is None:
            return f"{self.name} has no replica"
        replica, log = self._replica, self._replica.log
        terms = [(index, log.term(index) or 0) for index in range(log.first_index + 1, log.last_index + 1)]
        notes = ["lease"] if replica.has_read_lease(self._outside.now()) else []
        notes += [] if replica.is_healthy else ["rows damaged"]
        notes += [f"voted for {replica.voted_for}"] if replica.leader is None and replica.voted_for else []
        parts = [describe_role(replica), f"log {describe_log(terms)}", f"commit {replica.commit_index}", *notes]
        return f"{self.name} " + ", ".join(parts)


def describe_role(replica: Replica[str]) -> str:
    """The role, the term, and the leader if it is another node."""
    if replica.leader not in (None, replica.node_id):
        return f"follows {replica.leader} in term {replica.term}"
    return f"is {replica.role.value} in term {replica.term}"


def describe_writes(writes: Writes) -> str:
    """Term and vote, deleted entries and new entries."""
    parts = []
    if writes.hard_state is not None:
        parts.append(f"term={writes.hard_state.term} vote={writes.hard_state.voted_for or 'none'}")
    if writes.truncated:
        parts.append(f"deleted={describe_range(writes.truncated)}")
    if writes.entries:
        parts.append(f"entries={describe_entries([(entry.index, entry.content) for entry in writes.entries])}")
    return " ".join(parts)
