"""The mixed workload finds copies that do not end while clients write (P22)."""

import re

import pytest
from simulation.bugs.bug_tests import COPY_VIOLATIONS, TEST_SEEDS_MAX
from simulation.bugs.searches import draw_for_copies
from simulation.workloads.mixed_run import run_mixed
from simulation.world.workers import run_with_bug

pytestmark = pytest.mark.exhaustive


@pytest.mark.exhaustive
@pytest.mark.parametrize("bug", COPY_VIOLATIONS)
def test_a_seed_finds_a_copy_that_does_not_end(bug: str) -> None:
    """The violation names the cause, and without the bug the copy of that seed ends."""
    results = (run_with_bug(seed, bug) for seed in range(TEST_SEEDS_MAX))
    found = next((result for result in results if result.violations), None)
    assert found is not None
    assert re.search(COPY_VIOLATIONS[bug], found.violations[0])
    result = run_mixed(draw_for_copies(found.seed))
    assert not result.violations, result.describe()
    assert result.counts["slow copy ended under writes"]
