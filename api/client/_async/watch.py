"""The iterator of a watch. See docs/guide/watches.md.

With `with_present`, it first reports the *present* (existing) records, and then skips the changes that these already
include. On a standby, that takes a *look-ahead* at the changes; see _core/present_records.py.
"""

from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from math import inf
from typing import Any, Generic, Self, TypeAlias

from ringhold.core.language.arguments import Duration, check_seconds

from ...errors import TRANSIENT_ERRORS, RingholdError
from ...proto.ringhold.v1.kv_pb2 import WatchRequest
from .._core.present_records import UNPLACED_COPIES_MAX, PresentRecords, has_reached
from .._core.watch_stream import WatchMultiplexer, WatchState
from .._core.wire import change_of
from .._transport.channels import now_s
from ..results import Change, Key, Record, Value
from . import timers
from .connections import AsyncConnections, AsyncSignal

RETRY_PAUSE_S = 1.0
CHECKPOINT_INTERVAL_S = 1.0
"""Nodes report the progress of a quiet watch about this often."""

PROGRESS_POLL_S = 0.05
"""How often a look-ahead polls, because a token that advances without a change wakes no reader."""

PresentPage: TypeAlias = list[Record] | None
"""A page of the records that `with_present` reports first, or None after the last page."""


class AsyncWatch(AsyncIterator[Change[Value, Key]], Generic[Value, Key]):
    """An iterator that reports each change once, in order for each key. It supports one reader at a time.

    The node ends the watch within a second after it is closed or garbage collected. Reading raises Compacted if the
    watch has fallen too far behind.
    """

    def __init__(
        self,
        *,
        request: WatchRequest,
        token: bytes,
        connections: AsyncConnections,
        check_readable: Callable[[], None],
        run_stream: Callable[[], Awaitable[None]],
        timeout_s: float,
        outlasts_failures: bool,
    ) -> None:
        self._signal = AsyncSignal()
        self._state = WatchState(request, self._signal.set, token, token)
        self._connections = connections
        self._check_readable = check_readable
        self._run_stream = run_stream
        self._timeout_s = timeout_s
        self._outlasts_failures = outlasts_failures  # whether iteration waits out transient errors
        self._convert: Callable[[Change], Change[Any, Any] | None] = lambda change: change
        self._present: PresentRecords | None = None
        self._read_present: Callable[[], Awaitable[PresentPage]] | None = None
        self._unread_present: deque[Record] = deque()

    def __repr__(self) -> str:
        state = self._state
        return f"<AsyncWatch by {state.request.WhichOneof('match')}: {'closed' if state.is_closed else 'open'}>"

    def __del__(self) -> None:
        self._state.is_closed = True

    @property
    def token(self) -> bytes:
        """The position after the last change returned. Pass it to `watch` to resume exactly there.

        It also advances while the watch is quiet, past the changes of other keys. These push an old token out of the
        history, so save it regularly; see `with_checkpoints`.

        With `with_present`, the token is empty until the initial load is complete, because that load cannot be resumed.
        """
        token = self._connections.watches.token_of(self._state)
        is_exact = self._present is None or (self._read_present is None and self._present.are_before(token))
        return token if is_exact else b""

    async def _started(self) -> Self:
        """Returns when the watch has a position. The client calls it."""
        try:
            if not self._state.token:
                await self._wait(-inf, self._timeout_s)  # only for the first answer, not for changes
        finally:
            self._state.is_closed = not self._state.token
        return self

    def _begin_with(self, read_present: Callable[[], Awaitable[PresentPage]]) -> None:
        """Makes the watch report the records of these pages first. The client calls it after `_started`."""
        self._present, self._read_present = PresentRecords(self.token), read_present

    def _converted(self, convert: Callable[[Change], Change[Any, Any] | None]) -> "AsyncWatch[Any, Any]":
        """Makes the watch return `convert(change)` for each change, and skip those for which that is None."""
        self._convert = convert
        return self

    def close(self) -> None:
        """Ends the iteration, including for a reader that is currently waiting."""
        self._state.is_closed = True
        self._signal.set()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    async def poll(self, wait: Duration = 0) -> Change[Value, Key] | None:
        """Returns the next change, or None if none arrives within `wait`.

        It never returns None during the initial load of `with_present`. Raises Unavailable, Incomplete or Overloaded if
        the cluster does not respond in time; the watch remains usable.
        """
        return await self._read(now_s() + check_seconds("wait", wait), self._timeout_s)

    async def with_checkpoints(self) -> AsyncIterator[Change[Value, Key] | None]:
        """Yields the changes as iterating over the watch does, and None whenever it is time to save `token`.

        None comes at the start, and then about once a second if the token has advanced, with or without changes. So a
        consumer of keys that rarely change can resume after a restart too. The token is never empty at that point.
        """
        offered, due_at = b"", -inf
        while not self._state.is_closed:
            if now_s() >= due_at:
                if (token := self.token) and token != offered:
                    offered = token
                    yield None
                due_at = now_s() + CHECKPOINT_INTERVAL_S
            if (change := await self._next_until(due_at)) is not None:
                yield change

    async def __anext__(self) -> Change[Value, Key]:
        while not self._state.is_closed:
            if (change := await self._next_until(inf)) is not None:
                return change
        raise StopAsyncIteration

    async def _next_until(self, deadline: float) -> Change[Value, Key] | None:
        """The next change of an iteration. None at the `deadline`, or once the watch is closed."""
        while not self._state.is_closed:
            try:
                return await self._read(deadline, inf if self._outlasts_failures else self._timeout_s)
            except TRANSIENT_ERRORS:  # the node has too many watches, or a present page has failed; nothing is lost
                if not self._outlasts_failures:
                    raise
                await timers.sleep(RETRY_PAUSE_S)
        return None

    async def _read(self, deadline: float, timeout_s: float) -> Change[Value, Key] | None:
        self._check_readable()
        while found := await self._next_present() or await self._next_change(deadline, timeout_s):
            if (change := self._convert(found)) is not None:
                return change
        return None

    async def _next_present(self) -> Change | None:
        while self._present is not None and self._read_present is not None and not self._state.is_closed:
            if self._unread_present:
                return self._present.change_of(self._unread_present.popleft())
            if self._present.unplaced_copies >= UNPLACED_COPIES_MAX:
                await self._look_ahead(self._present)
            if (page := await self._read_present()) is None:
                if self._present.unplaced_copies:
                    await self._look_ahead(self._present)
                self._read_present = None
            else:
                self._unread_present += page
        return None

    async def _look_ahead(self, present: PresentRecords) -> None:
        """Shows `present` all changes up to now. A second watch reads them, so that no value is kept."""
        async with self._another(b"") as from_now:
            await from_now._started()
            end = from_now.token
        async with self._another(present.looked_until) as ahead:
            while not self._state.is_closed and not has_reached(ahead.token, end):
                for _ in range(len(ahead._state.unread) or 1):  # each token costs a pass over them
                    if (change := await ahead.poll(PROGRESS_POLL_S)) is not None:
                        present.look_at(change)
            present.place_copies(ahead.token)

    def _another(self, token: bytes) -> "AsyncWatch[bytes]":
        return AsyncWatch(
            request=self._state.request,
            token=token,
            connections=self._connections,
            check_readable=self._check_readable,
            run_stream=self._run_stream,
            timeout_s=self._timeout_s,
            outlasts_failures=False,
        )

    async def _next_change(self, deadline: float, timeout_s: float) -> Change | None:
        state = self._state
        while True:
            if not state.unread:
                await self._wait(deadline, timeout_s)
            if state.is_closed or not state.unread:
                return None
            self._check_readable()  # a test may have begun while the reader was waiting
            change = change_of(state.unread.popleft())
            if self._present is None or not self._present.include(change):
                return change

    async def _wait(self, deadline: float, timeout_s: float) -> None:
        """Waits for changes until `deadline`, and starts the stream if needed. Raises after `timeout_s` unanswered."""
        watches = self._connections.watches
        while not self._state.is_closed:
            self._connections.check_usable()
            self._signal.clear()
            wait_s = watches.wait_s(self._state, deadline, timeout_s, now_s())
            if not wait_s:
                return
            if watches.claim_stream():
                self._connections.run_in_background(partial(keep_stream, watches, self._run_stream))
            await self._signal.wait(wait_s)


async def keep_stream(watches: WatchMultiplexer, run_stream: Callable[[], Awaitable[None]]) -> float | None:
    """Runs one call of the stream. Returns the pause before the next one, None if no watch is left."""
    pause_s = 0.0
    try:
        await run_stream()
    except (RingholdError, ValueError) as error:  # the latter if the client is closed
        if not isinstance(error, TRANSIENT_ERRORS):  # of these the call has told the watches
            watches.end_all(error)
        else:
            pause_s = 0.1  # a local directory that can't be reopened fails each call at once
    return pause_s if watches.is_needed() else None
