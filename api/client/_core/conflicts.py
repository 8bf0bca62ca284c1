"""Backoff for an optimistic read-modify-write that has conflicted with another writer."""

import random
from collections.abc import Iterator
from itertools import count

from ringhold.core.wire.backoff import longest_pause_s

PAUSE_S_MIN = 0.005
PAUSE_S_MAX = 0.25
"""The longest pause. A higher value wastes fewer writes, but gives an unlucky writer fewer attempts."""

TRANSACTION_PAUSE_S_MAX = 1.0
"""The longest pause of a transaction. Its wasted runs cost more, and keep keys locked."""

PAUSE_SHARE_MAX = 0.25
"""The fraction of its remaining time that a transaction may pause, so it retries faster as its deadline nears."""


def conflict_pauses() -> Iterator[float]:
    """The seconds to wait after each conflict. They are random, so that the losers don't meet again."""
    rng = random.SystemRandom()
    return (rng.uniform(0, longest_pause_s(number, PAUSE_S_MIN, PAUSE_S_MAX)) for number in count(1))


def transaction_pause_s(conflicts: int, run_s: float, left_s: float) -> float:
    """The seconds to wait after a conflict. They grow with `run_s`, because a longer run is more likely to conflict."""
    longest_s = longest_pause_s(conflicts, max(run_s, PAUSE_S_MIN), TRANSACTION_PAUSE_S_MAX)
    return random.SystemRandom().uniform(0, min(longest_s, PAUSE_SHARE_MAX * left_s))
