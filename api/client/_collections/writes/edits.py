"""Applies list edits, minimums and maximums to a model's objects, or converts them for the cluster if that is safe."""

import dataclasses
from datetime import date, datetime
from decimal import Decimal
from functools import lru_cache
from types import GenericAlias, NoneType
from typing import Any, Union, get_args, get_origin

import msgspec

from ringhold.core.language.documents.edit_arguments import LIST_KINDS
from ringhold.core.language.documents.edits import EditKind
from ringhold.core.language.documents.json_values import encode_json
from ringhold.core.language.subclasses import Exact
from ringhold.core.language.values.paths import names_of

from ..._core.model_mismatch import ModelMismatch
from ..queries.conditions import ObjectTests
from ..schema.descriptors import descriptor_at
from ..schema.models import (
    MODELS_CACHED_MAX,
    NO_DEFAULT,
    ModelField,
    alternatives,
    is_pydantic,
    is_pydantic_dataclass,
    mismatch,
    namesake_problem,
)
from ..schema.object_copies import detached
from ..schema.objects import converted_by_msgspec, is_same, members
from ..schema.plain_models import AMOUNT_MAX, plain_json

CONTAINERS = (list, tuple, set, frozenset)
BOUNDS = (EditKind.MINIMUM, EditKind.MAXIMUM)
REMOVALS = (EditKind.REMOVE, EditKind.REMOVE_WHERE)


class ModelEdit:
    """One edit, other than a sum, of the `field` at a `path` of a `model`. Raises ModelMismatch."""

    def __init__(self, *, model: type, path: str, field: ModelField, kind: EditKind, operand: Any) -> None:
        self.kind = kind
        self._model = model
        self._path = path
        self._field = field
        self._given = list(operand) if kind in LIST_KINDS else operand
        if kind in BOUNDS:
            (self._meant,) = self._converted([operand], field.annotation)  # `_given`, converted to the field's type
            if isinstance(self._meant, bool) or not isinstance(self._meant, int | float | Decimal | str | date):
                raise self._mismatch(f"{operand!r} is not a number, string, datetime or date")
            return
        container, element = self._list_types()
        self._empty = container()
        if kind is EditKind.REMOVE_WHERE:
            self._matches = ObjectTests(model).of_elements(names_of(path), operand)
        else:
            self._meant = self._converted(self._given, element)

    def _list_types(self) -> tuple[type, Any]:
        """The class of the field's list, and the annotation of its elements."""
        for each in alternatives(self._field.annotation):
            container, arguments = get_origin(each) or each, get_args(each)
            if each is Any:
                return list, Any
            if container in CONTAINERS and (container is not tuple or arguments[1:] == (...,) or not arguments):
                return container, arguments[0] if arguments else Any
        raise self._mismatch("the field is not a list, set or variable-length tuple")

    def _converted(self, values: list[Any], annotation: Any) -> list[Any]:
        owner = self._field.owner
        values_type: Any = GenericAlias(list, (annotation,))
        values = detached(values)
        try:
            if is_pydantic(owner) or is_pydantic_dataclass(owner):
                return list(adapter_within(owner, values_type).validate_python(values, by_alias=True, by_name=True))
            return list(converted_by_msgspec(values, values_type))
        except (TypeError, ValueError) as error:
            problem = namesake_problem(values, annotation) or mismatch(self._model, error).args[0]
            raise self._mismatch(problem) from error

    def _mismatch(self, problem: str) -> ModelMismatch:
        return ModelMismatch(f"{self.kind.name.lower()} of {self._model.__name__}.{self._path}: {problem}", self._path)

    def applied(self, present: Any) -> Any:
        """The new value of the field, not yet validated, or `present` itself if it stays. None stands for no value."""
        if self.kind in BOUNDS:
            return self._given if present is None or self._is_beyond(present) else present
        if present is None and self.kind in REMOVALS:
            return None
        if not isinstance(listed := self._empty if present is None else present, CONTAINERS):
            raise self._mismatch("the record has no list there")
        elements = self._edited_elements(list(listed))
        if present is not None and len(elements) == len(present):
            return present
        return next(each for each in CONTAINERS if isinstance(listed, each))(elements)

    def _is_beyond(self, present: Any) -> bool:
        meant = self._meant
        try:
            if isinstance(present, bool) or members(present) is not None:
                raise TypeError  # reported below, like a failed comparison
            if isinstance(present, datetime):  # `<` ignores which of two equal hours a change of the clocks means
                return bool((meant - present).total_seconds() * (1 if self.kind is EditKind.MAXIMUM else -1) > 0)
            return bool(meant < present if self.kind is EditKind.MINIMUM else meant > present)
        except TypeError, ArithmeticError:
            raise self._mismatch(f"the value of the record can't be compared with {self._given!r}") from None

    def _edited_elements(self, elements: list[Any]) -> list[Any]:
        """Returns the edited list. New elements stay as they were given, because validation converts them later."""
        if self.kind is EditKind.REMOVE_WHERE:
            return [each for each in elements if not self._matches(each)]
        if self.kind is EditKind.REMOVE:
            return [each for each in elements if not contains(self._meant, each)]
        if self.kind is EditKind.APPEND:
            return [*elements, *detached(self._given)]
        known = list(elements)
        for given, meant in zip(detached(self._given), self._meant, strict=True):
            if not contains(known, meant):
                known.append(meant)
                elements.append(given)
        return elements

    def for_cluster(self) -> bytes | None:
        """The operand of a strict edit with the same result, if the field is on a plain path. Otherwise None."""
        annotation = without_none(self._field.annotation)
        if self.kind is EditKind.REMOVE_WHERE:  # a stored element may lack a field that the loaded one has
            return None
        if self.kind in BOUNDS:
            return self._bound_for_cluster(annotation)
        # Any other annotation has constraints on the whole list, which the cluster would not check.
        if get_origin(annotation) not in ((list,) if self.kind is EditKind.APPEND else (list, set, frozenset)):
            return None
        if self.kind is not EditKind.APPEND and not (self._given and self._loads_as_stored(get_args(annotation)[0])):
            return None
        return plain_json(self._field, get_origin(annotation)(self._given))

    def _bound_for_cluster(self, annotation: Any) -> bytes | None:
        if (text := plain_json(self._field, self._given)) is None:
            return None
        if annotation is Decimal:
            return b'{"$numberDecimal":%b}' % text if self._meant.is_finite() else None
        if annotation is Exact.date or (annotation is Exact.datetime and self._meant.utcoffset() is not None):
            return b'{"$date":%b}' % text
        is_number = annotation in (int, float) and abs(self._meant) <= AMOUNT_MAX
        return text if is_number or self._loads_as_stored(annotation) else None

    def _loads_as_stored(self, annotation: Any) -> bool:
        return annotation in (int, str) and descriptor_at(self._model, names_of(self._path)).loads_as_stored


