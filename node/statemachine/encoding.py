"""The format of commands, records and outcomes. docs/storage-format.md describes it byte by byte.

A command contains the *content* of a record exactly as the row stores it. Replicas therefore copy it as it is: nothing
that a client has sent is parsed and encoded again. Numbers are unsigned and big-endian.

    command     kind (1) | anchor in ms (8) | size of request_id (4) | request_id | owner if OWNED | operations
    owner       128 + size of the user's name (1) | name
    operation   kind (1) | size of key (4) | size of content (4) | key | condition if CONDITIONAL | content
    condition   kind (1) | version (8)
    content     size of the index entries (4) | index entries | value
    index entry size (4) | escaped name and escaped value, as in the key of the index entry (storage/keyspace.py)
    row         kind (1) | version (8) | create version (8) | content | expiry in ms (8) if EXPIRING_ROW
    outcome     verdict (1) | log time in ms (8) | fingerprint (8) | version (8) | branch (1) if any | effects
    effect      kind (1) | new number (8) if COUNTED, version (8) if refused or TOUCHED, size (8) and row if FOUND

The fingerprint is the xxh3_64 of the operations. The version of an outcome is that of its first change. Each further
change has the next one.
"""

from collections.abc import Iterable, Sequence
from enum import IntEnum
from struct import Struct, error
from typing import NamedTuple, TypeAlias

import msgspec
from xxhash import xxh3_64_digest

from ...api.limits import TTL_MS_MAX
from ..storage.keyspace import END, escape, split_component
from .contract import UnknownCommand

MUTATE = 1
RESOLVE = 2
OWNED_MUTATE = 3
OWNED_RESOLVE = 4
"""The kinds of commands. Never reuse a value."""

OWNER_MARK = 0x80
"""Added to the size of an owner's name. No outcome begins with such a byte."""

SET = 1
DELETE = 2
INCREMENT = 3
SET_WITH_TTL = 4
TOUCH = 5
CHECK = 6
CHECK_VALUE = 7
READ = 8
TRANSACT = 9
DELETE_RANGE = 10
KEEP_HISTORY = 11
SET_KEEPING_TTL = 12
INCREMENT_WITH_TTL = 13
KEEP_ELASTIC_HISTORY = 14
"""The kinds of operations. Never reuse a value. Each has a feature level in levels.py.

TRANSACT, DELETE_RANGE and those of KEEPING_HISTORY act only as the first one of a command."""

KEEPING_HISTORY = (KEEP_HISTORY, KEEP_ELASTIC_HISTORY)

TTL_IF_NEW = {SET_KEEPING_TTL: SET, INCREMENT_WITH_TTL: INCREMENT}
"""These have a TTL (8) for the case that they create the record, and then the content of the other kind."""

CONDITIONAL = 0x80
"""Added to the kind of an operation that has a condition."""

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
REFUSED = range(CONDITION_NOT_MET, READS_TOO_LARGE + 1)
"""The effects of operations that were refused and changed nothing."""

TOUCHED = 9
FOUND = 10
"""The effects of a TOUCH, and of a READ of a record that exists. After a DELETE_RANGE, FOUND has the next key."""

THEN = b"\x20"
OTHERWISE = b"\x21"
"""The branch that a transaction has taken."""

NUMBER_BYTES = 8

ROW = b"\x01"
EXPIRING_ROW = b"\x02"
ROW_HEAD_BYTES = 17
SIZE_BYTES = 4
NO_INDEXES = bytes(SIZE_BYTES)

Operation: TypeAlias = tuple[int, bytes, bytes]
"""(kind, key, content). The content of an INCREMENT is a signed number (8), that of a TOUCH a TTL in ms (8).

SET_WITH_TTL has a TTL and a record's content, CHECK_VALUE a value, TRANSACT the BRANCH_SIZES. DELETE_RANGE has the end
of a range that starts with the key. The others have none.
If the kind has CONDITIONAL, the content starts with the condition.
"""

IndexEntry: TypeAlias = tuple[str, bytes]
"""(name, value)."""

_COMMAND_HEAD = Struct(">BQI")
_OPERATION_HEAD = Struct(">BII")
_CONDITION = Struct(">BQ")
_read_size = Struct(">I").unpack_from
_ROW_HEAD = Struct(">cQQI")
"""With the size of the index entries."""
_OUTCOME_HEAD = Struct(">BQ8sQ")
BRANCH_SIZES = Struct(">HH")
"""The numbers of comparisons and of operations for THEN, which follow a TRANSACT. The rest is for OTHERWISE."""


