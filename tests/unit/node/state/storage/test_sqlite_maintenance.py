"""The SQLite engine: large values, the conversion and rewrite of older files, and the return of space."""

import asyncio
import os
import shutil
import sqlite3
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from random import Random

import pytest
from support.devices import leave_free, small_disk
from support.engine_writer import (
    ExpectedRows,
    all_rows,
    batch_number,
    create_format_2_file,
    finish_maintenance,
)
from support.releases import RELEASE_0_1

from ringhold.node.state.storage.engine import EngineDamaged, EngineFailed, WriteBatch
from ringhold.node.state.storage.sqlite.engine import SqliteEngine
from ringhold.node.state.storage.sqlite.settings import KIB, MIB, SqliteConfig

pytestmark = pytest.mark.long

SMALL = SqliteConfig(checkpoint_bytes=256 * KIB, step_bytes=16 * KIB)
LARGE_ROWS = {b"large-%02d" % number: Random(number).randbytes(100 * KIB) for number in range(40)}
BOTH_FILES = pytest.mark.parametrize("is_old_file", [False, True], ids=["new file", "file of format 2"])


def open_with_rows(folder: Path, rows, *, is_old_file: bool, config: SqliteConfig = SMALL) -> SqliteEngine:
    """An engine whose rows were written before format 3 was allowed."""
    if is_old_file:
        create_format_2_file(folder, rows)
    engine = SqliteEngine(folder, config)
    if not is_old_file:
        engine.write(WriteBatch({**rows}))
    return engine


def files_in(folder: Path) -> list[str]:
    return sorted(path.name for path in folder.glob("*.sqlite"))


def query(folder: Path, sql: str) -> list:
    (file,) = files_in(folder)
    with closing(sqlite3.connect(folder / file)) as database, database:
        return database.execute(sql).fetchall()


def assert_converted(folder: Path) -> None:
    """No large value is left in `rows`, and each one in `large` has its row."""
    assert query(folder, "PRAGMA integrity_check") == [("ok",)]
    assert query(folder, "SELECT key FROM rows WHERE length(value) > 900") == []
    referenced = query(folder, "SELECT value, key FROM rows WHERE typeof(value) = 'integer' ORDER BY value")
    assert referenced == query(folder, "SELECT id, key FROM large")


def disk_bytes_max(large_rows: int) -> int:
    """The rows, the tables and the WAL's index, and what maintenance may leave unused in the file and in the WAL.

    How much of that it leaves depends on the time that its steps take.
    """
    return large_rows * 104 * KIB + 96 * KIB + 2 * SMALL.unused_bytes_kept


def bytes_read() -> int:
    return int(Path("/proc/self/io").read_text().split()[1])


@BOTH_FILES
async def test_small_rows_are_used_without_reading_large_values(tmp_path: Path, is_old_file: bool) -> None:
    """A write, a get and a scan next to the large values read less than one of them, after the conversion."""

    def cost() -> int:
        before = bytes_read()
        engine.write(WriteBatch({b"large-20+": b"x"}))
        assert engine.get(b"large-10+") is None
        assert engine.scan(b"large-20+", b"large-21", limit=10) == [(b"large-20+", b"x")]
        return bytes_read() - before

    with closing(open_with_rows(tmp_path, LARGE_ROWS, is_old_file=is_old_file)) as engine:
        await finish_maintenance(engine)
        assert cost() > 500 * KIB
        engine.allow_format(3)
        await finish_maintenance(engine)
        assert cost() < 100 * KIB


