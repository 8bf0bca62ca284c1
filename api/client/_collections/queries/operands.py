"""Determines what a filter's operand means for a field, and converts it to JSON that means the same to the nodes.

`given` is an operand as the application passed it, and `meant` its interpretation: a value of the field's type, a
`Notation` or a `Serialized`. Functions raise ModelMismatch for an operand that does not fit, and NotStored for one that
only the client can compare.
"""

import json
import math
from collections.abc import Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any, get_origin
from uuid import UUID

from ringhold.api.errors import InvalidRequest
from ringhold.core.language.filters.parsing import CONVERSIONS as EXTENDED_JSON
from ringhold.core.language.filters.parsing import ConditionParser, filter_text, invalid_filter, parse_json
from ringhold.core.language.indexes.conversions import Conversion, convert_text, day_of, start_of_day
from ringhold.core.language.indexes.index_fields import parse_zone
from ringhold.core.language.indexes.time_zones import TimeZone
from ringhold.core.language.subclasses import Exact, base_value, is_day
from ringhold.core.language.values.comparisons import equality_test
from ringhold.core.language.values.paths import MISSING
from ringhold.core.wire.transactions import Operator

from ..._core.model_mismatch import ModelMismatch
from ..._core.zone_advice import with_model_remedy
from ..indexes.definitions import NUMBERS, conversion_of, fits
from ..schema.clock_gaps import clock_time, covering_bound, gap_at, has_nanoseconds, in_zone
from ..schema.descriptors import FieldDescriptor, Written, has_many_forms, is_opaque
from ..schema.models import is_mapping
from ..schema.plain_models import json_form, loaded_as
from .stored_forms import Form, form_of

BOUNDS = frozenset({"$lt", "$lte", "$gt", "$gte"})


@dataclass(frozen=True, slots=True)
class Notation:
    """An operand that is compared as JSON: Extended JSON such as `{"$caseless": "a"}`, or any for an untyped field."""

    written: Any


@dataclass(frozen=True, slots=True)
class Serialized:
    """An operand that is compared with what the serializer of its field writes."""

    written: Any
    form: Form = Form.STORED


def meant_in_filter(field: FieldDescriptor, relation: str, given: Any) -> Any:
    """Like `meant_by` and `meant_prefix`, but a value of the field's type can also be in the stored form."""
    meant = meant_prefix(field, given) if relation == "$prefix" else meant_by(field, given)
    if isinstance(meant, Serialized):
        return meant
    form = form_of(field, relation, given)
    return meant if form is Form.OBJECT else Serialized(untyped(given), form)


def meant_by(field: FieldDescriptor, given: Any) -> Any:
    """Interprets an operand as a value, a list of values, None, a Notation or a Serialized. An enum gives its value."""
    try:
        return _typed(field, given)
    except ModelMismatch:
        if not field.has_serializer or isinstance(given, date | UUID | Decimal | Enum):
            raise
    return Serialized(untyped(given))


def _typed(field: FieldDescriptor, given: Any) -> Any:
    value = given.value if isinstance(given, Enum) else base_value(given, field.kinds)
    if value is None:
        return None
    if field.is_untyped:
        return Notation(untyped(value))
    if isinstance(value, Mapping) and not value.keys().isdisjoint(EXTENDED_JSON):
        return Notation(_extended(field, value))
    if (isinstance(value, list | tuple) and field.may_be_array) or (isinstance(value, AbstractSet) and field.is_set):
        return [_typed(field, each) for each in value]
    value = _parsed(field, value)
    is_whole_day = is_day(value) and Exact.datetime in field.kinds and not field.has_timestamps
    if not is_whole_day and not any(_is_of(kind, value) for kind in field.kinds):
        if any(map(has_many_forms, field.kinds)):
            raise field.error("is an object: give one of its class, or compare its fields")
        expected = " or ".join(str(each) if get_origin(each) else each.__name__ for each in field.kinds)
        raise field.error(f"has the type {expected}, so it can't be {given!r}")
    if isinstance(value, float | Decimal) and Decimal(value).is_nan():
        raise invalid_filter("NaN is no operand of a filter")
    return value


def check_forms(uses: Sequence[tuple[FieldDescriptor, Any]]) -> None:
    """Refuses an operand that could mean the value of the object as well as a stored form."""
    for field, meant in uses:
        if isinstance(meant, Serialized) and meant.form is Form.AMBIGUOUS:
            raise ambiguity(field, meant.written)


def ambiguity(field: FieldDescriptor, operand: Any) -> ModelMismatch:
    if field.has_other_unit:
        remedy = "give a Decimal in the unit of the object"
    elif field.classes <= {Decimal, Exact.datetime}:
        remedy = "give an object of the field's type"
    else:
        remedy = "test the objects yourself"
    return field.error(
        f"has a serializer, so {operand!r} could mean the value or what is stored: {remedy}, or select by what is "
        "stored with the client's own method"
    )


