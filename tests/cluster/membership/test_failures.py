"""Crashes, full disks and invalid starts of real nodes."""

import os
import shutil
import subprocess
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import pytest
from support.devices import small_disk
from support.gateways import replicas_have
from support.nodes import FEW_PARTITIONS, PARTITIONS, NodeProcess, metrics_of, node_processes, running_nodes, wait_until
from support.ports import free_ports

from ringhold import Client, Incomplete, Overloaded, RingholdError, Unavailable
from ringhold.api.limits import MIB

RECORDS = 60


def client_of(nodes: Sequence[NodeProcess], timeout_s: float = 10.0) -> Client:
    return Client([node.grpc for node in nodes], timeout=timeout_s)


def fill(client: Client) -> dict[bytes, bytes]:
    stored = {b"key:%d" % number: b"value:%d" % number for number in range(RECORDS)}
    for key, value in stored.items():
        client.set(key, value, indexes={"parity": b"even" if value[-1] % 2 == 0 else b"odd"})
    return stored


@pytest.mark.exhaustive
def test_a_crash_of_all_nodes_loses_no_write(three: Sequence[NodeProcess]) -> None:
    """After all nodes were killed and restarted, every acknowledged record and its index entries are there (P1)."""
    with client_of(three) as client:
        stored = fill(client)
        for node in three:
            node.kill()
        for node in three:
            node.start()
        for node in three:
            node.wait_until_ready()
        assert {key: client.get(key).value for key in stored} == stored
        found = [match.key for parity in (b"even", b"odd") for match in client.find("parity", parity)]
        assert sorted(found) == sorted(stored)


def test_a_crash_under_load_loses_no_write(three: Sequence[NodeProcess]) -> None:
    """After a crash under load, every Set that returned before it is there."""
    acknowledged: dict[bytes, bytes] = {}
    stop = threading.Event()

    def write() -> None:
        with client_of(three, timeout_s=1.0) as client:
            number = 0
            while not stop.is_set():
                number += 1
                key, value = b"load:%d" % (number % 200), b"%d" % number
                try:
                    client.set(key, value)
                except RingholdError:
                    acknowledged.pop(key, None)
                else:
                    acknowledged[key] = value

    writer = threading.Thread(target=write)
    writer.start()
    wait_until(lambda: len(acknowledged) >= 150, "150 keys were written")
    for node in three:
        node.kill()
    stop.set()
    writer.join()
    for node in three:
        node.start()
    for node in three:
        node.wait_until_ready()
    with client_of(three) as client:
        assert {key: client.get(key).value for key in acknowledged} == acknowledged


@pytest.mark.long
def test_all_operations_succeed_without_one_node(three: Sequence[NodeProcess]) -> None:
    """Without one of three nodes all operations succeed, and the node catches up after its restart (P6)."""
    with client_of(three) as client:
        stored = fill(client)
        three[2].kill()
        assert {key: client.get(key).value for key in stored} == stored
        stored |= {key: b"new" + value for key, value in stored.items()}
        for key, value in stored.items():
            client.set(key, value, indexes={"age": b"new"})
        assert {match.key for match in client.find("age", b"new")} == stored.keys()
        three[2].start()
        three[2].wait_until_ready()
    with client_of(three[2:]) as client:
        assert {key: client.get(key).value for key in stored} == stored


