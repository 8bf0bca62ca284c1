"""The report of open nodes beside a node of an earlier release, which says nothing about it."""

import pytest
from support.nodes import node_processes, running_nodes, wait_until
from support.releases import RELEASE_0_7

from ringhold import Client

pytestmark = pytest.mark.exhaustive


def reported(endpoint, token=None):
    with Client(endpoint, token=token, timeout=60) as client:
        return {each.node.name: each.is_open for each in client.admin.status().nodes if each.reachable}


def test_an_earlier_node_is_not_called_closed_without_a_user(tmp_path):
    """It is unknown until there is one. If the earlier node is the gateway, all nodes are unknown."""
    old, new = nodes = node_processes(tmp_path, 2, ["--insecure", "--partitions", "1"])
    old.release, new.environment = RELEASE_0_7, {"RINGHOLD_TRUST": "everyone"}
    old_address, new_address = old.grpc, new.grpc
    for node in nodes:
        node.arguments = [*node.arguments, "--advertise-grpc", node.grpc]
        node.grpc = node.grpc.replace("127.0.0.1", "0.0.0.0")
    with running_nodes(nodes):
        wait_until(lambda: reported(new_address) == {old.name: None, new.name: True}, "the new node is open")
        wait_until(lambda: reported(old_address) == {old.name: None, new.name: None}, "nothing is known")
        with Client(new_address, timeout=60) as client:
            token = client.admin.create_user("root", roles=["admin"])
        wait_until(lambda: reported(new_address, token) == {old.name: False, new.name: False}, "both are closed")
