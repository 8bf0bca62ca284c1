"""The adaptive concurrency limit of a lane: as much work as the node completes without queueing for its own CPU.

Latency alone can't tell overload from a slow disk, a distant leader or a failover, which need *more* concurrency. So it
is weighted with the share of the time for which the event loop was busy, and is then called *delay*. The node is
*saturated* while requests wait and the smoothed delay exceeds SATURATED_DELAY_S. No I/O. See docs/internals/network.md.
"""

from math import inf

INTERVAL_S = 0.1
"""The time between two adjustments."""

DELAY_TARGET_S = 0.3
"""The weighted latency that the limit aims at. Higher: more requests share a group commit, but iterations of the
event loop take longer, and with them refusals and heartbeats."""

TIMEOUT_SHARE = 0.25
"""The target is at most this share of the callers' timeout, half of which a request may spend in the queue."""

LATENCY_S_MAX = 1.0
"""A longer latency counts as this. Else the requests for a partition without a quorum would throttle all others."""

GAIN = INTERVAL_S / DELAY_TARGET_S
"""An adjustment shows only after a request's latency, so each makes only this part of the correction."""

SHRINK_MAX = 0.7
GROWTH_MAX = 4.0
"""The bounds of the factor of one adjustment."""

BLIND_BUSY_SHARE = 0.5
"""On a node that is busier, a lane with a timeout to meet grows only in intervals in which a request has finished."""

SMOOTHING = 0.3
"""The weight of the last interval in the delay that decides whether the node is saturated."""

SATURATED_DELAY_S = DELAY_TARGET_S / 4

RATE_DECAY = 0.9
RATE_KNOWN_AFTER_S = 0.15
"""The rate of a saturated node covers about the last ten intervals, and at least this time."""


class ConcurrencyLimit:
    """The limit of one lane. New requests wait once the total cost of the running ones has reached `limit`."""

    def __init__(self, lowest: int, initial: int) -> None:
        self.initial = initial
        self.limit = float(initial)
        self._lowest = lowest
        self._cost = 0
        self._cost_seconds = 0.0
        """The cost of the requests that have finished in this interval, and the sum of cost times latency."""
        self._latency_s = 0.0
        self._stalled_s = 0.0
        self._smoothed_delay_s = 0.0
        self._is_saturated = False
        self._saturated_cost = 0.0  # with `_saturated_s`, decaying sums whose ratio is the rate of a saturated node
        self._saturated_s = 0.0

    def record(self, cost: int, latency_s: float) -> None:
        """Record the cost and the latency of a finished request."""
        self._cost += cost
        self._cost_seconds += cost * min(latency_s, LATENCY_S_MAX)

    def set_lowest(self, lowest: int) -> None:
        self._lowest = lowest
        self.limit = max(self.limit, lowest)

    def drain_s(self, cost: int) -> float:
        """How long this much work takes. 0 unless the node is saturated, because until then the limit grows."""
        if self._saturated_s < RATE_KNOWN_AFTER_S or not self._saturated_cost:
            return 0.0
        return cost * self._saturated_s / self._saturated_cost

    def end_interval(self, seconds: float, idle_s: float, *, was_full: bool, timeout_s: float = inf) -> None:
        """Adjust the limit. `idle_s`: the event loop had nothing to do. `was_full`: a request could not start at once.

        If `timeout_s` is too short for the usual target, the delay counts as that much longer.

        If no request has finished, their latency is at least the time since the last one did. That stops the growth on
        a busy node, but proves no overload: all of them may wait for an election.
        """
        cost, cost_seconds = self._cost, self._cost_seconds
        self._cost, self._cost_seconds = 0, 0.0
        self._stalled_s = 0.0 if cost else min(self._stalled_s + seconds, LATENCY_S_MAX)
        busy_share = max(0.0, 1 - idle_s / seconds) if seconds else 0.0
        self._latency_s = cost_seconds / cost if cost else max(self._latency_s, self._stalled_s)
        urgency = max(1.0, DELAY_TARGET_S / (TIMEOUT_SHARE * timeout_s))
        delay_s = busy_share * self._latency_s * urgency
        factor = (DELAY_TARGET_S / delay_s) ** GAIN if delay_s else inf
        # Long requests on a busy node, of which none has ended yet: more of them would only delay the first result.
        is_blind = not cost and busy_share > BLIND_BUSY_SHARE and timeout_s < inf
        if factor > 1 and was_full and not is_blind:
            self.limit *= min(GROWTH_MAX, factor)
        elif factor < 1 and cost:
            self.limit = max(self._lowest, self.limit * max(SHRINK_MAX, factor))

        if cost or delay_s < self._smoothed_delay_s:
            self._smoothed_delay_s += SMOOTHING * (min(delay_s, 2 * DELAY_TARGET_S) - self._smoothed_delay_s)
        was_saturated, self._is_saturated = self._is_saturated, was_full and self._smoothed_delay_s > SATURATED_DELAY_S
        if was_saturated and self._is_saturated:
            self._saturated_cost = RATE_DECAY * self._saturated_cost + cost
            self._saturated_s = RATE_DECAY * self._saturated_s + seconds
        else:
            self._saturated_cost = self._saturated_s = 0.0
