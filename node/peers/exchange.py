"""Requests to peers and their replies, many in one frame.

Replies are matched to requests by their ids. A failed request raises an error that says whether the peer may have
received it. The contents of requests do not matter here, except that reads of one key and single commands are packed
into parallel lists, because a message for each costs much of the work itself. See docs/internals/network.md.

The send path: `request`, `read` or `propose` registers a `PendingRequest`, and puts the message into the `RequestQueue`
of the peer's session. `_send_soon` schedules one `flush` for all peers, which waits briefly if more messages are likely
(`_collect`). `flush` sends one frame per queue, and leaves the rest to the queue's own task. At the peer,
`frame_received` serves the requests. Its replies travel the same way, and `accept_replies` completes the futures.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import Any, Protocol, TypeAlias, TypeVar

from ...api.errors import Reason
from ...api.proto.ringhold.internal.v1.peer_pb2 import (
    Failure,
    Frame,
    PackedCommands,
    PackedOutcomes,
    PackedReads,
    PackedRows,
    ProposeRequest,
    ReadReply,
    ReadRequest,
    Reply,
    Request,
)
from ..runtime.batching import coalesce
from ..runtime.supervisor import Supervisor
from .links import Carrier, FrameNumbers, Links
from .send_queues import FrameBudget, SendQueue, SendQueues
from .transport import Session

Respond = Callable[[Reply], None]
SMALL_REPLY_BYTES_MAX = 64 * 1024
ARRIVAL_CHECK_S = 0.5
"""A request that is past its timeout because a frame is arriving fails after this long without more bytes."""
WORKING_CHECK_S = 0.25
"""How often a slow attempt checks that its node still works. A higher value delays the retry at a new leader."""
CHECK_INTERVAL_S_MIN = 0.005
"""Each check for timeouts visits all pending requests of a peer. So a request may wait this much longer."""
Message = TypeVar("Message")

PackedCall: TypeAlias = tuple[int, int, int, bytes]
"""The request's id, its timeout in milliseconds, the group, and the key of a read or the encoded command."""
PackedRow: TypeAlias = tuple[bytes, int, int, bool]
"""The row (empty if there is none), and the `term`, `log_time_ms` and `versions_may_return` of a ReadReply."""
PackedOutcome: TypeAlias = tuple[bytes, int, int, int, float, float, float]
"""A command's encoded outcome, `term`, `log_time_ms` and `changed_bytes`, and its seconds to append, sync and apply."""
PackedAnswer: TypeAlias = Callable[[PackedOutcome | Reply], None]


class RequestNotSent(Exception):
    """The request did not leave this node, so it had no effect."""


class RequestLost(Exception):
    """The request was sent, but no reply arrived in time or before the session ended. It may have been executed."""


class RequestServer(Protocol):
    def serve(self, request: Request, respond: Respond) -> None:
        """Call `respond` exactly once, now or later. The exchange sets the id of the reply."""


class PackedServer(Protocol):
    """Answers packed calls. Those that it declines go to the `RequestServer`."""

    def read_now(self, group: int, key: bytes) -> PackedRow | None:
        """Read a key linearizably, without waiting. Returns None to decline."""

    def propose_now(self, group: int, encoded: bytes, timeout_s: float, answer: PackedAnswer) -> bool:
        """Propose a command, and call `answer` exactly once, now or later. Returns False to decline."""


@dataclass(frozen=True, slots=True)
class ExchangeConfig:
    """Limits of frames and queues.

    frame_bytes_max: a higher value makes fewer, larger frames, which delay the messages behind them.
    frame_messages_max: a higher value makes the receiver's callback for each frame longer.
    pending_requests_max: requests to one peer without a reply. Further requests are refused.
    unsent_replies_max: replies that one peer has not accepted. Beyond it the session is closed.
    serve_below_bytes: while the unsent replies to a peer are this large, its next requests wait.
    unsent_reply_bytes_max: for all peers; one gets half. Beyond it a large reply is dropped, as if it were lost.
    """

    frame_bytes_max: int = 1024 * 1024
    frame_messages_max: int = 256
    pending_requests_max: int = 4_096
    unsent_replies_max: int = 8_192
    serve_below_bytes: int = 2 * 1024 * 1024
    unsent_reply_bytes_max: int = 128 * 1024 * 1024


