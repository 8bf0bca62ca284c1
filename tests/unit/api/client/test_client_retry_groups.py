"""Writes that a batch retries together each end with an error that is true of them."""

from itertools import product
from random import Random

import pytest
from support.client_core import error

from ringhold.api.client._core.retry_groups import RetryGroup
from ringhold.api.client._core.retry_state import MutationRetryState, draw_request_id
from ringhold.api.errors import error_for
from ringhold.core.wire.commands import MUTATIONS_PER_COMMAND_MAX

LOST = ("CONNECTION_LOST", "CONNECTION_LOST")
SAME_COMMAND, NEXT_COMMAND = 1, MUTATIONS_PER_COMMAND_MAX


def new_group(size):
    retries = MutationRetryState(draw_request_id(Random(1)), b"0")
    retries.set_anchor(7_000)
    return RetryGroup(retries, partition=3, keys={position: b"%d" % position for position in range(size)})


def results_after(attempts, other=SAME_COMMAND):
    """The results of write 0 and of write `other`. An attempt is a pair of their versions or errors' reasons.

    The writes between them fare like write 0.
    """
    group = new_group(other + 1)
    for first, last in attempts:
        answers = dict.fromkeys(range(other), first) | {other: last}
        if not group.is_complete:
            group.record_results({at: answer_of(at, each) for at, each in answers.items()})
    group.record_deadline()
    return group.results[0], group.results[other]


def answer_of(position, answer):
    return answer if isinstance(answer, int) else error_for(answer, f"about write {position};")


def reasons(results):
    return tuple(getattr(each, "reason", each) for each in results)


@pytest.mark.parametrize(
    ("attempts", "expected"),
    [
        ([("NO_QUORUM", "VALUE_TOO_LARGE")], ("NO_QUORUM", "VALUE_TOO_LARGE")),
        ([("PERMISSION_DENIED", "LOCKED")], ("PERMISSION_DENIED", "LOCKED")),
        ([("IN_DOUBT", "VALUE_TOO_LARGE")], ("IN_DOUBT", "VALUE_TOO_LARGE")),
        # The permission may have been granted before the attempt whose response was lost.
        ([("NO_QUORUM", "PERMISSION_DENIED"), LOST], ("IN_DOUBT", "IN_DOUBT")),
        ([("NO_QUORUM", "PERMISSION_DENIED"), ("DRAINING", "DRAINING")], ("NO_QUORUM", "PERMISSION_DENIED")),
        # The logged command lacks the invalid write. Resolving it would return the result of the other one.
        ([LOST, (5, "VALUE_TOO_LARGE")], (5, "VALUE_TOO_LARGE")),
        ([LOST, ("DUPLICATE_VALUE", "VALUE_TOO_LARGE")], ("DUPLICATE_VALUE", "VALUE_TOO_LARGE")),
        ([("NO_QUORUM", "VALUE_TOO_LARGE"), LOST], ("IN_DOUBT", "VALUE_TOO_LARGE")),
        # A permission was revoked after the first attempt, whose command is logged with both writes.
        ([LOST, ("REQUEST_ID_REUSED", "PERMISSION_DENIED")], ("IN_DOUBT", "IN_DOUBT")),
        ([("REQUEST_ID_REUSED", "REQUEST_ID_REUSED")], ("REQUEST_ID_REUSED", "REQUEST_ID_REUSED")),
    ],
)
def test_writes_of_one_command(attempts, expected):
    assert reasons(results_after(attempts)) == expected


@pytest.mark.parametrize(
    ("attempts", "expected"),
    [
        ([("NO_QUORUM", "CONDITION_NOT_MET")], ("NO_QUORUM", "CONDITION_NOT_MET")),
        ([("CONDITION_NOT_MET", "NO_QUORUM"), LOST], ("CONDITION_NOT_MET", "IN_DOUBT")),
        ([(5, "NO_QUORUM"), LOST, ("PERMISSION_DENIED", 6)], (5, 6)),
        ([LOST, (5, "PERMISSION_DENIED")], (5, "IN_DOUBT")),
    ],
)
def test_writes_of_two_commands(attempts, expected):
    assert reasons(results_after(attempts, NEXT_COMMAND)) == expected


def test_no_error_mentions_another_write():
    answers = ["NO_QUORUM", "IN_DOUBT", "VALUE_TOO_LARGE", "CONDITION_NOT_MET", "REQUEST_EXPIRED"]
    for attempts in product(product(answers, repeat=2), repeat=2):
        for position, result in enumerate(results_after(attempts)):
            assert f"about write {1 - position};" not in f"{result} {result.__cause__}", attempts


@pytest.mark.parametrize(
    ("other", "anchor"), [(error("VALUE_TOO_LARGE"), 9_000), (error("IN_DOUBT"), 7_000), (5, 7_000)]
)
@pytest.mark.parametrize("position", [0, 1])
def test_an_expired_anchor_is_replaced_unless_a_write_may_be_applied(other, anchor, position):
    group = new_group(2)
    answers = {position: error("REQUEST_EXPIRED", log_time_ms="9000"), 1 - position: other}
    group.record_results(dict(sorted(answers.items())))
    assert group.retries.anchor == anchor
