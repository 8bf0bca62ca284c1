"""The guide for users of etcdctl and redis-cli."""

import os
import re
from pathlib import Path

import pytest
from support.nodes import node_processes, running_nodes
from support.shell_commands import forking_ringhold
from support.transcripts import run_script

from ringhold import Client

pytestmark = pytest.mark.exhaustive

GUIDE = Path(__file__).resolve().parents[3] / "docs" / "guide" / "migrating.md"


def test_the_commands_of_the_guide(tmp_path: Path) -> None:
    """The commands of the table succeed in order. test_import_guides.py runs the transcripts of the page."""
    commands = re.findall(r"`([^`]*ringhold [^`]+)` \|$", GUIDE.read_text(), re.MULTILINE)
    with running_nodes(node_processes(tmp_path, 1, ["--replication-factor", "1"])) as (node,):
        environment = {**os.environ, "RINGHOLD_ENDPOINTS": node.grpc}
        with forking_ringhold() as programs:
            run_script("\n".join(["set -e", *commands]), tmp_path, environment, programs)
        with Client([node.grpc]) as client:
            assert [(each.key, each.value) for each in client.scan()] == [(b"stock", b"-3"), (b"user/1", b"Ada")]
