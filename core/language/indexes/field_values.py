"""Follows the paths of an index through a record, and encodes the values at their ends.

Only the members on a path are decoded, and no number is rounded to a float. A *text* is the raw JSON of a value, and a
*place* the position of a field in the index. A *row* has one value per field, and becomes one index entry.
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from decimal import Decimal
from functools import cache
from itertools import islice, product
from operator import itemgetter
from typing import Any, NamedTuple, TypeAlias

import msgspec
from msgspec import Raw
from msgspec.structs import astuple

from ringhold.api.errors import InvalidRequest

from ..documents.json_texts import unmasked
from ..slicing import Sliced
from .caseless import FOLDING_WORK_FACTOR
from .conversions import FIRST_FORMATS, Conversion, caseless_value, convert_text
from .index_definitions import FIRST_RULES, POSITION_RULES, IndexDefinition
from .index_fields import IndexField
from .index_values import encode_index_value, encode_plain_number
from .time_zones import abbreviated
from .words import word_value, words_in_pieces

ELEMENTS_MAX = 1_000
"""The elements of all arrays on the path of one field."""
READ_BYTES_MAX = 4 * 1_024 * 1_024
"""The sizes of all arrays and objects on the path of one field. Each is parsed again, also if it is within another."""
ENTRIES_MAX = 1_000
FIRST_ENTRIES_MAX = 128
"""The entries of one record in one index: under later rules (index_definitions.py), and under FIRST_RULES."""
WORD_ENTRIES_MAX = 20_000
"""Those in an index with `:words`."""

ELEMENT_WORK_BYTES = 128
VALUE_WORK_BYTES = 1_024
"""The extra work (slicing.py), in parsed bytes, of an array element, and of a value or an entry."""

SHORT_TEXT_BYTES = 64
"""The work of folding a caseless text is counted only above this size."""

Row: TypeAlias = tuple[bytes | None, ...]
"""An encoded value for each of some fields. None stands for null and missing."""

MISSING_MEMBER = Raw(b"null")  # reads as null, but its identity tells it from a stored null
_QUOTE, _BACKSLASH, _ARRAY, _OBJECT, _N, _T, _F = b'"\\[{ntf'
_FALSE, _TRUE = map(encode_index_value, (False, True))
decode_array = msgspec.json.Decoder(list[Raw]).decode
_decode_text = msgspec.json.Decoder(str).decode


class NotIndexable(Exception):
    """A record can't be indexed. The message names the index and the field, and contains nothing of the record."""


class MemberReader:
    """Decodes the named members of an object as their JSON texts, and only validates the others."""

    def __init__(self, names: Iterable[str]) -> None:
        self.positions = {name: position for position, name in enumerate(sorted(set(names)))}
        renamed = {f"field_{position}": name for name, position in self.positions.items()}
        members = msgspec.defstruct("Members", [(each, Raw, MISSING_MEMBER) for each in renamed], rename=renamed)
        self._decode = msgspec.json.Decoder(members).decode

    def read(self, text: bytes | str) -> Sequence[Raw]:
        """The named members of one object, by their `positions`. Raises msgspec.DecodeError."""
        return astuple(self._decode(text))

    def read_all(self, texts: Iterable[bytes | str]) -> list[Sequence[Raw]]:
        """`read` for many objects, with the loop in C."""
        return list(map(astuple, map(self._decode, texts)))


class StepLookup(NamedTuple):
    """Finds one step of a path: the positions of its names in a `MemberReader`, and the JSON if all are missing."""

    positions: tuple[int, ...]
    fallback: bytes

    def text_in(self, members: Sequence[Raw]) -> bytes:
        for position in self.positions:
            if members[position] is not MISSING_MEMBER:
                return bytes(members[position])
        return self.fallback

    def source_in(self, members: Sequence[Raw]) -> int:
        """The position of the member that is read. A default has the step's own, so equal defaults aren't one array."""
        return next((each for each in self.positions if members[each] is not MISSING_MEMBER), self.positions[0])


