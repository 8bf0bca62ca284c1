"""The conformance suite: every engine fulfils the interface in node/state/storage/engine.py."""

import asyncio
from collections.abc import Callable, Iterator
from itertools import product
from pathlib import Path
from random import Random

import pytest
from support.memory_engine import ColdDisk, MemoryEngine

from ringhold.node.state.storage.cache import CachedEngine
from ringhold.node.state.storage.directory_lock import DataDirectoryError
from ringhold.node.state.storage.engine import Engine, EngineFailed, ViewClosed, WriteBatch
from ringhold.node.state.storage.opening import ENGINES, open_engine
from ringhold.node.state.storage.prefetch_threads import THREADS
from ringhold.node.state.storage.sequenced import SequencedEngine
from ringhold.node.state.storage.synced_position import EnginePosition, PositionFile, write_position_file

CACHED = "cached sqlite"
SEQUENCED = {"sequenced sqlite": "sqlite", "sequenced rocksdb": "rocksdb"}
"""As nodes use them: with sequence numbers, a file with the synced position, and a cache."""

REOPENED = {f"reopened {kind}": kind for kind in ENGINES}
"""Without rows, but with the files of earlier starts: libraries treat an existing store differently from a new one."""


class Bench:
    """An engine under test, and the function that opens it again."""

    def __init__(self, kind: str, path: Path) -> None:
        self.kind = kind
        self.path = path
        self.engine: Engine = MemoryEngine() if kind == "memory" else opened(kind, path)

    def reopen(self) -> Engine:
        self.engine.close()
        if isinstance(self.engine, MemoryEngine):
            self.engine = self.engine.crash(Random(0))
        else:
            self.engine = opened(self.kind, self.path)
        return self.engine

    def open_copy(self, path: Path) -> Engine:
        return self.engine.checkpoints[path] if isinstance(self.engine, MemoryEngine) else opened(self.kind, path)


def opened(kind: str, path: Path) -> Engine:
    if kind == CACHED:
        return CachedEngine(open_engine("sqlite", path))
    return sequenced(kind, path) if kind in SEQUENCED else open_engine(kind, path)


def sequenced(kind: str, path: Path) -> Engine:
    position_file = path.with_name(f"{path.name}.position")
    if not position_file.exists():
        path.parent.mkdir(parents=True, exist_ok=True)
        write_position_file(position_file, EnginePosition(1, 0))
    return CachedEngine(SequencedEngine(open_engine(SEQUENCED[kind], path), PositionFile(position_file)))


@pytest.fixture(params=["memory", CACHED, *SEQUENCED, *ENGINES, *REOPENED])
def bench(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Bench]:
    made = Bench(REOPENED.get(request.param, request.param), tmp_path / "engine")
    if request.param in REOPENED:
        keys = [b"a", b"bb", b"k", b"101", b"\xff"]
        for value in (b"of an earlier start", None):
            made.engine.write(WriteBatch(dict.fromkeys(keys, value)))
            made.reopen()
    yield made
    made.engine.close()


@pytest.fixture
def engine(bench: Bench) -> Engine:
    return bench.engine


def batch_of(*puts: tuple[bytes, bytes], deletes: tuple[bytes, ...] = ()) -> WriteBatch:
    batch = WriteBatch(dict(puts))
    for key in deletes:
        batch.delete(key)
    return batch


def test_reads_see_earlier_writes(engine: Engine) -> None:
    """This includes changes and deletions of rows."""
    assert engine.get(b"k") is None
    engine.write(batch_of((b"k", b"1")))
    assert engine.get(b"k") == b"1"
    engine.write(batch_of((b"k", b"2")))
    assert engine.get(b"k") == b"2"
    engine.write(batch_of(deletes=(b"k", b"absent")))
    assert engine.get(b"k") is None


def test_rows_can_contain_any_bytes(engine: Engine) -> None:
    """This includes empty values, zero bytes, 0xFF, long keys, and values of a megabyte."""
    rows = [(b"\0", b""), (b"\0\0", b"\0"), (b"a:_idx:", b":"), (b"\xff" * 4096, bytes(1 << 20)), (b"k", b"\xff")]
    engine.write(batch_of(*rows))
    assert engine.get_many([key for key, _ in rows]) == [value for _, value in rows]
    assert engine.scan(b"", b"\xff" * 5000, limit=10) == sorted(rows)


def test_get_many_keeps_the_order_of_keys(engine: Engine) -> None:
    """Missing keys return None. Any number of keys is allowed, including duplicates."""
    engine.write(batch_of(*((b"%03d" % number, b"v%d" % number) for number in range(0, 300, 2))))
    keys = [b"%03d" % number for number in [*range(299, -1, -1), 4, 4]]
    expected = [b"v%d" % int(key) if int(key) % 2 == 0 else None for key in keys]
    assert engine.get_many(keys) == expected
    assert engine.get_many([]) == []


