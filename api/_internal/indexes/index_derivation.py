"""Derives the entries of declared indexes from the value of a record. See docs/internals/declared-indexes.md.

Only the fields that definitions name are decoded. They are taken as they are written, so no number passes a float.
"""

from collections.abc import Iterable, Sequence
from functools import cache, lru_cache
from itertools import accumulate, product
from math import prod
from operator import add, itemgetter
from typing import Any

import msgspec
from msgspec import Raw
from msgspec.structs import astuple

from ...errors import InvalidRequest
from ..slicing import Sliced, finished
from .index_definitions import DEFINITIONS_MAX, Conversion, IndexDefinition, IndexField, convert_text
from .index_values import encode_index_value, join_fields

DEPTH_MAX = 64
ELEMENTS_MAX = 1_000
"""The elements of all arrays on the path of one field."""
READ_BYTES_MAX = 4 * 1_024 * 1_024
"""The sizes of all arrays and objects on the path of one field. Each is parsed again, also if it is within another."""
ENTRIES_MAX = 128
VALUE_BYTES_MAX = 1_024
ENTRIES_BYTES_MAX = 16_384
"""The entries of one record in one index: their number, the size of each value, and that of all names and values."""

ELEMENT_WORK_BYTES = 128
VALUE_WORK_BYTES = 1_024
"""Work is counted in bytes that are parsed. An element of an array, and a value or entry, count as so many more."""

_NULL = Raw(b"null")
_QUOTE, _ARRAY, _OBJECT, _N, _T, _F = b'"[{ntf'
_BITS = bytes.maketrans(b"[{]}", b"1100")
_NO_STRUCTURE = bytes(set(range(256)) - set(b'"[]{}'))
_DEPTHS = [list(accumulate(1 if bit == "1" else -1 for bit in f"{byte:08b}")) for byte in range(256)]
_RISE, _PEAK = (bytes(pick(depths) % 256 for depths in _DEPTHS) for pick in (itemgetter(-1), max))
"""For eight brackets as the bits of a byte: the depth after them, and the greatest among them. Both are signed."""
_decode_array = msgspec.json.Decoder(list[Raw]).decode
_decode_text = msgspec.json.Decoder(str).decode


class NotIndexable(Exception):
    """A record can't be indexed. The message names the index and the field, and contains nothing of the record."""


class Deriver:
    """Derives the entries of several indexes, for which it parses a value once."""

    def __init__(self, definitions: Iterable[IndexDefinition]) -> None:
        self.definitions = tuple(definitions)
        self.prefixes = tuple({each.prefix for each in self.definitions})
        paths = {field: field.path.split(".") for each in self.definitions for field in each.fields}
        outermost = sorted({names[0] for names in paths.values()})
        self._decode = _decoder_of(outermost).decode
        self._nested = {name: _decoder_of([name]).decode for names in paths.values() for name in names[1:]}
        self._plans = [
            (each, [(field, outermost.index(paths[field][0]), paths[field][1:]) for field in each.fields])
            for each in self.definitions
        ]

    def entries(self, key: bytes, value: bytes) -> list[tuple[str, bytes]]:
        """Returns the name and the value of each entry; none unless the value is a JSON object. Raises NotIndexable.

        >>> Deriver([IndexDefinition.parse("tag", b"", ["tags"])]).entries(b"k", b'{"tags": ["a", "b", "a"]}')
        [('tag', b'a'), ('tag', b'b')]
        """
        return finished(self.entries_sliced(key, value))

    def entries_sliced(self, key: bytes, value: bytes) -> Sliced[list[tuple[str, bytes]]]:
        """As `entries`. With the most indexes, fields and elements, one record takes about a second."""
        if not key.startswith(self.prefixes) or not value.lstrip(b" \t\r\n").startswith(b"{"):
            return []
        if len(value) > DEPTH_MAX and is_too_deep(value):
            name = next(each.name for each in self.definitions if key.startswith(each.prefix))
            raise NotIndexable(f"index {name!r}: the value is nested more than {DEPTH_MAX} levels deep")
        try:
            outermost = astuple(self._decode(value if value.isascii() else value.decode()))
        except (msgspec.DecodeError, UnicodeDecodeError):
            outermost = ()
        yield len(value) + VALUE_WORK_BYTES * len(self._plans)
        return (yield from self._entries_of_fields(key, outermost)) if outermost else []

    def _entries_of_fields(self, key: bytes, outermost: Sequence[Raw]) -> Sliced[list[tuple[str, bytes]]]:
        entries: list[tuple[str, bytes]] = []
        for definition, fields in self._plans:
            if not key.startswith(definition.prefix):
                continue
            columns: list[Sequence[bytes | None]] = []
            for field, position, names in fields:
                text = bytes(outermost[position])
                try:
                    if names or text[0] == _ARRAY:
                        columns.append((yield from self._values(text, names, field)))
                    else:
                        columns.append((_encode(text, field.conversion),))
                        if len(text) > VALUE_BYTES_MAX:
                            yield len(text)
                except (NotIndexable, InvalidRequest) as error:
                    raise NotIndexable(f"index {definition.name!r}, field {str(field)!r}: {error}") from None
            entries += (combined := _combine(definition, columns))
            if len(combined) > 1:
                yield len(combined) * VALUE_WORK_BYTES
        return entries

    def _values(self, text: bytes, names: Sequence[str], field: IndexField) -> Sliced[Sequence[bytes | None]]:
        """The distinct values at the end of a path, of which `names` are left. None stands for null and missing."""
        values: dict[bytes | None, None] = {}
        encoded: set[bytes] = set()
        waiting, elements, size = [(text, 0)], 0, 0
        while waiting:
            text, depth = waiting.pop()
            if text[0] in (_ARRAY, _OBJECT) and (size := size + len(text)) > READ_BYTES_MAX:
                raise NotIndexable(f"the arrays and objects on its path add up to more than {READ_BYTES_MAX} bytes")
            if text[0] == _ARRAY:
                array = None if _has_too_many_elements(text) else _decode_array(text)
                if array is None or (elements := elements + len(array)) > ELEMENTS_MAX:
                    raise NotIndexable(f"its arrays have more than {ELEMENTS_MAX} elements")
                waiting += [(bytes(element), depth) for element in reversed(array)]
                yield 2 * len(text) + len(array) * ELEMENT_WORK_BYTES
            elif depth == len(names):
                if text not in encoded:
                    encoded.add(text)
                    values[_encode(text, field.conversion)] = None
                    yield len(text) + VALUE_WORK_BYTES
            elif text[0] == _OBJECT:
                waiting.append((bytes(self._nested[names[depth]](text).field_0), depth + 1))
                yield len(text) + ELEMENT_WORK_BYTES
            else:
                values[None] = None
        return list(values) or (None,)


