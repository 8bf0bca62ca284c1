"""Connects the parts of an object with the JSON that a model writes for them, and with the JSON that they came from."""

from collections.abc import Callable, Container, Iterator, Mapping
from contextlib import suppress
from functools import cached_property, partial
from types import GenericAlias
from typing import Any, TypeAlias, get_args

import msgspec
from typing_extensions import is_typeddict

from ringhold.core.language.values.paths import MISSING

from ..schema.exact_decimals import decimals_of, with_exact_decimals
from ..schema.models import (
    SCALARS,
    ModelField,
    alternatives,
    attrs_fields,
    computed_fields,
    decoded_by_hook,
    has_serializer,
    is_array,
    is_attrs,
    is_mapping,
    is_model,
    is_pydantic,
    is_root_model,
    model_fields,
    parsed,
    plain_class,
    unchecked_json,
)
from ..schema.objects import Path, key_text
from ..schema.plain_models import adapter_of_kind
from .array_matching import agrees, grouped, similar_positions, stored_positions
from .object_snapshots import ARRAYS, members_of
from .precision import is_respelling
from .trial_loads import LOADING_ERRORS, TrialLoads

FieldPath: TypeAlias = tuple[str, ...]
"""The stored names of the model fields that lead to a value, without positions and the keys of dictionaries."""

Elements: TypeAlias = Mapping[int, "WrittenPart"]
"""Some elements of a list, by their positions."""

ID_NAMES = ("id", "_id")


