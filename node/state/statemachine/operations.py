"""The commands of a log and their operations: the one table of opcodes, and their format (docs/internals/formats.md).

A command contains the *content* of a record exactly as the row stores it (encoding.py). Replicas therefore copy it as
it is: nothing that a client has sent is parsed and encoded again. Numbers are unsigned and big-endian.

    command     kind (1) | anchor in ms (8) | size of request_id (4) | request_id | owner if OWNED | operations
    owner       128 + size of the user's name (1) | name
    operation   kind (1) | size of key (4) | size of the rest (4) | key | condition if CONDITIONAL | TTL (8) | operand
    condition   kind (1) | version (8)
    wrapped     WRAPPED (1) | stamp of the catalog (8) | size of the command (4) | command | additions
    step        STEP (1) | zeros (8) | size of the step (4) | TransactionStep | command; it may be wrapped
    addition    position of an operation (4) | kind (1) | size (4) | content
                For ENTRIES the content has derived entries as a row stores them, and for a REFUSAL its message.

A new kind of operation needs a number, a row of `OPCODES` and a function that encodes it here, and its effect on a
record in evaluation.py.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, IntEnum, auto
from struct import Struct, error
from typing import NamedTuple, TypeAlias

import msgspec
from xxhash import xxh3_64_digest

from ringhold.api.limits import TTL_MS_MAX
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import BackupCommand, IndexCommand, TransactionStep
from ringhold.core.wire.commands import NO_ANCHOR

from .backup_commands import BACKUP_COMMAND, parse_backup_command
from .catalog import INDEX_COMMAND, parse_index_command
from .contract import UnknownCommand
from .encoding import (
    NOT_INDEXABLE,
    NUMBER_BYTES,
    OVER_QUOTA,
    PATCHES_TOO_LARGE,
    IndexEntry,
    StoredRecord,
    encode_content,
    encode_refusal,
    is_valid_content,
    is_valid_derived,
    with_derived,
)
from .patches import is_valid_edited, is_valid_requested, is_valid_result, with_result
from .steps import ANCHOR_MS_MAX, parse_step

MUTATE = 1
RESOLVE = 2
OWNED_MUTATE = 3
OWNED_RESOLVE = 4
WRAPPED = 5
PATCHING = 7
STEP = 10
ANCHORING_MUTATE = 11
ANCHORING_PATCHING = 12
"""The kinds of commands, besides the _UPKEEP_KINDS below. Never reuse a value. PATCHING is an OWNED_MUTATE
that may have patches, so that no other command is searched for them. The two ANCHORING kinds are an OWNED_MUTATE and a
PATCHING that find the anchor of their request themselves (anchor_notes.py)."""

OUTCOME_SWEEP = bytes([13])
"""The whole command that sweeps the table of outcomes (dedupe.py)."""

PURGE = bytes([15])
"""The first byte of the command of a purge, which a revision (8) follows. From feature level 9 on."""

_UPKEEP_KINDS = (INDEX_COMMAND, BACKUP_COMMAND, OUTCOME_SWEEP, PURGE)

LEADER_KINDS = (bytes([WRAPPED]), *_UPKEEP_KINDS)
"""The first bytes of the commands that only the leader of their group makes."""

ENTRIES = 1
REFUSAL = 2
PATCH_RESULT = 3
TOO_MUCH = 4
PREDECESSOR = 5
"""The kinds of additions: derived entries; why a record can't be indexed; see patches.py; why a patch was not computed;
a command without operations that names the request which must have an outcome first. That one comes last, with the
number of operations as its position."""

FULL_QUOTA = 6
"""The addition that refuses an operation, with the quota that it would exceed (quotas.py)."""

PRECISE_CONFLICTS = 7
"""The addition that selects the precise rule for all CHECK_RANGES (range_checks.py). It is empty, and has the position
of a PREDECESSOR. Only commands in logs and stored transactions from before feature level 5 lack it."""

Addition: TypeAlias = tuple[int, int, bytes]
"""What a leader adds to an operation: (its position in the command, kind, content)."""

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
DELETE_MATCHING = 15
PATCH = 16
RESTORE = 17
COMPARE_NUMBER = 18
COMPARE_FIELD = 19
INDEX_RECORD = 20
DELETE_FILTERED = 21
EDIT = 22
STANDBY_STEP = 23
CHECK_RANGES = 24
NOTE = 25
LIMIT_HISTORY = 26
FIT_HISTORY = 27
GUARD = 28
"""The kinds of operations. Never reuse a value. Their order means nothing."""

REFUSE = 0x7F
"""Takes the place of an operation that the leader refuses, and has its effect. No command encodes it."""

CONDITIONAL = 0x80
"""Added to the kind of an operation that has a condition."""

_COMMAND_HEAD = Struct(">BQI")
_HEAD_BYTES = _COMMAND_HEAD.size
_OPERATION_HEAD = Struct(">BII")
KEY_AT = _OPERATION_HEAD.size
_ADDITION_HEAD = Struct(">IBI")
_CONDITION = Struct(">BQ")
RESTORED_HEAD = Struct(">?QQ")
"""Whether a RESTORE replaces another record, and the version and the create version of its own."""
_RESTORE_START = Struct(">Q?QQ")
RESTORED_VERSION_AT, RESTORED_CONTENT_AT = NUMBER_BYTES + 1, _RESTORE_START.size
"""Offsets in a RESTORE without a condition, which begins with its TTL. From the version on it equals the row."""
BRANCH_SIZES = Struct(">HH")
"""The numbers of comparisons and of operations for THEN, which follow a TRANSACT. The rest is for OTHERWISE."""
HISTORY_TERMS = Struct(">?QQQ")
"""Whether a LIMIT_HISTORY or a FIT_HISTORY is for a watcher, and the numbers of its `Terms` (history.py)."""


class Acts(Enum):
    """How an operation changes its group.

    * `PLAINLY`: it stores or deletes its record, whatever was there.
    * `ON_RECORD`: what it stores depends on the stored record or on the log time.
    * `ON_GROUP`: on no single record, and only as the first operation of a command, without a condition.
    * `NEVER`: it changes nothing. It compares, reads, or says which of the following operations run.
    """

    PLAINLY = auto()
    ON_RECORD = auto()
    ON_GROUP = auto()
    NEVER = auto()


class Operand(Enum):
    """What an operation has after its condition and its TTL.

    `CONTENT` is that of a record, `NUMBER` is signed (8), `BRANCHES` are the BRANCH_SIZES. `BYTES` are the value that
    is compared, or the end of a range that starts with the key. patches.py describes `PATCH` and `EDITS`. `RESTORED` is
    the RESTORED_HEAD and a content. `ENTRIES` are the stamp of a catalog (8), and derived entries of one index.
    `TERMS` are the HISTORY_TERMS.

    The `BYTES` of a COMPARE_NUMBER are the operator (1) and the number as text. Those of a DELETE_MATCHING are lists of
    ranges of index entries: it deletes a record that has an entry in a range of each list. Those of a CHECK_RANGES
    are a read token (range_checks.py). Those of a NOTE are only stored in the outcome of its command
    (gateway/bulk/first_notes.py).

    A GUARD precedes a comparison that must hold for either branch to run (branches.py). Guards come first, and differ
    between the repetitions of a request. So their `NUMBER` is the fingerprint that the command has without them.
    """

    NONE = auto()
    CONTENT = auto()
    NUMBER = auto()
    BRANCHES = auto()
    BYTES = auto()
    PATCH = auto()
    EDITS = auto()
    RESTORED = auto()
    ENTRIES = auto()
    TERMS = auto()


class Entries(Enum):
    """How an operation keeps a record's entries in declared indexes true to its value (P15).

    Replicas never parse JSON, so a new value can get entries only from the leader (replication/additions.py).

    * `KEPT`: the value stays, and so do its entries.
    * `DELETED`: they are deleted with the record.
    * `DERIVED`: the operand has the new value, and the leader derives the entries from it.
    * `PATCHED`: the leader computes the new value from the stored one, together with its entries (patch_results.py).
    * `NUMBER`: the old and the new value are bare numbers, which have no fields to index.
    * `BUILT`: the value stays, and the operand has its entries for an index that is being built.
    """

    KEPT = auto()
    DELETED = auto()
    DERIVED = auto()
    PATCHED = auto()
    NUMBER = auto()
    BUILT = auto()


_OPERAND_SIZES = {Operand.NONE: 0, Operand.NUMBER: NUMBER_BYTES, Operand.BRANCHES: BRANCH_SIZES.size}


@dataclass(frozen=True, slots=True)
class Opcode:
    """The static properties of a kind of operation. No field has a default, so that each one is decided.

    `level` is the feature level that it needs (levels.py). `has_ttl`: a TTL in ms precedes the operand, 0 for none.
    `needs_space`: the records may grow, so a full disk rejects it, and a full quota if they do grow (quotas.py).
    """

    acts: Acts
    operand: Operand
    entries: Entries
    level: int
    has_ttl: bool
    needs_space: bool


OPCODES: Mapping[int, Opcode] = {
    SET: Opcode(Acts.PLAINLY, Operand.CONTENT, Entries.DERIVED, level=1, has_ttl=False, needs_space=True),
    DELETE: Opcode(Acts.PLAINLY, Operand.NONE, Entries.DELETED, level=1, has_ttl=False, needs_space=False),
    INCREMENT: Opcode(Acts.ON_RECORD, Operand.NUMBER, Entries.NUMBER, level=1, has_ttl=False, needs_space=True),
    SET_WITH_TTL: Opcode(Acts.ON_RECORD, Operand.CONTENT, Entries.DERIVED, level=1, has_ttl=True, needs_space=True),
    TOUCH: Opcode(Acts.ON_RECORD, Operand.NONE, Entries.KEPT, level=1, has_ttl=True, needs_space=True),
    CHECK: Opcode(Acts.NEVER, Operand.NONE, Entries.KEPT, level=1, has_ttl=False, needs_space=False),
    CHECK_VALUE: Opcode(Acts.NEVER, Operand.BYTES, Entries.KEPT, level=1, has_ttl=False, needs_space=False),
    READ: Opcode(Acts.NEVER, Operand.NONE, Entries.KEPT, level=1, has_ttl=False, needs_space=False),
    TRANSACT: Opcode(Acts.NEVER, Operand.BRANCHES, Entries.KEPT, level=1, has_ttl=False, needs_space=False),
    DELETE_RANGE: Opcode(Acts.ON_GROUP, Operand.BYTES, Entries.DELETED, level=1, has_ttl=False, needs_space=False),
    KEEP_HISTORY: Opcode(Acts.ON_GROUP, Operand.NONE, Entries.KEPT, level=1, has_ttl=False, needs_space=False),
    SET_KEEPING_TTL: Opcode(Acts.ON_RECORD, Operand.CONTENT, Entries.DERIVED, level=2, has_ttl=True, needs_space=True),
    INCREMENT_WITH_TTL: Opcode(Acts.ON_RECORD, Operand.NUMBER, Entries.NUMBER, level=2, has_ttl=True, needs_space=True),
    KEEP_ELASTIC_HISTORY: Opcode(Acts.ON_GROUP, Operand.NONE, Entries.KEPT, level=2, has_ttl=False, needs_space=False),
    DELETE_MATCHING: Opcode(Acts.ON_RECORD, Operand.BYTES, Entries.DELETED, level=2, has_ttl=False, needs_space=False),
    PATCH: Opcode(Acts.ON_RECORD, Operand.PATCH, Entries.PATCHED, level=2, has_ttl=True, needs_space=True),
    RESTORE: Opcode(Acts.ON_RECORD, Operand.RESTORED, Entries.DERIVED, level=2, has_ttl=True, needs_space=True),
    COMPARE_NUMBER: Opcode(Acts.NEVER, Operand.BYTES, Entries.KEPT, level=2, has_ttl=False, needs_space=False),
    COMPARE_FIELD: Opcode(Acts.NEVER, Operand.PATCH, Entries.KEPT, level=2, has_ttl=False, needs_space=False),
    INDEX_RECORD: Opcode(Acts.ON_RECORD, Operand.ENTRIES, Entries.BUILT, level=2, has_ttl=False, needs_space=True),
    DELETE_FILTERED: Opcode(Acts.ON_RECORD, Operand.PATCH, Entries.DELETED, level=3, has_ttl=False, needs_space=False),
    EDIT: Opcode(Acts.ON_RECORD, Operand.EDITS, Entries.PATCHED, level=3, has_ttl=True, needs_space=True),
    STANDBY_STEP: Opcode(Acts.NEVER, Operand.NUMBER, Entries.KEPT, level=3, has_ttl=False, needs_space=False),
    CHECK_RANGES: Opcode(Acts.NEVER, Operand.BYTES, Entries.KEPT, level=4, has_ttl=False, needs_space=False),
    NOTE: Opcode(Acts.ON_GROUP, Operand.BYTES, Entries.KEPT, level=4, has_ttl=False, needs_space=False),
    LIMIT_HISTORY: Opcode(Acts.ON_GROUP, Operand.TERMS, Entries.KEPT, level=9, has_ttl=False, needs_space=False),
    FIT_HISTORY: Opcode(Acts.ON_GROUP, Operand.TERMS, Entries.KEPT, level=10, has_ttl=False, needs_space=False),
    GUARD: Opcode(Acts.NEVER, Operand.NUMBER, Entries.KEPT, level=10, has_ttl=False, needs_space=False),
}

PLAIN_KINDS = frozenset(kind for kind, opcode in OPCODES.items() if opcode.acts is Acts.PLAINLY)
READING_KINDS = frozenset(
    kind | mark for kind, opcode in OPCODES.items() if opcode.acts is Acts.NEVER for mark in (0, CONDITIONAL)
)
GROUP_KINDS = frozenset(kind for kind, opcode in OPCODES.items() if opcode.acts is Acts.ON_GROUP)
_KEEPING_ENTRIES = {kind for kind, opcode in OPCODES.items() if opcode.entries is Entries.KEPT} - GROUP_KINDS
CONTENT_KEEPING_KINDS = frozenset(kind | mark for kind in (*_KEEPING_ENTRIES, REFUSE) for mark in (0, CONDITIONAL))
"""The kinds that leave the value and the index entries of a record as they are."""
VALUE_PATCHING_KINDS = frozenset(kind for kind, opcode in OPCODES.items() if opcode.entries is Entries.PATCHED)
_NEEDING_JSON = (*VALUE_PATCHING_KINDS, COMPARE_FIELD, DELETE_FILTERED)
PATCH_KINDS = frozenset(kind | mark for kind in _NEEDING_JSON for mark in (0, CONDITIONAL))
"""The operations that need JSON, so that the leader computes their results."""

_BARE_SIZES = {
    kind: _OPERAND_SIZES.get(opcode.operand)
    for kind, opcode in OPCODES.items()
    if not opcode.has_ttl and opcode.operand in (*_OPERAND_SIZES, Operand.BYTES)
}
"""The kinds whose rest is valid if it has this size; None for any size."""
_WITH_CONTENT = frozenset(kind for kind, opcode in OPCODES.items() if opcode.entries is Entries.DERIVED)

Operation: TypeAlias = tuple[int, bytes, bytes]
"""(kind, key, the rest): the condition if the kind has CONDITIONAL, the TTL if its opcode has one, and the operand."""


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


CONDITIONAL_SET = SET | CONDITIONAL
IF_ABSENT = _CONDITION.pack(ConditionKind.ABSENT, 0)
"""An import writes every row as a CONDITIONAL_SET whose rest begins with this, so that case has short ways."""


class Command(msgspec.Struct):
    """The operations of one request for one group. They are applied atomically, and at most once per request_id.

    `operations` are encoded; `operation_count` is their number. `is_resolve`: there are no operations. The command
    returns the outcome of the request. If the request was not applied yet, it never will be. `owner` is the name of the
    user whose request it is, empty if there are no users. It is None in the commands that nodes make for themselves,
    and in logs of feature level 1. `has_patches` must be set if an operation is of PATCH_KINDS, and needs an owner.
    `step` makes it a step of a transaction over partitions.

    `finds_anchor`: replicas use the anchor of the request's first attempt (anchor_notes.py), and the command has
    `sent_ms` in place of an anchor. It needs an owner, and is neither a step nor a resolution.
    router/anchors.py lists all meanings of `anchor_ms`.
    """

    request_id: bytes
    anchor_ms: int = NO_ANCHOR
    operations: bytes = b""
    operation_count: int = 0
    is_resolve: bool = False
    owner: bytes | None = None
    has_patches: bool = False
    step: TransactionStep | None = None
    finds_anchor: bool = False

    @property
    def sent_ms(self) -> int:
        """The log time at which the gateway sent a command that `finds_anchor`."""
        assert self.finds_anchor
        return self.anchor_ms

    def leave_anchor_to_replicas(self, sent_ms: int) -> None:
        self.anchor_ms, self.finds_anchor = sent_ms, True

    def use_anchor(self, anchor_ms: int) -> None:
        self.anchor_ms, self.finds_anchor = anchor_ms, False

    def encode(self) -> bytes:
        if self.owner is None:
            kind, owner = RESOLVE if self.is_resolve else MUTATE, b""
        elif self.finds_anchor:
            kind, owner = ANCHORING_PATCHING if self.has_patches else ANCHORING_MUTATE, with_owner(self.owner, b"")
        else:
            kind = OWNED_RESOLVE if self.is_resolve else PATCHING if self.has_patches else OWNED_MUTATE
            owner = with_owner(self.owner, b"")
        head = _COMMAND_HEAD.pack(kind, self.anchor_ms, len(self.request_id))
        if self.step is not None:
            step = self.step.SerializeToString()
            head = _COMMAND_HEAD.pack(STEP, 0, len(step)) + step + head
        return head + self.request_id + owner + self.operations


class ParsedCommand(msgspec.Struct, frozen=True):
    """A command as the state machine applies it. The fingerprint has 8 bytes.

    The operations of a wrapped command contain its additions. Those of an `index_command` only name its keys.
    It is applied only if the request of its `predecessor` has an outcome. One with a `step` keeps its `logged` bytes,
    and has the name of the step's kind as `step_kind`.
    """

    request_id: bytes
    anchor_ms: int
    operations: Sequence[Operation]
    fingerprint: bytes
    is_resolve: bool
    owner: bytes | None = None
    catalog_stamp: int = 0
    index_command: IndexCommand | None = None
    has_patches: bool = False
    predecessor: "ParsedCommand | None" = None
    has_precise_conflicts: bool = False
    finds_anchor: bool = False
    backup_command: BackupCommand | None = None
    step: TransactionStep | None = None
    logged: bytes = b""
    step_kind: str = ""
    is_outcome_sweep: bool = False
    purge_until: int | None = None

    @property
    def sent_ms(self) -> int:
        """The log time at which the gateway sent a command that `finds_anchor`."""
        assert self.finds_anchor
        return self.anchor_ms

    @property
    def operation_count(self) -> int:
        return len(self.operations)


def parse_command(encoded: bytes) -> ParsedCommand:
    """Decode a command. Raises UnknownCommand if it is invalid or has parts that this version does not know.

    Leaders call it before they append the command of another node, because a command in the log that can't be parsed
    stops every replica.
    """
    if encoded[:1] in _UPKEEP_KINDS:
        return _parse_upkeep(encoded)
    logged, stamp, additions, predecessor, step = encoded, 0, b"", None, None
    has_precise_conflicts = False
    try:
        kind, anchor_ms, size = _COMMAND_HEAD.unpack_from(encoded)
        if kind == WRAPPED:
            if (end := _HEAD_BYTES + size) > len(encoded):
                raise UnknownCommand("the wrapped command is incomplete")
            stamp, encoded, additions = anchor_ms, encoded[_HEAD_BYTES:end], encoded[end:]
            kind, anchor_ms, size = _COMMAND_HEAD.unpack_from(encoded)
        if kind == STEP:
            step, encoded = encoded[_HEAD_BYTES : _HEAD_BYTES + size], encoded[_HEAD_BYTES + size :]
            kind, anchor_ms, size = _COMMAND_HEAD.unpack_from(encoded)
        start = _HEAD_BYTES + size
        request_id, owner = encoded[_HEAD_BYTES:start], None
        has_patches = kind in (PATCHING, ANCHORING_PATCHING)
        finds_anchor = kind in (ANCHORING_MUTATE, ANCHORING_PATCHING)
        if kind in (OWNED_MUTATE, OWNED_RESOLVE, PATCHING) or finds_anchor:
            owner, _ = split_owner(encoded[start : start + OWNER_MARK])
            if owner is None:
                raise UnknownCommand("the command lacks its owner")
            kind, start = RESOLVE if kind == OWNED_RESOLVE else MUTATE, start + 1 + len(owner)
        operations = parse_operations(encoded, start, has_patches)
        if additions:
            predecessor, has_precise_conflicts = _merge_additions(operations, additions)
            has_patches = has_patches and any(each[0] in PATCH_KINDS for each in operations)  # all may be refused
    except error as problem:
        raise UnknownCommand(f"{len(encoded)} bytes are not a valid command") from problem
    if kind not in (MUTATE, RESOLVE) or (kind == RESOLVE and operations) or (finds_anchor and step is not None):
        raise UnknownCommand("the command has parts that this version does not know")
    is_guarded = len(operations) > 1 and operations[1][0] == GUARD
    fingerprint = operations[1][2] if is_guarded else xxh3_64_digest(encoded[start:])
    command = ParsedCommand(
        request_id,
        anchor_ms,
        operations,
        fingerprint,
        kind == RESOLVE,
        owner,
        stamp,
        None,
        has_patches,
        predecessor,
        has_precise_conflicts,
        finds_anchor,
    )
    return command if step is None else _with_step(command, step, logged)


def _with_step(command: ParsedCommand, encoded_step: bytes, logged: bytes) -> ParsedCommand:
    """Add the step of a transaction to a parsed command. Raises UnknownCommand."""
    step, operations = parse_step(encoded_step, command.request_id, is_resolve=command.is_resolve), command.operations
    kind = step.WhichOneof("kind")
    assert kind is not None, "a step without a kind is not valid"
    if operations and kind == "prepare" and not is_transaction(operations):
        raise UnknownCommand("the operations of a part are no transaction")
    if command.anchor_ms >= ANCHOR_MS_MAX:
        raise UnknownCommand("the anchor of a step is invalid")
    fingerprint = (kind == "decide" and step.decide.fingerprint) or command.fingerprint
    return msgspec.structs.replace(command, step=step, step_kind=kind, logged=logged, fingerprint=fingerprint)


def _parse_upkeep(encoded: bytes) -> ParsedCommand:
    """A command that belongs to no request, and so has no stored outcome. Raises UnknownCommand."""
    if encoded[:1] == OUTCOME_SWEEP:
        if encoded != OUTCOME_SWEEP:
            raise UnknownCommand("the sweep has parts that this version does not know")
        return ParsedCommand(b"", 0, (), bytes(8), is_resolve=False, is_outcome_sweep=True)
    if encoded[:1] == PURGE:
        if len(encoded) != len(encode_purge(0)):
            raise UnknownCommand("the command of a purge has parts that this version does not know")
        return ParsedCommand(b"", 0, (), bytes(8), is_resolve=False, purge_until=int.from_bytes(encoded[1:], "big"))
    if encoded[:1] == BACKUP_COMMAND:
        return ParsedCommand(b"", 0, (), bytes(8), is_resolve=False, backup_command=parse_backup_command(encoded))
    parsed = parse_index_command(encoded)
    keys = [(CHECK, record.key, b"") for record in parsed.step.records]
    return ParsedCommand(b"", 0, keys, bytes(8), is_resolve=False, index_command=parsed)


def encode_purge(until_revision: int) -> bytes:
    """The command that sweeps the outcomes and, unless the revision is 0, forgets some of what was kept up to it."""
    return PURGE + until_revision.to_bytes(NUMBER_BYTES, "big")


def wrap_command(encoded: bytes, catalog_stamp: int, additions: Iterable[Addition]) -> bytes:
    """The command that a leader appends for a client's if it has patches, or the partition has declared indexes."""
    parts = [_COMMAND_HEAD.pack(WRAPPED, catalog_stamp, len(encoded)), encoded]
    for position, kind, content in additions:
        parts += (_ADDITION_HEAD.pack(position, kind, len(content)), content)
    return b"".join(parts)


