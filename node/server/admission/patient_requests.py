"""Decides whether a request with a long timeout may join a long queue, which tells a burst from a lasting overload.

A gRPC client makes only a few attempts, within about two seconds. If a node refused a burst that it needs ten seconds
for, most calls would fail long before their deadlines. So a *patient* request waits whatever wait is expected, for up
to half of its timeout and within the bytes in flight (admission.py).

Under a lasting overload, a long queue would only make every request slow, and delay the recovery. Such a load looks
like a burst until the queue overflows or a request waits in vain. From that refusal on, the caller's requests may wait
only as long as ordinary ones, until its refusals have stopped.
"""

from collections import OrderedDict

from ...base.runtime.clock import Clock

PATIENT_TIMEOUT_S = 12.0
"""A request with more time than this is patient. The usual timeout of 10 s is not, also if gRPC rounds it up."""

WAITING_SHARE_MAX = 0.5
"""The share of the node's requests in flight that may wait as a burst. Gets and other requests need the rest."""

REFUSAL_MEMORY_S = 5.0
"""How long a refusal shows that a caller overloads the node. It must exceed the pauses of a client that backs off."""


class PatientRequests:
    """The patient requests of a node. The lanes count those that are `waiting`."""

    def __init__(self, *, requests_max: int, clock: Clock) -> None:
        self.waiting = 0
        self._waiting_max = requests_max * WAITING_SHARE_MAX
        self._clock = clock
        self._refused_at: OrderedDict[str, float] = OrderedDict()
        """The time of each caller's last refusal, oldest first."""

    def has_room_for(self, caller: str) -> bool:
        """Whether a patient request of this caller may wait, however long that is expected to take."""
        self._forget_old_refusals()
        return self.waiting < self._waiting_max and caller not in self._refused_at

    def record_refusal(self, caller: str) -> None:
        self._forget_old_refusals()
        self._refused_at[caller] = self._clock.now()
        self._refused_at.move_to_end(caller)

    def _forget_old_refusals(self) -> None:
        remembered_from = self._clock.now() - REFUSAL_MEMORY_S
        while self._refused_at and next(iter(self._refused_at.values())) < remembered_from:
            self._refused_at.popitem(last=False)
