"""The errors that nodes return and clients raise.

Each error has a `reason`, which applications can rely on. The tables below map it to a gRPC code and an error class.
See docs/reference/errors.md.
"""

from collections.abc import Mapping, Sequence
from enum import IntEnum, StrEnum
from types import MappingProxyType
from typing import Any, ClassVar

DOMAIN = "ringhold"
KEY_SHOWN_BYTES_MAX = 200
"""The longest key that an error message shows completely."""

NUMBER_MAX = 2**64 - 1
NUMBER_DIGITS_MAX = len(str(NUMBER_MAX))

CLUSTER_ID_KEY = "ringhold-cluster-id"
"""The metadata in which a client names its cluster. A node of another one refuses the call with CLUSTER_MISMATCH."""
CLIENT_RELEASE_KEY = "ringhold-client-release"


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


class Reason(StrEnum):
    """Why an operation failed. Each member is equal to its name, so `error.reason == "NO_QUORUM"` works as well.

    A newer node may return a reason that is not listed. The error's `details` have values such as `limit`.
    """

    KEY_NOT_FOUND = "KEY_NOT_FOUND"
    """A Get, a Patch or a change of the TTL names a key that has no record; create the record, or use a default."""
    ARGUMENT_INVALID = "ARGUMENT_INVALID"
    """An argument is invalid, or can't be used here, such as `return_previous` in a batch; correct the call."""
    KEY_EMPTY = "KEY_EMPTY"
    """The key is empty; use a key of at least one byte."""
    KEY_TOO_LARGE = "KEY_TOO_LARGE"
    """The key has `size` bytes, more than `limit`; use a shorter one."""
    VALUE_TOO_LARGE = "VALUE_TOO_LARGE"
    """The value has `size` bytes, more than `limit`; split it across several records."""
    TOO_MANY_INDEX_ENTRIES = "TOO_MANY_INDEX_ENTRIES"
    """The record has more index entries than `limit`; use fewer."""
    INDEX_NAME_INVALID = "INDEX_NAME_INVALID"
    """The name of an index is empty, too long or not UTF-8; choose another."""
    INDEX_VALUE_TOO_LARGE = "INDEX_VALUE_TOO_LARGE"
    """An index value has `size` bytes, more than `limit`; index a prefix or a hash of it."""
    DUPLICATE_INDEX_ENTRY = "DUPLICATE_INDEX_ENTRY"
    """A record has the same index entry twice; remove the duplicate."""
    INDEX_DEFINITION_INVALID = "INDEX_DEFINITION_INVALID"
    """The prefix or the fields of a declared index are invalid; correct them as the message says."""
    RECORD_NOT_INDEXABLE = "RECORD_NOT_INDEXABLE"
    """The record does not fit a declared index, and nothing was changed; correct the field that the message names."""
    INDEX_NOT_READY = "INDEX_NOT_READY"
    """The declared index is being built or dropped, or its build has failed; wait, or check its state."""
    REQUEST_ID_EMPTY = "REQUEST_ID_EMPTY"
    """A Resolve has no request ID; pass the ID of the original write."""
    REQUEST_ID_TOO_LARGE = "REQUEST_ID_TOO_LARGE"
    """The request ID has `size` bytes, more than `limit`; use a shorter one."""
    ANCHOR_INVALID = "ANCHOR_INVALID"
    """The anchor is missing or too far ahead of the partition's log time; pass the original write's anchor."""
    BATCH_TOO_LARGE = "BATCH_TOO_LARGE"
    """The batch has more operations or bytes than `limit`; split it."""
    BATCH_OPERATION_EMPTY = "BATCH_OPERATION_EMPTY"
    """An operation of a batch is empty; give it one request."""
    ANSWER_TOO_LARGE = "ANSWER_TOO_LARGE"
    """The records or keys that the request reads do not fit into one response; read fewer at a time."""
    PAGE_LIMIT_TOO_LARGE = "PAGE_LIMIT_TOO_LARGE"
    """The query asks for a larger page than the node allows; ask for smaller pages."""
    QUERY_INVALID = "QUERY_INVALID"
    """An index query, a range of keys or a watch is invalid; correct it as the message says."""
    FILTER_INVALID = "FILTER_INVALID"
    """A filter is not valid JSON, has an unknown operator, or is too large; correct it as the message says."""
    INDEX_NEEDED = "INDEX_NEEDED"
    """No index fits the filter, or a sort exceeds its `limit`; create an index on `fields`, or allow a scan."""
    INDEX_NOT_FOUND = "INDEX_NOT_FOUND"
    """A lookup's `index` is not declared and has no entries, or is outside the view; fix it, or pass `missing_ok`."""
    CONSISTENCY_INVALID = "CONSISTENCY_INVALID"
    """The node does not know the consistency level of a read; ask for a linearizable or a stale read."""
    MESSAGE_TOO_LARGE = "MESSAGE_TOO_LARGE"
    """The message is larger than the node or the client accepts; send or read less at a time."""
    MESSAGE_MALFORMED = "MESSAGE_MALFORMED"
    """The message can't be decoded; correct the request."""
    METHOD_NOT_ALLOWED = "METHOD_NOT_ALLOWED"
    """The REST route does not take this HTTP method; use one of those in `allow`."""
    ENCODING_UNSUPPORTED = "ENCODING_UNSUPPORTED"
    """The body of a REST request is compressed; send it uncompressed."""
    BODY_TIMED_OUT = "BODY_TIMED_OUT"
    """The body of a REST request did not arrive in time, and nothing was applied; send it again."""
    BAD_PAGE_TOKEN = "BAD_PAGE_TOKEN"  # noqa: S105
    """The page token is damaged or belongs to another query; restart the query."""
    BAD_WATCH_TOKEN = "BAD_WATCH_TOKEN"  # noqa: S105
    """The watch token is damaged, or belongs to another selection or cluster; start a new watch."""
    TOO_MANY_EXAMINED = "TOO_MANY_EXAMINED"
    """No supported release sends it."""
    REQUEST_ID_REUSED = "REQUEST_ID_REUSED"
    """The request ID was used for another mutation, and this one was not applied; give each mutation its own ID."""
    REQUEST_ABORTED = "REQUEST_ABORTED"
    """A Resolve has aborted the request, so it is never applied; retry with a new request ID."""
    REQUEST_EXPIRED = "REQUEST_EXPIRED"
    """The anchor is too old, and this attempt was not applied; read the record to learn whether an earlier one was."""
    CONDITION_INVALID = "CONDITION_INVALID"
    """A mutation has several conditions, an empty one, or one that the node does not know; pass one valid condition."""
    TTL_INVALID = "TTL_INVALID"
    """The TTL is not above 0, or is longer than 100 years; correct it, or omit it."""
    TRANSACTION_INVALID = "TRANSACTION_INVALID"
    """The transaction is empty or too large, or an operation is empty, stale or has a request ID; correct it."""
    TRANSACTION_CONFLICT = "TRANSACTION_CONFLICT"
    """All `runs` conflicted and none committed, but any write outside `txn` ran each time; retry, or read less."""
    CROSS_PARTITION = "CROSS_PARTITION"
    """No supported release sends it."""
    DUPLICATE_VALUE = "DUPLICATE_VALUE"
    """Another record has the value in the unique `index`, and nothing was changed; choose another value."""
    CONDITION_NOT_MET = "CONDITION_NOT_MET"
    """The record does not meet the condition, and nothing was changed; read it and decide again."""
    NOT_A_NUMBER = "NOT_A_NUMBER"
    """The value to increment is not a 64-bit decimal integer, and nothing was changed; store an integer."""
    NUMBER_OUT_OF_RANGE = "NUMBER_OUT_OF_RANGE"
    """The sum of an increment does not fit into 64 bits, and nothing was changed; reset the number."""
    PATCH_INVALID = "PATCH_INVALID"
    """A patch is empty or not a JSON object, or has an invalid path or number; correct it as the message says."""
    RECORD_NOT_PATCHABLE = "RECORD_NOT_PATCHABLE"
    """The patch does not fit the stored value, or makes it too large, and nothing was changed; see the message."""
    PARTLY_PATCHED = "PARTLY_PATCHED"
    """`patch_matches` has stopped early, or could not patch some records; resume it, or patch them by key."""
    BATCH_FAILED = "BATCH_FAILED"
    """Part of `set_many` or of a `batch` failed, and the rest was applied; see the `results`."""
    MIGRATION_FAILED = "MIGRATION_FAILED"
    """`migrate` has left some records unchanged, and migrated the rest; correct them, and call it again."""
    PATCHES_TOO_LARGE = "PATCHES_TOO_LARGE"
    """The request's patches exceed a partition's limit, and this one changed nothing; send fewer at a time."""
    RECORD_NOT_AGGREGATABLE = "RECORD_NOT_AGGREGATABLE"
    """The record with `key` has a value that the aggregate can't use; convert it, filter it out, or skip it."""
    RECORD_NOT_SORTABLE = "RECORD_NOT_SORTABLE"
    """The record with `key` has a sort value that no index could store; correct it, or filter it out."""
    TOO_MANY_GROUPS = "TOO_MANY_GROUPS"
    """The aggregate has more groups than `limit`; narrow its filter, use coarser groups, or raise `groups_max`."""
    COMPACTED = "COMPACTED"
    """The changes after the watch token are no longer kept; start a new watch, then read the records again."""
    LOCK_LOST = "LOCK_LOST"
    """A lock expired before its release; assume that another client has held it in the meantime."""
    INSTANT_LOST = "INSTANT_LOST"
    """The backup's snapshot has ended, expired, or was dropped because of a full disk; start a new backup."""
    TOO_MANY_INSTANTS = "TOO_MANY_INSTANTS"
    """The cluster already keeps `limit` backup snapshots or journals; wait until one ends or expires."""
    JOURNAL_LOST = "JOURNAL_LOST"
    """The changes since the last restore point of a continuous backup are no longer retained; start a new backup."""
    MODE_CHANGED = "MODE_CHANGED"
    """Another command has frozen, unfrozen, promoted or advanced the cluster meanwhile; read its mode again."""
    POINT_INCOMPLETE = "POINT_INCOMPLETE"
    """A restore point is partly applied, so a standby's export can't be consistent; wait for `restore --follow`."""
    READ_ONLY = "READ_ONLY"
    """The cluster is frozen or a standby, and the write was not applied; send it to the cluster that takes writes."""
    SCRUB_RUNNING = "SCRUB_RUNNING"
    """The node is already running a scrub; wait until it has ended."""
    PURGE_BLOCKED = "PURGE_BLOCKED"
    """These `nodes` are down, lack disk space or keep an old copy of their data; correct that, and purge again."""
    OTHER_NODE = "OTHER_NODE"
    """The request was meant for a node other than `node`, which received it; send it to that node's own address."""
    CHANGE_INVALID = "CHANGE_INVALID"
    """A change of the cluster or of its access rules is empty, malformed or contradicts itself; correct it."""
    NODE_UNKNOWN = "NODE_UNKNOWN"
    """A change of the cluster names a `node` that it does not have; look up the name in the cluster's status."""
    CHANGE_REFUSED = "CHANGE_REFUSED"
    """The cluster can't be changed like this now, and nothing was changed; remove the cause that the message names."""
    NO_QUORUM = "NO_QUORUM"
    """No leader of the `partition` answered in time, and nothing was applied; retry, and check the nodes."""
    NO_PEERS = "NO_PEERS"
    """The node can't reach any other node, and nothing was applied; try another node."""
    RULES_OUTDATED = "RULES_OUTDATED"
    """The node can't confirm that its access rules are current, and nothing was applied; try another node."""
    NOT_READY = "NOT_READY"
    """The node is still starting or its disk is stalled, and nothing was applied; try another node."""
    DRAINING = "DRAINING"
    """The node is stopping, and nothing was applied; try another node."""
    NO_ENDPOINT = "NO_ENDPOINT"
    """The client could not connect, and the request was never sent; retry, and check the addresses and TLS."""
    NOT_LOCAL = "NOT_LOCAL"
    """The cluster has no users, and the node does not trust the caller; create the first user as the node's owner."""
    TIMED_OUT = "TIMED_OUT"
    """There was no response before the deadline, and nothing was applied; retry."""
    IN_DOUBT = "IN_DOUBT"
    """The mutation may have been applied; resolve it, or repeat it with the same `request_id` and `anchor`."""
    NO_ANSWER = "NO_ANSWER"
    """One attempt had no response in time; the Python client retries it, and does not raise this reason."""
    CONNECTION_LOST = "CONNECTION_LOST"
    """The connection was lost after the request was sent; the Python client retries with the same request ID."""
    UNKNOWN = "UNKNOWN"
    """The node failed to process the request, which may have been applied; retry with the same request ID."""
    INCOMPLETE = "INCOMPLETE"
    """The partitions in `missing` did not answer, or a range is deleted only in part; repeat the request."""
    OVERLOADED = "OVERLOADED"
    """The node is overloaded, and nothing was applied; retry after `retry_after_ms`."""
    LOCKED = "LOCKED"
    """Transactions have kept a key locked until the deadline, and nothing was applied; retry, and check the nodes."""
    DEDUPE_FULL = "DEDUPE_FULL"
    """The partition has no room for another outcome, and nothing was applied; retry after `retry_after_ms`."""
    DISK_FULL = "DISK_FULL"
    """Too few replicas have disk space, and nothing was applied; delete records, or add space or nodes."""
    QUOTA_EXCEEDED = "QUOTA_EXCEEDED"
    """The `prefix` has used up its quota of `limit` bytes, and nothing was changed; delete records, or raise it."""
    RATE_LIMITED = "RATE_LIMITED"
    """The user has exceeded a rate limit, and nothing was applied; retry after `retry_after_ms`."""
    NO_HEALTHY_REPLICA = "NO_HEALTHY_REPLICA"
    """No healthy replica of the record or its `partition` is left; waiting does not help, so restore the data."""
    CLUSTER_MISMATCH = "CLUSTER_MISMATCH"
    """The endpoint belongs to a different cluster than the client; correct the addresses, or create a new client."""
    UNAUTHENTICATED = "UNAUTHENTICATED"
    """The cluster has users, and the request has no valid token; supply one."""
    PERMISSION_DENIED = "PERMISSION_DENIED"
    """The user lacks the permission named in `right` for this key, index or call; grant it to one of their roles."""
    UNIMPLEMENTED = "UNIMPLEMENTED"
    """The endpoint does not know the call; check the address, or upgrade the node."""
    FEATURE_NOT_ENABLED = "FEATURE_NOT_ENABLED"
    """The operation needs a higher feature level, and nothing was applied; run `ringhold cluster upgrade`."""

    __hash__ = str.__hash__  # that of Enum is a Python function


