"""Checks invariants of the replicas at every step of a run, so that a violation is found even if no client sees it.

Examples are a second leader in a term, another entry at a committed index, a request that is applied twice, or a lease
that is still valid when a leader of a later term has committed.

The clusters in tests/model/cluster.py and tests/support/{simulated,small,groups}_cluster.py also check invariants and
snapshots, although the last two do not check the votes in frames. A test that breaks an invariant deliberately declares
it with `cluster(violates="...")`. The checks are disabled only where the invariants need not hold: with forged messages
(as in fuzz targets), after recovery from a minority, and with cloned data directories.
"""

import asyncio
import re
from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from typing import Any

from xxhash import xxh3_64_intdigest

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import RaftFrame
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState
from ringhold.node.cluster.replication.replicas import ReplicaSet
from ringhold.node.cluster.replication.replication import Replication
from ringhold.node.cluster.replication.write_loop import WriteLoop
from ringhold.node.state.raft.configuration import Configuration, ReplicaDescriptor
from ringhold.node.state.raft.messages import GONE, VOTE_RESPONSE
from ringhold.node.state.raft.progress import ENTRIES_PER_MESSAGE_MAX
from ringhold.node.state.raft.replica import LeaderState, Replica
from ringhold.node.state.raft.states import Ready, StalenessBound, Writes
from ringhold.node.state.raft.support import DRIFT_MAX
from ringhold.node.state.statemachine.encoding import Verdict
from ringhold.node.state.statemachine.operations import ParsedCommand
from ringhold.node.state.statemachine.records import RecordStateMachine
from ringhold.node.state.statemachine.transactions import Transactions
from ringhold.ring.topology import Topology

from ..world import seams
from ..world.loop import CURRENT_PROCESS, Process
from ..world.patches import patched
from ..world.transport import SimulatedTransport
from .copy_checker import checking_copies
from .safety import (
    AtMostOnce,
    CommittedEntry,
    ConfigurationSafety,
    DurableStateSafety,
    ElectionSafety,
    LogSafety,
    VoteSafety,
)

REMOVAL = re.compile(r"removed by the configuration at index (\d+)")
MISSING_ENTRIES_MAX = 2 * ENTRIES_PER_MESSAGE_MAX


@dataclass(frozen=True, slots=True)
class WatchedNode:
    """The replicas of one process of a node. `name` is unique among all processes."""

    name: str
    process: Process
    replication: Replication

    def has(self, part: Replica[Any] | ReplicaSet | Replication) -> bool:
        if isinstance(part, Replica):
            return self.replication._replicas.get(part.group) is part
        return part is self.replication or part is self.replication.replica_set