class IndexPaths:
    """The paths of one definition, prepared for all records. `outermost` reads the record itself."""

    keeps_nulls = False
    """Whether a row without a first value counts, as it does for a sort."""

    def __init__(self, definition: IndexDefinition, outermost: MemberReader) -> None:
        self.definition = definition
        fields = definition.fields
        self.readers = [outermost]
        """The reader for the objects at each depth."""
        for depth in range(1, max(len(field.steps) for field in fields)):
            steps = [field.steps[depth] for field in fields if depth < len(field.steps)]
            self.readers.append(MemberReader(name for step in steps for name in step.member_names))
        self.lookups = [[self._lookup(field, depth) for depth in range(len(field.steps))] for field in fields]
        self._folds = any(field.is_caseless for field in fields)
        self.entries_max = ENTRIES_MAX if definition.rules > FIRST_RULES else FIRST_ENTRIES_MAX
        if definition.has_words:
            self.entries_max = WORD_ENTRIES_MAX
        self.keeps_objects_together = definition.rules > FIRST_RULES and definition.may_share_arrays

    def _lookup(self, field: IndexField, depth: int) -> StepLookup:
        step, *inner = field.steps[depth:]
        positions = tuple(self.readers[depth].positions[name] for name in step.member_names)
        if step.default is not None:
            return StepLookup(positions, step.default.encode())
        # A record that lacks an object also lacks the fields in it, so their defaults count.
        return StepLookup(positions, b"{}" if any(each.default is not None for each in inner) else b"null")

    def array_positions(self, places: Iterable[int], depth: int) -> dict[int, int]:
        """Maps each field whose step at `depth` is a number to that position in an array."""
        if self.definition.rules < POSITION_RULES:
            return {}
        steps = [(place, step) for place in places for step in self.definition.fields[place].steps[depth : depth + 1]]
        return {place: step.position for place, step in steps if step.position is not None}

    def single_row(self, members: Sequence[Raw]) -> Row | None:
        """Reads the row without a `PathWalk`. None unless the unmasked record has short values, and in no array."""
        if self.definition.has_words:
            return None
        row = []
        for place, lookups in enumerate(self.lookups):
            text = lookups[0].text_in(members)
            if len(text) * len(lookups) > VALUE_WORK_BYTES:
                return None
            depth = 1
            while depth < len(lookups) and text[0] == _OBJECT:
                text = lookups[depth].text_in(self.readers[depth].read(text))
                depth += 1
            if text[0] == _ARRAY or (self._folds and len(text) > SHORT_TEXT_BYTES and self.folding_work(text)):
                return None
            row.append(self.encoded(text, place) if depth == len(lookups) else None)
        return tuple(row)

    def encoded(self, text: bytes, place: int) -> bytes | None:
        """The index value of the field at `place`, for an unmasked text that is no array. Raises NotIndexable."""
        try:
            return encode_field(text, self.definition.fields[place], self.definition.rules)
        except (NotIndexable, InvalidRequest) as error:
            raise self.refusal([place], str(error)) from None

    def ends_in_words(self, text: bytes, places: Sequence[int], depth: int) -> bool:
        """Whether a text is a string at which the path of the `:words` field ends."""
        place = self.definition.words_place
        return place is not None and place in places and text[0] == _QUOTE and depth == len(self.lookups[place])

    def folding_work(self, text: bytes) -> int:
        return len(text) * FOLDING_WORK_FACTOR if self._folds and (b"\\" in text or not text.isascii()) else 0

    def refusal(self, places: Sequence[int], problem: str) -> NotIndexable:
        fields = ", ".join(repr(str(self.definition.fields[place])) for place in places)
        return NotIndexable(f"index {self.definition.name!r}, field {abbreviated(fields)}: {problem}")


