"""Counts and lists in messages. A list is cut, because it would otherwise grow with the cluster."""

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


def count_text(count: int, noun: str, plural: str = "") -> str:
    """A number and its noun.

    >>> count_text(0, "move"), count_text(1, "move"), count_text(2, "match"), count_text(2, "node is", "nodes are")
    ('no moves', '1 move', '2 matches', '2 nodes are')
    """
    plural = plural or (f"{noun}es" if noun.endswith("ch") else f"{noun}s")
    return f"1 {noun}" if count == 1 else f"{count or 'no'} {plural}"