def _merge_additions(operations: list[Operation], encoded: bytes) -> tuple[ParsedCommand | None, bool]:
    """Put the additions of a wrapped command into its operations.

    Returns its predecessor, if any, and whether it has PRECISE_CONFLICTS. Raises UnknownCommand and struct.error.
    """
    start, last = 0, -1
    has_precise_conflicts = False
    while start != len(encoded):
        position, addition, size = _ADDITION_HEAD.unpack_from(encoded, start)
        start += _ADDITION_HEAD.size + size
        added = encoded[start - size : start]
        if addition == PREDECESSOR and (position, start) == (len(operations), len(encoded)):
            if added[:1] in LEADER_KINDS:
                raise UnknownCommand("the predecessor is not the command of a client")
            return parse_command(added), has_precise_conflicts
        if addition == PRECISE_CONFLICTS and last < position == len(operations) and not size:
            last, has_precise_conflicts = position, True
            continue
        if start > len(encoded) or not last < position < len(operations):
            raise UnknownCommand("an addition is incomplete, or belongs to no operation")
        last, operations[position] = position, with_addition(operations[position], addition, added)
    return None, has_precise_conflicts


def with_addition(operation: Operation, addition: int, added: bytes) -> Operation:
    """A valid operation as replicas apply it with what the leader has added. Raises UnknownCommand."""
    kind, key, rest = operation
    if addition == FULL_QUOTA and needs_space([operation]):
        return REFUSE, key, encode_refusal(OVER_QUOTA, added)
    if content := rest if kind == SET else record_content(kind, rest):
        if addition == ENTRIES and is_valid_derived(added):
            return kind, key, rest[: -len(content)] + with_derived(content, added)
        if addition == REFUSAL:
            return REFUSE, key, encode_refusal(NOT_INDEXABLE, added)
    elif kind in PATCH_KINDS:
        if addition == PATCH_RESULT and is_valid_result(added):
            requested = split_operation(kind, rest)[2]
            return kind, key, rest[: -len(requested)] + with_result(requested, added)
        if addition == TOO_MUCH:
            return REFUSE, key, encode_refusal(PATCHES_TOO_LARGE, added)
    raise UnknownCommand("the command has an addition that this version does not know")


