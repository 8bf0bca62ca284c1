"""Lets a `set` with `if_version` keep unknown fields, because it is an edit of the record that has this version.

The record is read first. The write has the same condition, so it can't succeed on any other content.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from ringhold.core.language.arguments import Duration

from ..operations import Set
from ..results import Record
from .key_spaces import AsyncKeySpace


def is_versioned_set(operation: object) -> bool:
    return isinstance(operation, Set) and bool(operation.if_version)


async def encoded_for_version(
    space: AsyncKeySpace[Any, Any], whole_key: bytes, value: object, if_version: int, timeout: Duration | None
) -> bytes:
    present = await space.client.get(whole_key, default=None, timeout=timeout)
    return encoded_over(space, whole_key, value, if_version, present)


async def whole_versioned_sets(
    space: AsyncKeySpace[Any, Any], operations: Sequence[Any], timeout: Duration | None
) -> dict[int, Set[bytes]]:
    """The Sets with `if_version` by their positions in a batch, with whole keys and encoded values."""
    keys = {at: space.key(each.key) for at, each in enumerate(operations) if is_versioned_set(each)}
    records = await space.client.get_many(keys.values(), timeout=timeout) if keys else []
    sets = {}
    for (at, key), present in zip(keys.items(), records, strict=True):
        given = operations[at]
        sets[at] = replace(given, key=key, value=encoded_over(space, key, given.value, given.if_version, present))
    return sets


def encoded_over(
    space: AsyncKeySpace[Any, Any], whole_key: bytes, value: object, if_version: int, present: Record | None
) -> bytes:
    """Also uses a record of another version, so that a call that repeats its `request_id` sends the same value."""
    try:
        return space.encoded(whole_key, value, None if present is None else present.value)
    except ValueError:
        if present is None or present.version == if_version:
            raise
    return space.encoded(whole_key, value, None)  # the caller gets ConditionNotMet, and tries again
