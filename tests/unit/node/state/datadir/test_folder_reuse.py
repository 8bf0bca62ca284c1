"""The folder of a removed node gets a new node, despite crashes on the way."""

import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from ringhold.node.state.datadir import directory_reuse
from ringhold.node.state.datadir.directory import DataDirectory, Identity
from ringhold.node.state.datadir.directory_reuse import reuse_directory
from ringhold.node.state.storage.directory_lock import DataDirectoryError
from ringhold.node.state.storage.synced_position import POSITION_FILE


class Crash(Exception):
    """The process crashes."""


@pytest.fixture
def folder(tmp_path: Path) -> Iterator[DataDirectory]:
    made = DataDirectory(tmp_path / "node")
    yield made
    made.close()


class Logged:
    """Records log events."""

    def __init__(self) -> None:
        self.events: list[tuple[str, dict[str, object]]] = []

    def __call__(self, event: str, /, **figures: object) -> None:
        self.events.append((event, figures))


def removed_node(folder: DataDirectory, rows: str = "rows of the first") -> Identity:
    """Create a node that has joined a cluster, written data, and was removed."""
    folder.open_identity(name="a", cluster="c", engine="sqlite")
    folder.start_generation()
    folder.save_cluster("c-1", formed=True)
    folder.engine_path.mkdir()
    (folder.engine_path / "rows").write_text(rows)
    for name in (POSITION_FILE, "engine.damaged"):
        (folder.path / name).write_text("of the first")
    return folder.mark_left()


def next_node(folder: DataDirectory, log: Logged | None = None, engine: str = "sqlite") -> Identity | None:
    return reuse_directory(folder, log or Logged(), name="a", cluster="c", engine=engine)


def check_new(folder: DataDirectory, former: Identity, rows: str = "rows of the first") -> None:
    """The folder has a new node, and nothing of the old one but its archived engine."""
    fresh = folder.identity()
    assert fresh is not None
    assert fresh.node_id != former.node_id
    assert fresh == Identity(fresh.node_id, "a", "c", "sqlite", 0, former=former.node_id)
    assert {path.name for path in folder.path.iterdir()} == {"node.lock", "identity.json", "engine.left-1"}
    assert (folder.path / "engine.left-1" / "rows").read_text() == rows


def test_the_folder_of_a_member_is_not_changed(folder: DataDirectory) -> None:
    """Neither is a new folder."""
    assert next_node(folder) is None
    folder.open_identity(name="a", cluster="c", engine="sqlite")
    before = folder.start_generation()
    assert next_node(folder) is None
    assert folder.identity() == before


def test_the_folder_of_a_removed_node_gets_a_new_node(folder: DataDirectory) -> None:
    """It has a new id, generation 0 and no cluster. The log event contains the path of the old engine."""
    former = removed_node(folder)
    assert former.left
    assert folder.mark_left() == folder.identity() == former
    log = Logged()
    fresh = next_node(folder, log)
    check_new(folder, former)
    assert fresh == folder.identity()
    ((event, figures),) = log.events
    assert (event, figures["removed_node"]) == ("data_folder_reused", former.node_id)
    assert figures["old_engine"] == str(folder.path / "engine.left-1")
    assert next_node(folder) is None
    assert folder.start_generation().generation == 1


def test_only_the_last_old_engine_is_kept(folder: DataDirectory) -> None:
    """Even if several removed nodes had the same generation. Lost engines are deleted, too."""
    removed_node(folder)
    next_node(folder)
    (folder.path / "engine.lost-1").mkdir()
    second = removed_node(folder, "rows of the second")
    next_node(folder)
    check_new(folder, second, "rows of the second")


def test_a_removed_node_may_have_no_engine(folder: DataDirectory) -> None:
    """It never joined, or an operator has deleted the engine."""
    folder.open_identity(name="a", cluster="c", engine="sqlite")
    folder.start_generation()
    former = folder.mark_left()
    log = Logged()
    fresh = next_node(folder, log)
    assert fresh is not None
    assert fresh.former == former.node_id
    assert log.events[0][1]["old_engine"] == ""


STEPS = [
    (Path, "rename"),
    (Path, "unlink"),
    (directory_reuse, "sync_directory"),
    (DataDirectory, "_store"),
]


@pytest.mark.parametrize("is_done", [False, True], ids=["before", "after"])
@pytest.mark.parametrize(("owner", "step"), STEPS, ids=[step for _, step in STEPS])
def test_the_next_start_repeats_interrupted_steps(
    folder: DataDirectory, monkeypatch: pytest.MonkeyPatch, owner: Any, step: str, is_done: bool
) -> None:
    """After a crash before or after any step, the removed node never starts, and its engine is kept."""
    former = removed_node(folder)
    whole: Callable[..., Any] = getattr(owner, step)

    def cut_short(*args: Any, **options: Any) -> None:
        if is_done:
            whole(*args, **options)
        raise Crash

    with monkeypatch.context() as patched:
        patched.setattr(owner, step, cut_short)
        with pytest.raises(Crash):
            next_node(folder)
    stored = folder.identity()
    assert stored is not None
    assert stored.left is not (is_done and step == "_store")
    next_node(folder)
    check_new(folder, former)


def test_a_crash_while_an_old_engine_is_deleted_keeps_the_newer_one(
    folder: DataDirectory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The next start deletes the rest of the older one."""
    removed_node(folder)
    next_node(folder)
    (folder.path / "engine.left-1" / "more").write_text("")
    second = removed_node(folder, "rows of the second")

    def half(path: Path) -> None:
        (path / "more").unlink()
        raise Crash

    with monkeypatch.context() as patched:
        patched.setattr(shutil, "rmtree", half)
        with pytest.raises(Crash):
            next_node(folder)
    next_node(folder)
    check_new(folder, second, "rows of the second")


def test_a_read_only_folder_is_reported(folder: DataDirectory, monkeypatch: pytest.MonkeyPatch) -> None:
    """The node is still marked as removed."""
    removed_node(folder)

    def refused(*_: object) -> None:
        raise OSError(30, "read-only")

    monkeypatch.setattr(Path, "rename", refused)
    with pytest.raises(DataDirectoryError, match="can't be used: it is read-only"):
        next_node(folder)
    stored = folder.identity()
    assert stored is not None
    assert stored.left


def test_a_removed_node_can_not_start(folder: DataDirectory) -> None:
    """Starting a generation of it is a bug."""
    removed_node(folder)
    with pytest.raises(AssertionError, match="a removed node must not start"):
        folder.start_generation()