class WrittenPart:
    """A part of an object, and the `document` that the model writes for it. `value` is None if it is not known.

    `name` is its name or position in the parent's document, `field` the field that holds it directly, and `within` the
    nearest pydantic model around it. A part of the loaded object has the JSON that is `stored` for it, at `place` in
    that of its parent. A part of the new object has the loaded part that it continues as its `origin`.
    """

    stored: Any = MISSING
    place: Any = None
    is_stored_as_written = True
    """Whether a loaded part has nothing in the record that the model would not write again."""
    origin: "WrittenPart | None" = None
    inherits = False
    """Whether a new part, or one within it, has an origin that is not stored as written."""

    def __init__(
        self,
        *,
        document: Any,
        value: Any,
        parent: "WrittenPart | None" = None,
        name: Any = None,
        field: ModelField | None = None,
    ) -> None:
        self.document = document
        self.parent = parent
        self.name = name
        self.path: FieldPath = parent.path if parent else ()
        self.within: Any = parent and parent.within
        self.is_object = type(document) is dict
        self.is_container = self.is_object or type(document) is list
        self.whole_value = value
        """The value with the `RootModel` around it, if there is one."""
        while type(value) not in SCALARS and is_root_model(type(value)):
            self.within, field, value = type(value), model_fields(type(value))["root"], value.root
        self.value = value
        self.kind: Any = type(value)
        self.field = field
        self.has_fields = self.is_object and (is_model(self.kind) or is_attrs(self.kind))
        if self.is_container and is_pydantic(self.kind):
            self.within = self.kind

    @property
    def is_list(self) -> bool:
        """Whether it is an array of elements. Those of a struct or a named tuple are fields."""
        if type(self.document) is not list:
            return False
        return self.kind is list or not (isinstance(self.value, msgspec.Struct) or hasattr(self.kind, "_fields"))

    @property
    def is_element(self) -> bool:
        return self.parent is not None and self.parent.is_list

    @property
    def is_dictionary(self) -> bool:
        """Whether the model declares it as a dictionary with any keys, unlike a TypedDict."""
        if not isinstance(self.value, Mapping):
            return False
        return any(map(is_mapping, self.types)) and not any(map(is_typeddict, self.types))

    @property
    def is_model_object(self) -> bool:
        """Whether it is an object with a fixed set of fields, and so one that may have unknown fields."""
        if self.has_fields or not self.is_object:
            return self.is_container and not self.is_list
        return not self.is_dictionary and (any(map(is_typeddict, self.types)) or bool(self.unknown_places()))

    @cached_property
    def model_class(self) -> Any:
        """Its class without type arguments. The model converts a dictionary to the only class that its place allows."""
        kind = self.kind
        if kind is dict and not self.is_dictionary:
            declared = [each for each in self.types if is_model(each) or is_attrs(each)]
            kind = declared[0] if len(declared) == 1 else dict
        return (kind.__pydantic_generic_metadata__["origin"] or kind) if is_pydantic(kind) else kind

    @cached_property
    def identifier(self) -> bytes | None:
        """The JSON of its field `id` or `_id`. None if that is null, or if the model has only filled in a default."""
        if not self.is_object or self.is_dictionary:
            return None
        for name in self.document:
            field = self.fields.get(name)
            if (name in ID_NAMES or (field and field.name in ID_NAMES)) and self.document[name] is not None:
                is_default = not self.is_stored_as_written and self.parts[name].place is None
                return None if is_default else msgspec.json.encode(self.document[name])
        return None

    @property
    def location(self) -> Path:
        """The names and positions that lead to it in the whole document."""
        return (*self.parent.location, self.name) if self.parent else ()

    def continue_from(self, origin: "WrittenPart") -> None:
        self.origin = origin
        part = None if origin.is_stored_as_written else self
        while part and not part.inherits:
            part.inherits = True
            part = part.parent

    def containers(self) -> list["WrittenPart"]:
        """This part, and all objects and arrays within it. Each comes before those that it contains."""
        found = [self]
        for part in found:
            if part.has_containers:
                found += [each for each in part.parts.values() if each.is_container]
        return found

    @property
    def has_containers(self) -> bool:
        members = self.document.values() if self.is_object else self.document if self.is_container else ()
        return not {dict, list}.isdisjoint(map(type, members))

    @property
    def declared_fields(self) -> Mapping[str, ModelField]:
        if is_model(self.kind):
            return model_fields(self.kind, self.within)
        return attrs_fields(self.kind) if self.has_fields else {}

    @cached_property
    def fields(self) -> dict[str, ModelField]:
        """The model's fields, by the names that they have in the document."""
        return {each.stored_name: each for each in self.declared_fields.values() if each.stored_name in self.document}

    @cached_property
    def parts(self) -> dict[Any, "WrittenPart"]:
        """The members of an object by their names, or the elements of an array by their positions."""
        if isinstance(self.document, list):
            elements = self._elements()
            return {at: self._part(at, elements.get(at)) for at in range(len(self.document))}
        if not self.is_container:
            return {}
        if not self.has_fields:
            items = self._items()
            return {name: self._part(name, items.get(name)) for name in self.document}
        values, parts = members_of(self.value), {}
        for name in self.document:
            field = self.fields.get(name)
            parts[name] = self._part(name, values.get(field.name if field else name), field)
            parts[name].path += (name,)
        return parts

    def _part(self, name: Any, value: Any, field: ModelField | None = None) -> "WrittenPart":
        return WrittenPart(document=self.document[name], value=value, parent=self, name=name, field=field)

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
        if not self._has_serializer() or not self.has_containers:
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
    def types(self) -> list[Any]:
        """The types that this part may have, without its own validators. Empty if they are unknown."""
        annotations = [self.field.annotation] if self.field else self.parent.member_types if self.parent else []
        return [plain_class(kind) for each in annotations for kind in alternatives(each)]

    @cached_property
    def member_types(self) -> list[Any]:
        """The annotations that the elements or the values of this part may have. Empty if they are unknown."""
        found: list[Any] = []
        for kind in self.types:
            if is_typeddict(kind):
                found += [each.annotation for each in model_fields(kind).values()]
            elif is_mapping(kind):
                found += get_args(kind)[-1:] or [Any]
            elif is_array(kind) or kind is Any:
                found += [each for each in get_args(kind) or [Any] if each is not ...]
        return found

    def unknown_places(self) -> list[Any]:
        """The stored fields and elements directly in this loaded part that the model neither declares nor prunes."""
        if self.is_stored_as_written or not self.is_container or type(self.stored) is not type(self.document):
            return []
        known = {each.place for each in self.parts.values()}
        if not self.is_object:
            missing = (at for at in range(len(self.stored)) if at not in known)
            return [at for at in missing if not (self.is_list and self.loaded_alone(self.stored[at]))]
        declared = (*self.declared_fields.values(), *computed_fields(self.kind).values())
        known.update(name for each in declared for name in each.names)
        return [name for name in self.stored if name not in known and not self.is_pruned(name)]

    def is_pruned(self, key: str) -> bool:
        """Whether a stored item that this dictionary lacks is valid, so that a validator must have dropped it."""
        if self.is_dictionary:
            return key in self._missing_keys and not self._is_read_as_fallback(key)
        return isinstance(self.value, Mapping) and Any in self.types

    def keys_by_fallback(self) -> dict[str, list[str]]:
        """For each fallback key of this loaded dictionary, such as an enum's "other", the stored keys that load as it.

        They are in their stored order, and the dictionary has the value of the last one.
        """
        if self.has_fields or not (self.is_object and type(self.stored) is dict and self.is_dictionary):
            return {}
        fallbacks = {key: name for key, name in self._missing_keys.items() if self._is_read_as_fallback(key)}
        fallbacks |= {name: name for name in fallbacks.values()}
        groups = grouped({key: fallbacks[key] for key in self.stored if key in fallbacks})
        return {name: groups[name] for name in fallbacks.values()}

    def _is_read_as_fallback(self, key: str) -> bool:
        name = self._missing_keys[key]
        return name in self.document and not is_respelling(key, name)

    @cached_property
    def _missing_keys(self) -> dict[str, str]:
        """The valid stored keys that this dictionary lacks, each with what it loads as without the validators."""
        kinds = list(filter(is_mapping, self.types))
        present = {*self.document, *self.spellings.values()}
        missing = ({key: each} for key, each in self.stored.items() if key not in present)
        return {
            key: key_text(name)
            for item in missing
            for loaded in self._loaded_as(kinds, item)
            for key, name in zip(item, loaded, strict=False)
        }

    @cached_property
    def spellings(self) -> dict[str, str]:
        """The `stored_keys` of a loaded object."""
        return stored_keys(self.stored, self)

    def loaded_alone(self, element: Any) -> list[Any]:
        """What a stored element loads as without the validators of this list. Empty if it fails its own type."""
        return self._loaded_as(self.member_types, element)

    def _loaded_as(self, kinds: list[Any], member: Any) -> list[Any]:
        text = msgspec.json.encode([member])
        for kind in kinds:
            with suppress(*LOADING_ERRORS, NameError, RuntimeError):  # the type may need the model's namespace
                if self.within is None:
                    return list(msgspec.json.decode(text, type=GenericAlias(list, (kind,)), dec_hook=decoded_by_hook))
                adapter = adapter_of_kind(self.within, kind)
                exact = with_exact_decimals(text, decimals_of(adapter, by_name=True))
                if found := adapter.validate_json(exact, by_alias=True, by_name=True):
                    return list(found)
        return []


