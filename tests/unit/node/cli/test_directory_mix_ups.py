"""No command creates a second, empty database in the directory of another, and each refusal names the right one."""

import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from support.command_line import CommandResult, RunCommand, command_runner
from support.fake_server import fake_cluster
from support.ports import free_ports

from ringhold import Client
from ringhold.api.connecting.directories import has_data
from ringhold.node.cli.commands.dev import data_directory
from ringhold.node.state.datadir.directory import DataDirectory
from ringhold.node.state.datadir.mix_ups import refusal_for_serve


@pytest.fixture
def ringhold(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsysbinary: pytest.CaptureFixture[bytes]
) -> Iterator[RunCommand]:
    monkeypatch.chdir(tmp_path)
    for name, port in zip(("RINGHOLD_GRPC", "RINGHOLD_HTTP"), free_ports(2), strict=True):
        monkeypatch.setenv(name, f"127.0.0.1:{port}")  # for a server that wrongly starts
    with fake_cluster() as cluster:
        yield command_runner(cluster, monkeypatch, capsysbinary)


def run_dev(ringhold: RunCommand, directory: str) -> CommandResult:
    return ringhold("dev", "--data-dir", directory, "--base-port", str(free_ports(6)[0]))


def create_nodes(*paths: Path | str) -> None:
    for path in paths:
        with closing(DataDirectory(Path(path))) as directory:
            directory.open_identity(name="a", cluster="ringhold", engine="sqlite")


@pytest.mark.parametrize("node", ["my data", "my data/process-2"])
def test_dev_refuses_the_directory_of_a_node(ringhold: RunCommand, node: str) -> None:
    """It names `serve`, and creates nothing."""
    create_nodes(node)
    before = sorted(Path().rglob("*"))
    ended = run_dev(ringhold, "my data")
    assert ended.code == 1
    assert "run `ringhold serve --data-dir 'my data'`" in ended.err
    assert sorted(Path().rglob("*")) == before


def test_dev_refuses_the_directory_of_one_of_its_nodes(ringhold: RunCommand, tmp_path: Path) -> None:
    """It names the directory above."""
    create_nodes("data/node-1", "data/node-2", "data/node-3")
    assert f"run `ringhold dev --data-dir {tmp_path}/data`" in run_dev(ringhold, "data/node-2").err


@pytest.mark.parametrize(
    ("command", "advice"),
    [
        ("serve --data-dir data", "run `ringhold dev --data-dir data --nodes 2`"),
        ("serve --data-dir data --processes 2", "run `ringhold dev --data-dir data --nodes 2`"),
        ("serve --data-dir data --seeds {http} --bootstrap-expect 2", "run `ringhold dev --data-dir data"),
        ("set a b --local data", "/data --nodes 2`"),
        ("recover inspect --data-dir data", "the directories of its nodes: data/node-1, data/node-2"),
    ],
)
def test_the_directory_of_dev_is_refused(ringhold: RunCommand, command: str, advice: str) -> None:
    """Also if a server that failed to start has left its lock file there."""
    create_nodes("data/node-1", "data/node-2")
    DataDirectory(Path("data")).close()
    before = sorted(Path().rglob("*"))
    ended = ringhold(*command.format(http=os.environ["RINGHOLD_HTTP"]).split())
    assert ended.code == 1
    assert "belongs to `ringhold dev`" in ended.err
    assert advice in ended.err
    assert sorted(Path().rglob("*")) == before


def test_a_joining_node_may_use_the_directory_of_dev(tmp_path: Path) -> None:
    """It creates no second database."""
    create_nodes(tmp_path / "node-1")
    assert refusal_for_serve(tmp_path, seeds=["127.0.0.1:1"], bootstrap_expect=None) is None


@pytest.mark.parametrize("nodes", [(".", "node-1"), ("notes",), ()], ids=["both", "unrelated", "none"])
def test_a_directory_without_a_mix_up_is_accepted(tmp_path: Path, nodes: tuple[str, ...]) -> None:
    """It already holds both databases, or only the lock file of a failed start and perhaps a database further down."""
    DataDirectory(tmp_path).close()
    create_nodes(*(tmp_path / node for node in nodes))
    assert refusal_for_serve(tmp_path, seeds=(), bootstrap_expect=None) is None
    assert has_data(tmp_path)
    with data_directory(tmp_path, 1) as folder:
        assert folder == tmp_path


@pytest.mark.parametrize("name", [":memory:", Path(":memory:"), ":memory:tests", "file::memory:?cache=shared"])
def test_the_name_of_an_in_memory_database_is_refused(ringhold: RunCommand, name: str | Path) -> None:
    """The error names the pytest fixture, and no directory is created."""
    with pytest.raises(RuntimeError, match=r"no in-memory database.*`ringhold_client`"):
        Client.local(name)
    assert "no in-memory database" in ringhold("set", "a", "b", "--local", str(name)).err
    assert list(Path().iterdir()) == []


@pytest.mark.long
def test_an_existing_directory_named_memory_opens(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its records stay available under the name that created it."""
    monkeypatch.chdir(tmp_path)
    for runs, name in enumerate(("./:memory:", ":memory:"), 1):
        with Client.local(name, timeout=60) as client:
            assert client.increment("runs") == runs
