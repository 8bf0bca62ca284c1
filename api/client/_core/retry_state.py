"""Decides after each failed attempt whether a request is retried, and with which error it ends.

Once an attempt at a mutation may have reached a leader, only an outcome from the group's log is final: later refusals
do not prove that the first attempt was not applied. See docs/reference/grpc.md.
"""

from random import Random
from typing import Protocol

from ringhold.core.wire.commands import DRAWN_BYTES, DRAWN_MARK, REQUEST_ID_BYTES, is_drawn
from ringhold.core.wire.status import is_logged

from ...errors import (
    TRANSIENT_ERRORS,
    InDoubt,
    Overloaded,
    Reason,
    RingholdError,
    TimedOut,
    Unavailable,
    in_doubt,
    number_in,
)

UNINFORMATIVE_REASONS = frozenset({Reason.TIMED_OUT, Reason.NO_ENDPOINT, Reason.NOT_READY, Reason.DRAINING})
"""Reasons that describe an endpoint and not the request."""

RETRIED_ERRORS = (InDoubt, Unavailable, Overloaded)
"""The errors after which a mutation or a cluster change is retried."""

ANCHOR_MIN = 1
"""The anchor if the log time of the partition is unknown. The leader refuses it as too old and returns its log time."""


class RetryState(Protocol):
    """What the attempts at one request have shown so far."""

    def record_error(self, error: RingholdError) -> RingholdError | None:
        """Records the error of an attempt. Returns the final error, or None if the request should be retried."""

    def deadline_error(self) -> RingholdError:
        """The error with which the request ends if there is no time for another attempt."""


class ReadRetryState:
    """A read has no effect, so it is retried after every error that another attempt may not have."""

    _last: RingholdError | None = None

    def record_error(self, error: RingholdError) -> RingholdError | None:
        error = without_doubt(error)
        if not isinstance(error, TRANSIENT_ERRORS):
            return error
        self._last = more_informative(self._last, error)
        return None

    def deadline_error(self) -> RingholdError:
        return self._last or no_attempt_error()


class MutationRetryState:
    """A mutation is retried with the same request_id and anchor, so that it takes effect at most once.

    `anchor` is None until the client has chosen it. The client never leaves the choice to the gateway, because a lost
    attempt could then be neither retried nor resolved. If the first attempt is rejected because its anchor has expired,
    the client replaces the anchor and retries, once. It does not replace an anchor that the caller passed.

    `is_named`: the caller has given an id of its own and no anchor, so the anchor is that of the id's first attempt.
    """

    _last: RingholdError | None = None
    _doubt: RingholdError | None = None  # why an attempt may have been applied

    def __init__(self, request_id: bytes, key: bytes, anchor: int | None = None) -> None:
        self.request_id = request_id
        self.anchor = anchor or None
        self._key = key
        self._may_replace_anchor = not anchor
        self.is_named = not anchor and not is_drawn(request_id)

    def take_wanted_anchor(self, error: RingholdError) -> bool:
        """Sets the anchor for good if the error is the answer to ANCHOR_WANTED, and returns whether it is."""
        if error.reason != Reason.REQUEST_EXPIRED or not (anchor := number_in(error.details, "anchor")):
            return False
        self.anchor = anchor
        self.keep_anchor()
        return True

    @property
    def may_be_applied(self) -> bool:
        """Whether an attempt may have reached a leader."""
        return self._doubt is not None

    def record_error(self, error: RingholdError) -> RingholdError | None:
        self._last = more_informative(self._last, error)
        self._doubt = reason_for_doubt(self._doubt, error)
        if isinstance(error, RETRIED_ERRORS):
            return None
        if self.may_be_applied:
            # Only the group's log ends the doubt. It has the outcome if the key has no record, another mutation has the
            # request_id, it was resolved first, the record did not allow it, or a transaction's operation was refused.
            return error if is_logged(error) else self._unknown_outcome()
        if error.reason == Reason.REQUEST_EXPIRED and self.replace_anchor(error):
            return None
        return error

    def replace_anchor(self, expired: RingholdError) -> bool:
        """Takes a new anchor from REQUEST_EXPIRED, and returns whether that was allowed."""
        if not self._may_replace_anchor or not (anchor := log_time_in(expired)):
            return False
        self.anchor, self._may_replace_anchor = anchor, False
        self._last = TimedOut(Reason.TIMED_OUT, "the deadline passed before an attempt with a new anchor")
        return True

    def deadline_error(self) -> RingholdError:
        return self._unknown_outcome() if self.may_be_applied else self._last or no_attempt_error()

    def set_anchor(self, log_time_ms: int) -> None:
        """Sets the anchor to the log time of the partition; 0 if the partition did not report it."""
        self.anchor = log_time_ms or ANCHOR_MIN

    def take_anchor_of_read(self, error: RingholdError) -> bool:
        """Sets the anchor after the read for the log time has failed for good. Returns False if it should be retried.

        The error is usually KeyNotFound. No other one holds for the mutation either: the user may write but not read,
        or the record may be too large for the response. So the mutation is sent, and gets an answer of its own.
        """
        if ReadRetryState().record_error(error) is None:
            return False
        self.set_anchor(log_time_in(error))
        return True

    def keep_anchor(self) -> None:
        """Records that a part of the request may be applied. Under another anchor, a retry would apply it again."""
        self._may_replace_anchor = False

    def record_anchor_error(self, error: RingholdError) -> None:
        """Records that the log time could not be read. The mutation was not sent."""
        self._last = more_informative(self._last, error)

    def _unknown_outcome(self) -> InDoubt:
        assert self.anchor, "a mutation is never sent without an anchor"
        assert self._doubt, "no attempt may have been applied"
        message = str(self._doubt)
        if self._doubt.reason != Reason.IN_DOUBT:  # a gateway says it in its message
            message = f"the mutation may or may not have been applied: {message}"
        error = in_doubt(message, self.request_id, self.anchor, self._key)
        error.__cause__ = self._doubt
        return error