class SourceDocument:
    """A `document` that a model has loaded. Tells where in it the parts of the resulting object came from."""

    def __init__(self, document: Any, load: Callable[[bytes], Any]) -> None:
        self._document = document
        self._load = load
        self._read_fields: set[tuple[type, str]] = set()

    def places(self, source: Any, part: WrittenPart) -> dict[Any, Any]:
        """Maps the names or positions in a part to those in the `source` that it was loaded from."""
        if not part.is_container or type(source) is not type(part.document):
            return {}
        if isinstance(source, dict):
            spellings = part.spellings if source is part.stored else stored_keys(source, part)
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
        part.is_stored_as_written = stored == part.document
        if part.is_stored_as_written:
            return
        fallbacks = {name: keys[-1] for name, keys in part.keys_by_fallback().items()}
        for name, place in (self.places(stored, part) | fallbacks).items():
            part.parts[name].place = place
            self.trace(stored[place], part.parts[name])

    def carry_origins(self, meant: WrittenPart, loaded: WrittenPart) -> None:
        """Passes the origins in an object on to what the model has `loaded` from its JSON, which is this document."""
        loaded.origin, loaded.inherits = meant.origin, meant.inherits
        if meant.inherits:
            for name, place in self.places(meant.document, loaded).items():
                self.carry_origins(meant.parts[place], loaded.parts[name])

    def compared_fields(self, source: Any, part: WrittenPart) -> Iterator[tuple[WrittenPart, bool]]:
        """Yields each scalar field within a part, and whether it has the same value in `source`."""
        for name, place in self.places(source, part).items():
            member = part.parts[name]
            if member.is_container:
                yield from self.compared_fields(source[place], member)
            elif part.is_object:
                yield member, member.document == source[place]

    def is_read(self, part: WrittenPart, name: str) -> bool:
        """Whether the model reads a stored field that it does not declare, as a validator does with an earlier name."""
        if (part.kind, name) in self._read_fields:
            return True
        if self._trials.is_spent:
            return False
        source = self._source_of(part)
        complete = dict(source)
        del source[name]
        shortened = msgspec.json.encode(self._document)
        source.clear()
        source.update(complete)
        if self._trials.changes(shortened):
            self._read_fields.add((part.kind, name))
        return (part.kind, name) in self._read_fields

    def _source_of(self, part: WrittenPart) -> Any:
        return self._source_of(part.parent)[part.place] if part.parent else self._document

    def _is_skipped(self, array: list[Any], positions: Container[int]) -> bool:
        """Whether the document loads as the same object without some elements of one of its arrays."""
        if self._trials.is_spent:
            return True  # similarity decides
        elements = list(array)
        array[:] = [each for position, each in enumerate(elements) if position not in positions]
        shortened = msgspec.json.encode(self._document)
        array[:] = elements
        return not self._trials.changes(shortened)

    @cached_property
    def _trials(self) -> TrialLoads:
        return TrialLoads(text=msgspec.json.encode(self._document), read=self._load)


def stored_keys(stored: Mapping[str, Any], part: WrittenPart) -> dict[str, str]:
    """Maps the keys of a dictionary that the model spells differently, such as UUIDs, to their stored spellings."""
    new = [each for each in part.document if each not in stored]
    if not new or not isinstance(part.value, Mapping):
        return {}
    old = [each for each in stored if each not in part.document]
    return {new[target]: old[source] for target, source in similar_positions(old, new).items()}
