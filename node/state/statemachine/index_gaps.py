"""Finds *gaps*: records that match `$ne: null` on the first field of an index, but have no entry in it.

The field of such a record holds NaN, or its path leads through an array without a value, such as []. An index without
gaps serves `$ne: null` without a scan (P19). Replicas parse no JSON, so this searches the text. It may report too many
gaps, but never too few. The result is replicated state, and must not change without a new feature level.
"""

import re
from collections.abc import Sequence

from ringhold.api.limits import KIB
from ringhold.core.language.documents.json_texts import begins_like_object
from ringhold.core.language.indexes.conversions import Conversion
from ringhold.core.language.indexes.index_definitions import IndexDefinition

from ..storage.keyspace import END, escape
from .encoding import split_valid_indexes, value_of

SEARCHED_BYTES_MAX = 64 * KIB
"""A larger object without an entry counts as a gap, because searching it would stall the node (P8)."""

SMALL_BYTES_MAX = KIB
"""Searching such a record is faster than checking whether it has all entries."""

# Each pattern begins with a literal. One pattern with alternatives would be searched many times more slowly.
_NAN = re.compile(rb"NaN")
_ANY_ARRAY = re.compile(rb"\[")
_ARRAY_WITHOUT_FIRST_VALUE = re.compile(rb"\[\s*+[\]n]")
_OTHER_NAN_STRINGS = re.compile(rb'nan[ "]'), re.compile(rb"\\u00[246]")

# These find the name of a member from its value. A regex can't look back over a name of any length, so they search the
# reversed text: `"tags": [` becomes `[ :"sgat"`, of which _NAME captures `sgat"`. It also captures a backslash that
# escapes that quote. A NaN string is three or more of N, a, n, spaces and escapes (reversed, too) between quotes.
_NAME = rb'(?=\s*+:\s*+"([^"]*+"\\?))'
_NAME_OF_ARRAY = re.compile(rb"\[" + _NAME)
_NAME_OF_NAN = re.compile(rb"NaN" + _NAME)
_NAME_OF_NAN_STRING = re.compile(rb'"(?:[ Nan]|\w\w00u\\){3,}+"' + _NAME)


class GapSearch:
    """Searches for gaps in some indexes, each of which is given with its id. It ignores their prefixes and filters."""

    def __init__(self, indexes: Sequence[tuple[int, IndexDefinition]]) -> None:
        self._indexes = [
            (index_id, escape(definition.stored_name.encode()).removesuffix(END), _reversed_names(definition))
            for index_id, definition in indexes
        ]
        """For each index: its id, its name as entries have it, and the set of its `_reversed_names`."""
        self._all_names = {name for _, _, path_names in self._indexes for name in path_names}
        fields = [definition.fields[0] for _, definition in indexes]
        is_nested = any(len(field.steps) > 1 for field in fields)
        self._hints = [_NAN, _ANY_ARRAY if is_nested else _ARRAY_WITHOUT_FIRST_VALUE]
        """Every gap contains one of these, and few other records do."""
        self._name_patterns = [_NAME_OF_ARRAY, _NAME_OF_NAN]
        if any(field.conversion is Conversion.NUMBER for field in fields):
            self._hints += _OTHER_NAN_STRINGS
            self._name_patterns.append(_NAME_OF_NAN_STRING)

    def rules_out(self, contents: Sequence[bytes]) -> bool:
        """Searches small records together, which is faster than one by one.

        Replicas divide a command into different batches. So this must return False if `indexes_with_gap` would report
        any of the records, even wrongly, for any subset of the indexes.
        """
        if sum(map(len, contents)) > min(SEARCHED_BYTES_MAX, SMALL_BYTES_MAX * len(contents)):
            return False
        names = self._suspect_names(b"".join(contents))
        return names is not None and names.isdisjoint(self._all_names)

    def indexes_with_gap(self, content: bytes) -> list[int]:
        """Returns the ids of the indexes in which a record may be a gap, given the valid content of its row."""
        if len(content) <= SMALL_BYTES_MAX and not self._has_hint(content):
            return []
        indexed = {entry.partition(END)[0] for entry in split_valid_indexes(content)}
        lacking = [(index_id, path_names) for index_id, name, path_names in self._indexes if name not in indexed]
        if not lacking or not begins_like_object(value := value_of(content)):
            return []
        names = self._suspect_names(value)
        return [index_id for index_id, path_names in lacking if names is None or names & path_names]

    def _has_hint(self, text: bytes) -> bool:
        for hint in self._hints:  # noqa: SIM110 - a generator would double the cost
            if hint.search(text):
                return True
        return False

    def _suspect_names(self, value: bytes) -> set[bytes] | None:
        """The members that hold an array or NaN, in the form of `_reversed_names`. None if any member may."""
        if len(value) > SEARCHED_BYTES_MAX:
            return None
        if not self._has_hint(value):
            return set()
        backwards = value[::-1]
        names = {name for pattern in self._name_patterns for name in pattern.findall(backwards)}
        has_escape = b"".join(names).find(b"\\") >= 0
        return None if has_escape else names


def _reversed_names(definition: IndexDefinition) -> set[bytes]:
    """The names on the path of the first field, each reversed together with its opening quote."""
    return {f'"{name}'.encode()[::-1] for step in definition.fields[0].steps for name in step.member_names}
