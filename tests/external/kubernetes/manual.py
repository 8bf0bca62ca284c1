"""The commands of the manual, for running them as they are written."""

import re

from external.kubernetes.places import REPOSITORY
from support.documented_commands import FENCED

RUNBOOKS = "docs/operate/kubernetes-runbooks.md"
GUIDE = "docs/operate/kubernetes.md"


def commands(page: str, heading: str) -> str:
    """All shell blocks of a section and of its subsections, as one script."""
    text = (REPOSITORY / page).read_text()
    section = re.search(rf"^(##+) {re.escape(heading)}\n(.*?)(?=^(?!\1#)##+ |\Z)", text, re.MULTILINE | re.DOTALL)
    assert section, f"{page} has no section {heading}"
    blocks = [block for language, block in FENCED.findall(section[2]) if language == "sh"]
    assert blocks, f"{heading} has no commands"
    return "".join(blocks)


def upgrade_runbook(tool: str) -> str:
    headings = ("Check the cluster", f"Replace the pods with {tool}", "Enable the new features")
    return "".join(commands(RUNBOOKS, heading) for heading in headings)