@pytest.mark.ci_variants("25-new file", "25-file of format 2")
@BOTH_FILES
@pytest.mark.parametrize("restarts_every", [1_000, 25])
async def test_writes_during_the_migration(tmp_path: Path, is_old_file: bool, restarts_every: int) -> None:
    """Reads are right after each step. So are those of a copy of the files, which is what kill -9 leaves."""
    folder, expected = tmp_path / "engine", ExpectedRows()
    engine = open_with_rows(folder, dict(expected.rows_after(40)), is_old_file=is_old_file)
    engine.allow_format(3)

    async def write(number: int) -> None:
        engine.write(batch_number(number))

    for number in range(41, 80):
        await asyncio.gather(engine.maintain(), write(number))
        assert all_rows(engine) == expected.rows_after(number)
        if number % restarts_every == 0:
            engine.close()
            engine = SqliteEngine(folder, SMALL)
            engine.allow_format(3)
        elif restarts_every == 1_000:
            for file in (engine._file, getattr(engine._maintenance.rewrite, "target", engine._file)):
                file.log.wait_for_checkpoint()
            with closing(SqliteEngine(shutil.copytree(folder, tmp_path / str(number)))) as restarted:
                assert all_rows(restarted) == expected.rows_after(number)
            assert len(files_in(tmp_path / str(number))) == 1
    await finish_maintenance(engine)
    assert all_rows(engine) == expected.rows_after(79)
    engine.close()
    assert files_in(folder) == ["rows-1.sqlite" if is_old_file else "rows.sqlite"]
    assert_converted(folder)


async def test_rewrite_ends_although_rows_are_appended(tmp_path: Path) -> None:
    """It does not wait for a step that finds no row."""
    with closing(open_with_rows(tmp_path, {}, is_old_file=True)) as engine:
        engine.allow_format(3)
        for number in range(5):
            engine.write(WriteBatch({b"%d" % number: b"v"}))
            await engine.maintain()
        assert files_in(tmp_path) == ["rows-1.sqlite"]


async def test_converted_file_stays_converted(tmp_path: Path) -> None:
    """A program that never calls `allow_format` also stores large values separately."""
    with closing(open_with_rows(tmp_path, LARGE_ROWS, is_old_file=False)) as engine:
        engine.allow_format(3)
        await finish_maintenance(engine)
    with closing(SqliteEngine(tmp_path)) as engine:
        engine.write(WriteBatch({b"new": bytes(5_000), b"large-00": b"small", b"large-01": bytes(2_000)}))
        assert engine.get_many([b"new", b"large-00", b"large-01"]) == [bytes(5_000), b"small", bytes(2_000)]
        assert engine.get(b"large-39") == LARGE_ROWS[b"large-39"]
    assert_converted(tmp_path)


def test_damaged_id_gives_no_value_of_another_key(tmp_path: Path) -> None:
    """The value is empty and fails its checksum. Deleting the row leaves the other value."""
    with closing(SqliteEngine(tmp_path)) as engine:
        engine.allow_format(3)
        engine.write(WriteBatch({b"a": b"a" * 2_000, b"b": b"b" * 2_000}))
    query(tmp_path, "UPDATE rows SET value = value + 1 WHERE key = x'61'")
    with closing(SqliteEngine(tmp_path)) as engine:
        assert engine.get(b"a") == b""
        engine.write(WriteBatch({b"a": None}))
        assert engine.get(b"b") == b"b" * 2_000


@BOTH_FILES
async def test_release_of_format_2_uses_the_file_until_format_3(tmp_path: Path, is_old_file: bool) -> None:
    """It reads large values and writes some, which are converted later."""
    with closing(open_with_rows(tmp_path, LARGE_ROWS, is_old_file=is_old_file)) as engine:
        engine.allow_format(2)
        engine.write(WriteBatch({b"new": bytes(5_000)}, [(b"large-01", b"large-99")]))
        await finish_maintenance(engine)
    program = (
        "import pathlib, sys; from ringhold.node.storage import sqlite, engine\n"
        "rows = sqlite.SqliteEngine(pathlib.Path(sys.argv[1]))\n"
        "print([(key, len(value)) for key, value in rows.scan(b'', b'z', limit=9)])\n"
        "rows.write(engine.WriteBatch({b'large-00': None, b'old': bytes(3000)})); rows.close()"
    )
    old = RELEASE_0_1.python("-P", "-c", program, str(tmp_path))
    assert old.stdout.strip() == "[(b'large-00', 102400), (b'new', 5000)]", old.stderr
    with closing(SqliteEngine(tmp_path)) as engine:
        engine.allow_format(3)
        await finish_maintenance(engine)
        assert all_rows(engine) == [(b"new", bytes(5_000)), (b"old", bytes(3_000))]
    assert_converted(tmp_path)


