"""Runs commands of one group in their order, because some of them change the same key.

If each command waited for the outcome of the one before, each would cost a write cycle. Instead, one request proposes
many commands. The leader appends them in their order and stops at the first one that it refuses. A new leader can only
remove entries from the end of the log. So a command is in the log only if all commands before it are.

Without an outcome for a command, all further ones wait until its retries have ended. A retry can't change the order:
commands that an earlier attempt has appended are applied where they are first in the log.

A command may be in the log and still get no outcome, because of a patch, a lock or a unique index. Each command after
such a one names its predecessor.
"""

import asyncio
from collections.abc import Sequence
from typing import TypeAlias

from ....api.commands import MUTATIONS_PER_COMMAND_MAX
from ....api.errors import InDoubt, Reason, RingholdError, in_doubt
from ....api.proto.ringhold.internal.v1.peer_pb2 import ProposeRequest, Reply, Request
from ...peers.exchange import RequestLost
from ...replication.pending import Applied
from ...statemachine.encoding import Verdict
from ...statemachine.operations import Command, changed_keys
from .failures import NOT_APPENDED, PEER_ERRORS
from .router import Router, applied_in

ORDERED_COMMANDS_MAX = MUTATIONS_PER_COMMAND_MAX
"""Commands in one request. If each has one mutation, they fill one log entry."""

REPEATED_VERDICTS = (Verdict.EXPIRED, Verdict.OTHER_CATALOG, Verdict.OTHER_BASE, Verdict.LOCKED, Verdict.NEEDS_CLAIMS)

Outcome: TypeAlias = Applied | BaseException
"""What an attempt of a command returned or raised."""


async def run_in_order(
    router: Router, group: int, commands: Sequence[Command], deadline: float
) -> list[Applied | RingholdError]:
    """Run commands in their order. Returns for each what `Router.propose` would return or raise.

    A command that fails does not prevent the next ones, unless it is rejected for load.
    """
    outcomes: list[Applied | RingholdError] = []
    proposed = 0  # the log may have commands before this position
    while len(outcomes) < len(commands):
        start = len(outcomes)
        if start and isinstance(previous := outcomes[-1], Applied):  # it has found the leader, and its log time
            some = commands[start : start + ORDERED_COMMANDS_MAX]
            for command in some:
                command.anchor_ms = command.anchor_ms or previous.log_time_ms
            attempted = await attempt_in_order(router, group, some, router.retry_policy.timeout_s(deadline))
            for outcome in attempted:
                if not isinstance(outcome, Applied) or outcome.outcome[0] in REPEATED_VERDICTS:
                    break  # the router retries it, and decides what an expiry means
                outcomes.append(outcome)
            if not all(isinstance(outcome, NOT_APPENDED) for outcome in attempted[len(outcomes) - start :]):
                proposed = start + len(some)
        if len(outcomes) == start:
            last = await run_alone(router, group, commands[start], deadline, is_repeated=start < proposed)
            outcomes.append(last)
            if isinstance(last, RingholdError) and last.reason == Reason.OVERLOADED:
                outcomes += [last] * (len(commands) - len(outcomes))  # the client's retry must not follow the next ones
    return outcomes


async def run_alone(
    router: Router, group: int, command: Command, deadline: float, *, is_repeated: bool
) -> Applied | RingholdError:
    """Run a command with retries. `is_repeated`: an earlier attempt, unknown to the router, may be in the log."""
    try:
        return await router.propose(group, command, deadline)
    except RingholdError as error:
        if isinstance(error, InDoubt) or not is_repeated:
            return error
        message = f"the mutation may or may not have been applied, and a retry failed: {error.message}"
        return in_doubt(message, command.request_id, command.anchor_ms, changed_keys(command.operations)[0])


async def attempt_in_order(router: Router, group: int, commands: Sequence[Command], timeout_s: float) -> list[Outcome]:
    """Propose commands once, in one request."""
    leader = router.pick_target(group)
    if leader != router.node_id:
        request = ProposeRequest(groups=[group] * len(commands), in_order=True)
        request.commands.extend(command.encode() for command in commands)
        try:
            reply = await router.request(leader, group, Request(propose=request), timeout_s)
        except PEER_ERRORS as error:
            return [error] * len(commands)
        return [outcome_in(reply, position, group) for position in range(len(commands))]
    pending: list[asyncio.Future[Applied]] = []
    rejected: list[Outcome] = []
    after: Command | None = None
    for command in commands:
        try:
            pending.append(router.proposals.propose_request(group, command, command.encode(), after, timeout_s))
            after = command if after is not None or router.proposals.may_defer(group, command) else None
        except NOT_APPENDED as error:  # no later command may overtake it
            rejected = [error] * (len(commands) - len(pending))
            break
    try:
        async with asyncio.timeout(timeout_s):
            return [*await asyncio.gather(*pending, return_exceptions=True), *rejected]
    except TimeoutError:
        return [RequestLost("no commit in time")] * len(commands)


def outcome_in(reply: Reply, position: int, group: int) -> Outcome:
    """The outcome of a command in the reply of another node."""
    try:
        return applied_in(reply, position, group)
    except PEER_ERRORS as error:
        return error
