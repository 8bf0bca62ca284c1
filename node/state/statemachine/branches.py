"""Evaluates the comparisons and the branches of a transaction on the records of one partition.

In a transaction over partitions, this partition is the home. `step.decide` then brings what the parts *elsewhere* have
reported: failed comparisons, and for each branch its refusal, the bytes read and the unique entries gained.
"""

from collections.abc import Callable, Sequence
from itertools import accumulate
from typing import TypeAlias

from ringhold.api.limits import MIB
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Branch, GroupState, TransactionStep
from ringhold.core.language.indexes.field_values import FIRST_ENTRIES_MAX

from ..storage.engine import WriteBatch
from .encoding import (
    FOUND,
    GUARD_FAILED,
    NOT_INDEXABLE,
    OTHERWISE,
    READS_TOO_LARGE,
    REFUSED,
    ROW_HEAD_BYTES,
    THEN,
    UNCHANGED,
    NotApplied,
    encode_effect,
    encode_refusal,
)
from .evaluation import written_content
from .expiry import ReadTime, expiry_time_ms
from .index_rows import LONG_LIST_VALUES_MAX, long_list_values
from .locks import Locks
from .operations import (
    CONTENT_KEEPING_KINDS,
    GUARD,
    READ,
    REFUSE,
    Operation,
    ParsedCommand,
    split_transaction,
)
from .staged import StagedBatch
from .steps import decode_positions
from .unique_entries import UniqueEntries

NO_EFFECT = bytes([UNCHANGED])

READ_BYTES_MAX = 2 * MIB
"""What a transaction may read. Its outcome stores the rows, so that a retry returns the same ones (P3)."""

NAMED_BYTES_MAX = 16 * MIB
"""The stored records of all parts of a transaction, which is applied without a pause (P12)."""
NAMES_TOO_MUCH = encode_effect(READS_TOO_LARGE, NAMED_BYTES_MAX)

TOO_MANY_LONG_LISTS = encode_refusal(
    NOT_INDEXABLE,
    b"the records that the transaction changes in one partition have more than %d values in unique lists of more than "
    b"%d: change fewer at a time" % (LONG_LIST_VALUES_MAX, FIRST_ENTRIES_MAX),
)

OUTDATED = encode_effect(GUARD_FAILED, 0)
"""Refuses a transaction whose guard has failed. Its branch may be the wrong one, so no other refusal counts then."""

ALONE = TransactionStep.Decide()
"""What other partitions add to a transaction that has no keys there."""

Evaluate: TypeAlias = Callable[[Operation, StagedBatch], bytes]


class GuardFailed(Exception):
    """The client has judged a comparison itself, and what it has relied on is no longer true of the record."""


