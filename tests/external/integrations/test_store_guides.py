"""The examples of the guides for LangGraph, py-key-value and limits."""

import re
from pathlib import Path

import pytest

GUIDES = Path(__file__).resolve().parents[3] / "docs" / "guide"


@pytest.mark.usefixtures("ringhold_cluster")
@pytest.mark.parametrize("page", ["key-value-and-limits", "langgraph"])
def test_the_guide_prints_what_it_says(page, capsys):
    """Each of its programs runs, and each `print` is followed by its output as a comment."""
    programs = re.findall(r"^```python\n(.*?)^```", (GUIDES / f"{page}.md").read_text(), re.DOTALL | re.MULTILINE)
    assert len(programs) == 2
    for program in programs:
        exec(program, {"__name__": "__main__"})
        assert capsys.readouterr().out.splitlines() == re.findall(r"print\(.*  # (.*)", program)