class PathWalk:
    """Reads one record for one index. Fields are named by their `places` in the definition. Raises NotIndexable.

    Fields whose paths lead into the same member walk it together, so a row has values of one element of each array.
    """

    def __init__(self, paths: IndexPaths, *, is_masked: bool) -> None:
        self._paths = paths
        self._is_masked = is_masked
        self._elements = [0] * len(paths.lookups)
        self._read_bytes = [0] * len(paths.lookups)

    def rows(self, members: Sequence[Raw]) -> Sliced[list[Row]]:
        """The distinct rows of all fields whose first value is not null. Beyond the limit, some may be left out."""
        lookups = self._paths.lookups
        if len(lookups) == 1:
            return self._rows_of_member(lookups[0][0].text_in(members), (0,), 1)
        return self._rows_of_object(members, tuple(range(len(lookups))), 0)

    def _rows_of_object(self, members: Sequence[Raw], places: tuple[int, ...], depth: int) -> Sliced[list[Row]]:
        """All combinations of the rows of the members that the paths lead into."""
        paths = self._paths
        groups: dict[tuple[int, bytes], tuple[int, ...]] = {}  # the places that walk each member together
        for place in places:
            lookup = paths.lookups[place][depth]
            source = (lookup.source_in(members) if paths.keeps_objects_together else place), lookup.text_in(members)
            groups[source] = (*groups.get(source, ()), place)
        parts = {}
        for (_, text), group in groups.items():
            parts[group] = yield from self._rows_of_member(text, group, depth + 1)
        rows = self._combined(parts)
        yield (len(rows) + len(parts)) * ELEMENT_WORK_BYTES
        return rows

    def _rows_of_member(self, text: bytes, places: tuple[int, ...], depth: int) -> Sliced[list[Row]]:  # noqa: C901
        """The rows of the value that `depth` names of the paths lead to. An array stands for its elements."""
        paths = self._paths
        rows: dict[Row, None] = {}
        encoded: set[bytes] = set()  # the texts that already have a row
        path_end = min(len(paths.lookups[place]) for place in places)
        waiting = [(text, depth)]
        while waiting:
            text, depth = waiting.pop()
            if text[0] == _ARRAY and paths.array_positions(places, depth):
                rows |= dict.fromkeys((yield from self._rows_by_position(text, places, depth)))
            elif text[0] == _ARRAY:
                elements = self._elements_of(text, places)
                waiting += [(bytes(element), depth) for element in reversed(elements)]
                if not elements and paths.definition.rules > FIRST_RULES:  # null, also beside elements with values
                    rows[(None,) * len(places)] = None
                yield 2 * len(text) + len(elements) * ELEMENT_WORK_BYTES
            elif text[0] == _OBJECT and depth < path_end:
                self._count_bytes(text, places)
                members = paths.readers[depth].read(text)
                yield len(text) + ELEMENT_WORK_BYTES
                if len(places) == 1:
                    waiting.append((paths.lookups[places[0]][depth].text_in(members), depth + 1))
                else:
                    rows |= dict.fromkeys((yield from self._rows_of_object(members, places, depth)))
            elif depth < path_end:
                rows[(None,) * len(places)] = None
            elif text not in encoded:
                encoded.add(text)
                if paths.ends_in_words(text, places, depth):
                    yield from self._add_words(rows, text, places, depth)
                else:
                    rows[self._row_at_end(text, places, depth)] = None
                yield (len(text) + VALUE_WORK_BYTES) * len(places) + paths.folding_work(text)
        if places[0] == 0 and not paths.keeps_nulls:  # such a row has no entry, so it must not count for a limit
            return [row for row in rows if row[0] is not None]
        return list(rows) or [(None,) * len(places)]

    def _rows_by_position(self, array: bytes, places: tuple[int, ...], depth: int) -> Sliced[list[Row]]:
        """The rows of an array under a numeric step. As in filters, it names an element and its objects' members."""
        paths = self._paths
        positions = paths.array_positions(places, depth)
        elements = list(map(bytes, self._elements_of(array, places)))
        yield 2 * len(array) + len(elements) * ELEMENT_WORK_BYTES
        is_member = yield from self._has_member(elements, [paths.lookups[place][depth] for place in positions], depth)
        groups: dict[tuple[int, bytes], tuple[int, ...]] = {}
        for place, position in positions.items():
            lookup, *inner = paths.lookups[place][depth:]
            text = elements[position] if position < len(elements) else lookup.fallback
            if is_member and (position >= len(elements) or (text[0] == _OBJECT and not inner)):
                text = b"null"  # the member is meant, so this is no reason for a default or a refusal
            groups[position, text] = (*groups.get((position, text), ()), place)
        parts = {}
        for (_, text), group in groups.items():
            parts[group] = yield from self._rows_of_member(text, group, depth + 1)
        by_name = (yield from self._rows_of_each(elements, places, depth)) if is_member else []
        if is_member and all(value is None for rows in parts.values() for row in rows for value in row):
            return by_name
        if others := tuple(place for place in places if place not in positions):
            parts[others] = yield from self._rows_of_each(elements or [b"null"], others, depth)
        rows = self._combined(parts)
        yield len(rows) * ELEMENT_WORK_BYTES
        return by_name + rows

    def _has_member(self, elements: Sequence[bytes], lookups: Sequence[StepLookup], depth: int) -> Sliced[bool]:
        for element in elements:
            if element[0] == _OBJECT:
                members = self._paths.readers[depth].read(element)
                yield len(element) + ELEMENT_WORK_BYTES
                if any(members[each.positions[0]] is not MISSING_MEMBER for each in lookups):
                    return True
        return False

    def _rows_of_each(self, elements: Sequence[bytes], places: tuple[int, ...], depth: int) -> Sliced[list[Row]]:
        rows: dict[Row, None] = {}
        for element in elements:
            rows |= dict.fromkeys((yield from self._rows_of_member(element, places, depth)))
            yield ELEMENT_WORK_BYTES
        return list(rows)

    def _row_at_end(self, text: bytes, places: tuple[int, ...], depth: int) -> Row:
        """The row for a value at which a path ends. Fields with a longer path are null."""
        paths = self._paths
        if self._is_masked:
            text = unmasked(text)
        if len(places) == 1:
            return (paths.encoded(text, places[0]),)
        return tuple([paths.encoded(text, place) if depth == len(paths.lookups[place]) else None for place in places])

    def _add_words(self, rows: dict[Row, None], text: bytes, places: tuple[int, ...], depth: int) -> Sliced[None]:
        """Adds a row for each word of a string, until there are too many. A string without words counts as null."""
        at = places.index(self._paths.definition.words_place)
        row = self._row_at_end(text, places, depth)
        before, after = row[:at], row[at + 1 :]
        content = _unescaped(unmasked(text) if self._is_masked else text).decode(errors="replace")
        has_words = False
        for words, work in words_in_pieces(content):
            has_words |= bool(words)
            if len(rows) > self._paths.entries_max:
                return
            rows |= {(*before, word_value(word), *after): None for word in dict.fromkeys(words)}
            yield work + len(words) * ELEMENT_WORK_BYTES // 4
        if not has_words:
            rows[row] = None

    def _combined(self, parts: Mapping[tuple[int, ...], list[Row]]) -> list[Row]:
        """The product of the parts' rows, cut just beyond the limit. The first field may yet be null, so no error."""
        if len(parts) == 1:
            return next(iter(parts.values()))
        places = [place for group in parts for place in group]
        in_order = itemgetter(*map(places.index, sorted(places)))  # sorts the joined values of the parts by place
        return [in_order(sum(rows, ())) for rows in islice(product(*parts.values()), self._paths.entries_max + 1)]

    def _elements_of(self, array: bytes, places: tuple[int, ...]) -> list[Raw]:
        self._count_bytes(array, places)
        elements = None if _has_too_many_elements(array) else decode_array(array)
        if elements is None or any(self._elements[place] + len(elements) > ELEMENTS_MAX for place in places):
            raise self._paths.refusal(places, f"its arrays have more than {ELEMENTS_MAX} elements")
        for place in places:
            self._elements[place] += len(elements)
        return elements

    def _count_bytes(self, text: bytes, places: tuple[int, ...]) -> None:
        for place in places:
            self._read_bytes[place] += len(text)
            if self._read_bytes[place] > READ_BYTES_MAX:
                problem = f"the arrays and objects on its path add up to more than {READ_BYTES_MAX} bytes"
                raise self._paths.refusal([place], problem)


