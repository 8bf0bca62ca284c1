"""Writes an object over the record that it was loaded from, and keeps the fields and digits that its model lacks.

Three documents are compared: the stored one, what the model writes for the object that it has loaded, and what it
writes for the new one. What only the first has is unknown to the model. See docs/guide/models.md.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

import msgspec

from ..._internal.documents.precision import in_type_of, is_read_as, restored
from .model_objects import fields_of, is_same, members
from .models import ModelField, is_model, is_root_model, model_fields, parsed, unchecked_json


@dataclass(frozen=True, slots=True)
class Written:
    """A part of an object, and the `document` that the model writes for it. `value` is None if it is not known."""

    document: Any
    value: Any

    def unwrapped(self) -> Any:
        value = self.value
        while is_root_model(type(value)):
            value = value.root
        return value

    def fields(self) -> dict[str, ModelField]:
        """By the names that they have in the document."""
        kind = type(self.unwrapped())
        fields = model_fields(kind).values() if is_model(kind) else ()
        return {each.stored_name: each for each in fields if each.stored_name in self.document}

    def parts(self) -> dict[Any, "Written"]:
        """The members of an object by their names, or the elements of an array by their positions."""
        value = self.unwrapped()
        if isinstance(self.document, list):
            elements = members(value) or {}
            return {position: Written(each, elements.get(position)) for position, each in enumerate(self.document)}
        if is_model(type(value)):
            by_name = fields_of(value)
            values = {name: by_name[field.name] for name, field in self.fields().items()}
        else:
            values = {str(name): each for name, each in (members(value) or {}).items()}
        return {name: Written(each, values.get(name)) for name, each in self.document.items()}


class LoadedRecord:
    """The `stored` text of a record with the object that it loads as. Raises what `load` and `dump` raise."""

    def __init__(
        self, *, stored: bytes, load: Callable[[bytes], Any], dump: Callable[[Any], bytes] = unchecked_json
    ) -> None:
        self.value = load(stored)
        self._load = load
        self._dump = dump
        self._stored = parsed(stored)
        self._before = parsed(dump(self.value))

    def forget(self, steps: Sequence[ModelField]) -> None:
        """The field at the end of the steps will be replaced as a whole, with any unknown fields in it."""
        remove_field(self._stored, steps)

    def store_excluded(self, steps: Sequence[ModelField], text: bytes) -> None:
        """Sets a field that the model reads, but does not write."""
        set_field(self._stored, steps, parsed(text))

    def rewritten(self, value: Any) -> bytes:
        """The JSON of `value` as the model writes it, with the unknown fields and the digits of the record."""
        return self._text(value, Overlay())

    def migrated(self) -> bytes:
        """Like `rewritten` for the record's own object, but numbers also get the model's JSON types."""
        return self._text(self.value, Overlay(in_type_of))

    def updated(self, value: Any, index_entries: Callable[[bytes], object] | None = None) -> bytes:
        """Like `rewritten`, but a field that has not changed stays as it is stored.

        The model may read it with a loss, as a float does with digits, or an enum with a member of a newer version.
        """
        spared = self._text(value, SparingOverlay())
        if self._stored == self._before or spared == (rewritten := self.rewritten(value)):
            return spared
        if index_entries is not None and index_entries(spared) != index_entries(rewritten):
            return rewritten  # queries and unique indexes must see the value that the application has written
        # A validator that upgrades old records may misread a mix of old and new fields.
        meant = self._as_read(rewritten)
        is_misread = meant is not None and self._as_read(spared) != meant and self._as_read(meant) == meant
        return rewritten if is_misread else spared

    def _text(self, value: Any, overlay: "Overlay") -> bytes:
        own = self._dump(value)
        document = overlay.merged(self._stored, Written(self._before, self.value), Written(parsed(own), value))
        if overlay.unknown and (expected := self._as_read(own)) is not None:
            self._drop_what_is_read(document, overlay.unknown, expected)
        return msgspec.json.encode(document)

    def _drop_what_is_read(self, document: Any, unknown: list[tuple[dict[str, Any], str]], expected: bytes) -> None:
        """A validator may take a field from an earlier name, which would then win over the new value."""
        if self._as_read(msgspec.json.encode(document)) == expected:
            return
        removed = [(parent, name, parent.pop(name)) for parent, name in unknown]
        without = self._as_read(msgspec.json.encode(document))
        for parent, name, member in removed:
            parent[name] = member
            if self._as_read(msgspec.json.encode(document)) != without:
                del parent[name]

    def _as_read(self, text: bytes) -> bytes | None:
        try:
            return self._dump(self._load(text))
        except ValueError:
            return None


class Overlay:
    """Merges documents. `unknown` has the fields that it has taken over, each with the object that it is in."""

    def __init__(self, restore: Callable[[Any, Any], Any] = lambda stored, written: stored) -> None:
        self._restore = restore
        self.unknown: list[tuple[dict[str, Any], str]] = []

    def merged(self, stored: Any, old: Written, new: Written) -> Any:
        if stored == old.document or is_of_another_model(old.unwrapped(), new.unwrapped()):
            return new.document
        kinds = {type(stored), type(old.document), type(new.document)}
        if kinds == {dict}:
            return self._object(stored, old, new)
        if kinds == {list} and any(isinstance(each, dict | list) for each in stored):
            return self._array(stored, old, new)
        return self._scalar(stored, old, new)

    def _scalar(self, stored: Any, old: Written, new: Written) -> Any:
        if type(stored) is type(old.document) is type(new.document) is list:
            return restored(stored, old.document, new.document, self._restore)
        is_kept = old.document == new.document and is_read_as(stored, old.document)
        return self._restore(stored, new.document) if is_kept else new.document

    def _object(self, stored: dict[str, Any], old: Written, new: Written) -> dict[str, Any]:
        before, fields = old.parts(), new.fields()
        result = {}
        for name, part in new.parts().items():
            sources = [each for each in (name, *(fields[name].names if name in fields else ())) if each in stored]
            has_past = sources and name in before
            result[name] = self.merged(stored[sources[0]], before[name], part) if has_past else part.document
        # An earlier name of a field goes, or a program that reads only that would see an outdated value.
        known = {*before, *result, *(name for each in fields.values() for name in each.names)}
        for name, member in stored.items():
            if name not in known:
                result[name] = member
                self.unknown.append((result, name))
        return result

    def _array(self, stored: list[Any], old: Written, new: Written) -> list[Any]:
        before, after = old.parts(), new.parts()
        sources, origins = stored_positions(stored, old.document), earlier_positions(old.document, new.document)
        result = []
        for position, part in after.items():
            origin = origins.get(position)
            if origin is None or origin not in sources:
                result.append(part.document)
            else:
                result.append(self.merged(stored[sources[origin]], before[origin], part))
        return result


class SparingOverlay(Overlay):
    """Leaves a value as it is stored if the program has not changed it."""

    def _scalar(self, stored: Any, old: Written, new: Written) -> Any:
        is_unchanged = old.document == new.document and is_same(old.value, new.value)
        return stored if is_unchanged else super()._scalar(stored, old, new)


def is_of_another_model(old: object, new: object) -> bool:
    """The unknown fields of one member of a union do not belong to another one."""
    return is_model(type(old)) and is_model(type(new)) and not isinstance(new, type(old))


def stored_positions(stored: list[Any], loaded: list[Any]) -> dict[int, int]:
    """For the elements as the model writes them, their positions in the record. A set or a validator may reorder."""
    unchanged = range(min(len(stored), len(loaded)))
    positions = {each: each for each in unchanged if agreement(stored[each], loaded[each])[0]}
    free = [each for each in range(len(stored)) if each not in positions]
    for position, element in enumerate(loaded):
        if position not in positions and free:
            best = max(free, key=lambda each: (agreement(stored[each], element), each == position))
            positions[position] = best
            free.remove(best)
    return positions


def agreement(stored: Any, loaded: Any) -> tuple[bool, int]:
    """Whether two elements are equal in all that both have, and in how many members they are."""
    if isinstance(stored, dict) and isinstance(loaded, dict):
        pairs = [(stored[name], each) for name, each in loaded.items() if name in stored]
    elif isinstance(stored, list) and isinstance(loaded, list):
        pairs = list(zip(stored, loaded, strict=False))
    else:
        return is_read_as(stored, loaded), 0
    equal = [agreement(*pair)[0] for pair in pairs]
    return all(equal), sum(equal)


def earlier_positions(before: list[Any], after: list[Any]) -> dict[int, int]:
    """For the elements of a changed array, where they were: at an equal element, or else in their own place.

    >>> earlier_positions(["a", "b", "c"], ["b", "new", "C"])
    {0: 1, 2: 2}
    """
    positions = {each: each for each, (old, new) in enumerate(zip(before, after, strict=False)) if old == new}
    free: dict[bytes, list[int]] = {}
    for position, element in enumerate(before):
        if position not in positions:
            free.setdefault(msgspec.json.encode(element), []).append(position)
    for position, element in enumerate(after):
        if position not in positions and (equal := free.get(msgspec.json.encode(element))):
            positions[position] = equal.pop(0)
    left = {position for each in free.values() for position in each}
    return positions | {each: each for each in range(len(after)) if each not in positions and each in left}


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
    """Does nothing if the document lacks the object that the field is in."""
    named = [each for each in steps if each.stored_name]
    if named and (parent := parent_in(document, named)) is not None:
        remove_field(document, named)
        parent[named[-1].stored_name] = member
