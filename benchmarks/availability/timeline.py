"""Records the course of a load: operations, events and cluster states, and percentiles per time slice. Has no I/O."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import groupby

from ..harness.figures import percentiles

SLICE_S = 0.5


@dataclass(frozen=True, slots=True)
class Sample:
    """An operation that ended `at` seconds after the start of the load. `failed` is True if it raised."""

    at: float
    latency_us: float
    failed: bool = False


@dataclass(frozen=True, slots=True)
class Mark:
    """An event, such as the start of a node."""

    at: float
    text: str


@dataclass(frozen=True, slots=True)
class ClusterSample:
    """The state of the cluster: its number of nodes, and the groups that are not yet where they should be."""

    at: float
    nodes: int
    moving: int


@dataclass(frozen=True, slots=True)
class Slice:
    """Percentiles of the operations that ended within SLICE_S seconds from `at`."""

    at: float
    p50_ms: float
    p99_ms: float


@dataclass(frozen=True, slots=True)
class Phase:
    """A part of the timeline."""

    title: str
    start: float
    end: float


@dataclass(slots=True)
class Timeline:
    """The complete recording, in order of time."""

    samples: list[Sample] = field(default_factory=list)
    marks: list[Mark] = field(default_factory=list)
    cluster_samples: list[ClusterSample] = field(default_factory=list)
    phases: list[Phase] = field(default_factory=list)

    def samples_of(self, phase: Phase) -> list[Sample]:
        return [each for each in self.samples if phase.start <= each.at < phase.end]


def slices(samples: Sequence[Sample]) -> Iterator[Slice]:
    """One slice for each SLICE_S seconds in which an operation succeeded.

    >>> [each.at for each in slices([Sample(0.1, 900), Sample(0.4, 800), Sample(1.2, 950)])]
    [0.0, 1.0]
    """
    well = sorted((each for each in samples if not each.failed), key=lambda each: each.at)
    for number, group in groupby(well, key=lambda each: int(each.at / SLICE_S)):
        found = percentiles([each.latency_us for each in group])
        yield Slice(number * SLICE_S, found.p50_ms, found.p99_ms)


def moving_periods(samples: Sequence[ClusterSample]) -> Iterator[tuple[float, float]]:
    """Periods in which replicas moved: from the first sample with a moving group to the next sample without one.

    >>> list(moving_periods([ClusterSample(0.0, 3, 0), ClusterSample(1.0, 3, 5), ClusterSample(2.0, 3, 0)]))
    [(1.0, 2.0)]
    """
    began: float | None = None
    for sample in samples:
        if sample.moving and began is None:
            began = sample.at
        elif not sample.moving and began is not None:
            yield began, sample.at
            began = None
    if began is not None:
        yield began, samples[-1].at
