"""Makes the garbage collector run less often while many records are in flight."""

import gc
from collections.abc import Iterator
from contextlib import contextmanager

YOUNG_OBJECTS_MAX = 100_000
"""More than the records of an import or an export have at a time. They have no cycles, and need no collection."""


@contextmanager
def rare_collections() -> Iterator[None]:
    """With Python's default of 700 objects, the collector takes a quarter to a third of the time of the command."""
    before = gc.get_threshold()
    gc.set_threshold(YOUNG_OBJECTS_MAX)
    try:
        yield
    finally:
        gc.set_threshold(*before)
