"""The receiving side of forwarding: serves other nodes' reads, commands and queries for the groups of this node."""

import asyncio
from collections.abc import Coroutine, Sequence
from functools import partial
from math import inf
from typing import Any, TypeAlias

from ...api._internal.wire.transactions import TRANSACTION_OPERATIONS_MAX
from ...api.errors import RingholdError
from ...api.limits import Limits
from ...api.proto.ringhold.internal.v1.peer_pb2 import ReadReply, Reply, Request
from ...ring.topology import SYSTEM_GROUP
from ..peers.exchange import PackedAnswer, PackedRow, RequestLost, Respond
from ..query.leader.local_query import LocalQueries
from ..query.wire import decode_query, encode_answer, encode_catalog, encode_still_sorting
from ..reading.assumed_indexes import CatalogDiffers
from ..replication.groups import Groups, ReadMustWait
from ..replication.pending import Applied, NotLeader, ReadAnswer
from ..replication.proposals import Proposals
from ..router.commit_timer import CommitTimer, time_out
from ..router.failures import NOT_APPENDED, PEER_ERRORS, to_failure
from ..router.peer_service import in_task
from ..router.request_timing import MICROS_PER_S, micros, slowest_stages
from ..router.router import call_when_done, prefetch_records, read_waiting
from ..runtime.clock import Clock
from ..runtime.event_loop import next_slice
from ..runtime.slices import COMMANDS_S_MAX, IterationSlice
from ..statemachine.contract import UnknownCommand
from ..statemachine.cost import CHECKING_WORK_MAX, checking_work
from ..statemachine.encoding import NO_INDEXES, decode_indexes, value_of
from ..statemachine.operations import (
    COMPARE_FIELD,
    CONDITIONAL,
    DELETE_FILTERED,
    EDIT,
    LEADER_KINDS,
    PATCH_KINDS,
    SET,
    STEP,
    ParsedCommand,
    parse_command,
    record_content,
    split_operation,
)
from ..statemachine.patches import check_requested, decode_edited, decode_filtered, decode_relation
from ..watch.local_history import LocalHistory

NOT_APPLIED = Applied(b"", 0, 0)
"""Takes the position of the outcome of a failed command in a reply."""

UNCOUNTED_BYTES_MAX = 512
"""Checking commands yields after a time slice. Commands up to this size do not count, and never wait."""

PACKED_OUTCOME_BYTES_MAX = 1024
"""A larger outcome gets a reply of its own, which counts toward the limits on unsent replies."""

Checked: TypeAlias = tuple[int, bytes, ParsedCommand | RingholdError]
"""The group of a command, its encoding, and what `parse_proposed` has returned or raised."""


