"""Finds the indexes in which a record may have an entry from an array within an array.

`{"a": [[5]]}` has the entry 5 but does not match `{"a": 5}`, so a count in such an index must read the records (P19).
Replicas parse no JSON, so this searches the text. It may name too many indexes, but never too few. The result is
replicated state (array_fields.py), and must not change without a new feature level.
"""

import re

from ...api._internal.indexes.index_definitions import IndexDefinition
from ...api.limits import KIB
from ..storage.keyspace import END
from .catalog import Outline
from .encoding import stored_entries, value_of

SEARCHED_BYTES_MAX = 64 * KIB
"""A larger value with two opening brackets counts as nested, because searching it would stall the node (P8)."""

# These match the reversed text: a pattern that begins with a rare literal is searched many times faster.
_INNER_ARRAY = re.compile(rb"\[\s*+[\[,]")
_NAME_OF_ARRAY = re.compile(rb'\[(?=\s*+:\s*+"([^"]*+)"(\\?))')


def nested_indexes_in(content: bytes, outline: Outline) -> list[int]:
    """Returns the ids of those indexes, for the content of a row. Raises Damaged."""
    value = value_of(content)
    if value.find(b"[") == value.rfind(b"["):
        return []
    names = None
    if len(value) <= SEARCHED_BYTES_MAX:
        backwards = value[::-1]
        if not _INNER_ARRAY.search(backwards):
            return []
        names = _names_of_arrays(backwards)
    found = []
    for index in dict.fromkeys(entry.partition(END)[0] for entry in stored_entries(content)):
        position = outline.declared_by_entry_name.get(index + END)
        if position is not None and (names is None or names & _names_on_paths(outline.definitions[position])):
            found.append(outline.ids[position])
    return found


def _names_of_arrays(backwards: bytes) -> set[bytes] | None:
    """The members whose values are arrays. None if a name has an escape sequence, and so could be any name."""
    found = set(_NAME_OF_ARRAY.findall(backwards))
    if any(backslash or b"\\" in name for name, backslash in found):
        return None
    return {name[::-1] for name, _ in found}


def _names_on_paths(definition: IndexDefinition) -> set[bytes]:
    return {name.encode() for field in definition.fields for step in field.steps for name in step.member_names}