@pytest.mark.long
def test_without_a_quorum_only_stale_reads_succeed(three: Sequence[NodeProcess]) -> None:
    """Without two of three nodes only stale reads succeed. The other errors name what is missing (P5)."""
    with client_of(three) as client:
        stored = fill(client)
        wait_until(lambda: replicas_have(three[0].grpc, stored), "the follower has all records")
        for node in three[1:]:
            node.kill()
        # A node that still believes to be the leader would accept commands, whose outcome stays unknown.
        leaderless = f"ringhold_replicas_leaderless {PARTITIONS + 1}.0"
        wait_until(lambda: leaderless in metrics_of(three[0]), "the remaining node knows no leader")
        assert len(client.admin.status().unavailable_partitions) == PARTITIONS
        for refused in (
            lambda: client.set(b"key:1", b"new", timeout=3.0),
            lambda: client.get(b"key:2", timeout=3.0),
        ):
            began = time.monotonic()
            with pytest.raises(Unavailable) as caught:
                refused()
            assert time.monotonic() - began < 10
            assert caught.value.reason == "NO_PEERS"
            assert "no connection to any other node" in str(caught.value)
        with pytest.raises(Incomplete) as incomplete:
            list(client.find("parity", b"even", timeout=3.0))
        assert len(incomplete.value.details["missing"].split(",")) == PARTITIONS
        records = {key: client.get(key, consistency="stale") for key in stored}
        assert {key: record.value for key, record in records.items()} == stored
        assert all(record.stale and record.behind_ms != 0 for record in records.values())
        for node in three[1:]:
            node.start()
        for node in three[1:]:
            node.wait_until_ready()
        assert {key: client.get(key).value for key in stored} == stored


@pytest.mark.exhaustive
def test_sigterm_drains_and_exits_with_0(three: Sequence[NodeProcess]) -> None:
    """A node stops with exit code 0, whether others are running or not."""
    with client_of(three) as client:
        fill(client)
        assert [node.terminate() for node in three] == [0, 0, 0]
    assert all("stopped" in node.output for node in three)


@pytest.mark.long
def test_a_data_folder_in_use_is_refused(tmp_path: Path) -> None:
    """The data folder is locked, and the error names the process that uses it."""
    (node,) = node_processes(tmp_path, 1)
    with running_nodes([node]):
        grpc, http = free_ports(2)
        second = NodeProcess("second", f"127.0.0.1:{grpc}", f"127.0.0.1:{http}", node.data_dir)
        second.start()
        assert second.wait() == 1
        assert node.process is not None
        assert f"in use by process {node.process.pid}" in second.output
        assert "Traceback" not in second.output


@pytest.mark.long
def test_an_occupied_port_is_named(tmp_path: Path) -> None:
    """The error names the port, for gRPC and for HTTP."""
    (node,) = node_processes(tmp_path, 1)
    with running_nodes([node]):
        (free,) = free_ports(1)
        for number, (grpc, http, busy) in enumerate(
            ((node.grpc, f"127.0.0.1:{free}", node.grpc), (f"127.0.0.1:{free}", node.http, node.http))
        ):
            second = NodeProcess(f"busy-{number}", grpc, http, tmp_path / f"busy-{number}")
            second.start()
            assert second.wait() == 1
            assert busy in second.output
            assert "in use" in second.output


@pytest.mark.long
def test_a_folder_of_another_cluster_or_engine_is_refused(tmp_path: Path) -> None:
    """A data folder can't be used with another cluster name or engine."""
    (node,) = node_processes(tmp_path, 1)
    with running_nodes([node]):
        pass
    for flags, belongs in (
        (["--cluster", "other"], "cluster 'ringhold'"),
        (["--engine", "rocksdb"], "engine 'sqlite'"),
    ):
        node.arguments = flags
        node.start()
        assert node.wait() == 1
        assert belongs in node.output


@pytest.mark.long
def test_an_unknown_engine_is_a_usage_error(tmp_path: Path) -> None:
    """The error lists the available engines."""
    (node,) = node_processes(tmp_path, 1, ["--engine", "leveldb"])
    node.start()
    assert node.wait() == 2
    assert "sqlite" in node.output
    assert "rocksdb" in node.output


@pytest.mark.long
def test_clusters_of_the_same_name_do_not_merge(tmp_path: Path) -> None:
    """Two clusters with the same name don't merge if their addresses are mixed up (P10)."""
    first, second = (node_processes(tmp_path / name, 1)[0] for name in ("a", "b"))
    with running_nodes([first, second]):
        pass
    second.arguments = ["--seeds", f"{first.http},{second.http}"]
    shutil.copy(first.secret_file, second.secret_file)
    with running_nodes([first]), client_of([first]) as client:
        second.start()
        try:
            wait_until(lambda: "other_cluster_found" in second.output, "the seed of the other cluster is reported")
            wait_until(lambda: "no seed has answered" in second.output, "that is no answer")
        finally:
            second.kill()
        assert len(client.admin.topology().nodes) == 1


