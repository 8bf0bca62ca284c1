"""A gRPC server with the interface of `grpc.aio.Server` that takes its calls from grpcio's completion queue.

It costs a third of the CPU time of grpc.aio per call. See
docs/internals/reasons.md.
"""

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import grpc

from .completion_queue import CallEvent, CompletionQueue, QueueEvent, receive_close, send_metadata, send_status
from .queue_call import QueueCall, RunningCalls, ServedMethod, method_of
from .queue_poller import QueuePoller, ignore
from .reception import Reception

ACCEPTED_AT_ONCE = 16
"""Calls that the core can hand over before the event loop accepts more. The others wait in the core."""


@dataclass(frozen=True, slots=True)
class CallDetails(grpc.HandlerCallDetails):
    """What the handler of a service looks at to find a method."""

    method: str
    invocation_metadata: Any


UNSENT_CHECKED_EVERY = 32
"""Calls between checks for answers that have not left, because a check for each call would cost up to a microsecond."""


class CompletionQueueServer(grpc.aio.Server):
    """Serves the handlers of grpc's generated code, and others that take and return bytes."""

    def __init__(self, options: Iterable[tuple[str, Any]] = (), reception: Reception | None = None) -> None:
        """Without a `reception`, every request is received at once."""
        self._reception = reception
        self._queue = CompletionQueue(options)
        self._poller = QueuePoller(self._queue)
        self._services: list[grpc.GenericRpcHandler] = []
        self._methods: dict[bytes, ServedMethod] = {}
        """The methods that were called before."""
        self._running = RunningCalls()
        self._accepted = 0
        self._has_no_calls = asyncio.Event()
        self._is_terminated = asyncio.Event()

    def add_generic_rpc_handlers(self, generic_rpc_handlers: Iterable[grpc.GenericRpcHandler]) -> None:
        """Serve these methods. A handler must always return the same for a method, whatever the metadata."""
        self._services.extend(generic_rpc_handlers)

    def add_insecure_port(self, address: str) -> int:
        return self._queue.add_port(address)

    def add_secure_port(self, address: str, server_credentials: grpc.ServerCredentials) -> int:
        return self._queue.add_port(address, server_credentials)

    async def start(self) -> None:
        self._queue.start()
        self._poller.start()
        for _ in range(ACCEPTED_AT_ONCE):
            self._queue.request_call(self._accept)

    def _accept(self, event: CallEvent) -> None:
        if not self._queue.is_stopping:
            self._queue.request_call(self._accept)
        if not event.success:
            return  # no call, but the end of the server
        self._accepted += 1
        if self._accepted % UNSENT_CHECKED_EVERY == 0:
            self._running.check_unsent_answers(self._queue.open_operations)
        method = self._find(event)
        if method is None:
            operations = (
                send_metadata(()),
                send_status(grpc.StatusCode.UNIMPLEMENTED, "Method not found!", ()),
                receive_close(),
            )
            self._queue.start_batch(event.call, operations, ignore)
        else:
            QueueCall(self._queue, method, event, self._running).run()

    def _find(self, event: CallEvent) -> ServedMethod | None:
        path: bytes = event.call_details.method
        method = self._methods.get(path)
        if method is None:
            details = CallDetails(path.decode(errors="replace"), event.invocation_metadata)
            for service in self._services:
                found = service.service(details)
                if found is not None:
                    method = self._methods[path] = self._guarded(details.method, found)
                    break
        return method

    def _guarded(self, path: str, found: "grpc.RpcMethodHandler[Any, Any]") -> ServedMethod:
        """A call passes the entrance of a single request by itself, which costs less than a guarding handler."""
        if self._reception is None:
            return method_of(path, found)
        if found.request_streaming:
            return method_of(path, self._reception.guard(path, found))
        return method_of(path, found, self._reception.entrance_of(found))

    async def stop(self, grace: float | None) -> None:
        """Accept no more calls, and return when all have ended. Calls that take longer than `grace` are cancelled."""
        if not self._queue.is_started:
            return
        if not self._queue.is_stopping:
            self._queue.stop(self._on_last_call)
        with suppress(TimeoutError):
            async with asyncio.timeout(grace or 0):
                await self._has_no_calls.wait()
        if not self._has_no_calls.is_set():
            self._queue.cancel_calls()
            await self._has_no_calls.wait()
        await self._running.wait_for_all()
        while not self._queue.is_idle:  # noqa: ASYNC110 - the last events are on their way
            await asyncio.sleep(0.001)
        if not self._is_terminated.is_set():
            self._queue.close()
            self._poller.join()
            self._is_terminated.set()

    def _on_last_call(self, _: QueueEvent) -> None:
        self._has_no_calls.set()

    async def wait_for_termination(self, timeout: float | None = None) -> bool:
        """Return when the server has stopped, or after `timeout` seconds. Returns whether it still runs."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                await self._is_terminated.wait()
        return not self._is_terminated.is_set()
