"""The cluster secret of running nodes: strangers are kept out, and it is replaced without a restart."""

from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest
from support.nodes import NodeProcess, metrics_of, node_processes, running_nodes, wait_until
from support.ports import free_ports

from ringhold import Client
from ringhold.node.state.datadir.cluster_secret import create_cluster_secret, read_cluster_secrets

pytestmark = pytest.mark.long


@pytest.fixture
def two(tmp_path: Path) -> Iterator[Sequence[NodeProcess]]:
    with running_nodes(node_processes(tmp_path, 2)) as nodes:
        yield nodes


def test_the_secret_is_replaced_while_the_nodes_run(two: Sequence[NodeProcess], tmp_path: Path) -> None:
    """By the procedure in docs/operate/security.md. A node that restarts afterwards connects again."""
    create_cluster_secret(tmp_path / "new")
    (old,), (new,) = read_cluster_secrets(two[0].secret_file), read_cluster_secrets(tmp_path / "new")
    for step, secrets in enumerate(([old, new], [new, old], [new]), 1):
        two[0].secret_file.write_bytes(b"\n".join(secrets))
        for node in two:
            wait_until(lambda: node.output.count("cluster_secret_changed") == step, "the change")  # noqa: B023
    assert two[1].terminate() == 0
    two[1].start()
    two[1].wait_until_ready()
    with Client([two[0].grpc]) as client:
        client.set(b"k", b"v")  # needs both nodes
        assert client.get(b"k").value == b"v"


def test_a_node_with_another_secret_does_not_join(two: Sequence[NodeProcess], tmp_path: Path) -> None:
    """It says why, and the others count and log its attempts."""
    grpc, http = free_ports(2)
    stranger = NodeProcess(
        "stranger",
        f"127.0.0.1:{grpc}",
        f"127.0.0.1:{http}",
        tmp_path / "elsewhere" / "stranger",
        ["--seeds", two[0].http],
    )
    stranger.data_dir.parent.mkdir()
    stranger.start()
    try:
        wait_until(lambda: "does not accept the cluster secret of this node" in stranger.output, "the reason")
    finally:
        stranger.kill()
    assert "caller_not_authenticated address=127.0.0.1" in two[0].output
    assert "ringhold_peers_not_authenticated_total 0.0" not in metrics_of(two[0])
    assert "ringhold_peers_not_authenticated_total 0.0" in metrics_of(two[1])
