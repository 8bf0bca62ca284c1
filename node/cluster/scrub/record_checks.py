"""Verifies each record by itself: its checksum, its format, and the entries that its value must give (P15)."""

from collections.abc import Sequence
from contextlib import suppress
from struct import Struct
from struct import error as struct_error

from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.language.indexes.index_derivation import Deriver, NotIndexable, ValueDeriver, deriver_of
from ringhold.core.language.slicing import Sliced, per_slice

from ...state.statemachine.catalog import DROPPING, Outline
from ...state.statemachine.cost import decoding_work
from ...state.statemachine.encoding import (
    DERIVED,
    EXPIRING_ROW,
    NO_INDEXES,
    NUMBER_BYTES,
    ROW,
    ROW_HEAD_BYTES,
    SIZE_BYTES,
    IndexEntry,
    decode_indexes,
    decode_row,
    encode_derived,
    encode_derived_columns,
    is_valid_content,
    with_derived,
)
from ...state.statemachine.stored_names import public_name
from ...state.storage.checksums import HEADER_BYTES, Damaged, verify_checksums
from ...state.storage.engine import Row
from ...state.storage.keyspace import PREFIX_BYTES
from .steps import DamagedPart, ScrubFinding, abbreviate, parse

FIELD_WORK = 128
"""The work of deriving one field together with the same field of other records."""

_TRAILER_BYTES = {ROW: 0, EXPIRING_ROW: NUMBER_BYTES}
_HEAD = Struct(">c16xI")
"""The kind of a row, and the size of its entries."""


def check_records(catalog: Outline | None, rows: Sequence[Row]) -> Sliced[list[ScrubFinding]]:
    """Verify records. `catalog` comes from the same view as the rows, and is None if it is damaged."""
    unusual: list[tuple[Row, bytes | None]]
    if catalog is None or (parts := split_records(rows)) is None:
        unusual = [(row, None) for row in rows]
    else:
        # Most records have exactly the entries that a write would derive now, and need not be taken apart.
        entries, values = parts
        expected = yield from derive_all(catalog.deriver, [key[PREFIX_BYTES:] for key, _ in rows], values)
        # `expected` has None for a record that a write would refuse.
        if entries == expected:
            return []
        unusual = [
            (row, derived)
            for row, found, derived in zip(rows, entries, expected, strict=True)
            if derived is None or not (found == derived or follows_explicit(found, derived))
        ]
    findings = []
    for (stored_key, stored), derived in unusual:
        if problem := (yield from record_problem(catalog, stored_key[PREFIX_BYTES:], stored, derived)):
            findings.append(ScrubFinding(DamagedPart.ROWS, problem, stored_key))
    return findings


def split_records(rows: Sequence[Row]) -> tuple[list[bytes], list[bytes]] | None:
    """The encoded entries and the values. None if any checksum or header is wrong."""
    entries, values, first = [], [], _HEAD.size
    try:
        for payload in verify_checksums([stored for _, stored in rows]):
            kind, size = _HEAD.unpack_from(payload)
            start = first + size
            end = len(payload) - _TRAILER_BYTES[kind]
            if start > end:
                return None
            entries.append(payload[first:start])
            values.append(payload[start:end])
    except Damaged, struct_error, KeyError:
        return None
    return entries, values


def derive_all(deriver: Deriver, keys: Sequence[bytes], values: Sequence[bytes]) -> Sliced[list[bytes | None]]:
    """The encoded entries that a write would give each record; None where it would be refused."""
    derived: list[bytes | None] = []
    for indexes, length in deriver.runs(keys):
        end = len(derived) + length
        count = per_slice(FIELD_WORK * max(1, indexes.direct.field_count))
        for start in range(len(derived), end, count):
            some = values[start : min(start + count, end)]
            columns = indexes.direct.columns(some)
            if columns is None:
                derived += yield from derive_each(indexes, some)
            else:
                derived += encode_derived_columns(columns, len(some))
                yield len(some) * indexes.direct.work
    return derived


def derive_each(indexes: ValueDeriver, values: Sequence[bytes]) -> Sliced[list[bytes | None]]:
    derived: list[bytes | None] = []
    for value in values:
        entries = indexes.direct.entries(value)
        if entries is None:
            with suppress(NotIndexable):  # `check_derived` tells whether that index must have the record
                entries = yield from indexes.entries_sliced(value)
        derived.append(None if entries is None else encode_derived(entries))
        yield indexes.direct.work + len(value)
    return derived


def follows_explicit(stored_entries: bytes, derived: bytes) -> bool:
    """Whether a row has these derived entries, and before them only valid explicit ones."""
    if not stored_entries.endswith(derived):
        return False
    explicit = stored_entries.removesuffix(derived)
    return is_valid_content(len(explicit).to_bytes(SIZE_BYTES) + explicit)


def record_problem(catalog: Outline | None, key: bytes, stored: bytes, expected: bytes | None) -> Sliced[str]:
    """What is wrong with a record; empty if it is intact. `expected` is what a write would derive, if known."""
    record = parse(stored, decode_record)
    yield decoding_work(stored[HEADER_BYTES + ROW_HEAD_BYTES :])
    if isinstance(record, str):
        return f"the record of {abbreviate(key)}: {record}"
    if catalog is not None and (problem := (yield from check_derived(catalog, key, *record, expected))):
        return f"the record of {abbreviate(key)} {problem}"
    return ""


def decode_record(row: bytes) -> tuple[bytes, list[IndexEntry]]:
    """The value and the derived entries. Raises ValueError."""
    return decode_row(row).value, decode_indexes(row[ROW_HEAD_BYTES:], DERIVED)


def check_derived(
    catalog: Outline, key: bytes, value: bytes, derived: Sequence[IndexEntry], expected: bytes | None
) -> Sliced[str]:
    """How the derived entries of a record contradict the catalog of its partition (P15). Empty if they do not."""
    by_name: dict[str, set[IndexEntry]] = {}
    for entry in derived:
        by_name.setdefault(entry[0], set()).add(entry)
    names = list(dict.fromkeys([*by_name, *catalog.ready_names.on_key(key)]))
    if expected is not None:
        wanted = decode_indexes(with_derived(NO_INDEXES, expected), DERIVED)
        differing = {name for name, _ in set(derived).symmetric_difference(wanted)}
        names = [name for name in names if name in differing]
    for name in names:
        position = catalog.declared.get(name)
        if position is None or catalog.states[position] != DROPPING:
            definition = None if position is None else catalog.definitions[position]
            if problem := (yield from derivation_problem(name, definition, key, value, by_name.get(name, set()))):
                return problem
    return ""


def derivation_problem(
    name: str, definition: IndexDefinition | None, key: bytes, value: bytes, found: set[IndexEntry]
) -> Sliced[str]:
    """How a record's entries in one index contradict its definition. Empty if they do not."""
    if definition is None:
        return f"has a derived entry in index {public_name(name)}, which is not declared"
    try:
        if found != set((yield from deriver_of(definition).entries_sliced(key, value))):
            return f"does not have the entries that the definition of index {definition.name} gives"
    except NotIndexable as error:
        return f"can't be indexed: {error}"
    return ""
