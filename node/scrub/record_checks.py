"""Verifies each record by itself: its checksum, its format, and the entries that its value must give (P15)."""

from collections.abc import Sequence
from contextlib import suppress

from ...api._internal.indexes.index_definitions import IndexDefinition
from ...api._internal.indexes.index_derivation import NotIndexable, deriver_of
from ...api._internal.slicing import WORK_PER_SLICE, Sliced
from ..statemachine.catalog import DROPPING, Outline
from ..statemachine.cost import decoding_work
from ..statemachine.encoding import (
    DERIVED,
    EXPIRING_ROW,
    NUMBER_BYTES,
    ROW,
    ROW_HEAD_BYTES,
    SIZE_BYTES,
    IndexEntry,
    decode_indexes,
    decode_row,
    encode_derived,
    is_valid_content,
)
from ..statemachine.sizes import ENTRIES_AT
from ..statemachine.stored_names import public_name
from ..storage.checksums import HEADER_BYTES, Damaged, verify_checksums
from ..storage.engine import Row
from ..storage.keyspace import PREFIX_BYTES
from .steps import DamagedPart, ScrubFinding, abbreviate, parse
from .sweep import entries_end

_TRAILER_BYTES = {ROW: 0, EXPIRING_ROW: NUMBER_BYTES}


def check_records(catalog: Outline | None, rows: Sequence[Row]) -> Sliced[list[ScrubFinding]]:
    """`catalog` comes from the same view as the rows. It is None if it is damaged."""
    findings = []
    deriver = catalog.deriver if catalog is not None and have_valid_checksums(rows) else None
    work = 0
    for stored_key, stored in rows:
        if work >= WORK_PER_SLICE:
            yield work
            work = 0
        key = stored_key[PREFIX_BYTES:]
        trailer_bytes = _TRAILER_BYTES.get(stored[HEADER_BYTES : HEADER_BYTES + 1])
        start = entries_end(stored)
        expected = None
        # Most records have exactly the entries that a write would derive now, and need not be taken apart.
        if deriver is not None and trailer_bytes is not None and start + trailer_bytes <= len(stored):
            value = stored[start : len(stored) - trailer_bytes]
            indexes = deriver.on_key(key)
            work += indexes.direct.work + len(stored)
            expected = indexes.direct.entries(value)
            if expected is None:
                with suppress(NotIndexable):  # `check_derived` tells whether that index must have the record
                    expected = yield from indexes.entries_sliced(value)
            if expected is not None and has_entries(stored[ENTRIES_AT:start], encode_derived(expected)):
                continue
        if problem := (yield from record_problem(catalog, key, stored, expected)):
            findings.append(ScrubFinding(DamagedPart.ROWS, problem, stored_key))
    return findings


def have_valid_checksums(rows: Sequence[Row]) -> bool:
    try:
        verify_checksums([stored for _, stored in rows])
    except Damaged:
        return False
    return True


def has_entries(stored_entries: bytes, derived: bytes) -> bool:
    """Whether a row has these derived entries, and before them only valid explicit ones."""
    if stored_entries == derived:
        return True
    if not stored_entries.endswith(derived):
        return False
    explicit = stored_entries.removesuffix(derived)
    return is_valid_content(len(explicit).to_bytes(SIZE_BYTES) + explicit)


def record_problem(
    catalog: Outline | None, key: bytes, stored: bytes, expected: Sequence[IndexEntry] | None
) -> Sliced[str]:
    """Empty if the record is intact. `expected` is what a write would derive, if that is known."""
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
    catalog: Outline, key: bytes, value: bytes, derived: Sequence[IndexEntry], expected: Sequence[IndexEntry] | None
) -> Sliced[str]:
    """How the derived entries of a record contradict the catalog of its partition (P15). Empty if they do not."""
    by_name: dict[str, set[IndexEntry]] = {}
    for entry in derived:
        by_name.setdefault(entry[0], set()).add(entry)
    names = list(dict.fromkeys([*by_name, *catalog.ready_names.on_key(key)]))
    if expected is not None:
        differing = {name for name, _ in set(derived).symmetric_difference(expected)}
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
    """As `check_derived`, for the entries in one index."""
    if definition is None:
        return f"has a derived entry in index {public_name(name)}, which is not declared"
    try:
        if found != set((yield from deriver_of(definition).entries_sliced(key, value))):
            return f"does not have the entries that the definition of index {definition.name} gives"
    except NotIndexable as error:
        return f"can't be indexed: {error}"
    return ""
