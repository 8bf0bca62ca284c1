"""Follows the path of a column into stored JSON. Nothing is decoded, so a number keeps its digits."""

from itertools import pairwise

import msgspec

from ringhold.core.language.documents.json_texts import array_cuts, members_of
from ringhold.core.language.slicing import Sliced
from ringhold.core.language.values.paths import Path, position_of

from .value_display import TOKEN_WORK

decode_elements = msgspec.json.Decoder(list[msgspec.Raw]).decode


def text_at(value: msgspec.Raw, path: Path, bytes_max: int) -> Sliced[bytes | None]:
    """The start of the JSON at a path, or None. As in an aggregate, a name leads into each object of an array."""
    if not path:
        return bytes(memoryview(value)[:bytes_max])
    yield TOKEN_WORK + len(value)
    opening = bytes(memoryview(value)[:1])
    if opening == b"[":
        return (yield from text_in_array(value, path, bytes_max))
    member = (yield from members_of(value)).get(path[0]) if opening == b"{" else None
    return None if member is None else (yield from text_at(member, path[1:], bytes_max))


def text_in_array(array: msgspec.Raw, path: Path, bytes_max: int) -> Sliced[bytes | None]:
    """What the path finds in the objects of an array, as an array. If that is nothing, a number is a position."""
    found, passed, position = b"", 0, position_of(path[0])
    element_at_position = None
    cuts = yield from array_cuts(array)
    for before, after in pairwise([0, *cuts, len(array) - 1]):
        elements = decode_elements(b"[%b]" % bytes(memoryview(array)[before + 1 : after]))
        if position is not None and passed <= position < passed + len(elements):
            element_at_position = elements[position - passed]
        passed += len(elements)
        for element in elements:
            yield TOKEN_WORK
            if memoryview(element)[0] == ord("{") and (text := (yield from text_at(element, path, bytes_max))):
                found += b", " + text if found else b"[" + text
            if len(found) >= bytes_max:
                return found[:bytes_max]
    if found:
        return found + b"]"
    return None if element_at_position is None else (yield from text_at(element_at_position, path[1:], bytes_max))
