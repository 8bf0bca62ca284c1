"""Limits what a client adds to an overload by retrying (P13). No I/O. See docs/internals/network.md.

Retries after OVERLOADED, and after an attempt that ran out of time, are paced by the answers. So a burst, a fixed
number of callers, or the loss of a node is waited out. A load that keeps growing can't be, so its refusals are final,
and calls of the same kind are not even sent to that node until the time that it has named.
"""

from collections.abc import Hashable
from math import inf

RETRIES_PER_ANSWER = 2.0
RETRIES_PER_S_MIN = 50.0
RETRIES_SAVED_MAX = 512.0
"""A token bucket. More than one retry for each answer lets the rate grow again when the overload is over."""

INTERVAL_S = 0.5
EXCESS_RATIO = 1.5
EXCESS_INTERVALS_MAX = 4
"""The budget is exhausted while, in this many intervals in a row, `EXCESS_RATIO` times as many calls were refused for
the first time as were answered. A caller that waits for its call before it makes the next has no such excess."""
LASTING_EXCESS_RATIO = 0.5
"""The lower ratio that keeps it exhausted, because refused calls are no longer answered later."""
EXCESS_WITHOUT_GETS_MIN = 20
"""An excess that shows only without the Gets must be this large. An application that mostly reads keeps retrying."""


class RetryBudget:
    """The token bucket for retries, shared by all calls of a client. Calls increase `answers` for each response."""

    def __init__(self) -> None:
        self.answers = 0
        self.answered_gets = 0
        """The Gets among `answers`. Nodes answer Gets while they refuse all else, so these must not hide overload."""
        self.failures = 0
        """The attempts that have failed and are repeated, other than those refused as OVERLOADED."""
        self.held_until: dict[Hashable, float] = {}
        """Until when requests are refused unsent, by their kind and endpoint. Empty unless the budget is exhausted."""
        self._tokens = RETRIES_SAVED_MAX
        self._filled_at = -inf  # when `take_retry` last added tokens
        self._answers_when_filled = 0
        self._interval_ends_at = -inf  # the fields from here on compare refusals with answers, for `is_exhausted`
        self._answers_before_interval = 0
        self._gets_before_interval = 0
        self._refused_gets = 0
        self._refused_calls = 0
        self._excess_intervals = 0

    def record_refused_call(self, now: float, *, is_get: bool) -> None:
        """Records that a call was refused for the first time."""
        self._end_interval(now)
        self._refused_calls += 1
        self._refused_gets += is_get

    def is_exhausted(self, now: float) -> bool:
        """Whether calls that were refused should fail."""
        self._end_interval(now)
        return self._excess_intervals >= EXCESS_INTERVALS_MAX

    def is_held(self, key: Hashable, now: float) -> bool:
        """Whether a request should be refused without being sent. A refusal costs both sides a call."""
        return self.is_exhausted(now) and now < self.held_until.get(key, -inf)

    def take_retry(self, now: float) -> bool:
        """Whether a call that was refused or has timed out may be sent again now. If not, it asks again later."""
        earned = RETRIES_PER_ANSWER * (self.answers - self._answers_when_filled)
        earned += RETRIES_PER_S_MIN * (now - self._filled_at)
        self._tokens = min(RETRIES_SAVED_MAX, self._tokens + earned)
        self._filled_at, self._answers_when_filled = now, self.answers
        if self._tokens < 1:
            return False
        self._tokens -= 1
        return True

    def _end_interval(self, now: float) -> None:
        if now < self._interval_ends_at:
            return
        ratio = EXCESS_RATIO if self._excess_intervals < EXCESS_INTERVALS_MAX else LASTING_EXCESS_RATIO
        excess = self._refused_calls - ratio * (self.answers - self._answers_before_interval)
        excess_of_gets = self._refused_gets - ratio * (self.answered_gets - self._gets_before_interval)
        has_excess = excess > 0 or excess - excess_of_gets > EXCESS_WITHOUT_GETS_MIN
        has_gap = now >= self._interval_ends_at + INTERVAL_S
        self._excess_intervals = self._excess_intervals + 1 if has_excess and not has_gap else 0
        if self._excess_intervals < EXCESS_INTERVALS_MAX:
            self.held_until.clear()
        self._interval_ends_at = now + INTERVAL_S
        self._answers_before_interval, self._refused_calls = self.answers, 0
        self._gets_before_interval = self.answered_gets
        self._refused_gets = 0
