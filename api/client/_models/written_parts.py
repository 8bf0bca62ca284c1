"""Connects the parts of an object with the JSON that a model writes for them, and with the JSON that they came from."""

from collections.abc import Callable, Container, Mapping
from contextlib import suppress
from functools import cached_property, partial
from types import GenericAlias
from typing import Any, TypeAlias, get_args

import msgspec
from typing_extensions import is_typeddict

from ..._internal.values.paths import MISSING
from .array_matching import agrees, similar_positions, stored_positions
from .model_objects import Path, differences, fields_of, key_text
from .models import (
    ModelField,
    alternatives,
    decoded_by_hook,
    has_serializer,
    is_array,
    is_mapping,
    is_model,
    is_pydantic,
    is_root_model,
    model_fields,
    parsed,
    unchecked_json,
)
from .object_snapshots import ARRAYS
from .plain_models import adapter_of_kind

FieldPath: TypeAlias = tuple[str, ...]
"""The stored names of the model fields that lead to a value, without positions and the keys of dictionaries."""

LOADING_ERRORS = (ValueError, LookupError, TypeError, AttributeError, ArithmeticError)
"""What a validator may raise when it is tried on other input than the record."""


class WrittenPart:
    """A part of an object, and the `document` that the model writes for it. `value` is None if it is not known.

    `field` is the field that holds it directly, and `within` the nearest pydantic model around it. A part of the loaded
    object has the JSON that is `stored` for it, at `place` in that of its parent. A part of the new object has the
    loaded part that it continues as its `origin`.
    """

    stored: Any = MISSING
    place: Any = None
    origin: "WrittenPart | None" = None
    is_replaced = False
    """Whether the application has emptied or replaced this array."""

    def __init__(
        self, *, document: Any, value: Any, parent: "WrittenPart | None" = None, field: ModelField | None = None
    ) -> None:
        self.document = document
        self.parent = parent
        self.path: FieldPath = parent.path if parent else ()
        self.within: Any = parent and parent.within
        self.is_container = isinstance(document, dict | list)
        while hasattr(value, "__pydantic_root_model__") and is_root_model(type(value)):
            self.within, field, value = type(value), model_fields(type(value))["root"], value.root
        self.value = value
        self.field = field
        if self.is_container and is_pydantic(type(value)):
            self.within = type(value)

    @property
    def is_stored_as_written(self) -> bool:
        """Whether a loaded part has nothing in the record that the model would not write again."""
        return self.stored is MISSING or bool(self.stored == self.document)

    @property
    def is_list(self) -> bool:
        """Whether it is an array of elements. Those of a struct or a named tuple are fields."""
        has_fields = isinstance(self.value, msgspec.Struct) or hasattr(type(self.value), "_fields")
        return isinstance(self.document, list) and not has_fields

    @cached_property
    def fields(self) -> dict[str, ModelField]:
        """The model's fields, by the names that they have in the document."""
        kind = type(self.value)
        fields = model_fields(kind, self.within).values() if is_model(kind) else ()
        return {each.stored_name: each for each in fields if each.stored_name in self.document}

    @cached_property
    def parts(self) -> dict[Any, "WrittenPart"]:
        """The members of an object by their names, or the elements of an array by their positions."""
        if isinstance(self.document, list):
            elements = self._elements()
            return {at: self._part(each, elements.get(at)) for at, each in enumerate(self.document)}
        if not self.is_container:
            return {}
        if not is_model(type(self.value)):
            items = self._items()
            return {name: self._part(each, items.get(name)) for name, each in self.document.items()}
        values, parts = fields_of(self.value), {}
        for name, each in self.document.items():
            field = self.fields.get(name)
            parts[name] = self._part(each, values[field.name] if field else None, field)
            parts[name].path += (name,)
        return parts

    def _part(self, document: Any, value: Any, field: ModelField | None = None) -> "WrittenPart":
        return WrittenPart(document=document, value=value, parent=self, field=field)

    def _items(self) -> dict[str, Any]:
        if not isinstance(self.value, Mapping):
            return {}
        items = {key_text(name): each for name, each in self.value.items()}
        if items.keys() != self.document.keys() and len(items) == len(self.document):  # keys have another spelling
            return dict(zip(self.document, items.values(), strict=True))
        return items

    def _elements(self) -> dict[int, Any]:
        if isinstance(self.value, msgspec.Struct):
            has_tag = self.value.__struct_config__.tag is not None
            return dict(enumerate(msgspec.structs.astuple(self.value), has_tag))
        elements = list(self.value) if isinstance(self.value, ARRAYS) else []
        if not self._has_serializer() or {dict, list}.isdisjoint(map(type, self.document)):
            return dict(enumerate(elements))
        with suppress(*LOADING_ERRORS):  # a serializer may sort or filter the elements
            alone = [parsed(unchecked_json(each)) for each in elements]
            positions = stored_positions(alone, self.document, is_skipped=lambda unpaired: True)
            return {at: elements[source] for at, source in positions.items()}
        return {}

    def _has_serializer(self) -> bool:
        if self.field is not None:
            return has_serializer(self.field)
        return self.parent is not None and self.parent._has_serializer()

    @cached_property
    def member_types(self) -> list[Any]:
        """The annotations that the elements or the values of this part may have. Empty if they are unknown."""
        annotations = [self.field.annotation] if self.field else self.parent.member_types if self.parent else []
        found: list[Any] = []
        for kind in (kind for each in annotations for kind in alternatives(each)):
            if is_typeddict(kind):
                found += [each.annotation for each in model_fields(kind).values()]
            elif is_mapping(kind):
                found += get_args(kind)[-1:] or [Any]
            elif is_array(kind) or kind is Any:
                found += [each for each in get_args(kind) or [Any] if each is not ...]
        return found

    def loaded_alone(self, element: Any) -> list[Any]:
        """What a stored element loads as without the validators of this list. Empty if it fails its own type."""
        text = msgspec.json.encode([element])
        for kind in self.member_types:
            with suppress(*LOADING_ERRORS, NameError, RuntimeError):  # the type may need the model's namespace
                if self.within is None:
                    return list(msgspec.json.decode(text, type=GenericAlias(list, (kind,)), dec_hook=decoded_by_hook))
                if found := adapter_of_kind(self.within, kind).validate_json(text, by_alias=True, by_name=True):
                    return list(found)
        return []


