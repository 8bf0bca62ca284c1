"""Runs a command in the leader's memory before it is logged, a *rehearsal*, to compute the results of its patches.

A *patch* is an operation that parses a record's JSON, such as "add 1 to the field n". Replicas do not evaluate patches.
The leader does, and logs each result as an *addition* to the command. For that it needs the record as it will be when
the command is applied, so it also rehearses the pending commands that write the record first.

An addition has a *guard*, a hash of the value from which it was computed. If the record has another value in the end,
the replicas reject the command and the router retries it. A wrong prediction costs a retry, never a wrong result.

* `Rehearsal` predicts the rows that a command leaves. For each operation it reads the row, and applies the operation.
* `PatchingRehearsal` does the same, but computes a patch's result between these two steps (patch_results.py).

An operation is a tuple (kind, key, rest). A *row* is a stored record: a head with its versions, and then its *content*,
which is its index entries and its value. A missing record has the row b"". Methods that return `Sliced` are generators
that yield amounts of work, so that their caller can pause. See docs/internals/query-execution.md.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TypeAlias

from ringhold.api.limits import MIB
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Grant, TransactionStep
from ringhold.core.language.documents.merge_patch import TooMuchWork
from ringhold.core.language.indexes.index_derivation import Deriver
from ringhold.core.language.indexes.prefix_table import PrefixTable
from ringhold.core.language.slicing import Sliced

from ..storage.checksums import Damaged
from .cost import PATCH_WORK, ROW_WORK, parsing_work
from .encoding import NO_INDEXES, PATCHES_TOO_LARGE, ROW, ROW_HEAD_BYTES, encode_refusal, split_indexes
from .evaluation import Refused, to_plain_operation
from .index_rows import LONG_LIST_VALUES_MAX, long_list_values
from .operations import (
    BRANCH_SIZES,
    CONDITIONAL,
    DELETE,
    DELETE_FILTERED,
    PATCH_KINDS,
    PATCH_RESULT,
    REFUSE,
    SET,
    TOO_MUCH,
    Addition,
    Operation,
    compares_ranges,
    is_transaction,
    with_addition,
)
from .patch_results import PatchEvaluator, ReadyIndexes
from .patches import OtherBase
from .quotas import FullQuotas
from .unique_entries import Grants, RecordEntry, refusal_by_grants

READ_BYTES_MAX = 8 * MIB
"""The size of the rows that one command reads. A row counts once for each operation on it.

