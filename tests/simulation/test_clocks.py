"""The clocks of simulated machines stay within the drift that the design assumes, and use the whole range."""

import asyncio
import random

from simulation.world.clocks import APART_MAX, RATE_MAX, RATE_MIN, SimulatedClock, random_rate
from simulation.world.loop import simulate
from support.virtual_time import pass_time


def test_rates_stay_within_the_assumed_drift() -> None:
    """No clock is more than 10 % faster than another, and some differ by exactly that."""
    rng = random.Random(1)
    rates = [random_rate(rng) for _ in range(1_000)]
    assert max(rates) / min(rates) <= APART_MAX * (1 + 1e-12)
    assert {RATE_MIN, RATE_MAX} < set(rates)


def test_a_sleep_is_measured_by_its_clock() -> None:
    """A sleep takes the given time on the clock, even if the clock's rate changes."""

    async def scenario() -> float:
        clock = SimulatedClock(asyncio.get_running_loop().time, random.Random(2))
        clock.drift(RATE_MAX)
        began = clock.now()
        sleeping = asyncio.ensure_future(clock.sleep(10))
        await pass_time(4)
        clock.drift(RATE_MIN)
        await sleeping
        return clock.now() - began

    assert abs(simulate(scenario()) - 10) < 1e-6


def test_changing_the_rate_keeps_the_time() -> None:
    """Changing the rate does not change the clock's time."""

    async def scenario() -> tuple[float, float]:
        clock = SimulatedClock(asyncio.get_running_loop().time, random.Random(3))
        await pass_time(7)
        before = clock.now()
        clock.drift(RATE_MIN)
        return before, clock.now()

    before, after = simulate(scenario())
    assert before == after