class InvariantChecker:
    """Reports events to the checkers of `safety.py`, and compares leases with commits in virtual time."""

    def __init__(self) -> None:
        self.on_violation: Callable[[str], None] = lambda what: None
        self._elections = ElectionSafety()
        self._logs = LogSafety()
        self._requests = AtMostOnce()
        self._votes = VoteSafety()
        self._durable_state = DurableStateSafety()
        self._configurations = ConfigurationSafety()
        self._nodes: list[WatchedNode] = []
        self._opened: set[tuple[int, str, int]] = set()
        """The group, node id and replica id of every replica that has existed."""
        self._last_committing: dict[int, tuple[int, str]] = {}
        """By group, the latest term in which a leader has committed, and that leader."""
        self._visible_index: dict[int, int] = {}
        """By group, the highest index that a leader has applied. Clients may have seen everything up to it."""
        self._visible_history: dict[int, list[tuple[float, int]]] = {}
        """By group, the times at which that index grew."""
        self._read_indexes: dict[Any, int] = {}
        """By pending ReadIndex request, the visible index when the read started."""

    def node_started(self, replication: Replication) -> None:
        """A process has created its `Replication`."""
        process = CURRENT_PROCESS.get()
        assert process is not None, "a node must run in a process"
        self._nodes = [node for node in self._nodes if not node.process.has_exited]
        name = f"{process.name} generation {replication._support._generation}"
        self._nodes.append(WatchedNode(name, process, replication))

    def frame_sent(self, sender: SimulatedTransport, peer_id: str, frame: RaftFrame) -> None:
        """A node has sent a Raft frame."""
        node = sender.node_id
        for message in frame.messages:
            if message.kind == GONE:
                self._votes.replica_destroyed(node, message.group, message.source_replica)
                continue
            self._report(self._votes.message_sent(node, message.group, message.source_replica))
            if message.kind == VOTE_RESPONSE and not message.rejected:
                number, term = message.source_replica, message.term
                self._report(self._votes.vote_granted(node, message.group, number, term, peer_id))

    def engine_lost(self, machine: str, node_id: str) -> None:
        """A node has lost the votes and logs of its replicas."""
        self._votes.engine_lost(node_id)
        self._durable_state.engine_lost(machine)

    def persisted(self, replica: Replica[Any], writes: Writes) -> None:
        """Everything that the replica has written up to here is durable."""
        position = (writes.last_term, writes.last_index)
        which = (self._node_of(replica).process.name, replica.group, replica.replica_id)
        self._durable_state.persisted(*which, writes.term, position)
        if (vote := writes.hard_state) is not None:
            self._durable_state.vote_persisted(*which, vote.term, vote.voted_for)

    def replica_opened(self, replication: Replication, replica: Replica[Any]) -> None:
        """A replica was recovered from disk."""
        position = (replica.log.last_term, replica.log.last_index)
        which = (self._node_of(replication).process.name, replica.group, replica.replica_id)
        self._report(self._durable_state.recovered(*which, replica.term, position))
        self._report(self._durable_state.vote_recovered(*which, replica.term, replica.voted_for))
        self._opened.add((replica.group, replica.node_id, replica.replica_id))

    def learner_promoted(self, group: int, learner: ReplicaDescriptor) -> None:
        """A leader promotes a learner. It must be healthy and have nearly all entries."""
        if (group, *learner[:2]) not in self._opened:
            self._report(f"{learner} is promoted in group {group}, but its node has not created it")
        for node in self._nodes:
            replica = node.replication._replicas.get(group)
            if replica is None or node.process.has_exited or (replica.node_id, replica.replica_id) != learner[:2]:
                continue
            missing = self._visible_index.get(group, 0) - replica.log.last_index
            if not replica.is_healthy or missing > MISSING_ENTRIES_MAX:
                self._report(f"{node.name} is promoted in group {group}, but lacks {missing} entries or its rows")

    def _check_spread(self, replica: Replica[Any], before: Configuration) -> None:
        """No step makes a group depend on a host or zone, if it does so neither before nor at its targets."""
        topology, after = self._node_of(replica).replication.membership_changes.topology, replica.configuration
        if topology is None:
            return
        targets = topology.targets_of(replica.group)
        replaces_lost_voter = any(each.node_id in before.voting_nodes for each in after.learners)
        if replaces_lost_voter or min(len(before.voters), len(targets)) < 3:
            return
        vital = vital_places(topology, [each.node_id for each in after.voters])
        vital -= vital_places(topology, [each.node_id for each in before.voters]) | vital_places(topology, targets)
        if vital:
            self._report(f"group {replica.group} would lose its majority with {min(vital)}: {replica.configuration}")

    def snapshot_installed(self, replica_set: ReplicaSet, group: int, state: GroupState) -> None:
        """A replica has installed a snapshot."""
        if not state.HasField("unfinished"):
            self.state_reached(group, state.applied_index, state)
        node = self._node_of(replica_set)
        number = node.replication._replicas[group].replica_id
        self._durable_state.persisted(node.process.name, group, number, 0, (0, 0))  # the snapshot may replace the log

    def leader_elected(self, replica: Replica[Any]) -> None:
        self._report(self._elections.elected(self._node_of(replica).name, replica.group, replica.term))

    def configuration_appended(self, replica: Replica[Any], before: Configuration, before_index: int) -> None:
        """A leader has appended a new configuration."""
        self._report(self._configurations.appended(replica.group, before, before_index, *newest_of(replica)))
        for learner in before.learners:
            if learner in replica.configuration.voters:
                self.learner_promoted(replica.group, learner)
        self._check_spread(replica, before)

    def replica_destroyed(self, group: int, reason: str) -> None:
        """A replica is destroyed. If the reason names a configuration, that must be committed."""
        found = REMOVAL.match(reason)
        if found is not None:
            self._report(self._configurations.replica_destroyed(self._current_name(), group, int(found[1])))

    def commit_advanced(self, replica: Replica[Any]) -> None:
        """A leader has advanced its commit index: no leader of an earlier term may still have a lease."""
        self._configurations.committed(replica.group, replica.commit_index)
        term, _ = self._last_committing.get(replica.group, (0, ""))
        if replica.term >= term:
            self._last_committing[replica.group] = (replica.term, self._node_of(replica).name)
        self._check_leases(replica.group)

    def _check_leases(self, group: int) -> None:
        for node in self._nodes:
            if not node.process.has_exited:
                self.check_lease(node, node.replication._replicas.get(group))

    def ticked(self, replica: Replica[Any], now: float) -> None:
        if replica.leader_state is not None:
            self.check_lease(self._node_of(replica), replica)
        else:
            self.check_staleness_bound(replica, now)

    def check_staleness_bound(self, replica: Replica[Any], now: float) -> None:
        """A replica with a staleness bound must have applied everything that was visible before that time."""
        as_of = StalenessBound(replica.staleness_bound.applied_as_of, list(replica.staleness_bound.pending)).as_of(
            replica.applied_index
        )
        if as_of is None:
            return
        moment = asyncio.get_running_loop().time() - (now - as_of) * (1 + DRIFT_MAX)
        history = self._visible_history.get(replica.group, [])
        known = bisect_left(history, (moment, 0))
        if known and replica.applied_index < history[known - 1][1]:
            self._report(
                f"{self._node_of(replica).name} dates group {replica.group} to {moment:.3f}; it has applied "
                f"{replica.applied_index}, but {history[known - 1][1]} was visible at {history[known - 1][0]:.3f}"
            )

    def check_lease(self, node: WatchedNode, replica: Replica[Any] | None) -> None:
        """A leader that may answer reads has applied the visible index, and no leader of a later term has committed."""
        if replica is None or replica.leader_state is None:
            return
        term, leader = self._last_committing.get(replica.group, (0, ""))
        visible = self._visible_index.get(replica.group, 0)
        if term <= replica.term and visible <= replica.applied_index:
            return
        if may_read(replica, node.replication._clock.now()):
            self._report(
                f"{node.name} has a lease for group {replica.group} in term {replica.term} and has applied "
                f"{replica.applied_index}; {leader} has committed in term {term}, {visible} is visible"
            )

    def read_started(self, replica: Replica[Any], read: Any) -> None:
        """A read waits until its leader is confirmed (ReadIndex)."""
        self._read_indexes[read] = self._visible_index.get(replica.group, 0)

    def reads_confirmed(self, replica: Replica[Any], ready: Ready[Any]) -> None:
        """A confirmed read must see everything that was visible when it started."""
        for read in ready.confirmed_reads:
            read_index = self._read_indexes.pop(read)
            if replica.applied_index < read_index:
                self._report(
                    f"{self._node_of(replica).name} confirms a read of group {replica.group} and has applied "
                    f"{replica.applied_index}, but {read_index} was visible when the read started"
                )
        for read in ready.rejected_reads:
            self._read_indexes.pop(read)

    def entries_committed(self, replica: Replica[Any], committed: Any) -> None:
        """A replica is about to apply these entries."""
        for entry in (each.entry for each in committed):
            fact = CommittedEntry(entry.term, xxh3_64_intdigest(entry.encoded))
            self._report(self._logs.committed(self._node_of(replica).name, replica.group, entry.index, fact))

    def applied(self, replica: Replica[Any], index: int) -> None:
        current = self._node_of(replica)
        incarnation = (current.replication._support._generation, replica.replica_id)
        self._report(self._logs.applied(current.process.name, incarnation, replica.group, index))
        if replica.leader_state is not None and index > self._visible_index.get(replica.group, 0):
            self._visible_index[replica.group] = index
            self._visible_history.setdefault(replica.group, []).append((asyncio.get_running_loop().time(), index))
            self._check_leases(replica.group)

    def request_applied(self, group: int, request_id: bytes, index: int) -> None:
        self._report(self._requests.applied(group, request_id, index))

    def state_reached(self, group: int, index: int, state: GroupState) -> None:
        """The state of a replica after it has applied everything up to `index`."""
        self._report(self._logs.state_reached(self._current_name(), group, index, counters_of(state)))

    def _node_of(self, part: Replica[Any] | ReplicaSet | Replication) -> WatchedNode:
        """The node whose process is running. What a test has started by calling a node runs in no process."""
        process = CURRENT_PROCESS.get()
        if process is not None:
            return next(node for node in reversed(self._nodes) if node.process is process)
        return next(node for node in reversed(self._nodes) if node.has(part))

    def _current_name(self) -> str:
        process = CURRENT_PROCESS.get()
        return next((node.name for node in self._nodes if node.process is process), "a node that the test has called")

    def _report(self, violation: str | None) -> None:
        if violation is not None:
            self.on_violation(violation)


