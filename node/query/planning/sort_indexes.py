"""Chooses the index that gives a sort its records with a value (leader/indexed_sorts.py)."""

import re
from collections.abc import Sequence

from ....api._internal.indexes.index_definitions import IndexDefinition
from ....api._internal.indexes.index_fields import IndexField
from ...statemachine.query_spec import SortIndex, Sorting
from .field_bounds import Scope, values_of
from .index_choice import has_own_filter
from .plans import KnownIndex

_NO_VALUE = re.compile(r'null|(\{"[^"]*": ?)*\{\}+')
"""Defaults that give no value. A collection sends an empty object for a default that only its model can compute."""


def best_sort_index(
    sorting: Sorting, indexes: Sequence[KnownIndex], root: Scope, prefix: bytes
) -> tuple[KnownIndex, SortIndex] | None:
    """The index that orders by the most fields. None if no index begins with the first."""
    values = values_of(sorting.fields[0], root, descending=sorting.descending)
    if values is not None and (values.are_points or not values.has_null):
        return None  # an array then sorts by a selected element, which need not be its first entry

    def rank(index: KnownIndex) -> tuple[int, int, int, str]:
        definition = index.definition
        return -_shared_fields(sorting, definition), -len(definition.prefix), len(definition.fields), definition.name

    best = min((each for each in indexes if has_own_filter(each.definition, root)), key=rank, default=None)
    if best is None or not (shared := _shared_fields(sorting, best.definition)):
        return None
    return best, SortIndex(prefix, len(best.definition.fields), shared, best.definition.descending)


def _shared_fields(sorting: Sorting, definition: IndexDefinition) -> int:
    if definition.has_positions:  # which elements a position combines depends on the other fields
        return 0
    shared = 0
    for place, (field, indexed) in enumerate(zip(sorting.fields, definition.fields, strict=False)):
        is_inverted = (place in definition.descending) != (0 in definition.descending)
        if not reads_alike(field, indexed) or is_inverted != (place in sorting.inverted):
            break
        shared += 1
    return shared


def reads_alike(field: IndexField, indexed: IndexField) -> bool:
    """Whether a sort field has the value of the index field in each record that both accept.

    An index without a zone refuses the times that would need one.
    """
    if field.conversion is not indexed.conversion or indexed.zone not in (None, field.zone):
        return False
    if [step.member_names for step in field.steps] != [step.member_names for step in indexed.steps]:
        return False
    defaults = [step.default or "null" for step in (*field.steps, *indexed.steps)]
    return field.steps == indexed.steps or all(map(_NO_VALUE.fullmatch, defaults))