def is_indexed_as_shown(field: FieldDescriptor, values: Iterable[Any]) -> bool:
    """Whether an index has these values of objects as they are, so that `find` can look them up unchanged."""
    if field.is_untyped or not field.is_written_by_code:
        return True
    with suppress(ModelMismatch):  # no filter takes such a value, so there is no usual form to compare with
        return all(not is_form_unknown(field, each) and _is_written_as_usual(field, each) for each in values)
    return True


def is_form_unknown(field: FieldDescriptor, meant: Any) -> bool:
    """Whether only whole objects can show that the model writes the field in another form."""
    value = meant.written if isinstance(meant, Notation) else meant
    is_plain = type(value) in (str, int, float) and all(each in (str, *NUMBERS) for each in field.kinds)
    return is_plain and field.is_recoded and field.written(value) is MISSING


def _is_of(kind: Any, value: Any) -> bool:
    if is_mapping(kind):
        return isinstance(value, Mapping)
    return isinstance(value, kind) if has_many_forms(kind) else fits(value, kind)


def untyped(value: Any) -> Any:
    """The operand as a client without the model sends it."""
    return parse_json(filter_text({"operand": value}))["operand"]


def is_text(field: FieldDescriptor) -> bool:
    field.check_is_understood()
    return not all(conversion_of(each) or each in (*NUMBERS, bool) for each in field.classes)


def meant_prefix(field: FieldDescriptor, given: Any) -> Notation | Serialized:
    if is_text(field):
        return Notation(untyped(given))
    if field.has_serializer:
        return Serialized(untyped(given))
    raise field.error("is not a string, so it has no prefix: select a range with $gte and $lt")


def _extended(field: FieldDescriptor, written: Mapping[str, Any]) -> Written:
    conversion = next(EXTENDED_JSON[name] for name in written if name in EXTENDED_JSON)
    kinds = {Conversion.DATETIME: (date,), Conversion.NUMBER: NUMBERS, Conversion.UUID: (UUID,)}.get(conversion)
    if kinds is None:
        if not is_text(field):
            raise field.error("is not a string, so it has no case")
        return dict(written)
    if field.has_timestamps:
        raise field.error(f"is stored as a number: compare it with an object of its type, not with {dict(written)}")
    if not any(isinstance(each, type) and issubclass(each, (str, *kinds)) for each in field.kinds):
        raise field.error(f"is not a {conversion}, so it can't be {json.dumps(dict(written))}")
    return {"$zone": field.zone, **written} if field.zone and conversion is Conversion.DATETIME else dict(written)


def _parsed(field: FieldDescriptor, value: Any) -> Any:
    """Parses the string of a date, a UUID or a Decimal, and the JSON of other classes, as an index query does."""
    kind, *others = field.kinds
    is_loadable = has_many_forms(kind) if is_mapping(kind) else is_opaque(kind) and not isinstance(value, kind)
    if not others and is_loadable:
        if field.has_serializer and field.is_written_by_code and not isinstance(value, Mapping):
            raise field.error(f"has a serializer, so {value!r} does not say which {kind.__name__} is meant")
        try:
            return loaded_as(kind, value, field.within)
        except TypeError, ValueError:
            if kind.__name__ == "Json" and kind.__module__.startswith("pydantic."):
                raise field.error("is a bare Json, which takes JSON text: to give values, declare Json[Any]") from None
            remedy = ": compare its fields" if has_many_forms(kind) else ""
            raise field.error(f"has the type {kind.__name__}, so it can't be {value!r}{remedy}") from None
    conversions = set(map(conversion_of, field.kinds))
    if not isinstance(value, str) or len(conversions) > 1 or (conversion := conversions.pop()) is None:
        return value
    try:
        day = day_of(value) if conversion is Conversion.DATETIME else None
        if field.zone and conversion is Conversion.DATETIME:
            return day or in_zone(value, parse_zone(field.zone))
        return day or convert_text(value, conversion)
    except InvalidRequest as error:
        raise field.error(f"can't be {value!r}: {with_model_remedy(error.message)}") from None