@dataclass(slots=True)
class PendingRequest:
    """A request without a reply. It fails at `check_at`, unless it may use `overtime_s` (`Exchange.request`)."""

    reply: asyncio.Future[Any]
    check_at: float
    overtime_s: float
    is_working: Callable[[], bool] | None
    packed_as: type[PackedReads | PackedCommands] | None = None
    is_sent: bool = False
    bytes_at_check: int = 0  # what the session had received at the last check, to see whether more is arriving


class RequestQueue(SendQueue[Frame]):
    """The unsent requests and replies of one session, and its pending requests."""

    def __init__(self, *, session: Session[Frame], numbers: FrameNumbers, config: ExchangeConfig) -> None:
        super().__init__(session)
        self.numbers = numbers
        self._config = config
        self.pending: dict[int, PendingRequest] = {}
        self.timer: asyncio.TimerHandle | None = None
        self.check_at = inf
        """When the timer checks the pending requests. One timer serves all, because almost none times out."""
        self.accepts_packed = False
        self.requests: list[Request] = []
        self.reads: list[PackedCall] = []
        self.commands: list[PackedCall] = []
        self.outcomes: list[tuple[int, *PackedOutcome]] = []
        self.replies: list[Reply] = []
        self.reply_sizes: list[int] = []
        self.reply_bytes = 0
        self.bytes_at_last_frame = session.bytes_received()
        self.unserved: deque[tuple[Request, float]] = deque()
        """Requests of the peer that wait until it has accepted earlier replies, and their deadlines."""
        self.on_room: Callable[[], object] | None = None
        """To call after the next frame was taken."""

    @property
    def expects_more(self) -> bool:
        """Whether more messages are likely to follow those that wait, so that it pays to wait for them."""
        return (len(self.pending) > 1 or len(self.replies) + len(self.outcomes) > 1) and self.unsent() > 0

    def unsent(self) -> int:
        return len(self.requests) + len(self.reads) + len(self.commands) + len(self.replies) + len(self.outcomes)

    def take_frame(self) -> Frame:
        """Remove the next frame's messages. Replies go before requests, because they have waited longer.

        Each packed list has a budget of its own, or a steady load of large writes would leave no room for it.
        """
        budget = FrameBudget(self._config.frame_messages_max, self._config.frame_bytes_max)
        self.numbers.sent += 1
        frame = Frame(number=self.numbers.sent, accepts_packed=True)
        if self.replies:
            count = budget.fit(self.reply_sizes)
            frame.replies.extend(remove_first(self.replies, count))
            self.reply_bytes -= sum(remove_first(self.reply_sizes, count))
        if self.on_room is not None:
            asyncio.get_running_loop().call_soon(self.on_room)
            self.on_room = None
        if self.requests:
            requests = remove_first(self.requests, budget.fit(request.ByteSize() for request in self.requests))
            for request in requests:
                self.pending[request.id].is_sent = True
            frame.requests.extend(requests)
        if self.reads:
            ids, timeouts_ms, groups, keys = self._take_packed(self.reads)
            frame.reads.MergeFrom(PackedReads(ids=ids, timeouts_ms=timeouts_ms, groups=groups, keys=keys))
        if self.commands:
            ids, timeouts_ms, groups, encoded = self._take_packed(self.commands)
            frame.commands.MergeFrom(PackedCommands(ids=ids, timeouts_ms=timeouts_ms, groups=groups, commands=encoded))
        if self.outcomes:
            columns = zip(*remove_first(self.outcomes, self._config.frame_messages_max), strict=True)
            for field, column in zip(outcome_lists(frame.outcomes), columns, strict=True):
                field.extend(column)
        return frame

    def _take_packed(self, calls: list[PackedCall]) -> list[tuple[Any, ...]]:
        """Remove the calls that fit into a frame, and return them as parallel lists."""
        budget = FrameBudget(self._config.frame_messages_max, self._config.frame_bytes_max)
        taken = remove_first(calls, budget.fit(len(call[-1]) for call in calls))
        for call in taken:
            self.pending[call[0]].is_sent = True
        return list(zip(*taken, strict=True))


