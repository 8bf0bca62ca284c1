"""Clocks of simulated machines. Each has its own offset and rate, within the drift that the design assumes."""

import asyncio
import random
from collections.abc import Callable
from math import sqrt

APART_MAX = 1.1
"""The largest ratio between the rates of two clocks. Leases assume a drift of at most 10 % (P7)."""

RATE_MAX = sqrt(APART_MAX)
RATE_MIN = 1 / RATE_MAX
EXTREME_CHANCE = 0.4
"""The probability that a rate is RATE_MIN or RATE_MAX, the values that reveal a wrong drift margin."""

RESOLUTION_S = 1e-9


def random_rate(rng: random.Random) -> float:
    """Seconds on the clock per second of real time."""
    if rng.random() < EXTREME_CHANCE:
        return rng.choice([RATE_MIN, RATE_MAX])
    return rng.uniform(RATE_MIN, RATE_MAX)


class SimulatedClock:
    """A `Clock` over the loop's time. A suspension of the machine advances the clock but not the loop's timers."""

    def __init__(self, time: Callable[[], float], rng: random.Random) -> None:
        self._time = time
        self._told = rng.uniform(0, 1_000_000)
        self._since = time()
        self._rate = random_rate(rng)

    def now(self) -> float:
        return self._told + (self._time() - self._since) * self._rate

    async def sleep(self, seconds: float) -> None:
        end = self.now() + seconds
        await asyncio.sleep(seconds / self._rate)
        while (left := end - self.now()) > RESOLUTION_S:  # noqa: ASYNC110 - the clock's rate may have changed
            await asyncio.sleep(left / self._rate)

    def drift(self, rate: float) -> None:
        """Change the clock's rate, within RATE_MIN and RATE_MAX."""
        self._told, self._since, self._rate = self.now(), self._time(), rate

    def suspend(self, seconds: float) -> None:
        """Advance the clock by the time that the machine was suspended."""
        self._told += seconds
