"""Predicts the unique values that a transaction inserts, so that it can lock their claims together with its records.

The participants' reports still determine which claims are committed. Stale local replicas are therefore good enough
for the prediction. See docs/internals/transactions.md.
"""

from collections.abc import Sequence

from ringhold.api.errors import DataLoss
from ringhold.api.limits import KIB
from ringhold.core.language.slicing import Sliced

from ...base.runtime.slices import with_pauses
from ...cluster.replication.groups import Groups
from ...cluster.replication.pending import NotLeader
from ...cluster.replication.replicas import ReplicaSet
from ...state.statemachine.catalog import Outline
from ...state.statemachine.cost import ROW_WORK
from ...state.statemachine.derivation import additions_to
from ...state.statemachine.encoding import NO_INDEXES, split_valid_indexes, with_derived
from ...state.statemachine.operations import (
    CONDITIONAL,
    ENTRIES,
    OPCODES,
    Operand,
    Operation,
    parse_operations,
    split_operation,
    split_transaction,
)
from ...state.statemachine.records import RecordStateMachine
from ...state.statemachine.steps import GRANTS_MAX
from ...state.statemachine.unique_entries import name_of
from ...state.storage.checksums import Damaged
from .plans import CommitPlan

RECORD_BYTES_MAX = 64 * KIB
"""A larger record is not worth parsing twice. Its claims are locked after its leader has reported them."""


class ClaimPredictor:
    """Predicts the claims of inserts only, because updates rarely change a unique value."""

    def __init__(self, *, groups: Groups, replica_set: ReplicaSet) -> None:
        self._groups = groups
        self._replica_set = replica_set

    async def predict(self, plan: CommitPlan) -> None:
        """Sets `prepares_home` and `predicted_claims` if the transaction inserts records under a unique index."""
        if (outline := self._outline(plan.home)) is not None:
            await with_pauses(self._predict(plan, outline))

    def _outline(self, home: int) -> Outline | None:
        """The indexes of any local replica. None if there is no replica, or no unique index."""
        groups = self._groups
        for group in [home] if groups.is_healthy(home) else filter(groups.is_healthy, groups.group_ids):
            machine = groups.state_machine(group)
            if not isinstance(machine, RecordStateMachine):
                continue
            if not machine.state.has_unique_index:
                return None
            try:
                return machine.indexes.outline(self._replica_set.engine)
            except Damaged as error:
                self._replica_set.rebuild_from_peers(group, str(error))
                return None
        return None

    def _predict(self, plan: CommitPlan, outline: Outline) -> Sliced[None]:
        for group, own in plan.operations_by_group.items():
            for operation in possible_inserts(parse_operations(own.encoded)):
                _, key, operand = operation
                yield ROW_WORK
                if not outline.unique_names_by_prefix.on_key(key):
                    continue
                plan.prepares_home = True
                if len(operand) > RECORD_BYTES_MAX or self._is_known_to_exist(group, key):
                    continue
                for entry in (yield from unique_entries_of(operation, outline)):
                    if len(plan.predicted_claims) == GRANTS_MAX:
                        return
                    plan.predicted_claims[entry] = [key]

    def _is_known_to_exist(self, group: int, key: bytes) -> bool:
        """Whether a local replica has the record. It does not wait for the disk to find out."""
        if self._groups.cold_rows(group, [key]):
            return False
        try:
            return self._groups.read_stale(group, [key]).rows[0] is not None
        except NotLeader, DataLoss:  # this node has no healthy replica
            return False


def possible_inserts(transaction: Sequence[Operation]) -> list[Operation]:
    """The Sets of the first branch, except those whose records a condition requires to exist."""
    when, then, _ = split_transaction(transaction)
    existing: set[bytes] = set()
    for kind, key, rest in (*when, *then):
        condition = split_operation(kind, rest)[0]
        if condition is not None and not condition.is_met(0):  # version 0 stands for a missing record
            existing.add(key)
    return [
        (kind, key, rest)
        for kind, key, rest in then
        if OPCODES[kind & ~CONDITIONAL].operand is Operand.CONTENT and key not in existing
    ]


def unique_entries_of(operation: Operation, outline: Outline) -> Sliced[list[bytes]]:
    """The unique entries that a leader would derive for a Set. Empty if it would refuse the record."""
    additions = yield from additions_to([operation], outline.deriver, outline.reserved_names)
    derived = b"".join(encoded for _, kind, encoded in additions if kind == ENTRIES)
    entries = split_valid_indexes(with_derived(NO_INDEXES, derived))
    return [entry for entry in entries if name_of(entry) in outline.unique_names]