def with_owner(owner: bytes, rest: bytes) -> bytes:
    """Put an owner, of less than 128 bytes, before the operations of a command or before an outcome."""
    return b"%c%b%b" % (OWNER_MARK + len(owner), owner, rest)


def split_owner(encoded: bytes) -> tuple[bytes | None, bytes]:
    """The inverse of `with_owner`. The owner is None if the bytes do not begin with a whole one."""
    end = encoded[0] - OWNER_MARK + 1 if encoded else 0
    return (encoded[1:end], encoded[end:]) if 0 < end <= len(encoded) else (None, encoded)


def parse_operations(encoded: bytes, start: int = 0, may_patch: bool = True) -> list[Operation]:
    """The operations that are encoded from `start` on. Raises UnknownCommand and struct.error."""
    operations: list[Operation] = []
    end = len(encoded)
    while start != end:
        kind, key_size, content_size = _OPERATION_HEAD.unpack_from(encoded, start)
        key_start = start + _OPERATION_HEAD.size
        content_start = key_start + key_size
        start = content_start + content_size
        content = encoded[content_start:start]
        if kind == SET:
            is_valid = is_valid_content(content)
        elif kind == CONDITIONAL_SET and content.startswith(IF_ABSENT):  # as below, but faster
            is_valid = is_valid_content(content[_CONDITION.size :])
        elif kind == RESTORE:  # as below, but faster
            ttl_ms, _, version, created = _RESTORE_START.unpack_from(content)
            is_valid = ttl_ms <= TTL_MS_MAX and 0 < created <= version
            is_valid = is_valid and is_valid_content(content[RESTORED_CONTENT_AT:])
        else:
            is_valid = is_valid_operation(kind, content) and (may_patch or kind not in PATCH_KINDS)
        if start > end or not is_valid:
            raise UnknownCommand("the command has an operation that this version does not know")
        operations.append((kind, encoded[key_start:content_start], content))
    return operations


