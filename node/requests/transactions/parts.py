"""Prepares the *parts* of one attempt of a transaction, each in one partition, and tracks which may hold locks.

The *home* partition decides each part's *fate*: to apply one branch, or to abort. A *finish* carries that out.
"""

import random
from collections.abc import Container, Iterable, Sequence
from typing import NamedTuple

import msgspec
from google.protobuf.message import DecodeError

from ringhold.api.errors import InDoubt, Reason, RingholdError, error_for
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import (
    FATE_ABORT,
    FATE_OTHERWISE,
    FATE_THEN,
    Fate,
    PartName,
    Report,
    TransactionStep,
)

from ...cluster.replication.pending import Applied, KeysLocked
from ...state.statemachine.encoding import OTHERWISE, THEN, Verdict, effects_in
from ...state.statemachine.operations import Command
from ...state.statemachine.steps import ATTEMPT_BYTES, is_valid_report, part_id
from ..router.outcomes import read_outcome
from ..router.records import unreadable
from ..router.router import Router
from .plans import CommitPlan, PartitionOperations


class TryAgain(Exception):
    """An attempt will never commit, and another one may. `error` is for the caller if no time is left for that."""

    def __init__(self, error: RingholdError) -> None:
        super().__init__(error.message)
        self.error = error


class PartToPrepare(msgspec.Struct, frozen=True):
    """A part to prepare. `prepare` has what it locks besides the keys of its `operations`."""

    group: int
    prepare: TransactionStep.Prepare
    operations: PartitionOperations | None = None


class Prepared(NamedTuple):
    name: PartName
    report: Report


class AttemptParts:
    """The parts of one attempt. `stepped_at` is when it last made progress."""

    def __init__(
        self, *, plan: CommitPlan, anchor_ms: int, router: Router, rng: random.Random, deadline: float
    ) -> None:
        self.attempt = rng.randbytes(ATTEMPT_BYTES)
        self.anchor_ms = anchor_ms
        self.stepped_at = router.clock.now()
        self._plan = plan
        self._router = router
        self._deadline = deadline
        self._count = 0
        self._prepares: dict[bytes, tuple[int, Command]] = {}
        """The prepares that are under way or may have been applied, with their groups, by the id of the part."""

    @property
    def names(self) -> list[PartName]:
        """The parts that hold locks or may come to. A command without an anchor has not reached the router."""
        return self.names_besides(())

    def names_besides(self, ids: Container[bytes]) -> list[PartName]:
        prepares = self._prepares.items()
        return [name_of(group, command) for each, (group, command) in prepares if each not in ids and command.anchor_ms]

    def is_stuck(self, step_s_max: float) -> bool:
        """Whether the current step takes too long. A retry gets longer, or slow nodes could never commit."""
        now = self._router.clock.now()
        if now < self._plan.shared_until:
            return False
        return now - self.stepped_at >= max(step_s_max, 2 * self._plan.last_attempt_s)

    def has_all(self, parts: Iterable[PartName]) -> bool:
        return self._prepares.keys() >= {part.id for part in parts}

    async def prepare_all(self, preparations: Sequence[PartToPrepare]) -> list[Prepared]:
        """Prepare parts whose locks come after all that the attempt holds. Raises TryAgain and RingholdError.

        They must be in the order of their locks. An ordered attempt takes them one by one, and waits for each.
        """
        groups = [each.group for each in preparations]
        assert groups == sorted(groups), "two attempts could wait for each other"
        if not self._plan.locks_in_order:
            is_only_lock = len(preparations) == 1 and not self._prepares
            return await self.prepare(preparations, may_wait=is_only_lock and self._plan.may_wait)
        return [(await self.prepare([each], may_wait=True))[0] for each in preparations]

    async def prepare(self, preparations: Sequence[PartToPrepare], *, may_wait: bool) -> list[Prepared]:
        """Prepare parts at the same time. Raises TryAgain, and RingholdError if another attempt would not help."""
        assert not may_wait or len(preparations) == 1, "parts that wait at the same time have no order of locks"
        if not preparations:
            return []
        commands = [(each.group, self._command(each, may_wait)) for each in preparations]
        # Noted before they are sent, because the caller may be gone before they are answered.
        for group, command in commands:
            self._prepares[command.request_id] = group, command
        outcomes = await run_all(self._router, commands, self._deadline)
        self.stepped_at = self._router.clock.now()
        errors: list[RingholdError] = []
        applied: list[tuple[PartName, Applied]] = []
        for (group, command), outcome in zip(commands, outcomes, strict=True):
            if isinstance(outcome, Applied):
                applied.append((name_of(group, command), outcome))
                continue
            errors.append(outcome)
            if not isinstance(outcome, InDoubt):
                del self._prepares[command.request_id]
        for error in errors:
            if isinstance(error, InDoubt):  # about the part: without a decision, the request has no effect
                raise TryAgain(error_for(Reason.NO_QUORUM, "a partition did not answer in time; nothing was applied"))
            if not isinstance(error, KeysLocked):
                raise error
        if errors:
            self._plan.learn_conflict()
            raise TryAgain(errors[0])
        return [Prepared(name, report_in(each)) for name, each in applied]

    def _command(self, preparation: PartToPrepare, may_wait: bool) -> Command:
        plan, own = self._plan, preparation.operations
        step = TransactionStep(attempt=self.attempt, may_wait=may_wait, is_read_only=plan.is_read_only)
        prepare = step.prepare
        prepare.CopyFrom(preparation.prepare)
        prepare.home, prepare.attempt_anchor_ms, prepare.gateway = plan.home, self.anchor_ms, self._router.node_id
        prepare.stores_no_report = True
        prepare.is_ordered_early = plan.is_ordered_early
        self._count += 1
        command = Command(part_id(self.attempt, self._count), owner=plan.command.owner, step=step)
        if own is None:
            command.operation_count = len(prepare.claims) + len(prepare.probes) + len(prepare.written_keys)
        else:
            command.operations, command.operation_count = own.encoded, own.operation_count
            command.has_patches = own.has_patches
        return command


