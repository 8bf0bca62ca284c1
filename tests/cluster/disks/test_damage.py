"""Real nodes whose files were damaged while they were down."""

import json
import sqlite3
import subprocess
import sys
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

import pytest
from support.gateways import replicas_have
from support.nodes import NodeProcess, metrics_of, node_processes, run_ringhold, running_nodes, wait_until

from ringhold.api.client import Client
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.checksums import add_checksum, verify_checksum

pytestmark = pytest.mark.long

KEYS = [f"key:{number}" for number in range(40)]


def damage_rows(data_dir: Path) -> int:
    """Flip a bit in every stored record of a stopped node. Returns their number."""
    with sqlite3.connect(next(data_dir.rglob("rows.sqlite"))) as database:
        kind = bytes([keyspace.Kind.ROW])
        rows = database.execute("SELECT key, value FROM rows WHERE key >= ? AND key < ?", (kind, b"\x06")).fetchall()
        records = [(key, value) for key, value in rows if keyspace.group_of(key)]
        for key, value in records:
            damaged = value[:-1] + bytes([value[-1] ^ 1])
            database.execute("UPDATE rows SET value = ? WHERE key = ?", (damaged, key))
    database.close()
    return len(records)


def fill(nodes: Sequence[NodeProcess]) -> None:
    with Client([node.grpc for node in nodes]) as client:
        for key in KEYS:
            client.set(key, b"v" * 100, indexes={"i": "x"})


def test_damaged_records_are_served_by_other_nodes(three: Sequence[NodeProcess]) -> None:
    """Reads and queries through any gateway return all records, before and after a scrub."""
    fill(three)
    stored = {key.encode(): b"v" * 100 for key in KEYS}
    wait_until(lambda: replicas_have(three[0].grpc, stored), "node-1 has applied all writes")
    assert three[0].terminate() == 0
    assert damage_rows(three[0].data_dir) == len(KEYS)
    three[0].start()
    three[0].wait_until_ready()
    for node in three:
        with Client([node.grpc]) as client:
            assert {client.get(key).value for key in KEYS[:10]} == {b"v" * 100}
            assert len(list(client.find("i", "x", with_records=True))) == len(KEYS)
    ended = run_ringhold("scrub", "--all", "-o", "json", "--endpoints", three[1].grpc)
    reports = {report["node"]: report for report in json.loads(ended.stdout)["nodes"]}
    assert {name: bool(report["damage"]) for name, report in reports.items()}.keys() == {"node-1", "node-2", "node-3"}
    assert reports["node-2"]["damage"] == reports["node-3"]["damage"] == []
    assert ended.returncode == (1 if reports["node-1"]["damage"] else 0)
    with Client([node.grpc for node in three]) as client:
        assert {client.get(key).value for key in KEYS} == {b"v" * 100}


@pytest.mark.exhaustive
def test_the_runbook_rebuilds_a_replica_that_differs(tmp_path: Path) -> None:
    """A wrong value with a valid checksum is reported everywhere until the manual's command is run. Engines differ."""
    nodes = node_processes(tmp_path, 3, ["--partitions", "1"])
    for node, engine in zip(nodes, ("rocksdb", "sqlite", "sqlite"), strict=True):
        node.arguments = [*node.arguments, "--engine", engine]
    wrong, endpoints = nodes[1], ("--endpoints", nodes[0].grpc)
    manual = (Path(__file__).parents[3] / "docs/operate/troubleshoot.md").read_text()
    (rebuild,) = [line.split()[1:] for line in manual.splitlines() if line.endswith(" --rebuild") and "scrub" in line]
    stored = {key.encode(): b"v" * 100 for key in KEYS}
    with running_nodes(nodes):
        fill(nodes)
        wait_until(lambda: replicas_have(wrong.grpc, stored), "node-2 has applied all writes")
        assert wrong.terminate() == 0
        with closing(sqlite3.connect(next(wrong.data_dir.rglob("rows.sqlite")), isolation_level=None)) as database:
            key = keyspace.row_key(1, b"key:7")
            (row,) = database.execute("SELECT value FROM rows WHERE key = ?", (key,)).fetchone()
            changed = add_checksum(verify_checksum(row)[:-1] + b"w")
            database.execute("UPDATE rows SET value = ? WHERE key = ?", (changed, key))
        saved = run_ringhold("recover", "salvage", "--data-dir", str(wrong.data_dir), "--partition", "0")
        assert saved.returncode == 0
        assert "v" * 99 + "w" in saved.stdout
        refused = run_ringhold("scrub", "--node", "node-1", "--rebuild", *endpoints)
        assert refused.returncode != 0
        assert "were not rebuilt" in " ".join(refused.stderr.split())
        wrong.start()
        wrong.wait_until_ready()
        wait_until(lambda: run_ringhold("health", *endpoints).returncode == 0, "all nodes are connected")
        for command in ("scrub", "--all"), ("health",):
            ended = run_ringhold(*command, *endpoints)
            assert ended.returncode != 0
            assert "partition 0: node-2 differs from the majority in key 'key:7'" in " ".join(ended.stdout.split())
        lines = run_ringhold("scrub", "--all", "-o", "plain", *endpoints).stdout.splitlines()
        assert [line.split()[0] for line in lines if line.split()[4] != "0"] == ["node-2"]
        series = """ringhold_replica_differs{partition="0",replica="node-2",keys="key 'key:7'"} 1.0"""
        assert series in metrics_of(wrong)
        assert run_ringhold("scrub", "--all", "--rebuild", *endpoints).returncode == 2
        assert "rebuilding from another replica" in " ".join(run_ringhold(*rebuild, *endpoints).stdout.split())
        wait_until(lambda: all(series not in metrics_of(node) for node in nodes), "the report has ended")
        wait_until(lambda: run_ringhold("health", *endpoints).returncode == 0, "the cluster is healthy")
        reports = json.loads(run_ringhold("scrub", "--all", "-o", "json", *endpoints).stdout)["nodes"]
        assert [(each["damage"], each["replicas_uncompared"]) for each in reports] == [([], 0)] * 3
        assert replicas_have(wrong.grpc, stored)


