"""Planted bugs in consensus. Each breaks one rule of Raft or of our leases."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import Any

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat, RaftMessage
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import HardState
from ringhold.node.cluster.replication.write_loop import WriteLoop
from ringhold.node.state.raft.log import Entry
from ringhold.node.state.raft.messages import APPEND_RESPONSE
from ringhold.node.state.raft.read_index import ReadIndexRounds
from ringhold.node.state.raft.replica import LeaderState, Replica
from ringhold.node.state.raft.states import Ready, Writes
from ringhold.node.state.raft.support import SUPPORT_FROM_S, Support

from ..world import seams
from ..world.patches import patched

MOMENT_S = 1e-6


@contextmanager
def vote_not_persisted() -> Iterator[None]:
    """Term and vote are sent before they are persisted, and are never persisted."""

    def make(original: Any) -> Any:
        def put_writes(batch: Any, group: int, writes: Writes) -> int:
            writes.hard_state = None
            size: int = original(batch, group, writes)
            return size

        return put_writes

    with patched(seams.WRITE_LOOP_PUT_WRITES, make):
        yield


@contextmanager
def term_not_persisted() -> Iterator[None]:
    """A vote is persisted without its term: after a restart the replica is in the previous term."""

    def make(original: Any) -> Any:
        def put_writes(batch: Any, group: int, writes: Writes) -> int:
            vote = writes.hard_state
            if vote is not None and vote.voted_for:
                writes.hard_state = HardState(term=vote.term - 1, voted_for=vote.voted_for)
            size: int = original(batch, group, writes)
            return size

        return put_writes

    with patched(seams.WRITE_LOOP_PUT_WRITES, make):
        yield


@contextmanager
def old_term_committed() -> Iterator[None]:
    """A leader appends no entry of its own term and commits earlier ones by counting replicas (figure 3.7)."""

    def make(original: Any) -> Any:
        def become_leader(self: Replica[Any], now: float) -> None:
            appended = self._append
            self._append = lambda entry: None  # type: ignore[method-assign]
            original(self, now)
            self._append = appended  # type: ignore[method-assign]
            assert self.leader_state is not None
            self.leader_state.term_start_index -= 1

        return become_leader

    def commit(_: Any) -> Any:
        def advance_commit(self: Replica[Any], *_: Any) -> None:
            index = int(self.configuration.quorum_value(self.match_index))
            self.commit_index = max(self.commit_index, index)

        return advance_commit

    with patched(seams.REPLICA_BECOME_LEADER, make), patched(seams.REPLICA_ADVANCE_COMMIT, commit):
        yield


@contextmanager
def lease_not_checked() -> Iterator[None]:
    """A leader answers reads until it receives a message of another leader."""

    def make(_: Any) -> Any:
        return lambda self, now: self.leader_state is not None

    with patched(seams.REPLICA_HAS_LEASE, make):
        yield


@contextmanager
def query_skips_lease_check() -> Iterator[None]:
    """A query reads every group that its node believes to lead. Reads of keys still check their leases."""
    with patched(seams.GROUPS_WITH_READ_LEASE, lambda _: lambda self, groups: self.groups_led(groups)):
        yield


@contextmanager
def lease_counted_from_receipt() -> Iterator[None]:
    """Support counts from the receipt of a heartbeat instead of from the sending of the one that it acknowledges."""

    def make(original: Any) -> Any:
        def receive_heartbeat(self: Support, peer: str, heartbeat: Heartbeat, now: float) -> bool:
            is_new_process: bool = original(self, peer, heartbeat, now)
            support_from = self._support_from[peer]
            if heartbeat.last_received_generation == self._generation and heartbeat.support_epoch == support_from.epoch:
                support_from.until = max(support_from.until, now + SUPPORT_FROM_S)
            return is_new_process

        return receive_heartbeat

    with patched(seams.SUPPORT_RECEIVE_HEARTBEAT, make):
        yield


@contextmanager
def lease_without_drift_margin() -> Iterator[None]:
    """The leader relies on support for longer than the drift margin allows."""

    def make(original: Any) -> Any:
        def counted_until(self: Support, peer: str, epoch: int) -> float:
            until: float = original(self, peer, epoch)
            return until + 1.0

        return counted_until

    with patched(seams.SUPPORT_SUPPORT_FROM_UNTIL, make):
        yield


@contextmanager
def vote_granted_while_supporting() -> Iterator[None]:
    """A follower votes for another candidate while it supports its leader."""

    def make(original: Any) -> Any:
        def refuses(self: Replica[Any], candidate: str, now: float) -> bool:
            return bool(original(self, candidate, now)) and (self.is_leader or now < self._may_vote_from)

        return refuses

    with patched(seams.REPLICA_REJECTS_CANDIDATE, make):
        yield


@contextmanager
def own_unsynced_copy_counted() -> Iterator[None]:
    """The leader counts its own entries for the commit index before they are durable."""

    def make(original: Any) -> Any:
        def match_of(self: Replica[Any], node: str) -> int:
            if node == self.node_id:
                return self.log.last_index
            match: int = original(self, node)
            return match

        return match_of

    with patched(seams.REPLICA_MATCH_INDEX, make):
        yield


@contextmanager
def acknowledged_before_sync() -> Iterator[None]:
    """A follower acknowledges entries before they are durable."""

    def make(original: Any) -> Any:
        def reply(self: Replica[Any], target: str, request: RaftMessage, kind: Any, **fields: int) -> Any:
            response = original(self, target, request, kind, **fields)
            if kind == APPEND_RESPONSE:
                self._ready.messages.append(self._messages_after_sync.pop())
            return response

        return reply

    with patched(seams.REPLICA_REPLY, make):
        yield


@contextmanager
def restarted_replica_votes_at_once() -> Iterator[None]:
    """A replica votes right after its restart, although it may have supported a leader before."""

    def make(original: Any) -> Any:
        def begin(self: Replica[Any], **arguments: Any) -> None:
            original(self, **arguments)
            self._may_vote_from = float("-inf")

        return begin

    with patched(seams.REPLICA_INIT, make):
        yield


@contextmanager
def lease_kept_after_transfer() -> Iterator[None]:
    """A leader keeps its lease after it has sent TimeoutNow."""

    def make(original: Any) -> Any:
        def advance_transfer(self: Replica[Any], state: LeaderState[Any], now: float) -> None:
            given_up, known_until = state.lease_disabled, state.lease_cached_until
            original(self, state, now)
            state.lease_disabled, state.lease_cached_until = given_up, known_until

        return advance_transfer

    with patched(seams.REPLICA_ADVANCE_TRANSFER, make):
        yield


@contextmanager
def following_of_old_epoch_counted() -> Iterator[None]:
    """An acknowledgement from before a gap in the support counts after the gap."""

    def make(_: Any) -> Any:
        def counted_until(self: Support, peer: str, epoch: int) -> float:
            support_from = self._support_from.get(peer)
            return support_from.until if support_from is not None else float("-inf")

        return counted_until

    with patched(seams.SUPPORT_SUPPORT_FROM_UNTIL, make):
        yield


@contextmanager
def epoch_not_renewed() -> Iterator[None]:
    """A follower keeps its support epoch although its support had lapsed."""

    def make(original: Any) -> Any:
        def receive_heartbeat(self: Support, peer: str, heartbeat: Heartbeat, now: float) -> bool:
            support_for = self._support_for_peer(peer)
            if heartbeat.generation == support_for.generation:
                support_for.until = max(support_for.until, now + MOMENT_S)
            is_new_process: bool = original(self, peer, heartbeat, now)
            return is_new_process

        return receive_heartbeat

    with patched(seams.SUPPORT_RECEIVE_HEARTBEAT, make):
        yield


@contextmanager
def conflicting_entries_kept() -> Iterator[None]:
    """A follower keeps an entry that conflicts with the leader's entry at the same index."""

    def make(original: Any) -> Any:
        def take_entry(self: Replica[Any], entry: Entry) -> None:
            if entry.index > self.log.last_index:
                original(self, entry)

        return take_entry

    with patched(seams.REPLICA_ACCEPT_ENTRY, make):
        yield


