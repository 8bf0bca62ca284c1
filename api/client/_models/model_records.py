"""Writes an object over the record that it was loaded from, and keeps the fields, elements and digits that it lacks.

Three documents are compared: the stored one, what the model writes for the object that it has loaded, and what it
writes for the new one. What only the first has is unknown to the model. See docs/guide/schema-migrations.md.
"""

from collections.abc import Callable, Container, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeAlias

import msgspec

from ..._internal.documents.precision import in_type_of, is_read_as, is_respelling
from .array_matching import earlier_positions, similar_positions, stored_positions
from .model_objects import fields_of, is_same, members
from .models import ModelField, is_model, is_root_model, model_fields, parsed, unchecked_json

FieldPath: TypeAlias = tuple[str, ...]
"""The stored names of the model fields that lead to a value, without positions and the keys of dictionaries."""


@dataclass(frozen=True, slots=True)
class WrittenPart:
    """A part of an object, and the `document` that the model writes for it. `value` is None if it is not known."""

    document: Any
    value: Any
    path: FieldPath = ()

    def unwrapped(self) -> Any:
        value = self.value
        while is_root_model(type(value)):
            value = value.root
        return value

    def fields(self) -> dict[str, ModelField]:
        """The model's fields, by the names that they have in the document."""
        kind = type(self.unwrapped())
        fields = model_fields(kind).values() if is_model(kind) else ()
        return {each.stored_name: each for each in fields if each.stored_name in self.document}

    def parts(self) -> dict[Any, "WrittenPart"]:
        """The members of an object by their names, or the elements of an array by their positions."""
        value = self.unwrapped()
        if isinstance(self.document, list):
            elements = members(value) or {}
            return {at: WrittenPart(each, elements.get(at), self.path) for at, each in enumerate(self.document)}
        if is_model(type(value)):
            by_name = fields_of(value)
            values = {name: by_name[field.name] for name, field in self.fields().items()}
            return {
                name: WrittenPart(each, values.get(name), (*self.path, name)) for name, each in self.document.items()
            }
        values = {str(name): each for name, each in (members(value) or {}).items()}
        return {name: WrittenPart(each, values.get(name), self.path) for name, each in self.document.items()}


