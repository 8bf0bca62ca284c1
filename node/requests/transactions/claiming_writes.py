"""Runs the writes of one partition that give a record a new value in a unique index.

Each such value has a *claim*: a row, usually in another partition, that says which keys may have the value. The write
must lock and change its claims atomically with its record. So it takes the two-phase commit of coordinator.py, with the
record's partition as the home and the claims as the parts.

A write comes here from gateway/submitter.py, only if its partition has answered it with the verdict NEEDS_CLAIMS. The
commands of a batch may take their claims together (shared_claims.py). See docs/internals/transactions.md.
"""

import asyncio
import random
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from itertools import chain
from math import inf

from ringhold.api.errors import Overloaded, Reason, RingholdError
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Decision
from ringhold.ring.topology import Topology

from ...base.runtime.clock import Clock
from ...base.runtime.shared_slots import SharedSlots
from ...cluster.replication.pending import Applied
from ...cluster.replication.proposals import BUILD_ID_PREFIX
from ...state.statemachine.encoding import Verdict
from ...state.statemachine.operations import Command
from ...state.statemachine.steps import CANDIDATES_MAX
from ..router.outcomes import applied_outcome
from ..router.router import ClaimsNeeded
from .coordinator import STEP_S_MAX, Coordinator
from .parts import TryAgain, report_in
from .plans import CommitPlan, ProbedClaim, plan_command
from .shared_claims import SharedClaims, sharing_sets

SMALL_COMMAND_CLAIMS_MAX = 4
"""A command with more claims is *large*. It has a part in many partitions."""

LARGE_COMMANDS_MAX = 4
"""The slots for large commands on a node (P13). With more at a time, a step can take long enough to lose its locks.
Users take turns for the slots, and the commands that share an attempt use one."""

SHARED_STEPS = 3
"""Shared claims are locked, probed and decided, and get STEP_S_MAX for each. If slow nodes miss that time, each command
runs alone, which is several times the work."""


class ClaimingWrites:
    """The commands that this node runs together with their claims, as their gateway."""

    def __init__(
        self,
        *,
        coordinator: Coordinator,
        clock: Clock,
        topology: Callable[[], Topology],
        rng: random.Random,
        timeout_factor: float,
    ) -> None:
        self._coordinator = coordinator
        self._clock = clock
        self._topology = topology
        self._rng = rng
        self._timeout_factor = timeout_factor
        self._large_commands = SharedSlots(LARGE_COMMANDS_MAX)

    async def run_with_claims(self, needed: ClaimsNeeded) -> Applied:
        """Run a command of one partition whose verdict was NEEDS_CLAIMS. Raises as `Router.propose`."""
        return await self._run_in_home(plan_claims(needed), needed.proposal.deadline)

    async def collect_claims(
        self,
        home: int,
        entries: Iterable[bytes],
        deadline: float,
        *,
        suspects: Sequence[tuple[bytes, bytes]] = (),
        keys_max: int = CANDIDATES_MAX,
    ) -> dict[bytes, ProbedClaim]:
        """Clean up or repair the claims of these entries, by a command without operations. Raises RingholdError.

        Afterwards each claim names just those of its keys whose records have the value. While these are fewer than
        `keys_max`, it also gains the `suspects` that have it.
        """
        command = Command(BUILD_ID_PREFIX + self._rng.randbytes(16), owner=b"")
        wanted: dict[bytes, list[bytes]] = {each: [] for each in entries}
        plan = CommitPlan(
            home=home, command=command, keys=(), wanted_claims=wanted, suspects=suspects, claim_keys_max=keys_max
        )
        # Unless the attempt commits, its claims are not stored, and its probes may have lost their locks.
        applied_outcome(await self._run_in_home(plan, deadline), None)
        return plan.probed_claims

    async def _run_in_home(self, plan: CommitPlan, deadline: float) -> Applied:
        """Run a command whose results all come from its home, because its other parts are only claims."""
        if len(plan.wanted_claims) <= SMALL_COMMAND_CLAIMS_MAX:
            decided = await self._coordinator.decide(plan, deadline)
            await self._coordinator.finish(plan.home, decided.outcome, decided.decision, deadline)
            return decided.applied
        await self._acquire_slot(plan.command.owner, deadline)
        try:
            decided = await self._coordinator.decide(plan, deadline)
            # The finishes are half of the work, so the command keeps its slot for them.
            await self._wait_for_finishes(plan.home, decided.decision, deadline)
        finally:
            self._large_commands.release(plan.command.owner)
        return decided.applied

    async def _acquire_slot(self, owner: bytes | None, deadline: float) -> None:
        """Acquire a slot for a large command. Raises Overloaded after half of the time that is left."""
        try:
            # An attempt that begins too late would take its locks in vain, and leave its outcome in doubt.
            async with asyncio.timeout((deadline - self._clock.now()) / 2):
                await self._large_commands.acquire(owner)
        except TimeoutError:
            message = "too many batches wait to claim the values of unique indexes; nothing was applied"
            raise Overloaded(Reason.OVERLOADED, message, {"retry_after_ms": "50"}) from None

    async def _wait_for_finishes(self, home: int, decision: Decision, deadline: float) -> None:
        """Finish the parts of claims. They have no results, so after a short time that goes on in the background."""
        until = min(deadline, self._coordinator.background_deadline())
        await self._coordinator.wait_for_finishes(home, decision, until)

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
        if len(plans) == 1:  # nothing to share
            return [await self._run_alone(plans[0], deadline)]
        owner, clock = plans[0].command.owner, self._clock
        try:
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
            decided = await self._coordinator.attempt(shared.plan, shared.until, shared.prepare_claims)
        except TryAgain, RingholdError:  # each command now runs alone, and gets the error if it concerns it
            shared.end(is_committed=False)
            return
        shared.end(is_committed=decided.outcome.verdict is Verdict.APPLIED)
        await self._wait_for_finishes(shared.plan.home, decided.decision, deadline)

    async def _run_sharing(self, plan: CommitPlan, shared: SharedClaims, deadline: float) -> Applied | RingholdError:
        """One attempt with the shared claims, and if that fails, further ones with claims of its own."""
        try:
            return (await self._coordinator.attempt(plan, deadline, shared.prepare_command)).applied
        except TryAgain:
            self._coordinator.repeated += 1
        except RingholdError as error:
            return error
        finally:
            shared.stop_waiting_for(plan)
        await shared.ended.wait()
        plan.shared_until = -inf  # an attempt of its own loses its locks as early as any other
        return await self._run_alone(plan, deadline)

    async def _run_alone(self, plan: CommitPlan, deadline: float) -> Applied | RingholdError:
        try:
            return await self._run_in_home(plan, deadline)
        except RingholdError as error:
            return error


def plan_claims(needed: ClaimsNeeded) -> CommitPlan:
    """The plan for a command whose verdict was NEEDS_CLAIMS. Raises InDoubt if the verdict can't be read."""
    proposal = needed.proposal
    assert proposal.command.step is None, "a step of an attempt can't begin another attempt"
    plan = plan_command(proposal.group, proposal.command)
    plan.learn_claims(report_in(needed.verdict, Verdict.NEEDS_CLAIMS))
    return plan
