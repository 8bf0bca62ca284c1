"""The errors that nodes return and clients raise.

Each error has a `reason`, which programs can rely on. The tables below map it to a gRPC code and an exception class.
See docs/protocols/errors.md.
"""

from collections.abc import Mapping
from enum import IntEnum
from typing import ClassVar, Self

from . import deprecated

DOMAIN = "ringhold"
KEY_SHOWN_BYTES_MAX = 200
"""The longest key that an error message shows completely."""

NUMBER_MAX = 2**64 - 1
NUMBER_DIGITS_MAX = len(str(NUMBER_MAX))

CLUSTER_ID_KEY = "ringhold-cluster-id"
"""The metadata in which a client names its cluster. A node of another one refuses the call with CLUSTER_MISMATCH."""


class Code(IntEnum):
    """The gRPC status codes that are used (google.rpc.Code)."""

    UNKNOWN = 2
    INVALID_ARGUMENT = 3
    DEADLINE_EXCEEDED = 4
    NOT_FOUND = 5
    PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    FAILED_PRECONDITION = 9
    OUT_OF_RANGE = 11
    UNIMPLEMENTED = 12
    UNAVAILABLE = 14
    DATA_LOSS = 15
    UNAUTHENTICATED = 16


class RingholdError(Exception):
    """An operation failed. `reason` identifies the kind of failure, `details` has further values by name."""

    code: ClassVar[Code] = Code.UNKNOWN

    def __init__(self, reason: str, message: str, details: Mapping[str, str] | None = None) -> None:
        super().__init__(message)
        self.reason = reason
        self.message = message
        self.details = dict(details or {})

    def __str__(self) -> str:
        return self.message

    def __reduce__(self) -> tuple[type[Self], tuple[str, str, dict[str, str]]]:
        return type(self), (self.reason, self.message, self.details)


class KeyNotFound(RingholdError, KeyError):
    """The key does not exist. If `stale` is true, the replica that was read does not have it."""

    code = Code.NOT_FOUND

    @property
    def key(self) -> bytes:
        """The missing key. Empty if it is unknown."""
        return bytes_in(self.details, "key")

    def with_key(self, key: bytes) -> "KeyNotFound":
        """Returns a copy of the error with the key in its message and details."""
        return KeyNotFound(self.reason, f"{self.message}: {format_key(key)}", {**self.details, "key": key.hex()})

    @property
    def stale(self) -> bool:
        """Whether the error is the answer to a stale read."""
        return self.details.get("stale") == "true"

    @property
    def behind_ms(self) -> int | None:
        """See `Record.behind_ms`."""
        return number_in(self.details, "behind_ms") if self.stale else 0


class InvalidRequest(RingholdError, ValueError):
    """The request can't succeed without a change: it is malformed, exceeds a limit, or its request_id can't be used."""

    code = Code.INVALID_ARGUMENT


class Conflict(RingholdError):
    """The node or the record does not allow this in its present state. A later attempt may succeed."""

    code = Code.FAILED_PRECONDITION


class ConditionNotMet(RingholdError):
    """The record does not meet the condition of the mutation. Nothing was changed."""

    code = Code.FAILED_PRECONDITION

    @property
    def current_version(self) -> int:
        """The version of the record when the condition was checked. 0 if there was none."""
        return number_in(self.details, "current_version") or 0


class Compacted(RingholdError):
    """Changes after the token of a watch are no longer kept. Start a new watch, then read the records again.

    `details` has the `partition`, and the `oldest_version` that it still has.
    """

    code = Code.OUT_OF_RANGE


class ChangeRefused(RingholdError):
    """The cluster does not allow the change in its present state. Nothing was changed."""

    code = Code.FAILED_PRECONDITION


class Unavailable(RingholdError):
    """Nothing was applied. A retry is safe."""

    code = Code.UNAVAILABLE


class TimedOut(Unavailable, TimeoutError):
    """There was no answer within the deadline, and nothing was applied."""

    code = Code.DEADLINE_EXCEEDED


class InDoubt(RingholdError, TimeoutError):
    """The outcome of a mutation is unknown: it may or may not have been applied.

    Either repeat the mutation with the same `request_id` and `anchor`, which takes effect at most once, or pass the
    error to `Client.resolve`, which determines the outcome and aborts the mutation if it has not been applied yet.

    A cluster change with an unknown outcome has no `request_id`. It can be repeated safely.
    """

    code = Code.DEADLINE_EXCEEDED

    @property
    def request_id(self) -> bytes:
        """The request_id of the mutation. Empty if it is unknown."""
        return bytes_in(self.details, "request_id")

    @property
    def anchor(self) -> int:
        """The anchor of the mutation. 0 if it is unknown; then the mutation can't be repeated safely."""
        return number_in(self.details, "anchor") or 0

    @property
    def key(self) -> bytes:
        """A key that the mutation changes. Empty if it is unknown."""
        return bytes_in(self.details, "key")

    def with_key(self, key: bytes, request_id: bytes | None = None) -> "InDoubt":
        """Returns a copy of the error for the mutation of `key`, with another request_id if one is given."""
        error = in_doubt(self.message, request_id or self.request_id, self.anchor, key)
        error.__cause__ = self.__cause__
        return error


