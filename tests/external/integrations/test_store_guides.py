"""The examples for LangGraph, py-key-value and limits in docs/guide/frameworks.md."""

import re
from pathlib import Path

import pytest

GUIDE = Path(__file__).resolve().parents[3] / "docs" / "guide" / "frameworks.md"


@pytest.mark.usefixtures("ringhold_cluster")
@pytest.mark.parametrize(("backend", "count"), [("key_value", 1), ("limits", 1), ("langgraph", 2)])
def test_the_guide_prints_what_it_says(backend, count, capsys):
    """Each program of a backend runs, and each `print` is followed by its output as a comment."""
    blocks = re.findall(r"^```python\n(.*?)^```", GUIDE.read_text(), re.DOTALL | re.MULTILINE)
    programs = [block for block in blocks if f"ringhold.integrations.{backend}" in block]
    assert len(programs) == count
    for program in programs:
        exec(program, {"__name__": "__main__"})
        assert capsys.readouterr().out.splitlines() == re.findall(r"print\(.*  # (.*)", program)