class Exchange:
    """Sends requests to peers, and passes theirs to the server that `start` names."""

    _server: RequestServer
    _packed_server: PackedServer | None

    def __init__(self, *, links: Links, supervisor: Supervisor, config: ExchangeConfig | None = None) -> None:
        self._links = links
        self._supervisor = supervisor
        self._config = config or ExchangeConfig()
        self._last_id = 0
        self._due: dict[RequestQueue, None] = {}
        """The queues with messages that the next `flush` sends."""
        self.queues = SendQueues[RequestQueue](
            name="frames", supervisor=supervisor, on_session_ended=lambda queue: self.session_ended(queue.session)
        )

    def start(self, server: RequestServer, packed_server: PackedServer | None = None) -> None:
        """Set the servers, before the first session. They are built after the exchange, because they send requests."""
        self._server = server
        self._packed_server = packed_server

    def is_connected(self, peer_id: str) -> bool:
        return self.queues.get_open(peer_id) is not None

    @property
    def pending_requests(self) -> int:
        return sum(len(queue.pending) for queue in self.queues.all())

    def request(
        self,
        peer_id: str,
        request: Request,
        timeout_s: float,
        overtime_s: float = 0.0,
        is_working: Callable[[], bool] | None = None,
    ) -> asyncio.Future[Reply]:
        """Send a request. Sets its id and timeout. The future returns the reply.

        It waits up to `overtime_s` longer while the peer `is_working` on it, or while a frame is arriving. That may be
        its reply, and the reply to a retry would only queue behind it.

        Raises RequestNotSent. The future raises RequestNotSent or RequestLost.
        """
        queue, pending = self._add_pending(peer_id, timeout_s, overtime_s, is_working)
        allowed_s = timeout_s if is_working is None else timeout_s + overtime_s
        request.id = self._last_id  # `_add_pending` has just assigned it
        request.timeout_ms = max(1, int(allowed_s * 1000))
        queue.requests.append(request)
        return pending.reply

    def read(
        self, peer_id: str, group: int, key: bytes, timeout_s: float, overtime_s: float, is_working: Callable[[], bool]
    ) -> asyncio.Future[Reply | PackedRow]:
        """Request a linearizable read of one key. It is packed with others if the peer accepts that. See `request`."""
        queue, pending = self._add_pending(peer_id, timeout_s, overtime_s, is_working)
        read = self._last_id, int((timeout_s + overtime_s) * 1000) or 1, group, key
        if queue.accepts_packed:
            pending.packed_as = PackedReads
            queue.reads.append(read)
        else:
            queue.requests.append(unpacked_read(read))
        return pending.reply

    def propose(
        self,
        peer_id: str,
        group: int,
        encoded: bytes,
        timeout_s: float,
        overtime_s: float,
        is_working: Callable[[], bool],
    ) -> asyncio.Future[Reply | PackedOutcome]:
        """Send one command, packed if possible. It may overtake earlier requests, or be overtaken. See `request`."""
        queue, pending = self._add_pending(peer_id, timeout_s, overtime_s, is_working)
        command = self._last_id, int((timeout_s + overtime_s) * 1000) or 1, group, encoded
        if queue.accepts_packed:
            pending.packed_as = PackedCommands
            queue.commands.append(command)
        else:
            queue.requests.append(unpacked_command(command))
        return pending.reply

    def _add_pending(
        self, peer_id: str, timeout_s: float, overtime_s: float, is_working: Callable[[], bool] | None
    ) -> tuple[RequestQueue, PendingRequest]:
        """Register a request under the next id. The caller must put it into the queue. Raises RequestNotSent."""
        queue = self.queues.get_open(peer_id)
        if queue is None:
            raise RequestNotSent(f"no session with node {peer_id}")
        if len(queue.pending) >= self._config.pending_requests_max:
            raise RequestNotSent(f"{len(queue.pending)} requests to node {peer_id} are already pending")
        loop = asyncio.get_running_loop()
        self._last_id += 1
        pending = PendingRequest(asyncio.Future(loop=loop), loop.time() + timeout_s, overtime_s, is_working)
        queue.pending[self._last_id] = pending
        if pending.check_at < queue.check_at:
            self._check_at(queue, pending.check_at)
        if queue not in self._due:
            self._send_soon(queue)
        return queue, pending

    def _send_soon(self, queue: RequestQueue) -> None:
        """Send the queue's messages after the callbacks that are ready now, which may add further ones."""
        if not queue.is_flushed:  # its task is sending already, and takes these messages next
            queue.notify()
            return
        if not self._due:
            asyncio.get_running_loop().call_soon(self._flush_or_collect)
        self._due[queue] = None

    def _flush_or_collect(self) -> None:
        if any(queue.expects_more for queue in self._due):
            self._supervisor.spawn("frames to peers", self._collect())
        else:
            self.flush()

    async def _collect(self) -> None:
        """Wait for further messages, once for all peers. A server reads concurrent calls over several iterations."""
        try:
            await coalesce(lambda: sum([queue.unsent() for queue in self._due]))
        finally:
            self.flush()

    def flush(self) -> None:
        """Send a frame to each peer with new messages. What a connection can't take now is left to its queue's task."""
        due, self._due = self._due, {}
        for queue in due:
            self._send_now(queue)

    def _send_now(self, queue: RequestQueue) -> None:
        if not queue.unsent() or self.queues.of_session(queue.session) is None:
            return
        if queue.is_flushed and queue.session.is_writable:
            queue.session.send_now(queue.take_frame())
            self.queues.frames_sent += 1
        if queue.unsent():
            queue.notify()

    def session_began(self, session: Session[Frame]) -> None:
        numbers = self._links.session_began(session.peer_id, Carrier.REQUESTS, session.bytes_received)
        self.queues.add(RequestQueue(session=session, numbers=numbers, config=self._config))

    def session_ended(self, session: Session[Frame]) -> None:
        queue = self.queues.of_session(session)
        if queue is None:
            return
        self.queues.remove(queue)
        queue.numbers.is_open = False
        queue.unserved.clear()
        if queue.timer is not None:
            queue.timer.cancel()
        self._fail_all(queue, "the session ended")

    def give_up_requests(self, peer_id: str) -> None:
        """End the pending requests to a peer whose link is down, so that they are retried without their timeouts."""
        queue = self.queues.get_open(peer_id)
        if queue is not None:
            self._fail_all(queue, "the link is down")

    def _fail_all(self, queue: RequestQueue, reason: str) -> None:
        queue.requests.clear()
        queue.reads.clear()
        queue.commands.clear()
        for request_id, pending in list(queue.pending.items()):
            self._fail(queue, request_id, RequestLost(reason) if pending.is_sent else RequestNotSent(reason))

    def frame_received(self, session: Session[Frame], frame: Frame) -> None:
        queue = self.queues.of_session(session)
        if queue is None:
            return
        queue.numbers.received = frame.number
        queue.bytes_at_last_frame = session.bytes_received()
        queue.accepts_packed = frame.accepts_packed
        accept_replies(queue, frame)
        requests = frame.requests[:]
        if frame.HasField("reads"):
            requests += self._serve_reads(queue, frame.reads)
        if frame.HasField("commands"):
            requests += self._serve_commands(queue, frame.commands)
        if requests:
            now = asyncio.get_running_loop().time()
            queue.unserved.extend([(request, now + (request.timeout_ms / 1000 or inf)) for request in requests])
            self._serve(queue, now)
            if len(queue.unserved) > self._config.unsent_replies_max:
                self.queues.disconnect_slow_peer(queue)
        if queue.replies:
            self._send_now(queue)

    def _serve_reads(self, queue: RequestQueue, reads: PackedReads) -> list[Request]:
        """Answer the reads that need not wait, in one small reply. Returns the others as requests of their own."""
        server = self._packed_server if queue.reply_bytes < self._config.serve_below_bytes else None
        room = SMALL_REPLY_BYTES_MAX // 2
        ids: list[int] = []
        found: list[PackedRow] = []
        others: list[Request] = []
        for read in zip(reads.ids[:], reads.timeouts_ms[:], reads.groups[:], reads.keys[:], strict=False):
            request_id, _, group, key = read
            try:
                answer = server.read_now(group, key) if server is not None and room >= 0 else None
            except Exception as error:
                self._supervisor.report_request_error(f"request of {queue.session.peer_id}", error)
                self._respond(queue, request_id, request_failed())
                continue
            if answer is None:
                others.append(unpacked_read(read))
            elif (room := room - len(answer[0])) < 0:  # a large reply may be dropped, which its request must be told
                self._respond(queue, request_id, reply_with(answer))
            else:
                ids.append(request_id)
                found.append(answer)
        if found:
            rows, terms, times_ms, may_return = zip(*found, strict=True)
            packed = PackedRows(ids=ids, rows=rows, terms=terms, log_times_ms=times_ms, versions_may_return=may_return)
            self._respond(queue, 0, Reply(packed_rows=packed))  # the id 0 marks a reply to many reads
        return others

    def _serve_commands(self, queue: RequestQueue, sent: PackedCommands) -> list[Request]:
        """Propose the commands that need not wait. Returns the others as requests of their own."""
        server = self._packed_server if queue.reply_bytes < self._config.serve_below_bytes else None
        others: list[Request] = []
        for command in zip(sent.ids[:], sent.timeouts_ms[:], sent.groups[:], sent.commands[:], strict=False):
            request_id, timeout_ms, group, encoded = command
            answer = partial(self._answer_command, queue, request_id)
            try:
                if server is None or not server.propose_now(group, encoded, timeout_ms / 1000, answer):
                    others.append(unpacked_command(command))
            except Exception as error:
                self._supervisor.report_request_error(f"request of {queue.session.peer_id}", error)
                answer(request_failed())
        return others

    def _answer_command(self, queue: RequestQueue, request_id: int, answer: PackedOutcome | Reply) -> None:
        if not isinstance(answer, tuple):
            self._respond(queue, request_id, answer)
        elif len(queue.outcomes) >= self._config.unsent_replies_max:
            self.queues.disconnect_slow_peer(queue)
        else:
            queue.outcomes.append((request_id, *answer))
            if queue not in self._due:
                self._send_soon(queue)

    def _serve(self, queue: RequestQueue, now: float) -> None:
        """Serve requests in their order while there is room, because a frame of small reads can ask for 256 MiB."""
        while queue.unserved and queue.reply_bytes < self._config.serve_below_bytes:
            request, deadline = queue.unserved.popleft()
            if deadline < now:
                continue
            respond = partial(self._respond, queue, request.id)
            try:
                self._server.serve(request, respond)
            except Exception as error:
                self._supervisor.report_request_error(f"request of {queue.session.peer_id}", error)
                respond(request_failed())
        if queue.unserved:
            queue.on_room = lambda: self._serve(queue, asyncio.get_running_loop().time())

    def _respond(self, queue: RequestQueue, request_id: int, reply: Reply) -> None:
        if len(queue.replies) >= self._config.unsent_replies_max:
            self.queues.disconnect_slow_peer(queue)
            return
        if (size := reply.ByteSize()) > SMALL_REPLY_BYTES_MAX:
            free = self._config.unsent_reply_bytes_max - sum(each.reply_bytes for each in self.queues.all())
            if queue.reply_bytes >= free:  # so one peer gets at most half of what the others leave
                reply, size = Reply(failure=Failure(reason="LOST", message="there was no room for the reply")), 0
        reply.id = request_id
        queue.replies.append(reply)
        queue.reply_sizes.append(size)
        queue.reply_bytes += size
        if queue not in self._due:
            self._send_soon(queue)

    def _check_at(self, queue: RequestQueue, check_at: float) -> None:
        if queue.timer is not None:
            queue.timer.cancel()
        queue.check_at = check_at
        queue.timer = asyncio.get_running_loop().call_at(check_at, self._check_timeouts, queue)

    def _check_timeouts(self, queue: RequestQueue) -> None:
        now = max(asyncio.get_running_loop().time(), queue.check_at)
        queue.timer, queue.check_at = None, inf
        for request_id in [each for each, pending in queue.pending.items() if pending.check_at <= now]:
            self._time_out(queue, request_id, now)
        queue.requests = [request for request in queue.requests if request.id in queue.pending]
        queue.reads = [read for read in queue.reads if read[0] in queue.pending]
        queue.commands = [command for command in queue.commands if command[0] in queue.pending]
        if queue.pending:
            earliest = min(pending.check_at for pending in queue.pending.values())
            self._check_at(queue, max(earliest, now + CHECK_INTERVAL_S_MIN))

    def _time_out(self, queue: RequestQueue, request_id: int, now: float) -> None:
        pending, received = queue.pending[request_id], queue.session.bytes_received()
        is_arriving = received > max(queue.bytes_at_last_frame, pending.bytes_at_check)
        is_working = pending.is_working is not None and pending.is_working()
        if pending.overtime_s > 0 and (is_arriving or is_working):
            late_s = now - pending.check_at  # it counts as overtime, so that late checks do not move the deadline
            wait_s = min(late_s + (ARRIVAL_CHECK_S if is_arriving else WORKING_CHECK_S), pending.overtime_s)
            pending.overtime_s -= wait_s
            pending.bytes_at_check = received
            pending.check_at += wait_s
        elif pending.is_sent:
            self._fail(queue, request_id, RequestLost("no reply in time"))
        else:
            self._fail(queue, request_id, RequestNotSent("the connection did not accept the request in time"))

    @staticmethod
    def _fail(queue: RequestQueue, request_id: int, error: Exception) -> None:
        pending = queue.pending.pop(request_id)
        if not pending.reply.done():
            pending.reply.set_exception(error)


