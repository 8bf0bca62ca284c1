"""The mixed workload finds snapshot transfers that do not end while clients write, or that stall them (P22)."""

import asyncio
import re
from itertools import repeat

import pytest
from simulation.bugs.bug_tests import COPY_VIOLATIONS, TEST_SEEDS_MAX
from simulation.bugs.planted_bugs import ALL_BUGS
from simulation.bugs.searches import draw_for_throttling, search_for
from simulation.checkers.history import History
from simulation.workloads.mixed_run import BEFORE_FAULTS, MixedRun, run_mixed
from simulation.workloads.slow_copies import COPY_S_MAX, SlowCopy
from simulation.workloads.swarm import Draw
from simulation.workloads.workload import WorkloadSettings
from simulation.world.workers import run_with_bug
from support import memory_tables

from ringhold.api.errors import InDoubt, error_for
from ringhold.node.cluster.snapshots.source import PART_POLL_S

pytestmark = pytest.mark.exhaustive


@pytest.mark.exhaustive
@pytest.mark.parametrize("bug", COPY_VIOLATIONS)
def test_a_seed_finds_a_transfer_that_does_not_end_or_stalls_writers(bug: str) -> None:
    """The violation names the cause, and without the bug the copy of that seed ends."""
    results = (run_with_bug(seed, bug) for seed in range(TEST_SEEDS_MAX))
    found = next((result for result in results if result.violations), None)
    assert found is not None
    assert re.search(COPY_VIOLATIONS[bug], found.violations[0])
    result = run_mixed(search_for(ALL_BUGS[bug]).drawing(found.seed))
    assert not result.violations, result.describe()
    assert result.counts["slow copy ended under writes"]


def test_writes_may_time_out_while_writers_outrun_a_repair() -> None:
    """The timeout is short, because few seeds throttle their writers for as long as the usual one."""
    impatient = WorkloadSettings(0.04, 1.0, may_fail=False)

    async def script(run: MixedRun) -> None:
        await run.start()
        await run.work_before_faults()
        await run.simulator.run_workload_during(impatient, SlowCopy(run.simulator).run())
        await run.finish()

    for seed in range(TEST_SEEDS_MAX):
        result = run_mixed(draw_for_throttling(seed), script)
        assert all("failed in a healthy cluster" in each for each in result.violations), result.describe()
        if result.counts["failed while writers outran a repair"] and not result.violations:
            return
    pytest.fail("no seed has had timeouts, all of which a repair explains")


def draw_for_tables(seed: int) -> Draw:
    return Draw.only(seed, "registers", "slow_copies", limits=["tables"], faults_s=0)


def test_a_stall_that_the_simulator_injects_does_not_count_against_a_copy(monkeypatch) -> None:
    monkeypatch.setattr(memory_tables, "STALLED_POLLS", int(1.1 * COPY_S_MAX / PART_POLL_S))
    excused_s = []

    async def script(run: MixedRun) -> None:
        await run.start()
        await run.work_before_faults()
        copy, began = SlowCopy(run.simulator), asyncio.get_running_loop().time()
        await run.simulator.run_workload_during(BEFORE_FAULTS, copy.run())
        excused_s.append(copy._stalled_s())
        assert excused_s[-1] <= 1.1 * (asyncio.get_running_loop().time() - began)  # clocks drift
        await run.finish()

    for seed in range(TEST_SEEDS_MAX):
        result = run_mixed(draw_for_tables(seed), script)
        assert not result.violations, result.describe()
        if excused_s[-1] > COPY_S_MAX:
            return
    pytest.fail("no seed has stalled an export")


def test_any_other_wait_for_an_export_counts_against_a_copy(monkeypatch) -> None:
    monkeypatch.setattr(memory_tables.MemoryTables, "_parts", lambda *_: repeat(None))
    result = run_mixed(draw_for_tables(0))
    assert any("after a copy has begun under writes" in each for each in result.violations), result.describe()


@pytest.mark.parametrize(
    ("throttled", "is_excused"),
    [
        ([], False),
        ([(0, 9)], False),
        ([(0, 15)], False),
        ([(0, 15.25)], True),
        ([(10, 13), (17, 19)], False),
        ([(10, 13), (17, 19.25)], True),
    ],
)
def test_only_throttling_during_most_of_a_request_excuses_it(throttled, is_excused) -> None:
    assert History(throttled=throttled).was_mostly_throttled(10, 20) == is_excused


@pytest.mark.parametrize("feature", ["registers", "plain_service"])
def test_throttling_excuses_only_the_timeouts_of_writes(feature) -> None:
    async def script(run: MixedRun) -> None:
        await run.start()
        run.simulator.history.throttled.append((-100, 100))
        client = run.activities[feature].clients[0]
        client._settings = WorkloadSettings(0.0, 10.0, may_fail=False)
        for reason in ("IN_DOUBT", "NO_QUORUM", "LOCKED", "TIMED_OUT", "OVERLOADED", "NOT_READY"):
            client._check_failure(error_for(reason, "write"), InDoubt)
        client._check_failure(error_for("NO_QUORUM", "read"))
        await run.finish()

    result = run_mixed(Draw.only(0, feature, faults_s=0), script)
    reported = [each.rpartition(": ")[2] for each in result.violations]
    assert reported == ["OVERLOADED write", "NOT_READY write", "NO_QUORUM read"]
