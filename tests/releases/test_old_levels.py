"""A cluster below the minimum feature level opens after a full stop, and can't be rolled or joined (P14)."""

import asyncio
from contextlib import closing
from dataclasses import replace

import pytest
from aiohttp import web
from releases.stopped_clusters import FIXTURE_NAMES, recover_alone, run_command, stored_level, unpack_cluster
from releases.upgraded_folders import files_of, format_of, topology_of
from support.nodes import node_processes, run_ringhold, running_nodes, wait_until
from support.releases import (
    RELEASE_0_1,
    RELEASE_0_2,
    RELEASE_0_3,
    RELEASE_0_4,
    RELEASE_0_5,
    RELEASE_0_6,
    RELEASE_0_8,
    RELEASE_0_11,
    RELEASE_0_12,
)

from ringhold import Client, DuplicateValue
from ringhold.gossip.authentication import RequestReceiver
from ringhold.gossip.core.wire import decode, encode
from ringhold.gossip.http import ClusterGuard, routes
from ringhold.node.cluster.membership.feature_levels import PIN_ROUTE, PinRequest
from ringhold.node.cluster.membership.formation import FORMATION_ROUTE, FormationState
from ringhold.node.state.datadir.directory import DataDirectory, format_of_level
from ringhold.ring.node import NodeDescriptor
from ringhold.ring.topology import FEATURE_LEVEL, FEATURE_LEVEL_MIN

pytestmark = pytest.mark.long

FORMAT_OF_MINIMUM = format_of_level(FEATURE_LEVEL_MIN)
WAYS_OUT = ("Stop all nodes", "roll all nodes to 0.12.0 and run `ringhold cluster upgrade`")
STORED = [
    (RELEASE_0_1, "sqlite"),
    (RELEASE_0_2, "rocksdb"),
    (RELEASE_0_3, "sqlite"),
    (RELEASE_0_4, "rocksdb"),
    (RELEASE_0_5, "sqlite"),
    (RELEASE_0_6, "rocksdb"),
    (RELEASE_0_8, "sqlite"),
    (RELEASE_0_11, "rocksdb"),
]
each_stored_level = pytest.mark.parametrize(("release", "engine"), STORED, ids=[FIXTURE_NAMES[it] for it, _ in STORED])


def old_nodes(folder, release, count=3, *arguments):
    nodes = node_processes(folder, count, ["--partitions", "2", *arguments])
    for node in nodes:
        node.release = release
    return nodes


def start_as(release, *nodes):
    for node in nodes:
        node.release = release
        node.start()
    for node in nodes:
        node.wait_until_ready()


def command_of(release, node, *words):
    """This release's client and commands refuse a cluster below the minimum."""
    ended = release.python("-P", "-m", "ringhold", *words, "--endpoints", node.grpc, "--timeout", "60")
    assert ended.returncode == 0, ended.stderr


def stop(*nodes):
    for node in nodes:
        node.kill()


def wait_for_minimum(*nodes):
    wait_until(lambda: all(stored_level(node) == FEATURE_LEVEL_MIN for node in nodes), "the level is raised")


def is_refused(node, by):
    """The logs and the status name the cause, whichever side opens the streams."""
    with Client(by.grpc, timeout=60) as client:
        status = client.admin.status()
    return not any(each.reachable for each in status.nodes if each.node.name == node.name) and (
        "runs an earlier release" in f"{status} {node.output} {by.output}"
    )


@pytest.mark.ci_variants("release-0.11")
@each_stored_level
def test_a_cluster_with_a_dead_node_serves_and_stores_the_level_once_it_is_removed(release, engine, tmp_path):
    """Meanwhile it has every feature of the minimum level."""
    cluster = unpack_cluster(tmp_path, release, engine)
    dead, *nodes = cluster.nodes(3)
    with running_nodes(nodes), cluster.client(nodes) as client:
        cluster.assert_is_served(nodes)
        assert client.admin.status().feature_level == FEATURE_LEVEL_MIN > stored_level(nodes[0])
        assert [format_of(node.data_dir) for node in nodes] == [FORMAT_OF_MINIMUM] * 2
        client.admin.set_quota("new/", 1_000)
        client.create_index("new", prefix="new/", fields=["-n"], unique=True, filter={"tags": {"$size": 0}})
        client.set("new/1", '{"n": 1, "tags": []}')
        with pytest.raises(DuplicateValue):
            client.set("new/2", '{"n": 1, "tags": []}')
        wait_until(lambda: any(f"no answer from {dead.name}" in node.output for node in nodes), "the leader says why")

        for node in nodes:
            wait_until(lambda node=node: f"name={dead.name} state=DEAD" in node.output, "gossip has given it up")
        run_command(cluster, nodes, "node", "remove", dead.name, "--force")
        wait_for_minimum(*nodes)
        assert [format_of(node.data_dir) for node in nodes] == [FORMAT_OF_MINIMUM] * 2


