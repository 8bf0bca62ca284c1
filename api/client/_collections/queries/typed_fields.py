"""Keeps a view with `Codec.json(kind)` from comparing decimals, times and durations as the strings that it stores.

Unlike a collection, a view names fields as they are stored, and the nodes alone evaluate its queries. So this module
only adds the conversions that the type implies, and raises ModelMismatch where none gives the order of the values.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import make_dataclass
from functools import lru_cache
from typing import Any

from ringhold.api.errors import InvalidRequest
from ringhold.core.language.aggregates.notation import GROUP_BY, Measures, NamedAggregation, as_stored
from ringhold.core.language.filters.parsing import parse_json
from ringhold.core.language.indexes.conversions import Conversion
from ringhold.core.language.indexes.index_definitions import without_sign
from ringhold.core.language.indexes.index_fields import IndexField
from ringhold.core.language.indexes.sort_orders import order_fields
from ringhold.core.language.values.paths import Path, names_of

from ..._core.model_mismatch import ModelMismatch
from ...operations import Filter, OrderBy
from ..indexes.definitions import NUMBERS
from ..schema.descriptors import PATHS_CACHED_MAX, FieldDescriptor, descriptor_of_stored
from ..schema.models import MODELS_CACHED_MAX
from .conditions import LISTS, LOGICAL, has_operators, limited_depth, tests_the_element
from .filters import text_of
from .operands import BOUNDS

OFFSET = re.compile(r":[0-9.]+(?:Z|([+-][0-9]{2}):?([0-9]{2})?)$")


@lru_cache(MODELS_CACHED_MAX)
def _holder_of(kind: Any) -> type:
    """A model with one field of the type, which itself may be a dict, a list or a union."""
    return make_dataclass("Record", [("value", kind)])


@lru_cache(PATHS_CACHED_MAX)
def _field_at(kind: Any, names: Path) -> FieldDescriptor | None:
    return descriptor_of_stored(_holder_of(kind), ("value", *names))


def _conversion_of(field: FieldDescriptor | None) -> Conversion | None:
    if field is None or field.has_timestamps or not field.keeps_order:
        return None
    if field.is_written_by_code and not any(isinstance(field.written(each), str) for each in field.samples[:1]):
        return None
    return field.order_conversion


def _check_has_order(field: FieldDescriptor | None, path: str) -> None:
    """A serializer is exempt: the application has chosen what is stored, and a view compares that."""
    if field is not None and not field.is_written_by_code and not field.is_untyped and not field.keeps_order:
        message = f"{path!r} is not stored in the order of its values: use a collection, or store a number"
        raise ModelMismatch(message, path)


@limited_depth()
def converted_filter(kind: Any, given: Filter) -> Filter:
    """Turns numbers and strings that are compared with a Decimal or a datetime into operands of that type."""
    if not isinstance(given, str):
        converted: Filter = _of_filter(kind, given, ())
        return converted
    written = parse_json(given)
    return given if (changed := _of_filter(kind, written, ())) == written else text_of(changed)


def _of_filter(kind: Any, given: Any, base: Path) -> Any:
    """Passes on what it does not understand, so that the filter parser refuses that with its usual message."""
    if not isinstance(given, Mapping):
        return given
    converted = dict(given)
    for name, condition in given.items():
        if name in LOGICAL and isinstance(condition, list | tuple):
            converted[name] = [_of_filter(kind, each, base) for each in condition]
        elif isinstance(name, str) and not name.startswith("$"):
            converted[name] = _of_condition(kind, condition, (*base, *names_of(name)))
    return converted


def _of_condition(kind: Any, condition: Any, names: Path) -> Any:
    field = _field_at(kind, names)
    if not has_operators(condition):
        return _operand(field, condition)
    converted = dict(condition)
    for name, argument in condition.items():
        if name in BOUNDS:
            _check_has_order(field, ".".join(names))
        if name == "$elemMatch" and isinstance(argument, Mapping) and not tests_the_element(argument):
            converted[name] = _of_filter(kind, argument, names)
        elif name in LISTS and isinstance(argument, list | tuple):
            converted[name] = [_of_condition(kind, each, names) for each in argument]
        elif name in LISTS and isinstance(argument, set | frozenset):
            converted[name] = [_operand(field, each) for each in sorted(argument, key=repr)]
        elif name in BOUNDS or name in ("$eq", "$ne", "$not", "$elemMatch"):
            converted[name] = _of_condition(kind, argument, names)
    return converted


def _operand(field: FieldDescriptor | None, given: Any) -> Any:
    conversion = _conversion_of(field)
    if conversion is Conversion.NUMBER and isinstance(given, (str, *NUMBERS)) and not isinstance(given, bool):
        return {"$numberDecimal": str(given)}
    if conversion is Conversion.DATETIME and isinstance(given, str):
        return _time_operand(given)
    return given


def _time_operand(text: str) -> dict[str, str]:
    """Compares stored times without an offset with the clock time of the text. Without a zone, none would match.

    >>> _time_operand("2026-01-31T12:00+01")
    {'$date': '2026-01-31T12:00+01', '$zone': '+01:00'}
    """
    if (offset := OFFSET.search(text)) is None:
        return {"$date": text}
    hours, minutes = offset.groups()
    return {"$date": text, "$zone": f"{hours}:{minutes or '00'}" if hours else "UTC"}


def _unconverted(kind: Any, text: str) -> FieldDescriptor | None:
    """The field of a sort, an index or a measure, unless `text` names a conversion."""
    with suppress(InvalidRequest):  # the call reports that itself
        if (parsed := IndexField.parse(text)).conversion is None:
            return _field_at(kind, tuple(step.member_names[0] for step in parsed.steps))
    return None


def _with_conversion(text: str, conversion: Conversion) -> str:
    """Inserts a conversion before any options.

    >>> _with_conversion("-total:default=0", Conversion.NUMBER)
    '-total:number:default=0'
    """
    end = next((at for at, each in enumerate(text) if each == ":" and text[at - 1] != "\\"), len(text))
    return f"{text[:end]}:{conversion}{text[end:]}"


def converted_order(kind: Any, order_by: OrderBy) -> list[str]:
    converted = []
    for text in order_fields(order_by):
        _check_has_order(field := _unconverted(kind, without_sign(text)), without_sign(text))
        conversion = _conversion_of(field)
        converted.append(_with_conversion(text, conversion) if conversion else text)
    return converted


def check_converted(kind: Any, texts: Iterable[str]) -> None:
    """Refuses a field that lacks its conversion. Adding it would change an index, or the type of a result."""
    for text in texts:
        if conversion := _conversion_of(_unconverted(kind, without_sign(text))):
            remedy = _with_conversion(text, conversion)
            raise ModelMismatch(f"{text!r} is stored as a string, and would be compared as one: write {remedy!r}", text)


def check_aggregate(kind: Any, measures: Measures, group_by: str | Sequence[str]) -> None:
    def resolve(operator: str, text: str) -> Any:
        if operator in ("$min", "$max"):
            _check_has_order(_unconverted(kind, text), text)
        if operator in ("$min", "$max", GROUP_BY):
            check_converted(kind, [text])
        return as_stored(operator, text)

    NamedAggregation.parse(measures, group_by, skip_invalid=False, resolve=resolve)
