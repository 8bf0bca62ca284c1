"""Derives the entries of declared indexes from the value of a record. See docs/reference/index-values.md.

The entries that a version of the rules gives must never change, because they are stored (P15).
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import lru_cache

import msgspec
from msgspec import Raw

from ..documents.json_texts import DEPTH_MAX, BrokenJson, begins_like_object, is_too_deep, masked
from ..slicing import Sliced, finished
from .field_values import ENTRIES_MAX, VALUE_WORK_BYTES, IndexPaths, MemberReader, NotIndexable, PathWalk, Row
from .index_definitions import DEFINITIONS_MAX, FIRST_RULES, IndexDefinition
from .index_fields import invalid_definition
from .index_values import join_fields

__all__ = ["Deriver", "NotIndexable", "check_defaults", "deriver_of"]

VALUE_BYTES_MAX = 1_024
ENTRIES_BYTES_MAX = 16_384
"""The entries of one record in one index: the size of each value, and that of all names and values."""


class Deriver:
    """Derives the entries of several indexes, for which it parses a value once."""

    def __init__(self, definitions: Iterable[IndexDefinition]) -> None:
        self.definitions = tuple(definitions)
        self.prefixes = tuple({each.prefix for each in self.definitions})
        self._outermost = MemberReader(
            name for each in self.definitions for field in each.fields for name in field.steps[0].member_names
        )
        self._indexes = [IndexPaths(each, self._outermost) for each in self.definitions]

    def entries(self, key: bytes, value: bytes) -> list[tuple[str, bytes]]:
        """Returns the name and the value of each entry; none unless the value is a JSON object. Raises NotIndexable.

        >>> Deriver([IndexDefinition.parse("tag", b"", ["tags"])]).entries(b"k", b'{"tags": ["a", "b", "a"]}')
        [('tag', b'a'), ('tag', b'b')]
        """
        return finished(self.entries_sliced(key, value))

    def entries_sliced(self, key: bytes, value: bytes) -> Sliced[list[tuple[str, bytes]]]:
        """As `entries`. With the most indexes, fields and elements, one record takes about a second."""
        if not key.startswith(self.prefixes) or not begins_like_object(value):
            return []
        members = self._strict_members(key, value)
        yield len(value) + VALUE_WORK_BYTES * len(self._indexes)
        if members is None:
            return (yield from self._entries_of_lax_json(key, value))
        entries: list[tuple[str, bytes]] = []
        for paths in self._indexes:
            if not key.startswith(paths.definition.prefix):
                continue
            if (row := paths.single_row(members)) is not None:
                entries += _combine(paths, [row])
            else:
                rows = yield from PathWalk(paths, is_masked=False).rows(members)
                entries += _combine(paths, rows)
                yield len(rows) * VALUE_WORK_BYTES
        return entries

    def _strict_members(self, key: bytes, value: bytes) -> Sequence[Raw] | None:
        """None unless the value is strict JSON."""
        if not value[:1].isascii():  # a byte order mark: the first rules ignore the value, however deep it is
            return None
        if len(value) > DEPTH_MAX and is_too_deep(value):
            raise _too_deep(next(each.name for each in self.definitions if key.startswith(each.prefix)))
        try:
            return self._outermost.read(value if value.isascii() else value.decode())
        except (msgspec.DecodeError, UnicodeDecodeError):
            return None

    def _entries_of_lax_json(self, key: bytes, value: bytes) -> Sliced[list[tuple[str, bytes]]]:
        """Under the first rules such a value has no entries, and is not refused."""
        covering = [each for each in self._indexes if key.startswith(each.definition.prefix)]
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
            yield len(rows) * VALUE_WORK_BYTES
        return entries


@lru_cache(maxsize=2 * DEFINITIONS_MAX)
def deriver_of(*definitions: IndexDefinition) -> Deriver:
    """A shared Deriver, because creating one takes as long as deriving from dozens of records."""
    return Deriver(definitions)


def check_defaults(definition: IndexDefinition) -> None:
    """Raises InvalidRequest if the index would refuse the records for which a default counts."""
    for field in definition.fields:
        if not field.has_substitutes:
            continue
        deriver = Deriver([replace(definition, prefix=b"", fields=(field,))])
        for depth in range(len(field.steps)):
            lacking: dict[str, object] = {}
            for step in reversed(field.steps[:depth]):
                lacking = {step.member_names[0]: lacking}
            try:
                deriver.entries(b"", msgspec.json.encode(lacking))
            except NotIndexable as error:
                raise invalid_definition(f"a default does not fit {error}") from None


def _combine(paths: IndexPaths, rows: Sequence[Row]) -> list[tuple[str, bytes]]:
    """An entry for each row, unless its first value is null. Raises NotIndexable."""
    definition = paths.definition
    if len(rows) > ENTRIES_MAX:
        raise paths.refusal(range(len(rows[0])), f"the record has too many entries, at most {ENTRIES_MAX} are allowed")
    size = 0
    entries = []
    for row in rows:
        if row[0] is None:
            continue
        value = join_fields(row) if len(row) > 1 else row[0]
        if len(value) > VALUE_BYTES_MAX:
            raise paths.refusal(
                range(len(row)), f"a value has {len(value)} bytes, at most {VALUE_BYTES_MAX} are allowed"
            )
        size += len(value)
        entries.append((definition.stored_name, value))
    if len(entries) > 1 and size + len(entries) * len(definition.name.encode()) > ENTRIES_BYTES_MAX:
        raise paths.refusal(range(len(rows[0])), f"the entries of the record have more than {ENTRIES_BYTES_MAX} bytes")
    return entries


def _too_deep(name: str) -> NotIndexable:
    return NotIndexable(f"index {name!r}: the value is nested more than {DEPTH_MAX} levels deep")
