"""The programs in examples/patterns, which the guides quote."""

import re
from collections.abc import Sequence
from pathlib import Path
from textwrap import indent

import pytest
from support.nodes import NodeProcess

pytestmark = pytest.mark.long

ROOT = Path(__file__).resolve().parents[3]
PROGRAMS = sorted((ROOT / "examples" / "patterns").glob("*.py"))
GUIDES = [ROOT / "docs" / "guide" / f"{name}.md" for name in ("recipes", "migrating", "import-and-export", "patches")]


@pytest.mark.parametrize("path", PROGRAMS, ids=lambda path: path.stem)
def test_the_program_prints_what_it_says(
    path: Path, shared_three: Sequence[NodeProcess], capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each `print` is followed by its output as a comment."""
    monkeypatch.setenv("RINGHOLD_ENDPOINTS", shared_three[0].grpc)
    program = path.read_text()
    exec(program, {})
    assert capsys.readouterr().out.splitlines() == re.findall(r"print\(.*  # (.*)", program)


def test_the_guides_quote_the_programs() -> None:
    """They name every program, and each of their code blocks without imports is an excerpt from one."""
    guide = "".join(page.read_text() for page in GUIDES)
    assert sorted(re.findall(r"`(\w+\.py)`", guide)) == [path.name for path in PROGRAMS]
    blocks = re.findall(r"^```python\n(.*?)^```", guide, re.DOTALL | re.MULTILINE)
    excerpts = [block for block in blocks if "from ringhold import" not in block]
    source = "".join(path.read_text() for path in PROGRAMS)
    assert excerpts
    assert [block for block in excerpts if block not in source and indent(block, "    ") not in source] == []