def test_scan(engine: Engine) -> None:
    """Returns at most `limit` rows with start <= key < end in ascending order."""
    for start, end, limit, found in (
        (b"b", b"d", 9, [b"b", b"c"]),
        (b"a", b"e", 2, [b"a", b"b"]),
        (b"bb", b"cc", 9, [b"c"]),
        (b"", b"\xff", 9, [b"a", b"b", b"c", b"d"]),
        (b"c", b"c", 9, []),
        (b"d", b"a", 9, []),
        (b"a", b"e", 0, []),
    ):
        engine.write(batch_of(*((key, key * 2) for key in (b"d", b"a", b"c", b"b"))))
        assert engine.scan(start, end, limit=limit) == [(key, key * 2) for key in found]


def test_reverse_scan(engine: Engine) -> None:
    """Returns the rows of the same range, last one first."""
    for start, end, limit, found in (
        (b"b", b"d", 9, [b"c", b"b"]),
        (b"a", b"e", 2, [b"d", b"c"]),
        (b"bb", b"cc", 9, [b"c"]),
        (b"d", b"a", 9, []),
        (b"a", b"e", 0, []),
    ):
        engine.write(batch_of(*((key, b"") for key in (b"d", b"a", b"c", b"b"))))
        assert engine.scan(start, end, limit=limit, reverse=True) == [(key, b"") for key in found]


def test_scan_ends_at_a_size(engine: Engine) -> None:
    """It ends with the row with which the values reach `bytes_max`, in both directions and in a view."""
    rows = [(key, key * 1_000) for key in (b"a", b"b", b"c", b"d")]
    engine.write(batch_of(*rows))
    view = engine.snapshot()
    for reader, (bytes_max, count) in product((engine, view), ((1, 1), (2_000, 2), (2_001, 3), (9_000, 3))):
        assert reader.scan(b"a", b"e", limit=3, bytes_max=bytes_max) == rows[:count]
        assert reader.scan(b"a", b"e", limit=3, bytes_max=bytes_max, reverse=True) == rows[::-1][:count]
    view.close()


def test_large_batch_is_atomic(engine: Engine) -> None:
    """A view sees all or none of thousands of puts and deletes."""
    engine.write(batch_of(*((b"old%05d" % number, b"") for number in range(2_000))))
    before = engine.snapshot()
    batch = WriteBatch()
    for number in range(2_000):
        batch.delete(b"old%05d" % number)
        batch.put(b"new%05d" % number, b"x")
    engine.write(batch)
    assert len(before.scan(b"old", b"ole", limit=5_000)) == 2_000
    assert before.scan(b"new", b"nex", limit=1) == []
    before.close()
    assert engine.scan(b"old", b"ole", limit=1) == []
    assert len(engine.scan(b"new", b"nex", limit=5_000)) == 2_000


def test_range_delete(engine: Engine) -> None:
    """The end is excluded. Rows that the same batch puts remain. Views still see the deleted rows."""
    rows = [(b"%03d" % number, b"old") for number in range(300)]
    engine.write(batch_of(*rows))
    assert engine.get(b"100") == b"old"
    before = engine.snapshot()
    batch = batch_of((b"150", b"new"))
    batch.delete_range(b"100", b"200")
    batch.delete_range(b"250", b"250")
    batch.delete_range(b"299", b"000")
    engine.write(batch)
    assert before.scan(b"", b"z", limit=1_000) == rows
    before.close()
    assert engine.get_many([b"099", b"100", b"199", b"200"]) == [b"old", None, None, b"old"]
    assert engine.get(b"100") is None
    assert engine.scan(b"", b"z", limit=1_000) == [*rows[:100], (b"150", b"new"), *rows[200:]]
    everything = WriteBatch()
    everything.delete_range(b"", b"\xff")
    engine.write(everything)
    assert engine.scan(b"", b"z", limit=1_000) == []


def test_view_is_immutable(engine: Engine) -> None:
    """All read methods return the state at its creation. Several views can be open."""
    engine.write(batch_of((b"a", b"1"), (b"b", b"1")))
    first = engine.snapshot()
    engine.write(batch_of((b"a", b"2"), (b"c", b"2"), deletes=(b"b",)))
    second = engine.snapshot()
    engine.write(batch_of((b"a", b"3")))
    assert first.get_many([b"a", b"b", b"c"]) == [b"1", b"1", None]
    assert first.get(b"c") is None
    assert first.scan(b"", b"z", limit=9, reverse=True) == [(b"b", b"1"), (b"a", b"1")]
    assert second.scan(b"", b"z", limit=9) == [(b"a", b"2"), (b"c", b"2")]
    assert engine.get(b"a") == b"3"
    first.close()
    second.close()
    second.close()


