"""Describes the records that an index has elsewhere than a model's order wants them.

The nodes take an order from any index that has its fields. One that was created without the model may lack a default,
an earlier name or `:number`, or it may convert what the model keeps as text. The results don't show that, because a
misplaced record may lie beyond the limit. So the gateway reports how the index reads the fields of the order (its
*readings*), and the client looks for such a record among the matches. See docs/internals/query-execution.md.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import date
from functools import lru_cache
from uuid import UUID

from ringhold.core.language.indexes.conversions import Conversion
from ringhold.core.language.indexes.index_fields import (
    NO_VALUE,
    IndexField,
    OrderReading,
    PathStep,
    own_path,
    parse_zone,
)
from ringhold.core.language.indexes.time_zones import by_name

from ..queries.filters import Translation, all_of
from ..queries.orders import ModelOrder
from ..schema.descriptors import PATHS_CACHED_MAX, PRESENT, FieldDescriptor, Written, descriptor_of
from .definitions import CASELESS, NUMBERS


@dataclass(frozen=True, slots=True)
class Misplacement:
    """`records` is a filter for those that the index misreads.

    If `matters_beside` has filters, the order is right all the same unless a match meets one of them.
    """

    records: Written
    matters_beside: Sequence[Written] = ()


def misplacements(model: type, order: ModelOrder, readings: Sequence[OrderReading]) -> list[Misplacement]:
    return [
        each
        for place, (path, sort_field) in enumerate(zip(order.paths, order.sort_fields, strict=True))
        for reading in dict.fromkeys(readings)
        for each in _of_field(model, path, sort_field, reading, is_last=place == len(order.paths) - 1)
    ]


@lru_cache(PATHS_CACHED_MAX)
def _of_field(
    model: type, path: str, sort_field: str, reading: OrderReading, *, is_last: bool
) -> Sequence[Misplacement]:
    field, meant, read = descriptor_of(model, path), IndexField.parse(sort_field), IndexField.parse(reading.field)
    if own_path(meant) != own_path(read):
        return ()
    found: list[Misplacement] = []
    if _converts_otherwise(field, meant, read) or _has_other_zone(model, field, meant, reading.zone):
        found += map(Misplacement, _with_string(model, field))  # conversions and zones apply only to strings
    if not reading.may_lack_value:
        return found
    if _is_unchecked(model, field):  # a sort refuses such a record
        unknown = [each for at, it in enumerate(field.steps) if it.is_computed for each in field.without(at, it.names)]
        found.append(Misplacement(all_of([{} if read.has_substitutes else {read.path: None}, {"$or": unknown}])))
    steps = zip(map(_with_real_default, meant.steps), map(_with_real_default, read.steps), strict=True)
    if not (depths := [at for at, (own, its) in enumerate(steps) if own != its]):
        return found
    lacking = [each for at in depths for each in field.without(at, field.steps[at].names[:1])]
    if read.has_substitutes or any(each.is_array for each in field.steps[:-1]):
        return [*found, *map(Misplacement, lacking)]
    # The index has these records as null, where it finds them without reading the others.
    shows_value = Translation(model).of_steps((), field.steps, {"$ne": None})
    records = all_of([{read.path: None}, {"$or": lacking}, shows_value])
    return [*found, Misplacement(records, _below_default(field) if is_last and not read.conversion else ())]


def _with_string(model: type, field: FieldDescriptor) -> Sequence[Written]:
    if any(each.is_position for each in field.steps):
        return [Translation(model).of_steps((), field.steps, {"$gte": ""})]
    return field.with_value({"$gte": ""})


def _converts_otherwise(field: FieldDescriptor, meant: IndexField, read: IndexField) -> bool:
    """Whether the index can have two strings of the field in another order than the model has their values."""
    if meant.conversion is not None:
        return meant.conversion is Conversion.NUMBER and read.conversion is None
    may_be_text = field.is_untyped or not all(issubclass(each, (*NUMBERS, date, UUID)) for each in field.classes)
    return may_be_text and read.conversion not in (None, Conversion.DATE)  # a date has only one spelling


def _has_other_zone(model: type, field: FieldDescriptor, meant: IndexField, zone: str) -> bool:
    """Whether the model says what times without an offset mean, and the index takes them for other moments."""
    if not (zone and field.zone and meant.zone):
        return False
    declared = [it.zone for it in getattr(model, "__indexes__", ()) if it.zone and field.path in it._unsigned_fields]
    return zone not in [by_name(each.text) for each in (meant.zone, *map(parse_zone, declared))]


def _is_unchecked(model: type, field: FieldDescriptor) -> bool:
    """Whether a factory or a serializer hides the default, and `ensure_indexes` looks for no record that needs it."""
    declared = [text for each in getattr(model, "__indexes__", ()) for text in each._unsigned_fields]
    is_declared = field.path in declared or field.path + CASELESS in declared
    return field.has_computed_default and not (field.is_read_by_code or is_declared)


def _with_real_default(step: PathStep) -> PathStep:
    return replace(step, default=None) if NO_VALUE.fullmatch(step.default or "") else step


def _below_default(field: FieldDescriptor) -> Sequence[Written]:
    """Filters for the values that belong before the default. Without any, null is as good a place for it.

    Empty if that is not certain, as for a field with other names or types.
    """
    step, *inner = field.steps
    is_plain = field.classes in ({int}, {float}, {str}, {bool}) and not field.is_written_by_code
    if inner or step.names[1:] or not (is_plain and step.is_single and step.has_default and step.is_default_certain):
        return ()
    lower = {"$in": [False] if step.default else []} if field.classes == {bool} else {"$lt": step.default}
    return [{field.stored: lower}, {field.stored: {**PRESENT, "$eq": None}}]
