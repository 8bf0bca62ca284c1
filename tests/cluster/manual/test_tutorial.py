"""docs/guide/tutorial.md runs as it stands, on free ports. Only its install is left to the tests of the artefacts."""

import os
import re
from pathlib import Path

import pytest
from support.ports import free_ports
from support.transcripts import check_commands

GUIDES = Path(__file__).parents[3] / "docs" / "guide"
FILE = re.compile(r"^```\w+\n(# (\w+\.(?:py|sh))\b.*?)^```", re.DOTALL | re.MULTILINE)
"""A block that has the name of its file in its first line."""
TICKET_OFFICE = (GUIDES / "tutorial.md").read_text()
GROWTH = (GUIDES / "local.md").read_text().split("## Grow into a cluster")[1].split("\n## ")[0]


@pytest.mark.exhaustive
@pytest.mark.parametrize("part", [TICKET_OFFICE, GROWTH], ids=["office", "growth"])
def test_the_tutorial_prints_what_it_says(tmp_path: Path, part: str) -> None:
    """So does the growth of a local directory into a cluster. A warning would be output that the page lacks."""
    ports = free_ports(6)
    markdown = re.sub(r"\b5005([1-6])\b", lambda port: str(ports[int(port[1]) - 1]), part)
    for text, name in FILE.findall(markdown):
        (tmp_path / name).write_text(text)
    assert len(list(tmp_path.glob("*.py"))) == markdown.count("```python")
    environment = {name: value for name, value in os.environ.items() if not name.startswith("RINGHOLD_")}
    check_commands(markdown, tmp_path, {**environment, "RINGHOLD_ENDPOINTS": f"127.0.0.1:{ports[0]}"})
