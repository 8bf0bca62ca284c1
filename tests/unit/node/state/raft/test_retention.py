"""How much of a long log a replica keeps for members that are behind."""

from dataclasses import replace

from support.raft_replica import harness

from ringhold.node.state.raft.messages import APPEND, APPEND_RESPONSE
from ringhold.node.state.raft.progress import GAIN_TIMEOUT_S
from ringhold.node.state.raft.replica import SNAPSHOT_TIMEOUT_S
from ringhold.node.state.raft.retention import LogRoom, Retention
from ringhold.node.state.raft.states import LogBounds

SMALL = LogBounds.fixed(entries_max=8, bytes_max=150)
SMALL_LEFT = 7
"""Entries that remain after the limit was exceeded."""

AMPLE = LogRoom(1 << 30, 1 << 30)
COPY_IS_CHEAPER = LogRoom(0, 1 << 30)
FULL_DISK = LogRoom(0, 0)


class Leader:
    """A leader with 31 entries. n2 has all of them, and n3 has not responded."""

    def __init__(self, bounds: LogBounds = SMALL) -> None:
        self.node, self._retention = harness(bounds=bounds), Retention()
        self.replica, self.log = self.node.replica, self.node.replica.log
        self.node.become_leader()
        self.write(30)

    def write(self, count: int, after_s: float = 0.0) -> None:
        self.node.now += after_s
        self.node.receive_heartbeat("n2")
        for _ in range(count):
            self.replica.propose(b"x", "x")
            self.node.persist_and_apply()
            self.node.step("n2", APPEND_RESPONSE, index=self.log.last_index, support_epoch=1)
        self.node.pass_time(0.0)

    def acknowledge(self, index: int, *, needs_snapshot: bool = False) -> None:
        self.node.step("n3", APPEND_RESPONSE, index=index, support_epoch=1, needs_snapshot=needs_snapshot)

    def first_index(self, room: LogRoom) -> int:
        self.replica.limit_log(self._retention, room, self.node.now)
        return self.log.first_index

    def is_cut(self, room: LogRoom) -> bool:
        return self.first_index(room) == self.log.last_index - SMALL_LEFT


def test_the_log_for_an_absent_member_is_kept_within_its_room() -> None:
    """Once the member is beyond the log, the rest is of no use to it."""
    leader = Leader()
    assert leader.first_index(AMPLE) == 0
    leader.acknowledge(3)
    leader.replica.session_changed("n3", leader.node.now)
    assert leader.first_index(AMPLE) == 3
    assert leader.first_index(AMPLE._replace(for_absence=leader.log.size_bytes)) == 3
    assert leader.first_index(AMPLE._replace(for_absence=leader.log.size_bytes - 1)) > 3
    assert leader.is_cut(AMPLE)


def test_a_member_that_needs_a_snapshot_gets_only_the_recent_entries() -> None:
    """The replicated index tells the followers to keep no more."""
    leader = Leader(replace(SMALL, recent_s=30))
    leader.acknowledge(0, needs_snapshot=True)
    kept_after = []
    for _ in range(5):
        kept_after.append(leader.first_index(AMPLE))
        leader.write(5, after_s=10)
    assert kept_after == [0, 0, 0, 31, 36]
    assert leader.replica.replicated_index == 36


def test_entries_after_a_pending_snapshot_are_kept_as_far_as_the_disk_allows() -> None:
    leader = Leader()
    leader.acknowledge(1, needs_snapshot=True)
    for _ in range(5):
        leader.replica.record_snapshot_progress("n3", 5, leader.node.now)
        leader.write(5, after_s=SNAPSHOT_TIMEOUT_S - 1)
        assert leader.first_index(COPY_IS_CHEAPER) == 5
    assert leader.first_index(FULL_DISK) > 5
    assert leader.log.size_bytes <= SMALL.bytes_max


def test_a_snapshot_without_progress_does_not_hold_back_compaction() -> None:
    leader = Leader()
    leader.acknowledge(1, needs_snapshot=True)
    leader.replica.record_snapshot_progress("n3", 5, leader.node.now)
    leader.write(1, after_s=SNAPSHOT_TIMEOUT_S)
    assert leader.is_cut(AMPLE)


def test_the_log_is_not_cut_under_a_member_while_it_gains() -> None:
    """However long that takes, and also across a broken session."""
    leader = Leader(replace(SMALL, recent_s=5))
    leader.acknowledge(1, needs_snapshot=True)
    assert leader.first_index(COPY_IS_CHEAPER) == 0
    for index in range(2, 12, 2):
        leader.write(1, after_s=GAIN_TIMEOUT_S - 1)
        leader.acknowledge(index)
        assert leader.first_index(COPY_IS_CHEAPER) == index
    leader.replica.session_changed("n3", leader.node.now)
    assert leader.first_index(COPY_IS_CHEAPER) == 10
    leader.acknowledge(11)
    assert leader.first_index(COPY_IS_CHEAPER) == 11
    leader.write(2, after_s=GAIN_TIMEOUT_S)
    leader.acknowledge(12)
    assert leader.is_cut(COPY_IS_CHEAPER), "it falls behind"


def test_a_follower_keeps_the_log_while_the_slowest_member_gains() -> None:
    """It may lead next."""
    follower, retention = harness([1] * 30, applied=30, bounds=SMALL), Retention()
    for replicated, room, first in ((1, AMPLE, 0), (5, COPY_IS_CHEAPER, 5), (5, COPY_IS_CHEAPER, 30 - SMALL_LEFT)):
        follower.now += GAIN_TIMEOUT_S
        follower.step("n2", APPEND, term=1, index=30, log_term=1, commit=30, replicated_index=replicated)
        follower.replica.limit_log(retention, room, follower.now)
        assert follower.replica.log.first_index == first


def test_unapplied_entries_are_not_compacted() -> None:
    """An unhealthy replica needs the entries after its rows, because a snapshot may be as old as these."""
    follower = harness([1] * 30, applied=3, is_healthy=False, bounds=SMALL)
    follower.step("n2", APPEND, term=1, index=30, log_term=1, commit=30, replicated_index=30)
    follower.replica.limit_log(Retention(), FULL_DISK, follower.now)
    assert follower.replica.compactable_index() == follower.replica.log.first_index == 3