@pytest.mark.parametrize("reads_before", [0, 1, 4, 5])
def test_a_view_keeps_its_rows_however_it_was_read_before_a_write(engine: Engine, reads_before: int) -> None:
    """Engines set a view up only as far as its reads need it, and must do the rest before they write."""
    engine.write(batch_of((b"a", b"1"), (b"b", b"1")))
    reads = [
        (lambda view: view.get(b"a"), b"1"),
        (lambda view: view.scan_keys([(b"a", b"z")], limit=9), [[b"a", b"b"]]),
        (lambda view: view.scan(b"a", b"z", limit=1, reverse=True), [(b"b", b"1")]),
    ]
    views = [engine.snapshot() for _ in reads]
    for view, (read, expected) in zip(views, reads, strict=True):
        assert [read(view) for _ in range(reads_before)] == [expected] * reads_before
    engine.write(batch_of((b"a", b"2"), (b"c", b"2"), deletes=(b"b",)))
    for view in views:
        assert [read(view) for read, _ in reads] == [expected for _, expected in reads]
        view.close()


def test_only_views_of_one_state_share_their_rows(engine: Engine) -> None:
    """Closing one leaves the other as it is, and a view that is opened after a write sees that write."""
    views = []
    for value in (b"1", b"2"):
        engine.write(batch_of((b"a", value)))
        closed, kept = engine.snapshot(), engine.snapshot()
        assert [view.get(b"a") for _ in range(9) for view in (closed, kept)] == [value] * 18
        closed.close()
        views.append(kept)
    engine.write(batch_of((b"a", b"3")))
    assert [view.get(b"a") for view in views] == [b"1", b"2"]
    for view in views:
        view.close()


@pytest.mark.parametrize("is_sparse", [False, True])
def test_scan_keys(engine: Engine, is_sparse: bool) -> None:
    """Returns the keys of one scan per range: empty, overlapping and in any order, as of the view."""
    engine.write(batch_of(*((key, key * 2) for key in (b"d", b"a", b"c", b"b", b"\x01z", b"\x02"))))
    view = engine.snapshot()
    engine.write(batch_of((b"bb", b""), deletes=(b"c",)))
    ranges = [(b"c", b"e"), (b"a", b"d"), (b"x", b"z"), (b"d", b"a"), (b"", b"\xff"), (b"b", b"b"), (b"a", b"d")]
    ranges += [(b"x", b"y")] * 50 if is_sparse else ranges * 4  # SQLite reads many ranges in one of two ways
    for limit, reverse in product((0, 1, 2, 9, 99), (False, True)):
        scans = [view.scan(start, end, limit=limit, reverse=reverse) for start, end in ranges]
        assert scans[1] == [(key, key * 2) for key in ([b"c", b"b", b"a"] if reverse else [b"a", b"b", b"c"])][:limit]
        assert view.scan_keys(ranges, limit=limit, reverse=reverse) == [[key for key, _ in rows] for rows in scans]
        assert view.scan_keys([], limit=limit, reverse=reverse) == []
    view.close()


def test_view_returns_none_for_missing_keys(engine: Engine) -> None:
    """It never returns the value of the next key or of a key with the same prefix."""
    engine.write(batch_of((b"b", b"1"), (b"b\0", b"2")))
    view = engine.snapshot()
    assert view.get_many([b"b\0", b"a", b"b", b"c", b"b\0\0", b"b"]) == [b"2", None, b"1", None, None, b"1"]
    assert (view.get(b""), view.get(b"b")) == (None, b"1")
    view.close()


def test_closed_view(engine: Engine) -> None:
    """Reads raise ViewClosed, and the engine stays usable."""
    view = engine.snapshot()
    view.close()
    for read in (lambda: view.get(b"a"), lambda: view.scan_keys([(b"", b"z")], limit=1)):
        with pytest.raises(ViewClosed):
            read()
    assert engine.get(b"a") is None


async def test_rows_survive_closing(bench: Bench) -> None:
    """`close` syncs all batches."""
    bench.engine.write(batch_of((b"a", b"1")))
    await bench.engine.sync()
    bench.engine.write(batch_of((b"b", b"2")))
    assert bench.reopen().scan(b"", b"z", limit=9) == [(b"a", b"1"), (b"b", b"2")]


async def test_maintenance_changes_no_row(engine: Engine) -> None:
    """It comes to an end, and views keep their rows."""
    rows = [(b"%03d" % number, bytes(10_000)) for number in range(300)]
    engine.write(batch_of(*rows))
    view = engine.snapshot()
    engine.write(batch_of(deletes=tuple(key for key, _ in rows[10:])))
    while await engine.maintain():
        pass
    assert engine.scan(b"", b"z", limit=1_000) == rows[:10]
    assert view.scan(b"", b"z", limit=1_000) == rows
    view.close()


