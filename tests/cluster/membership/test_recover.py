"""Real nodes lose their quorum permanently and are recovered by `ringhold recover --unsafe`."""

import json
import shutil
from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest
from support.gateways import replicas_have
from support.nodes import NodeProcess, node_processes, run_ringhold, running_nodes, wait_until
from support.sample_records import start_and_wait

from ringhold import Client, ClusterMismatch, KeyNotFound, RingholdError
from ringhold.node.state.datadir.directory import DataDirectory
from ringhold.ring.hashing import partition_of

pytestmark = pytest.mark.long

KEYS = {b"key:%d" % number: b"value of %d" % number for number in range(120)}
INDEX = "tag"
TAG = b"all"


def folders(nodes: Iterable[NodeProcess]) -> list[str]:
    return [word for node in nodes for word in ("--data-dir", str(node.data_dir))]


def load(node: NodeProcess, survivors: Iterable[NodeProcess] = ()) -> None:
    """Write all records, and wait until the survivors have them."""
    with Client([node.grpc], timeout=10.0) as client:
        for key, value in KEYS.items():
            client.set(key, value, indexes={INDEX: [TAG]})
    for survivor in survivors:
        wait_until(partial(replicas_have, survivor.grpc, KEYS), f"the replicas of {survivor.name} have all records")


def lose(nodes: Sequence[NodeProcess], lost: Sequence[NodeProcess]) -> None:
    """Kill all nodes, and move the folders of the lost ones away."""
    for node in nodes:
        node.kill()
    for node in lost:
        node.data_dir.rename(node.data_dir.with_suffix(".dead"))


def bring_back(node: NodeProcess) -> None:
    """Start a lost node with its old folder, which operators must not do."""
    shutil.rmtree(node.data_dir, ignore_errors=True)
    node.data_dir.with_suffix(".dead").rename(node.data_dir)
    node.start()


def check_everything(node: NodeProcess) -> None:
    """Check that all records are there, that indexes are complete, and that writes work."""
    with Client([node.grpc], timeout=10.0) as client:
        assert {key: client.get(key).value for key in KEYS} == KEYS
        assert {match.key for match in client.find(INDEX, TAG)} == KEYS.keys()
        for key in KEYS:
            client.set(key, b"after", indexes={INDEX: [b"new"]})
        assert {match.key for match in client.find(INDEX, b"new")} == KEYS.keys()
        assert [match.key for match in client.find(INDEX, TAG, missing_ok=True)] == []


@pytest.mark.parametrize("engine", ["sqlite", pytest.param("rocksdb", marks=pytest.mark.exhaustive)])
def test_one_of_three_nodes_is_recovered(tmp_path: Path, engine: str) -> None:
    """Two of three nodes are lost. The third one, recovered, has every acknowledged record and accepts writes."""
    nodes = node_processes(tmp_path, 3, ["--engine", engine, "--partitions", "16"])
    with running_nodes(nodes):
        *lost, survivor = nodes
        load(nodes[0], [survivor])
        running = Client([node.grpc for node in nodes], timeout=10.0)
        running.get(next(iter(KEYS)))
        lose(nodes, lost)
        before = run_ringhold("recover", *folders([survivor]))
        assert before.returncode == 2
        assert "nothing was changed" in before.stderr
        ended = run_ringhold("recover", "--unsafe", "--yes", *folders([survivor]))
        assert ended.returncode == 0, ended.stderr
        assert "may be lost; the copies on" in ended.stdout
        assert "Never start these nodes again" in ended.stdout
        assert "without --seeds" in " ".join(ended.stdout.split())
        survivor.arguments = ["--engine", engine]
        start_and_wait([survivor])
        check_everything(survivor)
        check_old_client(running, survivor)
        refused_when_back(lost[0], survivor)


def check_old_client(client: Client, survivor: NodeProcess) -> None:
    """A client from before the recovery does not continue in the new cluster, which may have lost writes."""
    with client:
        for call in (client.get, client.delete):
            with pytest.raises(ClusterMismatch, match=survivor.grpc):
                call(next(iter(KEYS)))


def refused_when_back(dead: NodeProcess, survivor: NodeProcess) -> None:
    bring_back(dead)
    wait_until(
        lambda: "not in the one with id" in dead.output.rpartition("other_cluster_found")[2], "the lost node is refused"
    )
    with Client([survivor.grpc], timeout=10.0) as client:
        states = {each.node.name: each.node.state for each in client.admin.status().nodes}
    assert states[dead.name] == "REMOVED"
    assert states[survivor.name] == "NORMAL"
    assert dead.http_status("/health/ready") == 503


