"""A hundred simulated nodes form a cluster, lose a host and gain one, under load."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from simulation.world.machines import PARTITIONS_VARIABLE

pytestmark = pytest.mark.exhaustive


@pytest.mark.exhaustive
@pytest.mark.full_dose
@pytest.mark.timeout(1800)
def test_a_hundred_nodes_lose_a_host_and_gain_one() -> None:
    """No request fails, and all checkers pass. The number of partitions needs a process of its own."""
    ended = subprocess.run(
        [sys.executable, "-m", "simulation", "large"],
        cwd=Path(__file__).parents[1],
        env={**os.environ, PARTITIONS_VARIABLE: "256"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert ended.returncode == 0, ended.stdout + ended.stderr
    assert "100 nodes with 256 partitions are healthy" in ended.stdout
    assert "104 nodes are healthy" in ended.stdout
