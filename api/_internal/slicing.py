"""Computations that a node must be able to interrupt (P8), and that other callers run in one go."""

from collections.abc import Generator
from typing import TypeAlias, TypeVar

Result = TypeVar("Result")

Sliced: TypeAlias = Generator[int, None, Result]
"""Yields wherever it may pause: the work since the last time, in bytes (docs/internals/cost.md)."""


def finished(steps: Sliced[Result]) -> Result:
    """Runs a computation without pauses."""
    try:
        while True:
            next(steps)
    except StopIteration as end:
        result: Result = end.value
        return result
