"""Sends requests to other nodes, and returns their replies. Many of both share one message on the network, a *frame*.

A node has one *session*, a stream of frames in both directions, with each peer. One request takes these steps:

1. `request` gives it an id, registers a `PendingRequest`, and puts it into the `RequestQueue` of the session.
2. `flush` runs after the callbacks that are ready, and sends one frame for each queue with new messages. What a
   connection can't take at once is sent by the queue's own task (send_queues.py).
3. At the peer, `frame_received` passes the request to the server. The reply gets the same id, and returns in a frame.
4. `frame_received` finds the `PendingRequest` by that id, and completes its future.

Nothing is retried here. A request without a reply fails with an error that says whether the peer may have received it.

The two most frequent requests, a read of one key and a single command, have a cheaper format, because building a
protobuf message for each costs much of the work itself. They are *packed*: a frame has one list with the ids of all
its reads, one with their keys, and so on. In memory, a packed call or answer is a plain tuple. So the usual Get and Set
take the same four steps through other functions:

    step                  Get                       Set
    1. queue the call     `read`                    `propose`
    2. send it            `flush`, `take_frame`     `flush`, `take_frame`
    3. serve it           `_serve_packed_reads`     `_serve_packed_commands`, after the commit `_answer_packed_command`
    4. complete it        `accept_packed`           `accept_packed`

A packed call that the peer can't serve at once is *unpacked* there, and served as an ordinary request. Peers of older
releases get only ordinary requests. See docs/internals/network.md.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Container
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

SMALL_REPLY_BYTES_MAX = 64 * 1024
"""A reply up to this size is always queued. A larger one is dropped if the unsent replies take too much memory."""
PACKED_ROWS_ID = 0
"""The id of a reply that answers many packed reads, and has their ids inside. The ids of requests begin at 1."""
ARRIVAL_CHECK_S = 0.5
"""A request that is past its timeout because a frame is arriving fails after this long without more bytes."""
WORKING_CHECK_S = 0.25
"""How often a slow attempt checks that its node still works. A higher value delays the retry at a new leader."""
CHECK_INTERVAL_S_MIN = 0.005
"""Each check for timeouts visits all pending requests of a peer. So a request may wait this much longer."""

Message = TypeVar("Message")
Respond = Callable[[Reply], None]

# These are plain tuples, because creating a NamedTuple would cost a Python call for each Get and Set.
PackedCall: TypeAlias = tuple[int, int, int, bytes]
"""(request_id, timeout_ms, group, payload). The payload is the key of a read, or an encoded command."""
PackedRow: TypeAlias = tuple[bytes, int, int, bool]
"""The answer to a packed read: (row, term, log_time_ms, versions_may_return), as in a ReadReply.