class RingholdWarning(UserWarning):
    """The category of the client's warnings about likely mistakes."""


class RingholdError(Exception):
    """An operation failed. `reason` identifies the kind of failure, `details` has further values by name."""

    code: ClassVar[Code] = Code.UNKNOWN
    _is_bare = False  # see `is_bare_refusal` in core/wire/status.py

    def __init__(self, reason: str, message: str, details: Mapping[str, str] | None = None) -> None:
        super().__init__(message)
        self.reason = str(reason)  # a plain str, as that of a newer node is, also in a repr and in a pickle
        """Equal to a member of `Reason`, unless it comes from a newer node."""
        self.message = message
        """For people. It may change from release to release."""
        self.details = dict(details or {})
        """Further values by name, as text."""

    def __str__(self) -> str:
        return self.message

    def __reduce__(self) -> tuple[Any, ...]:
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
        """How far behind the replica of a stale read may have been. None if it is unknown, 0 if it is not stale."""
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


class DuplicateValue(Conflict):
    """Another record has the same value in a unique index. Nothing was changed."""

    @property
    def index(self) -> str:
        """The name of the index."""
        return self.details.get("index", "")

    @property
    def other_key(self) -> bytes:
        """The key of the record that has the value. Empty if the user may not read it."""
        return bytes_in(self.details, "other_key")


