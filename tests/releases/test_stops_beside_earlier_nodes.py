"""A node with `--on-sigterm wait` among nodes of an earlier release."""

import signal

import pytest
from support.nodes import FEW_PARTITIONS, node_processes, run_ringhold, running_nodes, wait_until
from support.releases import ROLLING_RELEASES

from ringhold import Client

pytestmark = pytest.mark.exhaustive


@pytest.mark.parametrize("release", ROLLING_RELEASES.values(), ids=ROLLING_RELEASES)
def test_earlier_nodes_count_while_they_run(tmp_path, release):
    """The node stops at once beside two of them, and waits while one is stopped."""
    staying, away, new = nodes = node_processes(tmp_path, 3, FEW_PARTITIONS)
    for node in nodes:
        node.release = release

    def start_the_new_node():
        new.start()
        assert run_ringhold("health", "--endpoints", new.grpc, "--wait", "50").returncode == 0

    with running_nodes(nodes), Client(staying.grpc) as client:
        assert new.terminate() == 0
        since = len(new.output)  # a stop in a cluster that has not yet settled can log its cost
        new.release, new.environment = None, {"RINGHOLD_ON_SIGTERM": "wait"}
        start_the_new_node()
        assert new.terminate() == 0
        assert "_quorum" not in new.output[since:]

        start_the_new_node()
        assert away.terminate() == 0
        new.signal(signal.SIGTERM)
        wait_until(lambda: f"missing={away.name}" in new.output[since:], "the node waits")
        for number in range(20):
            client.set(f"key-{number}", "value")
        away.start()
        assert new.wait(60) == 0
        assert "stop_costs_quorum" not in new.output[since:]
