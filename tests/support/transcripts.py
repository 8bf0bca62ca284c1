"""Runs the `console` blocks of a page with bash, and compares what they print with the page."""

import os
import re
import signal
import subprocess
import sys
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from .nodes import NodeProcess
from .shell_commands import forking_ringhold

INSTALLED = Path(sys.executable).parent
END = "--- end of output"
STEP = re.compile(r"^\$ (.*\n(?:(?: {4}|>).*\n)*)((?:[^$].*\n)*)", re.MULTILINE)
"""A command and its output. Further lines of the command are indented, or have bash's prompt `>`."""


def section_of(page: Path, heading: str) -> str:
    """The text under a heading of the second level, with its subsections."""
    _, found, rest = page.read_text().partition(f"\n## {heading}\n")
    assert found, f"{page} has no section {heading!r}"
    return rest.partition("\n## ")[0]


def check_transcript(page: Path, node: NodeProcess, folder: Path, *headings: str) -> None:
    """The commands run in `folder`, against a node instead of the default ports. Their output includes stderr.

    With `headings`, only the commands of those sections run.
    """
    markdown = "".join(section_of(page, heading) for heading in headings) or page.read_text()
    markdown = markdown.replace("50052", node.http.partition(":")[2])
    with forking_ringhold() as programs:
        check_commands(markdown, folder, {**os.environ, "RINGHOLD_ENDPOINTS": node.grpc}, programs)


def run_script(script: str, folder: Path, environment: Mapping[str, str], programs: Path) -> str:
    """Returns its output. No process that it has started in the background outlives it."""
    path = os.pathsep.join([str(programs), str(INSTALLED), environment["PATH"]])
    with subprocess.Popen(
        ["bash", "-c", script],
        env={**environment, "PATH": path},
        cwd=folder,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        process_group=0,
    ) as shell:
        try:
            printed, _ = shell.communicate(timeout=280)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGKILL)
    assert shell.returncode == 0, printed
    return printed


def check_commands(markdown: str, folder: Path, environment: Mapping[str, str], programs: Path = INSTALLED) -> None:
    """All commands run in one shell, whose PATH starts with `programs`."""
    text = "".join(re.findall(r"^```console\n(.*?)^```", markdown, re.DOTALL | re.MULTILINE))
    steps = STEP.findall(text)
    assert len(steps) == text.count("$ ")
    script = "".join(f"{command}echo {END}\n" for command, _ in steps)
    output = run_script(re.sub(r"^> ?", "", script, flags=re.MULTILINE), folder, environment, programs)
    outputs = re.sub(r" +$", "", output, flags=re.MULTILINE).split(f"{END}\n")[:-1]
    wrong = [
        f"$ {command}{printed}"
        for (command, shown), printed in zip(steps, outputs, strict=True)
        if not re.fullmatch(pattern_of(shown), printed.strip(), re.DOTALL)
    ]
    assert not wrong, "\n".join(wrong)


def pattern_of(shown: str) -> str:
    """`…` stands for anything, and a version for any other: it depends on the neighbours in the partition."""
    exact = ".*".join(map(re.escape, shown.strip().split("…")))
    return re.sub(r'(version":|version(?:\\ )+|ETag:\\ ")[0-9]+', r"\1[0-9]+", exact)
