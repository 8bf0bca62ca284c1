"""The thread of syncs, with a disk that hangs or fails."""

import threading
from contextlib import closing

import pytest

from ringhold.node.state.storage.engine import EngineFailed, EngineFull
from ringhold.node.state.storage.failure import StickyFailure
from ringhold.node.state.storage.sync_thread import SyncThread


async def test_a_hanging_sync_does_not_hold_its_caller() -> None:
    """The wait ends without a result, the sync continues, and `sync` needs no second one."""
    released, flushes = threading.Event(), []
    with closing(SyncThread(lambda: flushes.append(released.wait()), StickyFailure())) as syncs:
        syncs.written = 1
        try:
            assert not syncs.try_sync(0.001)
            assert syncs.synced == 0
        finally:
            released.set()
        await syncs.sync()
        assert (syncs.synced, len(flushes)) == (1, 1)


@pytest.mark.parametrize("wait_s", [0, 600])
async def test_a_failed_sync_is_not_repeated(wait_s: float) -> None:
    """Its failure reaches the caller, whether that has waited for it or not."""
    failures = [EngineFull("no space")]

    def flush() -> None:
        if failures:
            raise failures.pop()

    with closing(SyncThread(flush, StickyFailure())) as syncs:
        syncs.written = 1
        with pytest.raises(EngineFull):
            syncs.try_sync(wait_s) or await syncs.sync()
        with pytest.raises(EngineFull):
            syncs.try_sync(600)
        assert syncs.synced == 0


async def test_a_bug_in_the_thread_fails_the_engine(monkeypatch: pytest.MonkeyPatch) -> None:
    """No caller waits forever, also not one behind the request that meets the bug, and the bug is reported."""
    released, reported = threading.Event(), []
    monkeypatch.setattr(threading, "excepthook", lambda raised: reported.append(raised.exc_type))
    with closing(SyncThread(lambda: released.wait() / 0, StickyFailure())) as syncs:
        syncs.written = 1
        syncs.try_sync(0)
        released.set()
        with pytest.raises(EngineFailed):
            await syncs.sync()
    assert reported == [ZeroDivisionError]