class ConditionKind(IntEnum):
    """What a condition requires of the record. Never reuse a value."""

    ABSENT = 1
    PRESENT = 2
    VERSION = 3


class Condition(NamedTuple):
    """An operation takes effect only if its condition is met. `version` is 0 unless the kind is VERSION."""

    kind: ConditionKind
    version: int = 0

    def is_met(self, version: int) -> bool:
        """Whether a record with this version meets it; 0 if there is no record."""
        if self.kind is ConditionKind.VERSION:
            return version == self.version
        return (version == 0) == (self.kind is ConditionKind.ABSENT)


class Verdict(IntEnum):
    """What became of a command. The values are stored on disk: never reuse one.

    * `EXPIRED`: the anchor is older than the deduplication window. Nothing was applied.
    * `REUSED`: the request_id was used before with other operations.
    * `DEDUPE_FULL`: there was no room for the outcome.
    * `ABORTED`: the request was resolved before it was applied, so it will never be applied.
    * `OWNED`: the command names no user, and the outcome under its request_id belongs to one. Nothing was applied.
    """

    APPLIED = 1
    EXPIRED = 2
    REUSED = 3
    DEDUPE_FULL = 4
    ABORTED = 5
    OWNED = 6


class Command(msgspec.Struct):
    """The operations of one request for one group. They are applied atomically, and at most once per request_id.

    `operations` are encoded; `operation_count` is their number. `grows`: whether the stored data may increase by more
    than the outcome. Other commands are allowed on a full disk, because clients must be able to delete and to resolve.
    `is_resolve`: there are no operations. The command returns the outcome of the request. If the request was not
    applied yet, it never will be. `owner` is the name of the user whose request it is, empty if there are no users. It
    is None below feature level 2, and in the commands that nodes make for themselves.
    """

    request_id: bytes
    anchor_ms: int = 0
    operations: bytes = b""
    operation_count: int = 0
    grows: bool = False
    is_resolve: bool = False
    owner: bytes | None = None

    def encode(self) -> bytes:
        if self.owner is None:
            kind, owner = RESOLVE if self.is_resolve else MUTATE, b""
        else:
            kind, owner = OWNED_RESOLVE if self.is_resolve else OWNED_MUTATE, with_owner(self.owner, b"")
        head = _COMMAND_HEAD.pack(kind, self.anchor_ms, len(self.request_id))
        return head + self.request_id + owner + self.operations


class ParsedCommand(msgspec.Struct, frozen=True):
    """A command as the state machine applies it. The fingerprint has 8 bytes."""

    request_id: bytes
    anchor_ms: int
    operations: Sequence[Operation]
    fingerprint: bytes
    is_resolve: bool
    owner: bytes | None = None

    @property
    def operation_count(self) -> int:
        """See `Command`."""
        return len(self.operations)

    @property
    def grows(self) -> bool:
        """See `Command`."""
        return may_grow(self.operations)


def parse_command(encoded: bytes) -> ParsedCommand:
    """Raises UnknownCommand if the command is invalid or has parts that this version does not know.

    Leaders call it before they append the command of another node, because a command in the log that can't be parsed
    stops every replica.
    """
    try:
        kind, anchor_ms, size = _COMMAND_HEAD.unpack_from(encoded)
        start = _COMMAND_HEAD.size + size
        request_id, owner = encoded[_COMMAND_HEAD.size : start], None
        if kind in (OWNED_MUTATE, OWNED_RESOLVE):
            owner, _ = split_owner(encoded[start : start + OWNER_MARK])
            if owner is None:
                raise UnknownCommand("the command lacks its owner")
            kind, start = MUTATE if kind == OWNED_MUTATE else RESOLVE, start + 1 + len(owner)
        operations = parse_operations(encoded, start)
    except error as problem:
        raise UnknownCommand(f"{len(encoded)} bytes are not a valid command") from problem
    if kind not in (MUTATE, RESOLVE) or (kind == RESOLVE and operations):
        raise UnknownCommand("the command has parts that this version does not know")
    return ParsedCommand(request_id, anchor_ms, operations, xxh3_64_digest(encoded[start:]), kind == RESOLVE, owner)


