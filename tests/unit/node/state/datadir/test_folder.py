"""A data folder belongs to one process, one node, one cluster and one engine."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, replace
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from ringhold.gossip.core.member import GENERATION_MAX
from ringhold.node.state.datadir.directory import DataDirectory, Identity, _checksum, format_identity, parse_identity
from ringhold.node.state.storage.directory_lock import DataDirectoryError

HOLDER = """
import sys
from pathlib import Path
from ringhold.node.state.datadir.directory import DataDirectory
folder = DataDirectory(Path(sys.argv[1]))
print("held", flush=True)
sys.stdin.read()
"""


@pytest.fixture
def folder(tmp_path: Path) -> Iterator[DataDirectory]:
    made = DataDirectory(tmp_path / "new" / "node")
    yield made
    made.close()


def make(folder: DataDirectory, *, name: str = "a", cluster: str = "c", engine: str = "sqlite") -> Identity:
    return folder.open_identity(name=name, cluster=cluster, engine=engine)


def test_an_identity_is_created_once(folder: DataDirectory) -> None:
    """Each new folder gets a random node id, which never changes."""
    assert folder.identity() is None
    first = make(folder)
    assert first == Identity(first.node_id, "a", "c", "sqlite", 0)
    assert len(first.node_id) == 32
    assert make(folder) == folder.identity() == first
    other = DataDirectory(folder.path / "other")
    assert make(other).node_id != first.node_id
    other.close()


def test_the_cluster_id_is_stored(folder: DataDirectory) -> None:
    """It is kept over starts and renames, and can't be replaced."""
    make(folder)
    adopted = folder.save_cluster("c-1", formed=False)
    assert (adopted.cluster_id, adopted.formed) == ("c-1", False)
    formed = folder.save_cluster("c-1", formed=True)
    assert formed == folder.save_cluster("c-1", formed=False) == folder.identity() == replace(adopted, formed=True)
    assert folder.start_generation().cluster_id == "c-1"
    assert make(folder, name="b").cluster_id == "c-1"
    with pytest.raises(
        DataDirectoryError, match="belongs to the cluster with id c-1, but its engine to that with id c-2"
    ):
        folder.save_cluster("c-2", formed=False)


def test_a_recovery_changes_the_cluster_id(folder: DataDirectory) -> None:
    """Only for nodes of the recovered cluster. The change is idempotent."""
    make(folder)
    folder.save_cluster("c-1", formed=False)
    for _ in range(2):
        assert folder.change_cluster("c-1", "c-2").cluster_id == "c-2"
    assert folder.identity() == folder.save_cluster("c-2", formed=True)
    with pytest.raises(DataDirectoryError, match="does not belong to the cluster with id c-1"):
        folder.change_cluster("c-1", "c-3")


def test_an_engine_without_an_identity_is_rejected(folder: DataDirectory) -> None:
    """It has votes and data of an unknown node id."""
    folder.engine_path.mkdir()
    first = make(folder)
    (folder.engine_path / "rows").write_bytes(b"")
    assert make(folder) == first
    (folder.path / "identity.json").unlink()
    with pytest.raises(DataDirectoryError, match=r"has an engine, but its identity\.json is missing"):
        make(folder)


def test_identities_of_earlier_versions_are_accepted(folder: DataDirectory) -> None:
    """Missing fields get their defaults."""
    first = make(folder)
    optional = {"cluster_id", "left", "former", "format"}
    content = {name: value for name, value in asdict(first).items() if name not in optional}
    text = json.dumps({"format": 2, "identity": content, "checksum": _checksum(content)})
    assert parse_identity(text.encode()) == first


def test_each_start_increases_the_generation(folder: DataDirectory) -> None:
    """Also after the folder was opened again."""
    made = make(folder)
    assert [folder.start_generation().generation for _ in range(3)] == [1, 2, 3]
    folder.close()
    again = DataDirectory(folder.path)
    assert again.start_generation(above=2) == Identity(made.node_id, "a", "c", "sqlite", 4)
    folder._lock = again._lock


def test_the_generation_exceeds_the_one_that_other_nodes_know(folder: DataDirectory) -> None:
    """The higher of both numbers is increased."""
    make(folder)
    assert [folder.start_generation(above).generation for above in (7, 3, 9)] == [8, 9, 10]
    assert folder.start_generation().generation == 11


def test_a_generation_that_other_nodes_refuse_is_not_stored(folder: DataDirectory) -> None:
    """Another machine may have reported it. The node can start again."""
    folder.open_identity(name="a", cluster="c", engine="sqlite")
    with pytest.raises(DataDirectoryError, match="the highest one is"):
        folder.start_generation(above=GENERATION_MAX)
    assert folder.start_generation().generation == 1


def test_a_node_can_be_renamed(folder: DataDirectory) -> None:
    """Its node id does not change."""
    first = make(folder)
    renamed = make(folder, name="b")
    assert renamed == folder.identity() == Identity(first.node_id, "b", "c", "sqlite", 0)


@pytest.mark.parametrize(
    ("wanted", "sentence"),
    [
        ({"cluster": "other"}, "belongs to cluster 'c', not to 'other'"),
        ({"engine": "rocksdb"}, "belongs to engine 'sqlite', not to 'rocksdb'"),
    ],
)
def test_another_cluster_or_engine_is_rejected(folder: DataDirectory, wanted: dict[str, str], sentence: str) -> None:
    """The error contains both names, and the folder is not changed."""
    first = make(folder)
    with pytest.raises(DataDirectoryError, match=sentence):
        make(folder, **wanted)
    assert folder.identity() == first


