"""Runs a command on the rows that a leader expects, to compute its patches. See docs/internals/query-execution.md.

Nothing here decides an outcome. If a rehearsal differs from what the replicas do, a guard fails (patches.py).
"""

from collections.abc import Callable, Sequence

from ...api._internal.documents.edits import work_to_check
from ...api._internal.documents.merge_patch import WORK_BYTES_MAX, NotPatchable, Patcher, TooMuchWork
from ...api._internal.documents.relations import field_relates
from ...api._internal.filters.parsing import Filter, parse_filter
from ...api._internal.filters.patterns import RECORD_WORK_MAX, PatternBudget, PatternTooCostly
from ...api._internal.indexes.index_derivation import Deriver, NotIndexable
from ...api._internal.indexes.prefix_table import PrefixTable
from ...api._internal.slicing import Sliced
from ...api.errors import InvalidRequest
from ...api.limits import MIB
from ...api.proto.ringhold.storage.v1.records_pb2 import TransactionStep
from ..storage.checksums import Damaged
from .cost import ENTRY_WORK, PATCH_WORK, ROW_WORK, Cost, parsing_work
from .encoding import (
    CONDITION_NOT_MET,
    NO_INDEXES,
    NOT_INDEXABLE,
    NOT_PATCHABLE,
    OVER_QUOTA,
    PATCHES_TOO_LARGE,
    ROW,
    ROW_HEAD_BYTES,
    encode_derived,
    encode_refusal,
    split_indexes,
    value_of,
    with_derived,
)
from .evaluation import Refused, to_plain_operation
from .index_rows import LONG_LIST_VALUES_MAX, long_list_values
from .operations import (
    BRANCH_SIZES,
    COMPARE_FIELD,
    CONDITIONAL,
    DELETE,
    DELETE_FILTERED,
    EDIT,
    PATCH_KINDS,
    PATCH_RESULT,
    REFUSE,
    SET,
    TOO_MUCH,
    Addition,
    Operation,
    compares_ranges,
    is_transaction,
    split_operation,
    with_addition,
)
from .patches import (
    FAILS,
    HOLDS,
    VALUE,
    OtherBase,
    check_edited,
    decode_edited,
    decode_filtered,
    decode_relation,
    decode_requested,
    encode_result,
)
from .quotas import FullQuotas
from .unique_entries import Grants, RecordEntry, refusal_by_grants

READ_BYTES_MAX = 8 * MIB
"""The rows of one command, each as often as it is named. It must stay below `NAMED_BYTES_MAX` of the replicas."""

LOGGED_BYTES_MAX = 3 * MIB
"""A command with the results of its patches, so that it fits into a frame like the largest batch."""

FILTER_WORK_MAX = 8 * MIB
"""A command tests no further record with a filter after this work, because the patches of its group wait for it."""

TOO_MUCH_MESSAGE = b"the patches of one request in one partition are too much work together: patch fewer at a time"
TOO_MUCH_TO_DELETE = b"the records of one command are too much work for its filter"


class ReadTooMuch(Exception):
    """The command names more than READ_BYTES_MAX."""


class NoMatch(Exception):
    """The record does not match the filter of an EDIT."""


