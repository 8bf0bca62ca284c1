"""The error that a request ends with if its deadline passes."""

import pytest

from ringhold.api.client._core.retry_state import ChangeRetryState, MutationRetryState, ReadRetryState
from ringhold.api.errors import InDoubt, error_for


def test_a_read_reports_the_last_answer_of_a_node() -> None:
    """The error of a node says more than a later timeout or connection error."""
    state = ReadRetryState()
    refusal = error_for("INCOMPLETE", "3 is missing", {"missing": "3"})
    assert state.record_error(refusal) is None
    for reason in ("NO_ANSWER", "NO_ENDPOINT", "DRAINING"):
        assert state.record_error(error_for(reason, "silence")) is None
    assert state.deadline_error() is refusal


def test_a_mutation_reports_the_last_answer_of_a_node() -> None:
    """The count of missing replicas is more useful than the error of one dead endpoint."""
    state = MutationRetryState(b"id", b"k", anchor=1)
    refusal = error_for("NO_QUORUM", "no leader", {"needed": "2", "alive": "1"})
    for error in (error_for("NO_ENDPOINT", "gone"), refusal, error_for("NO_ENDPOINT", "gone")):
        assert state.record_error(error) is None
    assert state.deadline_error() is refusal


@pytest.mark.parametrize("state", [MutationRetryState(b"id", b"k", anchor=1), ChangeRetryState()])
def test_an_unknown_outcome_names_the_attempt_without_an_answer(state: MutationRetryState | ChangeRetryState) -> None:
    """A later refusal says that nothing was applied, which is true only for its own attempt."""
    assert state.record_error(error_for("NO_ANSWER", "no answer came in time")) is None
    assert state.record_error(error_for("NO_QUORUM", "no leader answered in time; nothing was applied")) is None
    error = state.deadline_error()
    assert isinstance(error, InDoubt)
    assert "may or may not have been applied" in error.message
    assert error.message.endswith(": no answer came in time")
    assert str(error.__cause__) == "no answer came in time"


def test_an_unknown_outcome_is_stated_once() -> None:
    """The message of a gateway says it too."""
    state = MutationRetryState(b"id", b"k", anchor=1)
    message = "no outcome in time: the mutation may or may not have been applied"
    assert state.record_error(error_for("IN_DOUBT", message)) is None
    assert state.deadline_error().message == message


def test_only_the_refusal_of_a_transaction_ends_a_doubt_by_its_size() -> None:
    """It comes from the log, and names the branch. A gateway uses the same reason without asking the log."""
    for details, reason in (({"branch": "then"}, "ANSWER_TOO_LARGE"), ({}, "IN_DOUBT")):
        retries = MutationRetryState(b"id", b"k", 7)
        retries.record_error(error_for("NO_ANSWER", "lost"))
        final = retries.record_error(error_for("ANSWER_TOO_LARGE", "too large", details))
        assert final is not None
        assert final.reason == reason


@pytest.mark.parametrize(
    "reason", ["RECORD_NOT_INDEXABLE", "RECORD_NOT_PATCHABLE", "PATCHES_TOO_LARGE", "DUPLICATE_VALUE"]
)
def test_a_refusal_from_the_log_ends_the_doubt(reason: str) -> None:
    """It is the stored outcome, so the attempt without an answer has changed nothing either."""
    state, refusal = MutationRetryState(b"id", b"k", 1), error_for(reason, "")
    assert state.record_error(error_for("NO_ANSWER", "")) is None
    assert state.may_be_applied
    assert state.record_error(refusal) is refusal
