"""The computed fields of pydantic models that are stored because an index needs them. See docs/guide/models.md.

They are derived data: the model never reads them, and each write of a record recomputes them. Other computed fields are
not stored, so they may read a clock, and cost a write nothing. Functions raise ModelMismatch.
"""

import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from types import NoneType
from typing import Any, get_origin

import msgspec

from ringhold.api.errors import InvalidRequest
from ringhold.core.language.values.paths import names_of, path_text, position_of

from ..._core.model_mismatch import ModelMismatch
from .models import (
    MODELS_CACHED_MAX,
    ModelField,
    alternatives,
    annotation_parts,
    element_types,
    has_serializer,
    is_array,
    is_root_model,
    is_unset,
    model_fields,
    parsed,
    path_choices,
)
from .objects import SEQUENCES, key_text, members


@dataclass(frozen=True, slots=True)
class StoredComputed:
    """A computed `field` below its `parents`, and the first `index` that needs it."""

    parents: tuple[ModelField, ...]
    field: ModelField
    index: str

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(each.name for each in (*self.parents, self.field))

    @property
    def path(self) -> str:
        return path_text(self.names)

    def may_depend_on(self, steps: Sequence[ModelField]) -> bool:
        """Whether the field may depend on a path. Its code can read everything in the object that owns it."""
        return all(parent.name == step.name for parent, step in zip(self.parents, steps, strict=False))

    def hidden_in(self, text: bytes) -> bytes:
        """Returns a record's JSON without this field, which the model would refuse or keep as an extra when it loads.

        If the model ignores extras, the JSON stays as it is. Raises ValueError, RecursionError.
        """
        if self.field.owner.model_config.get("extra") in (None, "ignore"):
            return text
        document = parsed(text)
        for each in self._objects_in(document):
            each.pop(self.field.stored_name, None)
        return msgspec.json.encode(document)

    def stored_in(self, document: Any) -> list[Any]:
        """The field's values in a document. Arrays are sorted, because the order of a set differs between processes."""
        found = [each.get(self.field.stored_name, ...) for each in self._objects_in(document)]
        return [sorted(map(msgspec.json.encode, each)) if isinstance(each, list) else each for each in found]

    def _objects_in(self, document: Any) -> Iterator[dict[str, Any]]:
        return _objects_at(document, [each for each in self.parents if each.stored_name])

    def add_to(self, document: Any, value: Any) -> None:
        """Computes the field from `value`, the loaded document, and stores it. Raises ValueError or its own errors."""
        for place, owner in _owners_at(document, value, self.parents):
            text = self.field.owner.__pydantic_serializer__.to_json(
                owner, include={self.field.name}, by_alias=True, warnings=False
            )
            place[self.field.stored_name] = written = parsed(text)[self.field.stored_name]
            if written is None and not self._may_be_null(owner):
                raise ValueError("it would be stored as null, which is not of its type, so an index would miss it")

    def _may_be_null(self, owner: Any) -> bool:
        is_optional = any(each is NoneType or each is Any for each in alternatives(self.field.annotation))
        return is_optional and getattr(owner, self.field.name) is None

    def shown_in(self, document: Any, value: Any) -> list[Any]:
        """The field's values as `value`, the loaded document, computes them. `stored_in` gives the stored ones."""
        return [getattr(owner, self.field.name) for _, owner in _owners_at(document, value, self.parents)]


@lru_cache(MODELS_CACHED_MAX)
def stored_computed(model: type) -> tuple[StoredComputed, ...]:
    return declared_computed(model)


def declared_computed(model: type) -> tuple[StoredComputed, ...]:
    """Finds the computed fields in the fields and filters of `__indexes__`. The collection reports other mistakes."""
    found: dict[tuple[str, ...], StoredComputed] = {}
    declared = getattr(model, "__indexes__", ())
    for index in declared if isinstance(declared, tuple | list) else ():
        for names in _paths_of(index):
            if choices := _path_to_computed(model, names):
                # The last choice stands for each name. A path through a union is refused below.
                *parents, field = (each[-1] for each in choices)
                computed = StoredComputed(tuple(parents), field, index.name)
                if problem := _why_not_storable(choices):
                    message = f"index {index.name!r}: the computed field {model.__name__}.{computed.path} {problem}"
                    raise ModelMismatch(f"{message}, so it can't be indexed", computed.path)
                found.setdefault(computed.names, computed)
    return tuple(found.values())


