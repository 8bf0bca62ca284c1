"""Coalesces operations: a batch starts when no further operations arrive, so that they share its cost.

A frame or a group commit costs about the same for one operation as for ten. The next ones are often already on
their way: in sockets that have been read, or in callbacks that are due. A few iterations of the event loop collect
them, and take microseconds if there are none. A timer would delay a single operation by a millisecond.
"""

import asyncio
from collections.abc import Callable

IDLE_ITERATIONS = 2
"""The wait ends after this many iterations without a new operation. With 8, frames are hardly larger."""

ITERATIONS_MAX = 32
"""The longest wait, in iterations of the event loop."""

WAIT_S_MAX = 0.06
"""The wait also ends with the iteration that reaches this time. On a node that lacks CPU, each iteration is long and
brings new operations, so every step of a write would wait for a second. Lowering it makes batches smaller."""


async def coalesce(count: Callable[[], int], idle_iterations: int = IDLE_ITERATIONS) -> None:
    """Return when `count`, the number of operations for the next batch, has stopped increasing."""
    time = asyncio.get_running_loop().time
    ends_at = time() + WAIT_S_MAX
    before = count()
    quiet = 0
    for _ in range(ITERATIONS_MAX):
        await asyncio.sleep(0)
        current = count()
        quiet = quiet + 1 if current <= before else 0
        if quiet == idle_iterations or time() >= ends_at:
            return
        before = current
