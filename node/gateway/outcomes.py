"""Decodes the outcomes of commands, and turns each verdict but APPLIED into its error."""

from collections.abc import Mapping

from ...api.errors import Overloaded, RingholdError, error_for
from ..replication.pending import Applied
from ..statemachine.encoding import Outcome, Verdict, decode_outcome


def unreadable(what: str, error: ValueError) -> RingholdError:
    """The error for an answer of another node, whose version or data differs from what this node knows."""
    return error_for("UNKNOWN", f"{what} can't be read: {error}")


def read_outcome(applied: Applied) -> Outcome:
    """Raises InDoubt (UNKNOWN) if the outcome can't be decoded."""
    try:
        return decode_outcome(applied.outcome)
    except ValueError as error:
        raise unreadable("the outcome of the command", error) from error


def applied_outcome(applied: Applied, changes: int | None) -> Outcome:
    """Return the outcome, which has this number of changes unless None. Raises the error of any verdict but APPLIED."""
    outcome = read_outcome(applied)
    if outcome.verdict is Verdict.APPLIED:
        if len(outcome.results) != changes and changes is not None:
            error = ValueError(f"it has {len(outcome.results)} results for {changes} changes")
            raise unreadable("the outcome of the command", error)
        return outcome
    details = {"log_time_ms": str(applied.log_time_ms)}
    match outcome.verdict:
        case Verdict.EXPIRED:
            raise error_for("REQUEST_EXPIRED", "the anchor is older than the deduplication window", details)
        case Verdict.REUSED:
            raise error_for("REQUEST_ID_REUSED", "this request_id was already used for another mutation", details)
        case Verdict.ABORTED:
            message = "this request was aborted by Resolve before it was applied; use a new request_id"
            raise error_for("REQUEST_ABORTED", message, details)
        case Verdict.DEDUPE_FULL:
            raise dedupe_full(details)
    raise AssertionError(f"unexpected verdict: {outcome.verdict}")


def dedupe_full(details: Mapping[str, str]) -> Overloaded:
    message = "the deduplication table of the partition is full"
    return Overloaded("DEDUPE_FULL", message, {**details, "retry_after_ms": "1000"})
