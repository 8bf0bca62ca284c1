"""Converts errors to gRPC statuses and back, with the table of api/errors.py.

An error is sent as a google.rpc.Status with exactly one ErrorInfo, so that clients in any language can read its reason.
An operation of a batch has the same fields in an OperationError. See docs/reference/grpc.md.
"""

from typing import Protocol, cast

import grpc
from google.protobuf.message import DecodeError
from google.rpc.error_details_pb2 import ErrorInfo
from google.rpc.status_pb2 import Status
from grpc_status import rpc_status

from ...api.errors import DOMAIN, KeyNotFound, Reason, RingholdError, code_of, error_for
from ...api.proto.ringhold.v1.kv_pb2 import OperationError

CONNECT_FAILURE_PREFIXES = (
    "failed to connect",
    "errors resolving",
    "dns resolution failed",
    "name resolution",
    "empty address list",
)
"""The beginnings, in lower case, of gRPC's details for UNAVAILABLE if the call was never sent."""

REFUSED_STREAM = "RST_STREAM with error code 7"
"""HTTP/2's REFUSED_STREAM: the server did not process the call, because too many were open (RFC 9113, section 8.7)."""


MESSAGE_BYTES_MAX = 600
DETAILS_BYTES_MAX = 3_000
DETAIL_OVERHEAD_BYTES = 8
"""gRPC clients accept 8 KiB of trailers by default, and lose the code and the reason of a larger status. The message is
there with up to three characters for each byte, and again in base64, with the details: 6,600 bytes at most."""

BODY_MESSAGE_BYTES_MAX = 2_000
"""The limit for a message in the body of a response: that of a REST request, or of one operation of a batch."""

LOGGED_REFUSALS = frozenset(
    {
        Reason.REQUEST_ID_REUSED,
        Reason.REQUEST_ABORTED,
        Reason.CONDITION_NOT_MET,
        Reason.DUPLICATE_VALUE,
        Reason.QUOTA_EXCEEDED,
        Reason.READ_ONLY,
        Reason.NOT_A_NUMBER,
        Reason.RECORD_NOT_INDEXABLE,
        Reason.RECORD_NOT_PATCHABLE,
        Reason.PATCHES_TOO_LARGE,
        Reason.NUMBER_OUT_OF_RANGE,
    }
)
"""Refusals that come from the group's log."""

CODE_REFUSALS = frozenset(
    {
        Reason.UNIMPLEMENTED,
        Reason.UNAUTHENTICATED,
        Reason.PERMISSION_DENIED,
        Reason.KEY_NOT_FOUND,
        Reason.MESSAGE_MALFORMED,
    }
)
"""The final errors that a server's gRPC code alone can stand for."""


class FailedCall(Protocol):
    """The common part of the errors of grpc and grpc.aio."""

    def code(self) -> grpc.StatusCode: ...
    def details(self) -> str | None: ...


def is_logged(error: RingholdError) -> bool:
    """Whether the error of a write is its outcome in the log, and so holds for all attempts with its request ID."""
    return isinstance(error, KeyNotFound) or error.reason in LOGGED_REFUSALS or "branch" in error.details


def as_repeatable(error: RingholdError) -> RingholdError:
    """The error of a write whose caller has given it a request ID, and may therefore retry it. See `code_of`."""
    if error.reason != Reason.IN_DOUBT or "cut_off" not in error.details:
        return error
    return error_for(error.reason, error.message, {**error.details, "repeatable": "true"})


def to_status(error: RingholdError) -> Status:
    """Converts an error to a google.rpc.Status with all of its details."""
    status = Status(code=code_of(error), message=error.message)
    status.details.add().Pack(ErrorInfo(domain=DOMAIN, reason=error.reason, metadata=error.details))
    return status


def to_grpc_status(error: RingholdError) -> grpc.Status:
    """Converts an error to the type that `context.abort_with_status` takes. Shortens what is too long for trailers."""
    return rpc_status.to_status(to_status(shortened(error)))


def shortened(error: RingholdError) -> RingholdError:
    """The error within MESSAGE_BYTES_MAX and DETAILS_BYTES_MAX. The detail `truncated` names the details that were cut.

    Short details have precedence. A list keeps its first items. Any other value is left out, because a part of a key
    would be another key.
    """
    message, details, truncated, room = shortened_text(error.message), {}, [], DETAILS_BYTES_MAX
    for name, value in sorted(error.details.items(), key=lambda detail: len(detail[1])):
        room -= len(name) + DETAIL_OVERHEAD_BYTES
        kept = value
        if len(value.encode()) > room:
            kept = value.encode()[: max(0, room)].rpartition(b",")[0].decode()
            truncated.append(name)
        if kept or not value:
            details[name] = kept
        room -= len(kept.encode())
    if truncated:
        details["truncated"] = ",".join(truncated)
    return type(error)(error.reason, message, details) if truncated or message != error.message else error


