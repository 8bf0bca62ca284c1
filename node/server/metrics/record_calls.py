"""Tells from the dispatcher's counters whether clients work with records (replication/client_activity.py).

Other calls do not count, because whoever waits for a job polls its state, and monitoring never stops.
"""

from ..methods import KV, QUERIES, SIMPLE
from .call_counters import CallCounters

RECORD_SERVICES = tuple(f"{service}/" for service in (KV, QUERIES, SIMPLE))


class RecordCalls:
    def __init__(self, counters: CallCounters) -> None:
        self._methods = counters.methods
        self._served_s = 0.0

    def have_come(self) -> bool:
        """Whether a call has ended since the last look."""
        before_s = self._served_s
        self._served_s = sum(it.latency.sum_s for name, it in self._methods.items() if name.startswith(RECORD_SERVICES))
        return self._served_s != before_s
