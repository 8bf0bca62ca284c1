"""Engines are opened by name, with helpful errors."""

import sys
from pathlib import Path

import pytest

from ringhold.node.storage.directory_lock import FolderError
from ringhold.node.storage.engine import EngineFailed
from ringhold.node.storage.opening import ENGINES, EngineUnavailable, open_engine


def test_unknown_engine(tmp_path: Path) -> None:
    """The error lists the existing engines, and no folder is created."""
    with pytest.raises(EngineUnavailable, match="unknown engine 'leveldb': choose one of rocksdb, sqlite"):
        open_engine("leveldb", tmp_path / "engine")
    assert not (tmp_path / "engine").exists()


def test_missing_library(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Without rocksdict the error names the extra to install."""
    monkeypatch.setitem(sys.modules, "rocksdict", None)
    monkeypatch.delitem(sys.modules, "ringhold.node.storage.rocksdb.engine", raising=False)
    with pytest.raises(EngineUnavailable, match=r"pip install 'ringhold\[rocksdb\]'"):
        open_engine("rocksdb", tmp_path / "engine")


@pytest.mark.parametrize("kind", ENGINES)
def test_path_is_a_file(kind: str, tmp_path: Path) -> None:
    """The error has one sentence."""
    (tmp_path / "engine").write_text("")
    with pytest.raises(FolderError, match=r"a file of that name exists|not a directory"):
        open_engine(kind, tmp_path / "engine")


def test_damaged_database(tmp_path: Path) -> None:
    """Every attempt raises EngineFailed, and the file stays unchanged."""
    (tmp_path / "engine").mkdir()
    (tmp_path / "engine" / "rows.sqlite").write_bytes(b"not a database" * 1_000)
    for _ in range(2):
        with pytest.raises(EngineFailed, match="not a database"):
            open_engine("sqlite", tmp_path / "engine")
    assert (tmp_path / "engine" / "rows.sqlite").stat().st_size == 14_000
