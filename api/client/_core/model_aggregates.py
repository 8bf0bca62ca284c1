"""Checks the fields of an aggregate against a model, and gives its results the types of the model."""

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import date
from decimal import Decimal
from enum import Enum
from functools import partial
from types import NoneType
from typing import Any, Literal, get_args, get_origin
from uuid import UUID

import msgspec

from ..._internal.aggregates.aggregations import Field, Period
from ..._internal.aggregates.notation import AVERAGE, Load, unchanged
from ..._internal.indexes.conversions import Conversion
from .model_indexes import NUMBERS, ModelIndexField, kinds_of
from .models import ModelField, ModelMismatch, alternatives, element_types, path_choices

_WRITTEN = re.compile(rf"((?:[^:\\]|\\.)*)(?::({'|'.join(Period)})|(:caseless))?(?::zone=(.*))?", re.DOTALL)

ORDERED = (str, *NUMBERS, date, UUID, Enum)
"""The types whose stored values have the order that a program expects. The text of a timedelta, for one, has not."""


def resolve_in_model(model: type, operator: str, written: str) -> tuple[Field, Load]:
    """The `Resolve` of a collection. Raises ModelMismatch and InvalidRequest."""
    if (found := _WRITTEN.fullmatch(written)) is None:
        remedy = f"name only its path, and perhaps :caseless, :zone= or one of :{', :'.join(Period)}"
        raise ModelMismatch(f"the model {model.__name__} decides how the field {written!r} is read: {remedy}", written)
    path, period, caseless, zone = found.groups()
    field = ModelIndexField(model=model, path=path, zone=zone or declared_zone(model, path), is_caseless=bool(caseless))
    choices = path_choices(model, path, field.names)
    kinds = [plain for each in choices[-1] for kind in kinds_of(each) for plain in literal_types(kind)]
    conversion = field.stored.conversion
    problem = ""
    if any(is_list(each) for step in choices for each in step):
        problem = "is a list or lies in one, and an aggregate does not look at the elements of a list"
    elif period and conversion not in (Conversion.DATETIME, Conversion.DATE):
        problem = f"is no date and no datetime, so it has no {period}"
    elif zone and conversion is not Conversion.DATETIME:
        problem = "is no datetime, so it has no zone"
    elif operator in ("$sum", AVERAGE) and not all(map(may_be_number, kinds)):
        problem = "is no number, so it has no sum and no average"
    elif operator in ("$min", "$max") and not all(each is Any or is_subclass(each, ORDERED) for each in kinds):
        problem = "has a type whose order the nodes do not know"
    if problem:
        raise ModelMismatch(f"{model.__name__}.{path} {problem}", path)
    if period:
        return Field(replace(field.stored, conversion=Conversion.DATETIME), Period(period)), unchanged
    return Field(field.stored), unchanged if operator == "$count" else loader_of(operator, kinds)


def declared_zone(model: Any, path: str) -> str | None:
    """The zone that an index of the model has for the field."""
    return next((each.zone for each in getattr(model, "__indexes__", ()) if each.zone and path in each.fields), None)


def is_list(field: ModelField) -> bool:
    plain = [each for each in alternatives(field.annotation) if each not in (NoneType, msgspec.UnsetType)]
    return plain != element_types(field.annotation)


def literal_types(kind: Any) -> list[Any]:
    return [type(each) for each in get_args(kind) if each is not None] if get_origin(kind) is Literal else [kind]


def is_subclass(kind: Any, bases: type | tuple[type, ...]) -> bool:
    return isinstance(kind, type) and issubclass(kind, bases)


def may_be_number(kind: Any) -> bool:
    return kind is Any or (is_subclass(kind, NUMBERS) and kind is not bool)


def loader_of(operator: str, kinds: Sequence[Any]) -> Load:
    """A sum of floats is exact until here, and is rounded once."""
    if operator not in ("$sum", AVERAGE) and any(is_subclass(each, Enum) for each in kinds):
        return partial(as_member, [each for each in kinds if is_subclass(each, Enum)])
    if not all(is_subclass(each, NUMBERS) and each is not bool for each in kinds):
        return unchanged
    if any(is_subclass(each, Decimal) for each in kinds):
        return partial(as_number, Decimal)
    if operator == AVERAGE or any(is_subclass(each, float) for each in kinds):
        return partial(as_number, float)
    return partial(as_number, int)


def as_number(kind: type, value: Any) -> Any:
    """A value of records that don't fit the model stays as it is: `int` would drop its fraction."""
    is_number = isinstance(value, int | Decimal) and not isinstance(value, bool)
    return kind(value) if is_number and (kind is not int or value == int(value)) else value


def as_member(enums: Sequence[type[Enum]], value: Any) -> Any:
    """A value that no member has, as one of another version of the model, stays as it is."""
    for kind in enums:
        with suppress(ValueError):
            return kind(float(value) if isinstance(value, Decimal) else value)
    return value
