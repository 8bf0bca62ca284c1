"""Puts quotes around long numbers where a pydantic model has a Decimal, because pydantic reads them through a float.

The places come from pydantic's schema, which also shows the validators. A number stays as it is if code of the
application sees it before pydantic does, or if a union without a discriminator may read a string as something else.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any

import msgspec
from msgspec import Raw

from .models import MODELS_CACHED_MAX, is_pydantic, parsed
from .plain_models import is_of_library

FLOAT_DIGITS = 15
"""A float keeps any number with this many digits, unless its exponent is below -307."""

SEARCHED_BYTES_MAX = 2_048
"""In a larger object, skipping the fields without a Decimal is faster than searching them for long numbers."""

_SHAPES = bytes.maketrans(b"123456789.E", b"0000000000e")
_LONG, _TINY = b"0" * (FLOAT_DIGITS + 1), b"0e-000"
_decode_outermost = msgspec.json.Decoder(dict[str, Raw] | list[Raw]).decode


@dataclass(frozen=True, slots=True)
class Tag:
    """Selects a member of a discriminated union: the first of the `names` that an object has must have the `value`."""

    names: tuple[str, ...]
    value: object


Step = tuple[str, ...] | int | Tag | None
"""Leads to a field by the first of its names that is stored, to a position, or with None to all elements or values."""


@dataclass(eq=False, slots=True)
class Place:
    """A Decimal, or a part of a model that has some. The places of a recursive model form a cycle."""

    is_decimal: bool
    inner: list[tuple[Step, "Place"]] = field(default_factory=list)


@lru_cache(MODELS_CACHED_MAX)
def decimals_of(reader: Any, *, by_name: bool) -> Place | None:
    """Where a pydantic model or a TypeAdapter reads Decimals. With `by_name`, it takes names as well as aliases."""
    if is_pydantic(reader) and not is_of_library(reader.model_validate_json):
        return None
    overrides = {"validate_by_name": True, "validate_by_alias": True} if by_name else {}
    definitions: dict[str, Any] = {}
    places: dict[int, Place] = {}
    waiting: list[tuple[Place, Any, Mapping[str, Any]]] = []

    def place_of(schema: Any, config: Mapping[str, Any]) -> Place:
        while True:
            definitions.update((each["ref"], each) for each in schema.get("definitions", ()))
            config = schema.get("config", config)
            if (wrapped := _wrapped(schema, definitions)) is None:
                break
            schema = wrapped
        if id(schema) not in places:
            places[id(schema)] = Place(schema["type"] == "decimal")
            waiting.append((places[id(schema)], schema, config))
        return places[id(schema)]

    root = place_of(reader.__pydantic_core_schema__ if is_pydantic(reader) else reader.core_schema, {})
    for place, schema, config in waiting:
        place.inner = [(step, place_of(each, config)) for step, each in _steps(schema, {**config, **overrides})]
    useful = {each for each in places.values() if each.is_decimal}
    while more := {each for each in places.values() if any(it in useful for _, it in each.inner)} - useful:
        useful |= more
    for each in useful:
        each.inner = [(step, it) for step, it in each.inner if it in useful]
    return root if root in useful else None


def _wrapped(schema: Any, definitions: Mapping[str, Any]) -> Any:
    """The schema to which this one passes its JSON untouched, if there is one."""
    match schema["type"]:
        case "definitions" | "default" | "nullable" | "function-after" | "model" | "dataclass":
            return None if schema.get("custom_init") else schema["schema"]
        case "definition-ref":
            return definitions.get(schema["schema_ref"])
        case "json-or-python":
            return schema["json_schema"]
    return None


def _steps(schema: Any, config: Mapping[str, Any]) -> Iterator[tuple[Step, Any]]:
    match schema:
        case {"type": "list" | "set" | "frozenset" | "deque", "items_schema": each}:
            yield None, each
        case {"values_schema": each} | {"type": "tuple", "items_schema": [each], "variadic_item_index": 0}:
            yield None, each
        case {"type": "tuple", "items_schema": items} if "variadic_item_index" not in schema:
            yield from enumerate(items)
        case {"type": "tagged-union", "discriminator": str() | list() as discriminator, "choices": choices}:
            if names := _plain_names(_paths(discriminator)):
                yield from ((Tag(names, getattr(tag, "value", tag)), each) for tag, each in choices.items())
        case {"type": "model-fields" | "typed-dict" | "dataclass-args", "fields": fields}:
            named = fields if isinstance(fields, dict) else {each["name"]: each for each in fields}
            paths = {name: _field_paths(name, each.get("validation_alias"), config) for name, each in named.items()}
            readers = Counter(first for each in paths.values() for first in {path[0] for path in each})
            for name, each in named.items():
                if (names := _plain_names(paths[name])) and all(readers[it] == 1 for it in names):
                    yield names, each["schema"]


def _field_paths(name: str, alias: Any, config: Mapping[str, Any]) -> list[list[Any]]:
    if alias is None or not config.get("validate_by_alias", True):
        return [[name]]
    return _paths(alias) + ([[name]] if config.get("validate_by_name") or config.get("populate_by_name") else [])


def _paths(alias: Any) -> list[list[Any]]:
    """An alias in a schema is a name, a path, or a list of paths."""
    if isinstance(alias, str):
        return [[alias]]
    return list(alias) if isinstance(alias[0], list) else [alias]


def _plain_names(paths: list[list[Any]]) -> tuple[str, ...]:
    return tuple(path[0] for path in paths) if all(len(path) == 1 for path in paths) else ()


def reading_exact_decimals(kind: Any, decode: Callable[[bytes], Any]) -> Callable[[bytes], Any]:
    """Wraps the decoder of a codec. It looks at the model late, when the forward references are defined."""
    if not is_pydantic(kind):
        return decode

    def decode_exactly(text: bytes | str) -> Any:
        stored = text.encode() if isinstance(text, str) else bytes(text)  # msgspec takes any buffer too
        return decode(with_exact_decimals(stored, decimals_of(kind, by_name=False)))

    return decode_exactly


def with_exact_decimals(text: bytes, decimals: Place | None) -> bytes:
    """JSON from which pydantic reads all digits of these Decimals. Raises ValueError and RecursionError."""
    if decimals is None:
        return text
    has_fields = not decimals.is_decimal and isinstance(decimals.inner[0][0], tuple)
    is_split = has_fields and len(text) > SEARCHED_BYTES_MAX
    if not is_split and not _may_be_rounded(text):
        return text
    try:
        return msgspec.json.encode(_quoted(_decode_outermost(text) if is_split else Raw(text.strip()), decimals))
    except msgspec.DecodeError:  # pydantic also reads NaN and Infinity
        return msgspec.json.encode(_quoted(parsed(text), decimals)) if _may_be_rounded(text) else text


def _may_be_rounded(text: bytes) -> bool:
    shapes = text.translate(_SHAPES)  # faster than a regular expression
    return _LONG in shapes or _TINY in shapes


def _quoted(value: Any, place: Place) -> Any:
    """Parses only the objects and arrays on the way to a Decimal."""
    if place.is_decimal:
        return bytes(value).decode() if isinstance(value, Raw) and _is_beyond_float(bytes(value)) else value
    if isinstance(value, Raw) and memoryview(value)[0] in b"[{" and _may_be_rounded(bytes(value)):
        value = _decode_outermost(value)
    for step, inner in place.inner:
        if isinstance(step, Tag):
            if any(_plain(value[name]) == step.value for name in _selected(value, step.names)):
                return _quoted(value, inner)
        else:
            for each in _selected(value, step):
                value[each] = _quoted(value[each], inner)
    return value


def _selected(value: Any, step: tuple[str, ...] | int | None) -> Any:
    """The names or positions in a value that a step leads to."""
    if isinstance(value, dict) and not isinstance(step, int):
        return list(value) if step is None else [name for name in step if name in value][:1]
    if isinstance(value, list) and not isinstance(step, tuple):
        return range(len(value)) if step is None else range(len(value))[step : step + 1]
    return ()


def _plain(value: Any) -> Any:
    return msgspec.json.decode(value) if isinstance(value, Raw) else value


def _is_beyond_float(text: bytes) -> bool:
    """Whether JSON is a number that a float may round.

    >>> [_is_beyond_float(each) for each in (b"0.1234567890123456", b"1e-400", b"-1.50000000000000000", b'"1e-400"')]
    [True, True, False, False]
    """
    if text[0] not in b"-0123456789":
        return False
    digits = text.lower().partition(b"e")[0].replace(b".", b"").strip(b"-0")
    return len(digits) > FLOAT_DIGITS or (bool(digits) and abs(float(text)) < 1e-307)
