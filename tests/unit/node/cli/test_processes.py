"""Running nodes as child processes: checks before the start, readiness, output and exit."""

import asyncio
import signal
import socket
from pathlib import Path

import pytest
from support.ports import free_ports
from support.virtual_time import pass_time, virtual_time

from ringhold.api.views.errors import CommandFailed
from ringhold.node.cli import processes
from ringhold.node.cli.commands.dev import data_directory
from ringhold.node.cli.processes import (
    LocalNode,
    NodeProcesses,
    exit_text,
    finishes_before,
    is_ready,
    read_lines,
)
from ringhold.node.local.children import local_nodes


def node(folder: Path, grpc: int, http: int) -> LocalNode:
    return local_nodes(folder, [grpc, http])[0]


async def test_occupied_port(tmp_path: Path) -> None:
    """A port that is in use is reported before any node is started."""
    with socket.create_server(("127.0.0.1", 0)) as occupied:
        port = occupied.getsockname()[1]
        with pytest.raises(CommandFailed, match=f"can't listen on 127.0.0.1:{port}: Address already in use"):
            await NodeProcesses(nodes=[node(tmp_path, 1024, port)], report=print).__aenter__()
    assert not (tmp_path / "node-1").exists()


@virtual_time
async def test_a_slow_start_is_reported_and_awaited(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    answers = iter([False] * 100 + [True])

    async def slow_probe(_http: str) -> bool:
        await pass_time(1)
        return next(answers)

    monkeypatch.setattr(processes, "is_ready", slow_probe)
    lines: list[str] = []
    await NodeProcesses(nodes=[node(tmp_path, 1, 2)], report=lambda _, line: lines.append(line)).wait_until_ready()
    assert lines[-1] == "still starting after 94 s; Ctrl-C stops it"


@pytest.mark.long
async def test_exit_before_ready(tmp_path: Path) -> None:
    """If a node exits before it serves, the start fails, and the output of the node has been shown."""
    (tmp_path / "node-1").mkdir()
    lines: list[str] = []
    with socket.create_server(("127.0.0.1", 0)) as one, socket.create_server(("127.0.0.1", 0)) as two:
        ports = [each.getsockname()[1] for each in (one, two)]
    cluster = NodeProcesses(
        nodes=[node(tmp_path, *ports)], report=lambda _, line: lines.append(line), arguments=["--engine", "none"]
    )
    async with cluster:
        with pytest.raises(CommandFailed, match=r"node-1 did not start: it exited with code 2; see its output above"):
            await cluster.wait_until_ready()
        await cluster.wait_until_exited()
        assert await cluster.stop() == []
    assert "ringhold: --engine: must be sqlite or rocksdb, not 'none'" in lines


@pytest.mark.exhaustive
async def test_local_nodes_do_not_use_the_tls_of_another_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Variables with which commands reach a cluster with TLS don't stop `ringhold dev`."""
    monkeypatch.setenv("RINGHOLD_TLS_CA_FILE", "ca.crt")
    (tmp_path / "node-1").mkdir()
    async with NodeProcesses(nodes=[node(tmp_path, *free_ports(2))], report=lambda *_: None) as cluster:
        await cluster.wait_until_ready()
        assert await cluster.stop() == []


@pytest.mark.parametrize(("existing", "nodes"), [(3, 1), (1, 3)])
def test_folder_of_another_cluster(existing: int, nodes: int, tmp_path: Path) -> None:
    """A folder with the data of another number of nodes is rejected."""
    for number in range(existing):
        (tmp_path / f"node-{number + 1}").mkdir()
    with (
        pytest.raises(CommandFailed, match=f"holds a cluster of {existing} nodes?: add --nodes {existing}"),
        data_directory(tmp_path, nodes),
    ):
        pytest.fail("the folder was accepted")


def test_data_folder(tmp_path: Path) -> None:
    """A temporary folder is deleted at the end. A given one is kept."""
    with data_directory(None, 3) as folder:
        assert folder.is_dir()
    assert not folder.exists()
    with data_directory(tmp_path / "new", 3) as folder:
        assert folder == tmp_path / "new"
    (tmp_path / "node-1").mkdir()
    with data_directory(tmp_path, 1):
        pass
    assert tmp_path.is_dir()


async def test_lines(monkeypatch: pytest.MonkeyPatch) -> None:
    """Output is read line by line. A very long line is split, and the last line may lack its end."""
    monkeypatch.setattr(processes, "LINE_BYTES_MAX", 10)
    stream = asyncio.StreamReader()
    stream.feed_data(b"one\n\ntwo \xff\n" + b"x" * 20)
    lines = read_lines(stream)
    assert [await anext(lines) for _ in range(4)] == ["one", "", "two \ufffd", "x" * 20]
    stream.feed_data(b"end")
    stream.feed_eof()
    assert [line async for line in lines] == ["end"]


async def test_unused_address_is_not_ready(unused_address: str) -> None:
    """A node is not ready if its address refuses connections."""
    assert not await is_ready(unused_address)


@pytest.fixture
def unused_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return f"127.0.0.1:{probe.getsockname()[1]}"


async def test_finishes_before() -> None:
    """An error of the work is raised. If `stop` is set first, the work is cancelled."""
    stop = asyncio.Event()
    assert await finishes_before(asyncio.sleep(0), stop)

    async def fail() -> None:
        raise CommandFailed("no")

    with pytest.raises(CommandFailed):
        await finishes_before(fail(), stop)
    stop.set()
    assert not await finishes_before(asyncio.Event().wait(), stop)


def test_exit_text() -> None:
    """The text distinguishes exit codes and signals."""
    assert exit_text(3) == "exited with code 3"
    assert exit_text(-signal.SIGTERM) == "was killed by SIGTERM"
