"""This version serves everything that the earlier releases have acknowledged, after they were killed."""

import json
import signal
import subprocess
import sys
from dataclasses import replace

import pytest
from releases.old_program import increment_with_ids
from releases.stopped_clusters import (
    ENGINES,
    FIXTURE_HOST,
    FIXTURE_NAMES,
    StoppedCluster,
    run_command,
    stored_level,
    unpack_cluster,
    write_cluster,
)
from releases.upgraded_folders import stored_records, topology_of, upgrade
from support.nodes import run_ringhold, running_nodes, wait_until
from support.ports import free_ports
from support.releases import (
    RELEASE_0_1,
    RELEASE_0_1_FORMAT_1,
    RELEASE_0_2,
    RELEASE_0_3,
    RELEASE_0_4,
    RELEASE_0_5,
    RELEASE_0_6,
    RELEASE_0_7,
    RELEASE_0_8,
    RELEASE_0_9,
    RELEASE_0_10,
    RELEASE_0_11,
    RELEASE_0_12,
)

from ringhold import DecommissionNode, DuplicateValue, RequestOutcome, RingholdError, SetReplicationFactor
from ringhold.ring.topology import FEATURE_LEVEL, FEATURE_LEVEL_MIN

MONTH_S = 30 * 24 * 3600

SOURCES = pytest.mark.parametrize("source", [unpack_cluster, pytest.param(write_cluster, marks=pytest.mark.exhaustive)])
EACH_ENGINE = pytest.mark.parametrize("engine", ["rocksdb", pytest.param("sqlite", marks=pytest.mark.exhaustive)])


def stored(release, level, engine, *marks):
    return pytest.param(release, level, engine, marks=marks, id=f"{FIXTURE_NAMES[release]}-{engine}")


def with_own_secrets(nodes):
    """As with a command line of format 1, which names no file with a secret."""
    return [replace(node, environment={"RINGHOLD_CLUSTER_SECRET_FILE": ""}) for node in nodes]


@pytest.mark.long
@SOURCES
@EACH_ENGINE
def test_format_1_is_served_after_its_upgrade(source, engine, tmp_path):
    """Records are as they were, no version returns, and no request is applied again."""
    cluster = source(tmp_path, RELEASE_0_1_FORMAT_1, engine)
    assert cluster.has_log_tails()
    assert upgrade("--yes", *cluster.directories) == 0
    with running_nodes(with_own_secrets(cluster.nodes(3))) as nodes, cluster.client(nodes) as client:
        cluster.assert_is_served(nodes)
        with pytest.raises(RingholdError) as refusal:
            client.set("repeated", "once", request_id=b"request", anchor=1)
        assert refusal.value.reason == "REQUEST_EXPIRED"
        assert client.resolve(request_id=b"request", anchor=1, key="repeated").outcome is RequestOutcome.UNKNOWN
        notes = cluster.notes
        versions = {key: record["version"] for key, record in notes["records"].items()} | notes["deleted"]
        for key, version in sorted(versions.items(), key=lambda each: -each[1]):
            assert client.set(bytes.fromhex(key), "next") > version


@pytest.mark.long
@SOURCES
@EACH_ENGINE
def test_format_2_is_served(source, engine, tmp_path):
    """Records, TTLs, typed indexes, users and tokens need no conversion."""
    cluster = source(tmp_path, RELEASE_0_1, engine)
    assert cluster.has_log_tails()
    nodes = cluster.nodes(3)
    with running_nodes(nodes), cluster.client(nodes) as client, cluster.client(nodes, "shop") as shop:
        cluster.assert_is_served(nodes)
        assert MONTH_S - 3600 < client.get("session").ttl_s <= MONTH_S
        assert [match.decoded_index_value for match in client.find("typed", start=-10, end=10)] == [-7, 2.5]
        assert client.increment("counter") == 42
        assert shop.get("user/1").key == b"user/1"
        with pytest.raises(RingholdError) as refusal:
            shop.get("counter")
        assert refusal.value.reason == "PERMISSION_DENIED"