@pytest.mark.long
def test_a_second_process_is_rejected_while_the_first_runs(tmp_path: Path) -> None:
    """The error contains its process id. kill -9 releases the lock."""
    holder = subprocess.Popen(
        [sys.executable, "-c", HOLDER, str(tmp_path)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    )
    with holder:
        assert holder.stdout is not None
        assert holder.stdout.readline() == "held\n"
        with pytest.raises(DataDirectoryError, match=f"is in use by process {holder.pid}$"):
            DataDirectory(tmp_path)
        holder.kill()
    DataDirectory(tmp_path).close()


def test_a_damaged_identity_file_is_rejected(folder: DataDirectory) -> None:
    """It is never replaced by a new identity."""
    path = folder.path / "identity.json"
    for content in (
        b"",
        b'{"format": 2, "identity": {"no',
        b"\xff\xfe",
        b"[]",
        b"[" * 100_000,
        b'{"format": 2}',
        b'{"format": 2, "identity": {}}',
    ):
        path.write_bytes(content)
        with pytest.raises(DataDirectoryError, match=r"identity file .*identity\.json is damaged"):
            make(folder)
        assert path.read_bytes() == content


def test_a_modified_identity_is_rejected(folder: DataDirectory) -> None:
    """Its checksum does not match."""
    identity = make(folder)
    document = json.loads(format_identity(identity))
    document["identity"]["generation"] = 99
    with pytest.raises(ValueError, match="checksum"):
        parse_identity(json.dumps(document).encode())
    assert parse_identity(format_identity(identity)) == identity


def test_a_temporary_file_of_a_crash_is_ignored(folder: DataDirectory) -> None:
    """The old identity is still valid, and the next change replaces the temporary file."""
    first = make(folder)
    (folder.path / "identity.json.new").write_bytes(b"half of an iden")
    assert folder.identity() == first
    assert folder.start_generation().generation == 1


def test_a_file_is_rejected(tmp_path: Path) -> None:
    """The path is a file, or contains one."""
    (tmp_path / "file").write_text("")
    with pytest.raises(DataDirectoryError, match="a file of that name exists"):
        DataDirectory(tmp_path / "file")
    with pytest.raises(DataDirectoryError, match=r"not a directory|file of that name"):
        DataDirectory(tmp_path / "file" / "node")


def test_a_folder_without_write_permission_is_rejected() -> None:
    """Whether it exists or must be created."""
    with TemporaryDirectory() as path:
        Path(path).chmod(0o555)
        for folder in (Path(path), Path(path) / "new"):
            with unprivileged(), pytest.raises(DataDirectoryError, match="permission denied"):
                DataDirectory(folder)


@contextmanager
def unprivileged() -> Iterator[None]:
    """Run the block as another user, because permissions do not apply to root."""
    user = os.geteuid()
    if user == 0:
        os.seteuid(65534)
    yield
    os.seteuid(user)


def test_a_folder_of_another_format_is_refused(tmp_path: Path) -> None:
    """It is not reported as damaged."""
    (tmp_path / "identity.json").write_text(json.dumps({"format": 1, "identity": {}, "checksum": _checksum({})}))
    folder = DataDirectory(tmp_path)
    with pytest.raises(DataDirectoryError, match=r"has storage format 1: .* `ringhold upgrade DIR...`"):
        folder.identity()
    folder.close()


def test_a_pinned_level_raises_the_format_for_good(folder: DataDirectory) -> None:
    """Later changes of the identity keep the format, and a format above this release's is refused by name."""
    assert (make(folder).format, folder.pin_level(1).format, folder.pin_level(2).format) == (2, 2, 3)
    folder.pin_level(1)
    folder.start_generation()
    folder.save_cluster("c1", formed=True)
    path = folder.path / "identity.json"
    document = json.loads(path.read_text())
    assert document["format"] == 3
    assert folder.pin_level(8).format == 9
    path.write_text(json.dumps(document | {"format": 12}))
    with pytest.raises(DataDirectoryError, match=r"has storage format 12.*Start it with the newer release"):
        folder.identity()


@pytest.mark.parametrize(("host", "published"), [("::", "127.0.0.1"), ("::1", "::1"), ("10.0.0.1", "10.0.0.1")])
def test_the_health_check_gets_an_address_that_it_can_connect_to(tmp_path: Path, host: str, published: str) -> None:
    """A node can listen on `::` in a container without IPv6 addresses."""
    directory = DataDirectory(tmp_path)
    directory.publish_http_address("http", host, 80)
    directory.close()
    assert (tmp_path / "node.lock").read_text().splitlines()[1] == f"http {published} 80"


@pytest.mark.parametrize(("before", "after"), [(0o755, 0o750), (0o2777, 0o2770), (0o700, 0o700)])
def test_other_users_lose_access_to_the_engine_of_a_copied_directory(tmp_path: Path, before: int, after: int) -> None:
    folder = DataDirectory(tmp_path)
    folder.hide_engine()  # a new directory has none
    folder.engine_path.mkdir()
    folder.engine_path.chmod(before)
    folder.hide_engine()
    folder.close()
    assert folder.engine_path.stat().st_mode & 0o7777 == after
