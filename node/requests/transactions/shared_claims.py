"""Lets the commands of a batch take their claims in one attempt, instead of one for each home (P16).

That attempt commits before the commands do. Meanwhile each command keeps its own records locked, so no probe can find
that they lack their values. See docs/internals/transactions.md.

A command runs alone if an earlier one in the request wants one of its values, if its first attempt has failed, or if it
must keep its order within its partition.
"""

import asyncio
from collections.abc import Iterable, Sequence

import msgspec

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Grant, TransactionStep
from ringhold.ring.topology import Topology

from ...base.runtime.clock import Clock
from ...state.statemachine.operations import Command
from ...state.statemachine.steps import GRANTS_MAX
from .attempts import step_without_reports
from .claims import AttemptClaims, group_of_claim
from .parts import AttemptParts, PartToPrepare, given_up
from .plans import CommitPlan

SAVED_STEPS_MIN = 1
"""Sharing adds a round to the latency, so commands that would save no step by it run alone."""


class SharedClaims:
    """Prepares one attempt for the claims of all commands (`plan`), and one attempt for each command.

    No step waits for a lock, because they run at the same time. `until` is when the claims are given up.
    """

    def __init__(self, *, plans: Sequence[CommitPlan], request_id: bytes, clock: Clock, until: float) -> None:
        wanted = {entry: keys for plan in plans for entry, keys in plan.wanted_claims.items()}
        assert len(wanted) == sum(len(plan.wanted_claims) for plan in plans), "two commands would get one value"
        command = Command(request_id, owner=plans[0].command.owner)
        self.plan = CommitPlan(
            home=plans[0].home, command=command, keys=(), wanted_claims=wanted, claims_for_batch=True
        )
        self.until = until
        for plan in (self.plan, *plans):
            plan.shared_until = until
        self.ended = asyncio.Event()
        self._clock = clock
        self._locking = set(map(id, plans))
        self._none_locking = asyncio.Event()
        self._grants: dict[bytes, Grant] = {}
        self._is_committed = False

    async def prepare_claims(self, plan: CommitPlan, parts: AttemptParts, topology: Topology) -> Command:
        """Prepare the attempt of the claims (`PrepareAttempt`). The returned command commits only the claims."""
        step = step_without_reports(plan, parts)
        claiming = AttemptClaims(plan=plan, parts=parts, partitions=topology.partitions)
        self._grants = {grant.entry: grant for grant in await claiming.claim_for_command(step.decide.then)}
        try:
            # If a claim were unlocked before its record is locked, a rival could take it for void in between.
            async with asyncio.timeout(self.until - self._clock.now()):
                await self._none_locking.wait()
        except TimeoutError:
            raise given_up() from None
        return msgspec.structs.replace(plan.command, step=step)

    async def prepare_command(self, plan: CommitPlan, parts: AttemptParts, _topology: Topology) -> Command:
        """Prepare the attempt of one command (`PrepareAttempt`). Its only part locks its records."""
        await self._lock_records(plan, parts)
        self.stop_waiting_for(plan)
        await self.ended.wait()
        if not self._is_committed:
            raise given_up()
        step = step_without_reports(plan, parts)
        step.decide.grants.extend([self._grants[entry] for entry in plan.wanted_claims])
        return msgspec.structs.replace(plan.command, step=step)

    async def _lock_records(self, plan: CommitPlan, parts: AttemptParts) -> None:
        await parts.prepare([PartToPrepare(plan.home, TransactionStep.Prepare(written_keys=plan.keys))], may_wait=False)

    def stop_waiting_for(self, plan: CommitPlan) -> None:
        """Note that a command has its locks, or that its attempt is over and its claims will be void."""
        self._locking.discard(id(plan))
        if not self._locking:
            self._none_locking.set()

    def end(self, *, is_committed: bool) -> None:
        self._is_committed = is_committed
        self.ended.set()


def sharing_sets(plans: Sequence[CommitPlan], partitions: int) -> list[list[int]]:
    """The positions of the plans, in lists of those that share an attempt. The plans are those of one user."""
    alone: list[int] = []
    sets: list[list[int]] = []
    taken: set[bytes] = set()
    room = 0
    for position, plan in enumerate(plans):
        if (
            plan.operations_by_group
            or not 0 < len(plan.wanted_claims) <= GRANTS_MAX
            or not taken.isdisjoint(plan.wanted_claims)
        ):
            alone.append(position)
            continue
        if len(plan.wanted_claims) > room:
            sets.append([])
            room = GRANTS_MAX
        sets[-1].append(position)
        room -= len(plan.wanted_claims)
        taken.update(plan.wanted_claims)
    shared = []
    for positions in sets:
        if len(positions) > 1 and saved_steps((plans[at] for at in positions), partitions) >= SAVED_STEPS_MIN:
            shared.append(positions)
        else:
            alone += positions
    return [*shared, *([position] for position in alone)]


def saved_steps(plans: Iterable[CommitPlan], partitions: int) -> int:
    """The steps that sharing saves. A part of claims takes two; sharing adds one per command, and one decision."""
    groups = [{group_of_claim(entry, partitions) for entry in plan.wanted_claims} for plan in plans]
    saved_parts = sum(map(len, groups)) - len(set().union(*groups))
    return 2 * saved_parts - len(groups) - 1
