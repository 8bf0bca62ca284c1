"""The errors of a request to another node, and their form in a reply."""

from ringhold.api.errors import Reason, RingholdError, error_for, number_in
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Failure

from ...cluster.peers.exchange import RequestLost, RequestNotSent
from ...cluster.replication.pending import (
    AnchorOutOfRange,
    DiskFullForNow,
    KeysLocked,
    LeadershipLost,
    NotLeader,
    RecordLost,
)

UNANSWERED = (NotLeader, RequestNotSent, RequestLost)
"""The errors of a request that reached no leader or lost its reply. Another attempt or node may succeed."""

NOT_APPENDED = (NotLeader, RequestNotSent, AnchorOutOfRange, RingholdError)
"""The errors after which a command is not in the log, and never will be."""

PEER_ERRORS = (*NOT_APPENDED, RequestLost, LeadershipLost)
"""All that a request can raise, on the node that sends it and on the one that serves it."""


def from_failure(failure: Failure, group: int) -> Exception:
    """Return the exception that a failure of another node stands for."""
    details = dict(failure.metadata)
    if failure.reason == "NOT_LEADER":
        leader, term = details.get("leader") or None, number_in(details, "term") or 0
        return NotLeader(group, leader, term, is_replica_lost="lost" in details)
    if failure.reason == "ANCHOR_OUT_OF_RANGE" and (log_time_ms := number_in(details, "log_time_ms")) is not None:
        return AnchorOutOfRange(log_time_ms)
    if failure.reason == "LOST":
        return RequestLost(failure.message)
    if failure.reason == "NOT_SENT":
        return RequestNotSent(failure.message)
    if failure.reason == Reason.LOCKED:
        return KeysLocked(failure.reason, failure.message, details)
    # These two have no reason of their own.
    if failure.reason == Reason.DISK_FULL and "moving" in details:
        return DiskFullForNow(failure.reason, failure.message, details)
    if failure.reason == Reason.NO_HEALTHY_REPLICA and "records" in details:
        return RecordLost(failure.reason, failure.message, details)
    return error_for(failure.reason, failure.message, details)


def to_failure(error: Exception) -> Failure:
    """Encode an exception for the node that sent the request. The inverse of `from_failure`."""
    match error:
        case NotLeader(leader_hint=leader, term=term, is_replica_lost=is_lost):
            metadata = {"leader": leader or "", "term": str(term), **({"lost": "true"} if is_lost else {})}
            return Failure(reason="NOT_LEADER", message=str(error), metadata=metadata)
        case AnchorOutOfRange(log_time_ms=log_time_ms):
            metadata = {"log_time_ms": str(log_time_ms)}
            return Failure(reason="ANCHOR_OUT_OF_RANGE", message=str(error), metadata=metadata)
        case RequestNotSent():
            return Failure(reason="NOT_SENT", message=str(error))
        case RequestLost() | LeadershipLost():
            return Failure(reason="LOST", message=str(error))
        case RingholdError():
            return Failure(reason=error.reason, message=error.message, metadata=error.details)
    raise error
