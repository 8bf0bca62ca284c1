"""Finds the records that end a *scalar field*: a field of an index whose entry tells all that the record has in it.

`[5]` has the same entry as `5`, and `[]` and NaN have that of null, but filters and aggregates tell them apart. A field
is scalar while no record under the prefix of its index has had an array or NaN on its path. For the first field, each
record must also have been an object, so that one without an entry merely has no value.

Replicas parse no JSON, so this searches the text for the names of such members. It may find too many fields, but never
too few. The result is replicated state, and must not change without a new feature level.
"""

import re
from collections.abc import Iterable, Mapping, Sequence

from ringhold.core.language.documents.json_texts import begins_like_object
from ringhold.core.language.indexes.conversions import Conversion
from ringhold.core.language.indexes.index_definitions import FIELDS_MAX, IndexDefinition

from .index_gaps import SEARCHED_BYTES_MAX

# As in index_gaps.py, these search the reversed text, and capture the name of a member from its value. No match crosses
# a zero byte, which separates the records. So replicas get the same result, however they divide a command into batches.
_NAME = rb'(?=\s*+:\s*+"([^"\0]*+"\\?))'
# Each pattern comes with bytes that its matches contain, because looking for those is many times faster.
_OF_ANY_FIELD = {b"[": re.compile(rb"\[" + _NAME), b"NaN": re.compile(rb"NaN" + _NAME)}
_OF_NUMBER_FIELD = {
    b"NaN": re.compile(rb'NaN *+"' + _NAME),
    b"nan": re.compile(rb'nan *+"' + _NAME),
    # The escape of a letter of NaN, or of a space.
    b"\\u00": re.compile(rb'00u\\(?<=[246]00u\\)[^"\0]*+(?:"' + _NAME + rb")?"),
}
_UNUSUAL_DEFAULT = re.compile(r"\[|\\|\b(?:NaN|nan)\b", re.ASCII)  # which other letters exist depends on the Python


def field_number(index_id: int, place: int) -> int:
    """The number that identifies a field among those of all indexes. These numbers are stored."""
    return index_id * FIELDS_MAX + place


def scalar_at_first(index_id: int, definition: IndexDefinition) -> list[int]:
    r"""The numbers of the fields of an index that are scalar before it has any record.

    >>> scalar_at_first(1, IndexDefinition.parse("i", b"", ['a:default="banana"', 'b:default="nan\u00e9"']))
    [4]
    """
    return [
        field_number(index_id, place)
        for place, field in enumerate(definition.fields)
        if not any(_UNUSUAL_DEFAULT.search(step.default or "") for step in field.steps)
    ]


class ScalarSearch:
    """Searches the records of some indexes, each of which is given with its id. It ignores their filters."""

    def __init__(self, indexes: Iterable[tuple[int, IndexDefinition]]) -> None:
        self._first: set[int] = set()
        self._names: dict[int, set[bytes]] = {}
        """The names on the path of each field, each reversed together with its opening quote."""
        self._number_names: dict[int, set[bytes]] = {}
        for index_id, definition in indexes:
            self._first.add(field_number(index_id, 0))
            for number, field in enumerate(definition.fields, field_number(index_id, 0)):
                self._names[number] = {f'"{name}'.encode()[::-1] for step in field.steps for name in step.member_names}
                if field.conversion is Conversion.NUMBER:
                    self._number_names[number] = self._names[number]

    def ended_by(self, values: Sequence[bytes]) -> set[int]:
        """The numbers of the fields that may not be scalar in one of these values.

        >>> search = ScalarSearch([(1, IndexDefinition.parse("i", b"", ["a", "b"]))])
        >>> search.ended_by([b'{"a": 5, "c": []}']), search.ended_by([b'{"a": 5, "b": [5]}']), search.ended_by([b"5"])
        (set(), {5}, {4})
        """
        objects = list(filter(begins_like_object, values))
        if objects and max(map(len, objects)) > SEARCHED_BYTES_MAX:
            return set(self._names)
        text = b"\0".join(objects)
        ended = _named_in(text, _OF_ANY_FIELD, self._names)
        if self._number_names:
            ended |= _named_in(text, _OF_NUMBER_FIELD, self._number_names)
        return ended if len(objects) == len(values) else ended | self._first


def _named_in(text: bytes, patterns: Mapping[bytes, re.Pattern[bytes]], fields: dict[int, set[bytes]]) -> set[int]:
    found: set[bytes] = set()
    for mark, pattern in patterns.items():
        if mark in text:
            found.update(pattern.findall(text[::-1]))
    if not found:
        return set()
    has_escape = b"\\" in b"".join(found)  # such a name could be any name
    return {number for number, names in fields.items() if has_escape or not found.isdisjoint(names)}
