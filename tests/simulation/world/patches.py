"""Replaces a part of the product during a block."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, TypeAlias

from .seams import Seam

Replace: TypeAlias = Callable[[Any], Any]
"""Creates the replacement from the original."""

CountPath: TypeAlias = Callable[[str], None]
"""Counts one use of a rare path, given its name."""

Probe: TypeAlias = tuple[Seam, Callable[[CountPath], Replace]]
"""A part of the product, and a function that creates its counting replacement."""


@contextmanager
def patched(seam: Seam, make: Replace) -> Iterator[None]:
    """Replace the part by `make(original)` during the block."""
    original = getattr(seam.owner, seam.name)
    setattr(seam.owner, seam.name, make(original))
    try:
        yield
    finally:
        setattr(seam.owner, seam.name, original)
