"""The commands of the manual, for running them as they are written."""

import re

from external.kubernetes.places import REPOSITORY
from support.documented_commands import FENCED

RUNBOOKS = "docs/operate/kubernetes-runbooks.md"
GUIDE = "docs/operate/kubernetes.md"


def commands(page: str, heading: str) -> str:
    """All shell blocks of a section and of its subsections, as one script."""
    return "".join(blocks(page, heading, "sh"))


def blocks(page: str, heading: str, language: str) -> list[str]:
    text = (REPOSITORY / page).read_text()
    section = re.search(rf"^(##+) {re.escape(heading)}\n(.*?)(?=^(?!\1#)##+ |\Z)", text, re.MULTILINE | re.DOTALL)
    assert section, f"{page} has no section {heading}"
    found = [block for label, block in FENCED.findall(section[2]) if label == language]
    assert found, f"{heading} has no {language} block"
    return found


def upgrade_runbook(tool: str) -> str:
    headings = ("Check the cluster", f"Replace the pods with {tool}", "Enable the new features")
    return "".join(commands(RUNBOOKS, heading) for heading in headings)
