"""Unique indexes that are built while writers compete for their values (P16)."""

import re
from functools import partial

import pytest
from simulation.bugs.build_bugs import BUILD_BUGS
from simulation.checkers.index_ledger import group_of
from simulation.workloads.badge_workload import badge
from simulation.workloads.build_scripts import PASS_S, A, B, Race, draw_for_races
from simulation.workloads.mixed_run import run_mixed
from simulation.workloads.swarm import Draw
from simulation.workloads.transaction_workload import request_of
from simulation.world.patches import patched
from simulation.world.seams import used_by
from simulation.world.workers import run_with_bug
from support.virtual_time import pass_time

from ringhold import Delete, DuplicateValue
from ringhold.api.errors import Reason
from ringhold.node.requests.transactions import attempts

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


@pytest.mark.parametrize("keeps_it", [False, True], ids=["handed over", "kept"])
def test_a_transaction_may_hand_over_a_value_whose_entry_is_built_under_its_lock(keeps_it):
    """The giver's partition has reported that it loses no entry, before the build has added and claimed one."""
    reasons = []

    async def script(run):
        race = await Race.begin(run, A)
        await race.write(badge(B))  # the claim of an insert would be locked from the start
        race.first_held.add(group_of(A))
        await race.create()

        async def build_after_the_reports(claim, *arguments, **named):
            if race.first_held:
                race.first_held.clear()
                race.second_held.clear()
                await pass_time(PASS_S)
            return await claim(*arguments, **named)

        with patched(
            used_by(attempts, attempts.claim_for_chosen_branch), lambda it: partial(build_after_the_reports, it)
        ):
            try:
                await race.office._transact(
                    request_of([badge(A, "x") if keeps_it else Delete(A), badge(B, "x")]), Reason.DUPLICATE_VALUE
                )
            except DuplicateValue as error:
                reasons.append(error.other_key)
        await race.end(fails=False)

    result = run_mixed(draw_for_races(0), script)
    assert not result.violations, result.describe()
    assert reasons == ([A] if keeps_it else [])
