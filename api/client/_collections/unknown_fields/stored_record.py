"""A record as it is stored, beside what its model makes of it. The difference is what a write has to keep."""

from collections.abc import Callable, Sequence
from functools import cached_property
from typing import Any

from ..schema.models import ModelField, parsed
from .written_parts import SourceDocument, WrittenPart


class StoredRecord:
    """The JSON `text` of a record, and the `value` that it loads as. Raises what `load` and `dump` raise."""

    def __init__(self, *, text: bytes, load: Callable[[bytes], Any], dump: Callable[[Any], bytes]) -> None:
        self.text = text
        self.load = load
        self.dump = dump
        self.value = load(text)
        original = parsed(text)
        self.document = with_copied_objects(original)
        """The stored JSON. A patch removes the fields that it replaces, so it may no longer load."""
        self._written = parsed(dump(self.value))
        self._source = SourceDocument(original, load)

    def is_loaded_whole(self) -> bool:
        """Whether the model would write all that is stored again, so that there is nothing to keep."""
        return is_contained(self.document, self._written)

    @cached_property
    def root(self) -> WrittenPart:
        """The outermost part of the loaded object. It and the parts within it know what is stored for them."""
        root = WrittenPart(document=self._written, value=self.value)
        self._source.trace(self.document, root)
        return root

    def read(self, text: bytes) -> bytes:
        """What the model writes for the object that it loads from a text."""
        return self.dump(self.load(text))

    def has_unknown(self, old: WrittenPart) -> bool:
        """Whether the record has something directly in this part that the model knows nothing of."""
        places = old.unknown_places()
        return not all(old.is_object and self._source.is_read(old, each) for each in places)

    def generated_fields(self) -> set[tuple[type, str]]:
        """The classes and names of the fields that get another value at each load, such as the current time."""
        again = parsed(self.read(self.text))
        if again == self._written:
            return set()
        varying: set[tuple[type, str]] = set()
        stable: set[tuple[type, str]] = set()
        for field, is_equal in SourceDocument(again, self.load).compared_fields(again, self.root):
            if field.parent and not field.parent.is_dictionary:
                (stable if is_equal else varying).add((field.parent.kind, field.name))
        return varying - stable  # an ID may be stored for some objects, and generated for the others


def is_contained(stored: Any, written: Any) -> bool:
    """Whether the model writes all that is stored, and has at most added fields.

    >>> is_contained([{"a": "x"}], [{"a": "x", "b": "y"}]), is_contained(["x"], ["x", "y"])
    (True, False)
    """
    if stored == written:
        return True
    if isinstance(stored, dict) and isinstance(written, dict):
        return all(name in written and is_contained(each, written[name]) for name, each in stored.items())
    are_arrays = isinstance(stored, list) and isinstance(written, list)
    return are_arrays and len(stored) == len(written) and all(map(is_contained, stored, written))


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