class QuotaExceeded(Conflict):
    """A write or the build of an index would add to a prefix that has used up its quota. Nothing was changed."""

    @property
    def prefix(self) -> bytes:
        """The prefix that has the quota."""
        return bytes_in(self.details, "prefix")

    @property
    def bytes_max(self) -> int:
        """The quota."""
        return number_in(self.details, "limit") or 0


class ReadOnly(RingholdError):
    """The cluster is frozen or a standby. The write was not applied, and never will be under its request ID.

    A delete of many records has deleted some if the cluster froze meanwhile.
    """

    code = Code.FAILED_PRECONDITION


class TransactionConflict(Conflict):
    """A transaction function conflicted in every run, and did not commit. Any write outside `txn` ran each time."""


class Compacted(RingholdError):
    """Changes after the token of a watch are no longer kept. Start a new watch, then read the records again.

    The message names the cause, and the cluster setting that keeps more: `history_bytes` or `history_s`. `details` has
    the `partition`, and the `oldest_version` that it still has.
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
        error = in_doubt(self.message, request_id or self.request_id, self.anchor, key, cause=self)
        error.__cause__ = self.__cause__
        return error


class Incomplete(RingholdError):
    """Some partitions did not answer a request that involves many. `details["missing"]` lists them."""

    code = Code.UNAVAILABLE


class PartlyPatched(RingholdError):
    """`patch_matches` has not patched all matches. A new call would patch the others a second time."""

    code = Code.FAILED_PRECONDITION

    @property
    def patched(self) -> int:
        """The number of records that the call has patched. A resumed call counts the unfinished page's records."""
        return number_in(self.details, "patched") or 0

    @property
    def refused(self) -> int:
        """The number of records that have refused the patch."""
        return number_in(self.details, "refused") or 0

    @property
    def refused_keys(self) -> list[bytes]:
        """The keys of the first 100 of them, unless `on_refused` has got them."""
        return [bytes.fromhex(each) for each in self.details.get("refused_keys", "").split(",") if each]

    @property
    def resume_token(self) -> str | None:
        """Continues the call within five minutes. None if it has reached its end, or can't be resumed."""
        return self.details.get("resume_token") or None