@pytest.mark.ci_variants("format-2")
@each_stored_level
def test_recover_opens_old_directories(release, engine, tmp_path):
    """The survivor has every acknowledged write, because the first node was dead during the last ones."""
    cluster = unpack_cluster(tmp_path, release, engine)
    survivor = recover_alone(cluster, cluster.nodes(3)[1])
    assert format_of(survivor.data_dir) == FORMAT_OF_MINIMUM
    assert topology_of(survivor.data_dir, engine).feature_level < FEATURE_LEVEL_MIN
    with running_nodes([survivor]):
        cluster.assert_is_served([survivor])
        wait_for_minimum(survivor)
        run_command(cluster, [survivor], "scrub", "--all")


@pytest.mark.ci_variants("0.12.0 at level 8")
@pytest.mark.parametrize(
    ("founder", "others", "engine"),
    [
        pytest.param(RELEASE_0_11, RELEASE_0_12, "sqlite", id="0.12.0 at level 8"),
        pytest.param(RELEASE_0_11, RELEASE_0_11, "rocksdb", id="0.11.0"),
        pytest.param(RELEASE_0_1, RELEASE_0_1, "rocksdb", id="0.1.0"),
    ],
)
def test_a_rolling_upgrade_is_refused_and_a_full_stop_works(founder, others, engine, tmp_path):
    """The node finds the others without its seeds, changes no file, and can go on with its release."""
    first, *rest = nodes = old_nodes(tmp_path, others, 3, "--engine", engine)
    first.release = founder
    with running_nodes(nodes), Client([node.grpc for node in nodes], timeout=60) as client:
        command_of(founder, first, "incr", "counter")
        stop(first)
        files = files_of(first.data_dir)
        attempt = replace(first, release=None, arguments=[*first.arguments, "--seeds", first.http])
        attempt.start()
        assert attempt.wait() == 1
        refusal = attempt.output.splitlines()[-1]
        assert all(each in refusal for each in ("on node-2, node-3.", *WAYS_OUT)), refusal
        assert files_of(first.data_dir) == files
        start_as(founder, first)
        command_of(founder, first, "incr", "counter")

        stop(*nodes)
        start_as(None, *nodes)
        assert client.get("counter").value == b"2"
        wait_for_minimum(*rest, first)


@pytest.mark.exhaustive
def test_the_way_through_0_12_works(tmp_path):
    nodes = old_nodes(tmp_path, RELEASE_0_11)
    with running_nodes(nodes), Client([node.grpc for node in nodes], timeout=60) as client:
        command_of(RELEASE_0_11, nodes[0], "set", "key", "value")
        for release in (RELEASE_0_12, None):
            for node in nodes:
                assert node.terminate() == 0
                start_as(release, node)
            command_of(RELEASE_0_12, nodes[0], "cluster", "upgrade")
        assert (client.get("key").value, stored_level(nodes[0])) == (b"value", FEATURE_LEVEL)


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("returning", "others", "level"),
    [
        pytest.param(RELEASE_0_5, RELEASE_0_5, 5, id="0.5.0"),
        pytest.param(RELEASE_0_12, RELEASE_0_11, 8, id="0.12.0 at level 8"),
    ],
)
def test_an_old_node_that_returns_is_cut_off_until_it_is_upgraded(returning, others, level, tmp_path):
    """It does not keep the upgraded nodes from restarting. 0.12.0 would refuse the logged size of the history."""
    late, *upgraded = nodes = old_nodes(tmp_path, others)
    late.release = returning
    with running_nodes(nodes), Client([node.grpc for node in upgraded], timeout=60) as client:
        stop(*nodes)
        start_as(None, *upgraded)
        run_ringhold("cluster", "set", "history_bytes=1MiB", "--endpoints", upgraded[0].grpc).check_returncode()
        late.start()
        wait_until(lambda: any("earlier release runs on node-1" in it.output for it in upgraded), "the level waits")
        wait_until(lambda: is_refused(late, by=upgraded[0]), "the old node is refused")
        stop(upgraded[0])
        start_as(None, upgraded[0])
        client.set("key", "value")
        assert (stored_level(upgraded[0]), format_of(late.data_dir)) == (level, format_of_level(level))

        stop(late)
        start_as(None, late)
        wait_for_minimum(*nodes)
        stop(upgraded[0])
        assert client.get("key").value == b"value"


