"""The commands of the manual, for running them as they are written."""

import re
from dataclasses import dataclass
from itertools import groupby

from external.kubernetes.places import REPOSITORY
from support.documented_commands import FENCED

RUNBOOKS = "docs/operate/kubernetes-runbooks.md"
GUIDE = "docs/operate/kubernetes.md"
HEADING = re.compile(r"^(##+) (.*)\n", re.MULTILINE)

NEED_THE_CHART = {
    "Rotate the certificate authority",
    "Change the engine",
    "Restore a backup",
    "Undo a mistake",
    "Stop the continuous backup",
    "Resume backups after replacing a cluster",
}
"""As the introduction of the runbooks says. Any other section is for both tools, unless a heading names one."""

RUN_TOGETHER = {
    "Recover from a dead machine",
    "Enlarge the volumes",
    "Rotate the certificate authority",
    "Restore a backup",
    "Recover from a lost quorum",
}
"""Runbooks whose subsections share their variables, or leave no healthy cluster between them."""


@dataclass(frozen=True)
class Section:
    """The text from one heading to the next. `headings` begins with those of the sections that contain it."""

    headings: tuple[str, ...]
    text: str

    def blocks(self, language: str) -> list[str]:
        return [block for label, block in FENCED.findall(self.text) if label == language]

    def is_for(self, tool: str) -> bool:
        named = {each for each in ("Helm", "Kustomize") for heading in self.headings if f"with {each}" in heading}
        if NEED_THE_CHART.intersection(self.headings):
            named.add("Helm")
        return named <= {tool}


@dataclass(frozen=True)
class Step:
    """What a reader runs in one go: the shell blocks under a heading, as one script for each subsection."""

    heading: str
    scripts: tuple[str, ...]

    @property
    def script(self) -> str:
        return "".join(self.scripts)


def sections(page: str) -> list[Section]:
    _, *parts = HEADING.split((REPOSITORY / page).read_text())
    found, headings = [], ()
    for marks, heading, text in zip(parts[::3], parts[1::3], parts[2::3], strict=True):
        headings = (*headings[: len(marks) - 2], heading)
        found.append(Section(headings, text))
    return found


def steps(tool: str) -> list[Step]:
    """All shell blocks for the users of a tool in the order printed, except that the runbooks precede the uninstall.

    Each section is a step, but one whose heading is in `RUN_TOGETHER` includes its subsections.
    """

    def heading_of_step(section: Section) -> str:
        return next((each for each in section.headings if each in RUN_TOGETHER), section.headings[-1])

    printed = sections(GUIDE) + sections(RUNBOOKS)
    ordered = sorted(printed, key=lambda section: section.headings[0] == "Uninstall")
    chosen = [section for section in ordered if section.is_for(tool) and section.blocks("sh")]
    return [
        Step(heading, tuple("".join(section.blocks("sh")) for section in group))
        for heading, group in groupby(chosen, heading_of_step)
    ]


def commands(page: str, heading: str) -> str:
    """All shell blocks of a section and of its subsections, as one script."""
    return "".join(blocks(page, heading, "sh"))


def blocks(page: str, heading: str, language: str) -> list[str]:
    found = [block for each in sections(page) if heading in each.headings for block in each.blocks(language)]
    assert found, f"{page} has no {language} block under {heading}"
    return found


def upgrade_runbook(tool: str) -> str:
    headings = ("Check the cluster", f"Replace the pods with {tool}", "Enable the new features")
    return "".join(commands(RUNBOOKS, heading) for heading in headings)
