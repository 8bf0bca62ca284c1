"""Measures the memory that stays allocated without the garbage collector, which may not run for a long time."""

import gc
import tracemalloc
from collections.abc import Callable, Iterator
from contextlib import contextmanager


@contextmanager
def retained_bytes() -> Iterator[Callable[[], int]]:
    """Yields a function that returns how much Python has allocated in the block and not freed."""
    gc.disable()
    tracemalloc.start()
    try:
        yield lambda: tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
        gc.enable()
