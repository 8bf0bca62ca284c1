"""Submits the commands of one partition. A plain write goes to the router, and its outcome comes straight back.

The exception is a command that would give a record a new entry in a unique index, which only its partition can tell.
The router then raises ClaimsNeeded, and the command continues as a transaction that *claims* the value
(transactions/claiming_writes.py). See docs/internals/transactions.md.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from itertools import starmap
from typing import TypeAlias

from ringhold.api.errors import InDoubt, RingholdError, in_doubt
from ringhold.core.language.slicing import per_slice

from ...base.runtime.waves import run_in_waves
from ...cluster.replication.pending import Applied
from ...state.statemachine.operations import Command
from ..router.anchors import NOTE_WORK, first_attempts_in_slices, first_attempts_ms
from ..router.router import ClaimsNeeded, FailedAttempt, Proposal, Router
from ..transactions.claiming_writes import ClaimingWrites

Outcomes: TypeAlias = Mapping[int, Applied | RingholdError]
"""The result or the error of some commands, by their positions."""

Report: TypeAlias = Callable[[Outcomes], Awaitable[None]]

LearnAnchors: TypeAlias = Callable[[Router, int, Sequence[bytes], bytes | None, float], Awaitable[list[int]]]


class Submitter:
    """Proposes commands with the results and errors of the router, except that it handles ClaimsNeeded itself."""

    def __init__(self, *, router: Router, claiming_writes: ClaimingWrites) -> None:
        self.router = router
        self._claiming_writes = claiming_writes

    async def submit(self, group: int, command: Command, deadline: float) -> Applied:
        try:
            return await self.router.propose(group, command, deadline)
        except ClaimsNeeded as needed:
            return await self._run_with_claims(needed)

    async def submit_many(
        self, commands: Iterable[tuple[int, Command]], deadline: float
    ) -> list[Applied | RingholdError]:
        """Like `Router.propose_many`, except that a command takes its claims while others are still retried."""
        outcomes: dict[int, Applied | RingholdError] = {}

        async def collect(ended: Outcomes) -> None:
            outcomes.update(ended)

        await self.submit_reporting(commands, deadline, collect)
        return [outcomes[at] for at in range(len(outcomes))]

    async def submit_reporting(self, commands: Iterable[tuple[int, Command]], deadline: float, report: Report) -> None:
        """Run the commands of one user concurrently, and `report` their outcomes without waiting for slower ones.

        Commands that end together are reported together, and each command once.
        """
        firsts = dict(enumerate(await self.router.attempt_many(commands, deadline)))
        applied = {at: each for at, each in firsts.items() if not isinstance(each, FailedAttempt)}
        if len(applied) == len(firsts):  # the usual case
            await report(applied)
            return

        async def retry(at: int, first: FailedAttempt) -> None:
            await report({at: await self._complete(first)})

        failed = {at: each for at, each in firsts.items() if isinstance(each, FailedAttempt)}
        # These verdicts are of first attempts, so no earlier one is in doubt.
        needed = {at: each.failure for at, each in failed.items() if isinstance(each.failure, ClaimsNeeded)}
        retries = [retry(at, each) for at, each in failed.items() if at not in needed]
        await asyncio.gather(report(applied), self._claim_together(needed, deadline, report), *retries)

    async def _claim_together(self, needed: Mapping[int, ClaimsNeeded], deadline: float, report: Report) -> None:
        """Run commands so that they can share their claims. Those without their real anchor first learn it."""
        learn = first_attempts_in_slices if len(needed) > per_slice(NOTE_WORK) else first_attempts_ms

        async def with_anchors(group: int, positions: list[int]) -> list[int]:
            try:
                await self._learn_anchors(group, [needed[at].proposal for at in positions], learn)
            except RingholdError as error:
                await report(dict.fromkeys(positions, error))
                return []
            return positions

        async def claim(positions: list[int]) -> None:
            positions.sort()  # if two commands want the same value, the earlier one shares the attempt
            outcomes = await self._claiming_writes.run_many_with_claims([needed[at] for at in positions], deadline)
            await report(dict(zip(positions, outcomes, strict=True)))

        if not any(each.proposal.command.finds_anchor for each in needed.values()):
            await claim(list(needed))
            return
        by_group: dict[int, list[int]] = {}
        for at, each in needed.items():
            by_group.setdefault(each.proposal.group, []).append(at)
        await run_in_waves(starmap(with_anchors, by_group.items()), claim, self.router.clock, deadline)

    async def _learn_anchors(self, group: int, proposals: Sequence[Proposal], learn: LearnAnchors) -> None:
        """Give each command that `finds_anchor` its real anchor, which the steps of a transaction need."""
        commands = [each.command for each in proposals if each.command.finds_anchor]
        if commands:
            request_ids = [each.request_id for each in commands]
            firsts_ms = await learn(self.router, group, request_ids, commands[0].owner, proposals[0].deadline)
            for command, first_ms in zip(commands, firsts_ms, strict=True):
                command.use_anchor(first_ms)

    async def _complete(self, failed: FailedAttempt) -> Applied | RingholdError:
        outcome = await self.router.retry(failed)
        if not isinstance(outcome, ClaimsNeeded):
            return outcome
        try:
            return await self._run_with_claims(outcome)
        except RingholdError as error:
            return error

    async def _run_with_claims(self, needed: ClaimsNeeded) -> Applied:
        try:
            await self._learn_anchors(needed.proposal.group, [needed.proposal], first_attempts_ms)
            return await self._claiming_writes.run_with_claims(needed)
        except InDoubt:
            raise
        except RingholdError as error:
            # The coordinator knows only of its own attempts when it says that nothing was applied (P3).
            if not isinstance(doubt := needed.earlier_doubt, InDoubt):
                raise
            raise in_doubt(doubt.message, doubt.request_id, doubt.anchor, doubt.key, cause=error) from error.__cause__