def with_owner(owner: bytes, rest: bytes) -> bytes:
    """Put an owner, of less than 128 bytes, before the operations of a command or before an outcome."""
    return b"%c%b%b" % (OWNER_MARK + len(owner), owner, rest)


def split_owner(encoded: bytes) -> tuple[bytes | None, bytes]:
    """The inverse of `with_owner`. The owner is None if the bytes do not begin with a whole one."""
    end = encoded[0] - OWNER_MARK + 1 if encoded else 0
    return (encoded[1:end], encoded[end:]) if 0 < end <= len(encoded) else (None, encoded)


def parse_operations(encoded: bytes, start: int = 0) -> list[Operation]:
    """The operations that are encoded from `start` on. Raises UnknownCommand and struct.error."""
    operations: list[Operation] = []
    end = len(encoded)
    while start != end:
        kind, key_size, content_size = _OPERATION_HEAD.unpack_from(encoded, start)
        key_start = start + _OPERATION_HEAD.size
        content_start = key_start + key_size
        start = content_start + content_size
        content = encoded[content_start:start]
        is_valid = is_valid_content(content) if kind == SET else is_valid_operation(kind, content)
        if start > end or not is_valid:
            raise UnknownCommand("the command has an operation that this version does not know")
        operations.append((kind, encoded[key_start:content_start], content))
    return operations


def may_grow(operations: Sequence[Operation]) -> bool:
    """False if the operations only compare and delete. The outcome keeps a row that is read, so it must be deleted."""
    read = set()
    for kind, key, _ in operations:
        if kind == READ:
            read.add(key)
        elif kind & ~CONDITIONAL not in (DELETE, DELETE_RANGE, TRANSACT, CHECK, CHECK_VALUE):
            return True
    return bool(read) and not read <= {key for kind, key, _ in operations if kind & ~CONDITIONAL == DELETE}


def is_read_only(operations: Sequence[Operation]) -> bool:
    """Whether the operations change nothing, whatever their comparisons find."""
    return all(kind & ~CONDITIONAL in (TRANSACT, CHECK, CHECK_VALUE, READ) for kind, _, _ in operations)


def keeps_rows(operations: Sequence[Operation]) -> bool:
    """Whether the outcome must keep the rows that the operations read, because they can't be applied again."""
    return any(kind == READ for kind, _, _ in operations) and not is_read_only(operations)


def changed_keys(operations: bytes) -> list[bytes]:
    """The keys of encoded operations, in their order."""
    return [key for _, key, _ in parse_operations(operations)]


def is_valid_operation(kind: int, content: bytes) -> bool:
    """Whether the content fits the kind, which this version must know."""
    if kind == DELETE:
        return not content
    if kind & CONDITIONAL:
        try:
            _, content = split_condition(content)
        except ValueError:
            return False
        kind ^= CONDITIONAL
    if kind in TTL_IF_NEW:
        ttl_ms, content = split_ttl(content)
        return ttl_ms <= TTL_MS_MAX and is_valid_operation(TTL_IF_NEW[kind], content)
    if kind == SET:
        return is_valid_content(content)
    if kind in (SET_WITH_TTL, TOUCH):
        ttl_ms, rest = split_ttl(content)
        return ttl_ms <= TTL_MS_MAX and (len(content) == NUMBER_BYTES if kind == TOUCH else is_valid_content(rest))
    if kind in KEEPING_HISTORY:
        return not content
    sizes = {DELETE: 0, INCREMENT: NUMBER_BYTES, CHECK: 0, READ: 0, TRANSACT: BRANCH_SIZES.size}
    return kind in (CHECK_VALUE, DELETE_RANGE) or sizes.get(kind) == len(content)


def split_ttl(content: bytes) -> tuple[int, bytes]:
    """The TTL in ms of an operation that has one, 0 for none, and its content without it."""
    return int.from_bytes(content[:NUMBER_BYTES], "big"), content[NUMBER_BYTES:]


def split_condition(content: bytes) -> tuple[Condition, bytes]:
    """The condition of a conditional operation, and its content without it. Raises ValueError."""
    try:
        kind, version = _CONDITION.unpack_from(content)
    except error as problem:
        raise ValueError("the condition is incomplete") from problem
    return Condition(ConditionKind(kind), version), content[_CONDITION.size :]