def unpacked_read(read: PackedCall) -> Request:
    request_id, timeout_ms, group, key = read
    return Request(id=request_id, timeout_ms=timeout_ms, read=ReadRequest(group=group, keys=[key]))


def unpacked_command(command: PackedCall) -> Request:
    request_id, timeout_ms, group, encoded = command
    propose = ProposeRequest(groups=[group], commands=[encoded])
    return Request(id=request_id, timeout_ms=timeout_ms, propose=propose, stages_from_us=0)


def reply_with(answer: PackedRow) -> Reply:
    row, term, log_time_ms, may_return = answer
    return Reply(read=ReadReply(rows=[row], term=term, log_time_ms=log_time_ms, versions_may_return=may_return))


def accept_replies(queue: RequestQueue, frame: Frame) -> None:
    """Complete the requests that a frame answers."""
    for reply in frame.replies[:]:  # a slice is faster than the iterator of protobuf
        if not reply.id:  # packed rows, which carry their own ids
            accept_packed(queue, PackedReads, row_lists(reply.packed_rows))
        elif (pending := queue.pending.get(reply.id)) is not None and pending.is_sent:
            del queue.pending[reply.id]
            if not pending.reply.done():
                pending.reply.set_result(reply)
    if frame.HasField("outcomes"):
        accept_packed(queue, PackedCommands, outcome_lists(frame.outcomes))


