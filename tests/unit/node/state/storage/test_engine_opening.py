"""Engines are opened by name, with helpful errors."""

import subprocess
import sys
from contextlib import AsyncExitStack, closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from ringhold.node.config import NodeConfig
from ringhold.node.process.startup import open_storage
from ringhold.node.state.datadir.directory import DataDirectory
from ringhold.node.state.storage.directory_lock import DataDirectoryError
from ringhold.node.state.storage.engine import EngineFailed
from ringhold.node.state.storage.opening import ENGINES, EngineUnavailable, open_engine


def test_unknown_engine(tmp_path: Path) -> None:
    """The error lists the existing engines, and no folder is created."""
    with pytest.raises(EngineUnavailable, match="unknown engine 'leveldb': choose one of rocksdb, sqlite"):
        open_engine("leveldb", tmp_path / "engine")
    assert not (tmp_path / "engine").exists()


@pytest.mark.long
def test_a_node_with_sqlite_does_not_import_rocksdb(tmp_path: Path) -> None:
    """Where rocksdict is missing, such an import would skip the tests instead of failing them."""
    program = (
        "import pathlib, sys, ringhold.node.cli.root, ringhold.node.process.lifetime\n"
        "from ringhold.node.state.storage.opening import open_engine\n"
        "open_engine('sqlite', pathlib.Path(sys.argv[1])).close()\n"
        "print('rocksdict' in sys.modules)"
    )
    assert subprocess.check_output([sys.executable, "-P", "-c", program, tmp_path / "engine"], text=True) == "False\n"


@pytest.mark.parametrize(
    ("python", "advice"),
    [((3, 14, 8), ""), ((3, 15, 0), ", with Python 3.14, because rocksdict has no wheel for Python 3.15")],
    ids=["3.14", "3.15"],
)
def test_missing_library(python: tuple[int, ...], advice: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Without rocksdict the error names the extra to install, and an older Python if this one has no wheel."""
    monkeypatch.setattr("ringhold.node.state.storage.opening.sys", SimpleNamespace(version_info=python))
    monkeypatch.setitem(sys.modules, "rocksdict", None)
    with pytest.raises(EngineUnavailable, match=rf"`pip install '\.\[rocksdb\]'` in a clone of Ringhold{advice}$"):
        open_engine("rocksdb", tmp_path / "engine")


@pytest.mark.parametrize("kind", ENGINES)
def test_path_is_a_file(kind: str, tmp_path: Path) -> None:
    """The error has one sentence."""
    (tmp_path / "engine").write_text("")
    with pytest.raises(DataDirectoryError, match=r"a file of that name exists|not a directory"):
        open_engine(kind, tmp_path / "engine")


def test_damaged_database(tmp_path: Path) -> None:
    """Every attempt raises EngineFailed, and the file stays unchanged."""
    (tmp_path / "engine").mkdir()
    (tmp_path / "engine" / "rows.sqlite").write_bytes(b"not a database" * 1_000)
    for _ in range(2):
        with pytest.raises(EngineFailed, match="not a database"):
            open_engine("sqlite", tmp_path / "engine")
    assert (tmp_path / "engine" / "rows.sqlite").stat().st_size == 14_000


def test_a_start_without_the_library_leaves_the_choice_of_engine_open(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The new directory gets no identity, so that the next start can use SQLite."""
    monkeypatch.setitem(sys.modules, "rocksdict", None)
    config = NodeConfig(data_dir=tmp_path, engine="rocksdb")
    with closing(DataDirectory(tmp_path)) as folder:
        with pytest.raises(EngineUnavailable):
            open_storage(folder, config, 0, None, AsyncExitStack())
        assert folder.identity() is None
