"""Takes each client request from an interface (gRPC, direct, REST or console) to its handler in methods.py.

All interfaces share these rules: readiness, authentication, permissions, limits, deadlines, the audit log and metrics.
An interface describes the client as a `Caller`, and calls `admit` before it receives the request, so that a refusal is
cheap. It then passes the request to `call`, `stream` or `watch`. Start reading at `Dispatcher.call`.

Three limits protect the node from overload:

* A *lane* is the queue for one kind of request, such as writes. It runs only as many as the node completes quickly
  (admission/admission.py). A Get has no lane.
* The *fair share* divides the requests in flight between callers, once the node is busy (admission/fair_share.py).
* A response is *held*, which means that its memory is counted, until the client has read it. A caller with too many
  unread bytes is refused (admission/unread_answers.py).

A *stock client* is a gRPC client other than Ringhold's own. It may not try another node after a refusal, so it is still
served while the node starts or stops. docs/reference/errors.md lists the errors.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import aclosing, closing, contextmanager, suppress
from functools import partial
from math import inf
from typing import Any, Protocol, TypeAlias, cast, overload

from google.protobuf.message import DecodeError, Message

from ...api.errors import (
    CLUSTER_ID_KEY,
    InDoubt,
    InvalidRequest,
    Overloaded,
    Reason,
    RingholdError,
    Unavailable,
    cluster_mismatch,
    error_for,
)
from ...api.limits import KIB, Limits, too_large
from ...api.proto.ringhold.v1 import kv_pb2
from ...core.wire.status import as_repeatable
from ...ring.access import Permissions
from ..base.runtime.clock import Clock
from ..base.runtime.event_loop import idle_s
from ..base.runtime.events import EventLog
from ..base.runtime.supervisor import Supervisor
from . import earlier_clients
from .access.access_control import AccessControl, Handler
from .access.caller import Caller
from .access.reserved_names import ReservedNames
from .admission.admission import Admission
from .admission.fair_share import FairShare, overloaded
from .admission.field_count import check_field_count
from .admission.lane_change import LaneChange, check_caller_present
from .admission.unread_answers import SMALL_ANSWER_BYTES_MAX, UnreadAnswers
from .methods import KV, METHODS, Method, may_have_written
from .metrics.call_counters import OK, CallCounters
from .metrics.observer import EndedRequest, RequestObserver
from .repeated_calls import correct_repeated_batch, previous_attempts
from .request_ids import RequestIds
from .watch_call import WatchCall

RESPONSE_MARGIN_S = 0.1
RESPONSE_MARGIN_RATIO = 0.1
"""The response must be ready this share of the timeout before the deadline, but at most RESPONSE_MARGIN_S."""

SMALL_REQUEST_BYTES_MAX = 16 * KIB
"""The fields of a larger request are counted first: parsing can't be sliced, and takes up to 30 times its size."""

START_WAIT_S_MAX = 10.0
START_WAIT_RATIO = 0.8
"""A stock client's call waits this share of its timeout for a starting node, at most START_WAIT_S_MAX. The rest is for
the request itself, or for a retry at another node."""

NEVER_SAMPLED = -1
"""Stands for the requests until the next sample while there is no observer. Counting it down never reaches 0."""

Release: TypeAlias = Callable[..., None]
"""Releases what `Dispatcher.hold` has counted. It ignores its arguments."""


class Lifecycle(Protocol):
    """The node's start and stop, during which stock clients are served while `check_ready` refuses all others."""

    @property
    def startup_ended(self) -> asyncio.Event:
        """Set when the node is ready for the first time, or stops before that."""

    @property
    def is_finishing_requests(self) -> bool:
        """Whether the node is stopping, but can still complete requests."""


