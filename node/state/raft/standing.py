"""Defines a *working* replica: one that votes, has a working disk, and has caught up.

Only such a replica can stand in for a failed one. `Replica.standing_of` applies the rule for the cluster's health, the
probes, the metrics and membership changes. See docs/internals/consensus.md, "Working replicas".
"""

from dataclasses import dataclass
from enum import Enum, auto
from math import inf

LAG_S_MAX = 5.0
"""A replica has caught up if it is known to have everything that was committed this long ago. Lower: ordinary lag under
full load makes the verdict flap. Higher: writes can pause for longer when the next node stops."""

PACING_ALLOWED_S_MIN = 120.0
"""A member may be paced (catch_up.py) for twice its absence, or for this long. A rolling restart waits ten minutes."""


class Standing(Enum):
    """Whether a member is working, or the first reason why it is not."""

    WORKING = auto()
    DISK_STALLED = auto()
    DISK_FULL = auto()
    """Its leader sends it no entries until it has space again."""
    BEHIND = auto()
    UNREACHABLE = auto()
    REBUILDING = auto()
    NOT_VOTING = auto()
    """It meets all other conditions."""


@dataclass(slots=True)
class LagClock:
    """Measures on the leader how long a member has been behind.

    Under load a member may never have the newest commit index, so the clock times one sampled index after another.
    """

    behind_since: float = inf
    _sampled_index: int = 0
    _sampled_at: float = inf
    _pacing_ends_at: float | None = None

    def observe(self, match: int, commit_index: int, now: float) -> None:
        if match >= commit_index:
            self.behind_since = self._sampled_at = inf
        elif match >= self._sampled_index:  # it has reached the last sample, so it was current as of then
            self.behind_since = min(self._sampled_at, now)
            self._sampled_index, self._sampled_at = commit_index, now
        if now - self.behind_since < LAG_S_MAX:
            self._pacing_ends_at = None

    def allows_pacing(self, now: float) -> bool:
        """Whether the member may still be paced. The first call starts the limit, or a past burst could take hours."""
        if self._pacing_ends_at is None:
            self._pacing_ends_at = now + max(PACING_ALLOWED_S_MIN, 2 * (now - self.behind_since))
        return now < self._pacing_ends_at
