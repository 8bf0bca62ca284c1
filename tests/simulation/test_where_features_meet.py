"""The mixed workload finds the planted bugs that need two features at once, without a script that aims at them."""

import re
from typing import NamedTuple

import pytest
from simulation.bugs.planted_bugs import ALL_BUGS
from simulation.workloads.mixed_run import MixedRun, run_mixed
from simulation.workloads.swarm import Draw

pytestmark = pytest.mark.exhaustive

SEEDS_MAX = 400
"""Any change of the product's timing changes what a seed does, so the search goes on until one finds the bug."""


class Bug(NamedTuple):
    """Seeds that lack one of the features and limits in `needs` are skipped. An outdated `likely_seed` costs time."""

    likely_seed: int
    needs: set[str]
    violation: str


BUGS = {
    "refused_branch_commits_without_claims": Bug(
        272,
        {"transactions", "patches", "unique_indexes", "patch_budget"},
        "without its claim|both have the|failed in a healthy cluster",
    ),
    "batch_goes_on_behind_a_failed_command": Bug(
        177, {"batches", "impatient_callers", "commands"}, "follows it in its batch|has overtaken"
    ),
    "patch_computed_from_a_duplicate": Bug(55, {"batches", "patches", "unique_indexes"}, "failed in a healthy cluster"),
    "cancelled_caller_leaves_locks": Bug(3, {"transactions", "impatient_callers"}, "keeps its locks"),
}


async def until_the_faults(run: MixedRun) -> None:
    """The seed as test_seeds.py runs it, without its later phases, which cost far more."""
    await run.start()
    await run.work_before_faults()
    await run.finish()


@pytest.mark.exhaustive
@pytest.mark.timeout(900)
@pytest.mark.parametrize("bug", BUGS)
def test_a_seed_finds_the_bug_before_any_fault(bug: str) -> None:
    """Random requests in a healthy cluster expose the bug, and the same seed has no violation without it."""
    likely_seed, needs, violation = BUGS[bug]
    for draw in map(Draw.of, dict.fromkeys([likely_seed, *range(SEEDS_MAX)])):
        if not needs <= draw.features | draw.limits:
            continue
        with ALL_BUGS[bug]():
            result = run_mixed(draw, until_the_faults, stops_at_violation=True)
        if result.violations and re.search(violation, result.violations[0]):
            print(f"{bug}: seed {draw.seed}, {result.violations[0]}")
            assert not run_mixed(draw, until_the_faults).violations
            return
    pytest.fail(f"{SEEDS_MAX} seeds do not detect {bug}")
