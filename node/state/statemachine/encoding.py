"""The format of records and outcomes. See docs/internals/formats.md.

Numbers are unsigned and big-endian.

    content     size of the index entries (4) | index entries | value
    index entry size (4) | escaped name and escaped value, as in the key of the index entry (storage/keyspace.py)
                The size has the bit DERIVED if the entry is one of a declared index. Those follow the explicit ones.
    row         kind (1) | version (8) | create version (8) | content | expiry in ms (8) if EXPIRING_ROW
    outcome     verdict (1) | log time in ms (8) | fingerprint (8) | version (8) | branch (1) if any | effects
    effect      kind (1) | new number (8) if COUNTED, version (8) if refused, EXPIRY_SET or RESTORED,
                size (8) and row if FOUND, size (8) and a protobuf message if DETAILS

The fingerprint is the xxh3_64 of the operations, or the operand of a GUARD. The version of an outcome is that of its
first change. Each further change has the next one. If an operation of a branch is refused, those before it are
UNCHANGED and none follows.
A FOUND row has its remaining time in place of its expiry.
"""

from collections.abc import Iterable, Mapping, Sequence
from enum import IntEnum
from functools import lru_cache
from struct import Struct, error
from typing import NamedTuple, TypeAlias

import msgspec

from ..storage.checksums import Damaged
from ..storage.keyspace import END, escape, split_component

CREATED = 1
CHANGED = 2
UNCHANGED = 3
"""The effects of operations: the key did not exist before; it existed; a Delete did not find it."""

COUNTED = 0x10
"""Added to the effect of an INCREMENT, which is followed by the new number."""

CONDITION_NOT_MET = 4
NOT_A_NUMBER = 5
NUMBER_OUT_OF_RANGE = 6
NOT_FOUND = 7
READS_TOO_LARGE = 8
NOT_INDEXABLE = 11
NOT_PATCHABLE = 12
PATCHES_TOO_LARGE = 13
ABOVE_REVISION = 15
DUPLICATE = 0x16
OVER_QUOTA = 0x18
GUARD_FAILED = 0x23
NO_MATCH = 0x24
REFUSED_WITH_MESSAGE = (NOT_INDEXABLE, NOT_PATCHABLE, PATCHES_TOO_LARGE, OVER_QUOTA)
REFUSED = (
    CONDITION_NOT_MET,
    NOT_A_NUMBER,
    NUMBER_OUT_OF_RANGE,
    NOT_FOUND,
    READS_TOO_LARGE,
    ABOVE_REVISION,
    DUPLICATE,
    GUARD_FAILED,
    NO_MATCH,
    *REFUSED_WITH_MESSAGE,
)
"""The effects of operations that were refused and changed nothing. A message follows its size (8). That of a DUPLICATE
is the escaped name of the index, and the key of the other record."""

EXPIRY_SET = 9
FOUND = 10
"""Effects: only the expiry was set; a READ has found its record. After a DELETE_RANGE, FOUND has the next key."""

RESTORED = 14
"""A RESTORE has kept the version of its record, which follows. It is a change, and takes a revision."""

THEN = b"\x20"
OTHERWISE = b"\x21"
"""The branch that a transaction has taken."""

DETAILS = 0x22
"""Follows the effects of a step of a transaction, and belongs to no operation."""

NUMBER_BYTES = 8

ROW = b"\x01"
EXPIRING_ROW = b"\x02"
ROW_HEAD_BYTES = 17
SIZE_BYTES = 4
NO_INDEXES = bytes(SIZE_BYTES)
DERIVED = 1 << 31

IndexEntry: TypeAlias = tuple[str, bytes]
"""(name, value)."""

_read_kind_and_size = Struct(f">c{ROW_HEAD_BYTES - 1}xI").unpack_from
_read_size = Struct(">I").unpack_from
_read_row_start = Struct(f">{ROW_HEAD_BYTES}sI").unpack_from
_write_size = Struct(">I").pack
_ROW_HEAD = Struct(">cQQI")
"""The head of a row, followed by the size of its index entries."""
_DERIVED_SIZE_START = b"\x80\x00"
"""Each row with a derived entry has these bytes, because an entry is shorter than 64 KiB."""
_OUTCOME_HEAD = Struct(">BQ8sQ")


def is_valid_content(content: bytes) -> bool:
    """Whether the index entries of a content can be read, and are all explicit."""
    return content[:SIZE_BYTES] == NO_INDEXES or _entries_have_mark(content, 0)


