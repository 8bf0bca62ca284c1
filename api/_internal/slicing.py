"""Computations that a node must be able to interrupt (P8), and that other callers run in one go."""

from collections.abc import Generator
from typing import TypeAlias, TypeVar

Result = TypeVar("Result")

Sliced: TypeAlias = Generator[int, None, Result]
"""Yields wherever it may pause: the work since the last time, in bytes (docs/internals/cost.md)."""


class MemoryNotice(int):
    """No work, so a caller that never pauses can ignore it."""


NEEDS_MEMORY = MemoryNotice(0)
"""Is yielded before a large record is taken apart, which can take 30 times its size (P12).

A node that runs many computations in turn lets only a few go on from there, and each of those until it ends.
"""


def finished(steps: Sliced[Result]) -> Result:
    """Runs a computation without pauses."""
    try:
        while True:
            next(steps)
    except StopIteration as end:
        result: Result = end.value
        return result
