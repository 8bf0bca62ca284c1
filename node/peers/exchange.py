"""Requests to peers and their replies, many in one frame.

Replies are matched to requests by their ids. A failed request raises an error that says whether the peer may have
received it. The contents of requests do not matter here. See docs/internals/network.md.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from math import inf
from typing import Protocol, TypeVar

from ...api.errors import Reason
from ...api.proto.ringhold.internal.v1.peer_pb2 import Failure, Frame, Reply, Request
from ..runtime.supervisor import Supervisor
from .links import Carrier, FrameNumbers, Links
from .send_queues import FrameBudget, SendQueue, SendQueues
from .transport import Session

Respond = Callable[[Reply], None]
SMALL_REPLY_BYTES_MAX = 64 * 1024
ARRIVAL_CHECK_S = 0.5
"""A request in overtime fails after this long without more bytes."""
WORKING_CHECK_S = 0.25
"""How often a slow attempt checks that its node still works. A higher value delays the retry at a new leader."""
Message = TypeVar("Message", Request, Reply)


class RequestNotSent(Exception):
    """The request did not leave this node, so it had no effect."""


class RequestLost(Exception):
    """The request was sent, but no reply arrived in time or before the session ended. It may have been executed."""


class RequestServer(Protocol):
    """Answers the requests of peers."""

    def serve(self, request: Request, respond: Respond) -> None:
        """Call `respond` exactly once, now or later. The exchange sets the id of the reply."""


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
    """A request without a reply."""

    reply: asyncio.Future[Reply]
    timer: asyncio.TimerHandle
    overtime_s: float
    is_working: Callable[[], bool] | None
    is_sent: bool = False
    bytes_at_check: int = 0


class RequestQueue(SendQueue[Frame]):
    """The unsent requests and replies of one session, and its pending requests."""

    def __init__(self, *, session: Session[Frame], numbers: FrameNumbers, config: ExchangeConfig) -> None:
        super().__init__(session)
        self.numbers = numbers
        self._config = config
        self.pending: dict[int, PendingRequest] = {}
        self.requests: list[Request] = []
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
        return len(self.pending) > 1 or len(self.replies) > 1

    def unsent(self) -> int:
        return len(self.requests) + len(self.replies)

    def take_frame(self) -> Frame:
        """Replies have priority, because their requests have been waiting for longer."""
        budget = FrameBudget(self._config.frame_messages_max, self._config.frame_bytes_max)
        replies = remove_first(self.replies, budget.fit(self.reply_sizes))
        self.reply_bytes -= sum(self.reply_sizes[: len(replies)])
        del self.reply_sizes[: len(replies)]
        if self.on_room is not None:
            asyncio.get_running_loop().call_soon(self.on_room)
            self.on_room = None
        requests = remove_first(self.requests, budget.fit(request.ByteSize() for request in self.requests))
        for request in requests:
            self.pending[request.id].is_sent = True
        self.numbers.sent += 1
        return Frame(replies=replies, requests=requests, number=self.numbers.sent)


class Exchange:
    """Sends requests to peers, and passes theirs to the server that `start` names."""

    _server: RequestServer

    def __init__(self, *, links: Links, supervisor: Supervisor, config: ExchangeConfig | None = None) -> None:
        self._links = links
        self._supervisor = supervisor
        self._config = config or ExchangeConfig()
        self._last_id = 0
        self.queues = SendQueues[RequestQueue](
            name="frames", supervisor=supervisor, on_session_ended=lambda queue: self.session_ended(queue.session)
        )

    def start(self, server: RequestServer) -> None:
        """Call this before the first session. The server is built later than this, because it sends requests too."""
        self._server = server

    def is_connected(self, peer_id: str) -> bool:
        return self.queues.get_open(peer_id) is not None

    @property
    def pending_requests(self) -> int:
        """Requests to all peers without a reply."""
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
        queue = self.queues.get_open(peer_id)
        if queue is None:
            raise RequestNotSent(f"no session with node {peer_id}")
        if len(queue.pending) >= self._config.pending_requests_max:
            raise RequestNotSent(f"{len(queue.pending)} requests to node {peer_id} are already pending")
        loop = asyncio.get_running_loop()
        self._last_id += 1
        request.id = self._last_id
        allowed_s = timeout_s if is_working is None else timeout_s + overtime_s
        request.timeout_ms = max(1, int(allowed_s * 1000))
        timer = loop.call_later(timeout_s, self._time_out, queue, request.id)
        pending = PendingRequest(loop.create_future(), timer, overtime_s, is_working)
        queue.pending[request.id] = pending
        queue.requests.append(request)
        queue.notify()
        return pending.reply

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
        self._fail_all(queue, "the session ended")

    def give_up_requests(self, peer_id: str) -> None:
        """End the pending requests to a peer whose link is down, so that they are retried without their timeouts."""
        queue = self.queues.get_open(peer_id)
        if queue is not None:
            self._fail_all(queue, "the link is down")

    def _fail_all(self, queue: RequestQueue, reason: str) -> None:
        queue.requests.clear()
        for request_id, pending in list(queue.pending.items()):
            self._fail(queue, request_id, RequestLost(reason) if pending.is_sent else RequestNotSent(reason))

    def frame_received(self, session: Session[Frame], frame: Frame) -> None:
        queue = self.queues.of_session(session)
        if queue is None:
            return
        queue.numbers.received = frame.number
        queue.bytes_at_last_frame = session.bytes_received()
        for reply in frame.replies:
            pending = queue.pending.pop(reply.id, None)
            if pending is not None:
                pending.timer.cancel()
                if not pending.reply.done():
                    pending.reply.set_result(reply)
        now = asyncio.get_running_loop().time()
        queue.unserved.extend([(request, now + (request.timeout_ms / 1000 or inf)) for request in frame.requests])
        self._serve(queue, now)
        if len(queue.unserved) > self._config.unsent_replies_max:
            self.queues.disconnect_slow_peer(queue)

    def _serve(self, queue: RequestQueue, now: float) -> None:
        """Serve requests in their order while there is room, because a frame of small reads can ask for 256 MiB."""
        while queue.unserved and queue.reply_bytes < self._config.serve_below_bytes:
            request, deadline = queue.unserved.popleft()
            if deadline < now:
                continue
            respond = self._make_respond(queue, request.id)
            try:
                self._server.serve(request, respond)
            except Exception as error:
                self._supervisor.report_request_error(f"request of {queue.session.peer_id}", error)
                respond(request_failed())
        if queue.unserved:
            queue.on_room = lambda: self._serve(queue, asyncio.get_running_loop().time())

    def _make_respond(self, queue: RequestQueue, request_id: int) -> Respond:
        def respond(reply: Reply) -> None:
            if len(queue.replies) >= self._config.unsent_replies_max:
                self.queues.disconnect_slow_peer(queue)
                return
            if (size := reply.ByteSize()) > SMALL_REPLY_BYTES_MAX:
                free = self._config.unsent_reply_bytes_max - sum(each.reply_bytes for each in self.queues.all())
                if queue.reply_bytes >= free:
                    reply, size = Reply(failure=Failure(reason="LOST", message="there was no room for the reply")), 0
            reply.id = request_id
            queue.replies.append(reply)
            queue.reply_sizes.append(size)
            queue.reply_bytes += size
            queue.notify()

        return respond

    def _time_out(self, queue: RequestQueue, request_id: int) -> None:
        pending, received = queue.pending[request_id], queue.session.bytes_received()
        is_arriving = received > max(queue.bytes_at_last_frame, pending.bytes_at_check)
        is_working = pending.is_working is not None and pending.is_working()
        if pending.overtime_s > 0 and (is_arriving or is_working):
            wait_s = min(ARRIVAL_CHECK_S if is_arriving else WORKING_CHECK_S, pending.overtime_s)
            pending.overtime_s -= wait_s
            pending.bytes_at_check = received
            pending.timer = asyncio.get_running_loop().call_later(wait_s, self._time_out, queue, request_id)
        elif pending.is_sent:
            self._fail(queue, request_id, RequestLost("no reply in time"))
        else:
            queue.requests[:] = [request for request in queue.requests if request.id != request_id]
            self._fail(queue, request_id, RequestNotSent("the connection did not accept the request in time"))

    @staticmethod
    def _fail(queue: RequestQueue, request_id: int, error: Exception) -> None:
        pending = queue.pending.pop(request_id)
        pending.timer.cancel()
        if not pending.reply.done():
            pending.reply.set_exception(error)


def request_failed() -> Reply:
    """The reply to a request that has caused an unexpected error."""
    return Reply(failure=Failure(reason=Reason.UNKNOWN, message="the node failed to process the request"))


def remove_first(messages: list[Message], count: int) -> list[Message]:
    """Remove the first `count` messages from the list, and return them."""
    first = messages[:count]
    del messages[:count]
    return first