class Incomplete(RingholdError):
    """Some partitions did not answer a request that involves many. `details["missing"]` lists them."""

    code = Code.UNAVAILABLE


class Overloaded(RingholdError):
    """A node has reached a limit of load or space. Nothing was applied. Retry after `details["retry_after_ms"]`."""

    code = Code.RESOURCE_EXHAUSTED


class RateLimited(Overloaded):
    """The user has exceeded a limit of its roles on this node. Nothing was applied. See docs/guide/access.md."""

    @property
    def retry_after_s(self) -> float:
        """The time until the node admits the request, unless other requests of the user come first."""
        return (number_in(self.details, "retry_after_ms") or 0) / 1000


class DataLoss(RingholdError):
    """No healthy replica of the record is left."""

    code = Code.DATA_LOSS


class ClusterMismatch(RingholdError):
    """The endpoint belongs to another cluster than the client. Nothing was applied.

    A client belongs to the first cluster that it reaches. Create a new client to use another one.
    """

    code = Code.FAILED_PRECONDITION

    def with_endpoint(self, address: str) -> "ClusterMismatch":
        """Returns a copy of the error with the endpoint in its message and details."""
        return ClusterMismatch(self.reason, f"{address}: {self.message}", {**self.details, "endpoint": address})


class AccessDenied(RingholdError):
    """The request has no valid token, or its user does not have the right. See docs/guide/access.md."""

    code = Code.UNAUTHENTICATED


class Unsupported(RingholdError):
    """The endpoint has another version or is not a Ringhold node, or the feature level of the cluster is too low."""

    code = Code.UNIMPLEMENTED


TRANSIENT_ERRORS = (Unavailable, Overloaded, Incomplete)
"""The errors of a read that a later attempt may not have."""


def number_in(details: Mapping[str, str], name: str) -> int | None:
    """The number in a detail of an error. None if it is missing, or is not an unsigned number of 64 bits.

    >>> number_in({"anchor": "5"}, "anchor"), number_in({"anchor": "-5"}, "anchor")
    (5, None)
    """
    text = details.get(name, "")
    number = int(text) if text.isdecimal() and len(text) <= NUMBER_DIGITS_MAX else NUMBER_MAX + 1
    return number if number <= NUMBER_MAX else None


def bytes_in(details: Mapping[str, str], name: str) -> bytes:
    """The bytes in a detail of an error. Empty if it is missing, or is not hexadecimal."""
    try:
        return bytes.fromhex(details.get(name, ""))
    except ValueError:
        return b""


def format_key(key: bytes) -> str:
    """Formats a key for a message: text in quotes, other bytes as a Python literal. Truncates long keys.

    >>> format_key("Köln".encode())
    "'Köln'"
    """
    cut = key[:KEY_SHOWN_BYTES_MAX]
    text = cut.decode(errors="replace")
    shown = repr(text if "\ufffd" not in text else cut)
    return shown if cut == key else f"{shown}… ({len(key)} bytes)"


def in_doubt(message: str, request_id: bytes, anchor: int, key: bytes) -> InDoubt:
    """Creates the error for a mutation whose outcome is unknown."""
    return InDoubt("IN_DOUBT", message, {"request_id": request_id.hex(), "anchor": str(anchor), "key": key.hex()})


def cluster_mismatch(node_cluster_id: str, client_cluster_id: str) -> ClusterMismatch:
    """Creates the error for a request to a node of another cluster."""
    message = f"the node belongs to the cluster with id {node_cluster_id}, the client to {client_cluster_id}"
    details = {"node_cluster_id": node_cluster_id, "client_cluster_id": client_cluster_id}
    return ClusterMismatch("CLUSTER_MISMATCH", message, details)


