"""When the event loop waits for a sync."""

from support.memory_engine import MemoryEngine

from ringhold.node.cluster.replication.sync_wait import CREDIT_MAX, MISS_COST, PAUSE_S, SyncWait

WAIT_S = 0.002


def count_waits(policy: SyncWait, pattern: str, now: float) -> int:
    """How many of the syncs are waited for. In `pattern`, + is a fast one and - a slow one."""
    engine, waits = MemoryEngine(), []
    for speed in pattern:
        engine.ends_sync_within = lambda wait_s, speed=speed: waits.append(wait_s) or speed == "+"
        before = len(waits)
        assert policy.try_sync(engine, now) == (speed == "+" and len(waits) > before)
    assert set(waits) <= {WAIT_S}
    return len(waits)


def test_a_few_slow_syncs_do_not_end_the_waiting() -> None:
    """One in three may be slow."""
    assert count_waits(SyncWait(WAIT_S), "++-" * 100, now=0) == 300


def test_a_slow_disk_is_tried_once_in_a_pause() -> None:
    """And the waiting resumes when the disk is fast again."""
    policy = SyncWait(WAIT_S)
    assert count_waits(policy, "+" * 100 + "-" * 100, now=0) == 100 + CREDIT_MAX // MISS_COST
    assert count_waits(policy, "-" * 100, now=PAUSE_S) == 1
    assert count_waits(policy, "+" * 100, now=1.5 * PAUSE_S) == 0
    assert count_waits(policy, "+" * 100, now=2 * PAUSE_S) == 100


def test_waiting_can_be_turned_off() -> None:
    """With a limit of 0, the engine is not asked."""
    assert count_waits(SyncWait(0), "+++", now=1e9) == 0
