"""The threads that warm rows: they overlap, take turns, and keep nobody waiting for ever."""

import asyncio
import threading
from contextlib import closing

import pytest

from ringhold.node.state.storage import prefetch_threads
from ringhold.node.state.storage.engine import EngineFailed, WriteBatch
from ringhold.node.state.storage.opening import ENGINES, open_engine
from ringhold.node.state.storage.prefetch_threads import THREADS, PrefetchThreads
from ringhold.node.state.storage.sqlite.connections import SqliteReader
from ringhold.node.state.storage.sqlite.engine import SqliteEngine

KEYS = [b"%d" % number for number in range(4 * THREADS)]


def without_end(key, _):
    return [key]


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    monkeypatch.setattr(prefetch_threads, "STALL_S_MAX", 30)


async def test_reads_overlap():
    """No read ends before all threads are in one."""
    barrier, arrivals = threading.Barrier(THREADS, timeout=20), []
    with closing(PrefetchThreads(lambda _: arrivals.append(barrier.wait()))) as threads:
        await threads.prefetch(KEYS, None, 1)
    assert len(arrivals) == len(KEYS)


@pytest.mark.parametrize("kind", ENGINES)
async def test_a_short_job_passes_a_long_one(tmp_path, kind):
    """The engine then closes in the middle of the long one, and can be opened again."""
    with closing(open_engine(kind, tmp_path)) as engine:
        long = asyncio.create_task(engine.prefetch(KEYS, without_end))
        await asyncio.sleep(0)
        await engine.prefetch([b"k"])
        assert not long.done()
    long.cancel()
    with pytest.raises(EngineFailed):
        await engine.prefetch([b"k"])
    open_engine(kind, tmp_path).close()


async def test_nobody_waits_for_a_hung_disk(monkeypatch):
    """The keys of a caller who has left are dropped."""
    monkeypatch.setattr(prefetch_threads, "STALL_S_MAX", 0.01)
    has_recovered, ended = threading.Event(), []
    with closing(PrefetchThreads(lambda _: ended.append(has_recovered.wait(20)))) as threads:
        await threads.prefetch(KEYS, None, 1)
        assert not ended
        has_recovered.set()
    assert len(ended) <= THREADS


async def test_the_failure_of_a_thread_is_that_of_the_engine(tmp_path, monkeypatch):
    """The next read raises it."""
    with closing(SqliteEngine(tmp_path)) as engine:
        with monkeypatch.context() as patch:
            patch.setattr(SqliteReader, "get", lambda reader, _: reader.rows("SELECT * FROM lost"))
            await engine.prefetch(KEYS)
        with pytest.raises(EngineFailed, match="lost"):
            engine.get(b"k")


async def test_the_wal_restarts_between_overlapping_reads(tmp_path, monkeypatch):
    """Otherwise it would grow for as long as the data is cold."""

    def slow_get(reader, _):
        reader.begin()
        threading.Event().wait(0.005)
        reader.end()

    monkeypatch.setattr(SqliteReader, "get", slow_get)
    with closing(SqliteEngine(tmp_path)) as engine:
        long = asyncio.create_task(engine.prefetch(KEYS, without_end))
        for key in KEYS[:3]:
            await engine.prefetch(KEYS)
            engine.write(WriteBatch({key: b"v"}))
            assert engine._file.log.restart_now()
        long.cancel()