class Rehearsal:
    """A dry run of one command. `read` returns the expected row of a key without its expiry, or no bytes.

    `changes` has the rows afterwards. Their versions follow `revision`, which is right if no other command is pending.
    `step` is that of the command.
    """

    def __init__(self, *, read: Callable[[bytes], bytes], revision: int, step: TransactionStep | None = None) -> None:
        self._transaction_step = step or TransactionStep()
        self.changes: dict[bytes, bytes] = {}
        self._read = read
        self._revision = revision
        self.bytes_read = 0
        self._grants: Grants = {}
        self._entries: dict[bytes, set[bytes] | None] = {}
        """If there are grants: each key of the command, with the index entries of its row once they are needed."""

    def run(self, operations: Sequence[Operation]) -> Sliced[None]:
        """Run operations that have their additions. Raises Damaged."""
        try:
            yield from self._run(operations)
        except (OtherBase, ReadTooMuch):
            self.changes.clear()

    def _run(self, operations: Sequence[Operation]) -> Sliced[None]:
        if not is_transaction(operations):
            if grants := self._transaction_step.decide.grants:
                self._grants = {grant.entry: grant for grant in grants}
                self._entries = {key: None for _, key, _ in operations}
            for position, operation in enumerate(operations):
                yield from self._step(position, operation)
            return
        compared, then = BRANCH_SIZES.unpack(operations[0][2])
        steps = list(enumerate(operations))[1:]
        is_part, revision = self._transaction_step.HasField("prepare"), self._revision
        succeeded = not self._transaction_step.decide.comparisons_fail
        succeeded = succeeded and (yield from self._all_pass(steps[:compared]))
        branches = [steps[compared : compared + then]] if succeeded else []
        otherwise = steps[compared + then :]
        # A comparison may fail in another partition, and only the replicas compare ranges.
        is_open = is_part or (bool(otherwise) and compares_ranges(operations))
        if is_open or not succeeded:
            branches.append(otherwise)
        for branch in branches:
            self._revision = revision
            if not (yield from self._all_pass(branch)) or is_open:
                self.changes.clear()

    def _all_pass(self, steps: Sequence[tuple[int, Operation]]) -> Sliced[bool]:
        """Run operations until one is refused."""
        for position, operation in steps:
            if not (yield from self._step(position, operation)):
                return False
        return True

    def _step(self, _position: int, operation: Operation) -> Sliced[bool]:
        """Run one operation. Returns False if it is refused."""
        if operation[0] == REFUSE:
            return False
        row = self._row(operation[1])
        yield self._work_of(operation, row)
        return self._change(operation, row)

    def _work_of(self, operation: Operation, row: bytes) -> int:
        """The work of an operation. Only unique checks and patches, which keep explicit entries, parse the entries."""
        if self._grants:
            return ROW_WORK + parsing_work(row) + parsing_work(operation[2])
        return ROW_WORK + (parsing_work(row) if operation[0] in PATCH_KINDS else len(row))

    def _row(self, key: bytes) -> bytes:
        row = self.changes[key] if key in self.changes else self._read(key)
        self.bytes_read += len(row)
        if self.bytes_read > READ_BYTES_MAX:
            raise ReadTooMuch
        return row

    def _change(self, operation: Operation, row: bytes) -> bool:
        kind, key, rest = operation
        try:
            plain = to_plain_operation(kind, rest, row)
        except Refused:
            return False
        if self._grants and plain is not None and plain.kind == SET and self._is_duplicate(key, plain.content):
            return False
        if plain is not None and (plain.kind == SET or (plain.kind == DELETE and row)):
            if self._grants:
                self._entries[key] = None
            self._revision += 1
            # No operation depends on the create version.
            self.changes[key] = (
                ROW + self._revision.to_bytes(8, "big") * 2 + plain.content if plain.kind == SET else b""
            )
        return True

    def _is_duplicate(self, key: bytes, content: bytes) -> bool:
        """Whether a unique index will refuse a write. A later patch of the key must not be computed from it."""
        gained = [RecordEntry(entry, key) for entry in entries_in(content) if not self._has_entry(entry, key)]
        return bool(refusal_by_grants(gained, self._grants, self._has_entry))

    def _has_entry(self, entry: bytes, key: bytes) -> bool:
        if key not in self._entries:
            return True  # a grant names a key outside of its command only if a probe has found the entry there
        if (entries := self._entries[key]) is None:
            row = self.changes[key] if key in self.changes else self._read(key)
            entries = self._entries[key] = entries_in(row[ROW_HEAD_BYTES:] or NO_INDEXES)
        return entry in entries


