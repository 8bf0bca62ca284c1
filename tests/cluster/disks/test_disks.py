"""Lost, copied and restored disks: real nodes detect each, and their error messages name the next step."""

import json
import re
import shutil
import signal
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest
from support.nodes import NodeProcess, node_processes, run_ringhold, running_nodes, wait_until
from support.ports import free_ports

from ringhold import Client
from ringhold.node.control.quorum_recovery.inspection import open_stopped_node
from ringhold.node.state.datadir.directory import IDENTITY_FILE, DataDirectory, parse_identity
from ringhold.node.state.own_records.reported_positions import ReportedPosition, ReportedPositions
from ringhold.node.state.storage.synced_position import POSITION_FILE, EnginePosition, new_engine_id, read_position_file

pytestmark = pytest.mark.long

DELETE_NOTHING = re.compile(r"delete (nothing|no data)", re.IGNORECASE)


@pytest.fixture
def two(tmp_path: Path) -> Iterator[Sequence[NodeProcess]]:
    """Two nodes, because a problem with a disk is detected by the other node."""
    with running_nodes(node_processes(tmp_path, 2)) as nodes:
        yield nodes


def copy_of(node: NodeProcess, folder: Path) -> NodeProcess:
    """A node on a copy of the disk, with other addresses."""
    shutil.copytree(node.data_dir, folder)
    grpc, http = free_ports(2)
    return NodeProcess("copy", f"127.0.0.1:{grpc}", f"127.0.0.1:{http}", folder, node.arguments)


def store_something(node: NodeProcess) -> None:
    with Client([node.grpc]) as client:
        for number in range(20):
            client.set(b"%d" % number, b"v")


@pytest.mark.exhaustive
def test_an_older_copy_stops(two: Sequence[NodeProcess], tmp_path: Path) -> None:
    """Of two processes with the same identity, the one that started earlier stops and says why."""
    node = two[1]
    node.kill()
    copy = copy_of(node, tmp_path / "copied")
    node.start()
    node.wait_until_ready()
    copy.start()
    assert copy.wait() == 1
    by_gossip = f"another process with this node's identity is running at {node.http}"
    by_a_stream = "an old state of the disk"  # if a report of its position arrives first
    assert by_gossip in copy.output or by_a_stream in copy.output
    assert node.is_running
    assert node.is_ready()


@pytest.mark.exhaustive
def test_a_copy_that_lacks_nothing_replaces_its_original(two: Sequence[NodeProcess], tmp_path: Path) -> None:
    """It can't be told from a restart at another address. The original, which was paused meanwhile, stops."""
    other, node = two
    store_something(node)
    node.signal(signal.SIGSTOP)
    copy = copy_of(node, tmp_path / "copied")
    try:
        copy.start()
        with Client([other.grpc], timeout=60) as client:
            client.set("needs both nodes", "v")
        node.signal(signal.SIGCONT)
        assert node.wait() == 1
    finally:
        copy.kill()
    assert DELETE_NOTHING.search(node.output)


@pytest.mark.exhaustive
def test_restarted_copies_of_a_stopped_cluster_stop_no_original(two: Sequence[NodeProcess], tmp_path: Path) -> None:
    """Their generations pass those of the originals. Each copy stops at each start, and is told to delete nothing."""
    store_something(two[0])
    for node in two:
        node.terminate()
    copies = [copy_of(node, tmp_path / f"copy-of-{node.name}") for node in two]
    for node in two:
        node.start()
    for node in two:
        node.wait_until_ready()
    with Client([two[0].grpc]) as client:
        client.set("after the copy", "kept")
    for _ in range(3):
        for copy in copies:
            copy.start()
            try:
                assert copy.wait() == 1
            finally:
                copy.kill()
    assert generation_of(copies[0]) > generation_of(two[0])
    assert len(DELETE_NOTHING.findall(copies[0].output)) >= 6
    for node in two:
        with Client([node.grpc]) as client:
            assert client.get("after the copy").value == b"kept"


def test_a_restored_disk_is_refused_and_rebuilt(two: Sequence[NodeProcess], tmp_path: Path) -> None:
    """The node reports how old the disk is. After the engine is removed, it starts with a higher generation."""
    node = two[1]
    store_something(node)
    node.kill()
    shutil.copytree(node.data_dir, tmp_path / "backup")
    folder = DataDirectory(node.data_dir)
    folder.start_generation(above=5)  # as after several more restarts
    folder.close()
    node.start()
    node.wait_until_ready()
    node.kill()
    shutil.rmtree(node.data_dir)
    shutil.copytree(tmp_path / "backup", node.data_dir)
    node.start()
    assert node.wait() == 1
    known = "the other nodes know generation 7 of this node, but here it is 2"  # from gossip or from a peer's hello
    assert known in node.output or "this node has reported batch" in node.output
    assert "old state of the disk" in node.output.splitlines()[-1]
    shutil.rmtree(node.data_dir / "engine")
    node.start()
    wait_until(lambda: generation_of(node) == 8, "its generation is higher than the known one")
    assert "it is empty: its files were lost" in node.output
    wait_until(node.is_ready, "it has rejoined the cluster")