def is_valid_operation(kind: int, rest: bytes) -> bool:
    """Whether this version knows the kind, and the rest of the operation fits it."""
    if kind in _BARE_SIZES:  # as below, but faster
        return _BARE_SIZES[kind] in (None, len(rest))
    try:
        _, ttl_ms, operand = split_operation(kind, rest)
    except ValueError:
        return False
    if ttl_ms > TTL_MS_MAX:
        return False
    expected = OPCODES[kind & ~CONDITIONAL].operand
    if expected is Operand.CONTENT:
        return is_valid_content(operand)
    if expected in (Operand.PATCH, Operand.EDITS):
        return is_valid_requested(operand) if expected is Operand.PATCH else is_valid_edited(operand)
    if expected is Operand.RESTORED:
        if not is_valid_content(operand[RESTORED_HEAD.size :]):
            return False
        _, version, create_version = RESTORED_HEAD.unpack_from(operand)
        return bool(0 < create_version <= version)
    if expected is Operand.ENTRIES:
        return len(operand) > NUMBER_BYTES and is_valid_derived(operand[NUMBER_BYTES:])
    if expected is Operand.TERMS:
        return len(operand) == HISTORY_TERMS.size and all(
            0 < each < 2**62 for each in HISTORY_TERMS.unpack(operand)[1:]
        )
    return expected is Operand.BYTES or len(operand) == _OPERAND_SIZES[expected]