It must stay below `NAMED_BYTES_MAX`, at which the replicas reject a command with patches."""

TOO_MUCH_MESSAGE = b"the patches of one request in one partition are too much work together: patch fewer at a time"
TOO_MUCH_TO_DELETE = b"the records of one command are too much work for its filter"

NumberedOperations: TypeAlias = Sequence[tuple[int, Operation]]
"""Operations, each with its position in the command. An addition names its patch by that position."""


class ReadTooMuch(Exception):
    """The command reads more than READ_BYTES_MAX."""


class Rehearsal:
    """A dry run of one command, which leaves the rows that it would write in `changes`.

    `read` returns the row that a key is expected to have before the command. `revision` is the partition's latest
    version, from which new versions count up. `step` is the command's role in a two-phase commit; most have none.
    """

    def __init__(self, *, read: Callable[[bytes], bytes], revision: int, step: TransactionStep | None = None) -> None:
        self.changes: dict[bytes, bytes] = {}
        self.bytes_read = 0
        self._read = read
        self._revision = revision
        self._commit_step = step or TransactionStep()
        self._unique_check: UniqueCheck | None = None

    def run(self, operations: Sequence[Operation]) -> Sliced[None]:
        """Predict the rows after a command whose patches, if any, have their results already. Raises Damaged."""
        try:
            yield from self._run_command(operations)
        except OtherBase, ReadTooMuch:  # a guard does not match, or the rows are too large: predict no change
            self.changes.clear()

    def _run_command(self, operations: Sequence[Operation]) -> Sliced[None]:
        return self._run_transaction(operations) if is_transaction(operations) else self._run_plain(operations)

    def _run_plain(self, operations: Sequence[Operation]) -> Sliced[None]:
        """Run independent operations. One that is refused does not affect the others."""
        if grants := self._commit_step.decide.grants:  # rare: the command takes values of a unique index
            self._unique_check = UniqueCheck(
                grants=grants, operations=operations, changes=self.changes, read=self._read
            )
        for position, operation in enumerate(operations):
            yield from self._run_operation(position, operation)

    def _run_operation(self, _position: int, operation: Operation) -> Sliced[bool]:
        """Read the row of an operation and apply it. Returns False if it is refused, as by a failed condition."""
        kind, key, _ = operation
        if kind == REFUSE:  # stands for an operation that the leader has refused already
            return False
        row = self._read_row(key)
        yield self._work_of(operation, row)
        return self._apply(operation, row)

    def _read_row(self, key: bytes) -> bytes:
        """The row after the command's earlier operations. Raises ReadTooMuch."""
        row = self.changes[key] if key in self.changes else self._read(key)
        self.bytes_read += len(row)
        if self.bytes_read > READ_BYTES_MAX:
            raise ReadTooMuch
        return row

    def _work_of(self, operation: Operation, row: bytes) -> int:
        kind, _, rest = operation
        if self._unique_check is not None:  # it parses the index entries of the old and the new row
            return ROW_WORK + parsing_work(row) + parsing_work(rest)
        return ROW_WORK + (parsing_work(row) if kind in PATCH_KINDS else len(row))

    def _apply(self, operation: Operation, row: bytes) -> bool:
        """Note in `changes` what an operation makes of its row. Returns False if it is refused. Raises OtherBase."""
        kind, key, rest = operation
        try:
            effect = to_plain_operation(kind, rest, row)  # the replicas' own rule, which gives a Set or a Delete
        except Refused:
            return False
        if effect is None:  # the operation only reads or compares
            return True

        if effect.kind == SET:
            if self._unique_check is not None and self._unique_check.is_duplicate(key, effect.content):
                return False
            self._revision += 1
            version = self._revision.to_bytes(8, "big")
            create_version = version  # not always right, but no operation depends on it
            self.changes[key] = ROW + version + create_version + effect.content
        elif effect.kind == DELETE and row:
            self._revision += 1
            self.changes[key] = b""
        else:
            return True  # the record keeps its value and its version
        if self._unique_check is not None:
            self._unique_check.row_changed(key)
        return True

    # Transactions. Their comparisons choose one of two branches, `then` or `otherwise`, which applies atomically.

    def _run_transaction(self, operations: Sequence[Operation]) -> Sliced[None]:
        """Run the comparisons, and then the branch that they choose."""
        comparisons, then, otherwise = numbered_lists(operations)
        first_revision = self._revision
        fails_in_other_partition = self._commit_step.decide.comparisons_fail
        comparisons_hold = not fails_in_other_partition and (yield from self._all_pass(comparisons))

        if self._is_branch_certain(operations, otherwise):
            self._revision = first_revision
            if not (yield from self._all_pass(then if comparisons_hold else otherwise)):
                self.changes.clear()
            return

        # No rows can be predicted. But the patches need results in each branch that may still be chosen.
        possible_branches = [then, otherwise] if comparisons_hold else [otherwise]
        for branch in possible_branches:
            self._revision = first_revision
            yield from self._all_pass(branch)
            self.changes.clear()

    def _is_branch_certain(self, operations: Sequence[Operation], otherwise: NumberedOperations) -> bool:
        """Whether the rehearsal can rely on the comparisons that it has tested."""
        if self._commit_step.HasField("prepare"):  # the first phase of a commit: other partitions compare too
            return False
        # A comparison of a range of keys can't be tested here. Without an `otherwise`, it is assumed to hold.
        return not (otherwise and compares_ranges(operations))

    def _all_pass(self, operations: NumberedOperations) -> Sliced[bool]:
        """Run operations until one is refused. Returns True if none is."""
        for position, operation in operations:
            if not (yield from self._run_operation(position, operation)):
                return False
        return True


