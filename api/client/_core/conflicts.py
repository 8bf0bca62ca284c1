"""The pauses of a program that reads a record, and writes it on condition that nobody else has done so."""

import random
from collections.abc import Iterator
from itertools import count

from ...backoff import longest_pause_s

PAUSE_S_MIN = 0.005
PAUSE_S_MAX = 0.25
"""Raising it: fewer writes are in vain under contention, but an unlucky writer has fewer attempts."""


def conflict_pauses() -> Iterator[float]:
    """The seconds to wait after each conflict. They are random, so that the losers don't meet again."""
    rng = random.SystemRandom()
    return (rng.uniform(0, longest_pause_s(number, PAUSE_S_MIN, PAUSE_S_MAX)) for number in count(1))
