"""The mixed workload under faults, for many seeds."""

from collections.abc import Iterator

import pytest
from simulation.checkers.report import SEEDS_TO_MEET_ALL, Report
from simulation.workloads.swarm import Draw
from simulation.world.simulator import FAULTS_S, RunResult
from simulation.world.workers import WorkerPool, processes_for

OPERATIONS_MIN = 100
OVERLAPPING_FAULTS_MIN = 5
"""In a seed with the longest faults."""


@pytest.fixture(scope="module")
def report() -> Report:
    """Collects the results of this module."""
    return Report()


@pytest.fixture(scope="module")
def results(request: pytest.FixtureRequest) -> Iterator[Iterator[RunResult]]:
    """The results of all selected seeds, in the order of the tests. Seeds run in advance in worker processes."""
    selected = (item for item in request.session.items if isinstance(item, pytest.Function))
    calls = [item.callspec for item in selected if hasattr(item, "callspec")]
    seeds = [int(str(call.params["simulation_seed"])) for call in calls if "simulation_seed" in call.params]
    with WorkerPool(processes_for(len(seeds))) as pool:
        yield pool.run_seeds(seeds)


def test_all_guarantees_hold(simulation_seed: int, results: Iterator[RunResult], report: Report) -> None:
    """All guarantees hold through crashes, partitions and losses, and the cluster recovers when these end."""
    result = next(results)
    assert result.seed == simulation_seed
    report.add(result)
    assert not result.violations, result.describe()
    faults_s = Draw.of(simulation_seed).faults_s
    assert result.seconds >= faults_s
    assert result.operations >= OPERATIONS_MIN
    assert result.counts["overlapping faults"] >= OVERLAPPING_FAULTS_MIN or faults_s < FAULTS_S


def test_every_rare_path_is_met(report: Report) -> None:
    """Enough seeds meet every fault and rare path that has no script: a path that is never taken is untested."""
    print(*report.lines(), sep="\n")
    if len(report.results) >= SEEDS_TO_MEET_ALL:
        assert report.never_met() == []
