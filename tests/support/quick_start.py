"""docs/guide/quick-start.md, which the tests of gRPC run up to Kubernetes, and those of Kubernetes from there on."""

import re
from pathlib import Path

from ringhold import Client

from .documented_commands import FENCED
from .transcripts import section_of

PAGE = Path(__file__).resolve().parents[2] / "docs" / "guide" / "quick-start.md"


def blocks_under(heading: str, language: str) -> list[str]:
    return [block for label, block in FENCED.findall(section_of(PAGE, heading)) if label == language]


def check_load_test(output: str, client: Client) -> None:
    """All calls of the three runs of ghz have succeeded, and a lookup finds as many records as the page says."""
    assert re.findall(r"^ +\[(\w+)\] +(\d+) responses", output, re.MULTILINE) == [("OK", "2000")] * 3, output
    assert len(list(client.find("group", "7"))) == 5
