"""Decides whether an index *covers* a filter: every record with an entry in the selected ranges matches it.

A page then tests no record, and a count reads none. The exception are entries from nested arrays, of which only leaders
know (statemachine/array_fields.py). A condition that this module does not understand is not covered.

An entry shows one value of its record. That can prove a comparison, but not a negation, because the record may have
further values. So a gateway proves what holds in any case. A leader also knows the *scalar* fields, in which an entry
shows all that there is (statemachine/scalar_fields.py), and proves the negations that collections add to a range.
"""

from collections.abc import Container, Mapping, Sequence
from datetime import date, datetime
from itertools import product
from math import prod
from typing import NamedTuple

from ringhold.core.language.filters.conditions import And, Compare, Condition, Exists, Not, OneOf, Or, Prefix
from ringhold.core.language.filters.parsing import Filter
from ringhold.core.language.indexes.conversions import Conversion
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.language.indexes.index_derivation import VALUE_BYTES_MAX
from ringhold.core.language.indexes.index_fields import IndexField, own_path
from ringhold.core.language.slicing import Sliced
from ringhold.core.language.values.comparisons import Operand, Operator
from ringhold.core.language.values.paths import Path

from .field_bounds import ANY_VALUE, WHOLE_RECORD, Values, intersection, values_of, values_of_comparison
from .index_choice import (
    CONDITION_WORK_BYTES,
    NO_ORDER,
    VALUE_WORK_BYTES,
    Access,
    access_to,
    sole_values_at,
)
from .index_unions import parts_of

CASES_MAX = 16
"""A filter is proved for at most this many cases, each of which takes a pass over its conditions."""


class Shown(NamedTuple):
    """What some entries show of a field: the record has one of the `values` in it, or lacks it if they are None."""

    field: IndexField
    values: Values | None
    is_scalar: bool


def is_covered(wanted: Filter, access: Access, scalar: Container[int] = ()) -> Sliced[bool]:
    """Whether the selected entries prove the filter, if the fields at the places in `scalar` are scalar."""
    definition = access.definition
    if definition.has_positions or definition.has_words:
        return False
    of_index = () if definition.filter is None else parts_of(definition.filter.root)
    unproved = And(tuple([part for part in parts_of(wanted.root) if part not in of_index]))
    selected = zip(definition.fields, access.selected, strict=False)
    of_fields = [cases for place, each in enumerate(selected) if (cases := _cases_of(*each, place in scalar))]
    if prod(map(len, of_fields)) > CASES_MAX:
        return False
    for case in product(*of_fields):
        if not (yield from _is_certain(unproved, {own_path(each.field): each for each in case}, outcome=True)):
            return False
    return True


def covering_access(
    wanted: Filter, definition: IndexDefinition, single: Container[int], scalar: Container[int]
) -> Sliced[Access | None]:
    """The part of an index that has entries of all matches, and of no other records. None if there is none.

    No record has several values at the places in `single`, so all conditions on such a field bound its range.
    """
    root = WHOLE_RECORD.within(wanted.root)
    if (access := (yield from access_to(definition, root, NO_ORDER))) is None:
        return None
    *leading, last = access.selected
    if len(leading) in single and (sole := (yield from sole_values_at(definition, len(leading), root))) is not None:
        access = access._replace(selected=(*leading, intersection(last, sole)))
    return access if (yield from is_covered(wanted, access, scalar)) else None


def _cases_of(field: IndexField, selected: Values, is_scalar: bool) -> list[Shown]:
    """The ways in which a record gets an entry with one of the selected values. Empty if they are unknown."""
    if selected.has_null:  # an empty array is also stored as null
        return []
    parts = [selected] if selected.are_points else [Values((span,)) for span in selected.spans]  # as an `$or` has them
    cases = [Shown(field, each, is_scalar) for each in parts]
    if not field.has_substitutes:
        return cases
    if len(field.steps) > 1 or field.steps[0].earlier:
        return []
    default = values_of(field, WHOLE_RECORD.within(Not(Exists(own_path(field)))))
    may_be_missing = default is None or intersection(default, selected).count
    return [*cases, Shown(field, None, is_scalar)] if may_be_missing else cases


def _is_certain(condition: Condition, shown: Mapping[Path, Shown], *, outcome: bool) -> Sliced[bool]:
    """Whether a condition has this outcome for each record of which that is shown."""
    yield CONDITION_WORK_BYTES
    match condition:
        case Not(part):
            return (yield from _is_certain(part, shown, outcome=not outcome))
        case And(parts) | Or(parts):
            needs_all = isinstance(condition, And) == outcome
            for part in parts:
                if (yield from _is_certain(part, shown, outcome=outcome)) != needs_all:
                    return not needs_all
            return needs_all
        case Exists(path) if path in shown:
            return outcome == (shown[path].values is not None)
        case Exists(path) if parent := shown.get(path[:-1]):
            return not outcome and (parent.is_scalar or parent.values is None)
        case Compare() | OneOf() | Prefix() if condition.path in shown:
            operands = condition.operands if isinstance(condition, OneOf) else (condition.operand,)
            yield VALUE_WORK_BYTES * len(operands)
            return _outcome_of(condition, operands, shown[condition.path]) is outcome
    return False


def _outcome_of(condition: Compare | OneOf | Prefix, operands: Sequence[Operand], shown: Shown) -> bool | None:
    """Whether the records meet a comparison. None if they may differ in that."""
    field, selected, is_scalar = shown
    if selected is None:
        return any(each.value is None for each in operands)
    if isinstance(condition, Compare) and condition.operator is Operator.EQUAL and condition.operand.value is None:
        return False if is_scalar else None
    is_cut = isinstance(condition, Prefix) and len(condition.operand.value.encode()) > VALUE_BYTES_MAX
    if is_cut or not all(_is_read_alike(field, each) for each in operands):
        return None
    meeting = values_of_comparison(field, condition)
    if meeting is None or meeting.spans == ANY_VALUE.spans:  # an operand is beyond what an index can have
        return None
    common = intersection(meeting, selected)
    if common == selected:
        return True
    return False if is_scalar and not common.count else None


def _is_read_alike(field: IndexField, operand: Operand) -> bool:
    """Whether a comparison reads each value as the index does. If not, its bounds are wider than the condition."""
    if operand.conversion is not field.conversion:
        return False
    if field.conversion is Conversion.DATETIME:  # an index without a zone has only times with an offset
        return isinstance(operand.value, datetime) and field.zone in (None, operand.zone)
    return field.conversion is not Conversion.DATE or isinstance(operand.value, date)
