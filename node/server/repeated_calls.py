"""Corrects the errors of a write that gRPC has sent before (P3).

Most errors say that nothing was applied, which is true of their own attempt. But gRPC shows its caller only the last
attempt, and an earlier one may have been applied, with its response lost. So if a call is marked as a repetition, its
error says that, in the message and in the detail EARLIER_ATTEMPT. The code and the reason stay, because applications
and retry policies act on them. See docs/reference/grpc.md.
"""

from collections.abc import Iterable

from ...api.errors import InDoubt, RingholdError, number_in
from ...api.proto.ringhold.v1 import kv_pb2
from ...core.wire.status import from_operation_error, is_logged, to_operation_error

PREVIOUS_ATTEMPTS_KEY = "grpc-previous-rpc-attempts"
"""The header that gRPC adds to every attempt of a call but the first."""

EARLIER_ATTEMPT = "earlier_attempt"


def previous_attempts(headers: Iterable[tuple[str, str | bytes]]) -> int:
    """How often gRPC says that it has sent this call before."""
    found = {name: str(value) for name, value in headers if name == PREVIOUS_ATTEMPTS_KEY}
    return number_in(found, PREVIOUS_ATTEMPTS_KEY) or 0


def after_earlier_attempt(error: RingholdError) -> RingholdError:
    """The error of a repeated write, if it describes only its own attempt.

    >>> from ringhold.api.errors import error_for
    >>> after_earlier_attempt(error_for("NO_QUORUM", "no leader answered; nothing was applied")).message
    'in this attempt: no leader answered; nothing was applied. An earlier attempt may have been applied'
    """
    if isinstance(error, InDoubt):
        return error
    message = f"in this attempt: {error.message.rstrip('.')}. An earlier attempt may have been applied"
    return type(error)(error.reason, message, {**error.details, EARLIER_ATTEMPT: "unknown"})


def correct_repeated_batch(request: kv_pb2.BatchRequest, response: kv_pb2.BatchResponse) -> None:
    """Correct the error of each write, unless it is the outcome that is stored under the write's ID."""
    for operation, result in zip(request.operations, response.results, strict=True):
        kind = operation.WhichOneof("kind")
        if not result.HasField("error") or kind is None or kind == "get":
            continue
        error = from_operation_error(result.error)
        has_id = bool(request.request_id or getattr(operation, kind).request_id)
        if not (has_id and is_logged(error)):
            result.error.CopyFrom(to_operation_error(after_earlier_attempt(error)))
