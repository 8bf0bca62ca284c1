"""Runs the `console` blocks of a page with bash, and compares what they print with the page."""

import os
import re
import subprocess
import sys
from pathlib import Path

from .nodes import NodeProcess

END = "--- end of output"
STEP = re.compile(r"^\$ (.*\n(?:(?: {4}|>).*\n)*)((?:[^$].*\n)*)", re.MULTILINE)
"""A command and its output. Further lines of the command are indented, or have bash's prompt `>`."""


def check_transcript(page: Path, node: NodeProcess, folder: Path) -> None:
    """The commands run in `folder`, against a node instead of the default ports. Their output includes stderr."""
    text = "".join(re.findall(r"^```console\n(.*?)^```", page.read_text(), re.DOTALL | re.MULTILINE))
    steps = STEP.findall(text)
    assert len(steps) == text.count("$ ")
    script = "".join(f"{command}echo {END}\n" for command, _ in steps).replace("50052", node.http.partition(":")[2])
    script = re.sub(r"^> ?", "", script, flags=re.MULTILINE)
    ended = subprocess.run(
        ["bash", "-c", f'ringhold() {{ "{sys.executable}" -m ringhold "$@"; }}\n{script}'],
        env={**os.environ, "RINGHOLD_ENDPOINTS": node.grpc},
        cwd=folder,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=280,
        check=True,
    )
    outputs = re.sub(r" +$", "", ended.stdout, flags=re.MULTILINE).split(f"{END}\n")[:-1]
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
