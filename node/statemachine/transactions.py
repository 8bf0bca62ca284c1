"""Applies the steps of transactions over partitions: prepare, decide, finish and inquire (P16).

docs/internals/transactions.md has the protocol, and why it is safe.
"""

from collections.abc import Iterable, Sequence
from math import inf

from ...api.proto.ringhold.storage.v1.records_pb2 import (
    FATE_ABORT,
    FATE_OTHERWISE,
    FATE_THEN,
    CommittedPart,
    Decision,
    Fate,
    GroupState,
    PreparedPart,
    Report,
    TransactionStep,
)
from ..storage.engine import WriteBatch
from .branches import NO_EFFECT, Branches
from .dedupe import DedupeTable, storable
from .encoding import (
    OTHERWISE,
    REFUSED,
    THEN,
    NotApplied,
    Verdict,
    encode_details,
    encode_outcome,
)
from .locks import wanted_locks
from .operations import Operation, ParsedCommand, split_transaction, without_condition
from .parts import Parts
from .patches import OtherBase
from .staged import StagedBatch
from .unique_entries import UniqueEntries

_REFUSED_EFFECTS = frozenset(bytes([each]) for each in REFUSED)


class Transactions:
    """The steps in one partition. Its methods raise Damaged."""

    def __init__(
        self,
        *,
        group: int,
        state: GroupState,
        parts: Parts,
        unique: UniqueEntries,
        dedupe: DedupeTable,
        branches: Branches,
    ) -> None:
        self._group = group
        self._state = state
        self._parts = parts
        self._unique = unique
        self._dedupe = dedupe
        self._branches = branches

    def answer(self, command: ParsedCommand, step: TransactionStep, staged: StagedBatch) -> bytes | None:
        """The outcome of a step that settles, or of a repeated prepare. None if it is to be run like any command."""
        for attempt in step.finished:
            self._parts.remove_decision(attempt, staged)
        match step.WhichOneof("kind"):
            case "prepare" if command.request_id in self._parts.prepared:
                return self._prepared(self._parts.read(command.request_id, staged)[0].report)
            case "finish":
                return self.finish(command.request_id, command.anchor_ms, step.finish, staged)
            case "inquire":
                return self._inquire(command.request_id, step.attempt, command.anchor_ms, staged)
            case "forget":
                return encode_outcome(Verdict.APPLIED, self._state.log_time_ms)
        return None

    def check_admissible(self, command: ParsedCommand, staged: StagedBatch) -> None:
        """Raises NotApplied if a command can't run now. The answer is the same after a pause within the command."""
        step, parts = command.step, self._parts
        if step is not None:
            is_decision = step.HasField("decide")
            if is_decision and self.has_ended(step.attempt, step.decide.attempt_anchor_ms, staged):
                raise NotApplied(Verdict.ATTEMPT_ENDED)
            if not (parts.has_room_for_decision if is_decision else parts.has_room_for_part):
                raise NotApplied(Verdict.TRANSACTIONS_FULL)
        if parts.prepared and parts.locks.conflicts(wanted_locks(command), b"" if step is None else step.attempt):
            raise NotApplied(Verdict.LOCKED)

    def has_ended(self, attempt: bytes, anchor_ms: int, staged: StagedBatch) -> bool:
        """Whether an attempt can't be decided: it has a tombstone, or is so old that this may be deleted."""
        return not self._dedupe.is_in_window(anchor_ms) or self._dedupe.stored(attempt, anchor_ms, staged) is not None

    def end(self, attempt: bytes, anchor_ms: int, staged: StagedBatch) -> None:
        """Store the tombstone of an attempt."""
        tombstone = encode_outcome(Verdict.ABORTED, self._state.log_time_ms)
        self._dedupe.record_unless_stored(attempt, anchor_ms, tombstone, None, staged)

    def prepare(self, command: ParsedCommand, step: TransactionStep, staged: StagedBatch) -> bytes:
        """Lock the keys, whose expired records are removed, and return the report. Raises OtherBase."""
        report = self._try_branches(command, staged) if command.operations else Report()
        report.claims.extend(self._unique.claim(each.entry, staged) for each in step.prepare.claims)
        report.found.extend(each for each in step.prepare.probes if self._unique.has(each.key, each.entry, staged))
        state = self._state
        row = PreparedPart(
            command=command.logged, report=report, term=state.applied_term, log_time_ms=state.log_time_ms
        )
        self._parts.add(row, command, staged)
        return self._prepared(report)

    def _prepared(self, report: Report) -> bytes:
        details = encode_details(report.SerializeToString())
        return encode_outcome(Verdict.PREPARED, self._state.log_time_ms, effects=details)

    def _try_branches(self, command: ParsedCommand, staged: StagedBatch) -> Report:
        """Run each branch that the other partitions may still choose, and undo it. Raises OtherBase."""
        if refusal := self._branches.refusal_of_all(command, staged):
            return Report(then=Report.OfBranch(refusal=refusal), otherwise=Report.OfBranch(refusal=refusal))
        when, then, otherwise = split_transaction(command.operations)
        report, before = Report(), self._state.SerializeToString()
        try:
            report.comparisons_fail = not self._branches.compare(when, StagedBatch(staged, WriteBatch()))
            for operations, found in (
                (() if report.comparisons_fail else then, report.then),
                (otherwise, report.otherwise),
            ):
                if operations:
                    self._state.ParseFromString(before)
                    self._try_branch(operations, found, staged)
        finally:
            self._state.ParseFromString(before)
        return report

    def _try_branch(self, operations: Sequence[Operation], found: Report.OfBranch, staged: StagedBatch) -> None:
        tentative = StagedBatch(staged, WriteBatch())
        effects = self._branches.run(operations, tentative)
        if effects[-1][0] in REFUSED:
            found.refusal, found.refused_at = effects[-1], len(effects) - 1
            return
        found.read_bytes = sum(map(len, effects))
        if self._state.has_unique_index:
            gained, lost = self._unique.changes(tentative, staged)
            positions = {key: position for position, (_, key, _) in enumerate(operations)}
            for each in gained:
                each.position = positions.get(each.key, 0)
            found.gained.extend(gained)
            found.lost.extend(lost)

    def decide(self, step: TransactionStep, effects: bytes, staged: StagedBatch) -> bytes:
        """Commit the parts that go with the home's effects, and return the details for the outcome of the request.

        Parts of the attempt in this partition are finished at once, so the decision does not list them.
        """
        is_otherwise = effects[:1] == OTHERWISE
        branch = step.decide.otherwise if is_otherwise else step.decide.then
        is_refused = effects[:1] in (THEN, OTHERWISE) and effects[1:].lstrip(NO_EFFECT)[:1] in _REFUSED_EFFECTS
        fate = FATE_OTHERWISE if is_otherwise else FATE_THEN
        decision = Decision(attempt=step.attempt, fate=fate, log_time_ms=self._state.log_time_ms)
        committed = set()
        if not is_refused:
            committed = {part.id for part in branch.parts}
            decision.parts.extend(part for part in branch.parts if part.group != self._group)
            decision.positions = branch.positions
        if decision.parts:
            self._parts.add_decision(decision, staged)
        for part_id in sorted(each for each in self._parts.prepared if each.startswith(step.attempt)):
            self.finish(part_id, 0, fate if part_id in committed else FATE_ABORT, staged)
        return encode_details(decision.SerializeToString())

    def finish(self, part_id: bytes, anchor_ms: int, fate: "Fate", staged: StagedBatch) -> bytes:
        """Apply a part or drop it, and return its outcome. The anchor is needed only if it is not prepared."""
        log_time_ms, part = self._state.log_time_ms, self._parts.prepared.get(part_id)
        outcome = kept = encode_outcome(Verdict.ABORTED, log_time_ms)
        if part is None:
            if (stored := self._dedupe.stored(part_id, anchor_ms, staged)) is not None:
                return stored
            if fate != FATE_ABORT:
                return encode_outcome(Verdict.EXPIRED, log_time_ms)
        else:
            if fate != FATE_ABORT:
                _, command = self._parts.read(part_id, staged)
                outcome = self._commit(command, fate, staged)
                kept = storable(outcome, command)
            self._parts.remove(part_id, staged)
        anchor_ms, owner = (anchor_ms, None) if part is None else (part.anchor_ms, part.owner)
        self._dedupe.record_unless_stored(part_id, anchor_ms, kept, owner, staged)
        return outcome

    def finish_committed(self, committed: Iterable[CommittedPart], staged: StagedBatch) -> bool:
        """Finish those of the parts that are prepared. Returns False after a pause."""
        for each in committed:
            if each.id in self._parts.prepared:
                if staged.must_pause:
                    return False
                self.finish(each.id, 0, each.fate, staged)
        return True

    def _commit(self, command: ParsedCommand, fate: "Fate", staged: StagedBatch) -> bytes:
        """Nothing can refuse the branch now: its conditions have held, and its reads have been counted.

        They are not checked again, because the versions of its own writes are others than when it was prepared.
        """
        assert command.step is not None
        version, effects = self._state.revision + 1, []
        if command.operations:
            _, then, otherwise = split_transaction(command.operations)
            for operation in then if fate == FATE_THEN else otherwise:
                try:
                    effects += self._branches.run([without_condition(operation)], staged, -inf)
                except OtherBase:  # only a faulty node commits a branch that was not tried (P11)
                    effects.append(NO_EFFECT)
        for claim in command.step.prepare.claims:
            self._unique.store_claim(claim, staged)
        branch = THEN if fate == FATE_THEN else OTHERWISE
        return encode_outcome(Verdict.APPLIED, self._state.log_time_ms, bytes(8), version, branch + b"".join(effects))

    def _inquire(self, part_id: bytes, attempt: bytes, anchor_ms: int, staged: StagedBatch) -> bytes:
        """APPLIED with the branch if the part commits. Otherwise ABORTED, and from now on it never will."""
        decision = self._parts.decisions.get(attempt)
        if decision is not None and any(part.id == part_id for part in decision.parts):
            branch = THEN if decision.fate == FATE_THEN else OTHERWISE
            return encode_outcome(Verdict.APPLIED, self._state.log_time_ms, effects=branch)
        self.end(attempt, anchor_ms, staged)
        return encode_outcome(Verdict.ABORTED, self._state.log_time_ms)
