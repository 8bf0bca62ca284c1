"""Returns memory that is no longer used to the system, when the node has used half of its budget.

Python collects reference cycles after a number of new objects, whatever their size. An error that has passed through
a future is such a cycle, with the request in its traceback. The C library keeps what was freed in between live blocks.
"""

import ctypes
import gc
import os
import platform
from collections.abc import Callable

from ringhold.api.limits import MIB

from ..memory_budget import resident_bytes
from .clock import Clock

CHECK_INTERVAL_S_MIN = 0.1
CHECK_INTERVAL_S_MAX = 1.0
GROWTH_BYTES_PER_S_MAX = 2**30
"""The next check is due when a process that grows this fast needs it. So an idle node wakes up rarely."""

START_RATIO = 0.5
GROWTH_RATIO = 1 / 16
"""Shares of the budget: where reclaiming begins, and how far the process grows before the next time."""

PAUSE_PER_WORK = 10
"""Reclaiming blocks the event loop, so it gets at most a tenth of the time."""

M_TRIM_THRESHOLD = -1
M_MMAP_THRESHOLD = -3
M_ARENA_MAX = -8
"""From glibc's malloc.h."""
ARENAS = 2
"""The number of malloc arenas. By default each thread has one, up to eight per core, and each keeps its peak."""

HEAP_BLOCK_BYTES_MAX = 8 * MIB
"""The largest block on the heap, above the largest message. Larger ones are mapped, and returned when freed."""


def glibc() -> ctypes.CDLL | None:
    return ctypes.CDLL(None) if platform.libc_ver()[0] == "glibc" else None


def limit_arenas() -> None:
    """Limit glibc's malloc arenas, unless the operator has set MALLOC_ARENA_MAX. Call it before threads start."""
    if "MALLOC_ARENA_MAX" not in os.environ and (library := glibc()):
        library.mallopt(M_ARENA_MAX, ARENAS)


def keep_freed_memory(bytes_max: int) -> None:
    """Have the C library keep this much at the end of a heap, for the next large records and frames (P8).

    By default it returns all but a few MiB at once. A copy into new pages takes about seven times as long, and a write
    of 16 MiB makes several. The operator's settings win.
    """
    is_tuned = any(name in os.environ for name in ("MALLOC_TRIM_THRESHOLD_", "MALLOC_MMAP_THRESHOLD_"))
    if not is_tuned and (library := glibc()):
        library.mallopt(M_MMAP_THRESHOLD, HEAP_BLOCK_BYTES_MAX)
        library.mallopt(M_TRIM_THRESHOLD, bytes_max)


def drop_tracebacks(error: BaseException | None) -> None:
    """Free the frames of an expected error and its causes, for those that clients can cause faster than reclaiming."""
    while error is not None:
        error.__traceback__ = None
        error = error.__cause__


def reclaim() -> None:
    gc.collect()
    if library := glibc():
        library.malloc_trim(0)


async def reclaim_memory(budget_bytes: int, clock: Clock, measure: Callable[[], int | None] = resident_bytes) -> None:
    """Watch the process's size and reclaim memory, until cancelled. Returns at once if the size is unavailable."""
    lowest = 0  # the smallest size since the last reclaim
    while (resident := measure()) is not None:
        lowest, room_s = min(lowest, resident), (budget_bytes * START_RATIO - resident) / GROWTH_BYTES_PER_S_MAX
        pause_s = min(CHECK_INTERVAL_S_MAX, max(CHECK_INTERVAL_S_MIN, room_s))
        if resident > max(budget_bytes * START_RATIO, lowest + budget_bytes * GROWTH_RATIO):
            began = clock.now()
            reclaim()
            pause_s, lowest = max(pause_s, PAUSE_PER_WORK * (clock.now() - began)), measure() or 0
        await clock.sleep(pause_s)