def vital_places(topology: Topology, voters: Sequence[str]) -> set[str]:
    """The zones and hosts without which these voters have no majority."""
    nodes = [node for node in topology.nodes if node.id in voters]
    places = Counter(place for node in nodes for place in (f"zone {node.zone}", f"host {node.zone}/{node.host}"))
    return {place for place, count in places.items() if 2 * count >= len(voters)}


def counters_of(state: GroupState) -> object:
    """Counters of a group's state. They are cheap to compare and almost never equal by accident."""
    return (
        state.revision,
        state.keys,
        state.bytes,
        state.dedupe_records,
        state.prepared_bytes,
        state.decisions,
        state.claims,
    )


def may_read(replica: Replica[Any], now: float) -> bool:
    """`replica.may_read` without its side effects."""
    leader_state = replica.leader_state
    assert leader_state is not None
    known_until = leader_state.lease_cached_until
    answer = replica.has_read_lease(now)
    leader_state.lease_cached_until = known_until
    return answer


@contextmanager
def checking_invariants(checker: InvariantChecker | None = None) -> Iterator[InvariantChecker]:
    """Check all invariants during the block, in which only one cluster may run."""
    checker = checker or InvariantChecker()
    places: list[tuple[seams.Seam, Callable[[InvariantChecker], Callable[[Any], Any]]]] = [
        (seams.REPLICATION_INIT, watch_nodes),
        (seams.REPLICA_BECOME_LEADER, watch_elections),
        (seams.REPLICA_TICK, watch_ticks),
        (seams.REPLICA_TAKE_COMMITTED, watch_committed),
        (seams.REPLICA_APPLIED, watch_applied),
        (seams.REPLICA_READ_INDEX, watch_reads),
        (seams.WRITE_LOOP_ANSWER_READS, watch_confirmed),
        (seams.REPLICA_ADVANCE_COMMIT, watch_commits),
        (seams.RECORD_STATE_MACHINE_RUN, watch_effects),
        (seams.TRANSACTIONS_COMMIT, watch_parts),
        (seams.RECORD_STATE_MACHINE_APPLY, watch_states),
        (seams.REPLICA_SET_FINISH_INSTALL, watch_installs),
        (seams.REPLICA_PERSISTED, watch_persisted),
        (seams.REPLICATION_MAKE_REPLICA, watch_openings),
        (seams.REPLICA_APPEND_CONFIGURATION, watch_configurations),
        (seams.REPLICA_SET_DESTROY_REPLICA, watch_destroyed_replicas),
    ]
    with ExitStack() as stack:
        for seam, make in places:
            stack.enter_context(patched(seam, make(checker)))
        stack.enter_context(checking_copies(checker._report))
        yield checker


