"""The rolling upgrade from 0.7.0 in the order of upgrade.md, while clients repeat applied writes (P3, P14)."""

import grpc
import pytest
from releases.losing_gateways import losing_gateways
from releases.retried_writes import (
    WRITES_BETWEEN,
    StubWriter,
    channel_with_ids,
    check_after_the_upgrade,
    check_early_ids,
    check_that_a_node_can_go_back,
    counters,
    increment,
    increment_each,
    python_clients,
    raise_the_level,
    retrying_clients,
    upgrade_each_node,
)
from releases.rolling_upgrades import replace_nodes
from support.changing_cluster import changing_cluster
from support.releases import RELEASE_0_7
from support.stock_clients import CONFIG_WITHOUT_IDS

from ringhold import __version__

pytestmark = pytest.mark.exhaustive

PYTHON_CLIENTS = {"0.7.0": RELEASE_0_7, __version__: None}


def channel_without_ids(target):
    return grpc.insecure_channel(target, [("grpc.service_config", CONFIG_WITHOUT_IDS), ("grpc.enable_http_proxy", 0)])


def check_that_the_order_matters(gateways):
    """Nodes of 0.7.0 ignore the header. So the config with retries applies a write twice, and the safe one does not."""
    with channel_without_ids(f"ipv4:{gateways.endpoints}") as channel, pytest.raises(grpc.RpcError, match="was lost"):
        increment(channel, b"too early")
    with channel_with_ids(f"ipv4:{gateways.endpoints}") as channel:
        assert increment(channel, b"too early") == 3
    assert [(lost.number, repeated.number) for _, lost, repeated in gateways.changed_outcomes] == [(2, 3)]
    gateways.changed_outcomes.clear()


def upgrade_with_a_rollback(cluster):
    return replace_nodes(cluster, RELEASE_0_7)


def roll_out(restarts, cluster, gateways, check_python_clients):
    """Steps 2 to 4 of "Rolling upgrade". No write of the stub fails, although none is retried."""
    assert increment_each(cluster.nodes[0], b"at an old node") == {1}
    with (
        channel_without_ids("ipv4:" + ",".join(node.grpc for node in cluster.nodes)) as channel,
        StubWriter(channel, b"without IDs") as stub,
    ):
        gateways.wait_for_repeats(PYTHON_CLIENTS, WRITES_BETWEEN, check_python_clients)
        stored = 1
        for _ in restarts(cluster):
            stub.wait_for_writes()
            gateways.wait_for_repeats(PYTHON_CLIENTS, WRITES_BETWEEN, check_python_clients)
            assert counters(cluster.nodes[0]) == {stored}
            check_early_ids(cluster.nodes)
            stored = 2


@pytest.mark.timeout(290)
@pytest.mark.parametrize("restarts", [upgrade_each_node, upgrade_with_a_rollback])
def test_no_write_is_lost_or_applied_twice(restarts, tmp_path):
    """No call fails either. The timeout keeps all attempts within the five minutes of the guarantee."""
    with (
        changing_cluster(tmp_path, 3, "--partitions", "4", release=RELEASE_0_7, pace=0.33) as cluster,
        losing_gateways(cluster.nodes) as gateways,
    ):
        check_that_the_order_matters(gateways)
        with python_clients(PYTHON_CLIENTS, gateways, tmp_path) as check_python_clients:
            roll_out(restarts, cluster, gateways, check_python_clients)
            with retrying_clients(gateways, PYTHON_CLIENTS, check_python_clients) as wait_for_repeats:
                raise_the_level(cluster, gateways, PYTHON_CLIENTS, wait_for_repeats)
        check_after_the_upgrade(cluster, gateways)


def test_a_node_can_go_back(tmp_path):
    check_that_a_node_can_go_back(RELEASE_0_7, tmp_path)
