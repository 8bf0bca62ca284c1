"""Runs the two-phase commit of a transaction over several partitions, on its gateway (P16).

One of these partitions is the transaction's *home*. A `CommitPlan` (plans.py) has the operations of each partition.

1. *Prepare.* Each partition but the home locks its keys and stores its operations, as a *part* (attempts.py).
2. *Decide.* One command in the home applies the home's operations and stores the *decision*, which lists the parts to
   commit. This is the commit point.
3. *Finish.* A further command applies each listed part, frees its locks, and returns its results.

Phases 1 and 2 are one *attempt*. If it meets a lock, its parts are aborted and another attempt follows. The home
answers an attempt with an outcome, whose *verdict* says whether it has applied the command.

The usual transaction goes `transact`, `decide`, `attempt`, `finish`. Conflicts and failures follow these in the file.
claiming_writes.py uses the same phases for writes that need values of a unique index.

All that the coordinator keeps in memory only saves work. If this node fails, a *resolver* at each part's leader asks
the home for the decision, and finishes the part (resolver.py). See docs/internals/transactions.md.
"""

import asyncio
import random
from collections import deque
from collections.abc import Callable, Coroutine, Iterable, Sequence
from typing import Any

import msgspec
from google.protobuf.message import DecodeError

from ringhold.api.errors import InDoubt, Reason, RingholdError, Unavailable, error_for, in_doubt
from ringhold.api.limits import KIB
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Attempts, Reply, Request
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import FATE_ABORT, Decision, PartName
from ringhold.ring.topology import SYSTEM_GROUP, Topology

from ...base.runtime.supervisor import Supervisor
from ...cluster.replication.pending import Applied, KeysLocked
from ...state.statemachine.encoding import OperationResult, Outcome, Verdict, decode_row
from ...state.statemachine.operations import Command, Condition
from ...state.statemachine.steps import COMMITTING, FORGOTTEN_MAX, decode_positions, is_valid_decision
from ..router.outcomes import raise_verdict, read_outcome
from ..router.records import unreadable
from ..router.router import Router
from .attempts import PrepareAttempt, observe_queries, prepare_attempt
from .claim_prediction import ClaimPredictor
from .parts import AttemptParts, TryAgain, finish_commands, given_up, inquire, report_in, run_all
from .plans import CommitPlan, group_of_key, plan_failed_comparison
from .validation import Validation

STEP_S_MAX = 2.0
"""An attempt whose step takes longer counts as dead, and may lose its locks. It exceeds the time of a failover."""

FINISH_S_MAX = 2.0
"""The time for finishes that no caller waits for. Afterwards they are left to the resolvers."""

SLEEP_S_MIN = 60.0
"""If a request is overdue by this much, its machine was suspended. The caller of a local directory was suspended too,
and still waits for the response."""

COMPARED_BYTES_MAX = 256 * KIB
"""The size of one read of the records that a transaction compares."""


class Decided(msgspec.Struct, frozen=True):
    """The end of phase 2: the `command` that was sent to the home, and the home's final answer."""

    command: Command
    applied: Applied
    """The answer as the router returns it. The next two fields are decoded from it."""
    outcome: Outcome
    decision: Decision


class PartUnfinished(Unavailable):
    """A transaction is committed, and one of its partitions has not answered."""


