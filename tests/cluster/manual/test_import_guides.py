"""The commands in the guides to importing and to migrating from other databases run as they stand."""

from pathlib import Path

import pytest
from support.nodes import node_processes, running_nodes
from support.transcripts import check_transcript

pytestmark = pytest.mark.long

GUIDES = Path(__file__).parents[3] / "docs" / "guide"


@pytest.mark.parametrize("page", ["import-and-export", "migrating"])
def test_the_guide_prints_what_it_says(page: str, tmp_path: Path) -> None:
    """A warning would be output that the page lacks."""
    (node,) = node_processes(tmp_path, 1, ["--partitions", "2"])
    with running_nodes([node]):
        check_transcript(GUIDES / f"{page}.md", node, tmp_path)
