"""Tests the steady load of the benchmarks."""

from typing import cast

import pytest
from support.virtual_time import pass_time, virtual_time

from benchmarks.harness.errors import BenchmarkFailed, CallFailed
from benchmarks.harness.steady_load import CALLERS, FAILURES_KEPT, Latencies, SteadyLoad, frequent_failures
from ringhold import AsyncClient
from ringhold.api.errors import Unavailable
from ringhold.node.base.runtime.clock import LoopClock


class SlowClient:
    """Answers each call after a delay, or fails it."""

    def __init__(self, seconds: float) -> None:
        self.seconds = seconds
        self.is_unavailable = False

    async def get(self, key: bytes) -> None:
        await pass_time(self.seconds)
        if self.is_unavailable:
            raise Unavailable("DRAINING", "for the test")

    async def set(self, key: bytes, value: bytes) -> None:
        await self.get(key)


def steady_load(client: SlowClient) -> SteadyLoad:
    return SteadyLoad(cast("AsyncClient", client), 1_000, clock=LoopClock().now)


@virtual_time
async def test_steady_rate_does_not_depend_on_answers() -> None:
    """Operations start when they are due even if no earlier one has returned, and their latency counts from then."""
    steady = steady_load(SlowClient(3.0))
    async with steady.running(100):
        await pass_time(2.0)
        assert steady.latencies.seconds == []
        await pass_time(2.0)
    assert len(steady.latencies.seconds) == pytest.approx(400, abs=2)
    assert all(2.999 <= seconds <= 3.01 for seconds in steady.latencies.seconds)


@virtual_time
async def test_operations_count_for_their_phase() -> None:
    """An operation counts for the phase in which it was due. The latency of a failed operation counts too."""
    client = SlowClient(0.5)
    steady = steady_load(client)
    async with steady.running(100):
        await pass_time(1.0)
        first, steady.latencies = steady.latencies, Latencies()
        client.is_unavailable = True
        await pass_time(1.0)
    assert len(first.seconds) == pytest.approx(100, abs=2)
    assert len(first.failures) == pytest.approx(50, abs=2)
    assert len(steady.latencies.failures) == len(steady.latencies.seconds) == pytest.approx(100, abs=2)


@virtual_time
async def test_saturation_rate() -> None:
    """At saturation, each caller starts the next operation as soon as the previous one returns."""
    assert await steady_load(SlowClient(0.1)).saturation_rate_per_s(2.0) == pytest.approx(CALLERS * 10, rel=0.06)


async def failures_of(errors):
    class Failing(SteadyLoad):
        async def call(self, number):
            if errors:
                raise errors.pop(0)

    steady = Failing(None, 1, clock=LoopClock().now)
    async with steady.running(100):
        await pass_time(1.0)
    return steady.latencies.failures


@virtual_time
async def test_frequent_errors_do_not_hide_a_rare_one():
    errors = [Unavailable("DRAINING", f"node {number}") for number in range(2 * FAILURES_KEPT)] * 2
    reported = frequent_failures(await failures_of([*errors, CallFailed("no primary")]))
    assert reported.pop("CallFailed: no primary") == 1
    assert list(reported.values()) == [2] * FAILURES_KEPT


@pytest.mark.parametrize("error", [BenchmarkFailed("a stale value"), ValueError("a malformed key")])
@virtual_time
async def test_wrong_answer_fails_the_run(error):
    with pytest.raises(type(error), match=str(error)):
        await failures_of([error])