def shortened_text(text: str, bytes_max: int = MESSAGE_BYTES_MAX) -> str:
    """A message that may quote a long input, without its middle. The end often says what to do.

    >>> shortened_text("there is no field aaaaaaaaaa: use b", 20)
    'there is n...aaa: use b'
    """
    if len(encoded := text.encode(errors="replace")) <= bytes_max:
        return text
    half = bytes_max // 2
    return f"{encoded[:half].decode(errors='ignore')}...{encoded[-half:].decode(errors='ignore')}"


def from_status(status: Status) -> RingholdError | None:
    """Returns the error in a status. None if the status does not come from Ringhold."""
    for detail in status.details:
        found = ErrorInfo()
        if detail.Unpack(found) and found.domain == DOMAIN:
            return error_for(found.reason, status.message, found.metadata, code=status.code)
    return None


def to_operation_error(error: RingholdError) -> OperationError:
    message = shortened_text(error.message, BODY_MESSAGE_BYTES_MAX)
    return OperationError(code=code_of(error), message=message, reason=error.reason, metadata=error.details)


def from_operation_error(error: OperationError) -> RingholdError:
    return error_for(error.reason, error.message, error.metadata, code=error.code)


def from_rpc_error(error: grpc.RpcError) -> RingholdError:
    """Converts the error of a failed call, including errors that gRPC itself raised.

    The latter are `InDoubt` (NO_ANSWER, CONNECTION_LOST, UNKNOWN) if the call may have reached a node, and
    `Unavailable` (NO_ENDPOINT) if no node processed it.
    """
    if (detailed := _from_details(error)) is not None:
        return detailed
    bare = _from_code(cast("FailedCall", error))
    bare._is_bare = True  # noqa: SLF001
    return bare


def is_bare_refusal(error: RingholdError) -> bool:
    """Whether a server has refused a call with only a gRPC code, so that it may be another service than Ringhold."""
    return error._is_bare and error.reason in CODE_REFUSALS  # noqa: SLF001


def _from_details(error: grpc.RpcError) -> RingholdError | None:
    try:
        status = rpc_status.from_call(cast("grpc.Call", error))
    except ValueError, DecodeError:  # the details are damaged, or a proxy changed the code: only the code is usable
        return None
    return from_status(status) if status else None


def _from_code(call: FailedCall) -> RingholdError:
    details = call.details() or ""
    match call.code():
        case grpc.StatusCode.UNAVAILABLE if details.lower().startswith(CONNECT_FAILURE_PREFIXES):
            return error_for(Reason.NO_ENDPOINT, f"can't connect to the node: {details}")
        case grpc.StatusCode.UNAVAILABLE if REFUSED_STREAM in details:
            return error_for(Reason.NO_ENDPOINT, f"the node refused another call on this connection: {details}")
        case grpc.StatusCode.UNAVAILABLE | grpc.StatusCode.CANCELLED:
            return error_for(Reason.CONNECTION_LOST, f"the connection was lost before the answer arrived: {details}")
        case grpc.StatusCode.DEADLINE_EXCEEDED:
            return error_for(Reason.NO_ANSWER, "no answer came in time")
        case grpc.StatusCode.RESOURCE_EXHAUSTED if "larger than max" in details:
            return error_for(Reason.MESSAGE_TOO_LARGE, f"the message is too large: {details}")
        case grpc.StatusCode.INVALID_ARGUMENT:
            return error_for(Reason.MESSAGE_MALFORMED, details)
        case grpc.StatusCode.NOT_FOUND:
            return error_for(Reason.KEY_NOT_FOUND, details or "there is no such key")
        case grpc.StatusCode.UNAUTHENTICATED | grpc.StatusCode.PERMISSION_DENIED as code:
            return error_for(code.name, details)
        case grpc.StatusCode.UNIMPLEMENTED:
            advice = "upgrade the nodes if they run an earlier release, or check the address"
            return error_for(Reason.UNIMPLEMENTED, f"the endpoint does not know this call ({details}): {advice}")
        case code:
            return error_for(Reason.UNKNOWN, f"the call failed with {code.name}: {details}")
