"""Warns of dotted names in a merge patch, which callers often mean as paths."""

import json
from contextlib import suppress

from msgspec import UNSET, UnsetType

from ....api.limits import KIB

MERGE_BYTES_MAX = 4 * KIB
"""A larger patch is not written by hand, and decoding it again would delay other requests."""


def merge_warnings(merge: bytes) -> list[str] | UnsetType:
    """For a patch that was accepted. Deeper names are usually data, as in {"hits": {"example.com": 1}}."""
    if len(merge) > MERGE_BYTES_MAX or b"." not in merge:
        return UNSET
    with suppress(ValueError, RecursionError):  # no patch fails for a warning
        for name in json.loads(merge):
            if "." in name:
                remedy = 'for a nested field, write {"a": {"b": ...}}'
                return [f"the patch treats {name[:40]!a} as a literal name: {remedy}"]
    return UNSET