class PatchingRehearsal(Rehearsal):
    """A rehearsal that computes the result of each patch that it reaches. Its further arguments are PatchEvaluator's.

    Once the command reaches a limit on size or work, its remaining patches get the addition TOO_MUCH instead of a
    result, which makes the replicas refuse them.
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
        ready_indexes: ReadyIndexes = lambda _: (),
    ) -> None:
        super().__init__(read=read, revision=revision, step=step)
        self._evaluator = PatchEvaluator(
            deriver=deriver,
            ready_indexes=ready_indexes,
            value_bytes_max=value_bytes_max,
            logged_bytes=logged_bytes,
            full_quotas=full_quotas,
        )
        self._additions: list[Addition] = []
        self._has_reached_limit = self._evaluator.result_bytes_left < 0
        # For `_count_unique_values`:
        self._unique_names: PrefixTable[bytes] | None = None
        self._long_list_values = 0

    def compute(
        self, operations: Sequence[Operation], unique_names: PrefixTable[bytes] | None = None
    ) -> Sliced[list[Addition]]:
        """Rehearse a valid command, and return the additions for its patches. Raises Damaged.

        `unique_names` has the names of the unique indexes, by key prefix.
        """
        if not is_transaction(operations):  # in a transaction, the replicas count the unique values themselves
            self._unique_names = unique_names
        try:
            yield from self._run_command(operations)
        except ReadTooMuch:  # all patches are refused, even those that have a result
            patches = [position for position, (kind, _, _) in enumerate(operations) if kind in PATCH_KINDS]
            self.changes.clear()
            return [too_much(position, operations[position]) for position in patches]
        return self._additions

    def _run_operation(self, position: int, operation: Operation) -> Sliced[bool]:
        """For a patch: read the row, compute the result, and apply it as the replicas will."""
        kind, key, _ = operation
        if kind not in PATCH_KINDS:
            return (yield from super()._run_operation(position, operation))
        if self._has_reached_limit:
            self._additions.append(too_much(position, operation))
            return False

        row = self._read_row(key)
        yield PATCH_WORK + self._work_of(operation, row)
        if not needs_result(operation, row):
            return self._apply(operation, row)

        try:
            result = yield from self._evaluator.result(operation, row)
        except TooMuchWork:
            self._has_reached_limit = True
            self._additions.append(too_much(position, operation))
            return False
        self._additions.append((position, PATCH_RESULT, result))

        passes = self._apply(with_addition(operation, PATCH_RESULT, result), row)
        self._count_unique_values(key, row)
        return passes

    def _count_unique_values(self, key: bytes, old_row: bytes) -> None:
        """Enforce a rarely reached limit, on the values that patches change in long lists with a unique index.

        The replicas write the index rows of these values without a pause.
        """
        if self._unique_names is not None and key in self.changes and (names := self._unique_names.on_key(key)):
            new_row = self.changes[key]
            self._long_list_values += long_list_values(old_row[ROW_HEAD_BYTES:], new_row[ROW_HEAD_BYTES:], names)
            if self._long_list_values >= LONG_LIST_VALUES_MAX:
                self._has_reached_limit = True


def needs_result(patch: Operation, row: bytes) -> bool:
    """Whether the replicas will look at a patch's result. They don't if its condition fails or it lacks a record.

    To find out, the replicas' rule is tried on the patch without a result. It raises OtherBase when it looks for one.
    """
    kind, _, rest = patch
    try:
        to_plain_operation(kind, rest, row)
    except OtherBase:
        return True
    except Refused:
        return False
    return False


def numbered_lists(
    transaction: Sequence[Operation],
) -> tuple[NumberedOperations, NumberedOperations, NumberedOperations]:
    """The comparisons of a transaction, its branch `then`, and its branch `otherwise`."""
    _, _, sizes = transaction[0]  # a header, which the three lists follow
    comparison_count, then_count = BRANCH_SIZES.unpack(sizes)
    then_end = comparison_count + then_count
    numbered = list(enumerate(transaction))[1:]
    return numbered[:comparison_count], numbered[comparison_count:then_end], numbered[then_end:]


def too_much(position: int, operation: Operation) -> Addition:
    """The addition that refuses a patch because its command has reached a limit."""
    kind, _, _ = operation
    is_delete = kind & ~CONDITIONAL == DELETE_FILTERED
    return position, TOO_MUCH, TOO_MUCH_TO_DELETE if is_delete else TOO_MUCH_MESSAGE


def is_refused_delete(operation: Operation) -> bool:
    """Whether `too_much` has refused a DELETE_FILTERED. The gateway then sends it again, in a command of its own."""
    kind, _, refusal = operation
    return kind == REFUSE and refusal == encode_refusal(PATCHES_TOO_LARGE, TOO_MUCH_TO_DELETE)


# Commands that take values of a unique index.


class UniqueCheck:
    """Predicts which writes a unique index will refuse, so that no later patch is computed from such a write.

    The gateway has given the command a *grant* for each unique index entry that it wants. A grant says which records
    may take the entry, and which have it now (unique_entries.py). `changes` and `read` are those of the rehearsal.
    """

    def __init__(
        self,
        *,
        grants: Iterable[Grant],
        operations: Sequence[Operation],
        changes: Mapping[bytes, bytes],
        read: Callable[[bytes], bytes],
    ) -> None:
        self._grants: Grants = {grant.entry: grant for grant in grants}
        self._own_keys = {key for _, key, _ in operations}
        self._changes = changes
        self._read = read
        self._parsed_entries: dict[bytes, set[bytes]] = {}

    def is_duplicate(self, key: bytes, content: bytes) -> bool:
        """Whether a record's new content gains an entry that the grants deny it."""
        gained = [RecordEntry(entry, key) for entry in entries_in(content) if not self._has_entry(entry, key)]
        return bool(refusal_by_grants(gained, self._grants, self._has_entry))

    def row_changed(self, key: bytes) -> None:
        self._parsed_entries.pop(key, None)

    def _has_entry(self, entry: bytes, key: bytes) -> bool:
        """Whether a record has an index entry by now. `key` is written by the command, or is listed in a grant."""
        if key not in self._own_keys:  # a grant lists a key that the command does not write only if it has the entry
            return True
        if key not in self._parsed_entries:
            row = self._changes[key] if key in self._changes else self._read(key)
            self._parsed_entries[key] = entries_in(row[ROW_HEAD_BYTES:] or NO_INDEXES)
        return entry in self._parsed_entries[key]


def entries_in(content: bytes) -> set[bytes]:
    """The encoded index entries of a content. Raises Damaged."""
    try:
        return set(split_indexes(content))
    except ValueError as error:
        raise Damaged(f"the index entries of a row can't be read: {error}") from error
