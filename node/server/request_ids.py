"""Finds the request ID of a write that arrives over gRPC, in its message or else in the header REQUEST_ID_KEY (P3).

gRPC repeats a call with the same headers, so an interceptor that adds the header makes a retry policy safe for writes.
A call that changes nothing ignores the header. See docs/reference/grpc.md.
"""

import re

from google.protobuf.message import Message

from ...api.errors import InvalidRequest, Reason
from ...api.limits import Limits
from ...api.proto.ringhold.v1 import kv_pb2
from ...core.wire.commands import REQUEST_ID_KEY, REQUEST_ID_PATTERN, request_id_of
from ..base.runtime.clock import Clock
from ..base.runtime.events import EventLog
from ..base.runtime.log_limit import LogRateLimit
from .access.caller import Caller
from .methods import Method, may_have_written
from .metrics.call_counters import CallCounters
from .repeated_calls import PREVIOUS_ATTEMPTS_KEY

REMEDY = (
    f"a write that is retried without an ID can be applied twice: add the header {REQUEST_ID_KEY} to every call, "
    "or remove the writes from the retry policy"
)

_REQUEST_ID = re.compile(REQUEST_ID_PATTERN)


class RequestIds:
    """Gives writes the ID in their header, and reports those that gRPC repeats without one."""

    def __init__(self, *, limits: Limits, counters: CallCounters, clock: Clock, warn: EventLog) -> None:
        self._limits = limits
        self._counters = counters
        self._clock = clock
        self._warn = warn
        self._log_limit = LogRateLimit()

    def adopt(self, method: Method, request: Message, caller: Caller) -> bytes:
        """Return the ID of a request of a method that `takes_request_id`; empty if it has none.

        An ID from the header is also put into the request, if that has the field. Raises InvalidRequest.
        """
        own_id: bytes | None = getattr(request, "request_id", None)
        if own_id:
            return own_id
        texts, is_repeated = retry_headers(caller)
        if not texts:
            if is_repeated and lacks_request_id(method, request):
                self._report_repetition(method, caller)
            return b""
        if not may_have_written(method, request):
            return b""

        request_id = self._parse(texts)
        if own_id is not None:
            setattr(request, "request_id", request_id)  # noqa: B010 - the requests have no common type
        return request_id

    def _parse(self, texts: list[str | bytes]) -> bytes:
        text = str(texts[0])
        if len(texts) > 1 or not _REQUEST_ID.fullmatch(text):
            message = f"the header {REQUEST_ID_KEY} must occur once, with up to 64 bytes in hexadecimal or with a UUID"
            raise InvalidRequest(Reason.ARGUMENT_INVALID, message)
        request_id = request_id_of(text)
        self._limits.check_request_id(request_id)
        return request_id

    def _report_repetition(self, method: Method, caller: Caller) -> None:
        self._counters.repeated_without_id += 1
        name, now = caller.name, self._clock.now()
        self._log_limit.log(
            self._warn, "write_repeated_without_id", name, now, caller=name, method=method.name, remedy=REMEDY
        )


def retry_headers(caller: Caller) -> tuple[list[str | bytes], bool]:
    """The values of a call's header REQUEST_ID_KEY, and whether gRPC has sent the call before."""
    texts, is_repeated = [], False
    for name, value in caller.headers:
        if name == REQUEST_ID_KEY:
            texts.append(value)
        elif name == PREVIOUS_ATTEMPTS_KEY:
            is_repeated = True
    return texts, is_repeated


def lacks_request_id(method: Method, request: Message) -> bool:
    """Whether a request is a write that could have an ID, and has none in its message."""
    own_id: bytes = getattr(request, "request_id", b"")
    if own_id or not method.takes_request_id:
        return False
    if isinstance(request, kv_pb2.BatchRequest):  # each write can have an ID of its own
        for operation in request.operations:
            kind = operation.WhichOneof("kind")
            if kind is not None and kind != "get" and not getattr(operation, kind).request_id:
                return True
        return False
    return may_have_written(method, request)
