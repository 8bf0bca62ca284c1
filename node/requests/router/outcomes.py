"""Decodes the outcomes of commands, whose first byte is the verdict, and turns all but APPLIED into errors."""

from typing import NoReturn

from msgspec.structs import replace

from ringhold.api.errors import Overloaded, Reason, error_for

from ...cluster.replication.pending import Applied, Mispredicted, keys_locked
from ...state.statemachine.encoding import DUPLICATE, Outcome, Verdict, decode_outcome
from ...state.statemachine.unique_entries import has_null
from ...state.storage.keyspace import split_component
from .records import unreadable


def read_outcome(applied: Applied) -> Outcome:
    """Decode the outcome of a command. Raises InDoubt (UNKNOWN) if it is unreadable."""
    try:
        outcome = decode_outcome(applied.outcome)
    except ValueError as error:
        raise unreadable("the outcome of the command", error) from error
    if applied.wanted_entries and any(each.refusal == DUPLICATE for each in outcome.results):
        names = {split_component(each)[0] for each in applied.wanted_entries if has_null(each)}
        return replace(outcome, results=[replace(it, has_null=it.message.encode() in names) for it in outcome.results])
    return outcome


def applied_outcome(applied: Applied, changes: int | None) -> Outcome:
    """Return the outcome, which must have `changes` results unless that is None. Raises unless it is APPLIED."""
    outcome = read_outcome(applied)
    if outcome.verdict is not Verdict.APPLIED:
        raise_verdict(applied, outcome)
    if len(outcome.results) != changes and changes is not None:
        error = ValueError(f"it has {len(outcome.results)} results for {changes} changes")
        raise unreadable("the outcome of the command", error)
    return outcome


def raise_verdict(applied: Applied, outcome: Outcome) -> NoReturn:
    """Raise the error for a verdict other than APPLIED. `outcome` is `applied` in decoded form."""
    details = {"log_time_ms": str(applied.log_time_ms)}
    match outcome.verdict:
        case Verdict.EXPIRED:
            raise error_for(Reason.REQUEST_EXPIRED, "the anchor is older than the deduplication window", details)
        case Verdict.REUSED:
            raise error_for(Reason.REQUEST_ID_REUSED, "this request_id was already used for another mutation", details)
        case Verdict.ABORTED:
            message = "this request was aborted by Resolve before it was applied; use a new request_id"
            raise error_for(Reason.REQUEST_ABORTED, message, details)
        case Verdict.READ_ONLY:
            message = "this cluster is frozen or a standby, so it takes no writes; `ringhold status` says which"
            raise error_for(Reason.READ_ONLY, message, details)
    check_answered(applied)
    raise unreadable("the outcome of the command", ValueError(f"unexpected verdict {outcome.verdict.name}"))


def check_room(applied: Applied) -> None:
    """Raise if the partition could not run the command now. An earlier attempt in flight may still be applied.

    Raises Overloaded if a table is full, KeysLocked, and Unavailable or Mispredicted if the next attempt must derive
    the command again.
    """
    if applied.outcome[0] == Verdict.APPLIED:
        return
    if applied.outcome[0] == Verdict.LOCKED:
        raise keys_locked()
    if applied.outcome[0] == Verdict.TRANSACTIONS_FULL:
        raise Overloaded(Reason.OVERLOADED, "the partition has too many open transactions", {"retry_after_ms": "100"})
    if applied.outcome[0] == Verdict.OTHER_CATALOG:
        raise error_for(Reason.RULES_OUTDATED, "the declared indexes of the partition have just changed")
    if applied.outcome[0] == Verdict.OTHER_BASE:
        message = "the record has changed while the patch was computed"
        raise Mispredicted(Reason.OVERLOADED, message, {"retry_after_ms": "10"})
    if applied.outcome[0] == Verdict.DEDUPE_FULL:
        message = "the partition keeps too many outcomes of recent requests, of this user or of all"
        raise Overloaded(
            Reason.DEDUPE_FULL, message, {"log_time_ms": str(applied.log_time_ms), "retry_after_ms": "1000"}
        )


def check_answered(applied: Applied) -> None:
    """Check that a verdict settles the request. Otherwise raises Overloaded or Unavailable: it can be repeated."""
    check_room(applied)
    if applied.outcome[0] == Verdict.OWNED:
        message = "the request_id belongs to a user, and this node does not know any users yet"
        raise error_for(Reason.RULES_OUTDATED, message)
