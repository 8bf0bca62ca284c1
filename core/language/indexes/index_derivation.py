"""Derives the entries of declared indexes from the value of a record. See docs/internals/formats.md.

Each index keeps its *rules*, the version of this derivation (index_definitions.py), whose entries must never change
because they are stored (P15). The *first rules* are version 1. *Lax* JSON, such as NaN, is masked (json_texts.py).
"""

from collections.abc import Container, Iterable, Sequence
from functools import lru_cache
from itertools import groupby

import msgspec
from msgspec import Raw

from ringhold.api.limits import KIB, MIB

from ..documents.json_texts import DEPTH_MAX, BrokenJson, begins_like_object, is_too_deep, masked
from ..slicing import Sliced, finished
from .direct_derivation import DirectDeriver
from .field_values import VALUE_WORK_BYTES, IndexPaths, MemberReader, NotIndexable, PathWalk, Row
from .index_definitions import DEFINITIONS_MAX, FIRST_RULES, IndexDefinition
from .index_fields import invalid_definition
from .index_values import entry_value
from .prefix_table import PrefixTable

__all__ = ["Deriver", "NotIndexable", "ValueDeriver", "check_defaults", "check_total", "deriver_of"]

VALUE_BYTES_MAX = 1_024
ENTRIES_BYTES_MAX = 128 * KIB
FIRST_ENTRIES_BYTES_MAX = 16 * KIB
"""The entries of one record in one index: the size of each value, and that of all names and values by the rules."""

RECORD_ENTRIES_MAX = 5_120
RECORD_ENTRIES_BYTES_MAX = 768 * KIB
"""The entries of one record in all indexes. Under the first rules, not even 32 indexes and 8 successors exceed them."""
RECORD_WORDS_MAX = 50_000
RECORD_WORDS_BYTES_MAX = 2 * MIB
"""The entries in indexes with `:words` count apart. Two such indexes fit at their limit, as a rebuild needs."""
FEW_ENTRIES = 512
"""This many entries are within all these limits, whatever their sizes."""


class Deriver:
    """Derives the entries of any number of indexes. For a record it works only on those that are on its key."""

    def __init__(self, definitions: Iterable[IndexDefinition]) -> None:
        self._table = PrefixTable((each.prefix, each) for each in definitions)
        self._by_prefix: dict[bytes, ValueDeriver] = {}

    def entries(self, key: bytes, value: bytes) -> list[tuple[str, bytes]]:
        """Returns the name and the value of each entry; none unless the value is a JSON object. Raises NotIndexable.

        >>> Deriver([IndexDefinition.parse("tag", b"", ["tags"])]).entries(b"k", b'{"tags": ["a", "b", "a"]}')
        [('tag', b'a'), ('tag', b'b')]
        """
        return finished(self.entries_sliced(key, value))

    def entries_sliced(self, key: bytes, value: bytes) -> Sliced[list[tuple[str, bytes]]]:
        """`entries` with pauses. With the most indexes, fields and elements, one record takes about a second."""
        return self.on_key(key).entries_sliced(value)

    def on_key(self, key: bytes) -> "ValueDeriver":
        prefix = self._table.longest(key)
        if prefix not in self._by_prefix:
            self._by_prefix[prefix] = _value_deriver_of(*self._table.on_key(prefix))
        return self._by_prefix[prefix]

    def runs(self, keys: Sequence[bytes]) -> list[tuple["ValueDeriver", int]]:
        """`on_key` for ascending keys: each result, with the number of consecutive keys that have it."""
        if keys and self._table.is_uniform(keys[0], keys[-1]):
            return [(self.on_key(keys[0]), len(keys))]
        return [(indexes, len(list(run))) for indexes, run in groupby(map(self.on_key, keys))]