@pytest.mark.exhaustive
def test_a_joining_node_is_a_gateway_at_once(three: Sequence[NodeProcess], tmp_path: Path) -> None:
    """A joining node is a gateway for all keys at once, and soon part of the topology."""
    grpc, http = free_ports(2)
    fourth = NodeProcess(
        "node-4", f"127.0.0.1:{grpc}", f"127.0.0.1:{http}", tmp_path / "node-4", ["--seeds", three[0].http]
    )
    with running_nodes([fourth]), client_of(three) as client, client_of([fourth]) as newcomer:
        stored = fill(client)
        assert {key: newcomer.get(key).value for key in stored} == stored
        for asked in (client, newcomer):
            # The node is JOINING in epoch 2, but a slow test may only see it when it is NORMAL.
            wait_until(lambda: len(asked.admin.topology().nodes) == 4, "the fourth node has joined")  # noqa: B023
            states = {node.name: node.state for node in asked.admin.topology().nodes}
            assert states.pop("node-4") in {"JOINING", "NORMAL"}
            assert set(states.values()) == {"NORMAL"}


@pytest.mark.long
@pytest.mark.skipif(os.geteuid() != 0, reason="only root may mount a small device")
def test_a_full_disk_stops_the_node_and_loses_no_write(tmp_path: Path) -> None:
    """Without a reserve, a full disk stops the node.

    After more space is available, all acknowledged writes are there.
    """
    with small_disk(tmp_path / "disk", "6m") as disk:
        (node,) = node_processes(disk, 1, ["--disk-reserve-bytes", "0"])
        node.log = tmp_path / "full.log"
        acknowledged = {}
        with running_nodes([node]), client_of([node], timeout_s=2.0) as client:
            for number in range(10_000):
                key, value = b"%d" % number, os.urandom(20_000)
                try:
                    client.set(key, value)
                except RingholdError:
                    break
                acknowledged[key] = value
            assert node.wait() == 1
        assert acknowledged
        assert "space" in node.output
        subprocess.run(["mount", "-o", "remount,size=64m", str(disk)], check=True)
        with running_nodes([node]), client_of([node]) as client:
            assert {key: client.get(key).value for key in acknowledged} == acknowledged


@pytest.mark.long
@pytest.mark.skipif(os.geteuid() != 0, reason="only root may mount a small device")
def test_below_the_disk_reserve_only_sets_are_refused(tmp_path: Path) -> None:
    """Below the reserve, a single node refuses Sets but accepts reads and Deletes.

    With more space it accepts Sets again.
    """
    with small_disk(tmp_path / "disk", "48m") as disk:
        (node,) = node_processes(disk, 1, ["--disk-reserve-bytes", str(16 * MIB)])
        node.log = tmp_path / "short.log"
        with running_nodes([node]), client_of([node], timeout_s=0.5) as client:
            client.set(b"a", b"1")
            client.set(b"b", b"2")
            ballast = disk / "ballast"
            ballast.write_bytes(bytes(36 * MIB))
            wait_until(lambda: "disk_reserve_reached" in node.output, "the node reports the full disk")
            reported = next(line for line in node.output.splitlines() if "disk_reserve_reached" in line)
            assert "warning" in reported.lower()
            assert f"node={node.name}" in reported
            with pytest.raises(Overloaded) as caught:
                client.set(b"c", b"3")
            assert caught.value.reason == "DISK_FULL"
            assert client.get(b"a").value == b"1"
            assert client.delete(b"b") > 0
            assert "ringhold_disk_full 1.0" in metrics_of(node)
            assert client.admin.status().nodes[0].leadership_blockers == ("disk full",)
            ballast.unlink()
            wait_until(lambda: "disk_space_recovered" in node.output, "the node reports more space")
            client.set(b"c", b"3")
            assert node.is_ready()


