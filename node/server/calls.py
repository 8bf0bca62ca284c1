"""Common handling of gRPC requests: admission, size limits, deadlines, and errors as rich statuses.

Requests arrive as bytes, so that a request that is too large or malformed gets an error of this project instead of a
bare status of the library. The REST API calls the same handlers. See docs/protocols/errors.md.
"""

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping
from contextlib import aclosing, closing, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NoReturn, TypeAlias, TypeVar

import grpc
from google.protobuf.message import DecodeError, Message

from ...api.errors import CLUSTER_ID_KEY, InvalidRequest, Overloaded, Reason, RingholdError, cluster_mismatch, error_for
from ...api.limits import KIB, Limits, too_large
from ...api.proto.ringhold.v1 import kv_pb2
from ...api.status import to_grpc_status
from ...ring.access import Permissions
from ..gateway.mutations import MutationRequest
from ..gateway.watch.streams import Watches
from ..runtime.clock import Clock
from ..runtime.event_loop import idle_s
from ..runtime.supervisor import Supervisor
from .access.access_control import CHANGE_METHODS, AccessControl
from .admission import Admission, Lane
from .fair_share import FairShare, overloaded
from .grpc.reception import CallerCheck, ClientMethod
from .grpc.watch_call import WatchCall
from .request_limits import REQUEST_LIMITS, check_field_count
from .unread_answers import CALL_BYTES, SMALL_ANSWER_BYTES_MAX, UnreadAnswers

RESPONSE_MARGIN_S = 0.1
RESPONSE_MARGIN_RATIO = 0.1
"""The response must be ready this share of the timeout before the deadline, but at most RESPONSE_MARGIN_S."""

SMALL_REQUEST_BYTES_MAX = 16 * KIB
"""A larger request is parsed only for a known user: parsing can't be sliced, and takes up to 30 times its size."""

OPERATOR_SERVICES = ("ringhold.v1.Cluster/", "ringhold.v1.Auth/")
"""Their requests may use a part of the reserve even if their caller has used up the limit."""

UnaryCall: TypeAlias = Callable[[bytes, "grpc.aio.ServicerContext[bytes, bytes]"], Awaitable[bytes]]
RequestMessage = TypeVar("RequestMessage", bound=Message)


@dataclass(slots=True)
class CallCounters:
    """Finished requests by method and reason ("OK" for success), and the requests in flight."""

    unread_answers: UnreadAnswers
    finished: dict[tuple[str, str], int] = field(default_factory=dict)
    in_flight: int = 0

    def count(self, method: str, reason: str) -> None:
        key = (method, reason)
        self.finished[key] = self.finished.get(key, 0) + 1


