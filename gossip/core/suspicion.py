"""The suspicion timeout: long if one node suspects a member, short if others confirm the suspicion independently.

So a single slow node rarely causes a false DEAD, and a real failure is still detected fast (Lifeguard, section IV-B).
"""

from math import log, log10

from ..config import GossipConfig
from .member import MemberUpdate


def suspicion_timeout_s(members: int, confirmations: int, config: GossipConfig) -> float:
    """Seconds after which a SUSPECT member is declared DEAD (Lifeguard, section IV-B).

    `members` is the number of members that may be alive, including the local node and the suspect.

    >>> round(suspicion_timeout_s(10, 0, GossipConfig()), 1)
    24.0
    >>> round(suspicion_timeout_s(10, 1, GossipConfig()), 1)
    11.4
    >>> round(suspicion_timeout_s(10, 2, GossipConfig()), 1)
    4.0
    >>> round(suspicion_timeout_s(3, 0, GossipConfig()), 1)
    4.0
    """
    timeout_s_min = config.suspicion_min_factor * max(1.0, log10(members)) * config.probe_interval_s
    needed = confirmations_needed(members, config)
    if needed == 0:
        return timeout_s_min
    timeout_s_max = config.suspicion_max_factor * timeout_s_min
    share = log(min(confirmations, needed) + 1) / log(needed + 1)
    return timeout_s_max - (timeout_s_max - timeout_s_min) * share


def confirmations_needed(members: int, config: GossipConfig) -> int:
    """k: the confirmations that reduce the timeout to its minimum. 0 if there are too few members to give them."""
    k = config.suspicion_confirmations
    return k if members - 2 >= k else 0  # not the suspect, nor the first reporter


class Suspicion:
    """The running timeout of one SUSPECT member, and the nodes that have reported it."""

    def __init__(self, *, update: MemberUpdate, now: float, members: int, config: GossipConfig) -> None:
        self.update = update
        self._started_at = now
        self._members = members
        self._config = config
        self._reporters = [update.reported_by]

    @property
    def expires_at(self) -> float:
        """When the member is declared DEAD."""
        confirmations = len(self._reporters) - 1
        return self._started_at + suspicion_timeout_s(self._members, confirmations, self._config)

    def confirm(self, reporter: str) -> bool:
        """Adds a reporter. Returns False if it is already known, or if there are enough of them."""
        needed = confirmations_needed(self._members, self._config)
        if reporter in self._reporters or len(self._reporters) > needed:
            return False
        self._reporters.append(reporter)
        return True

    def extend(self, seconds: float) -> None:
        """Extends the timeout by a time in which this node was not running and could not receive a refutation."""
        self._started_at += seconds