The row is empty if the key has none."""
PackedOutcome: TypeAlias = tuple[bytes, int, int, int, float, float, float]
"""The answer to a packed command: (encoded outcome, term, log_time_ms, changed_bytes, append_s, sync_s, apply_s)."""
PackedAnswer: TypeAlias = Callable[[PackedOutcome | Reply], None]
"""Answers a packed command with its outcome, or with an ordinary reply such as a failure."""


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
    """A request that has no reply yet.

    It times out at `check_at`. If there is a sign that the reply will still come, `check_at` is moved instead, until
    `overtime_s` is used up (`Exchange.request`).
    """

    reply: asyncio.Future[Any]
    check_at: float
    overtime_s: float
    is_working: Callable[[], bool] | None
    packed_as: type[PackedReads | PackedCommands] | None = None  # None for an ordinary request
    is_sent: bool = False
    bytes_at_check: int = 0  # what the session had received at the last check, to see whether more is arriving


class RequestQueue(SendQueue[Frame]):
    """The state of one session: this node's requests to the peer, and its replies to the peer's requests."""

    def __init__(self, *, session: Session[Frame], numbers: FrameNumbers, config: ExchangeConfig) -> None:
        super().__init__(session)
        self.numbers = numbers
        self._config = config

        # This node's requests. Each is in `pending` until it ends, and in one of the three lists until it is sent.
        self.pending: dict[int, PendingRequest] = {}
        self.requests: list[Request] = []
        self.reads: list[PackedCall] = []
        self.commands: list[PackedCall] = []
        self.accepts_packed = False
        """Whether the peer's last frame has said that it understands packed calls."""

        # Their timeouts. One timer serves all requests, because almost none times out.
        self.timer: asyncio.TimerHandle | None = None
        self.check_at = inf
        self.bytes_at_last_frame = session.bytes_received()
        """What the session had received at the end of its last frame. If it has more, a frame is arriving."""

        # The peer's requests, and the unsent answers to them
        self.unserved: deque[tuple[Request, float]] = deque()
        """The requests that the server has not been given yet, each with its deadline."""
        self.replies: list[Reply] = []
        self.reply_sizes: list[int] = []
        self.reply_bytes = 0
        self.outcomes: list[tuple[int, *PackedOutcome]] = []
        """The outcomes of packed commands, each preceded by the id of its request."""
        self.on_room: Callable[[], object] | None = None
        """To call after the next frame was taken, which makes room for further replies."""

    @property
    def expects_more(self) -> bool:
        """Whether more messages are likely to follow those that wait, so that it pays to wait for them."""
        has_concurrent_calls = len(self.pending) > 1 or len(self.replies) + len(self.outcomes) > 1
        return has_concurrent_calls and self.unsent() > 0

    def unsent(self) -> int:
        return len(self.requests) + len(self.reads) + len(self.commands) + len(self.replies) + len(self.outcomes)

    def take_frame(self) -> Frame:
        """Remove the next frame's messages. Replies go before requests, because they have waited longer."""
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
            count = budget.fit(request.ByteSize() for request in self.requests)
            requests = remove_first(self.requests, count)
            for request in requests:
                self.pending[request.id].is_sent = True
            frame.requests.extend(requests)

        # Each packed list has a budget of its own, or a steady load of large writes would leave no room for it.
        if self.reads:
            ids, timeouts_ms, groups, keys = self._take_packed(self.reads)
            frame.reads.MergeFrom(PackedReads(ids=ids, timeouts_ms=timeouts_ms, groups=groups, keys=keys))
        if self.commands:
            ids, timeouts_ms, groups, encoded = self._take_packed(self.commands)
            frame.commands.MergeFrom(PackedCommands(ids=ids, timeouts_ms=timeouts_ms, groups=groups, commands=encoded))
        if self.outcomes:
            outcomes = remove_first(self.outcomes, self._config.frame_messages_max)
            columns = zip(*outcomes, strict=True)
            for field, column in zip(outcome_columns(frame.outcomes), columns, strict=True):
                field.extend(column)
        return frame

    def _take_packed(self, calls: list[PackedCall]) -> list[tuple[Any, ...]]:
        """Remove the calls that fit into a frame, and return them as columns: ids, timeouts, groups and payloads."""
        budget = FrameBudget(self._config.frame_messages_max, self._config.frame_bytes_max)
        count = budget.fit(len(payload) for _, _, _, payload in calls)
        taken = remove_first(calls, count)
        for request_id, _, _, _ in taken:
            self.pending[request_id].is_sent = True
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

    # Sending a request

    def request(
        self,
        peer_id: str,
        request: Request,
        timeout_s: float,
        overtime_s: float = 0.0,
        is_working: Callable[[], bool] | None = None,
    ) -> asyncio.Future[Reply]:
        """Send a request. Sets its id and timeout. The future returns the reply.

        The request fails after `timeout_s`. It may take up to `overtime_s` longer in two cases: while `is_working`
        says that the peer still works on it, and while a frame from the peer is arriving. That frame may contain the
        reply, and the reply to a retry would only queue behind it.

        Raises RequestNotSent. The future raises RequestNotSent or RequestLost.
        """
        queue, pending = self._add_pending(peer_id, timeout_s, overtime_s, is_working)
        allowed_s = timeout_s if is_working is None else timeout_s + overtime_s
        request.id = self._last_id  # `_add_pending` has just assigned it
        request.timeout_ms = max(1, int(allowed_s * 1000))
        queue.requests.append(request)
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
            self._set_timer(queue, pending.check_at)
        if queue not in self._due:
            self._send_soon(queue)
        return queue, pending

    # Sending a frame. `_send_soon` marks a queue as due. `_flush_or_collect` decides when to send: at once, or after
    # `_collect` has waited for more. `flush` then calls `_send_now` for each due queue. Only if a connection can't take
    # everything does `notify` wake the queue's own task. `is_flushed` means that this task is idle, not that the queue
    # is empty.

    def _send_soon(self, queue: RequestQueue) -> None:
        """Send the queue's messages after the callbacks that are ready now, which may add further ones."""
        if not queue.is_flushed:  # rare: its task is sending already, and takes these messages next
            queue.notify()
            return
        if not self._due:
            asyncio.get_running_loop().call_soon(self._flush_or_collect)
        self._due[queue] = None

    def _flush_or_collect(self) -> None:
        """Send a lone message at once. With concurrent calls, wait briefly, so that more of them share a frame."""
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
            return  # the messages have left already, or the session has ended
        if queue.is_flushed and queue.session.is_writable:
            queue.session.send_now(queue.take_frame())
            self.queues.frames_sent += 1
        if queue.unsent():
            queue.notify()  # its task sends the rest

    # Receiving a frame, and replying to its requests

    def frame_received(self, session: Session[Frame], frame: Frame) -> None:
        """Complete this node's requests that the frame answers, and serve the peer's requests in it."""
        queue = self.queues.of_session(session)
        if queue is None:
            return
        queue.numbers.received = frame.number
        queue.bytes_at_last_frame = session.bytes_received()
        queue.accepts_packed = frame.accepts_packed
        accept_replies(queue, frame)

        requests = frame.requests[:]
        # Packed calls are served at once. Those that can't be come back as ordinary requests.
        if frame.HasField("reads"):
            requests += self._serve_packed_reads(queue, frame.reads)
        if frame.HasField("commands"):
            requests += self._serve_packed_commands(queue, frame.commands)
        if requests:
            now = asyncio.get_running_loop().time()
            for request in requests:
                deadline = now + request.timeout_ms / 1000 if request.timeout_ms else inf
                queue.unserved.append((request, deadline))
            self._serve_requests(queue, now)
            if len(queue.unserved) > self._config.unsent_replies_max:
                self.queues.disconnect_slow_peer(queue)
        if queue.replies:
            self._send_now(queue)

    def _serve_requests(self, queue: RequestQueue, now: float) -> None:
        """Pass the peer's requests to the server, in their order.

        A frame of small reads can ask for 256 MiB. So while too many bytes of replies are unsent, the remaining
        requests wait until a frame has taken some of them.
        """
        while queue.unserved and queue.reply_bytes < self._config.serve_below_bytes:
            request, deadline = queue.unserved.popleft()
            if deadline < now:
                continue  # the peer has given up
            respond = partial(self._respond, queue, request.id)
            try:
                self._server.serve(request, respond)
            except Exception as error:
                self._supervisor.report_request_error(f"request of {queue.session.peer_id}", error)
                respond(request_failed())
        if queue.unserved:
            queue.on_room = lambda: self._serve_requests(queue, asyncio.get_running_loop().time())

    def _respond(self, queue: RequestQueue, request_id: int, reply: Reply) -> None:
        """Queue the reply to a request. A large reply for which there is no memory is replaced by a failure."""
        if len(queue.replies) >= self._config.unsent_replies_max:
            self.queues.disconnect_slow_peer(queue)
            return
        size = reply.ByteSize()
        if size > SMALL_REPLY_BYTES_MAX and not self._has_room_for_large_reply(queue):
            reply, size = Reply(failure=Failure(reason="LOST", message="there was no room for the reply")), 0
        reply.id = request_id
        queue.replies.append(reply)
        queue.reply_sizes.append(size)
        queue.reply_bytes += size
        if queue not in self._due:
            self._send_soon(queue)

    def _has_room_for_large_reply(self, queue: RequestQueue) -> bool:
        """Whether a peer's unsent replies take less than is still free. So it gets half of what the others leave."""
        free_bytes = self._config.unsent_reply_bytes_max - sum(each.reply_bytes for each in self.queues.all())
        return queue.reply_bytes < free_bytes

    # Packed reads and commands

    def read(
        self, peer_id: str, group: int, key: bytes, timeout_s: float, overtime_s: float, is_working: Callable[[], bool]
    ) -> asyncio.Future[Reply | PackedRow]:
        """Request a linearizable read of one key. It is packed with others if the peer accepts that. See `request`."""
        queue, pending = self._add_pending(peer_id, timeout_s, overtime_s, is_working)
        timeout_ms = int((timeout_s + overtime_s) * 1000) or 1
        read = self._last_id, timeout_ms, group, key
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
        timeout_ms = int((timeout_s + overtime_s) * 1000) or 1
        command = self._last_id, timeout_ms, group, encoded
        if queue.accepts_packed:
            pending.packed_as = PackedCommands
            queue.commands.append(command)
        else:
            queue.requests.append(unpacked_command(command))
        return pending.reply

    def _serve_packed_reads(self, queue: RequestQueue, reads: PackedReads) -> list[Request]:
        """Answer the reads that need not wait, together in one reply. Returns the others as ordinary requests.

        Rows can be large, so they travel in a `Reply` (with PACKED_ROWS_ID), which counts toward the limits on unsent
        bytes. The outcomes of commands have a list of their own in the frame, which is limited only by their number.

        That reply must stay small, because a large one may be dropped, and the failure in its place could name only
        one request. `room_bytes` is what it can still take.
        """
        has_room_for_replies = queue.reply_bytes < self._config.serve_below_bytes
        # Backpressure: without a server, all reads are unpacked, and wait in `_serve_requests` until there is room.
        server = self._packed_server if has_room_for_replies else None
        room_bytes = SMALL_REPLY_BYTES_MAX // 2
        ids: list[int] = []
        answers: list[PackedRow] = []
        unpacked: list[Request] = []
        for read in zip(reads.ids[:], reads.timeouts_ms[:], reads.groups[:], reads.keys[:], strict=False):
            request_id, _, group, key = read
            try:  # once the shared reply is full, the remaining keys are not read here
                answer = server.read_now(group, key) if server is not None and room_bytes >= 0 else None
            except Exception as error:
                self._supervisor.report_request_error(f"request of {queue.session.peer_id}", error)
                self._respond(queue, request_id, request_failed())
                continue
            if answer is None:  # not read, or declined by the server
                unpacked.append(unpacked_read(read))
                continue
            row, _, _, _ = answer
            room_bytes -= len(row)
            if room_bytes >= 0:  # the usual case
                ids.append(request_id)
                answers.append(answer)
            else:  # this row overfills the shared reply. It has been read already, so it gets a reply of its own
                self._respond(queue, request_id, unpacked_row(answer))
        if answers:
            rows, terms, times_ms, may_return = zip(*answers, strict=True)
            packed = PackedRows(ids=ids, rows=rows, terms=terms, log_times_ms=times_ms, versions_may_return=may_return)
            self._respond(queue, PACKED_ROWS_ID, Reply(packed_rows=packed))
        return unpacked

    def _serve_packed_commands(self, queue: RequestQueue, sent: PackedCommands) -> list[Request]:
        """Propose the commands that need not wait. Returns the others as ordinary requests."""
        has_room_for_replies = queue.reply_bytes < self._config.serve_below_bytes
        server = self._packed_server if has_room_for_replies else None  # backpressure, as for reads
        unpacked: list[Request] = []
        for command in zip(sent.ids[:], sent.timeouts_ms[:], sent.groups[:], sent.commands[:], strict=False):
            request_id, timeout_ms, group, encoded = command
            answer = partial(self._answer_packed_command, queue, request_id)
            try:
                is_proposed = server is not None and server.propose_now(group, encoded, timeout_ms / 1000, answer)
                if not is_proposed:
                    unpacked.append(unpacked_command(command))
            except Exception as error:
                self._supervisor.report_request_error(f"request of {queue.session.peer_id}", error)
                answer(request_failed())
        return unpacked

    def _answer_packed_command(self, queue: RequestQueue, request_id: int, answer: PackedOutcome | Reply) -> None:
        if not isinstance(answer, tuple):  # an ordinary reply
            self._respond(queue, request_id, answer)
            return
        if len(queue.outcomes) >= self._config.unsent_replies_max:
            self.queues.disconnect_slow_peer(queue)
            return
        queue.outcomes.append((request_id, *answer))
        if queue not in self._due:
            self._send_soon(queue)

    # Sessions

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

    # Requests that get no reply

    def _set_timer(self, queue: RequestQueue, check_at: float) -> None:
        if queue.timer is not None:
            queue.timer.cancel()
        queue.check_at = check_at
        queue.timer = asyncio.get_running_loop().call_at(check_at, self._check_timeouts, queue)

    def _check_timeouts(self, queue: RequestQueue) -> None:
        """Extend or fail the requests that are due, so that failed ones are never sent, and set the timer again."""
        now = max(asyncio.get_running_loop().time(), queue.check_at)
        queue.timer, queue.check_at = None, inf
        for request_id in [each for each, pending in queue.pending.items() if pending.check_at <= now]:
            self._extend_or_fail(queue, request_id, now)
        queue.requests = [request for request in queue.requests if request.id in queue.pending]
        queue.reads = still_pending(queue.reads, queue.pending)
        queue.commands = still_pending(queue.commands, queue.pending)
        if queue.pending:
            earliest = min(pending.check_at for pending in queue.pending.values())
            self._set_timer(queue, max(earliest, now + CHECK_INTERVAL_S_MIN))

    def _extend_or_fail(self, queue: RequestQueue, request_id: int, now: float) -> None:
        """Give a request that is due some of its overtime, if its reply may still come. Otherwise fail it."""
        pending, received = queue.pending[request_id], queue.session.bytes_received()
        # Bytes beyond the last whole frame show that another has begun. Bytes since the last extension of this request
        # show that it has not stalled. Both must hold.
        is_arriving = received > max(queue.bytes_at_last_frame, pending.bytes_at_check)
        is_working = pending.is_working is not None and pending.is_working()
        if pending.overtime_s > 0 and (is_arriving or is_working):
            # Check again `interval_s` from now, or when the overtime ends. The step counts from when this check was
            # due, so `check_at + overtime_s`, the final deadline, stays the same however late the timer fires.
            overdue_s = now - pending.check_at
            interval_s = ARRIVAL_CHECK_S if is_arriving else WORKING_CHECK_S
            step_s = min(overdue_s + interval_s, pending.overtime_s)
            pending.overtime_s -= step_s
            pending.bytes_at_check = received
            pending.check_at += step_s
        elif pending.is_sent:
            self._fail(queue, request_id, RequestLost("no reply in time"))
        else:
            self._fail(queue, request_id, RequestNotSent("the connection did not accept the request in time"))

    def _fail_all(self, queue: RequestQueue, reason: str) -> None:
        queue.requests.clear()
        queue.reads.clear()
        queue.commands.clear()
        for request_id, pending in list(queue.pending.items()):
            self._fail(queue, request_id, RequestLost(reason) if pending.is_sent else RequestNotSent(reason))

    @staticmethod
    def _fail(queue: RequestQueue, request_id: int, error: Exception) -> None:
        pending = queue.pending.pop(request_id)
        if not pending.reply.done():
            pending.reply.set_exception(error)


