"""Checks the fields of an aggregate against a model, and gives its results the types of the model."""

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum
from functools import partial
from itertools import pairwise
from typing import Any, Literal, get_args, get_origin
from uuid import UUID

import msgspec

from ringhold.api.errors import Reason, error_for
from ringhold.core.language.aggregates.aggregations import Field, Period
from ringhold.core.language.aggregates.notation import AVERAGE, Load, Measures, NamedAggregation, unchanged
from ringhold.core.language.aggregates.results import Aggregate, report_of
from ringhold.core.language.indexes.conversions import Conversion
from ringhold.core.language.indexes.index_fields import PathStep, parse_zone
from ringhold.core.language.indexes.time_zones import TimeZone
from ringhold.core.language.subclasses import Exact
from ringhold.core.language.values.paths import escaped_name, names_of

from ..._core.model_mismatch import ModelMismatch
from ...results import Record
from ..indexes.definitions import NUMBERS, ModelIndexField
from ..indexes.times import ZonedField
from ..schema.clock_gaps import gap_at, has_gaps
from ..schema.descriptors import FieldDescriptor, Written, descriptor_at, is_opaque
from ..schema.loading import load_model
from ..schema.plain_models import loaded_as
from .conditions import as_json, shown_at

_FIELD_SYNTAX = re.compile(rf"((?:[^:\\]|\\.)*)(?::({'|'.join(Period)})|(:caseless))?(?::zone=(.*))?", re.DOTALL)
_encode = msgspec.json.Encoder(decimal_format="number").encode

GAPS_PER_FILTER = 8

ORDERED = (str, *NUMBERS, date, UUID, Enum)
"""The types whose stored values sort like the values themselves. The string of a timedelta, for example, does not."""


def resolve_in_model(model: type, operator: str, written: str) -> tuple[Field, Load]:
    """Returns an aggregate's field and the loader of its results. Raises ModelMismatch and InvalidRequest."""
    if (found := _FIELD_SYNTAX.fullmatch(written)) is None:
        remedy = f"name only its path, and optionally :caseless, :zone= or one of :{', :'.join(Period)}"
        raise ModelMismatch(f"the model {model.__name__} decides how the field {written!r} is read: {remedy}", written)
    path, period, caseless, zone = found.groups()
    described = descriptor_at(model, names_of(path))
    field = ModelIndexField(model=model, path=path, zone=zone or described.zone, is_caseless=bool(caseless))
    kinds = [plain for kind in described.kinds for plain in literal_types(kind)]
    is_period_of_time = bool(period) and kinds == [Exact.datetime]  # an index does not convert a NaiveDatetime
    conversion = Conversion.DATETIME if is_period_of_time else field.stored.conversion
    problem = ""
    if any(each.is_array for each in described.steps):
        problem = "is a list or lies in one, and an aggregate does not look at the elements of a list"
    elif period and conversion not in (having := _conversions_with(Period(period))):
        problem = f"is not a {' or '.join(having)}, so it has no {period}"
    elif zone and conversion is not Conversion.DATETIME:
        problem = "is not a datetime, so it has no zone"
    elif operator in ("$sum", AVERAGE) and not all(map(may_be_number, kinds)):
        problem = "is not a number, so it has no sum or average"
    elif operator in ("$min", "$max") and not all(each is Any or is_subclass(each, ORDERED) for each in kinds):
        problem = "has a type whose order the nodes do not know"
    elif operator != "$count" and any(hasattr(each, "get_secret_value") for each in kinds):
        problem = "is a secret"
    if problem:
        raise described.error(problem)
    if period:
        # In UTC, which is the calendar anyway, a time without a zone stays on its own day.
        calendar = parse_zone(zone or described.zone or "UTC") if is_period_of_time else field.stored.zone
        return Field(replace(field.stored, conversion=Conversion.DATETIME, zone=calendar), Period(period)), unchanged
    return Field(field.stored), unchanged if operator == "$count" or caseless else loader_of(operator, described)


def _conversions_with(period: Period) -> tuple[Conversion, ...]:
    return (Conversion.DATETIME,) if period.is_of_clock else (Conversion.DATE, Conversion.DATETIME)