class ValueDeriver:
    """Derives the entries of the indexes on one key, for whose fields it parses a value once."""

    def __init__(self, definitions: Sequence[IndexDefinition]) -> None:
        self._outermost = MemberReader(
            name for each in definitions for field in each.fields for name in field.steps[0].member_names
        )
        self._indexes = [IndexPaths(each, self._outermost) for each in definitions]
        self._filters = list({each.filter: None for each in definitions if each.filter is not None})
        self.word_indexes = {each.stored_name for each in definitions if each.has_words}
        self.direct = DirectDeriver(outermost=self._outermost, indexes=self._indexes, filters=self._filters)
        """The fast path, which callers with many records try first."""

    def entries_sliced(self, value: bytes) -> Sliced[list[tuple[str, bytes]]]:
        indexes = self._indexes
        if not indexes or not begins_like_object(value):
            return []
        # Filters come first, because a partial index refuses no record that is not in it.
        if self._filters and not (indexes := (yield from self._indexes_that_have(value))):
            return []
        members = self._strict_members(indexes, value)
        yield len(value) + VALUE_WORK_BYTES * len(indexes)
        if members is None:
            return (yield from self._entries_of_lax_json(indexes, value))
        entries: list[tuple[str, bytes]] = []
        for paths in indexes:
            if (row := paths.single_row(members)) is not None:
                entries += _combine(paths, [row])
            else:
                rows = yield from PathWalk(paths, is_masked=False).rows(members)
                entries += _combine(paths, rows)
                yield len(rows) * VALUE_WORK_BYTES
            if len(entries) > FEW_ENTRIES:
                check_total(paths.definition.name, entries, self.word_indexes)
        return entries

    def _indexes_that_have(self, value: bytes) -> Sliced[list[IndexPaths]]:
        matched = {""}  # the `filter_text` of an index that is not partial
        for each in self._filters:
            yield VALUE_WORK_BYTES
            if (yield from each.matches_sliced(value)):
                matched.add(each.text)
        return [paths for paths in self._indexes if paths.definition.filter_text in matched]

    def _strict_members(self, indexes: Sequence[IndexPaths], value: bytes) -> Sequence[Raw] | None:
        """Decodes the record's indexed members. None unless the value is strict JSON."""
        if not value[:1].isascii():  # a byte order mark: the first rules ignore the value, however deep it is
            return None
        if len(value) > DEPTH_MAX and is_too_deep(value):
            raise _too_deep(indexes[0].definition.name)
        try:
            return self._outermost.read(value if value.isascii() else value.decode())
        except msgspec.DecodeError, UnicodeDecodeError:
            return None

    def _entries_of_lax_json(self, covering: Sequence[IndexPaths], value: bytes) -> Sliced[list[tuple[str, bytes]]]:
        """Derives from JSON with NaN and the like. Under the first rules it has no entries, and is not refused."""
        indexes = [each for each in covering if each.definition.rules > FIRST_RULES]
        if not indexes:
            return []
        if is_too_deep(value):
            raise _too_deep(indexes[0].definition.name)
        yield len(value)
        try:
            members = self._outermost.read((yield from masked(value)))
        except BrokenJson as error:
            raise NotIndexable(f"index {indexes[0].definition.name!r}: the value {error}") from None
        entries: list[tuple[str, bytes]] = []
        for paths in indexes:
            rows = yield from PathWalk(paths, is_masked=True).rows(members)
            entries += _combine(paths, rows)
            check_total(paths.definition.name, entries, self.word_indexes)
            yield len(rows) * VALUE_WORK_BYTES
        return entries


@lru_cache(maxsize=2 * DEFINITIONS_MAX)
def _value_deriver_of(*definitions: IndexDefinition) -> ValueDeriver:
    """A cached deriver, which outlives changes of other indexes. Creating one costs as much as dozens of records."""
    return ValueDeriver(definitions)


@lru_cache(maxsize=2 * DEFINITIONS_MAX)
def deriver_of(*definitions: IndexDefinition) -> Deriver:
    return Deriver(definitions)


def check_total(name: str, entries: Sequence[tuple[str, bytes]], word_indexes: Container[str]) -> None:
    """Raises NotIndexable if a record can't have these entries, the last of which are those of the index `name`.

    `word_indexes` are the stored names of the indexes with `:words`.
    """
    if len(entries) <= FEW_ENTRIES:
        return
    is_of_words = entries[-1][0] in word_indexes
    sizes = [len(index.encode()) + len(value) for index, value in entries if (index in word_indexes) == is_of_words]
    count_max = RECORD_WORDS_MAX if is_of_words else RECORD_ENTRIES_MAX
    bytes_max = RECORD_WORDS_BYTES_MAX if is_of_words else RECORD_ENTRIES_BYTES_MAX
    if len(sizes) > count_max or sum(sizes) > bytes_max:
        raise NotIndexable(
            f"index {name!r}: with it the record has {len(sizes)} entries of {sum(sizes)} bytes in all indexes"
            f"{' with :words' if is_of_words else ''}, at most {count_max} entries and {bytes_max} bytes are allowed"
        )


def check_defaults(definition: IndexDefinition) -> None:
    """Raises InvalidRequest if the index would refuse the records for which a default counts."""
    for place, field in enumerate(definition.fields):
        if not field.has_substitutes:
            continue
        deriver = Deriver([definition.of_one_field(place)])
        for depth in range(len(field.steps)):
            lacking: dict[str, object] = {}
            for step in reversed(field.steps[:depth]):
                lacking = {step.member_names[0]: lacking}
            try:
                deriver.entries(b"", msgspec.json.encode(lacking))  # a record whose path ends at `depth`
            except NotIndexable as error:
                raise invalid_definition(f"a default does not fit {error}") from None


def _combine(paths: IndexPaths, rows: Sequence[Row]) -> list[tuple[str, bytes]]:
    """An entry for each row, unless its first value is null. Raises NotIndexable."""
    definition = paths.definition
    if len(rows) > paths.entries_max:
        counted = "different words" if definition.has_words else "entries"
        problem = f"the record has too many {counted}, at most {paths.entries_max} are allowed"
        raise paths.refusal(range(len(rows[0])), problem)
    size = 0
    entries = []
    for row in rows:
        if row[0] is None:
            continue
        value = entry_value(row, definition.descending)
        if len(value) > VALUE_BYTES_MAX:
            raise paths.refusal(
                range(len(row)), f"a value has {len(value)} bytes, at most {VALUE_BYTES_MAX} are allowed"
            )
        size += len(value)
        entries.append((definition.stored_name, value))
    if len(entries) > 1 and not definition.has_words:
        bytes_max = ENTRIES_BYTES_MAX if definition.rules > FIRST_RULES else FIRST_ENTRIES_BYTES_MAX
        if size + len(entries) * len(definition.name.encode()) > bytes_max:
            raise paths.refusal(range(len(rows[0])), f"the entries of the record have more than {bytes_max} bytes")
    return entries


def _too_deep(name: str) -> NotIndexable:
    return NotIndexable(f"index {name!r}: the value is nested more than {DEPTH_MAX} levels deep")
