"""The commands of docs/operate/capacity-planning.md work as written, on real nodes."""

import os
import re
import subprocess
from collections.abc import Sequence
from pathlib import Path

import pytest
from support.nodes import NodeProcess
from support.skips import skip_without

from ringhold import Client

pytestmark = pytest.mark.exhaustive

ROOT = Path(__file__).resolve().parents[3]
PAGE = ROOT / "docs" / "operate" / "capacity-planning.md"
PAGE_PORTS = (50051, 50053, 50055)
"""The gRPC ports of the nodes that `ringhold dev` starts."""

BLOCK_TIMEOUT_S = 600
"""The first build of ghz downloads and compiles its dependencies."""


def blocks(nodes: Sequence[NodeProcess]) -> list[str]:
    """The shell commands of the page, with the addresses of `nodes`."""
    text = PAGE.read_text()
    for port, node in zip(PAGE_PORTS, nodes, strict=True):
        text = text.replace(f"127.0.0.1:{port}", node.grpc)
    return re.findall(r"^```sh\n(.*?)^```", text, re.DOTALL | re.MULTILINE)


def calls_of(block: str) -> int:
    """How often a block runs ghz. A loop runs it for every node."""
    return block.count("ghz --insecure") * (len(PAGE_PORTS) if "for NODE in" in block else 1)


@pytest.mark.exhaustive
@pytest.mark.timeout(2 * BLOCK_TIMEOUT_S)
def test_the_commands_of_the_load_testing_page(shared_three: Sequence[NodeProcess], tmp_path: Path) -> None:
    """Each command succeeds, and ghz reports only OK responses."""
    skip_without("go")
    environment = {**os.environ, "GOBIN": str(tmp_path), "PATH": f"{tmp_path}:{os.environ['PATH']}"}
    for block in blocks(shared_three):
        done = subprocess.run(
            ["sh", "-eu", "-c", block],
            cwd=ROOT,
            env=environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=BLOCK_TIMEOUT_S,
            check=False,
        )
        assert done.returncode == 0, f"{block}\n{done.stdout}{done.stderr}"
        statuses = re.findall(r"^ +\[(\w+)\] +\d+ responses", done.stdout, re.MULTILINE)
        assert statuses == ["OK"] * calls_of(block), f"{block}\n{done.stdout}{done.stderr}"
        if "KV.GetByIndex" in block:
            with Client([shared_three[1].grpc]) as client:
                assert len(list(client.find("city", "city-7"))) == 20