async def confirm_pin_and_fail(node, until):
    """Stands in for a stopped node, which answers the leader and is pinned, but never hears of the new topology."""
    with closing(DataDirectory(node.data_dir)) as folder:
        identity = folder.identity()
        own = NodeDescriptor(identity.node_id, node.name, node.grpc, node.http, host="machine", zone="", weight=1)
        state = FormationState(own, identity.cluster, identity.cluster_id, 1, 3, 2, 3, "", FEATURE_LEVEL)

        async def answer(route, body):
            if route == FORMATION_ROUTE:
                return encode(state)
            folder.pin_level(decode(body, PinRequest).level)
            return body

        application = web.Application()
        guard, receiver = ClusterGuard(identity.cluster, identity.cluster_id), RequestReceiver(node.cluster_secrets())
        names = (FORMATION_ROUTE, PIN_ROUTE)
        application.add_routes(routes(answer, names, guard=guard, receiver=receiver, report_refusal=pytest.fail))
        runner = web.AppRunner(application)
        await runner.setup()
        try:
            await web.TCPSite(runner, "127.0.0.1", int(node.http.partition(":")[2])).start()
            await asyncio.to_thread(until)
        finally:
            await runner.cleanup()


@pytest.mark.exhaustive
def test_a_node_that_has_missed_the_raise_returns_to_nodes_of_0_12(tmp_path):
    """It refuses their streams only until it has fetched their topology."""
    late, *others = nodes = old_nodes(tmp_path, RELEASE_0_11)
    with running_nodes(nodes), Client([node.grpc for node in nodes], timeout=60) as client:
        stop(*nodes)
        start_as(None, *others)
        asyncio.run(confirm_pin_and_fail(late, until=lambda: wait_for_minimum(*others)))
        assert (format_of(late.data_dir), topology_of(late.data_dir, "sqlite").feature_level) == (FORMAT_OF_MINIMUM, 8)
        stop(*others)
        start_as(RELEASE_0_12, *others)
        start_as(None, late)
        stop(others[0])
        assert client.increment("needs the late node") == 1


def joiner_of(node, release):
    (joiner,) = node_processes(node.data_dir.parent, 1, ["--seeds", node.http])
    return replace(joiner, name="joiner", data_dir=node.data_dir.with_name("joiner"), release=release)


@pytest.mark.exhaustive
@pytest.mark.parametrize("release", [RELEASE_0_2, RELEASE_0_11], ids=["0.2.0", "0.11.0"])
def test_a_new_node_stays_out_of_an_old_cluster(release, tmp_path):
    nodes = old_nodes(tmp_path, release, 2)
    joiner = joiner_of(nodes[0], None)
    with running_nodes(nodes), Client(nodes[0].grpc, timeout=60) as client:
        try:
            joiner.start()
            wait_until(lambda: all(each in joiner.output for each in WAYS_OUT), "the node says why it waits")
            stop(*nodes)
            assert len(topology_of(nodes[0].data_dir, "sqlite").nodes) == 2
            start_as(None, *nodes)
            joiner.wait_until_ready()
            assert len(client.admin.topology().nodes) == 3
        finally:
            joiner.kill()


@pytest.mark.exhaustive
def test_until_the_level_is_stored_only_this_release_is_admitted(tmp_path):
    cluster = unpack_cluster(tmp_path, RELEASE_0_5, "sqlite")
    _, *nodes = cluster.nodes(3)
    joiner = joiner_of(nodes[0], RELEASE_0_12)
    with running_nodes(nodes):
        try:
            joiner.start()
            wait_until(lambda: any("needs a newer release" in node.output for node in nodes), "the node is refused")
            stop(joiner)
            start_as(None, joiner)
            assert (stored_level(joiner), format_of(joiner.data_dir)) == (5, FORMAT_OF_MINIMUM)
        finally:
            joiner.kill()


@pytest.mark.exhaustive
def test_no_cluster_is_founded_with_an_old_node(tmp_path):
    new, old = nodes = old_nodes(tmp_path, None, 2)
    old.release = RELEASE_0_11
    try:
        for node in nodes:
            node.start()
        wait_until(lambda: "too old, and need this one: node-2" in new.output, "the founder says why it waits")
        stop(old)
        start_as(RELEASE_0_12, old)
        assert stored_level(new) == FEATURE_LEVEL_MIN
    finally:
        stop(*nodes)
