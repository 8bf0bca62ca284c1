"""Log time, the staleness bound of the applied rows, and the limits of the log."""

from support.raft_replica import entry, log_of

from ringhold.node.state.raft.states import PENDING_BOUNDS_MAX, LogBounds, LogClock, StalenessBound


def test_log_time_advances_only_under_a_leader() -> None:
    """A follower adopts the newest log time of its log. A leader continues from there with its own clock."""
    clock = LogClock(5)
    clock.observe(7_000)
    assert clock.at(50.0) == 7_000
    clock.start(100.0)
    assert clock.at(102.0) == 9_000
    clock.observe(9_000)
    assert clock.at(103.0) == 10_000, "the leader's own entries do not advance its clock"
    clock.stop(104.0)
    assert clock.at(200.0) == 11_000
    clock.observe(12_000)
    assert clock.at(200.0) == 12_000


def test_a_former_leader_continues_from_the_log() -> None:
    """Its successor did not know for how long it had been idle. Adding that time later would be a jump."""
    clock = LogClock(1_000)
    clock.start(0.0)
    clock.stop(3_600.0)
    clock.observe(2_000)
    clock.start(3_601.0)
    assert clock.at(3_602.0) == 3_000


def test_the_log_time_is_never_0() -> None:
    """0 means that an anchor is not set."""
    assert LogClock(0).at(0.0) == 1


def test_rows_are_as_old_as_the_newest_applied_commit_index() -> None:
    """A stale read must not claim to include an entry that is committed, but not applied."""
    bound = StalenessBound()
    assert bound.as_of(9) is None
    bound.record(5, 10.0, applied_index=0)
    assert bound.as_of(4) is None
    assert bound.as_of(5) == 10.0
    bound.record(5, 11.0, applied_index=0)
    bound.record(7, 12.0, applied_index=0)
    bound.record(8, 13.0, applied_index=0)
    assert bound.as_of(6) == 11.0
    assert bound.as_of(7) == 12.0
    bound.record(7, 9.0, applied_index=0)
    assert bound.as_of(7) == 12.0, "a late message does not make the rows older"
    assert bound.as_of(8) == 13.0


def test_the_number_of_pending_bounds_is_limited() -> None:
    """P8: the oldest ones remain, because they take effect first."""
    bound = StalenessBound()
    for index in range(1, 2 * PENDING_BOUNDS_MAX):
        bound.record(index, float(index), applied_index=0)
    assert len(bound.pending) == PENDING_BOUNDS_MAX
    assert bound.as_of(1) == 1.0


def test_a_compacted_log_is_within_its_limits() -> None:
    """Only the entries that remain count, in number and in bytes."""
    log = log_of([1] * 10)
    size = len(entry(1, 1).encoded)
    for bounds in (LogBounds(9, 100 * size), LogBounds(100, 9 * size)):
        assert bounds.are_exceeded_by(log)
    log.compact(2)
    for bounds in (LogBounds(9, 100 * size), LogBounds(100, 9 * size)):
        assert not bounds.are_exceeded_by(log)


def test_a_small_steady_lag_gives_a_recent_bound_to_the_first_reader() -> None:
    """Otherwise `health` would take a follower that applies half a second late for one that is a minute behind."""
    bound = StalenessBound()
    for commit in range(1, 6001):
        bound.record(commit, commit / 100, applied_index=commit - 50)
    assert 59 <= bound.as_of(5950) <= 59.5