class BatchFailed(RingholdError):
    """Part of `set_many` or of a `batch` failed. The rest was applied, and stays so."""

    code = Code.FAILED_PRECONDITION

    results: Sequence[Any] = ()
    """The result or error of every operation, in the order of the batch."""
    errors_by_key: Mapping[Any, RingholdError] = MappingProxyType({})
    """The errors of `set_many`, by the keys as you passed them. Empty for `batch`, which has only `errors`."""
    errors: Mapping[int, RingholdError] = MappingProxyType({})
    """The failures by position in the batch. An operation with an InDoubt error may have been applied."""

    def __reduce__(self) -> tuple[Any, ...]:
        state = {"results": self.results, "errors": dict(self.errors), "errors_by_key": dict(self.errors_by_key)}
        return *super().__reduce__(), state


class MigrationFailed(RingholdError):
    """`migrate` has examined all records, and could not migrate some. The others were migrated, and stay so."""

    code = Code.FAILED_PRECONDITION

    progress: Any = None
    """The `MigrationProgress` at the end, whose `problems` name the records."""

    def __reduce__(self) -> tuple[Any, ...]:
        return *super().__reduce__(), {"progress": self.progress}


class Overloaded(RingholdError):
    """A node has reached a limit of load or space. Nothing was applied. Retry after `details["retry_after_ms"]`."""

    code = Code.RESOURCE_EXHAUSTED


