"""Decides whether an operand is a value of the object or a *stored form* (a serializer's output) of the same type.

Suppose that a model stores `Ride(rider="ann", day=date(2027, 1, 2))` with serializers, and reads it back with
validators, as `{"rider": "user:ann", "day": "02.01.2027"}`. An operand then has one of three forms:

    OBJECT      {"rider": "ann"}            What the object shows. The client translates it to "user:ann".
    STORED      {"day": "02.01.2027"}       Only the serializer spells a date like this, so it is sent as it is.
    AMBIGUOUS   {"rider": "user:ann"}       A rider could also have that name, so a filter refuses it.
                {"rider": {"$gt": "m"}}     "user:ann" is above "m", and "ann" is not.

The model decides: "user:ann" may be a stored form if it loads as "ann", and is written as "user:ann" again.
`field.loaded` and `field.written` run the validators and the serializer on one value, and give MISSING if they can't.
"""

import math
from collections.abc import Mapping
from datetime import date
from decimal import ROUND_UP, Decimal
from enum import Enum
from typing import Any
from uuid import UUID

from ringhold.core.language.filters.parsing import ConditionParser
from ringhold.core.language.subclasses import Exact, base_value
from ringhold.core.language.values.comparisons import as_number
from ringhold.core.language.values.paths import MISSING

from ..indexes.definitions import NUMBERS
from ..schema.descriptors import FieldDescriptor

PARTIAL = frozenset({"$prefix", "$lt", "$lte", "$gt", "$gte"})
"""The operators whose operand need not be a whole value."""

SPELLED = (date, UUID, Decimal)
"""The types whose operand may be a string. Equal datetimes and equal Decimals can have different ones."""


class Form(Enum):
    OBJECT = "it is compared with the value of the object"
    STORED = "it is compared with what the model writes"
    AMBIGUOUS = "it has the type of the field, but could also be what the model writes"


def form_of(field: FieldDescriptor, relation: str, given: Any) -> Form:
    """Classifies an operand that fits the type of the field. `relation` is its operator."""
    if not field.is_written_by_code or field.is_untyped:
        return Form.OBJECT
    given = base_value(given, field.kinds)
    if isinstance(given, list | tuple):
        forms = (form_of(field, relation, each) for each in given)
        return next((each for each in forms if each is not Form.OBJECT), Form.OBJECT)
    if isinstance(given, Mapping) and given.keys() in ({"$caseless"}, {"$numberDecimal"}):
        value = ConditionParser().operand(dict(given)).value
        given = value if isinstance(value, str) else int(value.to_integral(ROUND_UP)) if value.is_finite() else None
        if given is not None and given != value and field.has_other_unit:
            given = float(value)
    if type(given) is str and field.has_serializer and all(issubclass(each, SPELLED) for each in field.classes):
        stored = Form.STORED if field.classes.isdisjoint({Exact.datetime, Decimal}) else Form.AMBIGUOUS
        return stored if _is_spelled_as_written(field, relation, given) else Form.OBJECT
    if not field.is_recoded:  # a plain number stays one, so that an index without :number serves
        is_number = type(given) in (int, float) and field.kinds == [Decimal] and as_number(field.written(1)) == 1
        return Form.STORED if is_number and abs(given) < math.inf else Form.OBJECT
    if type(given) is str and str in field.classes:
        return _form_of_string(field, relation, given)
    return _form_of_number(field, given) if type(given) in (int, float, bool) else Form.OBJECT


def _is_spelled_as_written(field: FieldDescriptor, relation: str, given: str) -> bool:
    """Whether a string is spelled as the model writes it. A bound counts only if such strings are in order."""
    if relation not in PARTIAL or UUID in field.classes:
        return _is_written_back(field, given)
    if Decimal in field.classes:
        return field.is_ordered_as_stored and _is_written_back(field, given)
    is_ordered = all(str(field.written(each)).startswith(str(each)[:10]) for each in field.samples)
    return is_ordered and (len(given) == len("2026-01-31") or _is_written_back(field, given))


def _is_written_back(field: FieldDescriptor, given: Any) -> bool:
    return (loaded := field.loaded(given)) is not MISSING and field.written(loaded) == given


def _form_of_string(field: FieldDescriptor, relation: str, given: str) -> Form:
    is_whole = relation not in PARTIAL
    loaded = field.loaded(given)
    if loaded is not MISSING and loaded != given and field.written(loaded) in (given, MISSING):
        return Form.AMBIGUOUS
    if field.is_split(given):
        return Form.AMBIGUOUS
    pairs = [(each, field.written(each)) for each in ([given] if is_whole else [given, *field.samples])]
    rewritten = [(each, text) for each, text in pairs if isinstance(text, str) and text != each]
    is_unknown = loaded is MISSING and pairs[0][1] is MISSING and not any(each.is_array for each in field.steps)
    if not rewritten and not is_unknown:
        return Form.OBJECT
    if not any(field.loaded(text) not in (text, MISSING) for _, text in rewritten):  # only the whole model undoes it
        return Form.AMBIGUOUS
    if is_whole:
        return Form.OBJECT
    begins_alike = all(text.startswith(each) for each, text in rewritten)
    if not given or (begins_alike and relation in ("$prefix", "$lt", "$gte")):
        return Form.STORED
    return Form.AMBIGUOUS


def _form_of_number(field: FieldDescriptor, given: float) -> Form:
    if isinstance(given, bool):
        return Form.AMBIGUOUS if field.written(given) is (not given) else Form.OBJECT
    loaded = field.loaded(given)
    if not field.has_other_unit:
        is_converted = loaded is MISSING or (isinstance(loaded, NUMBERS) and float(loaded) != given)
        may_be_scaled = field.written(given) is MISSING and not field.has_only_model_serializer
        is_single = not any(each.is_array for each in field.steps)
        return Form.AMBIGUOUS if is_converted and may_be_scaled and is_single else Form.OBJECT
    if not given and as_number(field.written(given)) == 0:
        return Form.STORED
    return Form.AMBIGUOUS