def name_of(group: int, prepare: Command) -> PartName:
    return PartName(group=group, id=prepare.request_id, anchor_ms=prepare.anchor_ms)


def report_in(applied: Applied, expected: Verdict = Verdict.PREPARED) -> Report:
    """The report in an outcome. Raises TryAgain after any other verdict, and InDoubt if it can't be read."""
    outcome = read_outcome(applied)
    if outcome.verdict is not expected:
        raise given_up()
    try:
        report = Report.FromString(outcome.details)
    except DecodeError as error:
        raise unreadable("the report of a partition", ValueError(str(error))) from error
    if not is_valid_report(report):
        raise unreadable("the report of a partition", ValueError("it has a refusal or an entry that is none"))
    return report


def given_up() -> TryAgain:
    message = "the transaction took so long that its locks were released; nothing was applied"
    return TryAgain(error_for(Reason.LOCKED, message, {"retry_after_ms": "50"}))


def finish_commands(parts: Iterable[PartName], fate: Fate) -> list[tuple[int, Command]]:
    return [
        (
            part.group,
            Command(
                part.id,
                part.anchor_ms,
                is_resolve=True,
                step=TransactionStep(attempt=part.id[:ATTEMPT_BYTES], finish=fate),
            ),
        )
        for part in parts
    ]


async def inquire(
    router: Router, home: int, parts: Iterable[tuple[bytes, int]], deadline: float
) -> "list[Fate | None]":
    """Ask the home for the fate of parts, each given by its id and the anchor of its attempt. None if it has not said.

    An attempt that is not decided by then never will be.
    """
    inquiries = []
    for name, attempt_anchor_ms in parts:
        step = TransactionStep(attempt=name[:ATTEMPT_BYTES], inquire=True)
        inquiries.append((home, Command(name, attempt_anchor_ms, is_resolve=True, step=step)))
    return [fate_in(answer) for answer in await run_all(router, inquiries, deadline)]


def fate_in(answer: Applied | RingholdError) -> "Fate | None":
    """What the home has answered to an inquiry. None if it has not."""
    if isinstance(answer, RingholdError):
        return None
    if answer.outcome[0] == Verdict.APPLIED:
        return {THEN: FATE_THEN, OTHERWISE: FATE_OTHERWISE}.get(effects_in(answer.outcome))
    return FATE_ABORT if answer.outcome[0] == Verdict.ABORTED else None


async def run_all(
    router: Router, commands: Sequence[tuple[int, Command]], deadline: float
) -> list[Applied | RingholdError]:
    """Propose commands like `Router.propose_many`, with a faster path for the usual single command."""
    if len(commands) != 1:
        return await router.propose_many(commands, deadline)
    try:
        return [await router.propose(*commands[0], deadline)]
    except RingholdError as error:
        return [error]
