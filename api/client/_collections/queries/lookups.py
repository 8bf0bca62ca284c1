"""Translates the most common filter directly: one field equals a string, an integer or a UUID.

For most fields, all values of such a filter translate alike, so the field is analyzed only once. The result is the same
as that of the general translation in queries/selections.py.
"""

from collections.abc import Mapping
from functools import lru_cache
from sys import float_info
from typing import Any
from uuid import UUID

from msgspec import Struct

from ..._core.model_mismatch import ModelMismatch
from ..schema.descriptors import PATHS_CACHED_MAX, Default, FieldDescriptor, Written, descriptor_of
from ..schema.models import model_fields
from ..schema.shards import PYDANTIC_KINDS
from .conditions import ObjectTests
from .operands import stored_operand


class ModelLookup(Struct, frozen=True):
    """The filter `{field: value}`, with the field's `FieldDescriptor.doubts`."""

    model: type
    field: FieldDescriptor
    doubts: list[Written] | None
    value: str | int | UUID

    @property
    def given(self) -> Mapping[str, Any]:
        return {self.field.path: self.value}

    @property
    def may_be_rounded(self) -> bool:
        """Whether the value is too large for a float. A model reads a stored number such as 5.0 as one."""
        return type(self.value) is int and self.value.bit_length() > float_info.mant_dig

    def written(self) -> Written:
        return {self.field.steps[0].names[0]: {"$eq": stored_operand(self.field, self.value)}}

    def test(self, loaded: Any) -> bool:
        shown = getattr(loaded, self.field.path, None)
        if type(shown) is type(self.value):
            return bool(shown == self.value)
        return ObjectTests(self.model).of_filter(self.given)(loaded)  # a validator may return any type


def lookup_in(model: type, given: object) -> ModelLookup | None:
    """Returns the filter as a lookup, or None if it needs the general translation."""
    if type(given) is not dict or len(given) != 1:
        return None
    ((name, value),) = given.items()
    value_type: type = type(value)
    if type(name) is not str or value_type not in (str, int, UUID):
        return None
    if (analyzed := _analyze(model, name, value_type)) is None:
        return None
    field, doubts = analyzed
    if value == field.steps[0].default:  # records that lack the field match too
        return None
    return ModelLookup(model, field, doubts, value)


@lru_cache(PATHS_CACHED_MAX)
def _analyze(model: type, name: str, value_type: type) -> tuple[FieldDescriptor, list[Written] | None] | None:
    """Returns the field and its doubts, unless the translation could depend on the value."""
    if name not in model_fields(model):
        return None
    try:
        field = descriptor_of(model, name)
        field.check_is_stored()
    except ModelMismatch:  # the general translation reports it, or leaves the test to the client
        return None
    kinds = [PYDANTIC_KINDS.get(getattr(each, "__name__", ""), each) for each in field.kinds]
    if kinds != [value_type] or field.has_serializer or field.is_written_by_code:
        return None
    step = field.steps[0]
    has_comparable_default = step.default in (Default.NONE, Default.UNKNOWN) or type(step.default) is value_type
    if len(step.names) > 1 or not step.is_single or not has_comparable_default:
        return None
    return field, field.doubts()