def in_declared_zone(field: FieldDescriptor, relation: str, meant: Any) -> Any:
    """Turns a time or a day of another zone into a moment, so that the nodes read the records in their own zone."""
    if not (field.zone and isinstance(meant, Notation) and isinstance(meant.written, dict)):
        return meant
    operand = ConditionParser().operand(meant.written)
    if not field.has_other_zone_than(operand.zone):
        return meant
    if isinstance(operand.value, datetime):
        moment = operand.value
    elif relation in ("$gte", "$lt"):
        moment = start_of_day(operand.value, operand.zone)
    elif relation in ("$gt", "$lte"):
        moment = start_of_day(operand.value, operand.zone, 1) - timedelta.resolution
    else:
        raise field.not_stored("is compared with a day of another zone than its index has: give it to $gte and $lte")
    with suppress(OverflowError):  # an old offset can have seconds, which no operand has
        moment = moment.astimezone(UTC)
    return Notation(time_operand(field, moment))


def stored_operand(field: FieldDescriptor, meant: Any, *, is_bound: bool = False) -> Any:
    """The JSON that finds what the model writes for a value. A Decimal in it is a plain number."""
    if isinstance(meant, Serialized):
        return meant.written
    usual = _usual_operand(field, meant, is_bound=is_bound)
    if not field.is_written_by_code or field.is_untyped:
        return usual
    is_one_value = not (is_bound or isinstance(meant, Notation | list))
    is_whole_day = is_day(meant) and Exact.datetime in field.kinds
    if all(
        _is_written_as_usual(field, each) for each in ([meant] if is_one_value and not is_whole_day else field.samples)
    ):
        return usual
    # Equal Decimals and equal datetimes have many spellings, and a serializer may keep them apart.
    if is_one_value and field.classes.isdisjoint({Decimal, Exact.datetime}):
        written = field.written(meant)
        if meant is not None and isinstance(written, str | int | Decimal):
            return written
    raise field.not_stored("has a serializer, and the nodes can't compare what that writes")


def _is_written_as_usual(field: FieldDescriptor, value: Any) -> bool:
    """Whether a value is stored as without a serializer. A change that no validator undoes is also what is loaded."""
    written = field.written(value)
    if written is MISSING:
        return not field.is_read_by_code or field.has_only_model_serializer
    usual = _usual_operand(field, value, is_bound=False)
    is_same_type = type(written) is type(usual) or {type(written), type(usual)} == {int, Decimal}
    if is_same_type and not field.is_read_by_code:
        return True
    return equality_test([ConditionParser().operand(usual)])(written)


def _usual_operand(field: FieldDescriptor, meant: Any, *, is_bound: bool) -> Any:
    if isinstance(meant, Notation):
        return meant.written
    if meant is None or isinstance(meant, str | bool):
        return meant
    if isinstance(meant, list):
        if len(meant) > 1 and field.is_set:
            raise field.not_stored("is a set, which is stored in any order: use $all or $in")
        return [_usual_operand(field, each, is_bound=False) for each in meant]
    if isinstance(meant, NUMBERS):
        return _number_operand(field, meant)
    if has_many_forms(type(meant)) or (isinstance(meant, Mapping) and meant and any(map(has_many_forms, field.kinds))):
        raise field.not_stored("is an object, which records can store in several ways: compare its fields")
    return _object_operand(field, meant, is_bound=is_bound)


def _number_operand(field: FieldDescriptor, value: float | Decimal) -> Any:
    number = Decimal(float.__repr__(value)) if isinstance(value, float) else Decimal(value)
    return {"$numberDecimal": str(number)} if field.has_number_strings or not number.is_finite() else number


def _object_operand(field: FieldDescriptor, value: Any, *, is_bound: bool) -> Any:
    try:
        written = json_form(value, field.within)
    except TypeError, ValueError:
        raise field.error(f"can't be {value!r}, which has no form in JSON") from None
    if isinstance(value, UUID):
        return {"$uuid": str(value)}
    if isinstance(value, date) and isinstance(written, str):
        if isinstance(value, datetime) and value.utcoffset() is None and not field.zone:
            remedy = (
                'write it as in {"$date": "2026-01-31T12:00", "$zone": "UTC"}, or give the model an Index with `zone`'
            )
            raise field.not_stored(f"is compared with a time without a zone: {remedy}")
        return time_operand(field, value)
    if hasattr(value, "get_secret_value"):
        raise field.not_stored("is a secret, which the model does not write as it is")
    if is_bound and not isinstance(written, int | float):
        raise field.not_stored(f"is stored in a different order than {type(value).__name__}, so it has no range")
    return written


def time_operand(field: FieldDescriptor, value: date) -> Written:
    return {"$date": value.isoformat(), **({"$zone": field.zone} if field.zone else {})}


