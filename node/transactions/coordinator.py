"""Runs the two-phase commit of a request that needs several partitions, on its gateway (P16).

1. *Prepare.* Each partition but the *home* locks its keys and stores its operations, as a *part* (attempts.py).
2. *Decide.* One command in the home applies the home's operations and stores the *decision*. This is the commit point.
3. *Finish.* Each part is applied or aborted, frees its locks, and returns its results.

Phases 1 and 2 are one *attempt* (`_attempt`). If it meets a lock, its parts are aborted and `_decide` makes another.
`transact` calls `_decide`, and then `_with_results` for phase 3.

A write to one partition takes the same phases if it gives a record a new value in a unique index. Its parts then lock
the *claims* of these values: rows in other partitions that say which keys may have a value. The last two sections of
the class deal with such writes, and a reader can skip them at first.

All that the coordinator keeps in memory only saves work. If this node fails, the leaders of the parts ask the home
for the decision and finish them (resolver.py). See docs/internals/transactions.md.
"""

import asyncio
import random
from collections import deque
from collections.abc import Callable, Coroutine, Iterable, Sequence
from contextlib import ExitStack
from itertools import chain
from math import inf
from typing import Any

import msgspec
from google.protobuf.message import DecodeError

from ...api.errors import InDoubt, Overloaded, Reason, RingholdError, Unavailable, error_for, in_doubt
from ...api.limits import KIB
from ...api.proto.ringhold.internal.v1.peer_pb2 import Attempts, Reply, Request
from ...api.proto.ringhold.storage.v1.records_pb2 import FATE_ABORT, Decision, Fate, PartName
from ...ring.topology import SYSTEM_GROUP, Topology
from ..replication.pending import Applied, KeysLocked
from ..router.outcomes import raise_verdict, read_outcome
from ..router.records import unreadable
from ..router.router import ClaimsNeeded, Router
from ..runtime.shared_slots import SharedSlots
from ..runtime.supervisor import Supervisor
from ..statemachine.encoding import OperationResult, Outcome, Verdict, decode_row
from ..statemachine.operations import Command, Condition
from ..statemachine.steps import COMMITTING, FORGOTTEN_MAX, decode_positions, is_valid_decision
from .attempts import PrepareAttempt, observe_queries
from .claim_prediction import ClaimPredictor
from .parts import AttemptParts, TryAgain, finish_commands, given_up, inquire, report_in, run_all
from .plans import CommitPlan, ProbedClaim, group_of_key, plan_command, plan_failed_comparison
from .shared_claims import SharedClaims, sharing_sets
from .validation import Validation

STEP_S_MAX = 2.0
"""An attempt whose step takes longer counts as dead, and may lose its locks. It exceeds the time of a failover."""

SHARED_STEPS = 3
"""Shared claims are locked, probed and decided, and get STEP_S_MAX for each. If slow nodes miss that time, each command
runs alone, which is several times the work."""

FINISH_S_MAX = 2.0
"""The time for finishes that no caller waits for. Afterwards they are left to the resolvers."""

SLEEP_S_MIN = 60.0
"""If a request is overdue by this much, its machine was suspended. The caller of a local directory was suspended too,
and still waits for the response."""

SMALL_COMMAND_CLAIMS_MAX = 4
"""A command with more claims is *large*. It has a part in many partitions."""

LARGE_COMMANDS_MAX = 4
"""The slots for large commands on a node (P13). With more at a time, a step can take long enough to lose its locks.
Users take turns for the slots, and the commands that share an attempt use one."""

COMPARED_BYTES_MAX = 256 * KIB
"""The size of one read of the records that a transaction compares."""


