"""Passes writes of one partition, even a plain Set, to the router, and on to `ClaimingWrites` if they need claims.

Only a partition knows that a command would give a record a new entry in a unique index. The router reports that, and
`ClaimingWrites` uses the router for its steps, so this layer stands above both. See docs/internals/transactions.md.
"""

import asyncio
from collections.abc import Iterable

from ...api.errors import InDoubt, RingholdError, in_doubt
from ..replication.pending import Applied
from ..router.anchors import first_attempts_ms
from ..router.router import ClaimsNeeded, FailedAttempt, Router
from ..statemachine.operations import Command
from .claiming_writes import ClaimingWrites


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
        firsts = await self.router.attempt_many(commands, deadline)
        failed = {at: each for at, each in enumerate(firsts) if isinstance(each, FailedAttempt)}
        outcomes: dict[int, Applied | RingholdError] = {}
        if failed:
            # These verdicts are of first attempts, so no earlier one is in doubt.
            needed = {
                at: each.failure
                for at, each in failed.items()
                if isinstance(each.failure, ClaimsNeeded) and not each.proposal.command.finds_anchor
            }
            others = {at: each for at, each in failed.items() if at not in needed}
            claimed, retried = await asyncio.gather(
                self._claiming_writes.run_many_with_claims([*needed.values()], deadline),
                asyncio.gather(*map(self._complete, others.values())),
            )
            outcomes.update(zip([*needed, *others], [*claimed, *retried], strict=True))
        return [outcomes[at] if isinstance(each, FailedAttempt) else each for at, each in enumerate(firsts)]

    async def _complete(self, failed: FailedAttempt) -> Applied | RingholdError:
        outcome = await self.router.retry(failed)
        if not isinstance(outcome, ClaimsNeeded):
            return outcome
        try:
            return await self._run_with_claims(outcome)
        except RingholdError as error:
            return error

    async def _run_with_claims(self, needed: ClaimsNeeded) -> Applied:
        proposal, command = needed.proposal, needed.proposal.command
        try:
            if command.finds_anchor:  # the steps of a transaction need the real anchor
                (first_ms,) = await first_attempts_ms(
                    self.router, proposal.group, [command.request_id], command.owner, proposal.deadline
                )
                command.use_anchor(first_ms)
            return await self._claiming_writes.run_with_claims(needed)
        except InDoubt:
            raise
        except RingholdError as error:
            # The coordinator knows only of its own attempts when it says that nothing was applied (P3).
            if not isinstance(doubt := needed.earlier_doubt, InDoubt):
                raise
            raise in_doubt(doubt.message, doubt.request_id, doubt.anchor, doubt.key, cause=error) from error.__cause__