def record_content(kind: int, content: bytes) -> bytes:
    """What a valid operation stores as the content of its record. Only a Set has one, others return no bytes."""
    if kind & CONDITIONAL:
        _, content = split_condition(content)
    if kind & ~CONDITIONAL in (SET_WITH_TTL, SET_KEEPING_TTL):
        return split_ttl(content)[1]
    return content if kind & ~CONDITIONAL == SET else b""


def is_valid_content(content: bytes) -> bool:
    """Whether the index entries of a content can be read."""
    if content[:SIZE_BYTES] == NO_INDEXES:
        return True
    try:
        for entry in split_indexes(content):
            if not entry.isascii():
                split_component(entry)[0].decode()
    except ValueError:
        return False
    return True


def encode_set(
    key: bytes, value: bytes, indexes: Iterable[IndexEntry] = (), condition: Condition | None = None, ttl_ms: int = 0
) -> bytes:
    """The operation that stores a record."""
    if ttl_ms:
        content = ttl_ms.to_bytes(NUMBER_BYTES, "big") + encode_content(value, indexes)
        return encode_operation(SET_WITH_TTL, key, content, condition)
    return encode_operation(SET, key, encode_content(value, indexes), condition)


def encode_set_keeping_ttl(
    key: bytes, value: bytes, indexes: Iterable[IndexEntry] = (), condition: Condition | None = None, ttl_ms: int = 0
) -> bytes:
    """The operation that stores a record without changing its expiry. `ttl_ms` is for a new one."""
    content = ttl_ms.to_bytes(NUMBER_BYTES, "big") + encode_content(value, indexes)
    return encode_operation(SET_KEEPING_TTL, key, content, condition)


def encode_delete(key: bytes, condition: Condition | None = None) -> bytes:
    """The operation that deletes a record."""
    return encode_operation(DELETE, key, b"", condition)


def encode_increment(key: bytes, delta: int, condition: Condition | None = None, ttl_ms: int = 0) -> bytes:
    """The operation that adds `delta`, a signed number of 64 bits, to a record. `ttl_ms` is for a new one."""
    content = delta.to_bytes(NUMBER_BYTES, "big", signed=True)
    if ttl_ms:
        return encode_operation(INCREMENT_WITH_TTL, key, ttl_ms.to_bytes(NUMBER_BYTES, "big") + content, condition)
    return encode_operation(INCREMENT, key, content, condition)


def encode_touch(key: bytes, ttl_ms: int, condition: Condition | None = None) -> bytes:
    """The operation that replaces the TTL of a record, or removes it if `ttl_ms` is 0."""
    return encode_operation(TOUCH, key, ttl_ms.to_bytes(NUMBER_BYTES, "big"), condition)


def encode_transaction(key: bytes, when: Sequence[bytes], then: Sequence[bytes], otherwise: Sequence[bytes]) -> bytes:
    """All operations of the command of a transaction. `key` is one of its keys."""
    head = encode_operation(TRANSACT, key, BRANCH_SIZES.pack(len(when), len(then)))
    return b"".join((head, *when, *then, *otherwise))


def encode_operation(kind: int, key: bytes, content: bytes = b"", condition: Condition | None = None) -> bytes:
    if condition is not None:
        kind |= CONDITIONAL
        content = _CONDITION.pack(*condition) + content
    return _OPERATION_HEAD.pack(kind, len(key), len(content)) + key + content


def kind_of(operation: bytes) -> int:
    """The kind of an encoded operation, without CONDITIONAL."""
    return operation[0] & ~CONDITIONAL


def key_of(operation: bytes) -> bytes:
    """The key of an encoded operation."""
    _, size, _ = _OPERATION_HEAD.unpack_from(operation)
    return operation[_OPERATION_HEAD.size : _OPERATION_HEAD.size + size]


def encode_content(value: bytes, indexes: Iterable[IndexEntry] = ()) -> bytes:
    encoded = b""
    for name, entry_value in indexes:
        entry = escape(name.encode()) + escape(entry_value)
        encoded += len(entry).to_bytes(SIZE_BYTES, "big") + entry
    return len(encoded).to_bytes(SIZE_BYTES, "big") + encoded + value


def value_of(content: bytes) -> bytes:
    """The value in a content that is valid."""
    return content[SIZE_BYTES + int.from_bytes(content[:SIZE_BYTES], "big") :]


