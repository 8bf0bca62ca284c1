"""The gRPC services for clients: each handler passes its call to the dispatcher, and an error back as a rich status.

Requests arrive as bytes, so that one that is too large or malformed gets an error of this project instead of a bare
status of the library.

Objects of `grpc.aio` belong to the event loop that created them, and a node must never fork.
"""

from collections import defaultdict
from collections.abc import AsyncIterator
from functools import lru_cache
from typing import Any, NoReturn

import grpc

from ....api._internal.wire.status import to_grpc_status
from ....api.errors import Reason, RingholdError, error_for
from ...tls.node_tls import subject_of_caller
from ..access.caller import Caller
from ..admission.unread_answers import CALL_BYTES, SMALL_ANSWER_BYTES_MAX
from ..dispatcher import Dispatcher
from ..methods import Method
from .reception import CallerCheck, ClientMethod

OVERLOADED_STATUSES_MAX = 64
"""An overloaded node sends the same few statuses again and again, so it keeps this many encoded."""


def client_services(dispatcher: Dispatcher) -> list[grpc.GenericRpcHandler]:
    """The services of all methods that the dispatcher has."""
    services: dict[str, dict[str, Any]] = defaultdict(dict)
    for method in dispatcher.handlers:
        service, _, name = method.name.partition("/")
        front = GrpcMethod(dispatcher, method)
        handler: grpc.RpcMethodHandler[Any, Any]
        if method.kind == "watch":
            handler = grpc.stream_stream_rpc_method_handler(front.watch)
        elif method.kind == "stream":
            handler = grpc.unary_stream_rpc_method_handler(front.stream)
        else:
            handler = grpc.unary_unary_rpc_method_handler(front.call)
        services[service][name] = ClientMethod(handler, CallerCheck(front.admit, front.refuse))
    return [grpc.method_handlers_generic_handler(service, methods) for service, methods in services.items()]


class GrpcMethod:
    """The handlers of one method. `caller` is what `admit` has returned to the reception; None if there is none."""

    def __init__(self, dispatcher: Dispatcher, method: Method) -> None:
        self._dispatcher = dispatcher
        self._method = method
        self._lane = None if method.lane is None else dispatcher.admission.lanes[method.lane]

    def admit(self, context: Any) -> Caller | Exception:
        headers = context.invocation_metadata() or ()
        caller = Caller(headers, context.peer, lambda: subject_of_caller(context.auth_context()), context.done)
        try:
            self._dispatcher.admit(self._method, caller)
            if self._lane is not None and self._lane.waiting:
                self._dispatcher.check_unreceived(self._method, caller, context.time_remaining())
        except Exception as error:
            return error
        return caller

    async def refuse(self, context: Any, error: Exception) -> NoReturn:
        await abort(context, self._dispatcher.count_error(self._method, error))

    async def call(self, request: bytes, context: Any, caller: Caller | Exception | None = None) -> bytes:
        if isinstance(caller := caller or self.admit(context), Exception):
            await self.refuse(context, caller)
        try:
            response = await self._dispatcher.call(self._method, request, caller, context.time_remaining())
        except RingholdError as error:
            await abort(context, error)
        if len(response) > SMALL_ANSWER_BYTES_MAX:
            context.add_done_callback(self._dispatcher.hold(len(response), caller))
        elif getattr(context, "has_unsent_answers", True):  # grpc.aio does not know
            context.add_done_callback(self._dispatcher.hold(len(response) + CALL_BYTES, caller))
        return response

    async def stream(self, request: bytes, context: Any, caller: Caller | Exception | None = None) -> None:
        if isinstance(caller := caller or self.admit(context), Exception):
            await self.refuse(context, caller)
        try:
            await self._dispatcher.stream(
                self._method, request, caller, lambda response: context.write(response.SerializeToString())
            )
        except RingholdError as error:
            await abort(context, error)

    async def watch(
        self, requests: AsyncIterator[bytes], context: Any, caller: Caller | Exception | None = None
    ) -> None:
        if isinstance(caller := caller or self.admit(context), Exception):
            await self.refuse(context, caller)
        try:
            with self._dispatcher.watch(self._method, caller) as call:
                context.add_done_callback(lambda _: call.forget_unsent())
                await context.send_initial_metadata(())  # grpc.aio can't send a status while they wait with a message
                await call.run(requests, context.write, encoded=True)
        except RingholdError as error:
            await abort(context, error)


async def abort(context: "grpc.aio.ServicerContext[Any, Any]", error: RingholdError) -> NoReturn:
    # A future that has raised the error would keep the request and the call in a reference cycle, and gRPC refuses
    # all calls of a connection on which too many old ones still exist.
    error.__traceback__ = None
    if error.reason == Reason.OVERLOADED:
        await context.abort_with_status(overloaded_status(error.message, *error.details.items()))
    await context.abort_with_status(to_grpc_status(error))


@lru_cache(maxsize=OVERLOADED_STATUSES_MAX)
def overloaded_status(message: str, *details: tuple[str, str]) -> grpc.Status:
    return to_grpc_status(error_for(Reason.OVERLOADED, message, dict(details)))
