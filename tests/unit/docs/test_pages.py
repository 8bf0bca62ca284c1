"""The examples in the documentation are valid: commands and options exist, and Python code parses."""

import ast
import re
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import typer.main
from support.fake_server import fake_cluster

from ringhold.node.cli.root import app

ROOT = Path(__file__).resolve().parents[3]
PAGES = [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]


def blocks(page: Path, language: str) -> list[str]:
    """The fenced blocks of a page in a language."""
    return re.findall(rf"^```{language}\n(.*?)^```", page.read_text(), re.DOTALL | re.MULTILINE)


def commands() -> Iterator[tuple[str, list[str]]]:
    """The page and the arguments of each `ringhold …` line in a shell block."""
    for page in PAGES:
        for block in blocks(page, "sh"):
            for line in block.replace("\\\n", " ").splitlines():
                if line.startswith("ringhold "):
                    yield page.name, arguments_of(shlex.split(line, comments=True))


def arguments_of(words: list[str]) -> list[str]:
    """The arguments of the command, without pipes, redirections and `&`."""
    ends = [position for position, word in enumerate(words) if word in {"&", "|", ">", "<", "<<EOF", "&&"}]
    return words[1 : min(ends, default=len(words))]


def python_blocks() -> list[tuple[str, str]]:
    return [(page.name, block) for page in PAGES for block in blocks(page, "python")]


def test_commands_are_valid() -> None:
    """Each command line in the documentation uses existing commands and options."""
    group: Any = typer.main.get_command(app)
    for page, arguments in commands():
        assert arguments[0].startswith("-") or arguments[0] in group.commands, page
        if arguments[0] in group.commands:
            group.commands[arguments[0]].make_context(arguments[0], arguments[1:])


def test_example_of_index_values(capsys: pytest.CaptureFixture[str]) -> None:
    """The program that stores and finds typed index values prints what the page says."""
    page = ROOT / "docs" / "client.md"
    (program,) = [block for block in blocks(page, "python") if "decoded_index_value" in block]
    with fake_cluster() as cluster:
        exec(program.replace('["10.0.0.1:50051", "10.0.0.2:50051"]', repr(cluster.endpoints)), {})
    assert blocks(page, "text") == [capsys.readouterr().out]


def test_python_parses() -> None:
    """Each Python block in the documentation parses."""
    for page, block in python_blocks():
        assert ast.parse(block, filename=page).body, page
