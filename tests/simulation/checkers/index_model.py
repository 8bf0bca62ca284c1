"""What declared indexes and patches mean, as the manual says it, with plain `json` and none of the product's code."""

import json
from datetime import date, datetime
from functools import lru_cache, partial
from itertools import product
from math import isnan
from typing import Any, NamedTuple, TypeAlias

from model.filters import folded, matches, words_of

Fields: TypeAlias = tuple[Any, ...]
"""The values of the fields of one entry. None stands for null."""

VALUES_CACHED_MAX = 8192


class Definition(NamedTuple):
    prefix: bytes
    fields: tuple[str, ...]
    unique: bool = False
    filter: str | None = None
    """Without spaces, and with its names in order, as the cluster lists it."""

    @property
    def descending(self) -> list[int]:
        return [place for place, field in enumerate(self.fields) if field.startswith("-")]

    def covers(self, key: bytes, value: bytes | None) -> bool:
        return key.startswith(self.prefix) and matches(self.filter, value or b"")

    def read(self, place: int, wanted: Any) -> Any:
        """What a value in a query stands for in the field at `place`."""
        return folded(wanted) if "caseless" in self.fields[place].split(":") and isinstance(wanted, str) else wanted


@lru_cache(maxsize=VALUES_CACHED_MAX)
def entries_under(definition: Definition, key: bytes, value: bytes | None) -> frozenset[Fields] | None:
    """The entries of a record in an index. None if the record can't be indexed."""
    if not definition.covers(key, value):
        return frozenset()
    if (document := object_in(value)) is None:
        return None if value and value.startswith(b"{") else frozenset()
    rows = rows_of(document, definition.fields)
    return None if rows is None else frozenset(rows)


def rows_of(document: dict[str, Any], fields: tuple[str, ...]) -> list[Fields] | None:
    """The entries of a document, with repetitions. None if it can't be indexed."""
    paths = [field.removeprefix("-").split(":")[0].split(".") for field in fields]
    for field, path in zip(fields, paths, strict=True):
        document = completed(document, path, options_of(field))
    try:
        rows = [tuple(map(partial(value_at, flat), paths, fields)) for flat in unwound(document, paths)]
    except ValueError, TypeError:
        return None
    for at in (place for place, field in enumerate(fields) if "words" in field.split(":")):
        words = [words_of(row[at]) if isinstance(row[at], str) else () for row in rows]
        rows = [
            (*row[:at], word, *row[at + 1 :]) for row, own in zip(rows, words, strict=True) for word in own or [None]
        ]
    return [row for row in rows if row[0] is not None]


def options_of(field: str) -> dict[str, str]:
    return dict(each.split("=") for each in field.split(":") if each.startswith(("was=", "default=")))


def object_in(value: bytes | None) -> dict[str, Any] | None:
    """None unless the value is a JSON object."""
    try:
        document = json.loads(value or b"")
    except ValueError:
        return None
    return document if isinstance(document, dict) else None


def completed(found: Any, path: list[str], options: dict[str, str]) -> Any:
    """A copy that has the value of the earlier name, or else the default, wherever the field is missing."""
    if isinstance(found, list):
        return [completed(each, path, options) for each in found]
    if not isinstance(found, dict) or not options:
        return found
    if path[1:]:
        return found | {path[0]: completed(found.get(path[0], {}), path[1:], options)}
    return {path[0]: found.get(options.get("was"), json.loads(options.get("default", "null")))} | found


def unwound(found: Any, paths: list[list[str]]) -> list[Any]:
    """A copy for each choice of one element in each array on the paths, like $unwind of MongoDB."""
    if isinstance(found, list) and all(path and path[0].isdigit() for path in paths):
        found = {str(position): each for position, each in enumerate(found)}
    if isinstance(found, list):
        return [flat for element in found for flat in unwound(element, paths)] or [None]
    if not isinstance(found, dict):
        return [found]
    names = sorted({path[0] for path in paths if path})
    choices = [unwound(found.get(name), [path[1:] for path in paths if path[:1] == [name]]) for name in names]
    return [dict(zip(names, members, strict=True)) for members in product(*choices)]


def value_at(found: Any, path: list[str], field: str) -> Any:
    """In a document without arrays. Raises ValueError and TypeError for a value that can't be indexed."""
    for name in path:
        found = found.get(name) if isinstance(found, dict) else None
    if isinstance(found, dict):
        raise TypeError("an object")
    if found is None or (isinstance(found, float) and isnan(found)):
        return None
    if "caseless" in field.split(":") and isinstance(found, str):
        return folded(found)
    if "number" in field.split(":") and isinstance(found, str):
        return float(found)
    if "datetime" in field.split(":"):  # its zone is an offset
        time = datetime.fromisoformat(found)
        return (time if time.tzinfo else datetime.fromisoformat(found + field.partition("zone=")[2])).timestamp()
    return date.fromisoformat(found) if "date" in field.split(":") else found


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