class PatchingRehearsal(Rehearsal):
    """A rehearsal that computes each patch that it reaches. `logged_bytes` is the command's size without results."""

    def __init__(
        self,
        *,
        read: Callable[[bytes], bytes],
        revision: int,
        deriver: Deriver | None,
        value_bytes_max: int,
        logged_bytes: int,
        step: TransactionStep | None = None,
        full_quotas: FullQuotas | None = None,
    ) -> None:
        super().__init__(read=read, revision=revision, step=step)
        self._deriver = deriver
        self._full_quotas = full_quotas
        self._value_bytes_max = value_bytes_max
        # The bytes left for results. Once any limit is reached it is negative, and all further patches are refused.
        self._room = max(LOGGED_BYTES_MAX, 3 * value_bytes_max) - logged_bytes
        self._patcher = Patcher(max(WORK_BYTES_MAX, 8 * value_bytes_max))
        self._filter_cost = Cost()
        self._pattern_budget = PatternBudget(RECORD_WORK_MAX)
        self._unique_names: PrefixTable[bytes] | None = None
        self._long_list_values = 0
        self._additions: list[Addition] = []

    def compute(
        self, operations: Sequence[Operation], unique_names: PrefixTable[bytes] | None = None
    ) -> Sliced[list[Addition]]:
        """The additions to the patches, which must be valid. Raises Damaged."""
        if not is_transaction(operations):  # the replicas limit each branch of a transaction
            self._unique_names = unique_names
        try:
            yield from self._run(operations)
        except ReadTooMuch:
            patches = [position for position, (kind, _, _) in enumerate(operations) if kind in PATCH_KINDS]
            self.changes.clear()
            return [too_much(position, operations[position]) for position in patches]
        return self._additions

    def _step(self, position: int, operation: Operation) -> Sliced[bool]:
        if operation[0] not in PATCH_KINDS:
            return (yield from super()._step(position, operation))
        if self._room >= 0:
            row = self._row(operation[1])
            yield PATCH_WORK + self._work_of(operation, row)
            try:
                return self._change(operation, row)  # its condition, or the lack of a record, may refuse it
            except OtherBase:
                result = yield from self._result(operation, row)  # nothing has refused it, so it needs its result
            if result is not None:
                result = self._within_quotas(operation, row, result)
                self._additions.append((position, PATCH_RESULT, result))
                passes = self._change(with_addition(operation, PATCH_RESULT, result), row)
                self._count_long_lists(operation[1], row)
                return passes
        self._additions.append(too_much(position, operation))
        return False

    def _count_long_lists(self, key: bytes, old_row: bytes) -> None:
        """Refuse further patches after too many unique values in long lists, which replicas write without a pause."""
        if self._unique_names is not None and key in self.changes and (names := self._unique_names.on_key(key)):
            new_row = self.changes[key]
            self._long_list_values += long_list_values(old_row[ROW_HEAD_BYTES:], new_row[ROW_HEAD_BYTES:], names)
            if self._long_list_values >= LONG_LIST_VALUES_MAX:
                self._room = -1

    def _within_quotas(self, operation: Operation, row: bytes, result: bytes) -> bytes:
        """The result, or a refusal in its place. Like any result, that holds only if the record is the expected one."""
        if self._full_quotas is None:
            return result
        refusal = self._full_quotas.refusal(with_addition(operation, PATCH_RESULT, result), row)
        return encode_result(row, OVER_QUOTA, refusal) if refusal else result

    def _result(self, operation: Operation, row: bytes) -> Sliced[bytes | None]:
        """Compute the result of a patch. None if it exceeds the limits of the command, as all later ones then do."""
        kind, _, rest = operation
        requested, value = split_operation(kind, rest)[2], value_of(row[ROW_HEAD_BYTES:]) if row else b"{}"
        try:
            if kind & ~CONDITIONAL == COMPARE_FIELD:
                computed = self._compare_field(requested, value)
            elif kind & ~CONDITIONAL == DELETE_FILTERED:
                computed = self._test_filter(requested, value)
            else:
                computed = self._patched(operation, value)
            result = encode_result(row, VALUE, (yield from computed))
        except NoMatch:
            result = encode_result(row, CONDITION_NOT_MET, b"")
        except NotPatchable as error:
            result = encode_result(row, NOT_PATCHABLE, str(error).encode())
        except NotIndexable as error:
            result = encode_result(row, NOT_INDEXABLE, str(error).encode())
        except TooMuchWork:
            self._room = -1
            return None
        self._room -= len(result)
        return result if self._room >= 0 else None

    def _patched(self, operation: Operation, old_value: bytes) -> Sliced[bytes]:
        """The new content of a record. Raises NoMatch, NotPatchable, NotIndexable and TooMuchWork."""
        kind, key, rest = operation
        requested = split_operation(kind, rest)[2]
        if kind & ~CONDITIONAL == EDIT:
            value = yield from self._edited(requested, old_value)
        else:
            value = yield from self._patcher.patched_sliced(old_value, *decode_requested(requested))
        if len(value) > self._value_bytes_max:
            raise NotPatchable(f"the new value has {len(value)} bytes, at most {self._value_bytes_max} are allowed")
        entries = (yield from self._deriver.entries_sliced(key, value)) if self._deriver else []
        yield len(entries) * ENTRY_WORK
        return with_derived(NO_INDEXES, encode_derived(entries)) + value

    def _edited(self, requested: bytes, value: bytes) -> Sliced[bytes]:
        """The value after an EDIT. Raises NoMatch, NotPatchable and TooMuchWork."""
        merge, edited = decode_edited(requested)
        try:
            check_edited(merge, edited)
        except InvalidRequest as error:  # only a faulty node sends that (P11)
            raise NotPatchable(error.message) from error
        yield len(requested) + work_to_check(edited.edits)
        if edited.filter and not (yield from self._matches(parse_filter(edited.filter), value)):
            raise NoMatch
        return (yield from self._patcher.patched_sliced(value, merge, {}, edited.edits))

    def _compare_field(self, requested: bytes, value: bytes) -> Sliced[bytes]:
        """The content that says whether a COMPARE_FIELD holds. Raises TooMuchWork."""
        path, operator, operand = decode_relation(requested)
        field = yield from self._patcher.field_sliced(value, path)
        return NO_INDEXES + (HOLDS if field_relates(field, operator, operand) else FAILS)

    def _test_filter(self, requested: bytes, value: bytes) -> Sliced[bytes]:
        """The content that says whether the filter of a DELETE_FILTERED matches. Raises TooMuchWork."""
        wanted, conditions = decode_filtered(requested)
        yield len(requested)
        return NO_INDEXES + (HOLDS + conditions if (yield from self._matches(wanted, value)) else FAILS)

    def _matches(self, wanted: Filter, value: bytes) -> Sliced[bool]:
        """Whether a value matches. Raises TooMuchWork; for the first record only if a pattern takes seconds."""
        if self._filter_cost.work > FILTER_WORK_MAX:
            raise TooMuchWork
        steps = wanted.matches_sliced(value)
        if wanted.has_pattern:
            steps = self._pattern_budget.limited(steps)
        try:
            return (yield from self._filter_cost.counting(steps))
        except PatternTooCostly as error:
            raise TooMuchWork from error


def too_much(position: int, operation: Operation) -> Addition:
    is_delete = operation[0] & ~CONDITIONAL == DELETE_FILTERED
    return position, TOO_MUCH, TOO_MUCH_TO_DELETE if is_delete else TOO_MUCH_MESSAGE


def is_refused_delete(operation: Operation) -> bool:
    """Whether an operation with its addition was a DELETE_FILTERED, which the gateway will now send by itself."""
    return operation[0] == REFUSE and operation[2] == encode_refusal(PATCHES_TOO_LARGE, TOO_MUCH_TO_DELETE)


def entries_in(content: bytes) -> set[bytes]:
    """The encoded index entries of a content. Raises Damaged."""
    try:
        return set(split_indexes(content))
    except ValueError as error:
        raise Damaged(f"the index entries of a row can't be read: {error}") from error
