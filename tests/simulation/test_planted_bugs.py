"""The simulator detects planted bugs with its ordinary workload, and every planted bug has a test."""

import ast
from pathlib import Path

import pytest
from simulation.bugs.bug_tests import (
    COPY_VIOLATIONS,
    FOUND_BY_FEW_SEEDS,
    FOUND_BY_MORE_SEEDS,
    RAFT_SCENARIOS,
    assert_found,
)
from simulation.bugs.build_bugs import BUILD_BUGS
from simulation.bugs.planted_bugs import ALL_BUGS
from simulation.bugs.script_tables import BUG_SCRIPTS, TRANSACTION_SCRIPTS
from simulation.bugs.shortcut_bugs import RARE_SHORTCUT_BUGS, SHORTCUT_BUGS
from simulation.world import seams
from simulation.world.patches import patched


@pytest.mark.exhaustive
@pytest.mark.parametrize("bug", sorted(FOUND_BY_FEW_SEEDS))
def test_a_planted_bug_is_detected(bug: str) -> None:
    """The first few seeds detect the bug."""
    assert_found(bug)


def test_a_patch_that_does_not_fit_counts_as_no_detection(monkeypatch: pytest.MonkeyPatch) -> None:
    """A replacement with an outdated signature stops the node, which says nothing about the checkers."""
    monkeypatch.setitem(ALL_BUGS, "outdated", lambda: patched(seams.REPLICA_STEP, lambda _: lambda self: None))
    with pytest.raises(AssertionError, match="no longer fits the product"):
        assert_found("outdated")


def test_every_planted_bug_has_a_test() -> None:
    """Each context manager in a file *_bugs.py is a known bug, and is in one of the tables that tests run."""
    defined = {
        node.name
        for path in Path(__file__).parent.glob("bugs/*_bugs.py")
        for node in ast.parse(path.read_text()).body
        if isinstance(node, ast.FunctionDef) and "contextmanager" in map(ast.unparse, node.decorator_list)
    }
    assert defined == set(ALL_BUGS)
    assert defined == {
        *FOUND_BY_FEW_SEEDS,
        *FOUND_BY_MORE_SEEDS,
        *BUG_SCRIPTS,
        *TRANSACTION_SCRIPTS,
        *RAFT_SCENARIOS,
        *COPY_VIOLATIONS,
        *(bug.__name__ for bug in (*BUILD_BUGS, *SHORTCUT_BUGS, *RARE_SHORTCUT_BUGS)),
    }