def is_valid_derived(entries: bytes) -> bool:
    """Whether `encode_derived` can have written these bytes."""
    return not entries or _entries_have_mark(_write_size(len(entries)) + entries, DERIVED)


def _entries_have_mark(content: bytes, mark: int) -> bool:
    """Whether all entries are valid and have this mark. Every write needs it, so it avoids `split_indexes`."""
    start = SIZE_BYTES
    try:
        end: int = start + _read_size(content)[0]
        while start < end:
            entry_start = start + SIZE_BYTES
            start = entry_start + (_read_size(content, start)[0] ^ mark)  # with the wrong mark, far beyond the end
            name, _value, rest = content[entry_start:start].split(END)
            if rest:
                return False
            if not name.isascii():
                split_component(name + END)[0].decode()
    except ValueError, error:
        return False
    return start == end <= len(content)


def encode_derived(entries: Iterable[IndexEntry]) -> bytes:
    """Encode entries of declared indexes in the form that a content stores."""
    parts: list[bytes] = []
    for name, value in entries:
        entry = _escaped_name(name) + escape(value)
        parts.append(_write_size(DERIVED | len(entry)) + entry)
    return b"".join(parts)


@lru_cache(maxsize=1_024)
def _escaped_name(name: str) -> bytes:
    return escape(name.encode())


def encode_derived_columns(columns: Mapping[str, Sequence[bytes | None]], count: int) -> list[bytes]:
    """`encode_derived` for each of `count` records, which have at most one entry in each index.

    >>> rows = encode_derived_columns({"a": [b"x", None], "b": [b"", None]}, 2)
    >>> rows == [encode_derived([("a", b"x"), ("b", b"")]), b""]
    True
    """
    parts = [[b""] * count]
    for name, values in columns.items():
        start = _escaped_name(name)
        encoded: dict[bytes | None, bytes] = {None: b""}
        for value in set(values):
            if value is not None:
                entry = start + escape(value)
                encoded[value] = _write_size(DERIVED | len(entry)) + entry
        parts.append([encoded[value] for value in values])
    return list(map(b"".join, zip(*parts, strict=True)))


def with_derived(content: bytes, entries: bytes) -> bytes:
    """Add the result of `encode_derived` to a valid content."""
    size: int = _read_size(content)[0]
    end = SIZE_BYTES + size
    return (size + len(entries)).to_bytes(SIZE_BYTES, "big") + content[SIZE_BYTES:end] + entries + content[end:]


def encode_content(value: bytes, indexes: Iterable[IndexEntry] = ()) -> bytes:
    encoded = b""
    for name, entry_value in indexes:
        entry = escape(name.encode()) + escape(entry_value)
        encoded += len(entry).to_bytes(SIZE_BYTES, "big") + entry
    return len(encoded).to_bytes(SIZE_BYTES, "big") + encoded + value


def value_of(content: bytes) -> bytes:
    """The value in a content that is valid."""
    return content[SIZE_BYTES + int.from_bytes(content[:SIZE_BYTES], "big") :]


def value_in_row(row: bytes) -> bytes:
    """The value in the payload of a row, with or without an expiry. It is copied only once."""
    first = ROW_HEAD_BYTES + SIZE_BYTES
    start = first + int.from_bytes(row[ROW_HEAD_BYTES:first], "big")
    return row[start:-NUMBER_BYTES] if row[:1] == EXPIRING_ROW else row[start:]


def values_in_rows(rows: Sequence[bytes]) -> list[bytes]:
    """`value_in_row` for many rows, without a call for each. Raises Damaged."""
    first = ROW_HEAD_BYTES + SIZE_BYTES
    if min(map(len, rows), default=first) < first:
        raise Damaged("a row is too short")
    return [
        row[first + size : -NUMBER_BYTES if kind == EXPIRING_ROW else None]
        for row, (kind, size) in zip(rows, map(_read_kind_and_size, rows), strict=True)
    ]


def split_valid_indexes(content: bytes) -> list[bytes]:
    """The encoded index entries of a content that is known to be valid. Faster than `split_indexes`."""
    start, end, entries = SIZE_BYTES, SIZE_BYTES + _read_size(content)[0], []
    while start < end:
        entry_start = start + SIZE_BYTES
        start = entry_start + _read_size(content, start)[0] % DERIVED
        entries.append(content[entry_start:start])
    return entries


