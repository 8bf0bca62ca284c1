"""Counts the work of a page's computations, so that large records do not hold the event loop (P8)."""

from collections.abc import Iterable

from ....api._internal.slicing import Sliced

TOKEN_WORK = 64
"""What a step in Python counts as, beside the bytes that a parser in C reads."""


def joined(parts: Iterable[str]) -> Sliced[str]:
    gathered = []
    for part in parts:
        gathered.append(part)
        yield TOKEN_WORK + len(part)
    return "".join(gathered)