class Decided(msgspec.Struct, frozen=True):
    """The final verdict of a request, with the command that has got it. `outcome` and `decision` are in `applied`."""

    command: Command
    applied: Applied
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
        self._keys_in_use: dict[bytes, int] = {}
        """How many requests in `_decide` have each key."""
        self._large_commands = SharedSlots(LARGE_COMMANDS_MAX)
        self._finished: dict[int, deque[bytes]] = {}
        """By home, the attempts whose parts are all finished. The next attempt there lets it delete their decisions."""

    async def transact(
        self, plan: CommitPlan, deadline: float, validation: Validation | None = None
    ) -> tuple[Outcome, int]:
        """Run a transaction over several partitions. Returns its outcome, and the log time of its home.

        It raises the errors of any mutation. A transaction that has queried across shards has a `validation`.
        """
        if plan.is_read_only:
            return await self._transact_read_only(plan, deadline, validation)
        decided = await self._decide(plan, deadline, validation)  # prepare and decide
        if decided.outcome.verdict is not Verdict.APPLIED:
            raise_verdict(decided.applied, decided.outcome)

        # It is committed, so a failure must be InDoubt. After any other error, a client may send it as a new request.
        command = decided.command
        try:
            outcome = await self._with_results(plan.home, decided.outcome, decided.decision, deadline)  # finish
        except PartUnfinished as error:
            message = f"the transaction is committed, but not applied in all partitions yet: {error}"
            raise in_doubt(message, command.request_id, command.anchor_ms, plan.keys[0], cause=error) from error
        if outcome is None:
            message = "the transaction is committed, but a partition no longer keeps its results"
            raise in_doubt(message, command.request_id, command.anchor_ms, plan.keys[0])
        return outcome, decided.applied.log_time_ms

    async def _transact_read_only(
        self, plan: CommitPlan, deadline: float, validation: Validation | None
    ) -> tuple[Outcome, int]:
        """Run a transaction that changes nothing. It is never in doubt, and can simply be repeated."""
        while True:
            try:
                decided = await self._decide(plan, deadline, validation)
                if decided.outcome.verdict is not Verdict.APPLIED:
                    raise_verdict(decided.applied, decided.outcome)
                outcome = await self._with_results(plan.home, decided.outcome, decided.decision, deadline)
            except (InDoubt, PartUnfinished) as error:
                raise error_for(Reason.NO_QUORUM, "a partition did not answer in time; nothing was read") from error
            # Rows are missing if a response was lost, and they were too large to be kept with the outcome.
            if outcome is not None and not any(each.row == b"" for each in outcome.results):
                return outcome, decided.applied.log_time_ms

    # Phases 1 and 2: prepare and decide.

    async def _decide(self, plan: CommitPlan, deadline: float, validation: Validation | None = None) -> Decided:
        """Make attempts until the request has a final verdict. Usually the first one gets it.

        The usual request has no unique values, conflicts or `validation`, so nothing before `_attempt` affects it.
        """
        if plan.operations_by_group:  # a transaction: guess its claims, to lock them together with its records
            await self._predictor.predict(plan)
        keys = set(plan.keys)
        if not self._keys_in_use.keys().isdisjoint(keys):
            plan.learn_conflict()  # a *conflict*: another request wants one of the keys, here one on this node
        for key in keys:
            self._keys_in_use[key] = self._keys_in_use.get(key, 0) + 1
        failures = 0
        try:
            while True:
                # After a conflict, a compared version has often changed. Then just store that it has failed.
                if plan.conflicts and await self._has_failed_condition(plan, deadline):
                    plan = plan_failed_comparison(plan)
                # `prepare` is phase 1, usually `prepare_attempt`. A `validation` checks that the transaction's queries
                # still have their results: once here, and again in the `prepare` that is returned for it.
                plan, prepare = await observe_queries(plan, validation)
                began_at = self._router.clock.now()
                try:
                    return await self._attempt(plan, deadline, prepare)
                except TryAgain as failure:
                    plan.predicted_claims.clear()  # it may have failed over a claim that it does not need
                    plan.last_attempt_s = self._router.clock.now() - began_at
                    self.repeated += 1
                    if not await self._router.retry_policy.pause(failures, deadline):
                        raise failure.error from None
                    failures += 1
        finally:
            self._stop_using(keys)

    async def _attempt(self, plan: CommitPlan, deadline: float, prepare: PrepareAttempt) -> Decided:
        """Prepare the parts, and let the home decide. Only the parts that its decision lists stay prepared.

        Raises TryAgain if another attempt may succeed, and otherwise RingholdError.
        """
        router, home = self._router, plan.home
        anchor_ms = router.estimated_log_time_ms(home) or max(1, (await router.read(home, (), deadline)).log_time_ms)
        topology = self._topology()
        parts = AttemptParts(
            plan=plan,
            anchor_ms=anchor_ms,
            router=router,
            rng=self._rng,
            deadline=deadline,
            level=topology.feature_level,
        )
        self._running[parts.attempt] = parts
        is_prepared = False
        try:
            # Phase 1 returns the command for the home, with the reports of all parts.
            command = await prepare(plan, parts, topology)
            is_prepared = True
            assert command.step is not None
            listed = (*command.step.decide.then.parts[:], *command.step.decide.otherwise.parts[:])
            assert parts.has_all(listed), "a decision would commit a part that is not prepared"

            # Phase 2. The command also lets the home delete earlier decisions that no part needs any more.
            if home in self._finished:
                command.step.finished.extend(self._finished.pop(home))
            applied = await router.propose(home, command, deadline)
        except (asyncio.CancelledError, InDoubt):
            self._take_over(self._end_attempt(home, parts, may_be_decided=is_prepared))
            raise
        except (TryAgain, RingholdError) as error:  # no command to decide is in a log, or ever will be
            self._abort_later(parts.names)
            if is_prepared and isinstance(error, KeysLocked):  # the home's own keys are locked
                plan.learn_conflict()
                raise TryAgain(error) from error
            raise
        finally:
            del self._running[parts.attempt]
        return self._conclude_attempt(plan, parts, command, applied)

    def _conclude_attempt(self, plan: CommitPlan, parts: AttemptParts, command: Command, applied: Applied) -> Decided:
        """Read the home's answer, and abort the parts that it does not commit. Raises TryAgain unless it is final.

        Usually the verdict is APPLIED and the decision lists all parts, so none of the branches is taken.
        """
        outcome = read_outcome(applied)
        has_lost_rows = outcome.verdict is Verdict.APPLIED and plan.is_read_only and not outcome.details
        if has_lost_rows:  # a resent read got a stored outcome without its rows; this verdict makes it read again
            outcome = msgspec.structs.replace(outcome, verdict=Verdict.ATTEMPT_ENDED)
        decision = self._decision_in(outcome)
        if unlisted := parts.names_besides({part.id for part in decision.parts[:]}):
            # A retried request may get an earlier attempt's decision. Only its own finishes its parts in the home.
            is_own = decision.attempt == parts.attempt
            self._abort_later([name for name in unlisted if not (is_own and name.group == plan.home)])
        if outcome.verdict is Verdict.NEEDS_CLAIMS:
            plan.learn_claims(report_in(applied, Verdict.NEEDS_CLAIMS))
        if outcome.verdict in (Verdict.NEEDS_CLAIMS, Verdict.ATTEMPT_ENDED):
            raise given_up()  # a TryAgain: only this attempt is given up, not the request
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

    def _stop_using(self, keys: Iterable[bytes]) -> None:
        for key in keys:
            if self._keys_in_use[key] > 1:
                self._keys_in_use[key] -= 1
            else:
                del self._keys_in_use[key]

    # Phase 3: finish.

    async def with_results(self, home: int, outcome: Outcome, deadline: float) -> Outcome | None:
        """Like `_with_results`, for an outcome that was looked up in the home."""
        return await self._with_results(home, outcome, self._decision_in(outcome), deadline)

    async def _with_results(self, home: int, outcome: Outcome, decision: Decision, deadline: float) -> Outcome | None:
        """Finish the parts of a decision, and return the home's outcome with their results added.

        Returns None if a partition no longer keeps its results. Raises PartUnfinished if one does not answer.
        """
        positions_of_parts = [part.positions for part in decision.parts[:]]
        if not any(positions_of_parts):  # no part has results, so the caller need not wait for the finishes
            if positions_of_parts:
                self._in_background(self._finish(home, decision, self._finish_by()))
            return outcome
        was_suspended = self._router.clock.now() - deadline > SLEEP_S_MIN
        if was_suspended:  # a retry may come too late to learn the outcome
            deadline = self._finish_by()
        finished = await self._finish_for_caller(home, decision, deadline)

        partial_results = [(decision.positions, outcome.results)]
        for positions, applied in zip(positions_of_parts, finished, strict=True):
            if not positions:
                continue
            if isinstance(applied, RingholdError):
                raise PartUnfinished(Reason.NO_QUORUM, applied.message, applied.details) from applied
            partial_results.append((positions, read_outcome(applied).results))
        return with_merged_results(outcome, partial_results)

    async def _finish_for_caller(self, home: int, decision: Decision, deadline: float) -> list[Applied | RingholdError]:
        """Finish the parts, and go on in the background if the caller is cancelled or has no time left."""
        try:
            finished = await self._finish(home, decision, deadline)
        except asyncio.CancelledError:
            self._take_over(self._finish(home, decision, self._finish_by()))
            raise
        if not are_applied(finished):
            self._take_over(self._finish(home, decision, self._finish_by()))
        return finished

    async def _finish(self, home: int, decision: Decision, deadline: float) -> list[Applied | RingholdError]:
        """Bring a decision to its parts, and return their outcomes."""
        assert not decision.parts or decision.fate in COMMITTING, "a decision never aborts the parts that it lists"
        finished = await run_all(self._router, finish_commands(decision.parts[:], decision.fate), deadline)
        if finished and are_applied(finished):
            self._forget(home, decision.attempt)
        return finished

    # After a conflict.

    async def _has_failed_condition(self, plan: CommitPlan, deadline: float) -> bool:
        """Read the records of `plan.optimistic_conditions`, and return whether one of these fails.

        The read waits for the transaction that is changing a record, but takes no lock and holds up no others.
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

    # Cleaning up in the background.

    async def _end_attempt(self, home: int, parts: AttemptParts, *, may_be_decided: bool) -> None:
        """Finish the parts of an attempt that nobody continues.

        They are aborted, unless the attempt may be decided. Then the home is asked for the *fate* of each part: to
        commit a branch, or to abort. A part for which it does not answer is left to the resolvers.
        """
        names = parts.names
        fates: Sequence[Fate | None] = [FATE_ABORT] * len(names)
        if may_be_decided:
            fates = await inquire(self._router, home, [(name.id, parts.anchor_ms) for name in names], self._finish_by())
        commands: list[tuple[int, Command]] = []
        for name, fate in zip(names, fates, strict=True):
            if fate is not None:
                commands += finish_commands([name], fate)
        finished = await run_all(self._router, commands, self._finish_by())
        is_committed = any(fate in COMMITTING for fate in fates)
        if is_committed and sum(isinstance(each, Applied) for each in finished) == len(names):
            self._forget(home, parts.attempt)

    def _take_over(self, ending: Coroutine[Any, Any, object]) -> None:
        """End parts whose caller has gone. Otherwise their keys would stay locked until they are overdue."""
        self._in_background(ending)

    def _forget(self, home: int, attempt: bytes) -> None:
        """Note that all parts of an attempt are finished, so that the home may delete its decision."""
        self._finished.setdefault(home, deque(maxlen=FORGOTTEN_MAX)).append(attempt)

    def _abort_later(self, parts: Sequence[PartName]) -> None:
        if parts:
            self._in_background(run_all(self._router, finish_commands(parts, FATE_ABORT), self._finish_by()))

    def _in_background(self, finishing: Coroutine[Any, Any, object]) -> None:
        self._supervisor.spawn_request("transaction_finish", finishing, lambda: None)

    def _finish_by(self) -> float:
        """The deadline of finishes whose results nobody needs."""
        return self._router.clock.now() + FINISH_S_MAX * self._timeout_factor

    def in_progress(self, attempts: Iterable[bytes]) -> list[bytes]:
        """The attempts among these that this node runs, and that are not stuck."""
        step_s_max = STEP_S_MAX * self._timeout_factor
        return [each for each in attempts if each in self._running and not self._running[each].is_stuck(step_s_max)]

    def serve_attempts(self, request: Request) -> Reply:
        """Tell the resolver of another node which attempts are `in_progress`, so that it leaves their parts alone."""
        return Reply(attempts=Attempts(ids=self.in_progress(request.attempts.ids)))

    # Commands of one partition that need claims.

    async def run_with_claims(self, needed: ClaimsNeeded) -> Applied:
        """Run a command of one partition whose verdict was NEEDS_CLAIMS. Raises as `Router.propose`."""
        return await self._run_in_home(plan_claims(needed), needed.proposal.deadline)

    async def collect_claims(
        self, home: int, entries: Iterable[bytes], deadline: float, *, suspects: Sequence[tuple[bytes, bytes]] = ()
    ) -> dict[bytes, ProbedClaim]:
        """Clean up or repair the claims of these entries, by a command without operations. Raises RingholdError.

        Afterwards each claim names just those of its keys and of the `suspects` whose records have the value.
        """
        command = Command(self._id_for_claims(), owner=b"")
        wanted: dict[bytes, list[bytes]] = {each: [] for each in entries}
        plan = CommitPlan(home=home, command=command, keys=(), wanted_claims=wanted, suspects=suspects)
        await self._run_in_home(plan, deadline)
        return plan.probed_claims

    async def _run_in_home(self, plan: CommitPlan, deadline: float) -> Applied:
        """Run a command whose results all come from its home, because its other parts are only claims."""
        if len(plan.wanted_claims) <= SMALL_COMMAND_CLAIMS_MAX:
            decided = await self._decide(plan, deadline)
            await self._with_results(plan.home, decided.outcome, decided.decision, deadline)
            return decided.applied
        await self._acquire_slot(plan.command.owner, deadline)
        try:
            decided = await self._decide(plan, deadline)
            # The finishes are half of the work, so the command keeps its slot for them.
            await self._finish_for_caller(plan.home, decided.decision, min(deadline, self._finish_by()))
        finally:
            self._large_commands.release(plan.command.owner)
        return decided.applied

    async def _acquire_slot(self, owner: bytes | None, deadline: float) -> None:
        """Acquire a slot for a large command. Raises Overloaded after half of the time that is left."""
        try:
            # An attempt that begins too late would take its locks in vain, and leave its outcome in doubt.
            async with asyncio.timeout((deadline - self._router.clock.now()) / 2):
                await self._large_commands.acquire(owner)
        except TimeoutError:
            message = "too many batches wait to claim the values of unique indexes; nothing was applied"
            raise Overloaded(Reason.OVERLOADED, message, {"retry_after_ms": "50"}) from None

    def _id_for_claims(self) -> bytes:
        return b"claims/" + self._rng.randbytes(16)

    # The commands of a batch, which take their claims in one shared attempt (shared_claims.py).

    async def run_many_with_claims(
        self, needed: Sequence[ClaimsNeeded], deadline: float
    ) -> list[Applied | RingholdError]:
        """Run the commands of one request, which may share attempts. Returns the result or the error of each."""
        try:
            plans = [plan_claims(each) for each in needed]
        except RingholdError as error:
            return [error] * len(needed)
        sets = sharing_sets(plans, self._topology().partitions)
        results = await asyncio.gather(*(self._run_together([plans[at] for at in each], deadline) for each in sets))
        placed = dict(zip(chain(*sets), chain(*results), strict=True))
        return [placed[position] for position in range(len(plans))]

    async def _run_together(self, plans: Sequence[CommitPlan], deadline: float) -> list[Applied | RingholdError]:
        """Run one attempt for the claims of all commands, and beside it one for each command, all in one slot."""
        owner, clock = plans[0].command.owner, self._router.clock
        try:
            if len(plans) == 1:  # nothing to share; `_run_sharing` also comes here to run a command alone
                return [await self._run_in_home(plans[0], deadline)]
            await self._acquire_slot(owner, deadline)
        except RingholdError as error:
            return [error] * len(plans)
        # If one partition does not answer, the commands that don't need it must have time left to run alone.
        until = clock.now() + min(SHARED_STEPS * STEP_S_MAX * self._timeout_factor, (deadline - clock.now()) / 2)
        shared = SharedClaims(plans=plans, request_id=self._id_for_claims(), clock=clock, until=until)

        async def claim() -> None:
            await self._commit_shared(shared, deadline)
            slot.close()  # release the slot of the `with` below early: a command that goes on alone may need one

        async def run_commands() -> list[Applied | RingholdError]:
            return await asyncio.gather(*(self._run_sharing(plan, shared, deadline) for plan in plans))

        with ExitStack() as slot:
            slot.callback(self._large_commands.release, owner)
            _, outcomes = await asyncio.gather(claim(), run_commands())
        return outcomes

    async def _commit_shared(self, shared: SharedClaims, deadline: float) -> None:
        """Make the one attempt of the claims. Their finishes run beside the decisions of the commands."""
        try:
            decided = await self._attempt(shared.plan, shared.until, shared.prepare_claims)
        except (TryAgain, RingholdError):  # each command now runs alone, and gets the error if it concerns it
            shared.end(is_committed=False)
            return
        shared.end(is_committed=decided.outcome.verdict is Verdict.APPLIED)
        await self._finish_for_caller(shared.plan.home, decided.decision, min(deadline, self._finish_by()))

    async def _run_sharing(self, plan: CommitPlan, shared: SharedClaims, deadline: float) -> Applied | RingholdError:
        """One attempt with the shared claims, and if that fails, further ones with claims of its own."""
        try:
            return (await self._attempt(plan, deadline, shared.prepare_command)).applied
        except TryAgain:
            self.repeated += 1
        except RingholdError as error:
            return error
        finally:
            shared.stop_waiting_for(plan)
        await shared.ended.wait()
        plan.shared_until = -inf  # an attempt of its own loses its locks as early as any other
        return (await self._run_together([plan], deadline))[0]  # one plan runs alone, so this does not recurse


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


def plan_claims(needed: ClaimsNeeded) -> CommitPlan:
    """The plan for a command whose verdict was NEEDS_CLAIMS. Raises InDoubt if the verdict can't be read."""
    proposal = needed.proposal
    assert proposal.command.step is None, "a step of an attempt can't begin another attempt"
    plan = plan_command(proposal.group, proposal.command)
    plan.learn_claims(report_in(needed.verdict, Verdict.NEEDS_CLAIMS))
    return plan


def are_applied(outcomes: Iterable[Applied | RingholdError]) -> bool:
    return {Applied}.issuperset(map(type, outcomes))  # none is an error


def is_partition(group: int, topology: Topology) -> bool:
    return SYSTEM_GROUP < group <= topology.partitions