def split_indexes(content: bytes) -> list[bytes]:
    """The encoded index entries of a content. Each is what an index key has between its prefix and the record's key.

    Raises ValueError if they can't be read.
    """
    start, entries = SIZE_BYTES, []
    try:
        end = start + _read_size(content)[0]
        while start < end:
            entry_start = start + SIZE_BYTES
            start = entry_start + _read_size(content, start)[0]
            entry = content[entry_start:start]
            if entry.count(END) != 2 or entry[-2:] != END:
                raise ValueError("an index entry is not a name and a value")
            entries.append(entry)
    except error as problem:
        raise ValueError("the index entries are incomplete") from problem
    if start != end or end > len(content):
        raise ValueError("the index entries are incomplete")
    return entries


class StoredRecord(NamedTuple):
    """A record as its row stores it.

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


def decode_indexes(content: bytes) -> list[IndexEntry]:
    """The index entries of a content, in the order in which the client sent them. Raises ValueError."""
    entries: list[IndexEntry] = []
    for entry in split_indexes(content):
        name, value, _ = entry.split(END)
        if b"\x00\xff" in entry:
            name, value = split_component(name + END)[0], split_component(value + END)[0]
        entries.append((name.decode(), value))
    return entries


class OperationResult(msgspec.Struct, frozen=True):
    """The version of the change, 0 if there was none, and whether the key existed before.

    `number` is the new number after an INCREMENT. `refusal` is the reason why the operation changed nothing, one of
    REFUSED. Then, and after a TOUCH, `version` is the present one. `row` is what a READ has found.
    """

    version: int
    existed: bool
    number: int = 0
    refusal: int = 0
    row: bytes | None = None


class Outcome(msgspec.Struct, frozen=True):
    """The outcome of a command, stored as its deduplication record. Only an APPLIED command has results.

    `succeeded` says whether the comparisons of a transaction held. It is None for other commands.
    """

    verdict: Verdict
    log_time_ms: int
    fingerprint: bytes = bytes(8)
    results: Sequence[OperationResult] = ()
    succeeded: bool | None = None


def encode_effect(kind: int, number: int) -> bytes:
    """An effect that is followed by a version or a size."""
    return bytes([kind]) + number.to_bytes(NUMBER_BYTES, "big")


def encode_outcome(
    verdict: Verdict, log_time_ms: int, fingerprint: bytes = bytes(8), version: int = 0, effects: bytes = b""
) -> bytes:
    """`version` is that of the first change."""
    return _OUTCOME_HEAD.pack(verdict, log_time_ms, fingerprint, version) + effects


def decode_outcome(encoded: bytes) -> Outcome:
    """Raises ValueError if it can't be read."""
    try:
        verdict, log_time_ms, fingerprint, version = _OUTCOME_HEAD.unpack_from(encoded)
    except error as problem:
        raise ValueError("it is not an outcome") from problem
    results: list[OperationResult] = []
    position, end, succeeded = _OUTCOME_HEAD.size, len(encoded), None
    while position < end:
        effect = encoded[position]
        position += 1
        if effect in (CREATED, CHANGED):
            results.append(OperationResult(version, effect == CHANGED))
            version += 1
        elif effect == UNCHANGED:
            results.append(OperationResult(0, existed=False))
        elif effect in THEN + OTHERWISE:
            succeeded = effect in THEN
        elif effect == FOUND:
            start = position + NUMBER_BYTES
            position = start + int.from_bytes(encoded[position:start], "big")
            if position > end:
                raise ValueError("an effect is incomplete")
            results.append(OperationResult(0, existed=True, row=encoded[start:position]))
        else:
            value = encoded[position : position + NUMBER_BYTES]
            results.append(_rare_result(effect, value, version))
            version += effect & COUNTED != 0
            position += NUMBER_BYTES
    return Outcome(Verdict(verdict), log_time_ms, fingerprint, results, succeeded)


def _rare_result(effect: int, value: bytes, version: int) -> OperationResult:
    """The result of an effect that is followed by a value. Raises ValueError if it can't be read."""
    if len(value) != NUMBER_BYTES:
        raise ValueError("an effect is incomplete")
    if effect in (CREATED | COUNTED, CHANGED | COUNTED):
        return OperationResult(version, effect == CHANGED | COUNTED, int.from_bytes(value, "big", signed=True))
    if effect == TOUCHED:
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
    """The fingerprint in an encoded outcome."""
    return outcome[9:17]
