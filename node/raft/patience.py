"""Lets the timeouts that replace leaders follow the measured delay of this process (P13).

A process that has not run has not read its sockets either, so the silence of its peers proves nothing yet. Leases do
not depend on this. See docs/internals/consensus.md#cpu-starvation.
"""

from math import inf

LATE_S_MIN = 0.15
"""A shorter delay of a timer does not endanger any timeout."""

ROUND_TRIP_S = 0.3
"""Two intervals of heartbeats: within them each side has received one and has answered it."""

PATIENT_S_MAX = 1.0
"""How long one delay is made up for. Higher: a node that was paused takes part in elections later."""

OVERDUE_S_MAX = 5.0
"""A process that is always late still acts after this time."""


class Patience:
    """
    >>> patience = Patience()
    >>> patience.record_delay(2.0, now=10.0)
    >>> patience.has_expired(9.0, now=10.5), patience.has_expired(9.0, now=11.0), patience.has_expired(5.0, now=10.5)
    (False, True, True)
    """

    def __init__(self) -> None:
        self._until = -inf

    def record_delay(self, late_s: float, now: float) -> None:
        """A timer has fired this much too late."""
        if late_s >= LATE_S_MIN:
            self._until = max(self._until, now + min(PATIENT_S_MAX, ROUND_TRIP_S + 2 * late_s))

    def has_expired(self, due_at: float, now: float) -> bool:
        """Whether to act on a timeout that ends at `due_at`."""
        return now >= due_at and (now >= self._until or now >= due_at + OVERDUE_S_MAX)
