"""The rolling upgrade of docs/operate/upgrade.md, from release 0.1.0, with real nodes under load (P14)."""

import json

import pytest
from support.changing_cluster import changing_cluster
from support.nodes import node_processes, run_ringhold, running_nodes, wait_until
from support.releases import RELEASE_0_1

from ringhold import Client, CompareField, CompareNumber, Increment, Patch, Role, Set, Unsupported, __version__
from ringhold.ring.topology import FEATURE_LEVEL

pytestmark = pytest.mark.exhaustive

FORMAT = FEATURE_LEVEL + 1


def ringhold(node, *arguments):
    return run_ringhold(*arguments, "--endpoints", node.grpc)


def formats_of(nodes):
    return [json.loads((node.data_dir / "identity.json").read_text())["format"] for node in nodes]


def restart_with(cluster, node, release):
    node.release = release
    cluster.restart(node)


@pytest.mark.timeout(900)
@pytest.mark.parametrize(("engine", "going_back"), [("sqlite", 3), ("rocksdb", 1)])
def test_nodes_are_upgraded_one_by_one_and_can_go_back_until_the_level_is_raised(tmp_path, engine, going_back):
    """No operation fails and the history is linearizable, through the upgrade, the way back and the raised level."""
    with changing_cluster(tmp_path, 3, "--partitions", "8", "--engine", engine, release=RELEASE_0_1) as cluster:
        first, second, third = nodes = cluster.nodes[:]
        restart_with(cluster, first, None)
        shown = ringhold(first, "status").stdout
        assert f"feature level 1; versions: 0.1.0 on node-2, node-3; {__version__} on node-1" in shown
        for gateway in (first, second):
            refused = ringhold(gateway, "cluster", "upgrade")
            assert refused.returncode != 0
            assert "restart all nodes with the new release first" in refused.stderr

        restart_with(cluster, second, None)
        restart_with(cluster, third, None)
        assert "to enable it: ringhold cluster upgrade" in ringhold(first, "status").stdout
        assert "Nothing was changed" in ringhold(first, "cluster", "upgrade", "--dry-run").stdout
        # The system group's log gets a command from this release, which the earlier one must be able to apply.
        for command in ("cordon", "uncordon"):
            assert ringhold(first, "node", command, third.name).returncode == 0
        assert formats_of(nodes) == [2, 2, 2]
        for node in nodes[:going_back]:
            restart_with(cluster, node, RELEASE_0_1)

        for node in nodes[:going_back]:
            restart_with(cluster, node, None)
        raised = json.loads(ringhold(second, "cluster", "upgrade", "-o", "json").stdout)
        assert (raised["feature_level_before"], raised["feature_level"]) == (1, FEATURE_LEVEL)
        assert formats_of(nodes) == [FORMAT] * 3
        assert f"feature level {FEATURE_LEVEL}; version {__version__}" in ringhold(third, "status").stdout
        assert f"already {FEATURE_LEVEL}" in ringhold(first, "cluster", "upgrade").stdout
        cluster.wait_for_load()

        assert third.terminate() == 0
        third.release = RELEASE_0_1
        third.start()
        assert third.wait() != 0
        assert f"has storage format {FORMAT}" in third.output
        third.release = None
        third.start()


def test_the_earlier_release_ignores_no_option(tmp_path):
    """Its node refuses what needs feature level 2 on every path, and the client names the cause."""
    (node,) = nodes = node_processes(tmp_path, 1, ["--partitions", "1"])
    node.release = RELEASE_0_1
    with running_nodes(nodes), Client([node.grpc], timeout=60) as client:
        version = client.set("k", "1", ttl=600)
        operations = [
            Set("k", "2", keep_ttl=True, if_version=version),
            Increment("new", ttl=5),
            Patch("new", {}, upsert=True),
        ]
        for call in (
            lambda: client.set("k", "2", keep_ttl=True),
            lambda: client.set("k", "2", keep_ttl=True, if_present=True, return_previous=True),
            lambda: client.increment("new", ttl=5),
            lambda: client.patch("new", {}, upsert=True),
            lambda: client.patch("new", {}, upsert=True, return_record=True),
            *(client.transact().then(each).commit for each in operations),
            client.transact().when(CompareNumber("k", ">", 0)).then(Set("k", "2")).otherwise(Set("k", "3")).commit,
            client.transact().when(CompareField("k", "a", "==", None)).otherwise(Set("k", "3")).commit,
        ):
            with pytest.raises(Unsupported, match="ringhold cluster upgrade"):
                call()
        assert [each.reason for each in client.batch(operations, raise_on_error=False)] == ["FEATURE_NOT_ENABLED"] * 3
        assert [(each.key, each.version) for each in client.scan()] == [(b"k", version)]


def test_a_new_cluster_admits_only_nodes_with_its_level(tmp_path):
    """A node of the earlier release waits, and joins after it was restarted with this one."""
    with changing_cluster(tmp_path, 3, "--partitions", "4", pace=0.25) as cluster:
        assert formats_of(cluster.nodes) == [FORMAT] * 3
        founders, joining = cluster.nodes[:], cluster.add_node(RELEASE_0_1)
        wait_until(
            lambda: any("the node needs a newer release" in node.output for node in founders), "the node is refused"
        )
        assert not joining.is_ready()
        assert joining.terminate() == 0
        joining.release = None
        joining.start()
        cluster.wait_until_settled()
        assert formats_of([joining]) == [FORMAT]


def test_a_leader_of_the_earlier_release_confirms_the_access_rules(tmp_path):
    """A restarted node has no lease on its rules, and gets one although the leader does not know the request for it."""
    nodes = node_processes(tmp_path, 3, ["--partitions", "1"])
    for node in nodes:
        node.release = RELEASE_0_1
    with running_nodes(nodes):
        with Client([nodes[0].grpc]) as client:
            token = client.admin.create_user("root", roles=["admin"])
        for node in nodes:  # at least two of them are not the preferred leader of the system group
            for release in (None, RELEASE_0_1):
                assert node.terminate() == 0
                node.release = release
                node.start()
                node.wait_until_ready()
                with Client([node.grpc], token=token, timeout=60) as client:
                    client.admin.change_access(Role(f"{node.name}-{release is None}"))
                    assert client.whoami().user == "root"


def test_records_of_the_earlier_release_get_a_declared_index_after_the_upgrade(tmp_path):
    """Until then, both releases refuse it."""
    (node,) = nodes = node_processes(tmp_path, 1, ["--partitions", "2"])
    node.release = RELEASE_0_1
    with running_nodes(nodes):
        with Client([node.grpc], timeout=60) as client:
            client.set("k", '{"a": "x"}', {"explicit": "e"}, ttl=600)
            with pytest.raises(Unsupported):
                client.create_index("i", fields=["a"])
        assert node.terminate() == 0
        node.release = None
        node.start()
        node.wait_until_ready()
        with Client([node.grpc], timeout=60) as client:
            with pytest.raises(Unsupported, match="ringhold cluster upgrade"):
                client.create_index("i", fields=["a"])
            assert ringhold(node, "cluster", "upgrade").returncode == 0
            client.create_index("i", fields=["a"])
            assert [match.record.indexes for match in client.find("i", "x")] == [{"explicit": [b"e"]}]
