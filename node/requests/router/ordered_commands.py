"""Runs commands of one group in their order, because they share a key or a request id of the caller.

If each command waited for the outcome of the one before, each would cost a group commit. Instead, one request proposes
many commands. The leader appends them in their order and stops at the first one that it refuses. A new leader can only
remove entries from the end of the log. So a command is in the log only if all commands before it are.

Without an outcome for a command, all further ones wait until its retries have ended. A retry can't change the order:
commands that an earlier attempt has appended are applied where they are first in the log.

A command may be in the log and still get no outcome, because of a patch, a lock, a unique index or a full table of
outcomes. Each command after such a one names its predecessor.

A command that ends without an outcome may still be applied later: a duplicate may be in flight, or the client may
repeat the batch. So the commands behind it are not run either.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import TypeAlias

from ringhold.api.errors import InDoubt, InvalidRequest, Reason, RingholdError, error_for, in_doubt
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import ProposeRequest, Reply, Request
from ringhold.core.wire.commands import MUTATIONS_PER_COMMAND_MAX

from ...cluster.replication.pending import Applied
from ...state.statemachine.encoding import Verdict
from ...state.statemachine.operations import Command, changed_keys
from .failures import NOT_APPENDED, PEER_ERRORS
from .forwarding import applied_in
from .router import Router

ORDERED_COMMANDS_MAX = MUTATIONS_PER_COMMAND_MAX
"""Commands in one request. If each has one mutation, they fill one log entry."""

FINAL_VERDICTS = (Verdict.APPLIED, Verdict.ABORTED, Verdict.REUSED, Verdict.READ_ONLY)
"""The verdicts of stored outcomes, after which no duplicate of the command can change a record."""

Outcome: TypeAlias = Applied | BaseException
"""What an attempt of a command returned or raised."""

Submit: TypeAlias = Callable[[int, Command, float], Awaitable[Applied]]
"""Runs one command of a group until a deadline, with its retries and its claims."""


async def run_in_order(
    router: Router, submit: Submit, group: int, commands: Sequence[Command], deadline: float, linked: Sequence[int]
) -> list[Applied | RingholdError]:
    """Run commands in their order. Returns for each what `submit` would return or raise.

    A command that fails prevents the next ones, unless it is invalid. `linked` are the positions of commands whose ids
    derive from one id. If another request has used that of the first, the others get its outcome without running.
    """
    checked_end = linked[0] + 1 if linked else 0  # later commands wait for the verdict of the first linked one
    outcomes: list[Applied | RingholdError] = []
    unsettled: set[int] = set()  # the positions of commands that an attempt outside of the router may have applied
    while len(outcomes) < len(commands):
        start = len(outcomes)
        if start and isinstance(previous := outcomes[-1], Applied):  # it has found the leader, and its log time
            if start == checked_end and previous.outcome[0] == Verdict.REUSED:
                rest = range(start, len(commands))
                unlinked = [commands[position] for position in rest if position not in linked]
                own = iter(await run_in_order(router, submit, group, unlinked, deadline, ()))
                return outcomes + [previous if position in linked else next(own) for position in rest]
            end = checked_end if start < checked_end else len(commands)
            chunk = commands[start : min(end, start + ORDERED_COMMANDS_MAX)]
            for command in chunk:
                command.anchor_ms = command.anchor_ms or previous.log_time_ms
            attempted = await attempt_in_order(router, group, chunk, deadline)
            unsettled.update(position for position, each in enumerate(attempted, start) if may_be_applied(each))
            for outcome in attempted:
                if not isinstance(outcome, Applied) or outcome.outcome[0] not in FINAL_VERDICTS:
                    break  # the router retries it, and decides what its verdict means
                router.report_changes(commands[len(outcomes)], outcome)
                outcomes.append(outcome)
        if len(outcomes) > start:  # else one command runs alone, with retries
            continue
        try:
            outcomes.append(await submit(group, commands[start], deadline))
        except RingholdError as error:
            outcomes.append(as_in_doubt(commands[start], error) if start in unsettled else error)
            if holds_back(error):
                refusal = held_back(error)
                outcomes += [
                    as_in_doubt(commands[position], refusal) if position in unsettled else refusal
                    for position in range(start + 1, len(commands))
                ]
    return outcomes


def may_be_applied(outcome: Outcome) -> bool:
    if isinstance(outcome, Applied):
        return outcome.outcome[0] == Verdict.APPLIED
    return not isinstance(outcome, NOT_APPENDED)


def holds_back(error: RingholdError) -> bool:
    """Whether the command with this error may be applied later, which must not be after the commands behind it."""
    return not isinstance(error, InvalidRequest)


def held_back(error: RingholdError) -> RingholdError:
    """The error of a command that is not run, because one before it has this error."""
    if isinstance(error, InDoubt):
        return error_for(Reason.NO_QUORUM, "an earlier write of the batch has no outcome; nothing was applied")
    return error


def as_in_doubt(command: Command, error: RingholdError) -> RingholdError:
    """The error of a command that an earlier attempt may have applied (P3)."""
    if isinstance(error, InDoubt):
        return error
    message = f"the mutation may or may not have been applied, and a retry failed: {error.message}"
    return in_doubt(message, command.request_id, command.anchor_ms, changed_keys(command.operations)[0], cause=error)


async def attempt_in_order(router: Router, group: int, commands: Sequence[Command], deadline: float) -> list[Outcome]:
    """Propose commands once, in one request."""
    leader = router.pick_target(group)
    timeout_s = router.retry_policy.timeout_s(deadline, size_bytes=sum(len(each.operations) for each in commands))
    try:
        if leader == router.node_id:
            return await router.attempt_here(group, partial(propose_here, router, group, commands), timeout_s, deadline)
        request = ProposeRequest(groups=[group] * len(commands), in_order=True)
        request.commands.extend(command.encode() for command in commands)
        reply = await router.request(leader, group, Request(propose=request), timeout_s, deadline, led=(group,))
    except PEER_ERRORS as error:
        return [error] * len(commands)
    return [outcome_in(reply, position, group) for position in range(len(commands))]


async def propose_here(router: Router, group: int, commands: Sequence[Command], timeout_s: float) -> list[Outcome]:
    """Propose commands in order on this node, and wait for their outcomes. Raises TimeoutError."""
    pending: list[asyncio.Future[Applied]] = []
    rejected: list[Outcome] = []
    after: Command | None = None
    for command in commands:
        try:
            pending.append(router.proposals.propose_request(group, command, command.encode(), after, timeout_s))
            after = command
        except NOT_APPENDED as error:  # no later command may overtake it
            rejected = [error] * (len(commands) - len(pending))
            break
    async with asyncio.timeout(timeout_s):
        return [*await asyncio.gather(*pending, return_exceptions=True), *rejected]


def outcome_in(reply: Reply, position: int, group: int) -> Outcome:
    try:
        return applied_in(reply, position, group)
    except PEER_ERRORS as error:
        return error