def split_indexes(content: bytes) -> list[bytes]:
    """All entries of a content, each as an index key has it between prefix and record key. Raises ValueError."""
    start, entries = SIZE_BYTES, []
    try:
        end = start + _read_size(content)[0]
        while start < end:
            entry_start = start + SIZE_BYTES
            start = entry_start + _read_size(content, start)[0] % DERIVED
            entry = content[entry_start:start]
            if entry.count(END) != 2 or entry[-2:] != END:
                raise ValueError("an index entry is not a name and a value")
            entries.append(entry)
    except error as problem:
        raise ValueError("the index entries are incomplete") from problem
    if start != end or end > len(content):
        raise ValueError("the index entries are incomplete")
    return entries


def stored_entries(content: bytes) -> list[bytes]:
    """The index entries of a stored content. Raises Damaged: a snapshot's row can be bad despite its checksum."""
    try:
        return [] if content == NO_INDEXES else split_indexes(content)
    except ValueError as error:
        raise Damaged(f"the index entries of a row can't be read: {error}") from error


class StoredRecord(NamedTuple):
    """A record as its row stores it.

    `indexes` are its explicit entries.
    `expiry_ms` is 0 if it does not expire. In the engine it is a log time. In the answer to a read it is counted from
    that read (`ReadTime`).
    """

    value: bytes
    version: int
    create_version: int
    indexes: Sequence[IndexEntry] = ()
    expiry_ms: int = 0

    def encode(self) -> bytes:
        """The payload of the row."""
        versions = self.version.to_bytes(8, "big") + self.create_version.to_bytes(8, "big")
        return with_expiry(ROW + versions + encode_content(self.value, self.indexes), self.expiry_ms)


def with_expiry(row: bytes, expiry_ms: int) -> bytes:
    """Add an expiry, unless it is 0, to the payload of a row that has none."""
    return EXPIRING_ROW + row[1:] + expiry_ms.to_bytes(NUMBER_BYTES, "big") if expiry_ms else row


def split_expiry(row: bytes) -> tuple[bytes, int]:
    """The inverse of `with_expiry`."""
    if row[:1] != EXPIRING_ROW:
        return row, 0
    return ROW + row[1:-NUMBER_BYTES], int.from_bytes(row[-NUMBER_BYTES:], "big")


def without_derived(rows: Iterable[bytes]) -> list[bytes]:
    """The payloads of rows with only their explicit index entries. What is no row stays as it is."""
    first = ROW_HEAD_BYTES + SIZE_BYTES
    stripped = []
    for row in rows:
        if row.startswith(_DERIVED_SIZE_START, first):  # the usual case: it has no explicit entries
            head, entries_size = _read_row_start(row)
            stripped.append(head + NO_INDEXES + row[first + entries_size :])
        else:
            # With bytes, `find` is three times as fast as `in`, which first tries to convert its operand to a number.
            stripped.append(row if row.find(_DERIVED_SIZE_START) < 0 else _without_derived(row))
    return stripped


def _without_derived(row: bytes) -> bytes:
    start = first = ROW_HEAD_BYTES + SIZE_BYTES
    try:
        end = first + _read_size(row, ROW_HEAD_BYTES)[0]
        while start < end and (size := _read_size(row, start)[0]) < DERIVED:
            start += SIZE_BYTES + size
    except error:
        return row
    if start >= end:
        return row
    return row[:ROW_HEAD_BYTES] + (start - first).to_bytes(SIZE_BYTES, "big") + row[first:start] + row[end:]


def decode_row(row: bytes) -> StoredRecord:
    """The record in the payload of a row. Raises ValueError if it can't be read."""
    expiry_ms = 0
    if row[:1] == EXPIRING_ROW:
        row, expiry_ms = split_expiry(row)
    try:
        kind, version, create_version, size = _ROW_HEAD.unpack_from(row)
    except error as problem:
        raise ValueError("it is not a row") from problem
    if kind != ROW:
        raise ValueError("it is not a row")
    value_start = ROW_HEAD_BYTES + SIZE_BYTES + size
    indexes = decode_indexes(row[ROW_HEAD_BYTES:value_start]) if size else ()
    return StoredRecord(row[value_start:], version, create_version, indexes, expiry_ms)


