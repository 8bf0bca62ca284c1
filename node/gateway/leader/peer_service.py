"""Serves the requests of other nodes: reads, commands, queries, scans and changes for the groups of this node."""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass
from typing import Any

from ....api.errors import RingholdError
from ....api.limits import MIB, Limits
from ....api.proto.ringhold.internal.v1.peer_pb2 import (
    HistoryRequest,
    IndexCount,
    ProposeRequest,
    QueryReply,
    QueryRequest,
    ReadReply,
    Reply,
    Request,
)
from ....ring.topology import SYSTEM_GROUP
from ...peers.exchange import RequestLost, Respond, request_failed
from ...replication.groups import Groups
from ...replication.pending import AnchorOutOfRange, Applied, LeadershipLost, NotLeader, ReadAnswer
from ...runtime.supervisor import Supervisor
from ...statemachine.contract import UnknownCommand
from ...statemachine.encoding import NO_INDEXES, decode_indexes, value_of
from ...statemachine.operations import SET, ParsedCommand, parse_command, record_content
from ...statemachine.queries import FILTERS_MAX
from ..queries.index_query import query_spec
from ..routing.router import call_when_done, propose_locally, time_out, to_failure
from .local_history import LocalHistory
from .local_query import LocalQueries

MATCHES_MAX = 100_000
BYTES_MAX = 64 * MIB
"""The limits of a query of another node, which may have larger pages than this one."""

NOT_APPLIED = Applied(b"", 0, 0)
"""Takes the position of the outcome of a failed command in a reply."""


@dataclass(frozen=True, slots=True)
class PeerRequestReceived:
    """A peer has sent a request about the node itself or about the cluster.

    Its handler calls `respond` exactly once, now or later, or raises RingholdError.
    """

    request: Request
    respond: Respond


class PeerService:
    """Answers reads immediately, commands when they are applied, and queries when all rows are read.

    All other requests are published.
    """

    def __init__(
        self,
        *,
        groups: Groups,
        local_queries: LocalQueries,
        local_history: LocalHistory,
        limits: Limits,
        supervisor: Supervisor,
        publish: Callable[[PeerRequestReceived], None],
    ) -> None:
        self._groups = groups
        self._local_queries = local_queries
        self._local_history = local_history
        self._limits = limits
        self._supervisor = supervisor
        self._publish = publish

    def serve(self, request: Request, respond: Respond) -> None:
        """See `RequestServer`."""
        try:
            match request.WhichOneof("body"):
                case "read":
                    self._read(request, respond)
                case "propose":
                    self._propose(request.propose, request.timeout_ms, respond)
                case "query":
                    check_query(request.query)
                    self._answer_later("query of a peer", self._query(request, respond), respond)
                case "history":
                    self._answer_later("changes for a peer", self._read_history(request.history, respond), respond)
                case _:
                    self._publish(PeerRequestReceived(request, respond))
        except (NotLeader, AnchorOutOfRange, RingholdError) as error:
            respond(Reply(failure=to_failure(error)))

    def _answer_later(self, name: str, work: Coroutine[Any, Any, None], respond: Respond) -> None:
        self._supervisor.spawn_request(name, work, lambda: respond(request_failed()))

    def _read(self, request: Request, respond: Respond) -> None:
        """Answer immediately, unless this node is a leader without a lease and must confirm its leadership first."""
        group, keys, bytes_max = request.read.group, request.read.keys, request.read.bytes_max
        if request.read.stale:
            respond(Reply(read=read_reply(self._groups.read_stale(group, keys, bytes_max), keys)))
        elif self._groups.is_leader(group) and not self._groups.has_read_lease(group):
            self._answer_later("read that needs confirmation", self._read_confirmed(request, respond), respond)
        else:
            respond(Reply(read=read_reply(self._groups.read(group, keys, bytes_max), keys)))

    async def _read_confirmed(self, request: Request, respond: Respond) -> None:
        group, keys, bytes_max = request.read.group, request.read.keys, request.read.bytes_max
        try:
            async with asyncio.timeout(request.timeout_ms / 1000):
                await self._groups.confirm_leadership(group)
            respond(Reply(read=read_reply(self._groups.read_confirmed(group, keys, bytes_max), keys)))
        except TimeoutError:
            respond(Reply(failure=to_failure(RequestLost("no majority has confirmed this leader in time"))))
        except (NotLeader, RingholdError) as error:
            respond(Reply(failure=to_failure(error)))

    def _propose(self, request: ProposeRequest, timeout_ms: int, respond: Respond) -> None:
        """Answer when all commands have an outcome, or the sender no longer waits: then queued ones are dropped."""
        groups, commands = request.groups, request.commands
        if len(groups) != len(commands):
            raise RingholdError("UNKNOWN_REQUEST", "each command needs a group")
        pending: list[asyncio.Future[Applied]] = []
        for group, command in zip(groups, commands, strict=True):
            is_refused = request.in_order and pending and pending[-1].done()
            pending.append(pending[-1] if is_refused else self._append(group, command))
        timer = asyncio.get_running_loop().call_later(self._timeout_s(timeout_ms), time_out, pending)

        def answer() -> None:
            timer.cancel()
            respond(propose_reply(pending))

        call_when_done(iter(pending), answer)

    def _timeout_s(self, timeout_ms: int) -> float:
        return timeout_ms / 1000 or self._limits.deadline_max_s

    def _append(self, group: int, encoded: bytes) -> "asyncio.Future[Applied]":
        """Append the command of another node to the log. Errors are raised by the future."""
        try:
            return propose_locally(self._groups, group, parse_proposed(group, encoded, self._limits), encoded)
        except (NotLeader, AnchorOutOfRange, RingholdError) as error:
            refused: asyncio.Future[Applied] = asyncio.get_running_loop().create_future()
            refused.set_exception(error)
            return refused

    async def _read_history(self, request: HistoryRequest, respond: Respond) -> None:
        respond(Reply(history=await self._local_history.read(request)))

    async def _query(self, sent: Request, respond: Respond) -> None:
        request = sent.query
        query = self._local_queries.query_stale if request.stale else self._local_queries.query
        try:
            async with asyncio.timeout(self._timeout_s(sent.timeout_ms)):
                answer, refused, behind_ms, lost, counts = await query(request.groups, query_spec(request))
        except TimeoutError:
            respond(Reply(failure=to_failure(RequestLost("the query did not end in time"))))
            return
        except RingholdError as error:
            respond(Reply(failure=to_failure(error)))
            return
        reply = QueryReply(
            pairs=[pair for pair, _ in answer.matches],
            rows=[row for _, row in answer.matches] if request.with_records else (),
            has_more=answer.has_more,
            refused_groups=refused,
            leader_hints=[self._groups.leader_hint(group)[0] or "" for group in refused],
            behind_ms=behind_ms,
            lost_groups=lost,
            examined=answer.examined,
            read_until=answer.read_until,
        )
        for group, pairs, last, indexes in counts:
            sizes = [IndexCount(name=name, entries=entries, bytes=size) for name, entries, size in indexes]
            reply.counts.add(group=group, pairs=pairs, last=last, indexes=sizes)
        respond(Reply(query=reply))