def amount_for_cluster(field: ModelField, amount: float | Decimal) -> bytes | None:
    """The operand of a strict sum, if the field is on a plain path and has no constraints. Otherwise None."""
    annotation = without_none(field.annotation)
    if annotation not in (int, float, Decimal) or not -AMOUNT_MAX <= amount <= AMOUNT_MAX:
        return None
    digits = float.__repr__(amount) if isinstance(amount, float) else str(amount)
    # A model writes a Decimal as text, and may round one that it finds as a number.
    return encode_json(digits) if annotation is Decimal else digits.encode()


def default_of(field: ModelField) -> Any:
    """What a new object has in a field, also from a factory. None if the field is required."""
    owner, name = field.owner, field.name
    if field.is_required or field.default is NO_DEFAULT:
        return None
    if name in getattr(owner, "__pydantic_fields__", ()):
        return owner.__pydantic_fields__[name].get_default(call_default_factory=True, validated_data={})
    fields = msgspec.structs.fields(owner) if issubclass(owner, msgspec.Struct) else dataclasses.fields(owner)
    factory = next(each.default_factory for each in fields if each.name == name)
    return factory() if callable(factory) else field.default


def without_none(annotation: Any) -> Any:
    """Removes None from an optional type. That is safe: a strict edit refuses null, and the client then patches."""
    kinds = [each for each in get_args(annotation) if each is not NoneType]
    return kinds[0] if get_origin(annotation) is Union and len(kinds) == 1 else annotation


def contains(elements: list[Any], value: Any) -> bool:
    return any(is_same(each, value) and isinstance(each, bool) == isinstance(value, bool) for each in elements)


@lru_cache(MODELS_CACHED_MAX)
def adapter_within(model: Any, annotation: Any) -> Any:
    """Validates with the configuration of a pydantic model."""
    from pydantic import TypeAdapter

    return TypeAdapter(annotation, config=getattr(model, "model_config", None))