class Branches:
    """Runs the comparisons of a transaction, and then its branch `then` or `otherwise`.

    `row` returns the payload of a key's row, and `evaluate` applies an operation and returns its effect (encoding.py).
    The records that a transaction names must not have expired, unless they are locked. The methods raise Damaged.
    """

    def __init__(
        self,
        *,
        state: GroupState,
        locks: Locks,
        unique: UniqueEntries,
        row: Callable[[bytes, StagedBatch], bytes],
        evaluate: Evaluate,
    ) -> None:
        self._state = state
        self._locks = locks
        self._unique = unique
        self._row = row
        self._evaluate = evaluate

    def transact(self, command: ParsedCommand, staged: StagedBatch, *, ranges_hold: bool) -> bytes:
        """Apply one branch of a transaction, or nothing if one of its operations is refused. Returns the effects.

        `ranges_hold` is the result of its CHECK_RANGES, which `compare` takes for granted. Raises NotApplied.
        """
        if refusal := self.refusal_of_all(command, staged):
            return THEN + refusal
        when, then, otherwise = split_transaction(command.operations)
        decide = ALONE if command.step is None else command.step.decide
        if decide.then.refusal == OUTDATED:
            return THEN + OUTDATED
        # Any operation may still refuse the whole branch, so its rows and the counters must be easy to take back.
        before = self._state.SerializeToString()
        tentative = StagedBatch(staged, WriteBatch())
        try:
            succeeded = ranges_hold and not decide.comparisons_fail and self.compare(when, tentative)
        except GuardFailed:
            self._state.ParseFromString(before)
            return THEN + OUTDATED
        branch = THEN if succeeded else OTHERWISE
        elsewhere = decide.then if succeeded else decide.otherwise
        effects = self.run(then if succeeded else otherwise, tentative, elsewhere.read_bytes)
        own_refusal = effects[-1] if effects and effects[-1][0] in REFUSED else b""
        if own_refusal or elsewhere.refusal:
            self._state.ParseFromString(before)
            return branch + first_refusal(own_refusal, len(effects) - 1, elsewhere)
        if self._state.has_unique_index or elsewhere.gained:  # another partition may have adopted an index earlier
            try:
                self._unique.check_transaction(tentative, staged, elsewhere, decide.grants)
            except NotApplied:
                self._state.ParseFromString(before)
                raise
        staged.changes.update(tentative.changes)
        return branch + b"".join(effects)

    def refusal_of_all(self, command: ParsedCommand, staged: StagedBatch) -> bytes:
        """The effect that refuses a transaction before its comparisons; empty if there is none."""
        if command.owner is None:  # from a log of feature level 1, whose replicas knew neither refusal
            return b""
        operations = command.operations
        sizes: dict[bytes, int] = {}
        named_bytes = 0
        for _, key, _ in operations[1:]:
            if key not in sizes:
                sizes[key] = len(self._row(key, staged))
            named_bytes += sizes[key]
            if named_bytes > NAMED_BYTES_MAX:
                return NAMES_TOO_MUCH
        for kind, _, rest in split_transaction(operations)[0]:
            if kind == REFUSE:  # a comparison that the leader could not compute neither holds nor fails
                return rest
        if self._state.has_unique_index:
            for branch in split_transaction(operations)[1:]:
                counts = (self._long_list_values(each, staged) for each in branch)
                if any(total > LONG_LIST_VALUES_MAX for total in accumulate(counts)):
                    return TOO_MANY_LONG_LISTS
        return b""

    def _long_list_values(self, operation: Operation, staged: StagedBatch) -> int:
        kind, key, rest = operation
        if kind in CONTENT_KEEPING_KINDS:
            return 0
        old = self._row(key, staged)[ROW_HEAD_BYTES:]
        return long_list_values(old, written_content(kind, rest), self._unique.names_on(key, staged))

    def compare(self, comparisons: Sequence[Operation], staged: StagedBatch) -> bool:
        """Whether all comparisons hold. Raises OtherBase, and GuardFailed if the first that fails follows a GUARD."""
        for position, each in enumerate(comparisons):
            if self._evaluate(each, staged) != NO_EFFECT:
                if position and comparisons[position - 1][0] == GUARD:
                    raise GuardFailed
                return False
        return True

    def run(self, operations: Sequence[Operation], staged: StagedBatch, read_bytes: float = 0) -> list[bytes]:
        """Return the effects up to the first refusal. `read_bytes` count towards the read limit. Raises OtherBase."""
        effects: list[bytes] = []
        for operation in operations:
            kind, key, _ = operation
            effect = self._read(key, staged) if kind == READ else self._evaluate(operation, staged)
            read_bytes += len(effect)
            effects.append(effect := encode_effect(READS_TOO_LARGE, 0) if read_bytes > READ_BYTES_MAX else effect)
            if effect[0] in REFUSED:
                break
        return effects

    def _read(self, key: bytes, staged: StagedBatch) -> bytes:
        now_ms = self._state.log_time_ms
        time = ReadTime(expiry_time_ms(self._state, now_ms), now_ms, locked=self._locks.holders)
        row = time.as_read(key, self._row(key, staged))
        return encode_effect(FOUND, len(row)) + row if row else NO_EFFECT


def first_refusal(own: bytes, own_at: int, elsewhere: Branch) -> bytes:
    """The effects of a refused branch: NO_EFFECT up to the first refusal, then that refusal. Empty without one.

    `own` is the home's refusal, if any, and `own_at` its position among the home's operations.
    """
    refusals = [(elsewhere.refused_at, elsewhere.refusal)] if elsewhere.refusal else []
    if own:
        positions = decode_positions(elsewhere.positions)
        refusals.append((positions[own_at] if own_at < len(positions) else own_at, own))
    position, refusal = min(refusals, default=(0, b""))
    return NO_EFFECT * position + refusal