class LeaderService:
    """Answers reads immediately, commands when they are applied, and queries when all rows are read.

    `PeerService` calls `read` and `propose`, which return a coroutine if they need a task, and otherwise None.
    `read_now` and `propose_now` serve *packed* calls, of which many share one compact message (router/forwarding.py).
    """

    def __init__(
        self,
        *,
        groups: Groups,
        proposals: Proposals,
        queries: LocalQueries,
        history: LocalHistory,
        limits: Limits,
        clock: Clock,
    ) -> None:
        self._groups = groups
        self._proposals = proposals
        self._queries = queries
        self._history = history
        self._limits = limits
        self._checking = IterationSlice(now=clock.now, work_max=CHECKING_WORK_MAX, seconds_max=COMMANDS_S_MAX)
        """The time slice for checking commands, shared because one frame can bring many requests."""
        self._commit_timer = CommitTimer(groups.is_leader)

    def read(self, request: Request, respond: Respond) -> Coroutine[Any, Any, None] | None:
        group, keys, bytes_max = request.read.group, request.read.keys, request.read.bytes_max
        if self._groups.cold_rows(group, keys):
            return in_task(self._read_stale if request.read.stale else self._read_waiting)(request, respond)
        if request.read.stale:
            respond(read_reply(self._groups.read_stale(group, keys, bytes_max), keys))
        elif self._groups.is_leader(group) and not self._groups.has_read_lease(group):
            return in_task(self._read_waiting)(request, respond)
        else:
            try:
                respond(read_reply(self._groups.read(group, keys, bytes_max), keys))
            except ReadMustWait:
                return in_task(self._read_waiting)(request, respond)
        return None

    def read_now(self, group: int, key: bytes) -> PackedRow | None:
        """Answer a packed read. Returns None if it must wait or fails, which `read` then deals with."""
        keys = (key,)
        if self._groups.cold_rows(group, keys):
            return None
        try:
            answer = self._groups.read(group, keys)
        except (NotLeader, ReadMustWait, RingholdError):
            return None
        return answer.rows[0] or b"", answer.term, answer.log_time_ms, answer.versions_may_return

    async def _read_stale(self, request: Request) -> Reply:
        group, keys, bytes_max = request.read.group, request.read.keys, request.read.bytes_max
        await prefetch_records(self._groups, group, keys, bytes_max, request.timeout_ms / 1000)
        return read_reply(self._groups.read_stale(group, keys, bytes_max), keys)

    async def _read_waiting(self, request: Request) -> Reply:
        group, keys, bytes_max = request.read.group, request.read.keys, request.read.bytes_max
        return read_reply(await read_waiting(self._groups, group, keys, bytes_max, request.timeout_ms / 1000), keys)

    def propose(self, sent: Request, respond: Respond) -> Coroutine[Any, Any, None] | None:
        """Answer when all commands have an outcome, or the sender no longer waits: then queued ones are dropped."""
        if len(sent.propose.groups) != len(sent.propose.commands):
            raise RingholdError("UNKNOWN_REQUEST", "each command needs a group")
        checked: list[Checked] = []
        timeout_s = sent.timeout_ms / 1000 or self._limits.deadline_max_s
        for group, encoded in zip(sent.propose.groups, sent.propose.commands, strict=True):
            if self._checking.is_over and may_wait(encoded):
                return self._propose_in_slices(sent, checked, respond, asyncio.get_running_loop().time() + timeout_s)
            checked.append(self._check(group, encoded))
        self._propose_checked(sent, checked, respond, timeout_s)
        return None

    def propose_now(self, group: int, encoded: bytes, timeout_s: float, answer: PackedAnswer) -> bool:
        """Propose a packed command. Returns False if it must wait or is invalid, which `propose` then deals with."""
        if self._checking.is_over and may_wait(encoded):
            return False
        _, _, command = self._check(group, encoded)
        if isinstance(command, RingholdError):
            return False
        try:
            outcome = self._proposals.propose_request(group, command, encoded, None, timeout_s)
        except PEER_ERRORS as error:
            answer(Reply(failure=to_failure(error)))
        else:
            self._commit_timer.add(outcome, group, timeout_s, overtime_s=0.0)
            outcome.add_done_callback(partial(self._answer_packed, answer))
        return True

    def _answer_packed(self, answer: PackedAnswer, outcome: asyncio.Future[Applied]) -> None:
        self._commit_timer.waits.pop(outcome, None)
        if outcome.exception() is None and len((applied := outcome.result()).outcome) <= PACKED_OUTCOME_BYTES_MAX:
            answer((applied.outcome, applied.term, applied.log_time_ms, applied.changed_bytes, *applied.stages))
            return
        reply = propose_reply([outcome])
        reply.stages_us.extend(map(micros, slowest_stages([outcome])))
        answer(reply)

    def _check(self, group: int, encoded: bytes) -> Checked:
        command: ParsedCommand | RingholdError
        if is_counted := len(encoded) > UNCOUNTED_BYTES_MAX:
            self._checking.resume()
        try:
            command = parse_proposed(group, encoded, self._limits)
        except RingholdError as error:
            command = error
        if is_counted:
            has_patches = isinstance(command, ParsedCommand) and command.has_patches
            self._checking.spend(checking_work(encoded, has_patches=has_patches))
        return group, encoded, command

    async def _propose_in_slices(
        self, sent: Request, checked: list[Checked], respond: Respond, deadline: float
    ) -> None:
        """Check commands with pauses (P8), then propose all at once, so that a new leader can't reorder them."""
        groups, commands = sent.propose.groups, sent.propose.commands
        loop = asyncio.get_running_loop()
        await next_slice()
        for position in range(len(checked), len(groups)):
            if loop.time() >= deadline:  # its sender has given up, and a retry may be waiting for this turn
                break
            checked.append(self._check(groups[position], commands[position]))
            if self._checking.is_over:  # after the check, so that new requests can't starve this one
                await next_slice()
        if (timeout_s := deadline - loop.time()) > 0:
            assert len(checked) == len(groups), "a command would get no outcome"
            self._propose_checked(sent, checked, respond, timeout_s)
        else:
            respond(Reply(failure=to_failure(RequestLost("the commands were not checked in time"))))

    def _propose_checked(self, sent: Request, checked: Sequence[Checked], respond: Respond, timeout_s: float) -> None:
        request, loop = sent.propose, asyncio.get_running_loop()
        pending: list[asyncio.Future[Applied]] = []
        after: ParsedCommand | None = None  # the predecessor, once a command may be logged without an outcome
        for group, encoded, command in checked:
            if request.in_order and pending and pending[-1].done():
                outcome = pending[-1]  # it was rejected, and no later command may overtake it
            else:
                try:
                    if isinstance(command, RingholdError):
                        raise command
                    outcome = self._proposals.propose_request(group, command, encoded, after, timeout_s)
                    if request.in_order and (after is not None or self._proposals.may_defer(group, command)):
                        after = command
                except NOT_APPENDED as error:  # the other commands of the request don't depend on this one
                    outcome = loop.create_future()
                    outcome.set_exception(error)
            pending.append(outcome)
        timer = loop.call_later(timeout_s, time_out, pending)
        stages_from = loop.time() + sent.stages_from_us / MICROS_PER_S if sent.HasField("stages_from_us") else inf

        def answer() -> None:
            timer.cancel()
            reply = propose_reply(pending)
            if loop.time() >= stages_from:
                reply.stages_us.extend(map(micros, slowest_stages(pending)))
            respond(reply)

        call_when_done(iter(pending), answer)

    async def history(self, request: Request) -> Reply:
        return Reply(history=await self._history.read(request.history))

    async def query(self, sent: Request) -> Reply:
        request = sent.query
        spec = decode_query(request)
        query = self._queries.query_stale if request.stale else self._queries.query
        try:
            timeout_s = sent.timeout_ms / 1000 or self._limits.deadline_max_s
            if request.sort.sort_id:  # so that `is_sorting` arrives in time
                timeout_s /= 2
            answer = await query(request.groups[:], spec, timeout_s)
        except TimeoutError as error:
            if request.sort.sort_id and (request.stale or all(map(self._groups.is_leader, request.groups))):
                return Reply(query=encode_still_sorting())
            raise RequestLost("the query did not end in time") from error
        except CatalogDiffers as differs:
            return Reply(query=encode_catalog(differs))
        leader_hints = [self._groups.leader_hint(group)[0] or "" for group in answer.refused]
        return Reply(query=encode_answer(answer, leader_hints, request))