def _has_too_many_elements(array: bytes) -> bool:
    """Whether an array exceeds ELEMENTS_MAX. Further elements are skipped, which is much faster than decoding."""
    return array.count(b",") >= ELEMENTS_MAX and _first_elements_decoder().decode(array).beyond is not MISSING_MEMBER


@cache
def _first_elements_decoder() -> "msgspec.json.Decoder[Any]":
    names = [*(f"element_{position}" for position in range(ELEMENTS_MAX)), "beyond"]
    return msgspec.json.Decoder(
        msgspec.defstruct("Elements", [(each, Raw, MISSING_MEMBER) for each in names], array_like=True)
    )


def encode_field(text: bytes, field: IndexField, rules: int) -> bytes | None:
    """The index value of a JSON text that is no array. Raises NotIndexable and InvalidRequest."""
    first = text[0]
    conversion = field.conversion
    if conversion is Conversion.WORDS and first != _OBJECT:  # `PathWalk` adds the words of a string
        return None
    if first == _QUOTE:
        content = _unescaped(text) if _BACKSLASH in text else text[1:-1]
        if conversion is None:
            return content
        if conversion is Conversion.CASELESS:
            return caseless_value(content)
        number = encode_plain_number(content) if conversion is Conversion.NUMBER else None
        return number or _converted(content.decode(errors="replace"), field, rules)
    if first == _N or text == b"NaN":
        return None
    if first == _OBJECT:
        raise NotIndexable("the value is an object: name one of its fields")
    is_bool = first in (_T, _F)
    if conversion is not None and field.is_typed and (is_bool or conversion is not Conversion.NUMBER):
        raise NotIndexable(f"the value is a {'boolean' if is_bool else 'number'}, not the text of a {conversion}")
    if is_bool:
        return _TRUE if first == _T else _FALSE
    return encode_plain_number(text) or encode_index_value(convert_text(text.decode(), Conversion.NUMBER), "the value")


def _unescaped(text: bytes) -> bytes:
    try:
        return _decode_text(text).encode()
    except msgspec.DecodeError:  # a lone surrogate gets the three bytes of its code, so it differs from all other text
        return str(json.loads(text)).encode(errors="surrogatepass")


def _converted(text: str, field: IndexField, rules: int) -> bytes | None:
    assert field.conversion is not None
    value = convert_text(text, field.conversion, field.zone)
    if rules == FIRST_RULES and not FIRST_FORMATS[field.conversion].fullmatch(text):
        form = "an offset as Z or +00:00" if field.conversion is Conversion.DATETIME else "a number as in JSON"
        raise NotIndexable(f"under its rules, write {form}. After `ringhold index rebuild` it reads this value too")
    return None if isinstance(value, Decimal) and value.is_nan() else encode_index_value(value, "the value")
