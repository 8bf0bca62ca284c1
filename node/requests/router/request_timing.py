"""Records where a request has spent its time, for the slow-request log and for traces.

A request is known here by its deadline. That is the one value which all layers and tasks pass on, so a request that is
neither slow nor traced needs no object of its own. If two have the same deadline, only their timings get mixed up.
"""

import asyncio
from collections.abc import Iterable
from math import inf
from typing import Any, NamedTuple

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Reply, Request

from ...cluster.peers.packed_calls import PackedOutcome
from ...cluster.replication.commit_stages import CommitStages
from ...cluster.replication.pending import Applied

TIMINGS_MAX = 1_024
"""The most timings that are kept. Nobody takes those of fast requests, so the oldest is dropped."""

MICROS_PER_S = 1_000_000
MICROS_MAX = 2**32 - 1


class RequestTiming(NamedTuple):
    """The time of a request in forwarding and in each commit stage. `leader` is the node that was asked last."""

    leader: str
    forward_s: float
    stages: CommitStages


class RequestTimings:
    """The timings of the reads and commands that took at least `noted_from_s`. None are kept before `start`."""

    def __init__(self) -> None:
        self.noted_from_s = inf
        self.traceparents: dict[float, str] = {}
        """The spans of the traced requests in flight."""
        self._stages_from_us: int | None = None
        self._noted: dict[float, RequestTiming] = {}

    def start(self, noted_from_s: float) -> None:
        self.noted_from_s, self._stages_from_us = noted_from_s, micros(noted_from_s)

    def prepare(self, request: Request, deadline: float) -> Request:
        """Ask the leader for its stages, and to continue the trace."""
        if self._stages_from_us is not None:
            request.stages_from_us = self._stages_from_us
        if self.traceparents:
            request.traceparent = self.traceparents.get(deadline, "")
        return request

    def note(self, deadline: float, timing: RequestTiming) -> None:
        """Keep a timing. If a request has several, the longest is kept."""
        known = self._noted.get(deadline)
        if known is None and len(self._noted) >= TIMINGS_MAX:
            del self._noted[next(iter(self._noted))]
        if known is None or known.forward_s + sum(known.stages) < timing.forward_s + sum(timing.stages):
            self._noted[deadline] = timing

    def take(self, deadline: float) -> RequestTiming | None:
        return self._noted.pop(deadline, None)


def micros(seconds: float) -> int:
    return max(0, min(MICROS_MAX, int(seconds * MICROS_PER_S)))


def has_result(future: asyncio.Future[Any]) -> bool:
    return future.done() and not future.cancelled() and future.exception() is None


def slowest_stages(outcomes: Iterable[asyncio.Future[Applied]]) -> CommitStages:
    """The commit stages of the last of these commands that this node has applied as their leader."""
    applied = (outcome.result() for outcome in outcomes if has_result(outcome))
    slowest = max(applied, key=lambda each: each.entry_times.applied_at if each.entry_times else 0.0, default=None)
    return CommitStages() if slowest is None else slowest.stages


def stages_in(reply: Reply | PackedOutcome) -> CommitStages:
    """The commit stages in a reply. All are 0 if the leader has not reported them."""
    if isinstance(reply, tuple):
        # A packed outcome ends with the three stages.
        return CommitStages(*[each if 0 < each < inf else 0.0 for each in reply[-3:]])
    return CommitStages(*(each / MICROS_PER_S for each in reply.stages_us[: len(CommitStages._fields)]))