def accept_replies(queue: RequestQueue, frame: Frame) -> None:
    """Complete the requests that a frame answers. A reply is ignored if its request has ended or was never sent."""
    for reply in frame.replies[:]:  # a slice is faster than the iterator of protobuf
        if reply.id == PACKED_ROWS_ID:
            accept_packed(queue, PackedReads, row_columns(reply.packed_rows))
            continue
        pending = queue.pending.get(reply.id)
        if pending is not None and pending.is_sent:
            del queue.pending[reply.id]
            if not pending.reply.done():
                pending.reply.set_result(reply)
    if frame.HasField("outcomes"):
        accept_packed(queue, PackedCommands, outcome_columns(frame.outcomes))


def request_failed() -> Reply:
    """The reply to a request that has caused an unexpected error."""
    return Reply(failure=Failure(reason=Reason.UNKNOWN, message="the node failed to process the request"))


def remove_first(messages: list[Message], count: int) -> list[Message]:
    """Remove the first `count` messages from the list, and return them."""
    first = messages[:count]
    del messages[:count]
    return first


# The packed format


def accept_packed(queue: RequestQueue, packed_as: type[PackedReads | PackedCommands], columns: list[Any]) -> None:
    """Complete the packed calls of one kind that a peer has answered, each with its PackedRow or PackedOutcome."""
    ids, *answer_columns = [column[:] for column in columns]
    answers = zip(*answer_columns, strict=False)
    for request_id, answer in zip(ids, answers, strict=False):
        pending = queue.pending.get(request_id)
        if pending is not None and pending.packed_as is packed_as and pending.is_sent:
            del queue.pending[request_id]
            if not pending.reply.done():
                pending.reply.set_result(answer)