def generation_of(node: NodeProcess) -> int:
    return parse_identity((node.data_dir / IDENTITY_FILE).read_bytes()).generation


@pytest.mark.exhaustive
@pytest.mark.parametrize("engine", ["sqlite", pytest.param("rocksdb", marks=pytest.mark.exhaustive)])
def test_a_backup_of_the_last_generation_is_refused(tmp_path: Path, engine: str) -> None:
    """The restored node has the next generation, as after a restart, but the other node knows its engine's position."""
    nodes = node_processes(tmp_path, 2, ["--engine", engine])
    with running_nodes(nodes):
        other, node = nodes
        node.wait_until_ready()
        store_something(node)
        for each in nodes:
            each.terminate()
        shutil.copytree(node.data_dir, tmp_path / "backup")
        for each in nodes:
            each.start()
        node.wait_until_ready()
        store_something(node)
        for each in nodes:
            each.terminate()
        generation = generation_of(node)
        shutil.rmtree(node.data_dir)
        shutil.copytree(tmp_path / "backup", node.data_dir)
        identity = DataDirectory(node.data_dir)
        identity.start_generation(above=generation)  # as if the backup were from the last generation
        identity.close()
        for each in nodes:
            each.start()
        assert node.wait() == 1
        assert "this node has reported batch" in node.output
        assert "perhaps a restored backup" in node.output
        assert other.is_running
        shutil.rmtree(node.data_dir / "engine")
        node.start()
        wait_until(node.is_ready, "it is ready again")
        assert node.is_running


@pytest.mark.exhaustive
def test_a_wrong_claim_is_overruled(two: Sequence[NodeProcess]) -> None:
    """The error names the command. The node keeps its replicas, without which two nodes have no majority."""
    other, node = two
    store_something(node)
    for each in two:
        each.kill()
    node_id = parse_identity((node.data_dir / IDENTITY_FILE).read_bytes()).node_id
    with open_stopped_node(other.data_dir) as stopped:
        positions = ReportedPositions(stopped.engine)
        position = EnginePosition(new_engine_id(40, lambda _: 7), 10**9)
        positions.record(node_id, ReportedPosition.of_own_engine(node_id, 40, 0, position))  # as from a copy
        positions.save()
    for each in two:
        each.start()
    assert node.wait() == 1
    assert "ringhold recover trust --data-dir DIR --generation 40" in node.output
    trusted = run_ringhold("recover", "trust", "--data-dir", str(node.data_dir), "--generation", "40", "--unsafe")
    assert trusted.returncode == 0, trusted.stderr
    node.start()
    node.wait_until_ready()
    with Client([node.grpc]) as client:
        assert client.get(b"7").value == b"v"
    assert "engine_lost" not in node.output


@pytest.mark.exhaustive
def test_a_node_without_its_engine_rejoins_without_replicas(three: Sequence[NodeProcess]) -> None:
    """The node keeps its id, reports the loss and creates no initial replicas. The other nodes continue to serve."""
    node, others = three[0], three[1:]
    store_something(node)
    node.kill()
    shutil.rmtree(node.data_dir / "engine")
    for _ in range(2):
        node.start()
        node.wait_until_ready()
        node.kill()
    assert node.output.count("engine_lost") == 1
    assert "initial_replicas=0" in node.output
    with Client([other.grpc for other in others]) as client:
        assert client.get(b"7").value == b"v"
        assert len(client.admin.topology().nodes) == 3


def test_a_single_node_without_its_engine_does_not_start(tmp_path: Path) -> None:
    """A single node without its engine reports DATA_LOSS and how to continue."""
    (node,) = node_processes(tmp_path, 1)
    with running_nodes([node]):
        store_something(node)
        node.kill()
        shutil.rmtree(node.data_dir / "engine")
        node.start()
        assert node.wait() == 1
    assert "DATA_LOSS: the engine in" in node.output
    assert "ringhold recover --unsafe" in node.output


@pytest.mark.parametrize("engine", ["sqlite", "rocksdb"])
def test_a_waiting_founder_keeps_its_id_unless_its_engine_is_removed(tmp_path: Path, engine: str) -> None:
    """The other founders may have chosen it already. Without its engine, it may be an image of a later voter."""
    node = node_processes(tmp_path, 3, ["--engine", engine])[1]

    def id_of_a_killed_start() -> str:
        starts = node.output.count("bootstrap_waiting") if node.log.exists() else 0
        node.start()
        wait_until(lambda: node.log.exists() and node.output.count("bootstrap_waiting") > starts, "the node waits")
        node.kill()
        return json.loads((node.data_dir / IDENTITY_FILE).read_text())["identity"]["node_id"]

    first = id_of_a_killed_start()
    assert read_position_file(node.data_dir / POSITION_FILE).position.sequence > 0, "a power cut would leave no batch"
    assert id_of_a_killed_start() == first
    shutil.rmtree(node.data_dir / "engine")
    assert id_of_a_killed_start() != first