@pytest.mark.parametrize(("is_old_file", "allowed_format"), [(False, 2), (False, 3), (True, 3)])
async def test_space_returns_to_the_device(tmp_path: Path, is_old_file: bool, allowed_format: int) -> None:
    """That of the database file and that of the WAL. It does not count as reusable any longer."""
    with closing(open_with_rows(tmp_path, LARGE_ROWS, is_old_file=is_old_file)) as engine:
        engine.allow_format(allowed_format)
        await finish_maintenance(engine)
        engine.write(WriteBatch(range_deletes=[(b"large-00", b"large-35")]))
        assert engine.reusable_bytes() > 3 * MIB
        await finish_maintenance(engine)
        assert engine.stats().disk_bytes < disk_bytes_max(large_rows=5)
        assert engine.reusable_bytes() <= SMALL.unused_bytes_kept
        assert all_rows(engine) == sorted(LARGE_ROWS.items())[35:]


async def test_mostly_empty_file_is_rewritten(tmp_path: Path) -> None:
    """Above `vacuum_bytes_max`, each time into a file with the next number."""
    with closing(SqliteEngine(tmp_path, replace(SMALL, vacuum_bytes_max=MIB))) as engine:
        engine.allow_format(3)
        for file in ("rows-1.sqlite", "rows-2.sqlite"):
            engine.write(WriteBatch({**LARGE_ROWS}))
            engine.write(WriteBatch(range_deletes=[(b"large-01", b"large-99")]))
            await finish_maintenance(engine)
            assert files_in(tmp_path) == [file]
            assert engine.stats().disk_bytes < disk_bytes_max(large_rows=1)
        assert all_rows(engine) == sorted(LARGE_ROWS.items())[:1]


@BOTH_FILES
async def test_maintenance_closes_no_view(tmp_path: Path, is_old_file: bool) -> None:
    """The work waits for the view, so that the WAL stays short."""
    with closing(open_with_rows(tmp_path, LARGE_ROWS, is_old_file=is_old_file)) as engine:
        await finish_maintenance(engine)
        engine.allow_format(3)
        with closing(engine.snapshot()) as view:
            engine.write(WriteBatch({b"large-00": None}))
            await finish_maintenance(engine)
            assert (tmp_path / "rows.sqlite-wal").stat().st_size < 2 * MIB
            assert dict(all_rows(view)) == LARGE_ROWS
        await finish_maintenance(engine)
    assert_converted(tmp_path)


async def start_rewrite(folder: Path) -> SqliteEngine:
    engine = open_with_rows(folder, LARGE_ROWS, is_old_file=True)
    engine.allow_format(3)
    for _ in range(10):
        assert await engine.maintain()
    assert files_in(folder) == ["rows-1.sqlite", "rows.sqlite"]
    return engine


async def test_an_unused_view_outlasts_the_change_of_file(tmp_path: Path) -> None:
    """No write has pinned it, and later writes go to the other file. The old file stays until the view is closed."""
    with closing(await start_rewrite(tmp_path)) as engine:
        with closing(engine.snapshot()) as view:
            await finish_maintenance(engine)
            engine.write(WriteBatch({b"large-00": None}))
            assert dict(all_rows(view)) == LARGE_ROWS
        await finish_maintenance(engine)
        assert files_in(tmp_path) == ["rows-1.sqlite"]


