"""Computations that a node must be able to interrupt (P8), and that other callers run in one go.

Such a computation is a generator that yields its *work*, in parsed bytes. A *slice* is the work between two pauses.
"""

from collections.abc import Generator
from typing import TypeAlias, TypeVar

Result = TypeVar("Result")

Sliced: TypeAlias = Generator[int, None, Result]
"""A computation that yields its work since the last yield wherever it may pause (docs/internals/network.md)."""

WORK_PER_SLICE = 32 * 1024
"""A node pauses after this work (node/base/runtime/slices.py): under half a millisecond, which a Get may have to wait.

This is the one budget. Other modules name the prices of their items, and derive their sizes from it.
"""

WORK_PER_STEP = WORK_PER_SLICE // 4
"""A hot loop may add up this much work before it yields. A node reads its clock only between two steps."""


class Surcharge(int):
    """Work that ends slices, but does not count for the limits of patches: a patch that was legal must stay so."""


NEEDS_PAUSE = Surcharge(2**40)
"""Ends any slice, because the caller has something to do in the pause, such as prefetching keys or repairing damage."""


class MemoryNotice(int):
    """A signal about memory. It counts as no work, so a caller that never pauses can ignore it."""


NEEDS_MEMORY = MemoryNotice(0)
"""Is yielded before a large record is taken apart, which can take 30 times its size (P12).

A node that runs many computations in turn lets only a few go on from there, and each of those until it ends.
"""


def per_slice(item_work: int) -> int:
    """How many items of this price fill a slice, for a step that handles them in one call, such as a read.

    >>> per_slice(1024), per_slice(10**9)
    (32, 1)
    """
    return WORK_PER_SLICE // item_work or 1


def finished(steps: Sliced[Result]) -> Result:
    """Runs a computation without pauses. A node must not, unless its work has a small bound."""
    try:
        while True:
            next(steps)
    except StopIteration as end:
        result: Result = end.value
        return result
