"""Computes the results of patches on the leader, before their command is logged.

Replicas do not evaluate patches, or any other operation that parses a record's JSON (PATCH_KINDS). The leader runs the
command in memory, a *rehearsal*, on the rows that it expects after its pending commands. It logs each result as an
*addition* to the command, with a *guard*, a hash of the old value (patches.py). If the record has another value by
then, the replicas reject the command and the router retries it. A wrong prediction therefore costs a retry, never a
wrong result.

`Rehearsal` predicts the rows after a command that has its additions. `PatchingRehearsal` computes the additions. It
inherits the loops and replaces `_step`, so a patch goes `compute`, `_run_plain`, its `_step`, `_result`, `_change`.

An operation is (kind, key, rest). A *row* is a stored record: a head with its versions, then its *content*, which is
its index entries and its value. A *grant* says which keys may take a value of a unique index (unique_entries.py). Most
commands have none, and skip all code about grants. Methods that return `Sliced` are generators, which yield amounts of
work so that their caller can pause. See docs/internals/query-execution.md.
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
"""The size of the rows that one command reads. A row counts once for each operation on it.

It must stay below `NAMED_BYTES_MAX`, at which the replicas reject a command with patches."""

LOGGED_BYTES_MAX = 3 * MIB
"""The size of a command with the results of its patches, so that it fits into a frame like the largest batch."""

FILTER_WORK_MAX = 8 * MIB
"""A command tests no further record with a filter after this work, because the patches of its group wait for it."""

TOO_MUCH_MESSAGE = b"the patches of one request in one partition are too much work together: patch fewer at a time"
TOO_MUCH_TO_DELETE = b"the records of one command are too much work for its filter"


class ReadTooMuch(Exception):
    """The command reads more than READ_BYTES_MAX."""


class NoMatch(Exception):
    """The record does not match the filter of an EDIT."""


class Rehearsal:
    """A dry run of one command, which leaves the predicted rows in `changes`. No bytes stand for a missing record.

    `read` returns the expected row of a key, without its expiry. The new versions follow `revision`, which is right if
    no other command is pending. `step` is the command's role in a two-phase commit, if it has one.
    """

    def __init__(self, *, read: Callable[[bytes], bytes], revision: int, step: TransactionStep | None = None) -> None:
        self._transaction_step = step or TransactionStep()
        self.changes: dict[bytes, bytes] = {}
        self._read = read
        self._revision = revision
        self.bytes_read = 0
        # These three are used only if the command has grants.
        self._grants: Grants = {}
        self._own_keys: set[bytes] = set()
        self._parsed_entries: dict[bytes, set[bytes]] = {}

    def run(self, operations: Sequence[Operation]) -> Sliced[None]:
        """Predict the rows after operations that have their additions already. Raises Damaged."""
        try:
            yield from self._run(operations)
        except (OtherBase, ReadTooMuch):  # a patch has no result for its row, or the rows are too large
            self.changes.clear()

    def _run(self, operations: Sequence[Operation]) -> Sliced[None]:
        return self._run_transaction(operations) if is_transaction(operations) else self._run_plain(operations)

    def _run_plain(self, operations: Sequence[Operation]) -> Sliced[None]:
        """Run independent operations. One that is refused does not affect the others."""
        if grants := self._transaction_step.decide.grants:  # even a plain command gets these by a two-phase commit
            self._grants = {grant.entry: grant for grant in grants}
            self._own_keys = {key for _, key, _ in operations}
        for position, operation in enumerate(operations):
            yield from self._step(position, operation)

    def _run_transaction(self, operations: Sequence[Operation]) -> Sliced[None]:
        """Run the comparisons, and then each branch that the replicas may choose.

        Even a branch whose `changes` are dropped must run, because `PatchingRehearsal._step` collects its additions.
        """
        _, _, sizes = operations[0]  # a header; the comparisons and the branches `then` and `otherwise` follow it
        comparison_count, then_count = BRANCH_SIZES.unpack(sizes)
        steps = list(enumerate(operations))[1:]
        comparisons = steps[:comparison_count]
        then = steps[comparison_count : comparison_count + then_count]
        otherwise = steps[comparison_count + then_count :]
        first_revision = self._revision

        fails_elsewhere = self._transaction_step.decide.comparisons_fail
        comparisons_hold = not fails_elsewhere and (yield from self._all_pass(comparisons))
        # Comparisons in other partitions, and those of ranges, can't be tested here and may still choose `otherwise`.
        # If a range can only choose an empty `otherwise`, that needs no additions, and `then` is the best guess.
        is_prepare = self._transaction_step.HasField("prepare")
        is_branch_uncertain = is_prepare or (bool(otherwise) and compares_ranges(operations))
        if not comparisons_hold:
            branches = [otherwise]
        elif is_branch_uncertain:
            branches = [then, otherwise]
        else:
            branches = [then]

        for branch in branches:
            self._revision = first_revision
            passes = yield from self._all_pass(branch)
            if not passes or is_branch_uncertain:
                self.changes.clear()

    def _all_pass(self, steps: Sequence[tuple[int, Operation]]) -> Sliced[bool]:
        """Run operations, each with its position in the command, until one is refused. True if none is."""
        for position, operation in steps:
            if not (yield from self._step(position, operation)):
                return False
        return True

    def _step(self, _position: int, operation: Operation) -> Sliced[bool]:
        """Run one operation. Returns False if it is refused."""
        kind, key, _ = operation
        if kind == REFUSE:  # the leader has refused it already
            return False
        row = self._row(key)
        yield self._work_of(operation, row)
        return self._change(operation, row)

    def _work_of(self, operation: Operation, row: bytes) -> int:
        """The work of an operation. It is higher if index entries are parsed, as unique checks and patches do."""
        kind, _, rest = operation
        if self._grants:
            return ROW_WORK + parsing_work(row) + parsing_work(rest)
        return ROW_WORK + (parsing_work(row) if kind in PATCH_KINDS else len(row))

    def _row(self, key: bytes) -> bytes:
        row = self.changes[key] if key in self.changes else self._read(key)
        self.bytes_read += len(row)
        if self.bytes_read > READ_BYTES_MAX:
            raise ReadTooMuch
        return row

    def _change(self, operation: Operation, row: bytes) -> bool:
        """Reduce an operation to a plain Set or Delete, noted in `changes`. False if refused. Raises OtherBase."""
        kind, key, rest = operation
        try:
            plain = to_plain_operation(kind, rest, row)
        except Refused:
            return False
        if plain is None:
            return True
        if plain.kind == SET:
            if self._grants and self._is_duplicate(key, plain.content):
                return False
            self._revision += 1
            # The version also stands in for the create version, on which no operation depends.
            version = self._revision.to_bytes(8, "big")
            self.changes[key] = ROW + version + version + plain.content
        elif plain.kind == DELETE and row:
            self._revision += 1
            self.changes[key] = b""
        else:
            return True  # the record keeps its value and its version
        if self._grants:
            self._parsed_entries.pop(key, None)
        return True

    def _is_duplicate(self, key: bytes, content: bytes) -> bool:
        """Whether a unique index will refuse a write. A later patch of the key must not be computed from it."""
        gained = [RecordEntry(entry, key) for entry in entries_in(content) if not self._has_entry(entry, key)]
        return bool(refusal_by_grants(gained, self._grants, self._has_entry))

    def _has_entry(self, entry: bytes, key: bytes) -> bool:
        """Whether a record has an index entry by now. `key` is written by the command, or is listed in a grant."""
        if key not in self._own_keys:  # a grant lists a key that the command does not write only if it has the entry
            return True
        if key not in self._parsed_entries:
            row = self.changes[key] if key in self.changes else self._read(key)
            self._parsed_entries[key] = entries_in(row[ROW_HEAD_BYTES:] or NO_INDEXES)
        return entry in self._parsed_entries[key]


class PatchingRehearsal(Rehearsal):
    """A rehearsal that computes each patch that it reaches. `logged_bytes` is the command's size without results.

    Once a command reaches its limit on size, work or unique values, all its further patches are refused as TOO_MUCH.
    """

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
        self._result_bytes_left = max(LOGGED_BYTES_MAX, 3 * value_bytes_max) - logged_bytes
        self._has_reached_limit = self._result_bytes_left < 0
        self._patcher = Patcher(max(WORK_BYTES_MAX, 8 * value_bytes_max))
        self._filter_cost = Cost()
        self._pattern_budget = PatternBudget(RECORD_WORK_MAX)
        self._unique_names: PrefixTable[bytes] | None = None
        self._long_list_values = 0
        self._additions: list[Addition] = []

    def compute(
        self, operations: Sequence[Operation], unique_names: PrefixTable[bytes] | None = None
    ) -> Sliced[list[Addition]]:
        """Run valid operations, and return the addition for each patch: its result, or TOO_MUCH. Raises Damaged.

        `unique_names` has the names of the unique indexes, by key prefix.
        """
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
        """Run one operation. For a patch: read the row, compute the result, and apply it as the replicas will."""
        kind, key, _ = operation
        if kind not in PATCH_KINDS:
            return (yield from super()._step(position, operation))
        if self._has_reached_limit:
            self._additions.append(too_much(position, operation))
            return False
        row = self._row(key)
        yield PATCH_WORK + self._work_of(operation, row)
        if not needs_result(operation, row):
            return self._change(operation, row)

        try:
            result = yield from self._result(operation, row)
        except TooMuchWork:
            self._has_reached_limit = True
            self._additions.append(too_much(position, operation))
            return False
        result = self._within_quotas(operation, row, result)
        self._additions.append((position, PATCH_RESULT, result))
        passes = self._change(with_addition(operation, PATCH_RESULT, result), row)
        self._count_long_lists(key, row)
        return passes

    def _result(self, operation: Operation, row: bytes) -> Sliced[bytes]:
        """The result of a patch: the guard, and the new content or the reason for a refusal.

        Raises TooMuchWork if it exceeds the work or the size that the command has left.
        """
        kind, _, rest = operation
        _, _, requested = split_operation(kind, rest)
        value = value_of(row[ROW_HEAD_BYTES:]) if row else b"{}"
        try:
            if kind & ~CONDITIONAL == COMPARE_FIELD:
                content = yield from self._compare_field(requested, value)
            elif kind & ~CONDITIONAL == DELETE_FILTERED:
                content = yield from self._test_filter(requested, value)
            else:
                content = yield from self._patched(operation, value)
            result = encode_result(row, VALUE, content)
        except NoMatch:
            result = encode_result(row, CONDITION_NOT_MET, b"")
        except NotPatchable as error:
            result = encode_result(row, NOT_PATCHABLE, str(error).encode())
        except NotIndexable as error:
            result = encode_result(row, NOT_INDEXABLE, str(error).encode())
        self._result_bytes_left -= len(result)
        if self._result_bytes_left < 0:
            raise TooMuchWork
        return result

    def _patched(self, operation: Operation, old_value: bytes) -> Sliced[bytes]:
        """The new content after a PATCH or an EDIT. Raises NoMatch, NotPatchable, NotIndexable and TooMuchWork."""
        kind, key, rest = operation
        _, _, requested = split_operation(kind, rest)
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
        """Whether a value matches a filter. Raises TooMuchWork; for the first record, only if a pattern is too slow."""
        if self._filter_cost.work > FILTER_WORK_MAX:
            raise TooMuchWork
        steps = wanted.matches_sliced(value)
        if wanted.has_pattern:
            steps = self._pattern_budget.limited(steps)
        try:
            return (yield from self._filter_cost.counting(steps))
        except PatternTooCostly as error:
            raise TooMuchWork from error

    def _within_quotas(self, operation: Operation, row: bytes, result: bytes) -> bytes:
        """The result, or a refusal in its place if a quota is full. The refusal has a guard, like any result."""
        if self._full_quotas is None:
            return result
        refusal = self._full_quotas.refusal(with_addition(operation, PATCH_RESULT, result), row)
        return encode_result(row, OVER_QUOTA, refusal) if refusal else result

    def _count_long_lists(self, key: bytes, old_row: bytes) -> None:
        """Refuse further patches after too many unique values in long lists, which replicas write without a pause."""
        if self._unique_names is not None and key in self.changes and (names := self._unique_names.on_key(key)):
            new_row = self.changes[key]
            self._long_list_values += long_list_values(old_row[ROW_HEAD_BYTES:], new_row[ROW_HEAD_BYTES:], names)
            if self._long_list_values >= LONG_LIST_VALUES_MAX:
                self._has_reached_limit = True


def needs_result(patch: Operation, row: bytes) -> bool:
    """Whether the replicas will ask for a patch's result. They don't if its condition fails or it lacks a record."""
    kind, _, rest = patch
    try:
        to_plain_operation(kind, rest, row)  # evaluate the patch as a replica would, but before it has a result
    except OtherBase:  # raised for a missing result as for a wrong guard, so the evaluation has asked for one
        return True
    except Refused:
        return False
    return False


def too_much(position: int, operation: Operation) -> Addition:
    """The addition that refuses a patch because its command has reached a limit."""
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