@lru_cache(maxsize=2 * DEFINITIONS_MAX)
def deriver_of(*definitions: IndexDefinition) -> Deriver:
    """A shared Deriver, because creating one takes as long as deriving from dozens of records."""
    return Deriver(definitions)


def _has_too_many_elements(array: bytes) -> bool:
    """Skips the elements beyond the limit, which is much faster than decoding them."""
    return array.count(b",") >= ELEMENTS_MAX and _first_elements_decoder().decode(array).beyond is not _NULL


@cache
def _first_elements_decoder() -> "msgspec.json.Decoder[Any]":
    names = [*(f"element_{position}" for position in range(ELEMENTS_MAX)), "beyond"]
    return msgspec.json.Decoder(msgspec.defstruct("Elements", [(each, Raw, _NULL) for each in names], array_like=True))


def _decoder_of(names: Sequence[str]) -> "msgspec.json.Decoder[Any]":
    """Decodes the named fields of an object as their JSON texts, and only validates the others."""
    renamed = {f"field_{position}": name for position, name in enumerate(names)}
    return msgspec.json.Decoder(msgspec.defstruct("Fields", [(each, Raw, _NULL) for each in renamed], rename=renamed))


def is_too_deep(value: bytes) -> bool:
    """Counts brackets outside of strings. The parser's own limit depends on the depth of the caller's stack."""
    if value.count(b"{") + value.count(b"[") <= DEPTH_MAX:
        return False
    if b"\\" in value:
        value = value.replace(b"\\\\", b"").replace(b'\\"', b"")
    marks = value.translate(None, _NO_STRUCTURE)
    bits = b"".join(marks.replace(b'""', b"").split(b'"')[::2]).translate(_BITS)
    size = len(bits) // 8 + 1
    packed = int(bits.ljust(8 * size, b"0"), 2).to_bytes(size)
    rises, peaks = (memoryview(packed.translate(table)).cast("b") for table in (_RISE, _PEAK))
    depth: int = max(map(add, accumulate(rises, initial=0), peaks))
    return depth > DEPTH_MAX


def _encode(text: bytes, conversion: Conversion | None) -> bytes | None:
    """The index value of a valid JSON text that is no array. Raises NotIndexable and InvalidRequest."""
    first = text[0]
    if first == _QUOTE:
        if conversion is not None:
            return encode_index_value(convert_text(_decode_text(text), conversion), "the value")
        return _decode_text(text).encode() if b"\\" in text else text[1:-1]
    if first == _N:
        return None
    if first == _OBJECT:
        raise NotIndexable("the value is an object: name one of its fields")
    is_bool = first in (_T, _F)
    if conversion is not None and (is_bool or conversion is not Conversion.NUMBER):
        raise NotIndexable(f"the value is a {'boolean' if is_bool else 'number'}, not the text of a {conversion}")
    return encode_index_value(first == _T if is_bool else convert_text(text.decode(), Conversion.NUMBER), "the value")


def _combine(definition: IndexDefinition, columns: Sequence[Sequence[bytes | None]]) -> list[tuple[str, bytes]]:
    """An entry for each combination of the values of the fields, unless its first is null. Raises NotIndexable."""
    if len(columns) == 1 == len(columns[0]) and (only := columns[0][0]) and len(only) <= VALUE_BYTES_MAX:
        return [(definition.stored_name, only)]  # the most common case: as below, but faster
    values = [value for value in columns[0] if value is not None]
    if (count := len(values) * prod(map(len, columns[1:]))) > ENTRIES_MAX:
        raise _beyond_limit(definition, f"the record has {count} entries, at most {ENTRIES_MAX} are allowed")
    name, size, entries = definition.name, 0, []
    for value in map(join_fields, product(values, *columns[1:])) if len(columns) > 1 else values:
        if len(value) > VALUE_BYTES_MAX:
            raise _beyond_limit(definition, f"a value has {len(value)} bytes, at most {VALUE_BYTES_MAX} are allowed")
        size += len(value)
        entries.append((definition.stored_name, value))
    if count > 1 and size + count * len(name.encode()) > ENTRIES_BYTES_MAX:
        raise _beyond_limit(definition, f"the entries of the record have more than {ENTRIES_BYTES_MAX} bytes")
    return entries


def _beyond_limit(definition: IndexDefinition, problem: str) -> NotIndexable:
    fields = ", ".join(repr(str(field)) for field in definition.fields)
    return NotIndexable(f"index {definition.name!r}, field {fields}: {problem}")
