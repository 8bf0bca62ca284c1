"""Counts rare paths of consensus: elections, leases, leadership transfers, log repair."""

from collections.abc import Iterable, Sequence
from typing import Any

from ringhold.node.cluster.replication.leader_transfer import LeaderTransfers
from ringhold.node.cluster.replication.write_loop import WriteLoop
from ringhold.node.state.raft.log import Log
from ringhold.node.state.raft.read_index import ReadIndexRounds
from ringhold.node.state.raft.replica import LeaderState, Replica
from ringhold.node.state.raft.states import Ready, ReplicaRole
from ringhold.node.state.raft.support import Support, SupportFor

from ..world import seams
from ..world.patches import CountPath, Probe, Replace


def count_truncations(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        def truncate(self: Replica[Any], index: int) -> None:
            note("conflicting entries truncated")
            original(self, index)

        return truncate

    return make


def count_expired_leases(note: CountPath) -> Replace:
    """A leader finds that its lease has expired, without having support_for it up."""

    def make(original: Any) -> Any:
        def has_lease(self: Replica[Any], now: float) -> bool:
            answer: bool = original(self, now)
            state = self.leader_state
            had_lease = state is not None and self.__dict__.get("had_lease") is state
            if had_lease and not answer and state is not None and not state.lease_disabled:
                note("lease expired")
            self.__dict__["had_lease"] = state if answer else None
            return answer

        return has_lease

    return make


def count_read_rounds(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        def take_asked(self: ReadIndexRounds[Any]) -> list[Any]:
            request: list[Any] = original(self)
            if request:
                note("ReadIndex round confirmed")
            return request

        return take_asked

    return make


def count_transfers(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        def received(self: Replica[Any], *arguments: Any) -> None:
            original(self, *arguments)
            if self.role is ReplicaRole.CANDIDATE:
                note("leadership transfer")

        return received

    return make


def count_handovers(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        def begin(self: LeaderTransfers, replicas: Iterable[Replica[Any]], now: float) -> Sequence[Any]:
            begun: Sequence[Any] = original(self, replicas, now)
            if begun and not self.refuses_leadership:
                note("leadership returned to the preferred leader")
            if begun and "sync stuck" in self._blockers:
                note("leadership transferred because of a stuck sync")
            return begun

        return begin

    return make


def count_woken_groups(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        def wake(self: Replica[Any], *arguments: Any) -> Ready[Any] | None:
            ready: Ready[Any] | None = original(self, *arguments)
            if ready is not None:
                note("quiesced group woken")
            return ready

        return wake

    return make


def count_refused_votes(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        def refuses(self: Replica[Any], candidate: str, now: float) -> bool:
            refusal: bool = original(self, candidate, now)
            if refusal and not self.is_leader:
                is_held = now < self._may_vote_from
                note("vote refused after a restart" if is_held else "vote refused because of support")
            return refusal

        return refuses

    return make


def count_step_downs(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        def tick(self: Replica[Any], state: LeaderState[Any], now: float) -> None:
            original(self, state, now)
            if not self.is_leader:
                note("check-quorum step-down")

        return tick

    return make


def count_lost_candidacies(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        def become_follower(self: Replica[Any], *arguments: Any) -> None:
            if self.role is ReplicaRole.CANDIDATE:
                note("candidate lost")
            original(self, *arguments)

        return become_follower

    return make


def count_commits(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        def advance_commit(self: Replica[Any], state: LeaderState[Any], now: float) -> None:
            before = self.commit_index
            original(self, state, now)
            if self.commit_index > before and (self.log.term(before + 1) or 0) < self.term:
                note("commit of an earlier term's entry")

        return advance_commit

    return make


def count_log_reads(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        def between(self: Log, first: int, last: int, bytes_max: int) -> Any:
            if first < self._tail_start and first <= last:
                note("follower caught up from storage")
            return original(self, first, last, bytes_max)

        return between

    return make


def count_log_truncations(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        def drop(self: Log, index: int) -> None:
            note("log dropped")
            original(self, index)

        return drop

    return make


def count_deposed_leaders(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        def disappoint(self: WriteLoop, replica: Replica[Any], ready: Ready[Any]) -> None:
            if ready.unknown_commands:
                note("command of a deposed leader")
            original(self, replica, ready)

        return disappoint

    return make


def count_replays(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        def recover(*arguments: Any) -> Any:
            found = original(*arguments)
            if found.log.last_index > found.applied_index:
                note("log replayed")
            return found

        return recover

    return make


def count_lapsed_support(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        def receive_heartbeat(self: Support, peer: str, heartbeat: Any, now: float) -> bool:
            if self._support_for_peer(peer).last_received and now >= self._support_for_peer(peer).until:
                note("support lapsed")
            is_new_process: bool = original(self, peer, heartbeat, now)
            return is_new_process

        return receive_heartbeat

    return make


def count_outlived_support(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        def break_off(self: SupportFor, now: float) -> None:
            if self.until > now:
                note("support outlived its epoch")
            original(self, now)

        return break_off

    return make


RAFT_PROBES: Sequence[Probe] = (
    (seams.REPLICA_TRUNCATE, count_truncations),
    (seams.REPLICA_HANDLE_TIMEOUT_NOW, count_transfers),
    (seams.REPLICA_REJECTS_CANDIDATE, count_refused_votes),
    (seams.REPLICA_BECOME_FOLLOWER, count_lost_candidacies),
    (seams.REPLICA_HAS_LEASE, count_expired_leases),
    (seams.REPLICA_PROBE_MEMBER, count_woken_groups),
    (seams.REPLICA_TICK_LEADER, count_step_downs),
    (seams.REPLICA_ADVANCE_COMMIT, count_commits),
    (seams.READ_INDEX_ROUNDS_TAKE_CONFIRMED, count_read_rounds),
    (seams.LEADER_TRANSFERS_START_DUE_TRANSFERS, count_handovers),
    (seams.LOG_BETWEEN, count_log_reads),
    (seams.LOG_COMPACT, count_log_truncations),
    (seams.WRITE_LOOP_FAIL_COMMANDS, count_deposed_leaders),
    (seams.REPLICAS_LOAD_REPLICA, count_replays),
    (seams.SUPPORT_RECEIVE_HEARTBEAT, count_lapsed_support),
    (seams.SUPPORT_FOR_WITHDRAW, count_outlived_support),
)