CLASS_BY_REASON: Mapping[str, type[RingholdError]] = {
    "KEY_NOT_FOUND": KeyNotFound,
    "ARGUMENT_INVALID": InvalidRequest,
    "KEY_EMPTY": InvalidRequest,
    "KEY_TOO_LARGE": InvalidRequest,
    "VALUE_TOO_LARGE": InvalidRequest,
    "TOO_MANY_INDEX_ENTRIES": InvalidRequest,
    "INDEX_NAME_INVALID": InvalidRequest,
    "INDEX_VALUE_TOO_LARGE": InvalidRequest,
    "DUPLICATE_INDEX_ENTRY": InvalidRequest,
    "REQUEST_ID_EMPTY": InvalidRequest,
    "REQUEST_ID_TOO_LARGE": InvalidRequest,
    "ANCHOR_INVALID": InvalidRequest,
    "BATCH_TOO_LARGE": InvalidRequest,
    "BATCH_OPERATION_EMPTY": InvalidRequest,
    "ANSWER_TOO_LARGE": InvalidRequest,
    "PAGE_LIMIT_TOO_LARGE": InvalidRequest,
    "QUERY_INVALID": InvalidRequest,
    "CONSISTENCY_INVALID": InvalidRequest,
    "MESSAGE_TOO_LARGE": InvalidRequest,
    "MESSAGE_MALFORMED": InvalidRequest,
    "METHOD_NOT_ALLOWED": InvalidRequest,
    "ENCODING_UNSUPPORTED": InvalidRequest,
    "BODY_TIMED_OUT": TimedOut,
    "BAD_PAGE_TOKEN": InvalidRequest,
    "BAD_WATCH_TOKEN": InvalidRequest,
    "TOO_MANY_EXAMINED": InvalidRequest,
    "REQUEST_ID_REUSED": InvalidRequest,
    # Not a Conflict: a retry never succeeds. Like an expired or a reused request_id, this one can't be used again.
    "REQUEST_ABORTED": InvalidRequest,
    "REQUEST_EXPIRED": InvalidRequest,
    "CONDITION_INVALID": InvalidRequest,
    "TTL_INVALID": InvalidRequest,
    "TRANSACTION_INVALID": InvalidRequest,
    "CROSS_PARTITION": InvalidRequest,
    "CONDITION_NOT_MET": ConditionNotMet,
    "NOT_A_NUMBER": Conflict,
    "NUMBER_OUT_OF_RANGE": Conflict,
    "COMPACTED": Compacted,
    "LOCK_LOST": Conflict,
    "SCRUB_RUNNING": Conflict,
    "OTHER_NODE": InvalidRequest,
    "CHANGE_INVALID": InvalidRequest,
    "NODE_UNKNOWN": InvalidRequest,
    "CHANGE_REFUSED": ChangeRefused,
    "NO_QUORUM": Unavailable,
    "NO_PEERS": Unavailable,
    "RULES_OUTDATED": Unavailable,
    "NOT_READY": Unavailable,
    "DRAINING": Unavailable,
    "NO_ENDPOINT": Unavailable,
    "NOT_LOCAL": Unavailable,
    "TIMED_OUT": TimedOut,
    "IN_DOUBT": InDoubt,
    "NO_ANSWER": InDoubt,
    "CONNECTION_LOST": InDoubt,
    "UNKNOWN": InDoubt,
    "INCOMPLETE": Incomplete,
    "OVERLOADED": Overloaded,
    "DEDUPE_FULL": Overloaded,
    "DISK_FULL": Overloaded,
    "RATE_LIMITED": RateLimited,
    "NO_HEALTHY_REPLICA": DataLoss,
    "CLUSTER_MISMATCH": ClusterMismatch,
    "UNAUTHENTICATED": AccessDenied,
    "PERMISSION_DENIED": AccessDenied,
    "UNIMPLEMENTED": Unsupported,
    "FEATURE_NOT_ENABLED": Unsupported,
}
"""The exception class of each reason."""

CODE_BY_REASON: Mapping[str, Code] = {
    "REQUEST_ABORTED": Code.FAILED_PRECONDITION,
    "REQUEST_ID_REUSED": Code.FAILED_PRECONDITION,
    "REQUEST_EXPIRED": Code.FAILED_PRECONDITION,
    "PERMISSION_DENIED": Code.PERMISSION_DENIED,
    "CONNECTION_LOST": Code.UNKNOWN,
    "UNKNOWN": Code.UNKNOWN,
}
"""The gRPC code of each reason that has another code than its class."""


CLASS_BY_CODE: Mapping[int, type[RingholdError]] = {
    Code.INVALID_ARGUMENT: InvalidRequest,
    Code.NOT_FOUND: KeyNotFound,
    Code.FAILED_PRECONDITION: Conflict,
    Code.UNAVAILABLE: Unavailable,
    Code.DEADLINE_EXCEEDED: InDoubt,
    Code.UNKNOWN: InDoubt,
    Code.RESOURCE_EXHAUSTED: Overloaded,
    Code.DATA_LOSS: DataLoss,
    Code.UNAUTHENTICATED: AccessDenied,
    Code.PERMISSION_DENIED: AccessDenied,
    Code.UNIMPLEMENTED: Unsupported,
}
"""The exception class, by gRPC code, for a reason that this version does not know, such as that of a newer node."""


def error_for(
    reason: str, message: str, details: Mapping[str, str] | None = None, *, code: int | None = None
) -> RingholdError:
    """Creates the exception for a reason. If the reason is unknown, the class depends on the gRPC `code`.

    >>> error_for("KEY_NOT_FOUND", "no such key")
    KeyNotFound('no such key')
    >>> error_for("REASON_OF_A_NEWER_NODE", "not now", code=Code.UNAVAILABLE)
    Unavailable('not now')
    """
    by_code = RingholdError if code is None else CLASS_BY_CODE.get(code, RingholdError)
    return CLASS_BY_REASON.get(reason, by_code)(reason, message, details)


def code_of(error: RingholdError) -> Code:
    """The gRPC code with which a node returns an error."""
    return CODE_BY_REASON.get(error.reason, error.code)


deprecated.add_to_errors(__name__)
