"""Multiplexes the watches of one client on one stream. It is thread-safe, and leaves the I/O to the connections.

Each watch has the token of its last response. So the stream can end at any time, and continue at any node.
"""

import threading
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from itertools import count

from ringhold.core.wire.status import from_operation_error
from ringhold.core.wire.watch_token import WatchToken, decode_watch_token

from ...errors import Reason, RingholdError, TimedOut, error_for
from ...limits import KIB, MIB
from ...proto.ringhold.v1.kv_pb2 import Change, WatchRequest, WatchResponse
from .calls import AttemptFailed, CallContext, Effect, Event, Finish, ReadCall
from .retry_state import more_informative, without_doubt

UNREAD_BYTES_MAX = MIB
"""The backlog above which a watch leaves the stream until its changes are read. A response counts at least 1 KiB."""

CALL_S_MAX = 10.0
"""After this time a failure of the stream begins a new call, whose pauses are short again."""


@dataclass(slots=True, eq=False)
class WatchState:
    """The state of one watch, whose selection is in `request`. `wake` tells its reader to look at it again.

    `own_token` is from the watch's last response, and `token` may be a later one of the whole stream. Both are after
    the `unread` changes. While the watch is on a stream, it has a `watch_id`, and `among` holds that stream's watches.
    The stream may be that of another event loop or of the parent process. `unanswered_since` is set until the present
    stream answers, and `failure` may say why it has not. `error` has ended the watch. `was_accepted` is set once any
    node has answered its request.
    """

    request: WatchRequest
    wake: Callable[[], None]
    own_token: bytes
    token: bytes
    unread: deque[Change] = field(default_factory=deque)
    unread_bytes: int = 0
    watch_id: int = 0
    among: "dict[int, WatchState] | None" = None
    unanswered_since: float | None = None
    failure: RingholdError | None = None
    error: Exception | None = None
    was_accepted: bool = False
    is_closed: bool = False


