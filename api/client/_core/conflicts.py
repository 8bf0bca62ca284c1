"""The pauses of a program that reads a record, and writes it on condition that nobody else has done so."""

import random
from collections.abc import Iterator
from itertools import count

from ..._internal.backoff import longest_pause_s

PAUSE_S_MIN = 0.005
PAUSE_S_MAX = 0.25
"""Raising it: fewer writes are in vain under contention, but an unlucky writer has fewer attempts."""

TRANSACTION_PAUSE_S_MAX = 1.0
"""The same for a transaction, whose runs in vain cost more, and keep keys locked."""

PAUSE_SHARE_MAX = 0.25
"""Of the time that a transaction has left. So the one that has lost most often tries most often in the end."""


def conflict_pauses() -> Iterator[float]:
    """The seconds to wait after each conflict. They are random, so that the losers don't meet again."""
    rng = random.SystemRandom()
    return (rng.uniform(0, longest_pause_s(number, PAUSE_S_MIN, PAUSE_S_MAX)) for number in count(1))


def transaction_pause_s(conflicts: int, run_s: float, left_s: float) -> float:
    """The seconds to wait after a conflict. They grow with the time of the run, in which others can disturb it."""
    longest_s = longest_pause_s(conflicts, max(run_s, PAUSE_S_MIN), TRANSACTION_PAUSE_S_MAX)
    return random.SystemRandom().uniform(0, min(longest_s, PAUSE_SHARE_MAX * left_s))