class Coordinator:
    """The transactions that this node runs as their gateway. `decided` and `repeated` count attempts."""

    def __init__(
        self,
        *,
        router: Router,
        predictor: ClaimPredictor,
        topology: Callable[[], Topology],
        supervisor: Supervisor,
        rng: random.Random,
        timeout_factor: float,
    ) -> None:
        self.decided = self.repeated = 0
        self._router = router
        self._predictor = predictor
        self._topology = topology
        self._supervisor = supervisor
        self._rng = rng
        self._timeout_factor = timeout_factor
        self._running: dict[bytes, AttemptParts] = {}
        """The attempts in phase 1 or 2, by their ids."""
        self._keys_in_use: dict[bytes, int] = {}
        """How many requests in `decide` have each key."""
        self._unneeded_decisions: dict[int, deque[bytes]] = {}
        """By home, the ids of attempts whose parts are all finished. The home may delete their decisions."""

    async def transact(
        self, plan: CommitPlan, deadline: float, validation: Validation | None = None
    ) -> tuple[Outcome, int]:
        """Run a transaction over several partitions. Returns its outcome, and the log time of its home.

        It raises the errors of any mutation. Only a transaction that has queried across shards has a `validation`,
        which checks that these queries still have the same results.
        """
        if plan.is_read_only:
            return await self._transact_read_only(plan, deadline, validation)

        decided = await self.decide(plan, deadline, validation)
        if decided.outcome.verdict is not Verdict.APPLIED:
            raise_verdict(decided.applied, decided.outcome)  # the home has rejected it, and nothing was applied

        # It is committed, so a failure must be InDoubt. After any other error, a client may send it as a new request.
        command = decided.command
        try:
            outcome = await self.finish(plan.home, decided.outcome, decided.decision, deadline)
        except PartUnfinished as error:
            message = f"the transaction is committed, but not applied in all partitions yet: {error}"
            raise in_doubt(message, command.request_id, command.anchor_ms, plan.keys[0], cause=error) from error
        if outcome is None:
            message = "the transaction is committed, but a partition no longer keeps its results"
            raise in_doubt(message, command.request_id, command.anchor_ms, plan.keys[0])
        return outcome, decided.applied.log_time_ms

    # Phases 1 and 2: prepare and decide.

    async def decide(self, plan: CommitPlan, deadline: float, validation: Validation | None = None) -> Decided:
        """Make attempts until the home gives a final answer. Usually the first one gets it."""
        is_transaction = bool(plan.operations_by_group)  # and not a plain write from claiming_writes.py
        if is_transaction:
            await self._predictor.predict(plan)  # guess the unique values that it adds, to lock them with its keys
        keys = self._start_using_keys(plan)
        failures = 0
        try:
            while True:
                if plan.conflicts and await self._has_failed_condition(plan, deadline):
                    plan = plan_failed_comparison(plan)  # it needs no locks, and only stores that outcome
                prepare: PrepareAttempt = prepare_attempt
                if validation is not None:  # check the queries now, and again once the parts are prepared
                    plan, prepare = await observe_queries(plan, validation)

                began_at = self._router.clock.now()
                try:
                    return await self.attempt(plan, deadline, prepare)
                except TryAgain as failure:
                    plan.predicted_claims.clear()  # a wrong guess of a unique value may have met the lock
                    plan.last_attempt_s = self._router.clock.now() - began_at
                    self.repeated += 1
                    has_time_left = await self._router.retry_policy.pause(failures, deadline)
                    if not has_time_left:
                        raise failure.error from None
                    failures += 1
        finally:
            self._stop_using_keys(keys)

    async def attempt(self, plan: CommitPlan, deadline: float, prepare: PrepareAttempt) -> Decided:
        """Prepare the parts, and let the home decide. Only the parts that its decision lists stay prepared.

        `prepare` does the work of phase 1, and is usually `prepare_attempt`. Raises TryAgain if another attempt may
        succeed, and otherwise RingholdError.
        """
        anchor_ms = self._router.estimated_log_time_ms(plan.home)  # the attempt is dated by the home's log time
        if not anchor_ms:
            anchor_ms = max(1, (await self._router.read(plan.home, (), deadline)).log_time_ms)
        topology = self._topology()
        parts = AttemptParts(plan=plan, anchor_ms=anchor_ms, router=self._router, rng=self._rng, deadline=deadline)
        self._running[parts.attempt] = parts
        try:
            command = await self._prepare_parts(plan, parts, topology, prepare)
            applied = await self._propose_decision(plan, parts, command, deadline)
        finally:
            del self._running[parts.attempt]
        return self._conclude_attempt(plan, parts, command, applied)

    async def _prepare_parts(
        self, plan: CommitPlan, parts: AttemptParts, topology: Topology, prepare: PrepareAttempt
    ) -> Command:
        """Phase 1. Returns the command for the home, which also says what the parts have found, and lists them."""
        try:
            command = await prepare(plan, parts, topology)
        except asyncio.CancelledError, InDoubt:  # interrupted, but the home has been sent no decision
            self._take_over(self._abort_all(parts))
            raise
        except TryAgain, RingholdError:  # a part has met a lock, or has failed
            self._abort_later(parts.names)
            raise
        assert command.step is not None
        listed = (*command.step.decide.then.parts[:], *command.step.decide.otherwise.parts[:])
        assert parts.has_all(listed), "a decision would commit a part that is not prepared"
        return command

    async def _propose_decision(
        self, plan: CommitPlan, parts: AttemptParts, command: Command, deadline: float
    ) -> Applied:
        """Phase 2. Sends the command to the home, and returns its answer."""
        assert command.step is not None
        if plan.home in self._unneeded_decisions:  # the command also deletes these, which saves a write
            command.step.finished.extend(self._unneeded_decisions.pop(plan.home))
        try:
            return await self._router.propose(plan.home, command, deadline)
        except asyncio.CancelledError, InDoubt:  # it may be committed, so the parts must not simply be aborted
            self._take_over(self._ask_home_and_finish(plan.home, parts))
            raise
        except KeysLocked as error:  # another transaction has locked one of the home's keys
            self._abort_later(parts.names)
            plan.learn_conflict()
            raise TryAgain(error) from error
        except RingholdError:  # the command is in no log, and never will be
            self._abort_later(parts.names)
            raise

    def _conclude_attempt(self, plan: CommitPlan, parts: AttemptParts, command: Command, applied: Applied) -> Decided:
        """Read the home's answer, and abort the parts that it does not commit. Raises TryAgain unless it is final."""
        if wanted := plan.wanted_claims or plan.gained_entries:
            applied = msgspec.structs.replace(applied, wanted_entries=wanted)
        outcome = read_outcome(applied)
        decision = self._decision_in(outcome)
        self._abort_unlisted(plan.home, parts, decision)

        # Three rare answers call for another attempt. `given_up` returns the TryAgain for that.
        if outcome.verdict is Verdict.ATTEMPT_ENDED:  # it was so slow that a resolver has ended it
            raise given_up()
        if outcome.verdict is Verdict.NEEDS_CLAIMS:  # the next attempt must also lock these unique values
            plan.learn_claims(report_in(applied, Verdict.NEEDS_CLAIMS))
            raise given_up()
        if outcome.verdict is Verdict.APPLIED and plan.is_read_only and not outcome.details:
            raise given_up()  # the command was sent twice, and the home has not kept the rows that it read
        self.decided += 1
        return Decided(command, applied, outcome, decision)

    def _decision_in(self, outcome: Outcome) -> Decision:
        """The decision in an outcome; empty unless an attempt has decided. Raises InDoubt if it can't be read."""
        try:
            decision = Decision.FromString(outcome.details if outcome.verdict is Verdict.APPLIED else b"")
        except DecodeError as error:
            raise unreadable("the decision", ValueError(str(error))) from error
        if decision.parts and not is_valid_decision(decision):
            raise unreadable("the decision", ValueError("it lists parts of no attempt"))
        for part in decision.parts[:]:
            if not is_partition(part.group, self._topology()):
                raise unreadable("the decision", ValueError("it names no partition of the cluster"))
        return decision

    # Phase 3: finish.

    async def finish(self, home: int, outcome: Outcome, decision: Decision, deadline: float) -> Outcome | None:
        """Finish the parts of a decision, and return the home's outcome with their results added.

        Returns None if a partition no longer keeps its results. Raises PartUnfinished if one does not answer.
        """
        if not decision.parts:
            return outcome
        # The *positions* of a part say where its operations, and so their results, stand in the transaction.
        positions_of_parts = [part.positions for part in decision.parts[:]]
        if not any(positions_of_parts):  # the parts only hold locks, so the caller need not wait for them
            self._in_background(self._send_finishes(home, decision, self.background_deadline()))
            return outcome
        was_suspended = self._router.clock.now() - deadline > SLEEP_S_MIN
        if was_suspended:  # go on despite the deadline, because a retry may come too late to learn the outcome
            deadline = self.background_deadline()
        finished = await self.wait_for_finishes(home, decision, deadline)

        partial_results = [(decision.positions, outcome.results)]  # the home's own
        for positions, applied in zip(positions_of_parts, finished, strict=True):
            if not positions:
                continue
            if isinstance(applied, RingholdError):
                raise PartUnfinished(Reason.NO_QUORUM, applied.message, applied.details) from applied
            partial_results.append((positions, read_outcome(applied).results))
        return with_merged_results(outcome, partial_results)

    async def finish_looked_up(self, home: int, outcome: Outcome, deadline: float) -> Outcome | None:
        """Like `finish`, for the stored outcome of an earlier request, which a client has asked for."""
        return await self.finish(home, outcome, self._decision_in(outcome), deadline)

    async def wait_for_finishes(self, home: int, decision: Decision, deadline: float) -> list[Applied | RingholdError]:
        """Finish the parts, and go on in the background if the caller is cancelled or has no time left."""
        try:
            finished = await self._send_finishes(home, decision, deadline)
        except asyncio.CancelledError:
            self._take_over(self._send_finishes(home, decision, self.background_deadline()))
            raise
        if not are_applied(finished):
            self._take_over(self._send_finishes(home, decision, self.background_deadline()))
        return finished

    async def _send_finishes(self, home: int, decision: Decision, deadline: float) -> list[Applied | RingholdError]:
        """Send each listed part the command that applies it. Returns the answer or the error of each."""
        assert not decision.parts or decision.fate in COMMITTING, "a decision never aborts the parts that it lists"
        finished = await run_all(self._router, finish_commands(decision.parts[:], decision.fate), deadline)
        if finished and are_applied(finished):
            self._forget(home, decision.attempt)
        return finished

    def _forget(self, home: int, attempt: bytes) -> None:
        """Note that all parts of an attempt are finished, so that the home may delete its decision."""
        self._unneeded_decisions.setdefault(home, deque(maxlen=FORGOTTEN_MAX)).append(attempt)

    # Transactions that only read.

    async def _transact_read_only(
        self, plan: CommitPlan, deadline: float, validation: Validation | None
    ) -> tuple[Outcome, int]:
        """Run a transaction that changes nothing. It is never in doubt, and can simply be repeated."""
        while True:
            try:
                decided = await self.decide(plan, deadline, validation)
                if decided.outcome.verdict is not Verdict.APPLIED:
                    raise_verdict(decided.applied, decided.outcome)
                outcome = await self.finish(plan.home, decided.outcome, decided.decision, deadline)
            except (InDoubt, PartUnfinished) as error:
                raise error_for(Reason.NO_QUORUM, "a partition did not answer in time; nothing was read") from error
            # Rows are missing if a response was lost, and they were too large to be kept with the outcome.
            if outcome is not None and not any(each.row == b"" for each in outcome.results):
                return outcome, decided.applied.log_time_ms

    # Conflicts: another request wants one of the keys. The plan counts them, to choose how later attempts take locks.

    def _start_using_keys(self, plan: CommitPlan) -> set[bytes]:
        """Count a request as a user of its keys, and return them. Another user on this node is a conflict already."""
        keys = set(plan.keys)
        if not self._keys_in_use.keys().isdisjoint(keys):
            plan.learn_conflict()
        for key in keys:
            self._keys_in_use[key] = self._keys_in_use.get(key, 0) + 1
        return keys

    def _stop_using_keys(self, keys: Iterable[bytes]) -> None:
        for key in keys:
            if self._keys_in_use[key] > 1:
                self._keys_in_use[key] -= 1
            else:
                del self._keys_in_use[key]

    async def _has_failed_condition(self, plan: CommitPlan, deadline: float) -> bool:
        """Whether the transaction compares a record's version or existence, and that comparison now fails.

        After a conflict this is likely, because the other request has written the record, and a read finds it out
        more cheaply than an attempt. It waits for that request, but takes no lock and holds up no others.
        """
        partitions = self._topology().partitions
        # The home comes first: it has written records, which change more often than those that are only read.
        by_group: dict[int, list[tuple[bytes, Condition]]] = {plan.home: []}
        for key, condition in plan.optimistic_conditions:
            by_group.setdefault(group_of_key(key, partitions), []).append((key, condition))
        for group, conditions in by_group.items():
            while conditions:
                versions = await self._first_versions(group, [key for key, _ in conditions], deadline)
                for (_, condition), version in zip(conditions, versions, strict=False):
                    if not condition.is_met(version):
                        return True
                del conditions[: len(versions)]
        return False

    async def _first_versions(self, group: int, keys: Sequence[bytes], deadline: float) -> list[int]:
        """The versions of as many records as fit into one read, and at least one. A missing record has version 0."""
        answer = await self._router.read(group, keys, deadline, COMPARED_BYTES_MAX)
        if not answer.rows:
            answer = await self._router.read(group, keys[:1], deadline)
        try:
            return [0 if row is None else decode_row(row).version for row in answer.rows]
        except ValueError as error:
            raise unreadable("the record", error) from error

    # Cleaning up in the background. Whatever fails here is left to the resolvers.

    def _abort_unlisted(self, home: int, parts: AttemptParts, decision: Decision) -> None:
        """Abort the prepared parts that a decision does not commit. Usually it commits all."""
        unlisted = parts.names_besides({part.id for part in decision.parts[:]})
        is_own_decision = decision.attempt == parts.attempt  # a retried request may get that of an earlier attempt
        if unlisted and is_own_decision:  # deciding has finished the parts in the home itself, if there are any
            unlisted = [name for name in unlisted if name.group != home]
        self._abort_later(unlisted)

    def _abort_later(self, parts: Sequence[PartName]) -> None:
        if parts:
            self._in_background(run_all(self._router, finish_commands(parts, FATE_ABORT), self.background_deadline()))

    async def _abort_all(self, parts: AttemptParts) -> None:
        """Abort the parts of an attempt that was interrupted in phase 1."""
        await run_all(self._router, finish_commands(parts.names, FATE_ABORT), self.background_deadline())

    async def _ask_home_and_finish(self, home: int, parts: AttemptParts) -> None:
        """End an attempt that was interrupted in phase 2. The home tells each part's *fate*: to commit or to abort."""
        names = parts.names
        asked = [(name.id, parts.anchor_ms) for name in names]
        fates = await inquire(self._router, home, asked, self.background_deadline())
        commands: list[tuple[int, Command]] = []
        for name, fate in zip(names, fates, strict=True):
            if fate is not None:  # the home has answered
                commands += finish_commands([name], fate)
        finished = await run_all(self._router, commands, self.background_deadline())
        is_committed = any(fate in COMMITTING for fate in fates)
        if is_committed and sum(isinstance(each, Applied) for each in finished) == len(names):
            self._forget(home, parts.attempt)

    def _take_over(self, ending: Coroutine[Any, Any, object]) -> None:
        """End parts whose caller has gone. Otherwise their keys would stay locked until they are overdue."""
        self._in_background(ending)

    def _in_background(self, finishing: Coroutine[Any, Any, object]) -> None:
        self._supervisor.spawn_request("transaction_finish", finishing, lambda: None)

    def background_deadline(self) -> float:
        """The deadline of finishes whose results nobody needs."""
        return self._router.clock.now() + FINISH_S_MAX * self._timeout_factor

    # Questions of the resolvers, which leave the parts of an attempt alone while it is in progress.

    def in_progress(self, attempts: Iterable[bytes]) -> list[bytes]:
        """The attempts among these that this node runs, and that are not stuck."""
        step_s_max = STEP_S_MAX * self._timeout_factor
        return [each for each in attempts if each in self._running and not self._running[each].is_stuck(step_s_max)]

    def serve_attempts(self, request: Request) -> Reply:
        """Tell the resolver of any node which attempts are `in_progress`."""
        return Reply(attempts=Attempts(ids=self.in_progress(request.attempts.ids)))


def with_merged_results(
    outcome: Outcome, partial_results: Iterable[tuple[bytes, Sequence[OperationResult]]]
) -> Outcome | None:
    """The outcome with the results of all partitions, in the order of the request. None if some are missing.

    `partial_results` has for each partition the encoded positions of its operations, and their results.
    """
    by_position: dict[int, OperationResult] = {}
    for encoded_positions, results in partial_results:
        positions = decode_positions(encoded_positions)
        if len(positions) != len(results):
            return None
        by_position.update(zip(positions, results, strict=True))
    return msgspec.structs.replace(outcome, results=[by_position[position] for position in sorted(by_position)])


def are_applied(outcomes: Iterable[Applied | RingholdError]) -> bool:
    return {Applied}.issuperset(map(type, outcomes))  # none is an error


def is_partition(group: int, topology: Topology) -> bool:
    return SYSTEM_GROUP < group <= topology.partitions