@SOURCES
@pytest.mark.parametrize(
    ("release", "old_level", "engine"),
    [
        # CI opens the oldest format, the last one below the minimum level, and that of the previous release.
        stored(RELEASE_0_2, 2, "rocksdb", pytest.mark.exhaustive),
        stored(RELEASE_0_2, 2, "sqlite", pytest.mark.long),
        stored(RELEASE_0_3, 3, "rocksdb", pytest.mark.exhaustive),
        stored(RELEASE_0_3, 3, "sqlite", pytest.mark.exhaustive),
        stored(RELEASE_0_4, 4, "rocksdb", pytest.mark.exhaustive),
        stored(RELEASE_0_4, 4, "sqlite", pytest.mark.exhaustive),
        stored(RELEASE_0_5, 5, "rocksdb", pytest.mark.exhaustive),
        stored(RELEASE_0_5, 5, "sqlite", pytest.mark.exhaustive),
        stored(RELEASE_0_6, 6, "rocksdb", pytest.mark.exhaustive),
        stored(RELEASE_0_6, 6, "sqlite", pytest.mark.exhaustive),
        stored(RELEASE_0_7, 6, "rocksdb", pytest.mark.exhaustive),
        stored(RELEASE_0_7, 6, "sqlite", pytest.mark.exhaustive),
        stored(RELEASE_0_8, 7, "rocksdb", pytest.mark.exhaustive),
        stored(RELEASE_0_8, 7, "sqlite", pytest.mark.exhaustive),
        stored(RELEASE_0_9, 8, "rocksdb", pytest.mark.exhaustive),
        stored(RELEASE_0_9, 8, "sqlite", pytest.mark.exhaustive),
        stored(RELEASE_0_10, 8, "rocksdb", pytest.mark.exhaustive),
        stored(RELEASE_0_10, 8, "sqlite", pytest.mark.exhaustive),
        stored(RELEASE_0_11, 8, "rocksdb", pytest.mark.exhaustive),
        stored(RELEASE_0_11, 8, "sqlite", pytest.mark.long),
        stored(RELEASE_0_12, 9, "rocksdb"),
        stored(RELEASE_0_12, 9, "sqlite", pytest.mark.long),
    ],
)
def test_later_formats_are_served_before_and_after_the_level_is_raised(release, old_level, source, engine, tmp_path):
    """Declared indexes keep their entries and claims, a scrub agrees with them, and no request is applied again."""
    cluster = source(tmp_path, release, engine)
    assert cluster.has_log_tails()
    nodes = cluster.nodes(3)
    with running_nodes(nodes), cluster.client(nodes) as client:
        for level in (FEATURE_LEVEL_MIN, FEATURE_LEVEL):
            assert client.admin.status().feature_level == level
            wait_until(lambda level=level: stored_level(nodes[0]) == level, "the level is stored")
            # Log time stood still in the fixture, so no outcome has expired.
            if "numbers" in cluster.notes:
                repeated = increment_with_ids(client, nodes[0].grpc, cluster.notes["tokens"]["root"])
                assert repeated == cluster.notes["numbers"] == [1] * 16
            cluster.assert_is_served(nodes)
            assert [match.key for match in client.find("by_tag", ("b", 50))] == [b"member/%d" % n for n in range(4)]
            with pytest.raises(DuplicateValue) as refusal:
                client.set("member/new", '{"email": "m1"}')
            assert refusal.value.other_key == b"member/0"
            if old_level >= 3:
                assert client.count_matches("adults") == 4
                assert [(each.prefix, each.bytes_max) for each in client.admin.quotas()] == [(b"member/", 1_000_000)]
            if old_level >= 4:
                assert client.count_matches("second_tag", "b") == 6
            assert "not fully compared" not in run_command(cluster, nodes, "scrub", "--all")
            run_command(cluster, nodes, "cluster", "upgrade")


@pytest.mark.long
@pytest.mark.parametrize("command", ["serve", "serve with seeds", "dev", "recover"])
def test_the_refusal_of_format_1_names_the_upgrade(command, tmp_path):
    """It comes before the complaint about the cluster secret, which the upgrade creates."""
    unpack_cluster(tmp_path, RELEASE_0_1_FORMAT_1, "sqlite")
    grpc, http = (f"127.0.0.1:{port}" for port in free_ports(2))
    serve = ["serve", "--data-dir", str(tmp_path / "node-1"), "--grpc", grpc, "--http", http]
    arguments = {
        "serve": serve,
        "serve with seeds": [*serve, "--seeds", f"{http},{FIXTURE_HOST}:1"],
        "dev": ["dev", "--data-dir", str(tmp_path), "--base-port", grpc.partition(":")[2]],
        "recover": ["recover", "--data-dir", str(tmp_path / "node-1")],
    }
    done = run_ringhold(*arguments[command])
    assert done.returncode == 1
    assert "has storage format 1" in done.stderr
    assert "ringhold upgrade" in done.stderr.splitlines()[-1]


