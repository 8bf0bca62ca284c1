"""The distributions of `bench`, and its two loops under virtual time."""

import asyncio
from collections import Counter
from random import Random

import pytest
from support.virtual_time import pass_time, virtual_time

from ringhold.api.cli.bench.measurement import NOT_SENT, BenchPace, LatencyRecorder, OperationFigures, measure
from ringhold.api.cli.bench.workloads import THETA, LatestRecords, Zipfian, fnv_hash, scrambled_zipfian
from ringhold.api.errors import Unavailable

DRAWS = 20_000


def test_percentiles_have_three_significant_digits() -> None:
    """They are rounded up, never down."""
    recorder = LatencyRecorder()
    for latency_ms in range(10_000, 0, -1):
        recorder.record(latency_ms / 1000, None)
    figures = recorder.figures()
    assert figures.count == 10_000
    for name, exact in {"p50": 5_000, "p95": 9_500, "p99": 9_900, "p99.9": 9_990, "max": 10_000}.items():
        assert exact <= figures.latency_ms[name] < exact * 1.001


def test_ranks_follow_zipfs_law() -> None:
    """The share of the first ranks is that of their weights, within the error of Gray's approximation."""
    zipfian, rng = Zipfian().grown_to(1_000), Random(1)
    ranks = [zipfian.rank(rng) for _ in range(DRAWS)]
    for first in (1, 2, 10, 100, 1_000):
        expected = sum(rank**-THETA for rank in range(1, first + 1)) / zipfian.zeta
        assert sum(rank < first for rank in ranks) / DRAWS == pytest.approx(expected, abs=0.025)
    for items in (1, 2, 3):
        assert {Zipfian().grown_to(items).rank(rng) for _ in range(200)} == set(range(items))


def test_frequent_records_are_those_of_ycsb() -> None:
    """They are the hashes of the first ranks, and the first one gets 3.8 %."""
    rng = Random(1)
    (first, count), (second, _) = Counter(scrambled_zipfian(10_000, rng) for _ in range(DRAWS)).most_common(2)
    assert [fnv_hash(0), fnv_hash(1)] == [6284781860667377211, 8517097267634966620]
    assert (first, second) == (7211, 6620)
    assert count / DRAWS == pytest.approx(0.038, abs=0.004)


def test_latest_chooses_only_records_that_exist() -> None:
    """The newest one is the most frequent as soon as all inserts up to it have ended."""
    latest, rng = LatestRecords(100), Random(1)
    slow, fast = latest.begin_insert(), latest.begin_insert()
    for ended, newest in ((fast, 99), (slow, 101)):
        latest.end_insert(ended)
        chosen = Counter(latest.choose(rng) for _ in range(1_000))
        assert max(chosen) == chosen.most_common(1)[0][0] == newest


class StallingStore:
    """Answers after 1 ms, but not from its 5th to its 7th second. With `reason`, each answer is this error."""

    def __init__(self, reason: str | None = None) -> None:
        self._now = asyncio.get_running_loop().time
        self._began = self._now()
        self._reason = reason

    def choose(self) -> str:
        return "read"

    async def execute(self, operation: str) -> None:
        age_s = self._now() - self._began
        await pass_time(7 - age_s if 5 <= age_s < 6.999 else 0.001)
        if self._reason:
            raise Unavailable(self._reason, operation)


async def figures_of(pace: BenchPace) -> OperationFigures:
    return (await measure(StallingStore(), pace, asyncio.Event())).operations["read"]


@pytest.mark.long
@virtual_time
async def test_the_open_loop_omits_nothing() -> None:
    """A stall of a fifth of the time is in a fifth of the latencies. The closed loop has it only in its maximum."""
    closed = await figures_of(BenchPace(concurrency=1, timeout_s=10, duration_s=10))
    assert closed.latency_ms["p99.9"] == pytest.approx(1, rel=0.01)
    assert closed.latency_ms["max"] == pytest.approx(2_000, rel=0.01)
    opened = await figures_of(BenchPace(concurrency=1, timeout_s=10, duration_s=10, rate=100))
    assert opened.count == 1_000
    assert opened.latency_ms["p50"] == pytest.approx(1, rel=0.01)
    assert opened.latency_ms["p95"] == pytest.approx(1_550, rel=0.02)


@virtual_time
async def test_a_stall_at_the_end_is_counted() -> None:
    """Every operation that was due is in the result. Those that have waited longer than the time limit have failed."""
    figures = await figures_of(BenchPace(concurrency=1, timeout_s=1.5, duration_s=6, rate=100))
    assert figures.count == 600
    assert figures.errors[NOT_SENT] == pytest.approx(50, abs=2)


@virtual_time
async def test_failures_are_not_throughput() -> None:
    """They are counted by their reason, and do not end the run."""
    pace = BenchPace(concurrency=4, timeout_s=10, operations=40)
    result = await measure(StallingStore("NO_QUORUM"), pace, asyncio.Event())
    assert (result.operations["read"].errors, result.successes_per_s) == ({"NO_QUORUM": 40}, 0)
    assert result.seconds == pytest.approx(0.01, rel=0.05)
