"""Lets the periodic loops of a process wake together, because being woken costs an idle node more than their work."""

SHORTEST_RATIO = 0.9
"""How much of its interval a pause lasts at least. Some loops measure time by counting their rounds."""

ROUNDING_S = 1e-6


def aligned_pause_s(now: float, interval_s: float) -> float:
    """A pause of about `interval_s`, and never longer. After a few of them, each ends at a multiple of the interval.

    >>> [round(aligned_pause_s(now, 1.0), 2) for now in (7.0, 7.02, 7.5)]
    [1.0, 0.98, 0.9]
    """
    return interval_s - min((now + ROUNDING_S) % interval_s, (1 - SHORTEST_RATIO) * interval_s)