def doubts_about(field: FieldDescriptor, meant: Any) -> list[Written] | None:
    """Like `FieldDescriptor.doubts`, for the further records that the nodes may compare wrongly with one operand."""
    value = meant.written if isinstance(meant, Notation) else meant
    if isinstance(meant, Notation) and isinstance(value, dict) and not value.keys().isdisjoint(EXTENDED_JSON):
        value = ConditionParser().operand(value).value
    if isinstance(value, date) and field.kinds == [Exact.date] and field.within is not None:
        return _midnights_near(field, value)
    if isinstance(value, date):
        return misjudged_times(field, meant)
    if isinstance(value, list | Mapping) and value:
        return [] if field.classes == {str} and not field.is_set else None
    is_rounded = field.is_untyped or float in field.classes or (Decimal in field.classes and field.within is not None)
    if not is_rounded or isinstance(value, bool) or not isinstance(value, NUMBERS):
        return []
    # 0.10000000000000001 loads as the float 0.1, and the nodes compare all of its digits.
    nearest = float(Decimal(value))
    low, high = (_number_operand(field, math.nextafter(nearest, each)) for each in (-math.inf, math.inf))
    near = {"$gt": low, "$lt": high, "$ne": _number_operand(field, nearest)}
    return [*field.with_value(near), *(field.with_value({"$elemMatch": near}) if field.is_untyped else ())]


def sure_relations(field: FieldDescriptor, value: Any) -> Mapping[str, Sequence[tuple[Operator, Any]]]:
    """For an operand with `doubts_about`: by operator, relations of the stored field that prove it for the loaded one.

    The nodes take a stored 0.10000000000000001 for more than 0.1, although it loads as that float. So only the next
    float proves a strict relation. They may also read a date as the day before (`_midnights_near`).
    """
    if field.kinds == [Exact.date] and is_day(value) and value > date.min:
        before = value - timedelta(1)
        return {
            "<": [("<", before)],
            "<=": [("<", value)],
            ">": [(">", value)],
            ">=": [(">=", value)],
            "!=": [(">", value), ("<", before)],
        }
    if not isinstance(value, NUMBERS):
        return {}
    nearest = float(Decimal(value))
    around = [math.nextafter(nearest, each) for each in (-math.inf, math.inf)]
    if not all(map(math.isfinite, around)) or Decimal(repr(nearest)) != Decimal(str(value)):
        return {}
    lower, higher = (Decimal(repr(each)) if isinstance(value, Decimal) else each for each in around)
    return {
        "<": [("<=", lower)],
        "<=": [("<=", value)],
        ">": [(">=", higher)],
        ">=": [(">=", value)],
        "==": [("==", value)],
        "!=": [(">=", higher), ("<=", lower)],
    }


def on_the_clock(field: FieldDescriptor, meant: Any) -> tuple[TimeZone | None, date | None]:
    """The zone of the stored times without an offset, and the `clock_time` of an operand that is in that zone too."""
    if Exact.datetime not in field.kinds:
        return None, None
    if not (isinstance(meant, Notation) and isinstance(meant.written, dict) and "$date" in meant.written):
        return parse_zone(field.zone) if field.zone else None, clock_time(meant)
    zone = ConditionParser().operand(meant.written).zone
    if zone is None or field.has_other_zone_than(zone):
        return None, None
    text = meant.written["$date"]
    return zone, day_of(text) or clock_time(in_zone(text, zone))


def misjudged_times(field: FieldDescriptor, meant: Any) -> list[Written]:
    """Filters for the records that the nodes may put on the wrong side of an operand, although the model wrote them."""
    gap = gap_at(*on_the_clock(field, meant))
    operators = gap.doubled.stored_texts() if gap else []
    if has_nanoseconds(meant):
        operators.append({"$eq": time_operand(field, meant)})
    return [doubt for each in operators for doubt in field.with_value(each)]


def covering_operators(field: FieldDescriptor, operators: Written) -> Written:
    """Extends the bounds for an index by the times that it may misplace against them. The client tests the objects."""
    covering: Written = {}
    for name, given in operators.items():
        if name == "$elemMatch" and all(each in BOUNDS for each in given):
            covering[name] = covering_operators(field, given)
        elif name not in BOUNDS or not misjudged_times(field, meant := meant_by(field, given)):
            covering[name] = given
        else:
            is_lower = name in ("$gt", "$gte")
            bound = given
            if gap := gap_at(*on_the_clock(field, meant)):
                bound = covering_bound(gap, is_lower=is_lower)
                bound = {**given, "$date": bound.isoformat()} if isinstance(given, Mapping) else bound
            covering["$gte" if is_lower else "$lte"] = bound
    return covering


def _midnights_near(field: FieldDescriptor, day: date) -> list[Written] | None:
    """Doubts for a date. pydantic loads midnight in any zone as that date, although in UTC it may be the day before."""
    if isinstance(day, datetime) or day.year == date.max.year:
        return None
    first, second, third = (str(day + timedelta(days)) for days in range(3))
    return field.with_value({"$gt": first, "$lt": third, "$ne": second})