@contextmanager
def commit_beyond_last_new_entry() -> Iterator[None]:
    """A follower applies the leader's commit index to entries that the leader has not confirmed."""

    def make(original: Any) -> Any:
        def handle_append(self: Replica[Any], source: str, message: RaftMessage, *rest: Any) -> None:
            original(self, source, message, *rest)
            self.commit_index = max(self.commit_index, min(message.commit, self.log.last_index))

        return handle_append

    with patched(seams.REPLICA_HANDLE_APPEND, make):
        yield


@contextmanager
def read_joins_earlier_round() -> Iterator[None]:
    """A read is confirmed by a ReadIndex round that was sent before the read started."""

    def make(original: Any) -> Any:
        def add(self: ReadIndexRounds[Any], read: Any) -> None:
            if self._in_flight:
                self._in_flight.append(read)
            else:
                original(self, read)

        return add

    with patched(seams.READ_INDEX_ROUNDS_ADD, make):
        yield


@contextmanager
def read_without_confirmation() -> Iterator[None]:
    """A leader without a lease answers reads without a ReadIndex round."""

    def make(_: Any) -> Any:
        def advance_reads(self: Replica[Any], state: LeaderState[Any], now: float) -> None:
            if self.has_applied_current_term:
                self._ready.confirmed_reads += state.reads.take_all()

        return advance_reads

    with patched(seams.REPLICA_ADVANCE_READS, make):
        yield