def split_operation(kind: int, rest: bytes) -> tuple[Condition | None, int, bytes]:
    """The condition of an operation, its TTL in ms or 0, and its operand. Raises ValueError."""
    opcode, condition, ttl_ms = OPCODES.get(kind & ~CONDITIONAL), None, 0
    if opcode is None:
        raise ValueError(f"unknown kind {kind}")
    if kind & CONDITIONAL:
        if len(rest) < _CONDITION.size:
            raise ValueError("the condition is incomplete")
        required, version = _CONDITION.unpack_from(rest)
        condition, rest = Condition(ConditionKind(required), version), rest[_CONDITION.size :]
    if opcode.has_ttl:
        if len(rest) < NUMBER_BYTES:
            raise ValueError("the TTL is incomplete")
        ttl_ms, rest = int.from_bytes(rest[:NUMBER_BYTES], "big"), rest[NUMBER_BYTES:]
    return condition, ttl_ms, rest


def without_condition(operation: Operation) -> Operation:
    kind, key, rest = operation
    return (kind & ~CONDITIONAL, key, rest[_CONDITION.size :]) if kind & CONDITIONAL else operation


def is_transaction(operations: Sequence[Operation]) -> bool:
    return bool(operations) and operations[0][0] == TRANSACT


def compares_ranges(operations: Sequence[Operation]) -> bool:
    return any(kind == CHECK_RANGES for kind, _, _ in operations)


