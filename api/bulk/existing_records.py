"""Reads the records that a cluster already has under the keys that an import or a restore is about to write."""

from collections.abc import Iterator, Sequence

from ..client import Client, Record
from ..errors import InvalidRequest, Reason

LOOKED_UP_MAX = 100
"""Keys that are read at a time. Their values may be far larger than those that are to be written."""

TOO_LARGE = (Reason.BATCH_TOO_LARGE, Reason.MESSAGE_TOO_LARGE)
"""The reasons that mean that the nodes have lower limits than the defaults, so that a batch must be divided."""


def existing_records(client: Client, keys: Sequence[bytes]) -> Iterator[Record | None]:
    """The record of each key, or None. Raises RingholdError."""
    if len(keys) <= LOOKED_UP_MAX:
        try:
            yield from client.get_many(keys)
        except InvalidRequest as error:
            if len(keys) == 1 or error.reason not in TOO_LARGE:
                raise
        else:
            return
    middle = len(keys) // 2
    yield from existing_records(client, keys[:middle])
    yield from existing_records(client, keys[middle:])
