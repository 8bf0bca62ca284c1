"""The iterator of a watch. See docs/guide/watches.md."""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable
from math import ceil, inf
from typing import Any, Generic, Self

from ..errors import TRANSIENT_ERRORS
from ..proto.ringhold.v1.kv_pb2 import GetChangesRequest, GetChangesResponse
from ..watch_token import WatchToken, decode_watch_token
from .arguments import check_seconds
from .channels import now_s
from .operations import Duration
from .results import Change, Value
from .wire import change_of

RETRY_PAUSE_S = 0.1


class AsyncWatch(AsyncIterator[Change[Value]], Generic[Value]):
    """The changes of selected records, each once, and those of a key in order. It has one reader at a time.

    Changes are fetched only while it is read, so a watch that is dropped holds nothing. Reading raises Compacted if it
    has fallen too far behind.
    """

    def __init__(
        self,
        *,
        request: GetChangesRequest,
        fetch: Callable[[GetChangesRequest], Awaitable[GetChangesResponse]],
        interval_s: float,
        outlasts_failures: bool,
    ) -> None:
        self._request = request
        self._fetch = fetch
        self._interval_s = interval_s
        self._tolerated = TRANSIENT_ERRORS if outlasts_failures else ()
        self._fetched: deque[Change] = deque()
        self._convert: Callable[[Change], Change[Any] | None] = lambda change: change
        self._is_closed = False

    def __repr__(self) -> str:
        return f"<AsyncWatch by {self._request.WhichOneof('match')}: {'closed' if self._is_closed else 'open'}>"

    @property
    def token(self) -> bytes:
        """The position after the last change that was returned. A new watch with it continues exactly there."""
        selection, revisions = decode_watch_token(self._request.token)
        unread = {change.partition: change.version - 1 for change in reversed(self._fetched)}
        return WatchToken(selection, {**revisions, **unread}).encode()

    def converted(self, convert: Callable[[Change], Change[Any] | None]) -> "AsyncWatch[Any]":
        """From now on returns what `convert` makes of each change, unless that is None. Views use it."""
        self._convert = convert
        return self

    def close(self) -> None:
        """Ends the iteration. A reader that is waiting returns when its request has ended."""
        self._is_closed = True

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    async def poll(self, wait: Duration = 0) -> Change[Value] | None:
        """Returns the next change, or None if there is none within `wait`.

        Raises Unavailable, Incomplete or Overloaded if the cluster does not answer in time. The watch stays usable.
        """
        deadline, has_fetched = now_s() + check_seconds("wait", wait), False
        while not self._is_closed:
            while self._fetched:
                if (change := self._convert(self._fetched.popleft())) is not None:
                    return change
            left_s = max(0.0, deadline - now_s())
            if has_fetched and not left_s:
                break
            self._request.wait_ms = ceil(1000 * min(left_s, self._interval_s))
            response, has_fetched = await self._fetch(self._request), True
            self._fetched += [change_of(each) for each in response.changes]
            self._request.token = response.token
        return None

    async def __anext__(self) -> Change[Value]:
        while not self._is_closed:
            try:
                if (change := await self.poll(inf)) is not None:
                    return change
            except self._tolerated:  # the token is unchanged, so nothing is lost
                await asyncio.sleep(RETRY_PAUSE_S)
        raise StopAsyncIteration