def split_transaction(
    operations: Sequence[Operation],
) -> tuple[Sequence[Operation], Sequence[Operation], Sequence[Operation]]:
    """The comparisons and the two branches of operations that begin with a TRANSACT."""
    compared, then = BRANCH_SIZES.unpack(operations[0][2])
    return (
        operations[1 : 1 + compared],
        operations[1 + compared : 1 + compared + then],
        operations[1 + compared + then :],
    )


def record_content(kind: int, rest: bytes) -> bytes:
    """The content of a record that a valid operation carries; no bytes if it carries none."""
    if kind == RESTORE:
        return rest[RESTORED_CONTENT_AT:]  # as below, but faster
    if kind == CONDITIONAL_SET:
        return rest[_CONDITION.size :]
    if kind & ~CONDITIONAL not in _WITH_CONTENT:
        return b""
    operand = split_operation(kind, rest)[2]
    return operand[RESTORED_HEAD.size :] if kind & ~CONDITIONAL == RESTORE else operand


def needs_space(operations: Sequence[Operation]) -> bool:
    """Whether a full disk must reject the operations. replication/disk_admission.py decides about the others."""
    return any(kind == REFUSE or OPCODES[kind & ~CONDITIONAL].needs_space for kind, _, _ in operations)


def is_read_only(operations: Sequence[Operation]) -> bool:
    """Whether the operations change nothing, whatever their comparisons find."""
    return READING_KINDS.issuperset([kind for kind, _, _ in operations])