def read_reply(answer: ReadAnswer, keys: Sequence[bytes]) -> Reply:
    rows = [row or b"" for row in answer.rows]
    term, log_time_ms, has_more = answer.term, answer.log_time_ms, len(rows) < len(keys)
    read = ReadReply(rows=rows, term=term, log_time_ms=log_time_ms, behind_ms=answer.behind_ms, has_more=has_more)
    read.versions_may_return = answer.versions_may_return
    return Reply(read=read)


def propose_reply(pending: "Sequence[asyncio.Future[Applied]]") -> Reply:
    """Build the reply to commands that all have an outcome or an error."""
    reply = Reply()
    answer = reply.propose
    outcomes, terms, log_times_ms = answer.outcomes, answer.terms, answer.log_times_ms
    for position, outcome in enumerate(pending):
        try:
            applied = outcome.result()
        except PEER_ERRORS as error:
            answer.failures[position].CopyFrom(to_failure(error))
            applied = NOT_APPLIED
        if applied.changed_bytes:
            answer.changed_bytes[position] = applied.changed_bytes
        outcomes.append(applied.outcome)
        terms.append(applied.term)
        log_times_ms.append(applied.log_time_ms)
    return reply


def parse_proposed(group: int, encoded: bytes, limits: Limits) -> ParsedCommand:
    """Parse the command of another node. Raises RingholdError if it must not be appended.

    A command that can't be parsed would stop every replica of the group. The limits hold whatever the sender checks.
    """
    if group == SYSTEM_GROUP:
        raise RingholdError("UNKNOWN_REQUEST", "the system group accepts no commands from other nodes")
    if encoded[:1] in LEADER_KINDS:
        raise RingholdError("UNKNOWN_REQUEST", "only the leader of a group makes this kind of command")
    try:
        command = parse_command(encoded)
    except UnknownCommand as error:
        raise RingholdError("UNKNOWN_REQUEST", f"this node can't run the command: {error}") from error
    if not command.anchor_ms:
        raise RingholdError("UNKNOWN_REQUEST", "this node can't run a command without an anchor")
    if (
        command.has_patches or command.step is not None
    ) and command.operation_count > TRANSACTION_OPERATIONS_MAX + 1:  # with a TRANSACT
        raise RingholdError("UNKNOWN_REQUEST", "the command has too many operations")
    for kind, key, operand in command.operations:
        limits.check_key(key)
        content = operand if kind == SET else record_content(kind, operand)
        if content:
            limits.check_value(value_of(content))
            if not content.startswith(NO_INDEXES):
                limits.check_indexes(decode_indexes(content))
        elif kind in PATCH_KINDS:
            check_computable(kind, split_operation(kind, operand)[2], limits)
    return command


def may_wait(encoded: bytes) -> bool:
    """Whether a command's check may pause. A delayed transaction step could lock keys after its transaction ends."""
    return len(encoded) > UNCOUNTED_BYTES_MAX and encoded[0] != STEP


def check_computable(kind: int, requested: bytes, limits: Limits) -> None:
    """Check that this node can compute the result of an operation of PATCH_KINDS. Raises InvalidRequest."""
    if kind & ~CONDITIONAL == COMPARE_FIELD:
        decode_relation(requested)
    elif kind & ~CONDITIONAL == DELETE_FILTERED:
        decode_filtered(requested)
    elif kind & ~CONDITIONAL == EDIT:
        decode_edited(requested)  # the rehearsal checks the rest, because it can pause between operations
    else:
        check_requested(requested, limits)
