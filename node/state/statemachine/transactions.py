"""Applies the steps of transactions over partitions: prepare, decide, finish and inquire (P16).

A *part* locks its keys and reports what it found. The *home* partition decides, which fixes the *fate* of each part.
A finish then applies or drops the part. If none comes, an inquiry asks the home. Without a decision, the home stores a
*tombstone*: the outcome ABORTED under the attempt's id, which forbids one. See docs/internals/transactions.md.
"""

from collections.abc import Iterable, Sequence
from math import inf

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import (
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
from .branches import NO_EFFECT, OUTDATED, Branches, GuardFailed
from .claims import StoredClaims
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
from .locks import Wanted
from .operations import Operation, ParsedCommand, split_transaction, without_condition
from .parts import Parts
from .patches import OtherBase
from .staged import StagedBatch
from .unique_entries import UniqueEntries

_REFUSED_EFFECTS = frozenset(bytes([each]) for each in REFUSED)

NOT_AWAITED = b""
"""Replaces the outcome of a prepare that no caller waits for. No gateway could take it for a report."""


class Transactions:
    """Applies the transaction steps of one partition. The methods raise Damaged."""

    def __init__(
        self,
        *,
        group: int,
        state: GroupState,
        parts: Parts,
        unique: UniqueEntries,
        claims: StoredClaims,
        dedupe: DedupeTable,
        branches: Branches,
    ) -> None:
        self._group = group
        self._state = state
        self._parts = parts
        self._unique = unique
        self._claims = claims
        self._dedupe = dedupe
        self._branches = branches

    def answer(self, command: ParsedCommand, step: TransactionStep, staged: StagedBatch) -> bytes | None:
        """The outcome of a step that settles, or of a repeated prepare. None if it is to be run like any command."""
        for attempt in step.finished[:]:
            self._parts.remove_decision(attempt, staged)
        match command.step_kind:
            case "prepare" if command.request_id in self._parts.prepared:
                return self._report_again(command.request_id, staged)
            case "finish":
                return self.finish(command.request_id, command.anchor_ms, step.finish, staged)
            case "inquire":
                return self._inquire(command.request_id, step.attempt, command.anchor_ms, staged)
            case "forget":
                return encode_outcome(Verdict.APPLIED, self._state.log_time_ms)
        return None

    def check_admissible(self, command: ParsedCommand, wanted: Wanted, staged: StagedBatch) -> None:
        """Raises NotApplied if a command can't run now. The answer is the same after a pause within the command."""
        step, parts = command.step, self._parts
        if step is not None:
            is_decision = command.step_kind == "decide"
            if is_decision and self.has_ended(step.attempt, step.decide.attempt_anchor_ms, staged):
                raise NotApplied(Verdict.ATTEMPT_ENDED)
            if not (parts.has_room_for_decision if is_decision else parts.has_room_for_part):
                raise NotApplied(Verdict.TRANSACTIONS_FULL)
        if parts.prepared and parts.locks.conflicts(wanted, b"" if step is None else step.attempt):
            raise NotApplied(Verdict.LOCKED)

    def has_ended(self, attempt: bytes, anchor_ms: int, staged: StagedBatch) -> bool:
        """Whether an attempt can't be decided: it has a tombstone, or is so old that this may be deleted."""
        return not self._dedupe.is_in_window(anchor_ms) or self._dedupe.stored(attempt, anchor_ms, staged) is not None

    def tombstone_key(self, decide: ParsedCommand) -> bytes:
        """The key of the tombstone that `has_ended` reads for a deciding command."""
        assert decide.step is not None
        return self._dedupe.key_of_id(decide.step.attempt, decide.step.decide.attempt_anchor_ms)

    def end(self, attempt: bytes, anchor_ms: int, staged: StagedBatch) -> None:
        """Store the tombstone of an attempt."""
        tombstone = encode_outcome(Verdict.ABORTED, self._state.log_time_ms)
        self._dedupe.record_unless_stored(attempt, anchor_ms, tombstone, None, staged)

    def prepare(self, command: ParsedCommand, wanted: Wanted, staged: StagedBatch) -> bytes:
        """Lock the keys, whose expired records are removed, and return the report. Raises OtherBase."""
        state = self._state
        row = PreparedPart(command=command.logged, term=state.applied_term, log_time_ms=state.log_time_ms)
        if stores_report(command):
            report = self._report(command, staged)
            row.report.CopyFrom(report)
            outcome = self._prepared(report)
        elif staged.is_awaited:
            outcome = self._prepared(self._report(command, staged))
        else:
            outcome = NOT_AWAITED
        self._parts.add(row, command, wanted, staged)
        return outcome

    def _report_again(self, part_id: bytes, staged: StagedBatch) -> bytes:
        """The outcome of a repeated prepare. The part has held its locks, so its records and claims are the same."""
        row, command = self._parts.read(part_id, staged)
        if stores_report(command):
            return self._prepared(row.report)
        if not staged.is_awaited:
            return NOT_AWAITED
        if command.catalog_stamp != self._state.catalog_stamp:
            # Its entries were derived for other indexes than those that are unique now. The gateway begins anew.
            return encode_outcome(Verdict.ATTEMPT_ENDED, self._state.log_time_ms)
        return self._prepared(self._report(command, staged))

    def _report(self, command: ParsedCommand, staged: StagedBatch) -> Report:
        """Try a part and report what it finds. This changes nothing, so a replica may skip it. Raises OtherBase."""
        assert command.step is not None
        report = self._try_branches(command, staged) if command.operations else Report()
        for claim in command.step.prepare.claims[:]:
            report.claims.append(self._claims.read(claim.entry, staged))
        for probe in command.step.prepare.probes[:]:
            if self._unique.has(probe.entry, probe.key, staged):
                report.found.append(probe)
        return report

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
            if when:
                report.comparisons_fail = not self._branches.compare(when, StagedBatch(staged, WriteBatch()))
                self._state.ParseFromString(before)
            if then and not report.comparisons_fail:
                self._try_branch(then, report.then, staged)
            if otherwise:
                self._state.ParseFromString(before)
                self._try_branch(otherwise, report.otherwise, staged)
        except GuardFailed:
            report.then.refusal = report.otherwise.refusal = OUTDATED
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
        attempt = step.attempt
        committed = [] if is_refused else branch.parts[:]
        elsewhere = [part for part in committed if part.group != self._group]
        decision = Decision(
            attempt=attempt,
            fate=fate,
            parts=elsewhere,
            positions=b"" if is_refused else branch.positions,
            log_time_ms=self._state.log_time_ms,
        )
        if elsewhere:
            self._parts.add_decision(decision, staged)
        if own_parts := [each for each in self._parts.prepared if each.startswith(attempt)]:
            committed_ids = {part.id for part in committed}
            for part_id in sorted(own_parts):
                self.finish(part_id, 0, fate if part_id in committed_ids else FATE_ABORT, staged)
        return encode_details(decision.SerializeToString())

    def finish(self, part_id: bytes, anchor_ms: int, fate: "Fate", staged: StagedBatch) -> bytes:
        """Apply a part or drop it, and return its outcome. The anchor is needed only if it is not prepared."""
        log_time_ms, part = self._state.log_time_ms, self._parts.prepared.get(part_id)
        if part is None:
            return self._finish_unprepared(part_id, anchor_ms, fate, staged)
        if fate == FATE_ABORT:
            outcome = kept = encode_outcome(Verdict.ABORTED, log_time_ms)
        else:
            command = self._parts.command_of(part, staged)
            outcome = self._commit(command, fate, staged)
            kept = storable(outcome, command)
        self._parts.remove(part_id, staged)
        self._dedupe.record_unless_stored(part_id, part.anchor_ms, kept, part.owner, staged)
        return outcome

    def _finish_unprepared(self, part_id: bytes, anchor_ms: int, fate: "Fate", staged: StagedBatch) -> bytes:
        """Finish a part that is not prepared: it is finished already, or its late prepare must lock nothing."""
        if (stored := self._dedupe.stored(part_id, anchor_ms, staged)) is not None:
            return stored
        if fate != FATE_ABORT:
            return encode_outcome(Verdict.EXPIRED, self._state.log_time_ms)
        aborted = encode_outcome(Verdict.ABORTED, self._state.log_time_ms)
        self._dedupe.record_unless_stored(part_id, anchor_ms, aborted, None, staged)
        return aborted

    def finish_committed(self, committed: Iterable[CommittedPart], staged: StagedBatch) -> bool:
        """Finish those of the parts that are prepared. Returns False after a pause."""
        for each in committed:
            if each.id in self._parts.prepared:
                if staged.must_pause:
                    return False
                self.finish(each.id, 0, each.fate, staged)
        return True

    def _commit(self, command: ParsedCommand, fate: "Fate", staged: StagedBatch) -> bytes:
        """Apply the chosen branch of a part. Nothing can refuse it now: its conditions held, and its reads are counted.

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
        for claim in command.step.prepare.claims[:]:
            self._claims.store(claim, staged)
        branch = THEN if fate == FATE_THEN else OTHERWISE
        return encode_outcome(Verdict.APPLIED, self._state.log_time_ms, bytes(8), version, branch + b"".join(effects))

    def _inquire(self, part_id: bytes, attempt: bytes, anchor_ms: int, staged: StagedBatch) -> bytes:
        """Answer APPLIED with the branch if the part commits. Otherwise answer ABORTED, which is then final."""
        decision = self._parts.decisions.get(attempt)
        if decision is not None and any(part.id == part_id for part in decision.parts):
            branch = THEN if decision.fate == FATE_THEN else OTHERWISE
            return encode_outcome(Verdict.APPLIED, self._state.log_time_ms, effects=branch)
        self.end(attempt, anchor_ms, staged)
        return encode_outcome(Verdict.ABORTED, self._state.log_time_ms)


def stores_report(prepare: ParsedCommand) -> bool:
    """Whether all replicas try the part. They must if it has patches: one with another base takes no locks."""
    assert prepare.step is not None
    return prepare.has_patches or not prepare.step.prepare.stores_no_report
