"""The errors that a client receives from a node."""

from fuzz.choices import Choices
from google.rpc.error_details_pb2 import ErrorInfo
from google.rpc.status_pb2 import Status

from ringhold.api.errors import CLASS_BY_REASON, DOMAIN, InDoubt, KeyNotFound, RingholdError
from ringhold.api.proto.ringhold.v1.kv_pb2 import OperationError
from ringhold.core.wire.status import from_operation_error, from_status, to_status

REASONS = (*CLASS_BY_REASON, "OTHER")
DETAILS = ("key", "request_id", "anchor", "behind_ms", "stale")


def read_details(error: RingholdError) -> None:
    """Read everything that programs can read of an error."""
    assert str(error) == error.message
    match error:
        case KeyNotFound():
            assert isinstance(error.key, bytes)
            assert error.behind_ms is None or error.behind_ms >= 0
        case InDoubt():
            assert isinstance(error.request_id + error.key, bytes)
            assert error.anchor >= 0


def check(data: bytes) -> None:
    """Each status gives an error whose details can be read."""
    choices = Choices(data)
    details = {choices.pick(DETAILS): choices.text() for _ in range(choices.byte() % 4)}
    reason, code, message = choices.pick(REASONS), choices.number(31), choices.text()
    status = Status(code=code, message=message)
    status.details.add().Pack(ErrorInfo(domain=DOMAIN, reason=reason, metadata=details))
    error = from_status(status)
    assert error is not None
    read_details(error)
    to_status(error)
    read_details(from_operation_error(OperationError(code=code, message=message, reason=reason, metadata=details)))
