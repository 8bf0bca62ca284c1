"""The shell commands of the manual's pages for operators."""

import re
from pathlib import Path

GUIDES = Path(__file__).resolve().parents[2] / "docs" / "operate"


def blocks_of(guide: str, heading: str) -> list[str]:
    section = (GUIDES / guide).read_text().partition(f"# {heading}\n")[2].partition("\n#")[0]
    return re.findall(r"^```sh\n(.*?)^```", section, re.DOTALL | re.MULTILINE)
