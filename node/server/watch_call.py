"""Serves one call of Watch: reads its requests, checks permissions before each response, and ends it if unread."""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any, TypeAlias

from ...api.errors import AccessDenied, InvalidRequest, Overloaded, Reason, RingholdError
from ...api.proto.ringhold.v1.kv_pb2 import WatchRequest, WatchResponse
from ...ring.access import Permissions, Right
from ..base.runtime.reclaiming import drop_tracebacks
from ..base.runtime.slices import ITEM_WORK, Slice
from ..requests.watch.streams import WatchStream
from .access.permission_checks import keep_allowed
from .admission.unread_answers import UnreadAnswers

WATCH_UNREAD_S_MAX = 30.0
"""A stream ends if its client accepts no message for this long. The client continues from its last tokens."""

Authorize: TypeAlias = Callable[[WatchRequest | None], Permissions | None]
"""Returns the caller's current permissions; None if there are no users. Raises if a given watch is not allowed."""


class WatchCall:
    """One stream of watches. `parse` checks a request's limits. Unsent responses count for `caller` in `unread`."""

    _write_to_client: Callable[[Any], Awaitable[None]]
    _is_encoded: bool

    def __init__(
        self,
        *,
        stream: WatchStream,
        parse: Callable[[bytes | WatchRequest], WatchRequest],
        authorize: Authorize,
        unread: UnreadAnswers,
        caller: str,
    ) -> None:
        self._stream = stream
        self._parse = parse
        self._authorize = authorize
        self._unread = unread
        self._caller = caller
        self._admitted_with: list[Permissions | None] = []
        """The permissions with which the running watches were checked. There are several if they have changed."""
        self._writing = asyncio.Lock()
        self._unsent: deque[Callable[[], None]] = deque()  # the calls that stop counting each unsent response

    async def run(
        self, requests: AsyncIterator[bytes | WatchRequest], write: Callable[[Any], Awaitable[None]], *, encoded: bool
    ) -> None:
        """Serve until the client has sent its last request and no watch is left. Raises RingholdError.

        `write` takes each response, as bytes if `encoded`, and returns when the one before it has left. The last ones
        count as unread until the interface calls `forget_unsent`.
        """
        self._write_to_client, self._is_encoded = write, encoded
        try:
            async with asyncio.TaskGroup() as tasks:
                receiving = tasks.create_task(self._receive(requests))
                while self._stream.watchers or not receiving.done():
                    await self._send(await self._stream.next_response(None if self._sees_all else self._hide))
        except ExceptionGroup as errors:
            # The task group leaves its errors in reference cycles, and their frames have the last response.
            if isinstance(errors.exceptions[0], RingholdError | ConnectionError):
                drop_tracebacks(errors.exceptions[0])
                drop_tracebacks(errors)
            raise errors.exceptions[0] from None
        except asyncio.CancelledError as error:
            drop_tracebacks(error)
            raise

    async def _receive(self, requests: AsyncIterator[bytes | WatchRequest]) -> None:
        """Add and cancel watches. No request is read while a refusal waits to be sent, so refusals need no queue."""
        async for received in requests:
            request = self._parse(received)
            try:
                if request.cancel:
                    self._stream.remove(request.watch_id)
                    continue
                permissions = self._authorize(request)
                self._stream.add(request)
            except (AccessDenied, InvalidRequest, Overloaded) as error:
                await self._write(self._stream.refuse(request.watch_id, error))
            else:
                if permissions not in self._admitted_with:
                    self._admitted_with.append(permissions)

    async def _send(self, response: WatchResponse) -> None:
        """Send what the caller may see now. A watch whose permission was revoked ends without this response."""
        was_running = response.watch_id in self._stream.watchers and not response.HasField("progress")
        while self._admitted_with != [permissions := self._authorize(None)]:  # they may change again during the check
            self._admitted_with = [permissions]
            await self._check_all_watches()
        if permissions is not None:
            keep_allowed(permissions, Right.WATCH, response.changes)
        if not was_running or response.watch_id in self._stream.watchers:
            await self._write(response)

    @property
    def _sees_all(self) -> bool:
        return bool(self._admitted_with) and all(not each or each.allows(Right.WATCH) for each in self._admitted_with)

    def _hide(self, response: WatchResponse) -> None:
        """Remove the changes whose keys the user may not watch."""
        if (permissions := self._authorize(None)) is not None:
            keep_allowed(permissions, Right.WATCH, response.changes)

    async def _check_all_watches(self) -> None:
        slice_ = Slice()
        for watcher in list(self._stream.watchers.values()):
            try:
                self._authorize(watcher.selection.as_request())
            except AccessDenied as error:
                await self._write(self._stream.refuse(watcher.watch_id, error))
            if slice_.spend(ITEM_WORK):
                await slice_.pause()

    async def _write(self, response: WatchResponse) -> None:
        """Send a response, counting it as unread. Raises Overloaded if the client does not read."""
        message = response.SerializeToString() if self._is_encoded else response
        size = len(message) if isinstance(message, bytes) else message.ByteSize()
        async with self._writing:
            self._unread.check(self._caller)
            self._unsent.append(self._unread.add(self._caller, size))
            try:
                async with asyncio.timeout(WATCH_UNREAD_S_MAX):
                    await self._write_to_client(message)
            except TimeoutError as error:
                text = "the stream was not read in time; continue from the last token"
                raise Overloaded(Reason.OVERLOADED, text, {"retry_after_ms": "0"}) from error
            if len(self._unsent) > 1:  # a write returns when the message before it has left
                self._unsent.popleft()()

    def forget_unsent(self) -> None:
        while self._unsent:
            self._unsent.pop()()