def keeps_rows(operations: Sequence[Operation]) -> bool:
    """Whether the outcome must keep the rows that the operations read, because they can't be applied again."""
    return any(kind == READ for kind, _, _ in operations) and not is_read_only(operations)


def changed_keys(operations: bytes) -> list[bytes]:
    return [key for _, key, _ in parse_operations(operations)]


def encode_set(
    key: bytes, value: bytes, indexes: Iterable[IndexEntry] = (), condition: Condition | None = None, ttl_ms: int = 0
) -> bytes:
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


def encode_patch(key: bytes, requested: bytes, condition: Condition | None = None, ttl_ms: int = 0) -> bytes:
    """The operation that changes fields of a record. See `encode_requested`. `ttl_ms` is for a new one."""
    return encode_operation(PATCH, key, ttl_ms.to_bytes(NUMBER_BYTES, "big") + requested, condition)


def encode_edit(key: bytes, requested: bytes, condition: Condition | None = None, ttl_ms: int = 0) -> bytes:
    """A patch with edits. See `encode_edited`, whose `replaces_ttl` says if `ttl_ms` is only for a new record."""
    return encode_operation(EDIT, key, ttl_ms.to_bytes(NUMBER_BYTES, "big") + requested, condition)


def encode_restore(key: bytes, record: StoredRecord, *, overwrites: bool) -> bytes:
    """The operation that stores a record of a backup. Its `expiry_ms` is the TTL."""
    value, version, create_version, indexes, ttl_ms = record
    rest = _RESTORE_START.pack(ttl_ms, overwrites, version, create_version) + encode_content(value, indexes)
    return _OPERATION_HEAD.pack(RESTORE, len(key), len(rest)) + key + rest


def encode_standby_step(key: bytes, step: int) -> bytes:
    """The first operation of a command that only a standby at this step applies. `key` is one of its keys."""
    return encode_operation(STANDBY_STEP, key, step.to_bytes(NUMBER_BYTES, "big"))


def encode_transaction(
    key: bytes, when: Collection[bytes], then: Collection[bytes], otherwise: Collection[bytes]
) -> bytes:
    """All operations of the command of a transaction. `key` is one of its keys."""
    head = encode_operation(TRANSACT, key, BRANCH_SIZES.pack(len(when), len(then)))
    return b"".join((head, *when, *then, *otherwise))


def encode_operation(kind: int, key: bytes, content: bytes = b"", condition: Condition | None = None) -> bytes:
    """Encode any operation. `content` is the TTL, if the opcode has one, and the operand."""
    if condition is not None:
        kind |= CONDITIONAL
        content = _CONDITION.pack(*condition) + content
    return _OPERATION_HEAD.pack(kind, len(key), len(content)) + key + content


def key_of(operation: bytes) -> bytes:
    _, size, _ = _OPERATION_HEAD.unpack_from(operation)
    return operation[_OPERATION_HEAD.size : _OPERATION_HEAD.size + size]
