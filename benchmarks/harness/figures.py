"""Computes rates, percentiles, medians and ratios from runs, and compares them with targets. Has no I/O."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from math import ceil
from statistics import median
from typing import TypeAlias


@dataclass(frozen=True, slots=True)
class Percentiles:
    """Latencies that 50 %, 99 % and 99.9 % of the calls did not exceed, in milliseconds."""

    p50_ms: float
    p99_ms: float
    p999_ms: float


def percentiles(latencies_us: Sequence[float]) -> Percentiles:
    """Percentiles by nearest rank, so each is a measured latency. `latencies_us` must not be empty.

    >>> percentiles([1000 * number for number in range(1, 1001)])
    Percentiles(p50_ms=500.0, p99_ms=990.0, p999_ms=999.0)
    """
    ordered = sorted(latencies_us)
    ranks = (ceil(per_mille * len(ordered) / 1000) for per_mille in (500, 990, 999))
    return Percentiles(*(ordered[max(rank, 1) - 1] / 1000 for rank in ranks))


@dataclass(frozen=True, slots=True)
class Run:
    """The result of one run: operations, wall time, CPU time of all its servers, and latencies.

    A batch of 100 counts as 100 operations. Latencies are those of requests.
    """

    operations: int
    seconds: float
    server_cpu_s: float
    latency: Percentiles
    client_cpu_s: float | None = None
    """CPU time of the load generator, or None if the generator is not one of the compared systems."""

    slowest_s: float = 0.0
    """The duration of the slowest call. Only the Python clients report it."""

    busiest_cpu_s: float = 0.0
    """CPU time of the server that has used most."""

    @property
    def rate(self) -> float:
        """Operations per second."""
        return self.operations / self.seconds

    @property
    def cpu_s_per_1000(self) -> float:
        """CPU seconds of all server processes per 1,000 operations."""
        return self.server_cpu_s / self.operations * 1000

    @property
    def client_cpu_s_per_1000(self) -> float | None:
        return None if self.client_cpu_s is None else self.client_cpu_s / self.operations * 1000


Measure: TypeAlias = Callable[[Run], float]


def rate(run: Run) -> float:
    return run.rate


def cpu(run: Run) -> float:
    return run.cpu_s_per_1000


def capacity(run: Run) -> float:
    """A projection: operations per second if each server had a core to itself, and the clients were elsewhere."""
    return ratio_of(run.operations, run.busiest_cpu_s)


def p50(run: Run) -> float:
    return run.latency.p50_ms


def p99(run: Run) -> float:
    return run.latency.p99_ms


def p999(run: Run) -> float:
    return run.latency.p999_ms


@dataclass(frozen=True, slots=True)
class Row:
    """One workload: for each system its runs, one per round."""

    name: str
    title: str
    runs: Mapping[str, Sequence[Run]]

    def median(self, system: str, measure: Measure) -> float:
        return median(measure(run) for run in self.runs[system])

    def ratio(self, system: str, reference: str, measure: Measure) -> float:
        """The median of the ratios within each round. A disturbance that slows a whole round has no effect on it."""
        return median(self.ratios(system, reference, measure))

    def ratios(self, system: str, reference: str, measure: Measure) -> list[float]:
        """The ratio of each round."""
        return ratios_of(self.runs[system], self.runs[reference], measure)


def ratios_of(runs: Sequence[Run], others: Sequence[Run], measure: Measure) -> list[float]:
    """Infinite if the cost of the others is too small to be measured."""
    return [ratio_of(measure(run), measure(other)) for run, other in zip(runs, others, strict=True)]


def ratio_of(measured: float, reference: float) -> float:
    return measured / reference if reference else float("inf")


@dataclass(frozen=True, slots=True)
class Figure:
    """A number that has a target."""

    name: str
    title: str
    value: float
    unit: str
    target: float
    is_at_least: bool = False
    """True if the value must reach the target, False if it must not exceed it."""

    @property
    def is_reached(self) -> bool:
        return self.value >= self.target if self.is_at_least else self.value <= self.target


@dataclass(frozen=True, slots=True)
class Durations:
    """Durations in seconds of a repeated event, at least one."""

    name: str
    title: str
    seconds: Sequence[float]

    @property
    def median_s(self) -> float:
        return median(self.seconds)

    @property
    def worst_s(self) -> float:
        return max(self.seconds)
