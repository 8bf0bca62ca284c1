"""Tests the schedule, the latencies and the table of the YCSB benchmark."""

import json
from collections import Counter
from random import Random
from typing import Any

import pytest

from benchmarks import manual
from benchmarks.copies.records import order_of
from benchmarks.errors import BenchmarkFailed
from benchmarks.versus.open_loop import Call, Sample, make_calls
from benchmarks.versus.ycsb import Load, Round, rows_of, schedule


class SlowStore:
    """Returns order 0 for any key, after two seconds on its own clock."""

    def __init__(self) -> None:
        self.now = 0.0

    def advance(self, seconds: float) -> None:
        self.now += seconds

    def read(self, key: bytes) -> Any:
        self.advance(2.0)
        return json.loads(order_of(0, 7))


def latencies_of(*calls: Call) -> list[float]:
    store = SlowStore()
    return [each.latency_s for each in make_calls(store, calls, 0.0, lambda: store.now, store.advance)]


def test_latency_includes_the_wait_behind_earlier_calls() -> None:
    """A late call is neither skipped nor timed from its late start, and no call starts early."""
    assert latencies_of(*(Call(due_s, 0) for due_s in (0, 1, 2, 10))) == [2, 3, 4, 2]


def test_a_wrong_record_fails_the_run() -> None:
    """A read must return a revision of the requested order."""
    with pytest.raises(BenchmarkFailed, match="wrong answer"):
        latencies_of(Call(0.0, 1))


@pytest.mark.parametrize(("workload", "updates"), [("A", 2_000), ("B", 200)])
def test_schedule_has_the_rate_the_mix_and_the_skew(workload: str, updates: int) -> None:
    """Of 100 Zipfian keys, the two most popular get 19 and 9.5 % of the calls."""
    calls = list(schedule(Load(workload, 2_000), 100, 2.0, Random(0)))
    assert len(calls) == pytest.approx(4_000, rel=0.05)
    assert sum(each.revision is not None for each in calls) == pytest.approx(updates, rel=0.15)
    popular = Counter(each.number for each in calls).most_common(2)
    assert [count / len(calls) for _, count in popular] == pytest.approx([0.19, 0.095], rel=0.15)


def test_a_slow_round_shows_in_the_p99() -> None:
    """The rounds are pooled, separately for reads and updates."""
    rounds = [Round([Sample(Call(0, 0), 0.001), Sample(Call(0, 0, 0), each)], 1, 1) for each in (0.002, 0.5, 0.003)]
    rows = list(rows_of(Load("A", 100), {manual.OURS: rounds}))
    assert manual.ycsb_section(rows, 1).splitlines()[-2:] == [
        "| A at 100 per second, reads | 1 (1) |",
        "| A at 100 per second, updates | 3 (500) |",
    ]
