"""The state of one session of the exchange (exchange.py): what waits to be sent, and what waits for a reply.

A request of this node is *pending* from when it is queued until it ends in one of three ways: a frame from the peer
answers it, it times out, or the session ends. `take_frame` turns the unsent requests and replies into a frame.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Container
from dataclasses import dataclass
from math import inf
from typing import Any, Literal, TypeAlias

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Frame, PackedCommands, PackedReads, Reply, Request

from .links import FrameNumbers
from .packed_calls import PACKED_ROWS_ID, PackedCall, PackedOutcome, outcome_columns, row_columns
from .send_queues import FrameBudget, SendQueue
from .transport import Session

ARRIVAL_CHECK_S = 0.5
"""A request that is past its timeout because a frame is arriving fails after this long without more bytes."""
WORKING_CHECK_S = 0.25
"""How often a slow attempt checks that its node still works. A higher value delays the retry at a new leader."""
CHECK_INTERVAL_S_MIN = 0.005
"""Each check for timeouts visits all pending requests of a peer. So a request may wait this much longer."""

RequestFormat: TypeAlias = Literal["ordinary", "packed read", "packed command"]


class RequestNotSent(Exception):
    """The request did not leave this node, so it had no effect."""


class RequestLost(Exception):
    """The request was sent, but no reply arrived in time or before the session ended. It may have been executed."""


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

    id: int
    reply: asyncio.Future[Any]
    check_at: float
    overtime_s: float
    is_working: Callable[[], bool] | None
    format: RequestFormat = "ordinary"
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

    # Sending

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

    # Requests that get a reply

    def accept_replies(self, frame: Frame) -> None:
        """Complete the requests that a frame answers. A reply is ignored if its request has ended or was never sent."""
        for reply in frame.replies[:]:  # a slice is faster than the iterator of protobuf
            if reply.id == PACKED_ROWS_ID:
                self._accept_packed("packed read", row_columns(reply.packed_rows))
                continue
            pending = self.pending.get(reply.id)
            if pending is not None and pending.is_sent:
                del self.pending[reply.id]
                if not pending.reply.done():
                    pending.reply.set_result(reply)
        if frame.HasField("outcomes"):
            self._accept_packed("packed command", outcome_columns(frame.outcomes))

    def _accept_packed(self, answered: RequestFormat, columns: list[Any]) -> None:
        """Complete the packed calls of one format that the peer has answered, each with its tuple."""
        ids, *answer_columns = [column[:] for column in columns]
        answers = zip(*answer_columns, strict=False)
        for request_id, answer in zip(ids, answers, strict=False):
            pending = self.pending.get(request_id)
            if pending is not None and pending.format == answered and pending.is_sent:
                del self.pending[request_id]
                if not pending.reply.done():
                    pending.reply.set_result(answer)

    # Requests that get no reply

    def set_timer(self, check_at: float) -> None:
        """Check the timeouts at this time, instead of the time that was set before."""
        if self.timer is not None:
            self.timer.cancel()
        self.check_at = check_at
        self.timer = asyncio.get_running_loop().call_at(check_at, self._check_timeouts)

    def _check_timeouts(self) -> None:
        """Extend or fail the requests that are due, so that failed ones are never sent, and set the timer again."""
        now = max(asyncio.get_running_loop().time(), self.check_at)
        self.timer, self.check_at = None, inf
        for request_id in [each for each, pending in self.pending.items() if pending.check_at <= now]:
            self._extend_or_fail(request_id, now)
        self.requests = [request for request in self.requests if request.id in self.pending]
        self.reads = still_pending(self.reads, self.pending)
        self.commands = still_pending(self.commands, self.pending)
        if self.pending:
            earliest = min(pending.check_at for pending in self.pending.values())
            self.set_timer(max(earliest, now + CHECK_INTERVAL_S_MIN))

    def _extend_or_fail(self, request_id: int, now: float) -> None:
        """Give a request that is due some of its overtime, if its reply may still come. Otherwise fail it."""
        pending, received = self.pending[request_id], self.session.bytes_received()
        # Bytes beyond the last whole frame show that another has begun. Bytes since the last extension of this request
        # show that it has not stalled. Both must hold.
        is_arriving = received > max(self.bytes_at_last_frame, pending.bytes_at_check)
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
            self._fail(request_id, RequestLost("no reply in time"))
        else:
            self._fail(request_id, RequestNotSent("the connection did not accept the request in time"))

    def fail_all(self, reason: str) -> None:
        """End all pending requests, and send none of them any more."""
        self.requests.clear()
        self.reads.clear()
        self.commands.clear()
        for request_id, pending in list(self.pending.items()):
            self._fail(request_id, RequestLost(reason) if pending.is_sent else RequestNotSent(reason))

    def _fail(self, request_id: int, error: Exception) -> None:
        pending = self.pending.pop(request_id)
        if not pending.reply.done():
            pending.reply.set_exception(error)


def remove_first[Message](messages: list[Message], count: int) -> list[Message]:
    """Remove the first `count` messages from the list, and return them."""
    first = messages[:count]
    del messages[:count]
    return first


def still_pending(calls: list[PackedCall], pending: Container[int]) -> list[PackedCall]:
    return [
        (request_id, timeout_ms, group, payload)
        for request_id, timeout_ms, group, payload in calls
        if request_id in pending
    ]
