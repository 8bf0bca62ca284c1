"""The rolling upgrade of docs/operate/upgrade.md, from release 0.12.0, with real nodes under load (P14)."""

import json

import pytest
from support.changing_cluster import changing_cluster
from support.nodes import run_ringhold, wait_until
from support.releases import RELEASE_0_12

from ringhold import __version__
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
    with changing_cluster(tmp_path, 3, "--partitions", "8", "--engine", engine, release=RELEASE_0_12) as cluster:
        first, second, third = nodes = cluster.nodes[:]
        restart_with(cluster, first, None)
        assert "feature level 9; version" in ringhold(first, "status").stdout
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
        assert formats_of(nodes) == [10, 10, 10]
        for node in nodes[:going_back]:
            restart_with(cluster, node, RELEASE_0_12)

        for node in nodes[:going_back]:
            restart_with(cluster, node, None)
        raised = json.loads(ringhold(second, "cluster", "upgrade", "-o", "json").stdout)
        assert (raised["feature_level_before"], raised["feature_level"]) == (9, FEATURE_LEVEL)
        assert formats_of(nodes) == [FORMAT] * 3
        assert f"feature level {FEATURE_LEVEL}; version {__version__}" in ringhold(third, "status").stdout
        assert f"already {FEATURE_LEVEL}" in ringhold(first, "cluster", "upgrade").stdout
        cluster.wait_for_load()

        assert third.terminate() == 0
        third.release = RELEASE_0_12
        third.start()
        assert third.wait() != 0
        assert f"has storage format {FORMAT}" in third.output
        third.release = None
        third.start()


def test_a_new_cluster_admits_only_nodes_with_its_level(tmp_path):
    """A node of the earlier release waits, and joins after it was restarted with this one."""
    with changing_cluster(tmp_path, 3, "--partitions", "4", pace=0.25) as cluster:
        assert formats_of(cluster.nodes) == [FORMAT] * 3
        founders, joining = cluster.nodes[:], cluster.add_node(RELEASE_0_12)
        wait_until(
            lambda: any("the node needs a newer release" in node.output for node in founders), "the node is refused"
        )
        assert not joining.is_ready()
        assert joining.terminate() == 0
        joining.release = None
        joining.start()
        cluster.wait_until_settled()
        assert formats_of([joining]) == [FORMAT]