class RateLimited(Overloaded):
    """The user has exceeded a limit of its roles on this node. Nothing was applied. See docs/operate/security.md."""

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
    """The request has no valid token, or its user lacks a permission. See docs/operate/security.md."""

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


def in_doubt(
    message: str, request_id: bytes, anchor: int, key: bytes, *, cause: RingholdError | None = None
) -> InDoubt:
    """Creates the error for a mutation whose outcome is unknown. It keeps the detail `cut_off` of its `cause`."""
    details = {"request_id": request_id.hex(), "anchor": str(anchor), "key": key.hex()}
    if cause is not None and "cut_off" in cause.details:
        details["cut_off"] = cause.details["cut_off"]
    return InDoubt(Reason.IN_DOUBT, message, details)


def cluster_mismatch(node_cluster_id: str, client_cluster_id: str) -> ClusterMismatch:
    """Creates the error for a request to a node of another cluster."""
    message = f"the node belongs to the cluster with id {node_cluster_id}, the client to {client_cluster_id}"
    details = {"node_cluster_id": node_cluster_id, "client_cluster_id": client_cluster_id}
    return ClusterMismatch(Reason.CLUSTER_MISMATCH, message, details)


CLASS_BY_REASON: Mapping[str, type[RingholdError]] = {
    Reason.KEY_NOT_FOUND: KeyNotFound,
    Reason.ARGUMENT_INVALID: InvalidRequest,
    Reason.KEY_EMPTY: InvalidRequest,
    Reason.KEY_TOO_LARGE: InvalidRequest,
    Reason.VALUE_TOO_LARGE: InvalidRequest,
    Reason.TOO_MANY_INDEX_ENTRIES: InvalidRequest,
    Reason.INDEX_NAME_INVALID: InvalidRequest,
    Reason.INDEX_VALUE_TOO_LARGE: InvalidRequest,
    Reason.DUPLICATE_INDEX_ENTRY: InvalidRequest,
    Reason.INDEX_DEFINITION_INVALID: InvalidRequest,
    Reason.RECORD_NOT_INDEXABLE: InvalidRequest,
    Reason.INDEX_NOT_READY: Conflict,
    Reason.REQUEST_ID_EMPTY: InvalidRequest,
    Reason.REQUEST_ID_TOO_LARGE: InvalidRequest,
    Reason.ANCHOR_INVALID: InvalidRequest,
    Reason.BATCH_TOO_LARGE: InvalidRequest,
    Reason.BATCH_OPERATION_EMPTY: InvalidRequest,
    Reason.ANSWER_TOO_LARGE: InvalidRequest,
    Reason.PAGE_LIMIT_TOO_LARGE: InvalidRequest,
    Reason.QUERY_INVALID: InvalidRequest,
    Reason.FILTER_INVALID: InvalidRequest,
    Reason.INDEX_NEEDED: InvalidRequest,
    Reason.INDEX_NOT_FOUND: InvalidRequest,
    Reason.CONSISTENCY_INVALID: InvalidRequest,
    Reason.MESSAGE_TOO_LARGE: InvalidRequest,
    Reason.MESSAGE_MALFORMED: InvalidRequest,
    Reason.METHOD_NOT_ALLOWED: InvalidRequest,
    Reason.ENCODING_UNSUPPORTED: InvalidRequest,
    Reason.BODY_TIMED_OUT: TimedOut,
    Reason.BAD_PAGE_TOKEN: InvalidRequest,
    Reason.BAD_WATCH_TOKEN: InvalidRequest,
    Reason.TOO_MANY_EXAMINED: InvalidRequest,
    Reason.REQUEST_ID_REUSED: InvalidRequest,
    # Not a Conflict: a retry never succeeds. Like an expired or a reused request_id, this one can't be used again.
    Reason.REQUEST_ABORTED: InvalidRequest,
    Reason.REQUEST_EXPIRED: InvalidRequest,
    Reason.CONDITION_INVALID: InvalidRequest,
    Reason.TTL_INVALID: InvalidRequest,
    Reason.TRANSACTION_INVALID: InvalidRequest,
    Reason.TRANSACTION_CONFLICT: TransactionConflict,
    Reason.CROSS_PARTITION: InvalidRequest,
    Reason.DUPLICATE_VALUE: DuplicateValue,
    Reason.CONDITION_NOT_MET: ConditionNotMet,
    Reason.NOT_A_NUMBER: Conflict,
    Reason.PATCH_INVALID: InvalidRequest,
    Reason.RECORD_NOT_PATCHABLE: Conflict,
    Reason.PARTLY_PATCHED: PartlyPatched,
    Reason.BATCH_FAILED: BatchFailed,
    Reason.MIGRATION_FAILED: MigrationFailed,
    Reason.PATCHES_TOO_LARGE: InvalidRequest,
    Reason.NUMBER_OUT_OF_RANGE: Conflict,
    Reason.RECORD_NOT_AGGREGATABLE: Conflict,
    Reason.RECORD_NOT_SORTABLE: Conflict,
    Reason.TOO_MANY_GROUPS: InvalidRequest,
    Reason.COMPACTED: Compacted,
    Reason.LOCK_LOST: Conflict,
    Reason.INSTANT_LOST: Conflict,
    Reason.TOO_MANY_INSTANTS: Conflict,
    Reason.JOURNAL_LOST: Conflict,
    Reason.MODE_CHANGED: Conflict,
    Reason.POINT_INCOMPLETE: Conflict,
    Reason.READ_ONLY: ReadOnly,
    Reason.SCRUB_RUNNING: Conflict,
    Reason.PURGE_BLOCKED: Conflict,
    Reason.OTHER_NODE: InvalidRequest,
    Reason.CHANGE_INVALID: InvalidRequest,
    Reason.NODE_UNKNOWN: InvalidRequest,
    Reason.CHANGE_REFUSED: ChangeRefused,
    Reason.NO_QUORUM: Unavailable,
    Reason.NO_PEERS: Unavailable,
    Reason.RULES_OUTDATED: Unavailable,
    Reason.NOT_READY: Unavailable,
    Reason.DRAINING: Unavailable,
    Reason.NO_ENDPOINT: Unavailable,
    Reason.NOT_LOCAL: Unavailable,
    Reason.TIMED_OUT: TimedOut,
    Reason.IN_DOUBT: InDoubt,
    Reason.NO_ANSWER: InDoubt,
    Reason.CONNECTION_LOST: InDoubt,
    Reason.UNKNOWN: InDoubt,
    Reason.INCOMPLETE: Incomplete,
    Reason.OVERLOADED: Overloaded,
    Reason.LOCKED: Overloaded,
    Reason.DEDUPE_FULL: Overloaded,
    Reason.DISK_FULL: Overloaded,
    # Not Overloaded, which clients of all releases retry until their deadline.
    Reason.QUOTA_EXCEEDED: QuotaExceeded,
    Reason.RATE_LIMITED: RateLimited,
    Reason.NO_HEALTHY_REPLICA: DataLoss,
    Reason.CLUSTER_MISMATCH: ClusterMismatch,
    Reason.UNAUTHENTICATED: AccessDenied,
    Reason.PERMISSION_DENIED: AccessDenied,
    Reason.UNIMPLEMENTED: Unsupported,
    Reason.FEATURE_NOT_ENABLED: Unsupported,
}
"""The exception class of each reason."""

CODE_BY_REASON: Mapping[str, Code] = {
    Reason.REQUEST_ABORTED: Code.FAILED_PRECONDITION,
    Reason.REQUEST_ID_REUSED: Code.FAILED_PRECONDITION,
    Reason.REQUEST_EXPIRED: Code.FAILED_PRECONDITION,
    Reason.PERMISSION_DENIED: Code.PERMISSION_DENIED,
    Reason.CONNECTION_LOST: Code.UNKNOWN,
    Reason.UNKNOWN: Code.UNKNOWN,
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
    """The gRPC code with which a node returns an error.

    A node that is cut off gives up long before the deadline, and only UNAVAILABLE makes gRPC retry at another node.
    That is safe only for a write that has a request ID, so any other unknown outcome keeps DEADLINE_EXCEEDED.
    """
    if error.reason == Reason.IN_DOUBT and "cut_off" in error.details and "repeatable" in error.details:
        return Code.UNAVAILABLE
    return CODE_BY_REASON.get(error.reason, error.code)
