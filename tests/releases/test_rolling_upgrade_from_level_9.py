"""The rolling upgrade from 0.12.0, while all clients repeat applied writes with their IDs (P3, P14)."""

import pytest
from releases.losing_gateways import losing_gateways
from releases.retried_writes import (
    check_after_the_upgrade,
    check_early_ids,
    check_that_a_node_can_go_back,
    counters,
    feature_level,
    finish_the_upgrade,
    increment_each,
    python_clients,
    retrying_clients,
    upgrade_each_node,
)
from releases.rolling_upgrades import replace_nodes
from support.changing_cluster import changing_cluster
from support.releases import ROLLING_RELEASES

from ringhold import __version__

pytestmark = pytest.mark.long

LEVEL = 9

each_version = pytest.mark.parametrize("version", ROLLING_RELEASES)


def upgrade_with_a_rollback(cluster):
    return replace_nodes(cluster, cluster.nodes[0].release)


@pytest.mark.timeout(290)
@each_version
@pytest.mark.parametrize(
    "restarts",
    [upgrade_each_node, pytest.param(upgrade_with_a_rollback, marks=pytest.mark.exhaustive)],
)
def test_no_write_is_lost_or_applied_twice(version, restarts, tmp_path):
    """No call fails either, while the nodes go forward and back, and `cluster upgrade` then raises the level."""
    release = ROLLING_RELEASES[version]
    clients = {version: release, __version__: None}
    with (
        changing_cluster(tmp_path, 3, "--partitions", "4", release=release, pace=0.33) as cluster,
        losing_gateways(cluster.nodes) as gateways,
    ):
        assert feature_level(cluster) == LEVEL
        assert increment_each(cluster.nodes[0], b"at an old node") == {1}
        with (
            python_clients(clients, gateways, tmp_path) as check_python_clients,
            retrying_clients(gateways, clients, check_python_clients) as wait_for_repeats,
        ):
            wait_for_repeats()
            stored = 1
            for _ in restarts(cluster):
                wait_for_repeats()
                assert counters(cluster.nodes[0]) == {stored}
                check_early_ids(cluster.nodes)
                stored = 2
            finish_the_upgrade(cluster, gateways, clients, wait_for_repeats)
        check_after_the_upgrade(cluster, gateways)


@each_version
def test_a_node_can_go_back(version, tmp_path):
    check_that_a_node_can_go_back(ROLLING_RELEASES[version], tmp_path)