class LoadedRecord:
    """The `stored` text of a record with the object that it loads as. Raises what `load` and `dump` raise.

    Each write lets an `Overlay` merge the three documents. Whether a stored part can stay is found by trial: the result
    is loaded and written again (`_as_read`), and compared with what is meant.
    """

    def __init__(
        self, *, stored: bytes, load: Callable[[bytes], Any], dump: Callable[[Any], bytes] = unchecked_json
    ) -> None:
        self.value = load(stored)
        self._load = load
        self._dump = dump
        self._original = parsed(stored)
        self._stored = with_copied_objects(self._original)  # a patch removes fields from it, so it may not load
        self._before = parsed(dump(self.value))  # what the model writes for the loaded object
        self._positions_by_array: dict[int, dict[int, int]] = {}

    def forget(self, steps: Sequence[ModelField]) -> None:
        """Drops the stored field at the end of the steps, with any unknown fields in it, as it will be replaced."""
        remove_field(self._stored, steps)

    def store_excluded(self, steps: Sequence[ModelField], text: bytes) -> None:
        """Sets a field that the model reads, but does not write."""
        set_field(self._stored, steps, parsed(text))

    def rewritten(self, value: Any) -> bytes:
        """The JSON of `value` as the model writes it, with the unknown fields and the digits of the record."""
        return self._text(value, Overlay(find_stored=self._stored_positions))

    def migrated(self) -> bytes:
        """Like `rewritten` for the record's own object, but numbers also get the model's JSON types."""
        return self._text(self.value, Overlay(find_stored=self._stored_positions, restore=in_type_of))

    def updated(self, value: Any, index_entries: Callable[[bytes], object] = lambda text: None) -> bytes:
        """Like `rewritten`, but a value that has not changed stays as it is stored.

        The model may read it with a loss, as a float does with digits, or an enum with a member of a newer version.
        A field gets the model's form only if the record would otherwise be misread, or have other `index_entries`.
        No index is a reason to overwrite a value with its fallback.
        """
        overlay = Overlay(find_stored=self._stored_positions, spares=lambda path: True)  # first try: keep all
        spared = self._text(value, overlay)
        if not overlay.spared or spared == (result := self.rewritten(value)):
            return spared
        meant = self._as_read(result)

        def is_read_as_meant(text: bytes) -> bool:
            """Whether the JSON loads as intended. A validator may misread a mix of old and new fields."""
            return meant is None or self._as_read(text) == meant or self._as_read(meant) != meant

        # The baseline is the model's own form, with the stored values that it read as fallbacks if those load alike.
        respelled = self._text(value, Overlay(find_stored=self._stored_positions, keeps_replaced=True))
        if keeps_replaced := respelled == result or is_read_as_meant(respelled):
            result = respelled
        entries = index_entries(result)

        def is_faithful(text: bytes) -> bool:
            """Whether the JSON also has the intended index entries, on which queries and unique indexes rely."""
            return index_entries(text) == entries and is_read_as_meant(text)

        if is_faithful(spared):
            return spared
        harmless: set[FieldPath] = set()  # grows by each field that can keep its stored form
        for path in sorted(overlay.spared):
            spares = {*harmless, path}.__contains__
            trial = Overlay(find_stored=self._stored_positions, spares=spares, keeps_replaced=keeps_replaced)
            if is_faithful(text := self._text(value, trial)):
                harmless.add(path)
                result = text
        return result

    def _text(self, value: Any, overlay: "Overlay") -> bytes:
        own = self._dump(value)
        document = overlay.merged(self._stored, WrittenPart(self._before, self.value), WrittenPart(parsed(own), value))
        if (overlay.unknown or overlay.skipped) and (expected := self._as_read(own)) is not None:
            self._drop_what_is_read(document, overlay, expected)
        return msgspec.json.encode(document)

    def _drop_what_is_read(self, document: Any, overlay: "Overlay", expected: bytes) -> None:
        """Removes the unknown fields and skipped elements that would change the new object.

        A validator may take a field from an earlier name, and a set would read the duplicate of a removed element.
        """
        if self._as_read(msgspec.json.encode(document)) == expected:
            return
        fields = [(parent, name, parent.pop(name)) for parent, name in overlay.unknown]
        arrays = {id(array): array for array, _ in overlay.skipped}
        complete = {key: list(array) for key, array in arrays.items()}
        elements = [(id(array), position) for array, position in overlay.skipped]

        def leave_out(places: Container[tuple[int, int]]) -> None:
            for key, array in arrays.items():
                array[:] = [each for position, each in enumerate(complete[key]) if (key, position) not in places]

        absent = set(elements)
        leave_out(absent)
        without = self._as_read(msgspec.json.encode(document))
        for parent, name, member in fields:
            parent[name] = member
            if self._as_read(msgspec.json.encode(document)) != without:
                del parent[name]
        groups = [elements] if elements else []
        while groups:  # by halves, because each trial loads the whole record
            group = groups.pop()
            leave_out(absent.difference(group))
            if self._as_read(msgspec.json.encode(document)) == without:
                absent.difference_update(group)
            elif half := len(group) // 2:
                groups += [group[half:], group[:half]]
        leave_out(absent)

    def _stored_positions(self, array: list[Any], loaded: list[Any]) -> dict[int, int]:
        if id(array) not in self._positions_by_array:
            self._positions_by_array[id(array)] = stored_positions(array, loaded, partial(self._is_skipped, array))
        return self._positions_by_array[id(array)]

    def _is_skipped(self, array: list[Any], positions: Container[int]) -> bool:
        """Whether the record loads as the same object without some elements of one of its arrays."""
        elements = list(array)
        array[:] = [each for position, each in enumerate(elements) if position not in positions]
        shortened = msgspec.json.encode(self._original)
        array[:] = elements
        try:
            return is_same(self._load(shortened), self.value)
        except (ValueError, LookupError, TypeError, AttributeError, ArithmeticError):
            return False  # a validator needs these elements

    def _as_read(self, text: bytes) -> bytes | None:
        try:
            return self._dump(self._load(text))
        except ValueError:
            return None


