"""Engines behave like a dict for random batches, reads and views, and after damage to the end of the log."""

import shutil
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.engine_writer import ExpectedRows, all_rows, batch_number, last_batch_number, rows_after_batch
from support.memory_engine import MemoryEngine

from ringhold.node.state.storage.engine import Engine, EngineView, Reader, Row, WriteBatch
from ringhold.node.state.storage.opening import ENGINES, open_engine

pytestmark = pytest.mark.long

KEYS = st.binary(max_size=2)


@dataclass
class Write:
    puts: dict[bytes, bytes]
    deletes: set[bytes]
    ranges: list[tuple[bytes, bytes]] = field(default_factory=list)


@dataclass
class Read:
    start: bytes
    end: bytes
    limit: int
    reverse: bool


@dataclass
class OpenView:
    """Open a view. It is checked after all steps."""


@dataclass
class Reopen:
    """Check everything, then close the engine and open it again."""


STEPS = st.lists(
    st.one_of(
        st.builds(
            Write,
            st.dictionaries(KEYS, st.binary(max_size=5), max_size=6),
            st.sets(KEYS, max_size=4),
            st.lists(st.tuples(KEYS, KEYS), max_size=2),
        ),
        st.builds(Read, KEYS, KEYS, st.integers(0, 5), st.booleans()),
        st.builds(OpenView),
        st.builds(Reopen),
    ),
    max_size=25,
)


@dataclass
class EngineAndModel:
    """An engine and the dict that it must match."""

    engine: Engine
    reopen: Callable[[Engine], Engine]
    rows: dict[bytes, bytes] = field(default_factory=dict)
    views: list[tuple[EngineView, dict[bytes, bytes]]] = field(default_factory=list)

    def take(self, step: Write | Read | OpenView | Reopen) -> None:
        match step:
            case Write():
                self.write(step)
            case Read(start, end, limit, reverse):
                for reader, rows in [(self.engine, self.rows), *self.views]:
                    found = reader.scan(start, end, limit=limit, reverse=reverse)
                    assert found == expected(rows, start, end, limit, reverse)
            case OpenView():
                self.views.append((self.engine.snapshot(), self.rows.copy()))
            case Reopen():
                self.check()
                self.engine = self.reopen(self.engine)

    def write(self, step: Write) -> None:
        batch = WriteBatch()
        for key in step.deletes:
            batch.delete(key)
        for key, value in step.puts.items():
            batch.put(key, value)
        for start, end in step.ranges:
            batch.delete_range(start, end)
        self.rows = rows_after_batch(batch, self.rows)
        self.engine.write(batch)

    def check(self) -> None:
        readers: list[tuple[Reader, dict[bytes, bytes]]] = [(self.engine, self.rows), *self.views]
        for reader, rows in readers:
            assert reader.scan(b"", b"\xff" * 3, limit=1_000) == sorted(rows.items())
            assert reader.get_many([*rows, b"none"]) == [*rows.values(), None]
        for view, rows in self.views:
            assert view.scan_keys([(b"", b"\xff" * 3)], limit=1_000) == [sorted(rows)]
            view.close()
        self.views.clear()


def expected(rows: dict[bytes, bytes], start: bytes, end: bytes, limit: int, reverse: bool) -> list[Row]:
    return sorted(((key, value) for key, value in rows.items() if start <= key < end), reverse=reverse)[:limit]


@pytest.mark.parametrize("kind", ["memory", *ENGINES])
def test_an_engine_is_an_ordered_map(kind: str, tmp_path: Path) -> None:
    """All scans, reads and views return the rows of a sorted dict, also after restarts."""

    @settings(max_examples=40)
    @given(STEPS)
    def check(steps: list[Write | Read | OpenView | Reopen]) -> None:
        pair.write(Write({}, set(pair.rows)))
        for step in steps:
            pair.take(step)
        pair.check()

    def reopen(engine: Engine) -> Engine:
        engine.close()
        return engine.crash(Random(0)) if isinstance(engine, MemoryEngine) else open_engine(kind, tmp_path)

    pair = EngineAndModel(MemoryEngine() if kind == "memory" else open_engine(kind, tmp_path), reopen)
    check()
    pair.engine.close()


@pytest.mark.ci_variants("cut-rocksdb", "cut-sqlite")
@pytest.mark.parametrize("kind", ENGINES)
@pytest.mark.parametrize("damage", ["cut", "zeroed", "flipped"])
def test_a_damaged_end_of_a_log_leaves_a_prefix(kind: str, damage: str, tmp_path: Path) -> None:
    """A power loss can truncate, clear or damage unsynced data. The engine then opens with a prefix of the batches.

    Nothing is synced in this test, not even by a checkpoint, because the log is short.
    """
    engine = open_engine(kind, tmp_path / "engine")
    for number in range(60):
        engine.write(batch_number(number))
    recovered = set()
    for seed in range(12):
        with TemporaryDirectory() as copy:
            shutil.copytree(tmp_path / "engine", copy, dirs_exist_ok=True)
            harm(log_file(Path(copy)), damage, Random(seed))
            recovered.add(check_prefix(kind, Path(copy)))
    assert len(recovered) > 1
    engine.close()


def check_prefix(kind: str, path: Path) -> int:
    survivor = open_engine(kind, path)
    last = last_batch_number(survivor)
    assert all_rows(survivor) == ExpectedRows().rows_after(last)
    survivor.close()
    return last


def log_file(folder: Path) -> Path:
    """The write-ahead log, the only file that lacks a sync."""
    (log,) = [*folder.rglob("*-wal"), *folder.rglob("*.log")]
    return log


def harm(path: Path, damage: str, rng: Random) -> None:
    content = bytearray(path.read_bytes())
    place = rng.randrange(len(content))
    match damage:
        case "cut":
            del content[place:]
        case "zeroed":
            content[place:] = bytes(len(content) - place)
        case "flipped":
            content[place] ^= 1 << rng.randrange(8)
    path.write_bytes(content)
