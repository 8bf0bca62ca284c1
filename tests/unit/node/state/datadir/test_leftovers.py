"""A purge learns of every copy of the data that lies beside a node's engine."""

from contextlib import closing
from pathlib import Path

from ringhold.node.state.datadir.directory import DataDirectory
from ringhold.node.state.datadir.leftovers import DirectoryLeftovers


def create_node(path: Path, *, has_left: bool) -> None:
    with closing(DataDirectory(path)) as folder:
        folder.open_identity(name=path.name, cluster="test", engine="sqlite")
        folder.engine_path.mkdir()
        if has_left:
            folder.mark_left()


async def test_kept_engines_and_removed_processes_are_copies(tmp_path: Path) -> None:
    """The node's own engine, a running process and the marker of a damaged engine are not."""
    create_node(tmp_path, has_left=False)
    create_node(tmp_path / "process-2", has_left=False)
    (tmp_path / "engine.damaged").touch()
    assert await DirectoryLeftovers(tmp_path).copies() == []

    create_node(tmp_path / "process-3", has_left=True)
    kept = ["engine.left-2", "engine.lost-4", "format-1"]
    for name in kept:
        (tmp_path / name).mkdir()
    assert await DirectoryLeftovers(tmp_path).copies() == [str(tmp_path / name) for name in (*kept, "process-3")]


async def test_the_engine_of_a_removed_first_process_is_a_copy(tmp_path: Path) -> None:
    """The other processes of its machine have their directories within its own."""
    create_node(tmp_path, has_left=True)
    create_node(tmp_path / "process-2", has_left=False)
    assert await DirectoryLeftovers(tmp_path / "process-2").copies() == [str(tmp_path / "engine")]


async def test_the_log_of_a_local_directory_is_emptied(tmp_path: Path) -> None:
    """Any other directory gets none."""
    leftovers, log = DirectoryLeftovers(tmp_path), tmp_path / "local.log"
    await leftovers.empty_log()
    assert not log.exists()
    log.write_text("an error with a key")
    await leftovers.empty_log()
    assert log.read_text() == ""
