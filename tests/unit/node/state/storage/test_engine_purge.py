"""`Engine.purge` leaves no trace of a dead row in any file, and changes no row."""

import asyncio
import random
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import aclosing, closing
from pathlib import Path

import pytest
from support.file_search import find_secrets, secret

from ringhold.node.state.storage.engine import Engine, PurgeFailed, WriteBatch
from ringhold.node.state.storage.keyspace import history_key
from ringhold.node.state.storage.opening import ENGINES
from ringhold.node.state.storage.sqlite.engine import SqliteEngine

pytestmark = pytest.mark.long

ROWS = 1_500
DEAD = [f"{kind} {number}" for kind in ("key", "value", "large", "range") for number in range(0, ROWS, 25)]
DEAD += ["first key", "last key", "recent"]


def opened(kind: str, path: Path, table_bytes: int = 16 * 1024) -> Engine:
    if kind == "sqlite":
        engine = SqliteEngine(path)
        engine.allow_format(3)
        return engine
    pytest.importorskip("rocksdict")
    from ringhold.node.state.storage.rocksdb.engine import RocksdbEngine
    from ringhold.node.state.storage.rocksdb.options import RocksdbConfig

    return RocksdbEngine(path, RocksdbConfig(table_bytes=table_bytes))  # small ones make a purge take several steps


def text(name: str) -> bytes:
    return secret(name).encode()


async def purge(engine: Engine, after_step: Callable[[], None] = lambda: None) -> None:
    async for _ in engine.purge():
        after_step()


def all_rows(engine: Engine) -> dict[bytes, bytes]:
    return dict(engine.scan(b"", b"\xff", limit=10 * ROWS))


@pytest.fixture(params=ENGINES)
def engine(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Engine]:
    """An engine in which the DEAD rows lie between live ones, at the ends of tables, and in the WAL."""
    rows = {b"a" + text("first key"): b"", b"z" + text("last key"): b""}
    for number in range(ROWS):
        rows[b"k%05d" % number] = text(f"live {number}") * 2
        rows[b"k%05d" % number + text(f"key {number}")] = b"x"
        rows[b"r%05d" % number] = text(f"range {number}")
        rows[b"v%05d" % number] = text(f"value {number}")
        if number % 25 == 0:
            rows[b"l%05d" % number] = bytes(5_000) + text(f"large {number}")
    with closing(opened(request.param, tmp_path)) as first:
        first.write(WriteBatch(dict(rows)))
        asyncio.run(purge(first))  # which sorts the rows into RocksDB's last level, and fills its LOG with keys
    with closing(opened(request.param, tmp_path)) as engine:
        deleted = [key for key in rows if key[:1] in b"alz" or (key[:1] == b"k" and len(key) > 6)]
        engine.write(WriteBatch(dict.fromkeys(deleted), range_deletes=[(b"r", b"s")]))
        engine.write(WriteBatch({key: b"new" for key in rows if key[:1] == b"v"} | {b"recent": text("recent")}))
        engine.write(WriteBatch({b"recent": None}))
        yield engine


async def test_no_file_has_a_dead_row_after_a_purge(engine: Engine, tmp_path: Path) -> None:
    """The search finds each kind of dead row before, and none afterwards, while writes and views go on."""
    before = await asyncio.to_thread(search_copy, tmp_path, DEAD)
    assert {name.split()[0] for name in before} == {name.split()[0] for name in DEAD}
    expected, views = all_rows(engine), [engine.snapshot()]

    def go_on() -> None:
        key = b"k%05d-new" % (len(expected) * 997 % ROWS)
        engine.write(WriteBatch({key: key}))
        expected[key] = key
        views.append(engine.snapshot())
        if len(views) > 3:
            views.pop(0).close()

    await purge(engine, go_on)
    assert all_rows(engine) == expected
    found = await asyncio.to_thread(search_copy, tmp_path, [*DEAD, "live 7"])
    assert list(found) == ["live 7"], found


def search_copy(folder: Path, names: list[str]) -> dict[str, set[str]]:
    """Another process reads the files: closing one here would release SQLite's locks on it."""
    copy = folder.with_name(f"{folder.name}-copy")
    subprocess.run(["cp", "-r", folder, copy], check=True)
    try:
        return find_secrets(copy, names)
    finally:
        shutil.rmtree(copy)


@pytest.mark.exhaustive
async def test_a_purge_waits_for_a_view_that_has_dead_rows(engine: Engine) -> None:
    """The view stays readable, and the purge ends only after it is closed."""
    engine.write(WriteBatch({b"seen": b"old"}))
    view = engine.snapshot()
    engine.write(WriteBatch({b"seen": None}))
    waits = 0
    async for step in engine.purge():
        waits += step.is_waiting
        if waits == 20:
            assert view.get(b"seen") == b"old"
            view.close()
            waits += 1
    assert waits > 20


@pytest.mark.exhaustive
async def test_a_purge_after_an_abandoned_one_begins_anew(engine: Engine, tmp_path: Path) -> None:
    """A row that the first purge has copied, and that is deleted afterwards, is gone after the second."""
    async with aclosing(engine.purge()) as steps:
        async for step in steps:
            if step.share_done:
                break
    engine.write(WriteBatch({b"k00000": None}))
    await purge(engine)
    assert await asyncio.to_thread(search_copy, tmp_path, ["live 0", *DEAD]) == {}


async def test_the_copy_of_a_stopped_purge_is_room_for_the_next(tmp_path: Path) -> None:
    """Otherwise a disk with room for one rewrite would refuse to start again."""
    with closing(opened("sqlite", tmp_path)) as engine:
        engine.write(WriteBatch({b"%05d" % number: bytes(1_000) for number in range(ROWS)}))
        needed = engine.purge_bytes()
        async with aclosing(engine.purge()) as steps:
            while (await anext(steps)).share_done < 0.5:
                pass
        assert engine.purge_bytes() < needed * 2 // 3


@pytest.mark.parametrize("kind", ENGINES)
async def test_a_deleted_history_needs_no_room(kind: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """The engine knows that before the deletion, and then purges on a disk that could not hold a copy."""
    size, rng = 12 * 2**20, random.Random(1)
    history = {history_key(1, revision): rng.randbytes(size // 64) for revision in range(64)}
    with closing(opened(kind, tmp_path, size)) as first:
        first.write(WriteBatch(history | {b"live": b"row"}))
        await purge(first)  # which moves RocksDB's rows into tables
    with closing(opened(kind, tmp_path, size)) as engine:
        assert engine.purge_bytes(size) < size // 2 < engine.purge_bytes()
        engine.write(WriteBatch(dict.fromkeys(history)))
        assert engine.purge_bytes() < size // 2
        usage = shutil.disk_usage(tmp_path)._replace(total=4 * size, free=size * 3 // 4)
        monkeypatch.setattr(shutil, "disk_usage", lambda _: usage)
        await purge(engine)
        assert all_rows(engine) == {b"live": b"row"}


@pytest.mark.exhaustive
async def test_a_purge_fails_on_a_full_disk(engine: Engine, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """The engine keeps its rows, and the next purge succeeds once there is space."""
    expected, usage = all_rows(engine), shutil.disk_usage(tmp_path)
    assert 0 < engine.purge_bytes() < usage.free
    with monkeypatch.context() as patch:
        patch.setattr(shutil, "disk_usage", lambda _: usage._replace(free=1))
        with pytest.raises(PurgeFailed, match="too little space"):
            await purge(engine)
    await purge(engine)
    assert all_rows(engine) == expected
