"""Decides whether an index *covers* a filter: every record with an entry in the selected ranges matches it.

A count then needs no records. The exception are entries from nested arrays, of which only leaders know
(statemachine/array_fields.py). A condition that this module does not understand is not covered.
"""

from ringhold.core.language.filters.conditions import Compare, Condition, Exists, Not, OneOf, Or
from ringhold.core.language.filters.parsing import Filter
from ringhold.core.language.indexes.conversions import Conversion
from ringhold.core.language.indexes.index_fields import IndexField
from ringhold.core.language.slicing import Sliced
from ringhold.core.language.values.comparisons import Operator

from .field_bounds import WHOLE_RECORD, Values, intersection, values_of, values_of_comparison
from .index_choice import VALUE_WORK_BYTES, Access, own_path
from .index_unions import parts_of

EXACT_CONVERSIONS = (None, Conversion.NUMBER, Conversion.UUID, Conversion.CASELESS)
"""The bounds of dates and times allow for differing zones, so they can be wider than the condition."""


def is_covered(wanted: Filter, access: Access) -> Sliced[bool]:
    definition = access.definition
    if definition.has_positions:
        return False
    of_index = () if definition.filter is None else parts_of(definition.filter.root)
    selected = list(zip(definition.fields, access.selected, strict=False))
    for part in parts_of(wanted.root):
        if part not in of_index and not any(_entry_proves(part, field, values) for field, values in selected):
            return False
        yield VALUE_WORK_BYTES * access.range_count
    return True


def _entry_proves(condition: Condition, field: IndexField, selected: Values) -> bool:
    if selected.has_null or not selected.are_points:  # an empty array is also stored as null
        return False
    branches = condition.parts if isinstance(condition, Or) else (condition,)
    if field.has_substitutes:
        if len(field.steps) > 1 or field.steps[0].earlier:
            return False
        is_missing = Not(Exists(own_path(field)))
        default = values_of(field, WHOLE_RECORD.within(is_missing))
        if is_missing not in branches and (default is None or intersection(default, selected).count):
            return False
    return any(_is_equality_with(each, field, selected) for each in branches)


def _is_equality_with(condition: Condition, field: IndexField, selected: Values) -> bool:
    if not isinstance(condition, Compare | OneOf) or condition.path != own_path(field):
        return False
    if isinstance(condition, Compare) and condition.operator is not Operator.EQUAL:
        return False
    operands = condition.operands if isinstance(condition, OneOf) else (condition.operand,)
    if field.conversion not in EXACT_CONVERSIONS or any(each.conversion is not field.conversion for each in operands):
        return False
    return values_of_comparison(field, condition) == selected