def check_query(request: QueryRequest) -> None:
    """Raises RingholdError for a query that no gateway sends."""
    if not 0 < request.limit <= MATCHES_MAX or not 0 < request.bytes_max <= BYTES_MAX:
        raise RingholdError("UNKNOWN_REQUEST", "the query has an invalid limit")
    if len(request.where) > FILTERS_MAX or (request.all_indexes and (request.index or not request.count_only)):
        raise RingholdError("UNKNOWN_REQUEST", "the query has invalid conditions")
    if request.key_prefixes and (request.count_only or not request.index):
        raise RingholdError("UNKNOWN_REQUEST", "only the matches of an index query are selected by prefixes of keys")


def read_reply(answer: ReadAnswer, keys: Sequence[bytes]) -> ReadReply:
    rows = [row or b"" for row in answer.rows]
    return ReadReply(
        rows=rows,
        term=answer.term,
        log_time_ms=answer.log_time_ms,
        behind_ms=answer.behind_ms,
        has_more=len(rows) < len(keys),
    )


def propose_reply(pending: "Sequence[asyncio.Future[Applied]]") -> Reply:
    """Build the reply to commands that all have an outcome or an error."""
    reply = Reply()
    answer = reply.propose
    outcomes, terms, log_times_ms = answer.outcomes, answer.terms, answer.log_times_ms
    for position, outcome in enumerate(pending):
        try:
            applied = outcome.result()
        except (NotLeader, LeadershipLost, RequestLost, AnchorOutOfRange, RingholdError) as error:
            answer.failures[position].CopyFrom(to_failure(error))
            applied = NOT_APPLIED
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
    try:
        command = parse_command(encoded)
    except UnknownCommand as error:
        raise RingholdError("UNKNOWN_REQUEST", f"this node can't run the command: {error}") from error
    if not command.anchor_ms:
        raise RingholdError("UNKNOWN_REQUEST", "this node can't run a command without an anchor")
    for kind, key, operand in command.operations:
        limits.check_key(key)
        content = operand if kind == SET else record_content(kind, operand)
        if content:
            limits.check_value(value_of(content))
            if not content.startswith(NO_INDEXES):
                limits.check_indexes(decode_indexes(content))
    return command