@pytest.mark.exhaustive
def test_three_of_five_nodes_are_recovered_by_a_plan(tmp_path: Path) -> None:
    """Two of five nodes are lost.

    The others are recovered by inspect, plan and apply, and most partitions lose nothing.
    """
    nodes = node_processes(tmp_path, 5, ["--partitions", "32"])
    with running_nodes(nodes):
        survivors, lost = nodes[:3], nodes[3:]
        load(nodes[0], survivors)
        lose(nodes, lost)
        reports = [tmp_path / f"{node.name}.json" for node in survivors]
        for node, report in zip(survivors, reports, strict=True):
            report.write_text(run_ringhold("recover", "inspect", *folders([node])).stdout)
        made = run_ringhold("recover", "plan", "--unsafe", *map(str, reports))
        assert made.returncode == 0, made.stderr
        assert "nothing is lost" in made.stderr
        plan = tmp_path / "plan.json"
        plan.write_text(made.stdout)
        verdicts = [group["verdict"] for group in json.loads(made.stdout)["content"]["groups"]]
        assert set(verdicts) == {"intact", "uncertain"}
        for node in survivors:
            ended = run_ringhold("recover", "apply", str(plan), "--yes", *folders([node]))
            assert ended.returncode == 0, ended.stderr
        start_and_wait(survivors)
        for node in survivors:
            check_nothing_is_missing(node)
        check_everything(survivors[0])
        start_again(survivors)


def check_nothing_is_missing(node: NodeProcess) -> None:
    with Client([node.grpc], timeout=10.0) as client:
        assert {key: client.get(key).value for key in KEYS} == KEYS


def start_again(survivors: Sequence[NodeProcess]) -> None:
    """The recovered cluster survives a crash of all nodes."""
    for node in survivors:
        node.kill()
    start_and_wait(survivors)
    with Client([survivors[-1].grpc], timeout=10.0) as client:
        assert {client.get(key).value for key in KEYS} == {b"after"}


@pytest.mark.exhaustive
def test_partitions_without_a_replica(tmp_path: Path) -> None:
    """With a single replica each, the partitions of two lost nodes stay lost, or are created empty on request."""
    nodes = node_processes(tmp_path, 3, ["--partitions", "8", "--replication-factor", "1"])
    with running_nodes(nodes):
        *lost, survivor = nodes
        load(nodes[0])
        kept = keys_on(survivor)
        assert 0 < len(kept) < len(KEYS)
        lose(nodes, lost)
        ended = run_ringhold("recover", "--unsafe", "--yes", *folders([survivor]))
        assert ended.returncode == 0, ended.stderr
        assert "requests fail with DATA_LOSS" in ended.stdout
        survivor.arguments = []  # without seeds, as `recover` advises
        start_and_wait([survivor])
        with Client([survivor.grpc], timeout=1.0) as client:
            assert {client.get(key).value for key in kept} == {KEYS[key] for key in kept}
            with pytest.raises(RingholdError):
                client.get(min(KEYS.keys() - kept))
        survivor.terminate()
        ended = run_ringhold("recover", "--unsafe", "--restart-empty", "--yes", *folders([survivor]))
        assert ended.returncode == 0, ended.stderr
        start_and_wait([survivor])
        with Client([survivor.grpc], timeout=10.0) as client:
            assert {match.key for match in client.find(INDEX, TAG, missing_ok=True)} == kept
        load(survivor)
        check_everything(survivor)


@pytest.mark.exhaustive
@pytest.mark.parametrize("engine", ["sqlite", pytest.param("rocksdb", marks=pytest.mark.exhaustive)])
def test_a_single_node_is_recovered_from_a_damaged_engine(tmp_path: Path, engine: str) -> None:
    """A single node with a damaged engine log refuses to start. After the recovery it has the remaining records."""
    (node,) = node_processes(tmp_path, 1, ["--engine", engine, "--partitions", "8"])
    with running_nodes([node]):
        load(node)
        node.kill()
        tear_log(node.data_dir)
        node.start()
        assert node.wait() == 1
        assert "DATA_LOSS: the engine in" in node.output
        assert "ringhold recover --unsafe" in node.output
        ended = run_ringhold("recover", "--unsafe", "--yes", *folders([node]))
        assert ended.returncode == 0, ended.stderr
        assert f"The engine of {node.name} has lost data: the last" in ended.stdout
        start_and_wait([node])
        left = what_is_left(node)
        assert 0 < len(left) < len(KEYS)
        assert left.items() <= KEYS.items()
        load(node)
        check_everything(node)
        node.kill()
        start_and_wait([node])


