"""An upgrade cuts off no application (P14). Up to 0.11.0, `insecure` admitted everybody."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from chaos.network import PRIVATE, why_unavailable
from support.nodes import found_with, node_processes, running_nodes
from support.releases import RELEASE_0_11, RELEASE_0_12
from support.skips import skip_without

pytestmark = pytest.mark.long


@pytest.mark.exhaustive
def test_only_a_directory_that_an_earlier_release_left_open_needs_trust(tmp_path):
    """A refused start does not count as one of this release. After a real one, the default applies again."""
    (node,) = node_processes(tmp_path, 1)
    usual = ["--insecure", "--partitions", "1", "--advertise-grpc", node.grpc]
    node.grpc, node.arguments = node.grpc.replace("127.0.0.1", "0.0.0.0"), usual
    found_with(RELEASE_0_11, node)
    for _ in range(2):
        node.start()
        assert node.wait() != 0
        assert "RINGHOLD_TRUST=everyone" in node.output.splitlines()[-1]
    for node.arguments in ([*usual, "--trust", "owner"], usual):
        with running_nodes([node]):
            assert node.terminate() == 0


@pytest.mark.exhaustive
@pytest.mark.timeout(290)
@pytest.mark.parametrize("scenario", ["users", "open"])
def test_no_call_fails_during_a_rolling_upgrade(scenario, tmp_path):
    """Each includes a rollback. The open cluster has `trust=everyone`, and is then closed as the manual says."""
    skip_without("ip", "openssl")
    if reason := why_unavailable():
        pytest.skip(f"this user may not create network namespaces: {reason}")
    RELEASE_0_12.unpack()
    environment = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
    command = [*PRIVATE, sys.executable, "-m", "releases.access_upgrade", tmp_path, scenario]
    subprocess.run(command, cwd=Path(__file__).parents[1], env=environment, check=True)
