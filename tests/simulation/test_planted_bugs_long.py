"""Planted bugs that need more seeds. In a separate file, so that it runs in parallel."""

import pytest
from simulation.bugs.bug_tests import FOUND_BY_MORE_SEEDS, assert_found

pytestmark = pytest.mark.exhaustive


@pytest.mark.exhaustive
@pytest.mark.parametrize("bug", sorted(FOUND_BY_MORE_SEEDS))
def test_a_planted_bug_is_detected_by_more_seeds(bug: str) -> None:
    """A dozen seeds detect the bug."""
    assert_found(bug)