class Overlay:
    """Merges the three documents of a write, and notes what it takes over from the stored one.

    In the fields that it `spares`, an unchanged value stays as it is stored. Elsewhere, only rounded numbers and times
    are restored, and with `keeps_replaced` also the values for which the model has read a fallback.
    """

    def __init__(
        self,
        *,
        find_stored: Callable[[list[Any], list[Any]], dict[int, int]],
        restore: Callable[[Any, Any], Any] = lambda stored, written: stored,
        spares: Callable[[FieldPath], bool] = lambda path: False,
        keeps_replaced: bool = False,
    ) -> None:
        self._find_stored = find_stored
        self._restore = restore
        self._spares = spares
        self._keeps_replaced = keeps_replaced
        self.unknown: list[tuple[dict[str, Any], str]] = []
        """The unknown fields, each with the merged object that it is in."""
        self.skipped: list[tuple[list[Any], int]] = []
        """The positions of the elements that the model does not load, each with the merged array that it is in."""
        self.spared: set[FieldPath] = set()
        """The fields whose stored form was kept."""

    def merged(self, stored: Any, old: WrittenPart, new: WrittenPart) -> Any:
        if stored == old.document or is_of_another_model(old.unwrapped(), new.unwrapped()):
            return new.document
        kinds = {type(stored), type(old.document), type(new.document)}
        if kinds == {dict}:
            return self._object(stored, old, new)
        has_parts = kinds == {list} and any(isinstance(each, dict | list) for each in stored)
        is_unchanged = old.document == new.document
        if not has_parts and is_unchanged and is_same(old.value, new.value) and self._spare(new):
            return stored
        if kinds == {list}:
            return self._array(stored, old, new)
        may_be_fallback = self._keeps_replaced and is_unchanged and isinstance(stored, str | msgspec.Raw)
        if may_be_fallback and is_same(old.value, new.value) and not is_respelling(stored, old.document):
            return stored
        is_rounded = is_unchanged and is_read_as(stored, old.document)
        return self._restore(stored, new.document) if is_rounded else new.document

    def _spare(self, part: WrittenPart) -> bool:
        """Returns whether a part keeps its stored form, and notes its field if so."""
        if is_spared := self._spares(part.path):
            self.spared.add(part.path)
        return is_spared

    def _object(self, stored: dict[str, Any], old: WrittenPart, new: WrittenPart) -> dict[str, Any]:
        before, fields = old.parts(), new.fields()
        spellings = stored_keys(stored, before) if isinstance(old.unwrapped(), Mapping) else {}
        result = {}
        for name, part in new.parts().items():
            names = fields[name].names if name in fields else (spellings.get(name, name),)
            sources = [each for each in names if each in stored]
            has_past = sources and name in before
            key = spellings[name] if name in spellings and self._spare(new) else name
            result[key] = self.merged(stored[sources[0]], before[name], part) if has_past else part.document
        # An earlier name of a field goes, or an application that reads only that would see an outdated value.
        known = {*before, *result, *spellings.values(), *(name for each in fields.values() for name in each.names)}
        for name, member in stored.items():
            if name not in known:
                result[name] = member
                self.unknown.append((result, name))
        return result

    def _array(self, stored: list[Any], old: WrittenPart, new: WrittenPart) -> list[Any]:
        before, after = old.parts(), new.parts()
        loaded_from = self._find_stored(stored, old.document)
        origins = earlier_positions(old.document, new.document)
        sources = {position: loaded_from[origin] for position, origin in origins.items() if origin in loaded_from}
        order = list(after)
        has_no_new_order = old.document == new.document or isinstance(new.unwrapped(), set | frozenset)
        if has_no_new_order and self._spare(new):
            order.sort(key=lambda position: sources.get(position, len(stored)))
        skipped = skipped_after(len(stored), set(loaded_from.values()), set(sources.values()))
        result: list[Any] = []
        self._add_skipped(result, [stored[each] for each in skipped.get(None, ())])
        for position in order:
            if (source := sources.get(position)) is None:
                result.append(after[position].document)
            else:
                result.append(self.merged(stored[source], before[origins[position]], after[position]))
                self._add_skipped(result, [stored[each] for each in skipped.get(source, ())])
        return result

    def _add_skipped(self, array: list[Any], elements: list[Any]) -> None:
        for each in elements:
            self.skipped.append((array, len(array)))
            array.append(each)


def is_of_another_model(old: object, new: object) -> bool:
    """Whether two objects are of different models. The unknown fields of one union member don't belong to another."""
    return is_model(type(old)) and is_model(type(new)) and not isinstance(new, type(old))


def skipped_after(length: int, loaded: Container[int], remaining: Container[int]) -> dict[int | None, list[int]]:
    """Groups the positions of a stored array that were not `loaded` by the `remaining` one before them.

    >>> skipped_after(5, loaded={1, 3}, remaining={1})
    {None: [0], 1: [2, 4]}
    """
    groups: dict[int | None, list[int]] = {}
    previous = None
    for position in range(length):
        if position in remaining:
            previous = position
        elif position not in loaded:
            groups.setdefault(previous, []).append(position)
    return groups


def stored_keys(stored: Mapping[str, Any], loaded: Mapping[str, Any]) -> dict[str, str]:
    """Maps the keys of a dictionary that the model spells differently, such as UUIDs, to their stored spellings."""
    old = [each for each in stored if each not in loaded]
    new = [each for each in loaded if each not in stored]
    return {new[target]: old[source] for target, source in similar_positions(old, new).items()} if new else {}


def with_copied_objects(document: Any) -> Any:
    """Returns a copy that shares its arrays with the document."""
    if not isinstance(document, dict):
        return document
    return {name: with_copied_objects(each) for name, each in document.items()}


def parent_in(document: Any, steps: Sequence[ModelField]) -> dict[str, Any] | None:
    """The object of a document that the last step is a field of, if there is one."""
    for step in steps[:-1]:
        if isinstance(document, dict):
            document = next((document[name] for name in step.names if name in document), None)
    return document if isinstance(document, dict) else None


def remove_field(document: Any, steps: Sequence[ModelField]) -> None:
    named = [each for each in steps if each.stored_name]
    if not named and isinstance(document, dict | list):
        document.clear()
    elif (parent := parent_in(document, named)) is not None:
        for name in named[-1].names:
            parent.pop(name, None)


def set_field(document: Any, steps: Sequence[ModelField], member: Any) -> None:
    """Sets a field in a document. Does nothing if the document lacks the field's parent object."""
    named = [each for each in steps if each.stored_name]
    if named and (parent := parent_in(document, named)) is not None:
        remove_field(document, named)
        parent[named[-1].stored_name] = member
