"""The guide for users of etcdctl, redis-cli and curl."""

import re
import shutil
from pathlib import Path

import pytest
from support.nodes import node_processes, running_nodes
from support.transcripts import check_transcript

pytestmark = pytest.mark.long

GUIDE = Path(__file__).resolve().parents[2] / "docs" / "guide" / "from-etcd-and-redis.md"


@pytest.mark.exhaustive
@pytest.mark.skipif(shutil.which("curl") is None, reason="needs curl")
def test_twenty_tasks_with_the_command_line_and_curl(tmp_path: Path) -> None:
    """Each command of the page prints what the page says."""
    assert re.findall(r"^### (\d+)\.", GUIDE.read_text(), re.MULTILINE) == [str(task) for task in range(1, 21)]
    with running_nodes(node_processes(tmp_path, 1, ["--replication-factor", "1"])) as (node,):
        check_transcript(GUIDE, node, tmp_path)
