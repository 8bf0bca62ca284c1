"""Bounds a leader's backlog by the time that it takes, whichever gateways have sent it (P13).

As in CoDel (Nichols and Jacobson, 2012), only a standing queue counts: one in which all work has been slow for a while.
A burst, or one stall of a disk, causes no limit. See docs/internals/network.md.
"""

from math import inf

WAIT_S_MAX = 0.75
"""Work that waits longer is *slow*. This is well above the delay that gateways aim at, whose refusals are cheaper."""

STANDING_S = 0.2
LIMITED_S = 2.0
"""The limit begins when all work has been slow for STANDING_S, and ends when none has been for LIMITED_S."""


class BacklogLimit:
    """The limit of one backlog. Until the time `until`, work is refused at `limit`, which is at least `lowest`."""

    def __init__(self, lowest: int) -> None:
        self.limit = float(lowest)
        self.until = -inf
        self._lowest = lowest
        self._slow_since = inf
        self._slow_at = -inf  # when the last slow work ended; `_slow_since` is when the first in a row did

    def record(self, backlog: int, waited_s: float, now: float) -> None:
        """Record finished work. `backlog` is the backlog at its arrival, including itself.

        The limit is the backlog that would have taken WAIT_S_MAX at the same speed. Fast work can only raise it.
        """
        if waited_s <= WAIT_S_MAX:
            self._slow_since = inf
            if now < self.until and waited_s:
                self.limit = max(self.limit, backlog * WAIT_S_MAX / waited_s)
            return
        if now - waited_s > self._slow_at:  # it arrived after the last slow work was done, so the queue did not stand
            self._slow_since = inf
        self._slow_since, self._slow_at = min(self._slow_since, now), now
        if now < self.until or now - self._slow_since >= STANDING_S:
            self.limit = max(self._lowest, backlog * WAIT_S_MAX / waited_s)
            self.until = now + LIMITED_S
