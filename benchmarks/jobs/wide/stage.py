"""Runs the jobs in one system after another, and ranks Ringhold's gaps to the fastest other system."""

import sys
import tempfile
from collections.abc import Collection, Iterable, Mapping
from contextlib import ExitStack
from itertools import product
from pathlib import Path
from typing import NamedTuple, TypeAlias

from ...harness.errors import BenchmarkFailed
from ...harness.tables import rounded, table
from ...systems.names import ETCD, MONGODB, POSTGRESQL
from .jobs import CLUSTER_JOBS, JOBS, LOCAL_JOBS, Job, Trial, seconds_of
from .other_stores import EtcdStore, MongoDbStore, PostgreSqlStore, SqliteStore
from .ringhold_stores import ClusterStore, LocalStore

Times: TypeAlias = dict[tuple[str, str, int], float]
"""Seconds by job, system and size."""

SIZE = 20_000
GROWTH = 10
"""The ratio of the two sizes."""


class System(NamedTuple):
    store: type
    jobs: Mapping[str, Job]
    options: tuple[str, ...] = ()


SYSTEMS = {
    "sqlite": System(ClusterStore, CLUSTER_JOBS, ("sqlite",)),
    "rocksdb": System(ClusterStore, CLUSTER_JOBS, ("rocksdb",)),
    "local": System(LocalStore, LOCAL_JOBS),
    "etcd": System(EtcdStore, CLUSTER_JOBS),
    "mongodb": System(MongoDbStore, CLUSTER_JOBS),
    "postgresql": System(PostgreSqlStore, CLUSTER_JOBS),
    "sqlite3": System(SqliteStore, LOCAL_JOBS),
}
RANKED = ("sqlite", "local", "rocksdb")
"""A gap is that of the first of these that was measured, so usually that of the default engine."""
OTHERS = {"etcd": ETCD, "mongodb": MONGODB, "postgresql": POSTGRESQL, "sqlite3": "`sqlite3`"}


def measure(jobs: Collection[str], systems: Iterable[str], size: int, parent: Path) -> Times:
    """Each system runs alone, with new servers below `parent` for each size. Raises BenchmarkFailed."""
    times: Times = {}
    for name, records in product(systems, (size // GROWTH, size)):
        system = SYSTEMS[name]
        own = {key: job for key, job in system.jobs.items() if key in jobs and hasattr(system.store, job.needs)}
        if not own:
            continue
        with tempfile.TemporaryDirectory(prefix="run-", dir=parent) as scratch, ExitStack() as stack:
            folder = Path(scratch)
            folder.chmod(0o711)  # PostgreSQL may run as another user
            trial = Trial(system.store(folder, stack, *system.options), records, folder)
            for key, job in own.items():
                try:
                    times[key, name, records] = seconds_of(job, trial)
                except BenchmarkFailed as error:
                    raise BenchmarkFailed(f"{key} in {name} with {records:,} records: {error}") from error
                print(f"{name}, {records:,} records, {key}: {trial.seconds:.3f} s", file=sys.stderr, flush=True)
    return times


def ranked_row(job: str, times: Times, size: int) -> tuple[float, list[str]]:
    """The gap of a job, or 0 if only one side was measured, and the job's cells."""
    large = {system: seconds for (each, system, records), seconds in times.items() if (each, records) == (job, size)}
    ours = next((each for each in RANKED if each in large), None)
    fastest = min(large.keys() & OTHERS.keys(), key=large.__getitem__, default=None)
    gap = large[ours] / large[fastest] if ours and fastest else 0.0

    def milliseconds(system: str | None) -> str:
        return rounded(1000 * large[system]) if system in large else ""

    def growth(system: str | None) -> str:
        return rounded(large[system] / times[job, system, size // GROWTH]) if system else ""

    durations = milliseconds("local") or milliseconds("sqlite"), milliseconds("rocksdb"), milliseconds(fastest)
    ratios = rounded(gap) if gap else "", growth(ours), growth(fastest)
    return gap, [JOBS[job].title, *durations, OTHERS.get(fastest, ""), *ratios]


def gap_table(times: Times, size: int) -> str:
    """The largest gap comes first."""
    rows = sorted((ranked_row(job, times, size) for job in {job for job, _, _ in times}), reverse=True)
    header = ["SQLite, ms", "RocksDB, ms", "Fastest other, ms", "Which", "Gap", "Growth", "Other's growth"]
    return table([f"{size:,} records", *header], (cells for _, cells in rows))
