"""Checks stale reads: the result must not be older than the staleness bound in the response (the exception to P2)."""

from collections.abc import Iterable, Iterator
from math import inf

from .history import StaleRead
from .queries import Timeline

DRIFT_SHARE_MAX = 0.1
"""The staleness bound is measured by the replica's clock, which may drift."""

ROUNDING_S = 0.002


def check_stale_reads(reads: Iterable[StaleRead], timeline: Timeline) -> Iterator[str]:
    """The stale reads whose result was not stored at any moment within their staleness bound."""
    for read in reads:
        as_of = staleness_bound(read.invoked, read.behind_s)
        if not timeline.explains(read, as_of, read.returned):
            yield f"a stale read returned what was not stored from {as_of:.3f} to {read.returned:.3f}: {read}"


def staleness_bound(invoked: float, behind_s: float | None) -> float:
    """The result must include every write acknowledged before this time, which counts from the call."""
    if behind_s is None:
        return -inf
    return invoked - behind_s * (1 + DRIFT_SHARE_MAX) - ROUNDING_S
