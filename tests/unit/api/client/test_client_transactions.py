"""The calls of transactions, and their comparisons, without a node."""

from decimal import Decimal

import pytest
from support.client_core import PARTITIONS, core_with_topology, error, fail_attempts, header, key_led_by, next_send

from ringhold import CompareField, CompareNumber, InvalidRequest, Set, TimedOut
from ringhold.api.client._core.calls import AttemptFailed, ResponseReceived
from ringhold.api.client.operations import comparison_of
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.ring.hashing import partition_of

ONE, OTHER = key_led_by("a:1"), key_led_by("b:1")


def key_in(partition: int) -> bytes:
    return next(key for key in (b"k%d" % number for number in range(100)) if partition_of(key, PARTITIONS) == partition)


@pytest.mark.parametrize(
    ("comparison", "kind", "message"),
    [
        (CompareNumber("k", "=", 1), InvalidRequest, "one of the operators <, <="),
        (CompareNumber("k", "<", "1"), TypeError, "an int, a float or a Decimal, not str"),
        (CompareNumber("k", "<", True), TypeError, "not bool"),
        (CompareNumber("k", "<", float("nan")), InvalidRequest, "compared with a number"),
        (CompareNumber("k", "<", 10**5_000), InvalidRequest, "100 digits"),
        (CompareField("k", "a", "<", Decimal("Infinity")), InvalidRequest, "a field is compared with"),
        (CompareField("k", "", "<", 1), InvalidRequest, "the field is empty"),
        (CompareField("k", "a..b", "<", 1), InvalidRequest, "is not a path"),
        (CompareField("k", "a", "<", None), InvalidRequest, "have no order"),
        (
            CompareField("k", "a", "==", b"x"),
            TypeError,
            "a number, a str, a bool, a datetime, a date, a UUID or None, not bytes",
        ),
    ],
    ids=range(10),
)
def test_a_wrong_relation_is_not_sent(comparison, kind, message):
    """The message says what would be right."""
    with pytest.raises(kind, match=message):
        comparison_of(comparison)


def test_a_lock_is_no_overload():
    """The call stays with the leader and waits for longer, and the budget for retries is not used."""
    core = core_with_topology()
    call = core.mutate(Set(ONE, "v"))
    first = call.start(0.0)
    second = next_send(call, call.handle(AttemptFailed(error("LOCKED", retry_after_ms="50")), 1.0), 1.1)
    assert (second.address, second.silence_s) == (first.address, 2 * first.silence_s)
    assert vars(core._context.retry_budget) == vars(core_with_topology()._context.retry_budget) | {"failures": 1}
    assert fail_attempts(call, second, error("LOCKED"), 1.1)[1].error.reason == "LOCKED"


def test_a_consistent_read_is_never_in_doubt():
    """It has no request id, under which a node would answer a retry with older records."""
    call = core_with_topology().get_together([ONE, OTHER], "linearizable", None)
    sent, ended = fail_attempts(call, call.start(0.0), error("CONNECTION_LOST"))
    assert isinstance(ended.error, TimedOut)
    assert {each.request.request_id for each in sent} == {b""}


@pytest.mark.parametrize(
    ("partitions", "address"),
    [((0,), "a:1"), ((0, 0), "a:1"), ((0, 1), "b:1"), ((0, 0, 1), "b:1"), ((1, 0), "a:1"), ((0, 1, 2), "a:1")],
)
def test_a_transaction_goes_to_the_leader_with_the_most_steps(partitions, address):
    """The first partition has one step, and each other has two. Node a leads the even ones."""
    keys = [key_in(partition) for partition in partitions]
    request = kv_pb2.TransactRequest(then=[{"set": {"key": key}} for key in keys])
    assert core_with_topology().transact(request, None, None, None).start(0.0).address == address
    assert core_with_topology().get_together(keys, "linearizable", None).start(0.0).address == address


def test_a_transaction_avoids_the_leader_that_has_failed():
    """The failure counts for the node that was asked, not for the leader of the first key."""
    core, request = core_with_topology(), kv_pb2.TransactRequest(then=[{"set": {"key": key}} for key in (ONE, OTHER)])
    call = core.transact(request, None, None, None)
    assert call.start(0.0).address == "b:1"
    assert next_send(call, call.handle(AttemptFailed(error("CONNECTION_LOST")), 0.1), 0.1).address == "a:1"
    assert core.transact(request, None, None, None).start(0.2).address == "a:1"


def test_a_transaction_gives_an_anchor_only_to_the_partition_of_its_first_key():
    """The headers of its results have the log time of that partition, also for other keys."""
    core, home = core_with_topology(log_time_ms=7_000), header(ONE, log_time_ms=900_000)
    call = core.transact(kv_pb2.TransactRequest(then=[{"set": {"key": key}} for key in (ONE, OTHER)]), None, None, None)
    call.start(0.0)
    response = kv_pb2.TransactResponse(succeeded=True, header=home, results=[{"set": {"header": home}}] * 2)
    call.handle(ResponseReceived(response), 0.0)
    assert [core.mutate(Set(key, "")).start(0.0).request.anchor for key in (ONE, OTHER)] == [900_000, 7_000]