class Dispatcher:
    """Serves the methods in `handlers`. `call`, `stream` and `watch` raise only RingholdError, which they count."""

    _observer: RequestObserver

    def __init__(
        self,
        *,
        handlers: Mapping[Method, Any],
        access: AccessControl,
        check_ready: Callable[[], None],
        cluster_id: Callable[[], str],
        limits: Limits,
        clock: Clock,
        supervisor: Supervisor,
        warn: EventLog,
        lifecycle: Lifecycle | None = None,
    ) -> None:
        self.is_starting = lifecycle is not None
        """Whether a gRPC call may need `wait_for_start`."""
        self._lifecycle = lifecycle
        self.handlers = handlers
        self.counters = CallCounters(UnreadAnswers(limits.unread_answer_bytes_max))
        self.admission = Admission(
            bytes_max=limits.request_bytes_in_flight_max,
            requests_max=limits.requests_in_flight_max,
            clock=clock,
            idle_s=idle_s,
        )
        self._fair_share = FairShare(limits.requests_in_flight_max)
        self._access = access
        self._reserved_names = ReservedNames(find=self._may_have_entries, clock=clock)
        self._request_ids = RequestIds(limits=limits, counters=self.counters, clock=clock, warn=warn)
        self._check_ready = check_ready
        self._cluster_id = cluster_id
        self._accepted_cluster_id = ""
        self._limits = limits
        self._clock = clock
        self._supervisor = supervisor
        self._until_sample = NEVER_SAMPLED
        """The number of requests until the observer gets the next one as a sample."""
        self._observed_from_s = inf
        """The observer also gets every request that takes at least this long."""

    def report_to(self, observer: RequestObserver) -> None:
        """Have `call` pass a sample of its requests, and the slow ones, to an observer."""
        self._observer, self._until_sample, self._observed_from_s = observer, 1, observer.ended_from_s

    def admit(self, method: Method, caller: Caller) -> None:
        """Identify a caller. Raises RingholdError, for the interface to count, if all its requests would be refused."""
        try:
            self._check_ready()
        except Unavailable:
            if not self._serves_while_stopping(method, caller):
                raise
        for key, value in caller.headers:
            if key == CLUSTER_ID_KEY and value != self._accepted_cluster_id:
                if value != (cluster_id := self._cluster_id()):  # P10
                    raise cluster_mismatch(cluster_id, str(value))
                self._accepted_cluster_id = cluster_id  # a node never changes its cluster
        if self.counters.in_flight > self._fair_share.hard_max:
            raise overloaded(self._fair_share.hard_max)
        self._access.identify(method, caller)

    @overload
    async def call(self, method: Method, request: bytes, caller: Caller, timeout_s: float | None) -> bytes: ...
    @overload
    async def call(self, method: Method, request: Message, caller: Caller, timeout_s: float | None) -> Any: ...
    async def call(  # noqa: C901, PLR0912, PLR0915 - a further function or coroutine would cost each request
        self, method: Method, request: bytes | Message, caller: Caller, timeout_s: float | None
    ) -> bytes | Message:
        """Run an admitted caller's request, and return the response. A request in bytes gets a response in bytes.

        The interface must `hold` a response of more than SMALL_ANSWER_BYTES_MAX, before any other task runs.
        """
        counters, unread = self.counters, self.counters.unread_answers
        method_counters = counters.methods[method.name]
        size = len(request) if isinstance(request, bytes) else request.ByteSize()
        lane = None if method.lane is None else self.admission.lanes[method.lane]
        arrived_at = self._clock.now()
        started_at = change = message = response = None  # until the request gets that far
        deadline, fair_share_name, request_id, reason = 0.0, "", b"", "CANCELLED"
        counters.in_flight += 1
        try:
            # 1. Take a turn. The request is not parsed until it has one, so that a refusal is cheap (P13).
            deadline = arrived_at + self._time_allowed_s(timeout_s)
            if counters.in_flight > self._fair_share.counted_from:  # the node is busy
                fair_share_name = self._take_fair_share(method, caller)
            if lane is None or lane.try_start(size):
                started_at = arrived_at
            else:
                fair_share_name = fair_share_name or self._take_fair_share(method, caller)
                await lane.wait(size, fair_share_name, deadline - arrived_at, caller.refusals)
                started_at = self._clock.now()
                check_still_awaited(caller, deadline - started_at)
            if method.later_lane is not None:  # a query may turn out to be large, so `change` takes over its turn
                target, without_turn = self.admission.lanes[method.later_lane], self.admission.without_turn
                change = LaneChange(lane, started_at, target, without_turn, size, caller, deadline, self._clock)

            # 2. Check the caller again. Since `admit`, the node may have begun to stop, and the rules may have changed.
            try:
                self._check_ready()
            except Unavailable:
                if not self._serves_while_stopping(method, caller):
                    raise
            self._access.identify(method, caller)
            if unread.bytes:
                unread.check(caller.name)

            # 3. Parse, authorize and run the request.
            message = self._parse(method, request, size)
            request_id, running = self._begin(method, request, message, caller, deadline, arrived_at, change)
            response = await running

            # 4. Encode the response. A large one needs room among the caller's unread responses.
            sent = response.SerializeToString() if isinstance(request, bytes) else response
            if unread.bytes and size_of(sent) > SMALL_ANSWER_BYTES_MAX:
                self._check_room(method, message, caller)
            method_counters.succeeded += 1
            reason = OK
        except Exception as error:
            reason = error.reason if isinstance(error, RingholdError) else Reason.UNKNOWN
            if request_id and isinstance(error, InDoubt):  # with an ID, the client may safely retry elsewhere
                raise self.count_error(method, as_repeatable(error)) from None
            raise self.count_error(method, error) from None
        finally:
            # 5. Release what the request holds, also if it was cancelled, and report it if it was slow.
            took_s = self._clock.now() - arrived_at
            method_counters.latency.observe(took_s)
            counters.in_flight -= 1
            if fair_share_name:
                self._fair_share.remove(fair_share_name)
            if change is not None:
                started_at = change.finish()
            elif lane is not None and started_at is not None:
                lane.finish(size, started_at)
            if took_s >= self._observed_from_s:
                queue_s = 0.0 if lane is None else took_s if started_at is None else started_at - arrived_at
                ended = EndedRequest(method, message, caller, deadline, reason, arrived_at, queue_s, took_s, response)
                self._observer.end(ended)
        return sent

    def _begin(  # noqa: C901 - one condition for each rare case
        self,
        method: Method,
        sent: bytes | Message,
        request: Message,
        caller: Caller,
        deadline: float,
        arrived_at: float,
        change: LaneChange | None,
    ) -> tuple[bytes, Awaitable[Message]]:
        """Authorize a parsed request, and call its handler. Returns its request ID, if any, and the response to await.

        The caller must await that at once, so that the permissions still hold when the handler runs.
        """
        self._until_sample -= 1
        if not self._until_sample:  # for `ringhold top` and for traces
            self._until_sample = self._observer.begin(method, request, caller, deadline, arrived_at)
        if (user := caller.permissions) is not None:
            self._access.authorize(method, request, caller)
        if method.check_stock_request is not None and caller.is_stock_client:
            method.check_stock_request(request)

        handler: Handler = self.handlers[method]
        request_id = b""
        # REST sends messages instead of bytes, and has no such clients.
        if type(request) in earlier_clients.WITH_FILTER and isinstance(sent, bytes):
            earlier_clients.set_as_written(request, caller)
        if method.takes_request_id and caller.is_grpc:  # the ID of a write may be in a header
            request_id = self._request_ids.adopt(method, request, caller)
            if request_id and not hasattr(request, "request_id"):
                handler = partial(handler, request_id=request_id)

        if change is not None:  # a query
            running = handler(request, deadline, user, change)
        elif method.kind == "change":  # it changes nodes, users or indexes, and is audited
            running = self._access.run_change(method, request, caller, deadline, handler)
        elif user is None or not method.takes_user:  # a Get, or any write if there are no users
            running = handler(request, deadline)
        elif needs_further_checks(method, user):
            running = self._run_checked(method, request, caller, deadline, handler)
        else:
            running = handler(request, deadline, user)
        if method.operation_checks is not None and caller.is_grpc and previous_attempts(caller.headers):
            running = corrected_batch(request, running)  # grpc/services.py corrects the errors of whole calls
        return request_id, running

    async def stream(
        self, method: Method, request: bytes | Message, caller: Caller, write: Callable[[Message], Awaitable[None]]
    ) -> None:
        """Pass each response for an admitted caller to `write`. The interface cancels this if the client goes."""
        self.counters.in_flight += 1
        try:
            self._check_ready()
            self._access.identify(method, caller)
            message = self._parse(method, request, size_of(request))
            self._access.authorize(method, message, caller)
            self._access.log_allowed(method, message, caller)
            async with aclosing(self.handlers[method](message)) as responses:
                async for response in responses:
                    await write(response)
            self.counters.methods[method.name].succeeded += 1
        except Exception as error:
            raise self.count_error(method, error) from None
        finally:
            self.counters.in_flight -= 1

    @contextmanager
    def watch(self, method: Method, caller: Caller) -> Iterator[WatchCall]:
        """A stream of watches for an admitted caller, for the interface to run."""

        def parse(request: bytes | Message) -> Any:
            if (size := size_of(request)) > SMALL_REQUEST_BYTES_MAX:  # not for a user who was deleted meanwhile
                self._access.identify(method, caller)
            # The check of its key, value or token refuses an oversized watch alone, and the stream goes on.
            return self._parse(method, request, min(size, self._limits.message_bytes_max))

        def authorize(request: Message | None) -> Permissions | None:
            self._access.identify(method, caller)
            if request is not None:
                self._access.authorize(method, request, caller)
            return caller.permissions

        self.counters.in_flight += 1
        counted_as, unread = "", self.counters.unread_answers
        try:
            counted_as = self._take_fair_share(method, caller)
            with closing(self.handlers[method].open(counted_as)) as stream:
                yield WatchCall(stream=stream, parse=parse, authorize=authorize, unread=unread, caller=counted_as)
            self.counters.methods[method.name].succeeded += 1
        except Exception as error:
            if not counted_as or not caller.has_gone():  # else it has begun, and a read or a write has failed for that
                raise self.count_error(method, error) from None
        finally:
            self.counters.in_flight -= 1
            if counted_as:
                self._fair_share.remove(counted_as)

    # Starting, stopping and early refusals

    async def wait_for_start(self, caller: Caller, timeout_s: float | None) -> None:
        """Hold a stock client's call until the node is ready, for a limited time. `admit` then decides."""
        assert self._lifecycle is not None
        ended = self._lifecycle.startup_ended
        self.is_starting = not ended.is_set()
        if not self.is_starting or not caller.is_stock_client:
            return
        if self.counters.in_flight >= self._limits.requests_in_flight_max:
            return
        wait_s = START_WAIT_S_MAX if timeout_s is None else min(START_WAIT_S_MAX, START_WAIT_RATIO * timeout_s)
        self.counters.in_flight += 1
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(wait_s):
                    await ended.wait()
        finally:
            self.counters.in_flight -= 1

    def _serves_while_stopping(self, method: Method, caller: Caller) -> bool:
        """Whether a stopping node still serves this call. A stock client gets GOAWAY instead of a refusal."""
        if method.kind in {"stream", "watch"}:  # it would end at once, and too late for the client's retry policy
            return False
        return self._lifecycle is not None and self._lifecycle.is_finishing_requests and caller.is_stock_client

    def check_unreceived(self, method: Method, caller: Caller, timeout_s: float | None) -> None:
        """Refuse a request before receiving it if its lane is full. The interface counts the RingholdError.

        This is for interfaces where receiving a request is much of the cost of refusing it (P13).
        """
        assert method.lane is not None, "only a method with a lane waits"
        try:
            self.admission.lanes[method.lane].check_unreceived(
                caller.name, self._time_allowed_s(timeout_s), caller.refusals
            )
        except RingholdError:
            self.counters.methods[method.name].latency.observe(0.0)  # alerts divide the refusals by this count
            raise

    # The memory of responses that clients have not read yet

    def hold(self, size: int, caller: Caller) -> Release:
        """Count a request as in flight, and `size` bytes as unread, until the client has read the response."""
        name = caller.name
        remove = self.counters.unread_answers.add(name, size)
        self.counters.in_flight += 1
        self._fair_share.add(name)

        def release(*_: object) -> None:
            self.counters.in_flight -= 1
            self._fair_share.remove(name)
            remove()

        return release

    def hold_unfinished(self, size: int, caller: Caller) -> Release:
        """Count the memory of an answer that takes several calls to build. Raises Overloaded."""
        unread = self.counters.unread_answers
        unread.check(caller.name)
        return self.hold(min(size, unread.unfinished_bytes_max), caller)

    def hold_growth(self, counted: int, size: int, caller: Caller) -> Release:
        """Count the rest of an answer that has grown from `counted` bytes to `size`. Raises Overloaded."""
        # The caller's other answers may have taken the room while this one was converted.
        self.counters.unread_answers.check(caller.name, own_bytes=counted)
        return self.hold(size - counted, caller)

    def hold_body(self, size: int, caller: Caller) -> Release:
        """Count a request that is still arriving like one whose response is not read. Raises Overloaded."""
        self.counters.unread_answers.check(name := caller.name)
        self._fair_share.admit(name, self.counters.in_flight + 1)  # only to raise; `hold` counts it
        self._fair_share.remove(name)
        return self.hold(size, caller)

    # Steps of a call

    def count_error(self, method: Method, error: Exception) -> RingholdError:
        """Count an error, and return it for the client. An unexpected one, a bug, must not stop the node (P11)."""
        if not isinstance(error, RingholdError):
            self._supervisor.report_request_error(method.name, error)
            error = error_for(Reason.UNKNOWN, "the node failed to process the request; its log has the error")
        self.counters.count_failure(method.name, error.reason)
        return error

    async def _run_checked(
        self, method: Method, request: Message, caller: Caller, deadline: float, handler: Handler
    ) -> Message:
        """Run a user's batch or write, after the checks that go beyond `authorize`."""
        if method.operation_checks is not None:
            assert isinstance(request, kv_pb2.BatchRequest)
            return await self._access.run_batch(method, request, caller, deadline, handler, self._reserved_names)
        await self._access.check_names(method, request, caller, deadline, self._reserved_names)
        return await handler(request, deadline, caller.permissions)

    async def _may_have_entries(self, name: str, deadline: float, user: Permissions) -> bool:
        """Whether the user may find entries in an index. It calls the handler directly, so no client limit applies."""
        query = kv_pb2.GetByIndexRequest(index=name, range={}, limit=1, allow_partial=True)
        page = await self.handlers[METHODS[f"{KV}/GetByIndex"]](query, deadline, user)
        # A partition without a leader must not fail the writes to the others.
        return bool(page.matches or page.next_page_token or page.missing_partitions)

    def _time_allowed_s(self, timeout_s: float | None) -> float:
        """The time until the response must be ready. It is less than the client's timeout, so that errors arrive."""
        if timeout_s is None:
            timeout_s = self._limits.deadline_default_s
        elif timeout_s <= 0:  # for example after a long time in the queue of gRPC
            raise too_late()
        # Without `min`, whose two calls are over 2 % of the instructions of a Get.
        allowed_s = timeout_s if timeout_s < self._limits.deadline_max_s else self._limits.deadline_max_s  # noqa: FURB136
        margin_s = RESPONSE_MARGIN_RATIO * allowed_s
        return allowed_s - (margin_s if margin_s < RESPONSE_MARGIN_S else RESPONSE_MARGIN_S)  # noqa: FURB136

    def _take_fair_share(self, method: Method, caller: Caller) -> str:
        """Count a request against its caller's fair share, and return the caller's name. Raises Overloaded."""
        share, in_flight = self._fair_share, self.counters.in_flight
        if in_flight > share.hard_max:
            raise overloaded(share.hard_max)
        share.admit(name := caller.name, in_flight - share.operator_headroom if method.is_for_operators else in_flight)
        return name

    def _parse(self, method: Method, request: bytes | Message, size: int) -> Message:
        """The request as a message, if it is within the limits for a whole one. Raises InvalidRequest."""
        limits, request_type = self._limits, method.request_type
        if size > limits.message_bytes_max:
            raise too_large(Reason.MESSAGE_TOO_LARGE, "the message", size, limits.message_bytes_max)
        if isinstance(request, bytes):
            if size > SMALL_REQUEST_BYTES_MAX:
                check_field_count(request, cast("Any", request_type.DESCRIPTOR), method.long_list_reason, limits)
            try:
                request = request_type.FromString(request)
            except DecodeError as error:
                text = f"the message is not a valid {request_type.DESCRIPTOR.full_name}"
                raise InvalidRequest(Reason.MESSAGE_MALFORMED, text) from error
        if method.unwrap is not None:
            request = method.unwrap(request)
        if method.check_lists is not None:
            method.check_lists(request, limits)
        return request

    def _check_room(self, method: Method, request: Message, caller: Caller) -> None:
        """Raises RingholdError if there is no room for a large response."""
        try:
            self.counters.unread_answers.check(caller.name)
        except Overloaded as error:
            if may_have_written(method, request):
                # OVERLOADED would say that nothing was applied.
                raise error_for(Reason.UNKNOWN, f"the request was processed, but {error}") from error
            raise


def needs_further_checks(method: Method, user: Permissions) -> bool:
    """Whether `authorize` is not enough: for a batch, or for a write that could take another user's index name."""
    if method.operation_checks is not None:
        return True
    return method.mutates and bool(user.reserved_names)


async def corrected_batch(request: Message, running: Awaitable[Message]) -> Message:
    """The response to a batch that gRPC has sent before (repeated_calls.py)."""
    response = await running
    assert isinstance(request, kv_pb2.BatchRequest)
    assert isinstance(response, kv_pb2.BatchResponse)
    correct_repeated_batch(request, response)
    return response


def size_of(message: bytes | Message) -> int:
    return len(message) if isinstance(message, bytes) else message.ByteSize()


def check_still_awaited(caller: Caller, left_s: float) -> None:
    """Raises RingholdError if it is pointless to run a request that has waited for its turn."""
    check_caller_present(caller)
    if left_s <= 0:
        raise too_late()


def too_late() -> RingholdError:
    return error_for(Reason.TIMED_OUT, "the deadline passed before the node could begin; nothing was applied")