def row_columns(rows: PackedRows) -> list[Any]:
    """The lists in the message: the ids, and then one for each field of a PackedRow."""
    return [rows.ids, rows.rows, rows.terms, rows.log_times_ms, rows.versions_may_return]


def outcome_columns(sent: PackedOutcomes) -> list[Any]:
    """The lists in the message: the ids, and then one for each field of a PackedOutcome."""
    stages = sent.append_s, sent.sync_s, sent.apply_s
    return [sent.ids, sent.outcomes, sent.terms, sent.log_times_ms, sent.changed_bytes, *stages]


def still_pending(calls: list[PackedCall], pending: Container[int]) -> list[PackedCall]:
    return [
        (request_id, timeout_ms, group, payload)
        for request_id, timeout_ms, group, payload in calls
        if request_id in pending
    ]


def unpacked_read(read: PackedCall) -> Request:
    request_id, timeout_ms, group, key = read
    return Request(id=request_id, timeout_ms=timeout_ms, read=ReadRequest(group=group, keys=[key]))


def unpacked_command(command: PackedCall) -> Request:
    request_id, timeout_ms, group, encoded = command
    propose = ProposeRequest(groups=[group], commands=[encoded])
    return Request(id=request_id, timeout_ms=timeout_ms, propose=propose, stages_from_us=0)


def unpacked_row(answer: PackedRow) -> Reply:
    row, term, log_time_ms, may_return = answer
    return Reply(read=ReadReply(rows=[row], term=term, log_time_ms=log_time_ms, versions_may_return=may_return))