def tear_log(folder: Path) -> None:
    """Invert some bytes in the middle of the engine's log. The engine drops everything after them.

    Zeros would not always be damage: an eighth of SQLite's log is free space of pages, which has zeros already.
    """
    engine = folder / "engine"
    logs = [*engine.glob("*-wal"), *engine.glob("rows.rocksdb/*.log")]
    log = max(logs, key=lambda path: path.stat().st_size)
    content = bytearray(log.read_bytes())
    middle = (valid_wal_bytes(bytes(content)) if log.suffix != ".log" else len(content)) * 4 // 5
    content[middle : middle + 64] = bytes(byte ^ 0xFF for byte in content[middle : middle + 64])
    log.write_bytes(content)


def valid_wal_bytes(wal: bytes) -> int:
    """The size of the frames since SQLite has last restarted this WAL. They have its salts; older ones may follow.

    See https://www.sqlite.org/fileformat2.html#the_write_ahead_log.
    """
    frame_bytes = 24 + int.from_bytes(wal[8:12], "big")
    position = 32
    while wal[position + 8 : position + 16] == wal[16:24]:
        position += frame_bytes
    return position


def what_is_left(node: NodeProcess) -> dict[bytes, bytes]:
    left = {}
    with Client([node.grpc], timeout=10.0) as client:
        for key in KEYS:
            with suppress(KeyNotFound):
                left[key] = client.get(key).value
    return left


@pytest.mark.exhaustive
def test_a_single_node_without_an_engine_can_not_be_recovered(tmp_path: Path) -> None:
    """If a single node has lost its whole engine, the error says how to start with an empty one."""
    (node,) = node_processes(tmp_path, 1, ["--partitions", "4"])
    with running_nodes([node]):
        load(node)
        node.kill()
        shutil.rmtree(node.data_dir / "engine")
        node.start()
        assert node.wait() == 1
        refused = run_ringhold("recover", "--unsafe", "--yes", *folders([node]))
        assert refused.returncode == 1
        assert "the node has no data left" in " ".join(refused.stderr.split())
        assert "start the nodes with empty ones" in " ".join(refused.stderr.split())
        shutil.rmtree(node.data_dir)
        start_and_wait([node])
        load(node)
        check_everything(node)


def keys_on(node: NodeProcess) -> set[bytes]:
    """The keys of the partitions that the node leads."""
    with Client([node.grpc], timeout=10.0) as client:
        led = {each.number for each in client.admin.topology().partitions if each.leader == node.name}
    return {key for key in KEYS if partition_of(key, 8) in led}


def test_a_running_node_is_not_recovered(tmp_path: Path) -> None:
    """The command refuses a folder that is in use, or whose cluster has a quorum."""
    nodes = node_processes(tmp_path, 1, ["--partitions", "4"])
    with running_nodes(nodes):
        refused = run_ringhold("recover", "--unsafe", "--yes", *folders(nodes))
        assert refused.returncode == 1
        assert "is in use by process" in refused.stderr
        load(nodes[0])
        nodes[0].terminate()
        needless = run_ringhold("recover", "--unsafe", "--yes", *folders(nodes))
        assert needless.returncode == 1
        assert "Start the nodes" in needless.stderr
        start_and_wait(nodes)
        check_nothing_is_missing(nodes[0])
    assert DataDirectory(nodes[0].data_dir).identity() is not None


@pytest.mark.exhaustive
def test_declared_indexes_outlive_partitions_that_are_created_empty(tmp_path: Path) -> None:
    """Such a partition gets the catalog again. Its records from before that are indexed by a build."""
    nodes = node_processes(tmp_path, 3, ["--partitions", "8", "--replication-factor", "1"])
    with running_nodes(nodes):
        *lost, survivor = nodes
        with Client([survivor.grpc], timeout=30.0) as client:
            client.create_index("declared", fields=["a"])
        lose(nodes, lost)
        ended = run_ringhold("recover", "--unsafe", "--restart-empty", "--yes", *folders([survivor]))
        assert ended.returncode == 0, ended.stderr
        start_and_wait([survivor])
        with Client([survivor.grpc], timeout=30.0) as client:
            for key in KEYS:
                client.set(key, b'{"a": "x"}')
            assert [each.name for each in client.list_indexes()] == ["declared"]
            client.create_index("declared", fields=["a"])
            assert {match.key for match in client.find("declared", "x")} == KEYS.keys()
