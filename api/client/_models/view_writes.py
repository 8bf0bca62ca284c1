"""Writes the value of a JSON view over its record, as model_writes.py does for a collection."""

from collections.abc import Callable, Sequence
from typing import Any

from ..._internal.application_warnings import warn_application
from ..._internal.documents.json_values import encode_json
from .model_records import LoadedRecord
from .object_snapshots import GivenObject
from .trial_loads import TrialLoads, object_differences


def encoded_over(
    stored: bytes, value: Any, *, encoded: bytes, decode: Callable[[bytes], Any], given: Sequence[GivenObject]
) -> bytes:
    """Adds the unknown fields and the digits of a record to the `encoded` value. Raises what `decode` raises."""
    record = LoadedRecord(stored=stored, load=decode, dump=encode_json, given=given)
    merged = record.updated(value)
    name = type(value).__name__
    # A field that the type reads but never writes must not come back with its old value.
    is_misread = merged != encoded and not loads_as(value, merged, decode)
    if is_misread and TrialLoads(text=encoded, read=decode).changes(merged):
        if record.has_unknown_fields():
            warn_application(
                f"a field that {name} reads but does not write has changed, so the stored fields that it lacks are "
                "dropped too. Use a collection to keep them"
            )
        return encoded
    for field, problem, _ in record.doubts:
        warn_application(f"in {'.'.join(filter(None, [name, field]))}, {problem}")
    return merged


def loads_as(value: Any, text: bytes, decode: Callable[[bytes], Any]) -> bool:
    """Whether the text loads as the value, apart from what the type generates at each load."""
    found = decode(text)
    changes = set(object_differences(value, found))
    return not changes or changes <= set(object_differences(decode(text), found))