def row_lists(rows: PackedRows) -> list[Any]:
    """The ids, and a list for each part of a PackedRow."""
    return [rows.ids, rows.rows, rows.terms, rows.log_times_ms, rows.versions_may_return]


def outcome_lists(sent: PackedOutcomes) -> list[Any]:
    """The ids, and a list for each part of a PackedOutcome."""
    stages = sent.append_s, sent.sync_s, sent.apply_s
    return [sent.ids, sent.outcomes, sent.terms, sent.log_times_ms, sent.changed_bytes, *stages]


def accept_packed(queue: RequestQueue, packed_as: type[PackedReads | PackedCommands], lists: list[Any]) -> None:
    """Complete the packed calls of one kind that a peer has answered."""
    ids, *parts = [each[:] for each in lists]
    for request_id, answer in zip(ids, zip(*parts, strict=False), strict=False):
        pending = queue.pending.get(request_id)
        if pending is not None and pending.packed_as is packed_as and pending.is_sent:
            del queue.pending[request_id]
            if not pending.reply.done():
                pending.reply.set_result(answer)


def request_failed() -> Reply:
    """The reply to a request that has caused an unexpected error."""
    return Reply(failure=Failure(reason=Reason.UNKNOWN, message="the node failed to process the request"))


def remove_first(messages: list[Message], count: int) -> list[Message]:
    """Remove the first `count` messages from the list, and return them."""
    first = messages[:count]
    del messages[:count]
    return first
