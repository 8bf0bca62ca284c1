"""Unique indexes that are built while writers compete for their values (P16)."""

import re

import pytest
from simulation.bugs.build_bugs import BUILD_BUGS
from simulation.workloads.build_scripts import draw_for_races
from simulation.workloads.mixed_run import run_mixed
from simulation.workloads.swarm import Draw
from simulation.world.workers import run_with_bug

pytestmark = pytest.mark.long

SCRIPTS = list(dict.fromkeys(script for script, _ in BUILD_BUGS.values()))


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: script.__name__)
def test_a_build_fails_exactly_if_it_has_a_duplicate(script):
    result = run_mixed(draw_for_races(0), script)
    assert not result.violations, result.describe()


@pytest.mark.exhaustive
@pytest.mark.parametrize("bug", BUILD_BUGS, ids=lambda bug: bug.__name__)
def test_each_guard_is_needed(bug):
    """The first violation comes from a check that is meant to detect the bug."""
    result = run_with_bug(0, bug.__name__)
    assert result.violations, result.tail
    assert re.search(BUILD_BUGS[bug][1], result.violations[0])


@pytest.mark.ci_variants("two passes")
@pytest.mark.parametrize(
    "level", [(), ("previous_level",), ("previous_level", "raised_level")], ids=["two passes", "one pass", "upgraded"]
)
def test_builds_stay_right_under_faults(level):
    result = run_mixed(Draw.only(0, "unique_builds", "late_steps", *level, limits=["pages"], faults_s=4))
    assert not result.violations, result.describe()
    assert result.counts["unique build ended"]