@lru_cache(MODELS_CACHED_MAX)
def indexes_with_computed(model: type) -> frozenset[str]:
    """The names of the indexes that have a computed field in their fields or their filter."""
    declared = getattr(model, "__indexes__", ())
    return frozenset(it.name for it in declared if any(_path_to_computed(model, names) for names in _paths_of(it)))


def _paths_of(index: Any) -> list[tuple[str, ...]]:
    paths = []
    with suppress(AttributeError, ValueError, RecursionError, InvalidRequest):
        paths += [
            tuple(names_of(each.removesuffix(":caseless").removesuffix(":words"))) for each in index._unsigned_fields
        ]
        paths += _paths_in(json.loads(index.filter) if isinstance(index.filter, str) else index.filter, ())
    return paths


def _paths_in(condition: Any, base: tuple[str, ...]) -> Iterator[tuple[str, ...]]:
    if isinstance(condition, list | tuple):
        for each in condition:
            yield from _paths_in(each, base)
    elif isinstance(condition, Mapping):
        for name, inner in condition.items():
            path = base if name.startswith("$") else (*base, *names_of(name))
            yield path
            yield from _paths_in(inner, path)


def _path_to_computed(model: type, names: Sequence[str]) -> list[list[ModelField]]:
    """The path up to its first computed field, which is stored whole. Empty if there is none.

    It has a list of *choices* for each name: the field of that name, or several if members of a union share the name.
    """
    named: list[str] = []
    last: list[ModelField] = []
    for name in names:
        is_in_array = any(is_array(kind) for each in last for kind in alternatives(each.annotation))
        if is_in_array and position_of(name) is not None:
            continue
        named.append(name)
        try:
            choices = path_choices(model, path_text(tuple(named)), named)
        except ModelMismatch:
            break
        last = choices[-1]
        if any(each.is_computed for each in last):
            return choices
    return []


def _why_not_storable(choices: Sequence[Sequence[ModelField]]) -> str | None:
    *parents, field = steps = [each[-1] for each in choices]
    if any(each.is_excluded or has_serializer(each) for each in steps):
        return "is excluded or has a serializer, or lies in such a field"
    if any(len(element_types(each.annotation)) > 1 for each in parents):
        return "lies in a union"
    if any(get_origin(part) in (set, frozenset) for each in parents for part in annotation_parts(each.annotation)):
        return "lies in a set"
    if any(field.stored_name in each.names for each in model_fields(field.owner).values()):
        return "has the name of another field"
    return None


def _objects_at(document: Any, steps: Sequence[ModelField]) -> Iterator[dict[str, Any]]:
    if isinstance(document, list):
        for each in document:
            yield from _objects_at(each, steps)
    elif isinstance(document, dict) and not steps:
        yield document
    elif isinstance(document, dict):
        for name in steps[0].names:
            yield from _objects_at(document.get(name), steps[1:])


def _owners_at(document: Any, value: Any, steps: Sequence[ModelField]) -> Iterator[tuple[dict[str, Any], Any]]:
    """Yields each object at the end of the steps as a pair of its JSON and its loaded form. Raises ValueError."""
    if value is None or is_unset(value):
        return
    if is_root_model(type(value)):
        yield from _owners_at(document, value.root, steps[1:])
    elif isinstance(value, SEQUENCES) and isinstance(document, list):
        for part, element in zip(document, value, strict=True):
            yield from _owners_at(part, element, steps)
    elif not isinstance(document, dict):
        raise ValueError("its object is not stored as a JSON object")
    elif not steps:
        yield document, value
    else:
        member = next((it for name, it in (members(value) or {}).items() if key_text(name) == steps[0].name), None)
        yield from _owners_at(document.get(steps[0].stored_name), member, steps[1:])
