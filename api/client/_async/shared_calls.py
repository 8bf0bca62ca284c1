"""Sends concurrent operations to one node as one batch. The decisions are in _core/coalescing.py; this adds the I/O."""

import asyncio
from collections.abc import Awaitable, Callable
from math import inf

from .._core.calls import ATTEMPT_S_MIN, AttemptFailed, Event, ResponseReceived, SendRequest
from .._core.coalescing import CoalescedOperation, CoalescingQueue, SharedCall
from .._core.config import ClientConfig
from .._transport.channels import now_s
from . import timers

TIMER_S_MIN = 0.001
"""The delay before a timer that has fired too early fires again. The loop's clock may differ from the client's."""


class Coalescer:
    """Lets concurrent operations to one node share a call. `send_call` sends a Batch, or a single operation."""

    def __init__(
        self, *, config: ClientConfig, address: str, send_call: Callable[[SendRequest], Awaitable[Event]]
    ) -> None:
        self._config = config
        self._address = address
        self._send_call = send_call
        self._queue = CoalescingQueue(config)
        self._loop = asyncio.get_running_loop()
        self._is_flush_scheduled = False
        self._overdue_timer: timers.Timer | None = None
        self._calls: set[asyncio.Task[None]] = set()

    async def send(self, send: SendRequest) -> Event:
        """Returns the event that a call of its own would have ended with, within `send.timeout_s`."""
        future: asyncio.Future[Event | None] = self._loop.create_future()
        operation = self._queue.add(send, future, now_s())
        if operation is None:
            return await self._send_call(send)
        self._schedule_flush()
        # The timeout of the shared call ends an attempt that has the full attempt timeout. A shorter one needs a timer.
        timer = None
        if send.timeout_s < self._config.attempt_timeout_s:
            timer = timers.call_later(self._loop, send.timeout_s, operation.expire)
        try:
            event = await future  # None if the operation is to be sent alone
            return event if event is not None else await self._send_call(_with_remaining_time(send, operation))
        finally:
            if timer is not None:
                timer.cancel()
            if operation.is_sent_alone:
                self._record_finished(1)

    def cancel(self) -> None:
        self._queue.cancel()

    async def wait_closed(self) -> None:
        """Waits until all calls have ended. They end when the channel is closed."""
        await asyncio.gather(*self._calls, return_exceptions=True)

    def _schedule_flush(self) -> None:
        """Flushes after this turn of the event loop, which may add more operations, or when a batch is overdue."""
        if self._is_flush_scheduled:
            return
        if self._queue.has_sendable_batch():
            self._is_flush_scheduled = True
            self._loop.call_soon(self._flush)
        elif self._overdue_timer is None and (wait_s := self._queue.overdue_in_s(now_s())) < inf:
            self._overdue_timer = timers.call_later(self._loop, max(TIMER_S_MIN, wait_s), self._flush)

    def _flush(self) -> None:
        self._is_flush_scheduled = False
        if self._overdue_timer is not None:
            self._overdue_timer.cancel()
            self._overdue_timer = None
        for call in self._queue.take_sendable(now_s()):
            task = self._loop.create_task(self._run(call))
            self._calls.add(task)
            task.add_done_callback(self._calls.discard)
        self._schedule_flush()

    async def _run(self, call: SharedCall) -> None:
        try:
            event = await self._send_call(call.send_to(self._address))
            if isinstance(event, ResponseReceived):
                call.complete(event.response)
            elif isinstance(event, AttemptFailed):
                call.fail(event.error)
        finally:
            call.cancel()  # has an effect only if the channel was closed during the call
            self._record_finished(len(call.operations))

    def _record_finished(self, operations: int) -> None:
        self._queue.record_finished(operations)
        self._schedule_flush()


def _with_remaining_time(send: SendRequest, operation: CoalescedOperation) -> SendRequest:
    timeout_s = max(ATTEMPT_S_MIN, operation.deadline - now_s())
    return SendRequest(send.address, send.request, timeout_s, send.metadata, silence_s=send.silence_s)
