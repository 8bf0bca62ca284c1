"""The threads of a backup or a restore."""

import pytest

from ringhold.api.backup.workers import SEGMENTS_IN_FLIGHT, SegmentWorkers, pause_work


def test_the_rate_holds_for_all_threads_together(monkeypatch):
    """Each page waits until the bytes of all earlier ones have had their time."""
    workers, waits = SegmentWorkers(1_000), []
    monkeypatch.setattr("ringhold.api.backup.workers.time", type("StoppedClock", (), {"monotonic": lambda: 7.0}))
    monkeypatch.setattr(workers._is_abandoned, "wait", waits.append)
    workers.run(lambda _: workers.pace(500), range(6), lambda: None)
    assert sorted(waits) == [0.5, 1.0, 1.5, 2.0, 2.5, 3.0]


def test_a_failure_ends_the_waiting_threads():
    """Its error is raised, and no further segment is begun."""
    workers, begun = SegmentWorkers(1), []

    def work(segment):
        begun.append(segment)
        if segment == 2:
            raise OSError("full")
        workers.pace(1_000_000)

    with pytest.raises(OSError, match="full"):
        workers.run(work, range(100), lambda: None)
    assert sorted(begun) == list(range(SEGMENTS_IN_FLIGHT))


def test_ctrl_c_ends_the_wait_for_a_failing_store():
    """The request is not made again."""
    repeated = []

    def work(segment):
        pause_work(30)
        repeated.append(segment)

    def interrupt():
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        SegmentWorkers(None).run(work, range(2), interrupt)
    assert repeated == []
