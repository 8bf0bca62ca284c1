"""A node without users serves its own machine at any of its addresses, and no other machine."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from chaos.network import PRIVATE, why_unavailable
from support.skips import skip_without


@pytest.mark.parametrize(
    "hosts",
    [
        pytest.param("10.83.1.1 10.83.1.1", marks=pytest.mark.long),
        pytest.param("[fd83::1] [fd83::1]", marks=pytest.mark.exhaustive),
        pytest.param("0.0.0.0 10.83.1.1 [fd83::1] 10.83.1.9", marks=pytest.mark.exhaustive),
        pytest.param("10.83.1.9 10.83.1.9", marks=pytest.mark.exhaustive),
    ],
)
def test_the_first_user_is_created_at_a_real_address(hosts: str, tmp_path: Path) -> None:
    skip_without("curl", "ip")
    if reason := why_unavailable():
        pytest.skip(f"this user may not create network namespaces: {reason}")
    command = [*PRIVATE, sys.executable, "-m", "cluster.programs.first_user", tmp_path, *hosts.split()]
    environment = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
    subprocess.run(command, cwd=Path(__file__).parents[2], env=environment, check=True)