def watch_nodes(checker: InvariantChecker) -> Callable[[Any], Any]:
    def make(original: Any) -> Any:
        def begin(self: Replication, *arguments: Any, **settings: Any) -> None:
            original(self, *arguments, **settings)
            checker.node_started(self)

        return begin

    return make


def newest_of(replica: Replica[Any]) -> tuple[Configuration, int]:
    return replica.configuration, replica.configuration_index


def watch_configurations(checker: InvariantChecker) -> Callable[[Any], Any]:
    def make(original: Any) -> Any:
        def propose(self: Replica[Any], configuration: Configuration, expected_index: int, now: float) -> bool:
            before, index = self.configuration, self.configuration_index
            is_appended: bool = original(self, configuration, expected_index, now)
            if is_appended:
                checker.configuration_appended(self, before, index)
            return is_appended

        return propose

    return make


def watch_destroyed_replicas(checker: InvariantChecker) -> Callable[[Any], Any]:
    def make(original: Any) -> Any:
        def destroy_replica(self: ReplicaSet, group: int, reason: str, *, loss_generation: int = 0) -> None:
            checker.replica_destroyed(group, reason)
            original(self, group, reason, loss_generation=loss_generation)

        return destroy_replica

    return make


def watch_elections(checker: InvariantChecker) -> Callable[[Any], Any]:
    def make(original: Any) -> Any:
        def become_leader(self: Replica[Any], now: float) -> None:
            original(self, now)
            checker.leader_elected(self)

        return become_leader

    return make


