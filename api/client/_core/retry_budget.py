"""Limits what a client adds to an overload by retrying (P13). No I/O. See docs/internals/network.md.

The budget has two independent parts, which all calls of a client share:

* A token bucket paces the retries after OVERLOADED, and after an attempt that ran out of time. Each answer earns
  tokens, so the client retries about as fast as the cluster serves. A call without a token waits, and does not fail.
  That is enough for a burst, a fixed number of callers, or the loss of a node.
* If new calls keep arriving faster than they are answered, waiting only lengthens the queue. The budget is then
  *exhausted*: a refused call fails, and calls of its kind are not sent to that node until the time that it has named.
"""

from collections.abc import Hashable
from math import inf

RETRIES_PER_ANSWER = 2.0
RETRIES_PER_S_MIN = 50.0
RETRIES_SAVED_MAX = 512.0
"""The tokens that an answer earns, those that come without any answer, and the size of the bucket. With more than one
for each answer, the rate can grow again when the overload is over."""

INTERVAL_S = 0.5
EXCESS_RATIO = 1.5
EXCESS_INTERVALS_MAX = 4
"""An interval has an *excess* if its newly refused calls outnumber its answers by this ratio. So many such intervals in
a row exhaust the budget. Callers that wait for each call before they make the next can't keep up an excess."""
LASTING_EXCESS_RATIO = 0.5
"""The ratio while the budget is exhausted. Refused calls now fail instead of adding to the queue, so the overload looks
smaller than it is. At `EXCESS_RATIO`, the client would begin to retry again too early."""
EXCESS_WITHOUT_GETS_MIN = 20
"""A node may answer Gets while it refuses everything else, and those answers would hide the overload. So the excess is
also computed without Gets. It must then exceed this many calls, so that a few refused writes among many reads are still
retried."""


class RetryBudget:
    """Decides when a call may be retried, and when it must give up. Calls count their `answers` and `failures` here."""

    def __init__(self) -> None:
        self.answers = 0
        self.answered_gets = 0
        """How many of the `answers` were to Gets."""
        self.failures = 0
        """The attempts that were repeated for another reason than OVERLOADED. The budget itself does not read it."""
        self.held_until: dict[Hashable, float] = {}
        """For a kind of request and a node, the time until which none is sent. Empty unless the budget is exhausted."""
        # The token bucket.
        self._tokens = RETRIES_SAVED_MAX
        self._filled_at = -inf  # when `take_retry` last added tokens
        self._answers_when_filled = 0
        # The refusals and answers of the current interval, and how many intervals in a row have had an excess.
        self._interval_ends_at = -inf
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
        """Whether to fail a request without sending it, which spares the node the work of refusing it."""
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
        """If the current interval is over, notes whether it had an excess, and begins the next one."""
        if now < self._interval_ends_at:
            return
        ratio = EXCESS_RATIO if self._excess_intervals < EXCESS_INTERVALS_MAX else LASTING_EXCESS_RATIO
        excess = self._refused_calls - ratio * (self.answers - self._answers_before_interval)
        excess_of_gets = self._refused_gets - ratio * (self.answered_gets - self._gets_before_interval)
        has_excess = excess > 0 or excess - excess_of_gets > EXCESS_WITHOUT_GETS_MIN
        has_gap = now >= self._interval_ends_at + INTERVAL_S  # a whole interval has passed without a refusal
        self._excess_intervals = self._excess_intervals + 1 if has_excess and not has_gap else 0
        if self._excess_intervals < EXCESS_INTERVALS_MAX:
            self.held_until.clear()
        self._interval_ends_at = now + INTERVAL_S
        self._answers_before_interval, self._refused_calls = self.answers, 0
        self._gets_before_interval = self.answered_gets
        self._refused_gets = 0
