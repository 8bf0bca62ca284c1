"""Sends requests to other nodes and returns their replies, and passes the requests of other nodes to a server.

A node has one *session* with each peer: a stream of *frames* in both directions. A frame is one message on the network,
and carries many requests and replies. Each session has a `RequestQueue` (request_queue.py), which holds what is unsent,
builds the frames, and keeps each request's future until its reply arrives or it times out.

The sections of `Exchange` follow one request from node A to node B:

1. On A, `request` gives it an id, puts it into the queue for B, and returns a future.
2. Soon afterwards, `flush` sends all that the queue has collected as one frame.
3. On B, `frame_received` passes the request to the server. Its reply is queued with the same id, and sent as in step 2.
4. On A, `frame_received` passes that frame to the queue, which completes the future.

Nothing is retried here. A request without a reply fails with RequestNotSent, or with RequestLost if B may have got it.

A forwarded Get or Set takes the same steps in a cheaper format, as a *packed* call (packed_calls.py). It begins at
`read` or `propose`, in the last two sections. See docs/internals/network.md.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from math import inf
from typing import Protocol

from ringhold.api.errors import Reason
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import (
    Failure,
    Frame,
    PackedCommands,
    PackedReads,
    PackedRows,
    Reply,
    Request,
)

from ...base.runtime.batching import coalesce
from ...base.runtime.supervisor import Supervisor
from .links import Carrier, Links
from .packed_calls import (
    PACKED_ROWS_ID,
    PackedOutcome,
    PackedRow,
    PackedServer,
    unpacked_command,
    unpacked_read,
    unpacked_row,
)
from .request_queue import ExchangeConfig, PendingRequest, RequestLost, RequestNotSent, RequestQueue
from .send_queues import SendQueues
from .transport import Session

__all__ = ["Exchange", "ExchangeConfig", "RequestLost", "RequestNotSent", "RequestServer", "Respond", "request_failed"]

SMALL_REPLY_BYTES_MAX = 64 * 1024
"""A reply up to this size is always queued. A larger one is dropped if the unsent replies take too much memory."""

Respond = Callable[[Reply], None]


class RequestServer(Protocol):
    def serve(self, request: Request, respond: Respond) -> None:
        """Call `respond` exactly once, now or later. The exchange sets the id of the reply."""


class Exchange:
    """Sends requests to peers, and passes theirs to the server that `start` names."""

    _server: RequestServer
    _packed_server: PackedServer | None

    def __init__(self, *, links: Links, supervisor: Supervisor, config: ExchangeConfig | None = None) -> None:
        self._links = links
        self._supervisor = supervisor
        self._config = config or ExchangeConfig()
        self._last_id = 0
        self._to_flush: dict[RequestQueue, None] = {}
        """The queues that have got messages since the last `flush`, as an ordered set."""
        self._answering: RequestQueue | None = None
        """The queue whose frame is being served. Its replies leave at the end of that, and need no flush."""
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

    # Step 1: queueing a request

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
        request.id = pending.id
        request.timeout_ms = max(1, int(allowed_s * 1000))
        queue.requests.append(request)
        return pending.reply

    def _add_pending(
        self, peer_id: str, timeout_s: float, overtime_s: float, is_working: Callable[[], bool] | None
    ) -> tuple[RequestQueue, PendingRequest]:
        """Register a request under the next id, and schedule a frame. Raises RequestNotSent.

        The caller must add the request itself to the returned queue before it yields to the event loop.
        """
        queue = self.queues.get_open(peer_id)
        if queue is None:
            raise RequestNotSent(f"no session with node {peer_id}")
        if len(queue.pending) >= self._config.pending_requests_max:
            raise RequestNotSent(f"{len(queue.pending)} requests to node {peer_id} are already pending")
        loop = asyncio.get_running_loop()
        self._last_id += 1
        times_out_at = loop.time() + timeout_s
        pending = PendingRequest(self._last_id, asyncio.Future(loop=loop), times_out_at, overtime_s, is_working)
        queue.pending[pending.id] = pending
        if times_out_at < queue.check_at:  # the queue has one timer, for its earliest timeout
            queue.set_timer(times_out_at)
        if queue not in self._to_flush:
            self._send_soon(queue)
        return queue, pending

    # Step 2: sending frames
    #
    # A frame is usually written to the connection from a callback. Each queue also has a *sender task*, which is needed
    # only when that leaves messages behind. `queue.notify()` wakes this task, and it then sends until nothing is left.

    def _send_soon(self, queue: RequestQueue) -> None:
        """Send the queue's messages after the callbacks that are ready now, which may add further ones."""
        is_sender_task_idle = queue.is_flushed
        if not is_sender_task_idle:
            queue.notify()  # it takes the new messages next
            return
        if not self._to_flush:  # otherwise a flush is scheduled already
            asyncio.get_running_loop().call_soon(self._flush_when_worthwhile)
        self._to_flush[queue] = None

    def _flush_when_worthwhile(self) -> None:
        """Send a lone message at once. With concurrent calls, wait briefly, so that more of them share a frame."""
        if any(queue.expects_more for queue in self._to_flush):
            self._supervisor.spawn("frames to peers", self._wait_and_flush())
        else:
            self.flush()

    async def _wait_and_flush(self) -> None:
        """Wait briefly while the queues grow. Concurrent calls of clients arrive over several turns of the loop."""
        try:
            await coalesce(lambda: sum([queue.unsent() for queue in self._to_flush]))
        finally:
            self.flush()

    def flush(self) -> None:
        """Send a frame to each peer with new messages."""
        queues, self._to_flush = self._to_flush, {}
        for queue in queues:
            self._send_now(queue)

    def _send_now(self, queue: RequestQueue) -> None:
        """Send one frame if the connection can take it without waiting. The sender task sends whatever is left."""
        if not queue.unsent() or self.queues.of_session(queue.session) is None:
            return  # the messages have left already, or the session has ended
        is_sender_task_idle = queue.is_flushed
        if is_sender_task_idle and queue.session.is_writable:
            queue.session.send_now(queue.take_frame())
            self.queues.frames_sent += 1
        if queue.unsent():
            queue.notify()

    # Steps 3 and 4: receiving frames

    def frame_received(self, session: Session[Frame], frame: Frame) -> None:
        """Complete this node's requests that the frame answers, and serve the peer's requests in it."""
        queue = self.queues.of_session(session)
        if queue is None:
            return  # the session has ended
        queue.numbers.received = frame.number  # for the check of the link's health (links.py)
        queue.bytes_at_last_frame = session.bytes_received()

        queue.accept_replies(frame)

        # Packed calls are served first. Those that would have to wait come back as ordinary requests.
        self._answering = queue
        requests = frame.requests[:]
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
        self._answering = None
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
        if queue.unserved:  # the queue calls `on_room` after its next frame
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
        if queue is not self._answering and queue not in self._to_flush:
            self._send_soon(queue)

    def _has_room_for_large_reply(self, queue: RequestQueue) -> bool:
        """Whether a peer's unsent replies take less memory than is still free for the replies to all peers.

        So one slow peer can use at most half of the memory that the others leave.
        """
        free_bytes = self._config.unsent_reply_bytes_max - sum(each.reply_bytes for each in self.queues.all())
        return queue.reply_bytes < free_bytes

    # The beginning and the end of a session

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
        queue.fail_all("the session ended")

    def give_up_requests(self, peer_id: str) -> None:
        """End the pending requests to a peer whose link is down, so that they are retried without their timeouts."""
        queue = self.queues.get_open(peer_id)
        if queue is not None:
            queue.fail_all("the link is down")

    # Packed calls: step 1 for a Get and a Set.

    def read(
        self, peer_id: str, group: int, key: bytes, timeout_s: float, overtime_s: float, is_working: Callable[[], bool]
    ) -> asyncio.Future[Reply | PackedRow]:
        """Request a linearizable read of one key. Timeouts and errors are those of `request`.

        The future returns a PackedRow, or a Reply if the peer has fallen back to the ordinary format.
        """
        queue, pending = self._add_pending(peer_id, timeout_s, overtime_s, is_working)
        timeout_ms = int((timeout_s + overtime_s) * 1000) or 1
        pending.format = "packed read"
        queue.reads.append((pending.id, timeout_ms, group, key))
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
        """Send one encoded command, like `read`. It may overtake earlier requests, or be overtaken."""
        queue, pending = self._add_pending(peer_id, timeout_s, overtime_s, is_working)
        timeout_ms = int((timeout_s + overtime_s) * 1000) or 1
        pending.format = "packed command"
        queue.commands.append((pending.id, timeout_ms, group, encoded))
        return pending.reply

    # Packed calls: step 3. They are served only if that needs no waiting, neither for the data nor for unsent replies.

    def _serve_packed_reads(self, queue: RequestQueue, sent: PackedReads) -> list[Request]:
        """Answer reads together in one reply. Returns those that must wait, as ordinary requests.

        The shared reply must stay small. `_respond` may replace a large one by a failure, which names only one request.
        """
        reads = zip(sent.ids[:], sent.timeouts_ms[:], sent.groups[:], sent.keys[:], strict=False)
        has_room_for_replies = queue.reply_bytes < self._config.serve_below_bytes
        if self._packed_server is None or not has_room_for_replies:
            return [unpacked_read(read) for read in reads]

        shared_bytes_left = SMALL_REPLY_BYTES_MAX // 2
        ids: list[int] = []
        answers: list[PackedRow] = []
        must_wait: list[Request] = []
        for read in reads:
            request_id, _, group, key = read
            try:
                answer = self._packed_server.read_now(group, key)
            except Exception as error:
                self._supervisor.report_request_error(f"request of {queue.session.peer_id}", error)
                self._respond(queue, request_id, request_failed())
                continue
            if answer is None:  # the server has declined
                must_wait.append(unpacked_read(read))
                continue
            row, _, _, _ = answer
            shared_bytes_left -= len(row)
            if shared_bytes_left < 0:  # this row gets a reply of its own, and the remaining keys are not read here
                self._respond(queue, request_id, unpacked_row(answer))
                must_wait += [unpacked_read(remaining) for remaining in reads]
                break
            ids.append(request_id)
            answers.append(answer)

        if answers:
            rows, terms, times_ms, may_return = zip(*answers, strict=True)
            packed = PackedRows(ids=ids, rows=rows, terms=terms, log_times_ms=times_ms, versions_may_return=may_return)
            self._respond(queue, PACKED_ROWS_ID, Reply(packed_rows=packed))
        return must_wait

    def _serve_packed_commands(self, queue: RequestQueue, sent: PackedCommands) -> list[Request]:
        """Propose commands, to be answered after their commit. Returns those that must wait, as ordinary requests."""
        commands = zip(sent.ids[:], sent.timeouts_ms[:], sent.groups[:], sent.commands[:], strict=False)
        has_room_for_replies = queue.reply_bytes < self._config.serve_below_bytes
        if self._packed_server is None or not has_room_for_replies:
            return [unpacked_command(command) for command in commands]

        must_wait: list[Request] = []
        for command in commands:
            request_id, timeout_ms, group, encoded = command
            answer = partial(self._answer_packed_command, queue, request_id)
            try:
                if not self._packed_server.propose_now(group, encoded, timeout_ms / 1000, answer):
                    must_wait.append(unpacked_command(command))
            except Exception as error:
                self._supervisor.report_request_error(f"request of {queue.session.peer_id}", error)
                answer(request_failed())
        return must_wait

    def _answer_packed_command(self, queue: RequestQueue, request_id: int, answer: PackedOutcome | Reply) -> None:
        """Queue the outcome of a packed command. Outcomes have a list of their own in the frame."""
        if not isinstance(answer, tuple):  # an ordinary reply, such as a failure
            self._respond(queue, request_id, answer)
            return
        if len(queue.outcomes) >= self._config.unsent_replies_max:
            self.queues.disconnect_slow_peer(queue)
            return
        queue.outcomes.append((request_id, *answer))
        if queue not in self._to_flush:
            self._send_soon(queue)


def request_failed() -> Reply:
    """The reply to a request that has caused an unexpected error."""
    return Reply(failure=Failure(reason=Reason.UNKNOWN, message="the node failed to process the request"))
