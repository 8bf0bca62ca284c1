"""Verifies the rows of a group before they are sent to another node, so that damage does not spread."""

from collections.abc import Sequence

from .checksums import Damaged, verify_checksums
from .keyspace import Kind

KINDS_WITHOUT_VALUES = (Kind.INDEX, Kind.EXPIRY)
"""Their rows are only keys, and have no checksum."""


def verify_rows(kind: int, values: Sequence[bytes]) -> None:
    """Raises Damaged if a stored row is not what was written."""
    if kind not in KINDS_WITHOUT_VALUES:
        verify_checksums(values)
    elif any(values):
        raise Damaged("an index entry has a value")