class ModelAggregation:
    """An aggregate in two forms: `stored` for the nodes, and `loaded` for the client to run on each `document`.

    `doubts` has the `FieldDescriptor.doubts` of each field. Raises ModelMismatch and InvalidRequest.
    """

    def __init__(self, *, model: type, measures: Measures, group_by: str | Sequence[str], skip_invalid: bool) -> None:
        self._model = model
        self.fields: dict[str, FieldDescriptor] = {}
        self._localized: set[FieldDescriptor] = set()
        self._zoned: list[ZonedField] = []
        self._skip_invalid = skip_invalid
        self.doubts: list[list[Written] | None] = []
        parse = partial(NamedAggregation.parse, measures, group_by, skip_invalid=skip_invalid, as_text=True)
        self.stored = parse(resolve=lambda *asked: self._resolve(*asked)[1:])
        self.loaded = parse(resolve=self._resolve_loaded)

    def _resolve(self, operator: str, written: str) -> tuple[FieldDescriptor, Field, Load]:
        field, load = resolve_in_model(self._model, operator, written)
        found = _FIELD_SYNTAX.fullmatch(written)
        assert found is not None, "it has been resolved"
        return descriptor_at(self._model, names_of(found[1])), field, load

    def _resolve_loaded(self, operator: str, written: str) -> tuple[Field, Load]:
        described, field, load = self._resolve(operator, written)
        self.doubts.append(self._doubts_about(described, field))
        if (zone := field.stored.zone) and has_gaps(zone) and (described, zone) not in self._zoned:
            self._zoned.append((described, zone))
        name = ".".join(described.names)
        while self.fields.setdefault(name, described) is not described:  # two paths may join to one name
            name += "_"
        return replace(field, stored=replace(field.stored, steps=(PathStep(escaped_name(name)),))), load

    def _doubts_about(self, described: FieldDescriptor, field: Field) -> list[Written] | None:
        has_default = any(each.has_default for each in described.steps[-1:])
        if described.has_other_zone_than(field.stored.zone):
            self._localized.add(described)
            return None
        if described.usual_values is None or (has_default and field.stored.steps[-1].default is None):
            return None
        if field.stored.is_typed and not self._skip_invalid:  # the nodes refuse a value that they can't convert
            return described.with_unknown_default()
        return described.doubts()

    def skipped_times(self, result: Aggregate) -> Iterator[tuple[FieldDescriptor, list[Written]]]:
        """Filters for the records with a time that the clocks skip, where it can have changed a key or an extreme."""
        for field, zone in self._zoned:
            gaps = sorted({gap for each in _times_in(result) if (gap := gap_at(zone, _shown_in(zone, each)))})
            for start in range(0, len(gaps), GAPS_PER_FILTER):
                texts = [each for gap in gaps[start : start + GAPS_PER_FILTER] for each in gap.stored_texts()]
                yield field, [doubt for each in texts for doubt in field.with_value(each)]

    def document(self, record: Record) -> bytes:
        """The JSON of the aggregated fields of a record, as the model shows them.

        A record that does not fit the model gives null with `skip_invalid`, which is counted as skipped. Otherwise it
        raises the same error as the nodes do for an unusable value.
        """
        if not self.fields:
            return b"{}"
        try:
            value = load_model(self._model, record.value, record.key)
        except ModelMismatch as error:
            if not self._skip_invalid:
                message = f"{error}. To leave such records out, use a filter or skip_invalid"
                raise error_for(Reason.RECORD_NOT_AGGREGATABLE, message, {"key": record.key.hex()}) from error
            return b"null"
        return _encode({name: self._shown_json(value, field) for name, field in self.fields.items()})

    def _shown_json(self, value: Any, field: FieldDescriptor) -> Any:
        """The JSON of one field. An untyped path through an array gives an array of values, as on the nodes."""
        shown = [field.localized(each) if field in self._localized else each for each in shown_at(value, field.names)]
        return as_json(shown[0] if len(shown) == 1 else shown, field.within)


def _times_in(result: Aggregate) -> Iterator[date]:
    for group in (result.total, *result.groups):
        keys = group.key if isinstance(group.key, tuple) else (group.key,)
        yield from (each for each in (*keys, *group.values.values()) if isinstance(each, date))


def _shown_in(zone: TimeZone, value: date) -> date:
    if isinstance(value, datetime) and value.tzinfo and date.min.year < value.year < date.max.year:
        return (value.astimezone(UTC) + zone.offset_at(value)).replace(tzinfo=None)
    return value


def literal_types(kind: Any) -> list[Any]:
    return [type(each) for each in get_args(kind) if each is not None] if get_origin(kind) is Literal else [kind]


def is_subclass(kind: Any, bases: type | tuple[type, ...]) -> bool:
    return isinstance(kind, type) and issubclass(kind, bases)


def may_be_number(kind: Any) -> bool:
    return kind is Any or (is_subclass(kind, NUMBERS) and kind is not bool)


def loader_of(operator: str, field: FieldDescriptor) -> Load:
    """Returns the function that gives a result the field's type. A sum of floats is exact until it rounds it."""
    kinds = [plain for kind in field.kinds for plain in literal_types(kind)]
    is_naive = kinds == [Exact.datetime] and field.order_conversion is None
    if is_naive or (len(kinds) == 1 and is_opaque(kinds[0])):
        return partial(loaded_as, kinds[0], within=field.within)
    if operator not in ("$sum", AVERAGE) and any(is_subclass(each, Enum) for each in kinds):
        return partial(as_member, [each for each in kinds if is_subclass(each, Enum)])
    if not all(is_subclass(each, NUMBERS) and each is not bool for each in kinds):
        return unchanged if operator in ("$sum", AVERAGE) else with_floats
    if any(is_subclass(each, Decimal) for each in kinds):
        return partial(as_number, Decimal)
    if operator == AVERAGE or any(is_subclass(each, float) for each in kinds):
        return partial(as_number, float)
    return partial(as_number, int)


def with_floats(value: Any) -> Any:
    """Converts a Decimal to a float, which is how a fraction loads if no type says otherwise."""
    return float(value) if isinstance(value, Decimal) else value


def has_equal_groups(result: Aggregate) -> bool:
    """Whether two groups have equal float keys. The nodes keep apart stored numbers that load as one float."""
    groups = map(result.by, report_of(result).group_by)
    return any(type(one.key) is float and one.key == other.key for each in groups for one, other in pairwise(each))


def as_number(kind: type, value: Any) -> Any:
    """Converts a number to `kind`. A value that doesn't fit the model stays as it is: `int` would drop its fraction."""
    is_number = isinstance(value, int | Decimal) and not isinstance(value, bool)
    return kind(value) if is_number and (kind is not int or value == int(value)) else value


def as_member(enums: Sequence[type[Enum]], value: Any) -> Any:
    """Converts a value to an enum member. An unknown value, as from another version of the model, stays as it is."""
    for kind in enums:
        with suppress(ValueError):
            return kind(float(value) if isinstance(value, Decimal) else value)
    return value