def watch_ticks(checker: InvariantChecker) -> Callable[[Any], Any]:
    def make(original: Any) -> Any:
        def tick(self: Replica[Any], now: float) -> Any:
            checker.ticked(self, now)
            return original(self, now)

        return tick

    return make


def watch_committed(checker: InvariantChecker) -> Callable[[Any], Any]:
    def make(original: Any) -> Any:
        def take_committed(self: Replica[Any]) -> Any:
            committed = original(self)
            checker.entries_committed(self, committed)
            return committed

        return take_committed

    return make


def watch_applied(checker: InvariantChecker) -> Callable[[Any], Any]:
    def make(original: Any) -> Any:
        def applied(self: Replica[Any], index: int, now: float) -> Any:
            ready = original(self, index, now)
            checker.applied(self, index)
            return ready

        return applied

    return make


def watch_commits(checker: InvariantChecker) -> Callable[[Any], Any]:
    def make(original: Any) -> Any:
        def advance_commit(self: Replica[Any], state: LeaderState[Any], now: float) -> None:
            before = self.commit_index
            original(self, state, now)
            if self.commit_index > before:
                checker.commit_advanced(self)

        return advance_commit

    return make


def watch_reads(checker: InvariantChecker) -> Callable[[Any], Any]:
    def make(original: Any) -> Any:
        def confirm(self: Replica[Any], read: Any, now: float) -> Any:
            checker.read_started(self, read)
            return original(self, read, now)

        return confirm

    return make


def watch_confirmed(checker: InvariantChecker) -> Callable[[Any], Any]:
    def make(original: Any) -> Any:
        def answer_reads(self: WriteLoop, replica: Replica[Any], ready: Ready[Any]) -> None:
            checker.reads_confirmed(replica, ready)
            original(self, replica, ready)

        return answer_reads

    return make


def watch_effects(checker: InvariantChecker) -> Callable[[Any], Any]:
    """A command was applied if it raised the group's revision. One that is turned down may remove expired records."""

    def make(original: Any) -> Any:
        def run(self: RecordStateMachine, command: ParsedCommand, staged: Any) -> Any:
            before = self.state.revision
            outcome = original(self, command, staged)
            is_request = command.backup_command is None and (command.step is None or command.step.HasField("decide"))
            # A command that pauses before its first own change has only removed records, and may yet be turned down.
            has_begun = 0 < self._progress.version <= self.state.revision
            is_applied = has_begun if outcome is None else outcome.startswith(bytes([Verdict.APPLIED]))
            if self.state.revision > before and is_request and is_applied:
                checker.request_applied(self._group, command.request_id, self.state.applied_index)
            return outcome

        return run

    return make


def watch_parts(checker: InvariantChecker) -> Callable[[Any], Any]:
    """The part of a transaction is applied by its finish, by the decision, or by the marker of a backup."""

    def make(original: Any) -> Any:
        def commit(self: Transactions, command: ParsedCommand, *arguments: Any) -> Any:
            checker.request_applied(self._group, command.request_id, self._state.applied_index)
            return original(self, command, *arguments)

        return commit

    return make


def watch_states(checker: InvariantChecker) -> Callable[[Any], Any]:
    def make(original: Any) -> Any:
        def apply(self: RecordStateMachine, index: int, *arguments: Any) -> Any:
            outcomes = original(self, index, *arguments)
            if outcomes is not None:
                checker.state_reached(self._group, index, self.state)
            return outcomes

        return apply

    return make


def watch_installs(checker: InvariantChecker) -> Callable[[Any], Any]:
    def make(original: Any) -> Any:
        def finish_install(self: ReplicaSet, group: int, state: GroupState) -> None:
            checker.snapshot_installed(self, group, state)
            original(self, group, state)

        return finish_install

    return make


def watch_persisted(checker: InvariantChecker) -> Callable[[Any], Any]:
    def make(original: Any) -> Any:
        def persisted(self: Replica[Any], writes: Writes, now: float) -> Any:
            checker.persisted(self, writes)
            return original(self, writes, now)

        return persisted

    return make


def watch_openings(checker: InvariantChecker) -> Callable[[Any], Any]:
    def make(original: Any) -> Any:
        def make_replica(self: Replication, *arguments: Any) -> Replica[Any]:
            replica: Replica[Any] = original(self, *arguments)
            checker.replica_opened(self, replica)
            return replica

        return make_replica

    return make