@pytest.mark.exhaustive
def test_a_scrub_that_could_not_compare_fails(tmp_path: Path) -> None:
    """Its exit code must not say that the replicas agree."""
    node, peer = nodes = node_processes(tmp_path, 2, ["--partitions", "1", "--engine", "sqlite"])
    command = "scrub", "--endpoints", node.grpc
    with running_nodes(nodes):
        assert run_ringhold(*command).returncode == 0
        peer.kill()
        ended = run_ringhold(*command)
        assert "ringhold_replicas_uncompared 1.0" in metrics_of(node)
    assert ended.returncode == 4
    assert "the scrub is incomplete" in ended.stderr


def test_a_scrub_reports_damage_of_a_single_node(tmp_path: Path) -> None:
    """Without another replica the damage is reported, and undamaged records are still served."""
    (node,) = node_processes(tmp_path, 1)
    with running_nodes([node]):
        fill([node])
        clean = run_ringhold("scrub", "--endpoints", node.grpc)
        assert (clean.returncode, clean.stderr) == (0, "")
        assert node.terminate() == 0
        damage_rows(node.data_dir)
        node.start()
        node.wait_until_ready()
        ended = run_ringhold("scrub", "--node", "node-1", "--endpoints", node.grpc)
        table = ended.stdout
        assert ended.returncode == 1, ended.stderr
        assert all(f"'{key}'" in table for key in KEYS)
        assert "kept: there is no other copy" in table
        lost = run_ringhold("get", KEYS[0], "--endpoints", node.grpc)
        assert (lost.returncode, "only copy" in lost.stderr) == (1, True)
        assert run_ringhold("set", "new", "v", "--endpoints", node.grpc).returncode == 0
        assert "has found damage" in run_ringhold("status", "--endpoints", node.grpc).stdout
        refused = run_ringhold("scrub", "--node", "node-9", "--endpoints", node.grpc)
        assert (refused.returncode, "the nodes are node-1" in refused.stderr) == (2, True)


@pytest.mark.exhaustive
def test_only_one_scrub_runs_at_a_time(tmp_path: Path) -> None:
    """A second scrub is refused while one runs. When its caller exits, the next one can start."""
    (node,) = node_processes(tmp_path, 1)
    with running_nodes([node]):
        fill([node])
        command = [sys.executable, "-m", "ringhold", "scrub", "--rate", "1000", "--endpoints", node.grpc]
        slow = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        try:
            wait_until(
                lambda: "ringhold_scrub_read_bytes_total 0.0" not in metrics_of(node), "the first scrub has started"
            )
            refused = run_ringhold("scrub", "--endpoints", node.grpc)
            assert (refused.returncode, "already running" in refused.stderr) == (1, True)
        finally:
            slow.kill()
            slow.wait()
        wait_until(lambda: run_ringhold("scrub", "--endpoints", node.grpc).returncode == 0, "the next scrub runs")
        assert node.terminate() == 0