class WatchMultiplexer:
    """The watches that are on the stream, or will be when it is open."""

    def __init__(self) -> None:
        self._lock = threading.RLock()  # a signal handler may interrupt its holder
        self._watches: dict[int, WatchState] = {}
        self._ids = count(1)
        self._send: Callable[[WatchRequest], None] | None = None
        self._is_running = False
        self.has_other_node: Callable[[], bool] | None = None
        """Set while the stream's node is provisional. The stream ends once this is true, and the next one is final."""
        self.has_moved = False

    # For readers

    def wait_s(self, watch: WatchState, deadline: float, timeout_s: float, now: float) -> float:
        """How long a reader waits for `wake` before it asks again. 0 if there are changes, or none at the `deadline`.

        Puts the watch on the stream. Raises the error that has ended it, or if it has had no answer for `timeout_s`.
        """
        with self._lock:
            if watch.unread or watch.is_closed:
                return 0
            watch.unread_bytes = 0
            if watch.error is not None:
                error, watch.error = watch.error, None
                raise error
            if not watch.watch_id or watch.among is not self._watches:
                if watch.among is not None:
                    watch.among.pop(watch.watch_id, None)
                watch.watch_id, watch.among, watch.unanswered_since = next(self._ids), self._watches, now
                self._watches[watch.watch_id] = watch
                self._request(watch)
            if watch.unanswered_since is None:
                return max(0.0, deadline - now)
            if (left_s := watch.unanswered_since + timeout_s - now) > 0:
                return left_s
            watch.unanswered_since = now
            raise watch.failure or TimedOut(Reason.TIMED_OUT, "no node has answered the watch in time")

    def token_of(self, watch: WatchState) -> bytes:
        """The position before the unread changes, as a token of the watch's own selection."""
        with self._lock:
            own, last = decode_watch_token(watch.own_token), decode_watch_token(watch.token)
            # In each partition, the position just before its earliest unread change.
            unread = {change.partition: change.version - 1 for change in reversed(watch.unread)}
        revisions = {partition: last.revisions[partition] for partition in own.revisions}
        return WatchToken(own.selection, revisions | unread).encode()

    def claim_stream(self) -> bool:
        """Whether the caller must now run calls of the stream, for as long as `is_needed` says."""
        with self._lock:
            was_running, self._is_running = self._is_running, self._is_running or bool(self._watches)
            return self._is_running and not was_running

    # For the stream

    def is_needed(self) -> bool:
        """Whether there are watches. If not, the next one claims the stream."""
        with self._lock:
            self._remove_closed()
            self._is_running = bool(self._watches)
            return self._is_running

    def connect(self, send: Callable[[WatchRequest], None]) -> None:
        """Sends all watches on a newly opened stream. `send` must not block."""
        with self._lock:
            self._remove_closed()
            self._send = send
            for watch in self._watches.values():
                self._request(watch)

    def accept(self, response: WatchResponse) -> bool:
        """Handles a response, and returns whether this stream is still needed. If not, the caller must end it."""
        with self._lock:
            should_move = self._should_move_after(response)
            self.has_moved |= should_move
            if response.HasField("progress"):
                self._remove_closed()
                token, excluded = response.progress.token, set(response.progress.excluded_watch_ids)
                for watch_id, watch in self._watches.items():
                    if watch.unanswered_since is None and watch_id not in excluded:
                        watch.token = token
            elif response.watch_id in self._watches:
                self._deliver(self._watches[response.watch_id], response)
            is_needed = bool(self._watches) and not should_move
            if not is_needed:
                self._send = None
            return is_needed

    def interrupt(self, failure: RingholdError | None, now: float) -> None:
        """Records that the stream has ended or could not be opened, and why, if that was a failure."""
        with self._lock:
            self._send = None
            for watch in self._watches.values():
                if failure is not None:
                    watch.failure = more_informative(watch.failure, without_doubt(failure))
                if watch.unanswered_since is None:
                    watch.unanswered_since = now
                    watch.wake()

    def end_all(self, error: Exception) -> None:
        """Ends all watches with an error that another stream would not avoid.

        gRPC fails the whole stream for one request that is too large. That ends only the largest new watch. If the
        cause was another message, the next stream fails again.
        """
        with self._lock:
            self._send, ending = None, list(self._watches.values())
            is_too_large = isinstance(error, RingholdError) and error.reason == Reason.MESSAGE_TOO_LARGE
            if is_too_large and (new := [each for each in ending if not each.was_accepted]):
                ending = [max(new, key=lambda each: each.request.ByteSize() + len(each.token))]
            for watch in ending:
                watch.error = error
                self._remove(watch)

    def _should_move_after(self, response: WatchResponse) -> bool:
        """A watch's first response comes too early, when only the nearest nodes have answered their probes."""
        if self.has_other_node is None:
            return False
        watch = self._watches.get(response.watch_id)
        return (watch is None or watch.unanswered_since is None) and self.has_other_node()

    def _deliver(self, watch: WatchState, response: WatchResponse) -> None:
        if response.HasField("error"):
            watch.error = from_operation_error(response.error)
            self._remove(watch)
            return
        is_first = watch.unanswered_since is not None
        watch.token = watch.own_token = response.token
        watch.unanswered_since = watch.failure = None
        watch.was_accepted = True
        if response.changes:
            watch.unread += response.changes
            watch.unread_bytes += max(KIB, response.ByteSize())
        if watch.is_closed or watch.unread_bytes > UNREAD_BYTES_MAX:
            self._remove(watch)
        elif response.changes or is_first:
            watch.wake()

    def _request(self, watch: WatchState) -> None:
        if self._send is not None:
            request = WatchRequest(watch_id=watch.watch_id, token=watch.token)
            request.MergeFrom(watch.request)
            self._send(request)

    def _remove(self, watch: WatchState) -> None:
        """Takes a watch off the stream. Responses in flight are ignored, because its id is not used again."""
        if self._send is not None:
            self._send(WatchRequest(watch_id=watch.watch_id, cancel=True))
        del self._watches[watch.watch_id]
        watch.watch_id = 0
        watch.wake()

    def _remove_closed(self) -> None:
        for watch in [each for each in self._watches.values() if each.is_closed]:
            self._remove(watch)


def silent_stream() -> AttemptFailed:
    """The event for a stream that has had no message in time, or has ended without an error."""
    return AttemptFailed(error_for(Reason.NO_ANSWER, "the node has stopped reporting the progress of watches"))


class WatchStreamCall(ReadCall[None]):
    """Chooses nodes for the stream as for a read. An attempt lasts until the stream fails or is no longer needed.

    A new client can only choose the endpoint that it was given, and a stream may last as long as the application. So
    the stream moves once, after probes have found other nodes, or all clients would keep theirs on the same one.
    """

    def __init__(self, context: CallContext, watches: WatchMultiplexer) -> None:
        super().__init__(context, None, CALL_S_MAX, WatchRequest(), lambda *_: None)
        self._watches = watches

    def _attempt(self, now: float) -> Effect[None]:
        routing, send = self._context.routing, super()._attempt(now)
        is_provisional = routing.awaits_first_probes() and not self._watches.has_moved
        self._watches.has_other_node = partial(routing.has_untried, {self._address}, now) if is_provisional else None
        return send

    def _handle_response(self, _response: None, now: float) -> Effect[None]:
        self._watches.interrupt(None, now)
        return Finish(None)

    def handle(self, event: Event, now: float) -> Effect[None]:
        if isinstance(event, AttemptFailed):
            self._watches.interrupt(event.error, now)
        return super().handle(event, now)