@pytest.mark.exhaustive
@pytest.mark.parametrize("engine", ENGINES)
def test_the_earlier_release_serves_a_reverted_cluster(engine, tmp_path):
    """The way back also works after the upgraded cluster has run."""
    RELEASE_0_1_FORMAT_1.unpack()
    cluster = unpack_cluster(tmp_path, RELEASE_0_1_FORMAT_1, engine)
    assert upgrade("--yes", tmp_path) == 0
    with running_nodes(cluster.nodes(3)) as nodes, cluster.client(nodes) as client:
        client.set("user/1", "lost by the revert")
    for directory in cluster.directories:  # as on three machines
        assert upgrade("--revert", "--yes", directory) == 0
    with running_nodes(cluster.nodes(3, release=RELEASE_0_1_FORMAT_1)) as nodes:
        cluster.run_old_program("compare", nodes)


@pytest.mark.exhaustive
def test_a_missing_node_joins_again_and_gets_its_data(tmp_path):
    """The upgraded replicas have no log, so the new node must get snapshots. It then serves without the others."""
    cluster = unpack_cluster(tmp_path, RELEASE_0_1_FORMAT_1, "sqlite")
    (tmp_path / "node-3").rename(tmp_path / "dead")
    assert upgrade("--yes", tmp_path) == 0
    with running_nodes(cluster.nodes(3)) as nodes, cluster.client(nodes) as client:
        for name, copies in (("node-1", 2), ("node-2", 1)):
            wait_until(lambda: not client.admin.status().moves, "the replicas have moved")
            client.admin.change(DecommissionNode(name), SetReplicationFactor(copies))
        assert [node.wait() for node in nodes[:2]] == [0, 0]
        cluster.assert_is_served(nodes[2:])


@pytest.mark.exhaustive
def test_moves_in_progress_are_completed(tmp_path):
    """Five nodes with three replicas, of which one is leaving and can't, because a target of its replicas is down."""
    cluster = StoppedCluster(tmp_path, "sqlite")
    with running_nodes(cluster.nodes(5, host=FIXTURE_HOST, release=RELEASE_0_1_FORMAT_1)) as nodes:
        cluster.run_old_program("fill", nodes)
        cluster.run_old_program("plan", nodes)
        (target,) = [node for node in nodes if node.name == cluster.notes["target"]]
        target.signal(signal.SIGSTOP)
        cluster.run_old_program("decommission", [node for node in nodes if node is not target])
    assert upgrade("--yes", tmp_path) == 0
    states = {node.name: node.state for node in topology_of(tmp_path / "node-2", "sqlite").nodes}
    assert states == {"node-1": "LEAVING"} | {f"node-{number}": "NORMAL" for number in range(2, 6)}
    assert stored_records(cluster.directories, "sqlite") == cluster.notes["records"]
    leaving, *staying = cluster.nodes(5)
    try:
        leaving.start()
        with running_nodes(staying):
            assert leaving.wait() == 0
            cluster.assert_is_served(staying)
    finally:
        leaving.kill()


@pytest.mark.exhaustive
def test_the_folder_of_dev_starts_with_the_same_command(tmp_path):
    """It keeps the 64 partitions that format 1 has by default."""
    port = next(port for port in free_ports(20) if port < 65_000)
    dev = [sys.executable, "-P", "-m", "ringhold", "dev", "--nodes", "1", "--base-port", str(port)]
    dev += ["--data-dir", str(tmp_path)]
    endpoints = ["--endpoints", f"127.0.0.1:{port}"]

    def during_dev(environment, run):
        with subprocess.Popen(dev, env=environment, stdout=subprocess.PIPE, text=True) as process:
            try:
                assert process.stdout.readline().startswith("ready")
                return run()
            finally:
                process.terminate()

    written = during_dev(
        RELEASE_0_1_FORMAT_1.environment,
        lambda: RELEASE_0_1_FORMAT_1.python("-P", "-m", "ringhold", "set", "{a}b", "kept", *endpoints),
    )
    assert written.returncode == 0, written.stderr
    assert upgrade("--yes", tmp_path) == 0
    found = during_dev(None, lambda: run_ringhold("get", "{a}b", "-o", "json", *endpoints))
    assert json.loads(found.stdout)["value"] == "kept"
    assert topology_of(tmp_path / "node-1", "sqlite").partitions == 64