@contextmanager
def read_before_first_commit() -> Iterator[None]:
    """A new leader answers reads before it has committed an entry of its term."""

    def make(_: Any) -> Any:
        return property(lambda self: self.leader_state is not None)

    def may_read(_: Any) -> Any:
        return lambda self, now: self.has_lease(now)

    with patched(seams.REPLICA_HAS_APPLIED_CURRENT_TERM, make), patched(seams.REPLICA_HAS_READ_LEASE, may_read):
        yield


@contextmanager
def quorum_too_small() -> Iterator[None]:
    """The quorum is one less than a majority."""

    def make(_: Any) -> Any:
        return property(lambda self: len(self.voters) // 2)

    with patched(seams.CONFIGURATION_QUORUM, make):
        yield


@contextmanager
def election_restriction_ignored() -> Iterator[None]:
    """A replica votes for candidates whose log is not up to date."""

    def make(_: Any) -> Any:
        return lambda self, message: True

    with patched(seams.REPLICA_IS_UP_TO_DATE, make):
        yield


@contextmanager
def deposed_leader_reports_not_applied() -> Iterator[None]:
    """A leader that steps down reports its uncommitted commands as not applied."""

    def make(original: Any) -> Any:
        def disappoint(self: WriteLoop, replica: Replica[Any], ready: Ready[Any]) -> None:
            ready.rejected_commands += ready.unknown_commands
            ready.unknown_commands.clear()
            original(self, replica, ready)

        return disappoint

    with patched(seams.WRITE_LOOP_FAIL_COMMANDS, make):
        yield


@contextmanager
def staleness_counted_from_receipt() -> Iterator[None]:
    """The staleness bound counts from the receipt of a message, not from its sending."""

    def make(original: Any) -> Any:
        def step(self: Replica[Any], source: str, message: RaftMessage, now: float, _: Any, *rest: Any) -> Any:
            return original(self, source, message, now, now, *rest)

        return step

    with patched(seams.REPLICA_STEP, make):
        yield


@contextmanager
def staleness_bound_before_first_commit() -> Iterator[None]:
    """A new leader provides staleness bounds before it knows the commit index of its predecessors."""

    def make(_: Any) -> Any:
        return lambda self, now: self.has_lease(now)

    with patched(seams.REPLICA_HAS_CURRENT_COMMIT_INDEX, make):
        yield


@contextmanager
def late_answer_ends_support() -> Iterator[None]:
    """A follower that supports its leader adopts a later term from a delayed response."""

    def make(original: Any) -> Any:
        def take_term(self: Replica[Any], source: str, message: RaftMessage, now: float) -> bool:
            if original(self, source, message, now):
                return True
            if message.kind == APPEND_RESPONSE or message.rejected:
                self._become_follower(message.term, None, now)
            return False

        return take_term

    with patched(seams.REPLICA_ADOPT_TERM, make):
        yield


RAFT_BUGS: Sequence[Callable[[], AbstractContextManager[None]]] = (
    vote_not_persisted,
    term_not_persisted,
    lease_not_checked,
    lease_counted_from_receipt,
    lease_without_drift_margin,
    vote_granted_while_supporting,
    acknowledged_before_sync,
    lease_kept_after_transfer,
    conflicting_entries_kept,
    read_without_confirmation,
    query_skips_lease_check,
    read_before_first_commit,
    quorum_too_small,
    election_restriction_ignored,
    deposed_leader_reports_not_applied,
    staleness_counted_from_receipt,
    staleness_bound_before_first_commit,
)

RARE_RAFT_BUGS: Sequence[Callable[[], AbstractContextManager[None]]] = (
    old_term_committed,
    own_unsynced_copy_counted,
    epoch_not_renewed,
    following_of_old_epoch_counted,
    commit_beyond_last_new_entry,
    read_joins_earlier_round,
    late_answer_ends_support,
    restarted_replica_votes_at_once,
)
"""Bugs that dozens of seeds do not detect, because they need a rare sequence of events. Each is detected by a
scenario in tests/unit/node/state/raft/test_scenarios.py."""
