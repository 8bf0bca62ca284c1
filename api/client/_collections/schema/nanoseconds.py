"""Cuts off the nanoseconds of times before msgspec reads them, because it rounds, unlike the nodes and pydantic.

No filter or index could tell which records load a microsecond later than the nodes read them, or on the next day (P21).
"""

import re
from functools import lru_cache
from typing import Any

import msgspec
from msgspec import Raw, inspect

TYPES_CACHED_MAX = 1_024

_ROUNDED_UP = re.compile(r"(\.(?<=:[0-9]{2}\.)[0-9]{6})[5-9][0-9]*")
rounds_up = re.compile(_ROUNDED_UP.pattern.encode()).search
"""Whether JSON may have a time that msgspec would round up."""

_decode_outermost = msgspec.json.Decoder(dict[str, Raw] | list[Raw] | str).decode
_type_of = lru_cache(TYPES_CACHED_MAX)(inspect.type_info)


def json_to_microseconds(text: bytes, model: Any) -> bytes:
    """Cuts off nanoseconds where the model has a datetime. A `str` keeps all its digits. Raises ValueError."""
    return msgspec.json.encode(_cut(Raw(text), _type_of(model)))


def to_microseconds(value: object, annotation: Any) -> object:
    """Like `json_to_microseconds`, for a Python value with the given annotation."""
    has_some = isinstance(value, str | list | dict) and _ROUNDED_UP.search(repr(value))
    return _cut(value, inspect.type_info(annotation)) if has_some else value


def _cut(value: Any, kind: Any) -> Any:
    if isinstance(value, Raw) and rounds_up(bytes(value)):
        value = _decode_outermost(value)
    match value, kind:
        case str(), inspect.DateTimeType():
            return _ROUNDED_UP.sub(r"\1", value)
        case _, inspect.Metadata():
            return _cut(value, kind.type)
        case _, inspect.UnionType():  # its members have different types in JSON, or different tags
            for each in kind.types:
                value = _cut(value, each)
        case list(), inspect.CollectionType():
            return [_cut(each, kind.item_type) for each in value]
        case list(), inspect.TupleType() if len(value) == len(kind.item_types):
            return list(map(_cut, value, kind.item_types))
        case dict(), inspect.DictType():
            return {name: _cut(each, kind.value_type) for name, each in value.items()}
        case dict(), _ if hasattr(kind, "fields") and _has_tag_of(kind, value):
            kinds = {each.encode_name: each.type for each in kind.fields}
            return {name: _cut(each, kinds[name]) if name in kinds else each for name, each in value.items()}
    return value


def _has_tag_of(kind: Any, members: dict[Any, Any]) -> bool:
    tag = members.get(getattr(kind, "tag_field", None))
    return tag is None or bool(kind.tag == (msgspec.json.decode(tag) if isinstance(tag, Raw) else tag))
