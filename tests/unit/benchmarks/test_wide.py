"""Tests the checks and the ranking of the wide stage."""

from contextlib import ExitStack
from pathlib import Path

import pytest

from benchmarks.harness.errors import BenchmarkFailed
from benchmarks.jobs.wide.items import Items
from benchmarks.jobs.wide.jobs import JOBS, LOCAL_JOBS, Trial, seconds_of
from benchmarks.jobs.wide.other_stores import SqliteStore
from benchmarks.jobs.wide.stage import OTHERS, SYSTEMS, gap_table, measure


def test_each_job_of_a_system_is_timed_at_both_sizes(tmp_path: Path) -> None:
    times = measure(JOBS, ["sqlite3"], 100, tmp_path)
    assert times.keys() == {(job, "sqlite3", size) for job in LOCAL_JOBS for size in (10, 100)}


def test_each_job_has_ringhold_and_another_system() -> None:
    """A misspelt method would silently leave a system out."""
    for name, job in JOBS.items():
        having = {key for key, each in SYSTEMS.items() if name in each.jobs and hasattr(each.store, job.needs)}
        assert having & OTHERS.keys(), name
        assert having - OTHERS.keys(), name


def test_a_lost_record_fails_the_job(tmp_path: Path) -> None:
    class LossyStore(SqliteStore):
        def load(self, items: Items) -> None:
            super().load(dict(list(items.items())[1:]))

    with ExitStack() as stack, pytest.raises(BenchmarkFailed, match="the stored records"):
        seconds_of(JOBS["local_set_many"], Trial(LossyStore(tmp_path, stack), 10, tmp_path))


def test_gaps_are_ranked_against_the_fastest_other_system() -> None:
    """A job that no other system has run comes last, without a gap."""
    seconds = {
        "scan": {"sqlite": (0.1, 1.0), "rocksdb": (0.1, 0.8), "etcd": (0.01, 0.9), "mongodb": (0.1, 0.5)},
        "backup": {"sqlite": (0.1, 3.0), "etcd": (0.05, 0.1)},
        "export": {"rocksdb": (1.0, 9.0)},
    }
    times = {
        (job, system, size): each
        for job, systems in seconds.items()
        for system, pair in systems.items()
        for size, each in zip((100, 1_000), pair, strict=True)
    }
    assert gap_table(times, 1_000).splitlines()[2:] == [
        "| Backup | 3,000 |  | 100 | etcd | 30 | 30 | 2 |",
        "| Scan all records | 1,000 | 800 | 500 | MongoDB | 2 | 10 | 5 |",
        "| Export |  | 9,000 |  |  |  | 9 |  |",
    ]