def decode_indexes(content: bytes, mark: int = 0) -> list[IndexEntry]:
    """The explicit entries of a content in the client's order, or those with the mark DERIVED. Raises ValueError."""
    entries: list[IndexEntry] = []
    start, first_byte = SIZE_BYTES, mark >> 24
    for entry in split_indexes(content):
        is_wanted = content[start] & 0x80 == first_byte
        start += SIZE_BYTES + len(entry)
        if not is_wanted:
            continue
        name, value, _ = entry.split(END)
        if b"\x00\xff" in entry:
            name, value = split_component(name + END)[0], split_component(value + END)[0]
        entries.append((name.decode(), value))
    return entries


class Verdict(IntEnum):
    """What became of a command. The values are stored on disk: never reuse one.

    * `EXPIRED`: the anchor is older than the deduplication window. Nothing was applied.
    * `REUSED`: the request_id was used before with other operations.
    * `DEDUPE_FULL`: there was no room for the outcome.
    * `ABORTED`: the request was resolved before it was applied, so it will never be applied.
    * `OWNED`: the command names no user, and the outcome under its request_id belongs to one. Nothing was applied.
    * `OTHER_CATALOG`: the declared indexes have changed since the leader took the command. Nothing was applied.
    * `OTHER_BASE`: a patch was computed from another value, or the command must follow one that has no outcome. Nothing
      was applied.
    * `LOCKED`: a transaction over partitions has locked one of its keys. Nothing was applied.
    * `NEEDS_CLAIMS`: it would give a record a new entry in a unique index. Nothing was applied.
    * `PREPARED`: the part of a transaction holds its locks.
    * `ATTEMPT_ENDED`: the attempt of a transaction can no longer be decided. Nothing was applied.
    * `TRANSACTIONS_FULL`: there was no room for another part or decision. Nothing was applied.
    * `READ_ONLY`: the mode of the partition refuses it (modes.py). This outcome is stored, so it will never be applied.
    """

    APPLIED = 1
    EXPIRED = 2
    REUSED = 3
    DEDUPE_FULL = 4
    ABORTED = 5
    OWNED = 6
    OTHER_CATALOG = 7
    OTHER_BASE = 8
    LOCKED = 9
    NEEDS_CLAIMS = 10
    PREPARED = 11
    ATTEMPT_ENDED = 12
    TRANSACTIONS_FULL = 13
    READ_ONLY = 14


class NotApplied(Exception):
    """A command changes nothing and stores no outcome, so that it can be proposed again."""

    def __init__(self, verdict: Verdict, details: bytes | None = None) -> None:
        super().__init__(verdict.name)
        self.verdict = verdict
        self.effects = b"" if details is None else encode_details(details)


class OperationResult(msgspec.Struct, frozen=True):
    """The result of one operation: the version of its change, 0 if there was none, and whether the key existed.

    `number` is the new number after an INCREMENT. `refusal` is the reason why the operation changed nothing, one of
    REFUSED. Then, and after EXPIRY_SET, `version` is the present one. `row` is what a READ has found.
    `message` explains one of REFUSED_WITH_MESSAGE. For a DUPLICATE it is the index in which `other_key` has the value.
    """

    version: int
    existed: bool
    number: int = 0
    refusal: int = 0
    row: bytes | None = None
    message: str = ""
    other_key: bytes = b""
    has_null: bool = False
    """For a DUPLICATE: whether the gateway knows that the command wanted an entry with null in that index."""


class Outcome(msgspec.Struct, frozen=True):
    """The outcome of a command, stored as its deduplication record. Only an APPLIED command has results.

    `succeeded` says whether the comparisons of a transaction held. It is None for other commands. `details` are an
    encoded `Decision` of records.proto if the verdict is APPLIED, and otherwise a `Report`.
    """

    verdict: Verdict
    log_time_ms: int
    fingerprint: bytes = bytes(8)
    results: Sequence[OperationResult] = ()
    succeeded: bool | None = None
    details: bytes = b""


def encode_effect(kind: int, number: int) -> bytes:
    """An effect that is followed by a version or a size."""
    return bytes([kind]) + number.to_bytes(NUMBER_BYTES, "big")


def encode_refusal(kind: int, message: bytes) -> bytes:
    return encode_effect(kind, len(message)) + message


def encode_details(message: bytes) -> bytes:
    return encode_effect(DETAILS, len(message)) + message


