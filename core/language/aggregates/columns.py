"""Reads the fields of an aggregate from many records at once, so that most loops run in C.

A *column* has the JSON of one field for each record, and b"" where it is missing. No number is rounded to a float.
"""

from collections.abc import Callable, Iterable, Sequence
from operator import attrgetter
from typing import Any, NamedTuple

import msgspec
from msgspec import Raw

from ..documents.json_texts import (
    DEPTH_MAX,
    PIECE_BYTES,
    BrokenJson,
    are_readable,
    begins_like_object,
    is_too_deep,
    masked,
    unmasked,
)
from ..indexes.index_fields import IndexField
from ..slicing import Sliced

CELL_WORK = 32
RECORD_WORK = 256
"""The work (slicing.py), in parsed bytes, of one value of a column, and of a record that is read on its own."""

_MISSING = Raw(b"")
_decode_elements = msgspec.json.Decoder(list[Raw]).decode


class Members:
    """Decodes the named members of objects as their JSON, and only validates the others."""

    def __init__(self, names: Iterable[str]) -> None:
        renamed = {f"field_{position}": name for position, name in enumerate(sorted(set(names)))}
        kind = msgspec.defstruct("Members", [(each, Raw, _MISSING) for each in renamed], rename=renamed, gc=False)
        self.decode: Callable[[bytes], Any] = msgspec.json.Decoder(kind).decode
        self.getters = {name: attrgetter(attribute) for attribute, name in renamed.items()}


class Objects(NamedTuple):
    """Decoded records. `masked` has the positions of lax ones, and `problems` of unreadable ones, read as `{}`."""

    members: list[Any]
    masked: Sequence[int] = ()
    problems: Sequence[tuple[int, str]] = ()


class ColumnReader:
    """Reads the columns of some fields. Its decoders are built once for all records."""

    def __init__(self, fields: Sequence[IndexField]) -> None:
        self._members = [
            Members(name for each in fields if depth < len(each.steps) for name in each.steps[depth].member_names)
            for depth in range(max(len(each.steps) for each in fields))
        ]
        """The decoder for the objects at each depth."""

    def objects(self, values: Sequence[bytes]) -> Sliced[Objects]:
        """Decodes records. Like an index with the latest rules, it accepts lax JSON such as Python's NaN."""
        members = self._strict_objects(values)
        yield sum(map(len, values))
        if members is not None:
            return Objects(members)
        decode = self._members[0].decode
        members = []
        lax: list[int] = []
        problems: list[tuple[int, str]] = []
        for position, value in enumerate(values):
            yield len(value) + RECORD_WORK
            if strict := self._strict_objects([value]):
                members += strict
                continue
            try:
                members.append(decode((yield from _masked_object(value))))
                lax.append(position)
            except BrokenJson as error:
                members.append(decode(b"{}"))
                problems.append((position, str(error)))
        return Objects(members, lax, problems)

    def _strict_objects(self, values: Sequence[bytes]) -> list[Any] | None:
        if not are_readable(values):
            return None
        try:
            return list(map(self._members[0].decode, values))
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            return None

    def column(self, objects: Objects, field: IndexField) -> Sliced[list[bytes]]:
        texts = yield from self._follow(objects.members, field, 0)
        for position in objects.masked:
            texts[position] = unmasked(texts[position])
        return texts

    def _follow(self, members: Sequence[Any], field: IndexField, depth: int) -> Sliced[list[bytes]]:
        """Returns the field's column, given the objects that the first `depth` names of its path lead to."""
        texts = self._member_texts(members, field, depth)
        yield CELL_WORK * len(texts)
        if depth + 1 == len(field.steps):
            return texts
        inner = yield from self._within_objects(texts, field, depth + 1)
        if len(inner) == len(texts):  # all were objects
            return inner
        found = iter(inner)
        for position, text in enumerate(texts):
            if text.startswith(b"["):
                texts[position] = yield from self._within_array(text, field, depth + 1)
            else:
                texts[position] = next(found) if text.startswith(b"{") else b""
        return texts

    def _member_texts(self, members: Sequence[Any], field: IndexField, depth: int) -> list[bytes]:
        step, *inner = field.steps[depth:]
        own, *earlier = (self._members[depth].getters[name] for name in step.member_names)
        texts = list(map(bytes, map(own, members)))
        for getter in earlier:
            texts = [text or bytes(getter(each)) for text, each in zip(texts, members, strict=True)]
        # A record that lacks an object also lacks the fields in it, so their defaults count.
        default = step.default or ("{}" if any(each.default for each in inner) else "")
        if default and not all(texts):
            texts = [text or default.encode() for text in texts]
        return texts

    def _within_objects(self, texts: Iterable[bytes], field: IndexField, depth: int) -> Sliced[list[bytes]]:
        """The column of those texts that are objects."""
        objects = [text for text in texts if text.startswith(b"{")]
        members = list(map(self._members[depth].decode, objects))
        yield sum(map(len, objects)) + CELL_WORK * len(objects)
        return (yield from self._follow(members, field, depth))

    def _within_array(self, array: bytes, field: IndexField, depth: int) -> Sliced[bytes]:
        """Follows the path into each object of an array, or to a position in it. A large array is returned as is."""
        if len(array) > PIECE_BYTES:
            return array
        elements = _decode_elements(array)
        yield len(array) + CELL_WORK * len(elements) + RECORD_WORK
        step = field.steps[depth]
        if (position := step.position) is not None and not self._has_member(elements, step.name, depth):
            as_object = {step.name: elements[position]} if position < len(elements) else {}
            return (yield from self._within_objects([msgspec.json.encode(as_object)], field, depth))[0]
        texts = yield from self._within_objects(map(bytes, elements), field, depth)
        return b"[%b]" % b",".join(filter(None, texts))

    def _has_member(self, elements: Sequence[Raw], name: str, depth: int) -> bool:
        members = self._members[depth]
        objects = (text for text in map(bytes, elements) if text.startswith(b"{"))
        return any(map(members.getters[name], map(members.decode, objects)))


def _masked_object(value: bytes) -> Sliced[bytes]:
    """Rewrites a lax JSON object as strict JSON. Raises BrokenJson."""
    if not begins_like_object(value):
        raise BrokenJson("is not a JSON object")
    if is_too_deep(value):
        raise BrokenJson(f"is nested more than {DEPTH_MAX} levels deep")
    return (yield from masked(value))
