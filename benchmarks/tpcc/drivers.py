"""Runs the terminals of one system without think times, and keeps their results."""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Sequence
from copy import copy
from time import perf_counter
from typing import Any

from ..errors import BenchmarkFailed
from .consistency import violations
from .postgresql_shop import PostgreSqlShop
from .ringhold_shop import RingholdShop
from .tables import Rows, Scale
from .terminals import Terminal, UnknownItem


class Driver:
    """Has one terminal for each shop. `latencies_s` and `runs` are by profile. Any failed call ends the run."""

    def __init__(self, name: str, shops: Sequence[RingholdShop | PostgreSqlShop], scale: Scale) -> None:
        self.name = name
        self.shops = shops
        self.latencies_s: defaultdict[str, list[float]] = defaultdict(list)
        self.runs: Counter[str] = Counter()
        self._acknowledged: Counter[str] = Counter()
        self._terminals = [Terminal(number, scale) for number in range(len(shops))]

    def with_shops(self, name: str, shops: Sequence[RingholdShop]) -> "Driver":
        """A driver for the same terminals and data, with statistics of its own."""
        other = copy(self)
        other.name, other.shops = name, shops
        other.reset_statistics()
        return other

    @property
    def calls(self) -> int:
        return sum(map(len, self.latencies_s.values()))

    def reset_statistics(self) -> None:
        self.latencies_s = defaultdict(list)
        self.runs = Counter()

    async def call(self, terminal: int, profile: str) -> Any:
        """Returns the result of one transaction, or None if it was rolled back."""
        shop, arguments = self.shops[terminal], getattr(self._terminals[terminal], profile)()
        began, runs_before = perf_counter(), shop.runs
        try:
            result = await shop.call(profile, *arguments)
        except UnknownItem:
            result = None
        else:
            self._acknowledged[profile] += 1
            self._acknowledged["delivered"] += result if profile == "delivery" else 0
        self.latencies_s[profile].append(perf_counter() - began)
        self.runs[profile] += shop.runs - runs_before
        return result

    async def run(self, seconds: float) -> float:
        """Returns the transactions per second."""
        began, calls_before = perf_counter(), self.calls

        async def work(terminal: int) -> None:
            while perf_counter() < began + seconds:
                await self.call(terminal, self._terminals[terminal].next_profile())

        async with asyncio.TaskGroup() as tasks:
            for terminal in range(len(self.shops)):
                tasks.create_task(work(terminal))
        return (self.calls - calls_before) / (perf_counter() - began)

    async def check(self, initial: Rows) -> None:
        """Raises BenchmarkFailed if a consistency condition is violated."""
        if found := violations(initial, await self.shops[0].dump(), self._acknowledged):
            raise BenchmarkFailed(f"{self.name} violates {len(found)} conditions, first {found[0]}")
