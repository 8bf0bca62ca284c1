"""The counters of client requests, across all interfaces."""

from collections import Counter, defaultdict
from dataclasses import dataclass, field

from ringhold.api.errors import Reason

from ...base.runtime.histogram import Histogram
from ..admission.unread_answers import UnreadAnswers

OK = "OK"
"""Stands for the reason of a request that has succeeded."""

NO_METHOD = "REST"
"""Stands for the method of a REST request that has none."""

REASONS = frozenset(Reason)


@dataclass(slots=True)
class MethodCounters:
    """The counters of one method. `latency` includes every admitted unary request, also those that failed."""

    succeeded: int = 0
    latency: Histogram = field(default_factory=Histogram)


@dataclass(slots=True)
class CallCounters:
    """Finished requests by the name of their method, the requests in flight, and connections."""

    unread_answers: UnreadAnswers
    methods: defaultdict[str, MethodCounters] = field(default_factory=lambda: defaultdict(MethodCounters))
    failed: Counter[tuple[str, str]] = field(default_factory=Counter)
    in_flight: int = 0
    direct_connections: int = 0
    repeated_without_id: int = 0

    def count_failure(self, method: str, reason: str) -> None:
        """Count a failure. An unknown reason counts as UNKNOWN, so that peers can't add series to the metrics."""
        self.failed[method, reason if reason in REASONS else Reason.UNKNOWN.value] += 1

    @property
    def finished(self) -> dict[tuple[str, str], int]:
        """The counts above 0, by method and reason."""
        return {(name, OK): each.succeeded for name, each in self.methods.items() if each.succeeded} | self.failed