async def test_failure_of_the_copy_does_not_affect_the_engine(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """The copy, which has counted as reusable space, is deleted. The large values are converted in place."""
    with closing(await start_rewrite(tmp_path)) as engine:
        assert engine.reusable_bytes() > 800 * KIB
        engine._maintenance.rewrite.target._writer.run("PRAGMA max_page_count=1")
        engine.write(WriteBatch({b"a": bytes(MIB)}))
        await finish_maintenance(engine)
        assert dict(all_rows(engine)) == {b"a": bytes(MIB), **LARGE_ROWS}
    assert "is postponed: no space is left" in caplog.text
    assert files_in(tmp_path) == ["rows.sqlite"]
    assert_converted(tmp_path)


async def test_incomplete_copy_is_never_used(tmp_path: Path) -> None:
    """Without the file that it was to replace, the engine is damaged."""
    (await start_rewrite(tmp_path)).close()
    (tmp_path / "rows.sqlite").unlink()
    with pytest.raises(EngineDamaged, match=r"rows-1\.sqlite is corrupt or incomplete"):
        SqliteEngine(tmp_path)


async def test_closed_engine_does_no_maintenance(tmp_path: Path) -> None:
    """Closing waits for a step whose caller was cancelled."""
    engine = await start_rewrite(tmp_path)
    step = asyncio.ensure_future(engine.maintain())
    await asyncio.sleep(0)
    step.cancel()
    engine.close()
    with pytest.raises(EngineFailed, match="is closed"):
        await engine.maintain()
    with closing(SqliteEngine(tmp_path)) as reopened:
        assert dict(all_rows(reopened)) == LARGE_ROWS


@pytest.mark.skipif(os.geteuid() != 0, reason="only root may mount a small device")
async def test_migration_waits_for_space(tmp_path: Path) -> None:
    """A rewrite that runs out of space deletes its copy. The conversion, which needs less, takes its place."""
    with small_disk(tmp_path / "disk", "32m") as disk, closing(await start_rewrite(disk / "engine")) as engine:
        leave_free(disk, MIB)
        await finish_maintenance(engine)
        assert files_in(disk / "engine") == ["rows.sqlite"]
        assert query(disk / "engine", "SELECT id FROM large") == []
        engine.write(WriteBatch({b"new": b"v"}))
        leave_free(disk, 10 * MIB)
        await finish_maintenance(engine)
        assert dict(all_rows(engine)) == {b"new": b"v", **LARGE_ROWS}
        assert_converted(disk / "engine")


@pytest.mark.skipif(os.geteuid() != 0, reason="only root may mount a small device")
def test_wal_fits_into_the_free_space(tmp_path: Path) -> None:
    """Deletions change many more pages than the device has room for, with a view open and without syncs."""
    rows = {b"%05d" % number: bytes(2_000) for number in range(3_000)}
    with small_disk(tmp_path / "disk", "32m") as disk:
        open_with_rows(disk / "engine", rows, is_old_file=True).close()
        with closing(SqliteEngine(disk / "engine")) as engine:
            leave_free(disk, 2 * MIB)
            engine.snapshot()
            keys = Random(1).sample(sorted(rows), len(rows))
            for at in range(0, len(keys), 20):
                engine.write(WriteBatch(dict.fromkeys(keys[at : at + 20])))
            assert all_rows(engine) == []


async def test_failure_of_the_last_commit_of_a_rewrite_fails_the_engine(tmp_path: Path) -> None:
    """Either file may be valid after it, so no further batch may go to one of them."""
    with closing(await start_rewrite(tmp_path)) as engine:
        engine._maintenance.rewrite.target._writer.run("DROP TABLE conversion")
        with pytest.raises(EngineFailed, match="no such table"):
            await finish_maintenance(engine)
        with pytest.raises(EngineFailed, match="no such table"):
            engine.write(WriteBatch({b"k": b"v"}))
    with closing(SqliteEngine(tmp_path)) as reopened:
        assert dict(all_rows(reopened)) == LARGE_ROWS
