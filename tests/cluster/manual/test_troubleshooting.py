"""The samples of `ringhold status` in docs/operate/troubleshoot.md are what real nodes print."""

import re
from pathlib import Path

import pytest
from support.nodes import node_processes, run_ringhold, running_nodes, wait_until
from support.transcripts import STEP, pattern_of, section_of

pytestmark = pytest.mark.exhaustive

PAGE = Path(__file__).parents[3] / "docs" / "operate" / "troubleshoot.md"


def without_figures(status: str) -> str:
    """The ID, the uptimes and the leaders differ from run to run, and so do the widths of the columns."""
    for varying, fixed in ((r"id \w+", "id"), (r"\d+", "0"), (r" +", " "), (r"─+", "─"), (r"(?m) $", "")):
        status = re.sub(varying, fixed, status)
    return status.strip()


def test_the_status_of_a_healthy_cluster_and_with_a_dead_node(tmp_path: Path) -> None:
    blocks = re.findall(r"^```console\n(.*?)^```", section_of(PAGE, "Read the status"), re.DOTALL | re.MULTILINE)
    healthy, degraded = (pattern_of(without_figures(shown)) for _, shown in STEP.findall("".join(blocks)))
    nodes = node_processes(tmp_path, 3, [])

    def prints(pattern: str) -> bool:
        status = run_ringhold("status", "--endpoints", nodes[0].grpc).stdout
        return re.fullmatch(pattern, without_figures(status), re.DOTALL) is not None

    with running_nodes(nodes):
        wait_until(lambda: prints(healthy), "the status is the page's healthy one")
        nodes[2].kill()
        wait_until(lambda: prints(degraded), "the status is the page's degraded one")