@pytest.mark.exhaustive
@pytest.mark.skipif(os.geteuid() != 0, reason="only root may mount a small device")
@pytest.mark.parametrize("engine", ["sqlite", "rocksdb"])
def test_a_node_starts_on_a_full_disk(tmp_path: Path, engine: str) -> None:
    """Another program has filled the disk. The node serves reads and Deletes. With more space it accepts Sets."""
    with small_disk(tmp_path / "disk", "64m") as disk:
        (node,) = node_processes(disk, 1, ["--disk-reserve-bytes", str(16 * MIB), "--engine", engine])
        with running_nodes([node]), client_of([node]) as client:
            for number in range(100):
                client.set(b"%d" % number, bytes(10_000))
            wait_until((node.data_dir / "ballast").exists, "the node has a ballast")
        other = disk / "other"
        with other.open("wb", buffering=0) as file, suppress(OSError):
            while True:
                file.write(bytes(4096))
        assert os.statvfs(disk).f_bavail == 0
        with running_nodes([node]), client_of([node], timeout_s=5) as client:
            assert client.get(b"5").value == bytes(10_000)
            assert all(client.delete(b"%d" % number) for number in range(100))
            with pytest.raises(Overloaded):
                client.set(b"new", b"")
            other.unlink()
            wait_until(lambda: not client.admin.status().nodes[0].leadership_blockers, "the node has space")
            client.set(b"new", b"")


@pytest.mark.exhaustive
@pytest.mark.skipif(os.geteuid() != 0, reason="only root may mount a small device")
def test_a_node_with_a_full_disk_transfers_its_leaderships(tmp_path: Path) -> None:
    """The node transfers its leaderships and takes them back when there is space. No Set fails (P6)."""
    share = PARTITIONS // 3
    with small_disk(tmp_path / "disk", "48m") as disk:
        nodes = node_processes(tmp_path / "nodes", 3, FEW_PARTITIONS)
        full = nodes[0]
        full.data_dir = disk / full.name
        full.arguments = [*full.arguments, "--disk-reserve-bytes", str(16 * MIB)]
        with running_nodes(nodes), client_of(nodes) as client:
            wait_until(lambda: len(partitions_led_by(client, full.name)) >= share, "the node leads its partitions")
            ballast = disk / "ballast"
            ballast.write_bytes(bytes(34 * MIB))
            began, written = time.monotonic(), 0
            while partitions_led_by(client, full.name) or written < 100:
                client.set(b"key:%d" % (written % 100), b"%d" % written)
                written += 1
                assert time.monotonic() - began < 60
            for node in nodes:
                with client_of([node]) as lone:
                    lone.set(b"through " + node.name.encode(), b"1")
            ballast.unlink()
            wait_until(lambda: len(partitions_led_by(client, full.name)) >= share, "it leads them again")
            assert client.get(b"key:%d" % ((written - 1) % 100)).value == b"%d" % (written - 1)


def partitions_led_by(client: Client, name: str) -> set[int]:
    topology = client.admin.topology()
    return {number for number, partition in enumerate(topology.partitions) if partition.leader == name}


@pytest.mark.long
@pytest.mark.skipif(os.geteuid() != 0, reason="only root may mount a small device")
def test_a_read_only_folder_is_refused(tmp_path: Path) -> None:
    """A node with a read-only data folder stops with a clear error."""
    with small_disk(tmp_path / "disk", "6m") as disk:
        (node,) = node_processes(disk, 1)
        node.log = tmp_path / "read-only.log"
        with running_nodes([node]):
            pass
        subprocess.run(["mount", "-o", "remount,ro", str(disk)], check=True)
        node.start()
        assert node.wait() == 1
        assert "read-only" in node.output
        assert "Traceback" not in node.output