class GrpcCalls:
    """Admits requests and converts errors into gRPC statuses."""

    def __init__(
        self,
        *,
        check_ready: Callable[[], None],
        cluster_id: Callable[[], str],
        limits: Limits,
        clock: Clock,
        supervisor: Supervisor,
        access: AccessControl | None,
    ) -> None:
        """If `access` is None, every request is allowed."""
        self.counters = CallCounters(UnreadAnswers(limits.unread_answer_bytes_max))
        self._share = FairShare(limits.requests_in_flight_max)
        self.admission = Admission(bytes_max=limits.request_bytes_in_flight_max, clock=clock, idle_s=idle_s)
        self._access = access
        self._check_ready = check_ready
        self._cluster_id = cluster_id
        self._accepted_cluster_id = ""
        self._limits = limits
        self._clock = clock
        self._supervisor = supervisor

    def service(
        self,
        service: str,
        methods: Mapping[str, tuple[type[Message], Callable[..., Awaitable[Message]]]],
        streams: Mapping[str, tuple[type[Message], Callable[[Any], AsyncGenerator[Message, None]]]] | None = None,
        watches: Watches | None = None,
    ) -> grpc.GenericRpcHandler:
        """Build a gRPC service from each method's request type and the function that responds within a deadline.

        A method in `streams` responds without a deadline. Its stream ends when the client disconnects. `watches` adds
        the method Watch. The functions of `CHANGE_METHODS` take the author of the change as a third argument.
        """
        handlers: dict[str, grpc.RpcMethodHandler[Any, Any]] = {
            name: grpc.unary_unary_rpc_method_handler(self._unary(f"{service}/{name}", request_type, handler))
            for name, (request_type, handler) in methods.items()
        }
        for name, (request_type, stream) in (streams or {}).items():
            handlers[name] = grpc.unary_stream_rpc_method_handler(
                self._streaming(f"{service}/{name}", request_type, stream), response_serializer=serialize
            )
        if watches is not None:
            handlers["Watch"] = grpc.stream_stream_rpc_method_handler(self._watch(f"{service}/Watch", watches))
        guarded: dict[str, Any] = {
            name: ClientMethod(handler, self._caller_check(f"{service}/{name}")) for name, handler in handlers.items()
        }
        return grpc.method_handlers_generic_handler(service, guarded)

    def _caller_check(self, method: str) -> CallerCheck:
        access = self._access

        def check(context: Any) -> Exception | None:
            try:
                self._admit(context)
                if access is not None:
                    access.authenticate(method, context)
            except Exception as error:
                return error
            return None

        def caller(context: Any) -> str:
            with suppress(RingholdError):  # the rules have changed since the check; the handler reports it
                return caller_of(None if access is None else access.authenticate(method, context), context)
            return caller_of(None, context)

        return CallerCheck(check, caller, lambda context, error: self._abort(context, method, error))

    def _watch(self, method: str, watches: Watches) -> Callable[[AsyncIterator[bytes], Any], Awaitable[None]]:
        counters, access, unread = self.counters, self._access, self.counters.unread_answers

        async def call(requests: AsyncIterator[bytes], context: Any) -> None:
            def authorize(request: kv_pb2.WatchRequest | None) -> Permissions | None:
                if access is None:
                    return None
                if request is None:
                    return access.authenticate(method, context)
                return access.authorize(method, request, context)

            counters.in_flight += 1
            counted = ""
            try:
                caller = self.identify(method, context)
                self._share.admit(caller, counters.in_flight)
                counted = caller
                with closing(watches.open(caller)) as stream:
                    served = WatchCall(
                        stream=stream, authorize=authorize, context=context, unread=unread, caller=caller
                    )
                    await served.run(requests, partial(self._parse, method, kv_pb2.WatchRequest, context))
                counters.count(method, "OK")
            except Exception as error:
                if not context.done():  # else the client has gone during a read or a write
                    await self._abort(context, method, error)
            finally:
                counters.in_flight -= 1
                if counted:
                    self._share.remove(counted)

        return call

    def _streaming(
        self,
        method: str,
        request_type: type[RequestMessage],
        handler: Callable[[RequestMessage], AsyncGenerator[Message, None]],
    ) -> Callable[[bytes, "grpc.aio.ServicerContext[bytes, Message]"], Awaitable[None]]:
        counters, access = self.counters, self._access

        async def call(encoded: bytes, context: "grpc.aio.ServicerContext[bytes, Message]") -> None:
            counters.in_flight += 1
            try:
                self._admit(context)
                request = self._parse(method, request_type, context, encoded)
                if access is not None:
                    access.authorize(method, request, context)
                async with aclosing(handler(request)) as messages:
                    async for message in messages:
                        await context.write(message)
                counters.count(method, "OK")
            except Exception as error:
                await self._abort(context, method, error)
            finally:
                counters.in_flight -= 1

        return call

    def _unary(
        self,
        method: str,
        request_type: type[RequestMessage],
        handler: Callable[..., Awaitable[Message]],
    ) -> UnaryCall:
        counters, access = self.counters, self._access
        is_restricted, is_change = access is not None and method in access.restricted, method in CHANGE_METHODS
        unread, share, counted_from = counters.unread_answers, self._share, self._share.counted_from
        headroom = share.operator_headroom if method.startswith(OPERATOR_SERVICES) else 0

        async def call(encoded: bytes, context: "grpc.aio.ServicerContext[bytes, bytes]") -> bytes:
            counters.in_flight += 1
            counted = ""
            try:
                self._admit(context)
                request = self._parse(method, request_type, context, encoded)
                permissions = None if access is None else access.authorize(method, request, context)
                if counters.in_flight > counted_from:
                    caller = caller_of(permissions, context)
                    share.admit(caller, counters.in_flight - headroom)
                    counted = caller
                if unread.bytes:
                    unread.check(lambda: caller_of(permissions, context))
                deadline = self._deadline(context)
                if is_change:
                    change = partial(handler, request, deadline)
                    response = await (
                        access.run_change(method, permissions, request, context, change) if access else change(None)
                    )
                elif access is None or permissions is None or not is_restricted:
                    response = await handler(request, deadline)
                else:
                    response = await access.run_restricted(
                        method, permissions, request, context, lambda allowed, *user: handler(allowed, deadline, *user)
                    )
                answer = response.SerializeToString()
                if len(answer) > SMALL_ANSWER_BYTES_MAX:
                    self.check_room(request, caller_of(permissions, context))
                    self.hold(len(answer), caller_of(permissions, context), context)
                elif getattr(context, "has_unsent_answers", True):
                    self.hold(len(answer) + CALL_BYTES, caller_of(permissions, context), context)
                counters.count(method, "OK")
                return answer
            except Exception as error:
                await self._abort(context, method, error)
            finally:
                counters.in_flight -= 1
                if counted:
                    share.remove(counted)

        lane = self.admission.lane_of(method)
        return call if lane is None else self._in_lane(method, lane, call)

    def _in_lane(self, method: str, lane: Lane, serve: UnaryCall) -> UnaryCall:
        """Serve each request when it has its turn. Until then it is not parsed, so that a refusal is cheap (P13)."""
        now = self._clock.now

        async def call(encoded: bytes, context: "grpc.aio.ServicerContext[bytes, bytes]") -> bytes:
            if has_waited := not lane.try_start(size := len(encoded)):
                await self._wait_for_turn(method, lane, size, context)
            started_at = now()
            try:
                if has_waited and context.done():  # gRPC cancels the handler of a client that has gone, REST does not
                    await self._abort(context, method, error_for(Reason.TIMED_OUT, "the client has gone"))
                return await serve(encoded, context)
            finally:
                lane.finish(size, started_at)

        return call

    async def _wait_for_turn(self, method: str, lane: Lane, size: int, context: Any) -> None:
        self.counters.in_flight += 1
        try:
            caller = self.identify(method, context)
            self._share.admit(caller, self.counters.in_flight)
            try:
                await lane.wait(size, caller, self._deadline(context) - self._clock.now())
            finally:
                self._share.remove(caller)
        except Exception as error:
            await self._abort(context, method, error)
        finally:
            self.counters.in_flight -= 1

    def identify(self, method: str, context: Any) -> str:
        """The caller of a request that has not been read yet. Raises RingholdError if it is refused in any case."""
        self._admit(context)
        return caller_of(None if self._access is None else self._access.authenticate(method, context), context)

    def admit_body(self, size: int, caller: str, context: Any) -> None:
        """Count a request whose body is still arriving like one whose answer is not read. Raises Overloaded."""
        self.counters.unread_answers.check(lambda: caller)
        self._share.admit(caller, self.counters.in_flight + 1)
        self.hold(size, caller, context)
        self._share.remove(caller)

    def check_room(self, request: Message, caller: str) -> None:
        """Raises RingholdError if there is no room for a large answer."""
        try:
            self.counters.unread_answers.check(lambda: caller)
        except Overloaded as error:
            if has_mutations(request):
                raise error_for(Reason.UNKNOWN, f"the request was processed, but {error}") from error
            raise

    def hold(self, size: int, caller: str, context: Any) -> None:
        """Count a request as in flight until the client has read the answer."""
        remove = self.counters.unread_answers.add(caller, size)
        self.counters.in_flight += 1
        self._share.add(caller)

        def release(_: object) -> None:
            self.counters.in_flight -= 1
            self._share.remove(caller)
            remove()

        context.add_done_callback(release)

    async def _abort(self, context: "grpc.aio.ServicerContext[Any, Any]", method: str, error: Exception) -> NoReturn:
        """End a request with an error. One that no handler expects is a bug, and must not stop the node (P11)."""
        if not isinstance(error, RingholdError):
            self._supervisor.report_request_error(method, error)
            error = error_for(Reason.UNKNOWN, "the node failed to process the request; its log has the error")
        self.counters.count(method, error.reason)
        # A future that has raised the error would keep the request and the call in a reference cycle, and gRPC refuses
        # all calls of a connection on which too many old ones still exist.
        error.__traceback__ = None
        await abort(context, error)

    def _admit(self, context: "grpc.aio.ServicerContext[Any, Any]") -> None:
        self._check_ready()
        for key, value in context.invocation_metadata() or ():
            if key == CLUSTER_ID_KEY and value != self._accepted_cluster_id:
                self._check_cluster(str(value))
        if self.counters.in_flight > self._share.hard_max:
            raise overloaded(self._share.hard_max)

    def _check_cluster(self, client_cluster_id: str) -> None:
        """Refuse a client of another cluster (P10). The id that is accepted once is the node's own, and stays that."""
        cluster_id = self._cluster_id()
        if client_cluster_id != cluster_id:
            raise cluster_mismatch(cluster_id, client_cluster_id)
        self._accepted_cluster_id = cluster_id

    def _parse(self, method: str, request_type: type[RequestMessage], context: Any, encoded: bytes) -> RequestMessage:
        """The request, if it is within the limits for a whole one. Raises RingholdError."""
        if (size := len(encoded)) > self._limits.message_bytes_max:
            raise too_large(Reason.MESSAGE_TOO_LARGE, "the message", size, self._limits.message_bytes_max)
        if size > SMALL_REQUEST_BYTES_MAX:
            if self._access is not None:
                self._access.authenticate(method, context)
            check_field_count(encoded, request_type, self._limits)
        try:
            request = request_type.FromString(encoded)
        except DecodeError as error:
            raise InvalidRequest(
                Reason.MESSAGE_MALFORMED, f"the message is not a valid {request_type.DESCRIPTOR.full_name}"
            ) from error
        if request_type in REQUEST_LIMITS:
            REQUEST_LIMITS[request_type](request, self._limits)
        return request

    def _deadline(self, context: "grpc.aio.ServicerContext[Any, Any]") -> float:
        """The time by which the response must be ready. It is before the client's deadline, so that errors arrive.

        Raises TimedOut if the deadline has passed already, for example in the queue of gRPC.
        """
        remaining_s = context.time_remaining()
        requested_s = self._limits.deadline_default_s if remaining_s is None else remaining_s
        if requested_s <= 0:
            raise error_for(Reason.TIMED_OUT, "the deadline passed before the node could begin; nothing was applied")
        allowed_s = min(requested_s, self._limits.deadline_max_s)
        return self._clock.now() + allowed_s - min(RESPONSE_MARGIN_S, RESPONSE_MARGIN_RATIO * allowed_s)


async def abort(context: "grpc.aio.ServicerContext[Any, Any]", error: RingholdError) -> NoReturn:
    """End the request with the status of the error."""
    await context.abort_with_status(to_grpc_status(error))


def caller_of(permissions: Permissions | None, context: Any) -> str:
    """Who shares limits: a user, or all clients at an address if there are no users."""
    if permissions is not None:
        return permissions.user
    address: str = context.peer()
    return address.rpartition(":")[0]  # without the port


def has_mutations(request: Message) -> bool:
    """Whether the request may have changed something, if it is one of those that can have a large answer."""
    if isinstance(request, MutationRequest | kv_pb2.TransactRequest | kv_pb2.DeleteRangeRequest):
        return True
    return isinstance(request, kv_pb2.BatchRequest) and any(
        operation.WhichOneof("kind") != "get" for operation in request.operations
    )


def serialize(message: Message) -> bytes:
    return message.SerializeToString()
