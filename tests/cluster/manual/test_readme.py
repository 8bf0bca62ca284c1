"""The development clusters of the README and of docs/guide/local.md run as they stand, on free ports."""

import os
import re
from pathlib import Path

import pytest
from support.ports import free_ports
from support.transcripts import check_commands

pytestmark = pytest.mark.long

ROOT = Path(__file__).parents[3]
RESTART = """```console
$ ringhold dev --data-dir cluster > dev.log 2>&1 &
$ ringhold health --wait 120
healthy…
$ ringhold status -o plain | grep -c NORMAL
3
$ ringhold get motto -o plain
Onward
$ kill $!; wait
```
"""


def check_on_free_ports(markdown: str, folder: Path) -> None:
    ports = free_ports(8)
    markdown = re.sub(r"\b5005([1-8])\b", lambda port: str(ports[int(port[1]) - 1]), markdown)
    markdown = markdown.replace("$ ringhold dev", f"$ ringhold dev --base-port {ports[0]}")
    environment = {name: value for name, value in os.environ.items() if not name.startswith("RINGHOLD_")}
    check_commands(markdown, folder, {**environment, "RINGHOLD_ENDPOINTS": f"127.0.0.1:{ports[0]}"})


def test_the_quick_start_prints_what_it_says(tmp_path: Path) -> None:
    """A record that is written through one node is found through the two others."""
    check_on_free_ports((ROOT / "README.md").read_text(), tmp_path)


@pytest.mark.exhaustive
def test_a_fourth_node_joins_and_leaves(tmp_path: Path) -> None:
    """Afterwards `dev` restarts healthy, with its records."""
    _, section = (ROOT / "docs" / "guide" / "local.md").read_text().split("## Run a development cluster")
    check_on_free_ports(section + RESTART, tmp_path)