class SourceDocument:
    """A `document` that a model has loaded. Tells where in it the parts of the resulting object came from."""

    def __init__(self, document: Any, load: Callable[[bytes], Any]) -> None:
        self._document = document
        self._load = load

    def places(self, source: Any, part: WrittenPart) -> dict[Any, Any]:
        """Maps the names or positions in a part to those in the `source` that it was loaded from."""
        if not part.is_container or type(source) is not type(part.document):
            return {}
        if isinstance(source, dict):
            spellings = stored_keys(source, part)
            places = {}
            for name in part.document:
                names = part.fields[name].names if name in part.fields else (spellings.get(name, name),)
                if found := [each for each in names if each in source]:
                    places[name] = found[0]
            return places
        if not part.is_list:
            return {at: at for at in range(min(len(source), len(part.document)))}
        if len(source) > len(part.document):  # usually the elements that fail their type are all that is missing
            valid = {at: each for at, each in enumerate(source) if part.loaded_alone(each)}
            if len(valid) == len(part.document) and all(map(agrees, valid.values(), part.document)):
                return dict(enumerate(valid))
        return stored_positions(source, part.document, partial(self._is_skipped, source))

    def trace(self, stored: Any, part: WrittenPart) -> None:
        """Notes in a part the JSON that it was loaded from, and in those below it unless that is as written."""
        part.stored = stored
        if part.is_stored_as_written:
            return
        for name, place in self.places(stored, part).items():
            part.parts[name].place = place
            self.trace(stored[place], part.parts[name])

    def carry_origins(self, meant: WrittenPart, loaded: WrittenPart) -> None:
        """Passes the origins in an object on to what the model has `loaded` from its JSON, which is this document."""
        loaded.origin, loaded.is_replaced = meant.origin, meant.is_replaced
        if meant.origin is not None and not meant.origin.is_stored_as_written:
            for name, place in self.places(meant.document, loaded).items():
                self.carry_origins(meant.parts[place], loaded.parts[name])

    def _is_skipped(self, array: list[Any], positions: Container[int]) -> bool:
        """Whether the document loads as the same object without some elements of one of its arrays."""
        elements = list(array)
        array[:] = [each for position, each in enumerate(elements) if position not in positions]
        shortened = msgspec.json.encode(self._document)
        array[:] = elements
        try:
            value, generated = self._loaded
            return all(each.path in generated for each in differences(self._load(shortened), value))
        except LOADING_ERRORS:
            return False  # a validator needs these elements

    @cached_property
    def _loaded(self) -> tuple[Any, set[Path]]:
        """The object, and the places at which each load gives it another value."""
        text = msgspec.json.encode(self._document)
        value = self._load(text)
        return value, {each.path for each in differences(self._load(text), value)}


def stored_keys(stored: Mapping[str, Any], part: WrittenPart) -> dict[str, str]:
    """Maps the keys of a dictionary that the model spells differently, such as UUIDs, to their stored spellings."""
    new = [each for each in part.document if each not in stored]
    if not new or not isinstance(part.value, Mapping):
        return {}
    old = [each for each in stored if each not in part.document]
    return {new[target]: old[source] for target, source in similar_positions(old, new).items()}
