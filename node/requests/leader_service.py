"""Serves the calls that other nodes forward to this one, because it leads their groups (router/forwarding.py).

Each node has a `LeaderSide`, and gives its `LeaderService` to the connections from other nodes.

Most forwarded calls are a Get of one key or one small write. Gateways *pack* many of those into one compact message,
and the exchange (peers/exchange.py) passes each to `read_now` or `propose_now`. These two never wait. If a call would
have to wait or is invalid, they decline it, and the exchange passes it on as an ordinary request.

Ordinary requests arrive at `read`, `propose`, `query` and `history`. A read is answered from the local replica, and a
command when it has been committed and applied. `read` and `propose` are too frequent for a task each. So they answer
through the callback `respond`, and return a coroutine, for the caller to run as a task, only if they must wait.

A command that no replica can parse would stop the whole group, so the leader checks each one first (`parse_proposed`).
"""

import asyncio
import random
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from math import inf
from typing import Any, NamedTuple

from ...api.errors import RingholdError
from ...api.limits import Limits
from ...api.proto.ringhold.internal.v1.peer_pb2 import QueryRequest, ReadReply, Reply, Request
from ...core.wire.transactions import TRANSACTION_OPERATIONS_MAX
from ...ring.topology import SYSTEM_GROUP, Topology
from ..base.runtime.clock import Clock
from ..base.runtime.event_loop import next_slice
from ..base.runtime.slices import COMMANDS_S_MAX, IterationSlice
from ..base.runtime.supervisor import Supervisor
from ..cluster.peers.exchange import RequestLost, Respond
from ..cluster.peers.packed_calls import PackedAnswer, PackedRow
from ..cluster.replication.groups import Groups, ReadMustWait
from ..cluster.replication.pending import Applied, NotLeader, ReadAnswer
from ..cluster.replication.proposals import Proposals
from ..cluster.replication.replication import Replication
from ..state.reading.assumed_indexes import CatalogDiffers
from ..state.statemachine.contract import UnknownCommand
from ..state.statemachine.cost import CHECKING_WORK_MAX, checking_work
from ..state.statemachine.encoding import NO_INDEXES, decode_indexes, value_of
from ..state.statemachine.operations import (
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
from ..state.statemachine.patches import check_requested, decode_edited, decode_filtered, decode_relation
from .query.large_queries import ReadStopped
from .query.leader.local_query import LocalQueries
from .query.wire import decode_query, encode_answer, encode_catalog, encode_still_sorting, encode_stopped
from .router.commit_timer import CommitTimer, time_out
from .router.failures import NOT_APPENDED, PEER_ERRORS, to_failure
from .router.peer_service import in_task
from .router.request_timing import MICROS_PER_S, micros, slowest_stages
from .router.router import call_when_done, prefetch_records, read_waiting
from .transactions.observers import Observers
from .usage.pages import UsagePages
from .watch.local_history import LocalHistory

NOT_APPLIED = Applied(b"", 0, 0)
"""Takes the position of the outcome of a failed command in a reply."""

UNCOUNTED_BYTES_MAX = 512
"""Checking commands yields after a time slice. Commands up to this size do not count, and never wait."""

SORT_POLL_S = 0.3
"""A gateway must ask again for a running sort after this time. If it does not, the sort's caller has gone."""

PACKED_OUTCOME_BYTES_MAX = 1024
"""A larger outcome gets a reply of its own, which counts toward the limits on unsent replies."""


class LeaderSide:
    """Builds what serves the groups that this node leads. None of it sends a request to another node.

    Gateways reach it through `service` and the node's peer handlers. This node's gateway calls `queries` directly.
    """

    def __init__(
        self,
        *,
        replication: Replication,
        topology: Callable[[], Topology],
        limits: Limits,
        supervisor: Supervisor,
        clock: Clock,
        rng: random.Random,
        timeout_factor: float = 1.0,
    ) -> None:
        groups, proposals, replica_set = replication.groups, replication.proposals, replication.replica_set
        engine = replica_set.engine
        self.queries = queries = LocalQueries(
            groups=groups, replica_set=replica_set, supervisor=supervisor, timeout_factor=timeout_factor
        )
        self.history = LocalHistory(
            groups=groups,
            proposals=proposals,
            replica_set=replica_set,
            local_queries=queries,
            engine=engine,
            clock=clock,
            topology=topology,
        )
        self.observers = Observers(
            groups=groups, queries=queries, engine=engine, topology=topology, rng=rng, timeout_factor=timeout_factor
        )
        self.usage_pages = UsagePages(groups=groups, replica_set=replica_set, local_queries=queries)
        self.service = LeaderService(
            groups=groups, proposals=proposals, queries=queries, history=self.history, limits=limits, clock=clock
        )


class Checked(NamedTuple):
    """A forwarded command. `parsed` is what `parse_proposed` has returned, or the error that it has raised."""

    group: int
    encoded: bytes
    parsed: ParsedCommand | RingholdError


class LeaderService:
    """Answers reads immediately, commands when they are applied, and queries when all rows are read."""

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
        """The time for checking commands in one iteration of the event loop. When it `is_over`, large ones wait."""
        self._commit_timer = CommitTimer(groups.is_leader)
        """Ends packed commands after their timeouts. One timer for all is cheaper than one for each."""

    # Packed calls

    def read_now(self, group: int, key: bytes) -> PackedRow | None:
        """Answer a packed read. Returns None if it must wait or fails, which `read` then deals with."""
        keys = (key,)
        if self._groups.cold_rows(group, keys):  # the row is not cached, and reading the disk could block
            return None
        try:
            answer = self._groups.read(group, keys)
        except NotLeader, ReadMustWait, RingholdError:
            return None
        return answer.rows[0] or b"", answer.term, answer.log_time_ms, answer.versions_may_return

    def propose_now(self, group: int, encoded: bytes, timeout_s: float, answer: PackedAnswer) -> bool:
        """Propose a packed command, and call `answer` when it has an outcome or has failed.

        Returns False, without doing either, if the command must wait or is invalid. `propose` then deals with it.
        """
        if self._checking.is_over and may_wait(encoded):
            return False
        command = self._check(group, encoded)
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
        """Send a small outcome packed. An error or a large outcome needs an ordinary reply."""
        self._commit_timer.waits.pop(outcome, None)
        if outcome.exception() is None and len((applied := outcome.result()).outcome) <= PACKED_OUTCOME_BYTES_MAX:
            answer((applied.outcome, applied.term, applied.log_time_ms, applied.changed_bytes, *applied.stages))
            return
        reply = propose_reply([outcome])
        reply.stages_us.extend(map(micros, slowest_stages([outcome])))
        answer(reply)

    # Ordinary reads

    def read(self, request: Request, respond: Respond) -> Coroutine[Any, Any, None] | None:
        """Answer a read of some keys. Returns None if it has done so, or else the coroutine that will."""
        if request.read.stale:
            return self._serve_stale(request, respond)
        group, keys, bytes_max = request.read.group, request.read.keys, request.read.bytes_max
        needs_disk = bool(self._groups.cold_rows(group, keys))
        if needs_disk or self._lacks_lease(group):
            return in_task(self._read_waiting)(request, respond)
        try:
            respond(read_reply(self._groups.read(group, keys, bytes_max), keys))
        except ReadMustWait:  # a transaction has locked a key
            return in_task(self._read_waiting)(request, respond)
        return None

    def _lacks_lease(self, group: int) -> bool:
        """Whether this node leads the group, but must confirm that with a majority before it reads."""
        return self._groups.is_leader(group) and not self._groups.has_read_lease(group)

    async def _read_waiting(self, request: Request) -> Reply:
        group, keys, bytes_max = request.read.group, request.read.keys, request.read.bytes_max
        return read_reply(await read_waiting(self._groups, group, keys, bytes_max, request.timeout_ms / 1000), keys)

    def _serve_stale(self, request: Request, respond: Respond) -> Coroutine[Any, Any, None] | None:
        """Answer a stale read, which any replica may do. It waits only for the disk."""
        group, keys, bytes_max = request.read.group, request.read.keys, request.read.bytes_max
        if self._groups.cold_rows(group, keys):
            return in_task(self._read_stale)(request, respond)
        respond(read_reply(self._groups.read_stale(group, keys, bytes_max), keys))
        return None

    async def _read_stale(self, request: Request) -> Reply:
        group, keys, bytes_max = request.read.group, request.read.keys, request.read.bytes_max
        await prefetch_records(self._groups, group, keys, bytes_max, request.timeout_ms / 1000)
        return read_reply(self._groups.read_stale(group, keys, bytes_max), keys)

    # Ordinary commands

    def propose(self, sent: Request, respond: Respond) -> Coroutine[Any, Any, None] | None:
        """Check the commands of a request, propose them, and answer when all have an outcome.

        If the sender's timeout passes first, it answers then, and drops the commands that still wait in a queue.
        It returns a coroutine only if the checks have used up their time slice, and must continue in later ones.
        """
        if len(sent.propose.groups) != len(sent.propose.commands):
            raise RingholdError("UNKNOWN_REQUEST", "each command needs a group")
        checked: list[Checked] = []
        timeout_s = sent.timeout_ms / 1000 or self._limits.deadline_max_s
        for group, encoded in zip(sent.propose.groups, sent.propose.commands, strict=True):
            if self._checking.is_over and may_wait(encoded):
                return self._propose_in_slices(sent, checked, respond, asyncio.get_running_loop().time() + timeout_s)
            checked.append(Checked(group, encoded, self._check(group, encoded)))
        outcomes = self._propose_checked(checked, timeout_s, in_order=sent.propose.in_order)
        reply_when_done(sent, outcomes, respond, timeout_s)
        return None

    def _check(self, group: int, encoded: bytes) -> ParsedCommand | RingholdError:
        """Parse a command, and charge that work to the time slice. Returns the error if the command is invalid."""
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
        return command

    def _propose_checked(
        self, checked: Sequence[Checked], timeout_s: float, *, in_order: bool
    ) -> list[asyncio.Future[Applied]]:
        """Propose commands without a pause between them. Returns a future for each, which may have failed already.

        Commands are normally independent. With `in_order`, they are those of a batch in one group, and none may be
        applied unless the one before it was. A rejection then fails all later commands too. And from the first command
        that replicas might skip, each names its predecessor, so that they skip the rest as well.
        """
        outcomes: list[asyncio.Future[Applied]] = []
        predecessor: ParsedCommand | None = None
        for group, encoded, command in checked:
            follows_rejection = in_order and bool(outcomes) and outcomes[-1].done()  # nothing commits that fast
            if follows_rejection:
                outcomes.append(outcomes[-1])
                continue
            try:
                if isinstance(command, RingholdError):
                    raise command
                outcome = self._proposals.propose_request(group, command, encoded, predecessor, timeout_s)
                if in_order:
                    predecessor = command
            except NOT_APPENDED as error:
                outcome = asyncio.get_running_loop().create_future()
                outcome.set_exception(error)
            outcomes.append(outcome)
        return outcomes

    async def _propose_in_slices(
        self, sent: Request, checked: list[Checked], respond: Respond, deadline: float
    ) -> None:
        """Check the remaining commands with pauses (P8). Then propose all at once, so that they keep their order."""
        groups, commands = sent.propose.groups, sent.propose.commands
        loop = asyncio.get_running_loop()
        await next_slice()
        for position in range(len(checked), len(groups)):
            if loop.time() >= deadline:  # its sender has given up, and a retry may be waiting for this turn
                break
            group, encoded = groups[position], commands[position]
            checked.append(Checked(group, encoded, self._check(group, encoded)))
            if self._checking.is_over:  # after the check, so that new requests can't starve this one
                await next_slice()

        timeout_s = deadline - loop.time()
        if timeout_s <= 0:
            respond(Reply(failure=to_failure(RequestLost("the commands were not checked in time"))))
            return
        assert len(checked) == len(groups), "a command would get no outcome"
        outcomes = self._propose_checked(checked, timeout_s, in_order=sent.propose.in_order)
        reply_when_done(sent, outcomes, respond, timeout_s)

    # Watches and queries

    async def history(self, request: Request) -> Reply:
        """Return the changes that a watch has not seen yet."""
        return Reply(history=await self._history.read(request.history))

    async def query(self, sent: Request) -> Reply:
        """Return this node's first matches of a query, in the groups that the request names.

        A sort without an index can outlast the request. It then keeps running, and the reply tells the gateway to ask
        again. If the gateway has planned with another index catalog, the reply has this node's catalog instead.
        """
        request = sent.query
        spec = decode_query(request)
        query = self._queries.query_stale if request.stale else self._queries.query
        timeout_s = sent.timeout_ms / 1000 or self._limits.deadline_max_s
        if request.sort.sort_id:  # so that the reply "still sorting" arrives before the gateway gives up
            timeout_s /= 2
        # If some groups have another leader, the request waits for the answer. Only that tells the gateway which ones.
        is_polled = self._may_be_asked_again(request)
        if is_polled:
            timeout_s = min(timeout_s, SORT_POLL_S)
        try:
            answer = await query(request.groups[:], spec, timeout_s)
        except TimeoutError as error:
            if is_polled or self._may_be_asked_again(request):
                return Reply(query=encode_still_sorting())
            raise RequestLost("the query did not end in time") from error
        except ReadStopped:
            return Reply(query=encode_stopped())
        except CatalogDiffers as differs:
            return Reply(query=encode_catalog(differs))
        leader_hints = [self._groups.leader_hint(group)[0] or "" for group in answer.refused]
        return Reply(query=encode_answer(answer, leader_hints, request))

    def _may_be_asked_again(self, request: QueryRequest) -> bool:
        """Whether the request is a sort that can outlast it, and this node can answer for all of its groups."""
        return bool(request.sort.sort_id) and (request.stale or all(map(self._groups.is_leader, request.groups)))


def reply_when_done(sent: Request, outcomes: list[asyncio.Future[Applied]], respond: Respond, timeout_s: float) -> None:
    """Answer a request when all of its commands have ended. After `timeout_s`, those that have not ended fail.

    If they took long, the reply also says where the time went, for the gateway's log of slow requests.
    """
    loop = asyncio.get_running_loop()
    timer = loop.call_later(timeout_s, time_out, outcomes)
    slow_from = loop.time() + sent.stages_from_us / MICROS_PER_S if sent.HasField("stages_from_us") else inf

    def answer() -> None:
        timer.cancel()
        reply = propose_reply(outcomes)
        if loop.time() >= slow_from:
            reply.stages_us.extend(map(micros, slowest_stages(outcomes)))
        respond(reply)

    call_when_done(iter(outcomes), answer)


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
    runs_without_pause = command.has_patches or command.step is not None
    if runs_without_pause and command.operation_count > TRANSACTION_OPERATIONS_MAX + 1:  # with a TRANSACT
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
