"""Clients never mix the data of two clusters (P10)."""

from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest
from support.nodes import NodeProcess, node_processes, run_ringhold, running_nodes

from ringhold import Client, ClusterMismatch, KeyNotFound

pytestmark = pytest.mark.long

RECORDS = 30


@pytest.fixture(scope="module")
def clusters(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sequence[NodeProcess]]:
    """Two clusters of one node, with different records."""
    folder: Path = tmp_path_factory.mktemp("clusters")
    nodes = [*node_processes(folder / "one", 1), *node_processes(folder / "two", 1)]
    with running_nodes(nodes):
        for node in nodes:
            with Client([node.grpc]) as client:
                for number in range(RECORDS):
                    client.set(f"{node.grpc}/{number}", "v", indexes={"all": "yes"})
        yield nodes


def test_endpoints_of_two_clusters_are_refused(clusters: Sequence[NodeProcess]) -> None:
    """Whichever answers first. The error names both ids and the endpoint."""
    ids = []
    for node in clusters:
        with Client([node.grpc]) as client:
            ids.append(client.admin.topology().cluster_id)
    for _ in range(5):
        with Client([node.grpc for node in clusters]) as client:
            for _ in range(3):
                with pytest.raises(ClusterMismatch) as caught:
                    list(client.find("all", "yes"))
            assert all(cluster_id in str(caught.value) for cluster_id in ids)
            assert caught.value.details["endpoint"] in {node.grpc for node in clusters}


def test_the_command_line_refuses_endpoints_of_two_clusters(clusters: Sequence[NodeProcess]) -> None:
    """It changes neither of them."""
    endpoints = ",".join(node.grpc for node in clusters)
    ended = run_ringhold("set", "new", "value", "--endpoints", endpoints)
    assert ended.returncode != 0
    assert "belongs to the cluster with id" in ended.stderr
    for node in clusters:
        with Client([node.grpc]) as client, pytest.raises(KeyNotFound):
            client.get("new")
