"""Shortens lists in messages, which would otherwise grow with the cluster."""

from collections.abc import Sequence

SHOWN_MAX = 8
"""A message lists this many names or numbers, and only counts the others."""


def listed(things: Sequence[object], shown_max: int = SHOWN_MAX) -> str:
    """The first of these things, and the number of the others.

    >>> listed([1, 2]), listed(range(10))
    ('1, 2', '0, 1, 2, 3, 4, 5, 6, 7 and 2 more')
    """
    shown = ", ".join(map(str, things[:shown_max]))
    omitted = len(things) - shown_max
    return f"{shown} and {omitted} more" if omitted > 0 else shown