async def test_stats_count_batches(engine: Engine) -> None:
    """A batch counts as written, and after the next sync as synced. Empty batches do not count."""
    engine.write(batch_of((b"a", b"1")))
    engine.write(batch_of((b"b", b"1")))
    engine.write(WriteBatch())
    before = engine.stats()
    await engine.sync()
    after = engine.stats()
    assert (before.batches_written, before.batches_synced) == (2, 0)
    assert (after.batches_written, after.batches_synced) == (2, 2)
    assert after.disk_bytes > 0


async def test_concurrent_syncs_and_writes(engine: Engine) -> None:
    """Each sync covers all earlier writes."""
    async with asyncio.TaskGroup() as tasks:
        for number in range(50):
            engine.write(batch_of((b"k", b"%d" % number)))
            tasks.create_task(engine.sync())
            await asyncio.sleep(0)
    assert engine.stats().batches_synced == 50


def test_a_sync_that_is_waited_for(engine: Engine) -> None:
    """It covers all earlier writes."""
    if isinstance(engine, MemoryEngine):
        engine.ends_sync_within = lambda wait_s: True
    for count in (1, 2):
        engine.write(batch_of((b"k", b"v")))
        assert engine.try_sync(600)
        assert engine.stats().batches_synced == count


async def test_checkpoint_is_independent(bench: Bench, tmp_path: Path) -> None:
    """It can be opened and has the rows of its moment. Later writes to one engine do not affect the other."""
    bench.engine.write(batch_of(*((b"%04d" % number, bytes(100)) for number in range(1_000))))
    await bench.engine.checkpoint(tmp_path / "copies" / "first")
    bench.engine.write(batch_of((b"later", b"")))
    copy = bench.open_copy(tmp_path / "copies" / "first")
    copy.write(batch_of((b"other", b"")))
    assert len(copy.scan(b"", b"\xff", limit=2_000)) == 1_001
    assert copy.get(b"later") is None
    assert bench.engine.get(b"other") is None
    copy.close()


async def test_checkpoint_requires_a_new_folder(engine: Engine, tmp_path: Path) -> None:
    """An existing folder is rejected, and the engine stays usable."""
    await engine.checkpoint(tmp_path / "copy")
    with pytest.raises(FileExistsError):
        await engine.checkpoint(tmp_path / "copy")
    engine.write(batch_of((b"a", b"")))


CALLS: list[Callable[[Engine], object]] = [
    lambda engine: engine.get(b"a"),
    lambda engine: engine.get_many([b"a"]),
    lambda engine: engine.scan(b"", b"z", limit=1),
    lambda engine: engine.write(batch_of((b"a", b""))),
    lambda engine: engine.snapshot(),
    lambda engine: engine.try_sync(600),
]


async def test_closed_engine(engine: Engine) -> None:
    """Every call except `close` raises EngineFailed."""
    view = engine.snapshot()
    engine.close()
    for call in CALLS:
        with pytest.raises(EngineFailed, match="closed"):
            call(engine)
    for wait in (engine.sync, engine.maintain):
        with pytest.raises(EngineFailed, match="closed"):
            await wait()
    with pytest.raises((EngineFailed, ViewClosed)):
        view.get(b"a")
    view.close()
    engine.close()


@pytest.mark.parametrize("kind", ENGINES)
def test_engine_locks_its_folder(kind: str, tmp_path: Path) -> None:
    """`close` and a failed opening release the lock."""
    first = open_engine(kind, tmp_path / "engine")
    for _ in range(2):
        with pytest.raises(DataDirectoryError, match="in use by process"):
            open_engine(kind, tmp_path / "engine")
    first.close()
    open_engine(kind, tmp_path / "engine").close()


async def test_warming_reads_each_key_and_those_that_follow(engine: Engine) -> None:
    """Also keys without a row. It changes nothing, and ends early at its limit of bytes."""
    if isinstance(engine, MemoryEngine):
        engine.disk = ColdDisk(read_s=0, cached_keys=1, block=lambda _: None)
    rows = {b"%03d" % number: b"next of %03d" % number for number in range(100)}
    engine.write(WriteBatch(dict(rows)))
    seen: dict[bytes, bytes | None] = {}

    def further(key: bytes, value: bytes | None) -> list[bytes]:
        seen[key] = value
        return [value] if value else []

    await engine.prefetch([])
    await engine.prefetch(list(rows), further)
    assert seen == rows | dict.fromkeys(rows.values())
    seen.clear()
    await engine.prefetch(list(rows), further, bytes_max=1)
    assert 0 < len(seen) <= THREADS
    assert dict(engine.scan(b"", b"z", limit=999)) == rows