class ChangeRetryState:
    """A cluster change is idempotent, so it is retried like a read, but an attempt without an answer may be applied.

    After such an attempt a refusal is not final, because the applied change may be the reason for the refusal.
    """

    _last: RingholdError | None = None
    _doubt: RingholdError | None = None

    @property
    def may_be_applied(self) -> bool:
        """Whether an attempt has failed. A change has several steps, so even a refusal may have followed the first."""
        return self._last is not None

    def record_error(self, error: RingholdError) -> RingholdError | None:
        self._last = more_informative(self._last, error)
        self._doubt = reason_for_doubt(self._doubt, error)
        return None if isinstance(error, RETRIED_ERRORS) else self.deadline_error()

    def deadline_error(self) -> RingholdError:
        if self._doubt is None:
            return self._last or no_attempt_error()
        message = f"the change may or may not have been applied, and can be repeated safely: {self._doubt}"
        error = InDoubt(Reason.IN_DOUBT, message)
        error.__cause__ = self._doubt
        return error


def draw_request_id(rng: Random) -> bytes:
    return rng.randbytes(REQUEST_ID_BYTES)[:DRAWN_BYTES] + DRAWN_MARK


def without_doubt(error: RingholdError) -> RingholdError:
    """Returns the error for a request that has no effect, so that its outcome can't be unknown."""
    if isinstance(error, InDoubt):
        return TimedOut(Reason.TIMED_OUT, f"there was no answer within the deadline: {error}")
    return error


def reason_for_doubt(previous: RingholdError | None, latest: RingholdError) -> RingholdError | None:
    """Returns the error that explains why the outcome is unknown. None if no attempt may have reached a leader.

    An error that says that nothing was applied is true for its own attempt only, so it explains nothing.
    """
    if isinstance(latest, InDoubt) or (previous is not None and not isinstance(latest, Unavailable | Overloaded)):
        return latest
    return previous


def more_informative(previous: RingholdError | None, latest: RingholdError) -> RingholdError:
    """Returns the latest error, unless only the previous one describes the request."""
    if previous is None or latest.reason not in UNINFORMATIVE_REASONS or previous.reason in UNINFORMATIVE_REASONS:
        return latest
    return previous


def no_attempt_error() -> TimedOut:
    return TimedOut(Reason.TIMED_OUT, "the deadline passed before the first attempt")


def log_time_in(error: RingholdError) -> int:
    """The log time of the partition that an error carries, in milliseconds. 0 if it carries none."""
    return number_in(error.details, "log_time_ms") or 0
