"""Seeds give the same results in worker processes."""

import pytest
from simulation.world.workers import WorkerPool, processes_for, run_seed

SEEDS = (23, 1, 19)
"""They draw few features, so their runs are short."""


@pytest.mark.exhaustive
def test_worker_processes_change_no_result() -> None:
    """The results have the order of the seeds and the digests of local runs. Traces are kept only on request."""
    with WorkerPool(2) as pool:
        results = list(pool.run_seeds(SEEDS))
    assert [result.seed for result in results] == list(SEEDS)
    assert results[0].digest == run_seed(SEEDS[0]).digest
    assert not any(result.trace for result in results)


@pytest.mark.exhaustive
def test_a_bug_is_planted_in_the_worker_process() -> None:
    """A planted bug affects only the runs that it was planted for."""
    with WorkerPool(2) as pool:
        broken = list(pool.run_seeds([0], bug="sync_skipped"))
        sound = list(pool.run_seeds([0]))
    assert broken[0].violations
    assert not sound[0].violations


def test_few_seeds_need_no_worker_process() -> None:
    """For few seeds no worker process is started."""
    assert processes_for(1) == 1
    assert processes_for(2) == 1