def is_refusal(effect: bytes) -> bool:
    """Whether the bytes are the effect of one operation that was refused."""
    try:
        outcome = decode_outcome(encode_outcome(Verdict.APPLIED, 0, effects=effect))
    except ValueError:
        return False
    return len(outcome.results) == 1 and effect[0] in REFUSED and outcome.succeeded is None and not outcome.details


def encode_outcome(
    verdict: Verdict, log_time_ms: int, fingerprint: bytes = bytes(8), version: int = 0, effects: bytes = b""
) -> bytes:
    """Encode the outcome of a command. `version` is that of its first change."""
    return _OUTCOME_HEAD.pack(verdict, log_time_ms, fingerprint, version) + effects


def decode_outcome(encoded: bytes) -> Outcome:
    """The inverse of `encode_outcome`. Raises ValueError."""
    try:
        verdict, log_time_ms, fingerprint, version = _OUTCOME_HEAD.unpack_from(encoded)
    except error as problem:
        raise ValueError("it is not an outcome") from problem
    results: list[OperationResult] = []
    position, end, succeeded, details = _OUTCOME_HEAD.size, len(encoded), None, b""
    while position < end:
        effect = encoded[position]
        position += 1
        if effect in (CREATED, CHANGED):
            results.append(OperationResult(version, effect == CHANGED))
            version += 1
        elif effect == UNCHANGED:
            results.append(OperationResult(0, existed=False))
        elif effect == RESTORED and position + NUMBER_BYTES <= end:
            position += NUMBER_BYTES
            results.append(OperationResult(int.from_bytes(encoded[position - NUMBER_BYTES : position], "big"), True))
            version += 1
        elif effect in THEN + OTHERWISE:
            succeeded = effect in THEN
        elif effect in (FOUND, DETAILS, DUPLICATE) or effect in REFUSED_WITH_MESSAGE:
            start = position + NUMBER_BYTES
            position = start + int.from_bytes(encoded[position:start], "big")
            if position > end:
                raise ValueError("an effect is incomplete")
            if effect == DETAILS:
                details = encoded[start:position]
            else:
                results.append(_sized_result(effect, encoded[start:position]))
        else:
            value = encoded[position : position + NUMBER_BYTES]
            results.append(_numbered_result(effect, value, version))
            version += effect & COUNTED != 0
            position += NUMBER_BYTES
    return Outcome(Verdict(verdict), log_time_ms, fingerprint, results, succeeded, details)


def _sized_result(effect: int, content: bytes) -> OperationResult:
    """The result of an effect that is followed by a size and a content. Raises ValueError if it can't be read."""
    if effect == FOUND:
        return OperationResult(0, existed=True, row=content)
    message, other_key = split_component(content) if effect == DUPLICATE else (content, b"")
    return OperationResult(0, False, refusal=effect, message=message.decode(errors="replace"), other_key=other_key)


def _numbered_result(effect: int, value: bytes, version: int) -> OperationResult:
    """The result of an effect that is followed by a value. Raises ValueError if it can't be read."""
    if len(value) != NUMBER_BYTES:
        raise ValueError("an effect is incomplete")
    if effect in (CREATED | COUNTED, CHANGED | COUNTED):
        return OperationResult(version, effect == CHANGED | COUNTED, int.from_bytes(value, "big", signed=True))
    if effect == EXPIRY_SET:
        return OperationResult(int.from_bytes(value, "big"), existed=True)
    if effect in REFUSED:
        present = int.from_bytes(value, "big")
        return OperationResult(present, present != 0, refusal=effect)
    raise ValueError(f"unknown effect {effect}")


def without_rows(outcome: bytes) -> bytes:
    """The encoded outcome of a transaction that has only read, with no bytes in place of each row."""
    found, missing = encode_effect(FOUND, 0), bytes([UNCHANGED])
    effects = [found if result.existed else missing for result in decode_outcome(outcome).results]
    return outcome[: _OUTCOME_HEAD.size + len(THEN)] + b"".join(effects)


def lacks_rows(outcome: bytes) -> bool:
    """Whether `without_rows` has removed a row from the encoded outcome."""
    return any(result.row == b"" for result in decode_outcome(outcome).results)


def fingerprint_in(outcome: bytes) -> bytes:
    return outcome[9:17]  # after the verdict and the log time


def effects_in(outcome: bytes) -> bytes:
    return outcome[_OUTCOME_HEAD.size :]
