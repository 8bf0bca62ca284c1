"""What declared indexes and patches mean, as the manual says it, with plain `json` and none of the product's code."""

import json
from datetime import date
from functools import lru_cache
from itertools import product
from typing import Any, NamedTuple, TypeAlias

Fields: TypeAlias = tuple[Any, ...]
"""The values of the fields of one entry. None stands for null."""

VALUES_CACHED_MAX = 8192


class Definition(NamedTuple):
    prefix: bytes
    fields: tuple[str, ...]
    unique: bool = False


@lru_cache(maxsize=VALUES_CACHED_MAX)
def entries_under(definition: Definition, key: bytes, value: bytes | None) -> frozenset[Fields] | None:
    """The entries of a record in an index. None if the record can't be indexed."""
    document = object_in(value)
    if document is None or not key.startswith(definition.prefix):
        return frozenset()
    columns = []
    for field in definition.fields:
        path, _, conversion = field.partition(":")
        values = values_at(document, path.split(".")) or [None]
        if any(isinstance(each, dict) for each in values):
            return None
        if conversion == "date":
            try:
                values = [None if each is None else date.fromisoformat(each) for each in values]
            except (ValueError, TypeError):
                return None
        columns.append(values)
    return frozenset(fields for fields in product(*columns) if fields[0] is not None)


def object_in(value: bytes | None) -> dict[str, Any] | None:
    """None unless the value is a JSON object."""
    try:
        document = json.loads(value or b"")
    except ValueError:
        return None
    return document if isinstance(document, dict) else None


def values_at(found: Any, path: list[str]) -> list[Any]:
    """An array stands for its elements, also on the way."""
    if isinstance(found, list):
        return [value for element in found for value in values_at(element, path)]
    if not path:
        return [found]
    return values_at(found.get(path[0]), path[1:]) if isinstance(found, dict) else [None]


def merged(target: Any, patch: Any) -> Any:
    """JSON Merge Patch (RFC 7396, section 2)."""
    if not isinstance(patch, dict):
        return patch
    result = dict(target) if isinstance(target, dict) else {}
    for name, value in patch.items():
        if value is None:
            result.pop(name, None)
        else:
            result[name] = merged(result.get(name), value)
    return result
