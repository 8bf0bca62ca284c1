"""The state machines of calls: retries, endpoints and final errors. There is no network."""

import pickle
import random
from copy import deepcopy
from dataclasses import asdict, replace
from typing import Any

import pytest
import yaml
from support.client_core import (
    ENDPOINTS,
    batch_results,
    core_with_topology,
    error,
    fail_attempts,
    header,
    key_led_by,
    keys_of,
    new_core,
    next_attempt,
    next_send,
    only_call,
    topology,
)

from ringhold import ClientConfig, __version__
from ringhold.api.client._core.calls import (
    AttemptFailed,
    Call,
    Event,
    Fail,
    Finish,
    ResponseReceived,
    SendRequest,
    Sleep,
    SleepEnded,
)
from ringhold.api.client._core.client_core import ClientCore
from ringhold.api.client._core.cluster_operations import CordonNode
from ringhold.api.client.operations import Delete, Get, Set
from ringhold.api.client.results import Record
from ringhold.api.errors import ClusterMismatch, InDoubt, RingholdError, TimedOut, cluster_mismatch, error_for
from ringhold.api.proto.ringhold.v1 import cluster_pb2, kv_pb2

AMBIGUOUS = ["NO_ANSWER", "CONNECTION_LOST", "UNKNOWN", "IN_DOUBT"]
REFUSED = ["NO_QUORUM", "NOT_READY", "DRAINING", "NO_ENDPOINT", "OVERLOADED", "DEDUPE_FULL"]


def test_only_the_first_call_requests_the_topology() -> None:
    """It is fetched at the first call and then reused."""
    core = new_core()
    call = core.get("k", None)
    effect = call.start(0.0)
    assert isinstance(effect, SendRequest)
    assert isinstance(effect.request, cluster_pb2.TopologyRequest)
    effect = call.handle(ResponseReceived(topology()), 0.0)
    assert isinstance(effect, SendRequest)
    assert effect.request == kv_pb2.GetRequest(key=b"k")
    following = core.get("k", None).start(1.0)
    assert isinstance(following, SendRequest)
    assert isinstance(following.request, kv_pb2.GetRequest)


def test_a_call_goes_to_the_leader_of_its_key() -> None:
    """The client knows the topology."""
    for address in ENDPOINTS:
        effect = core_with_topology().get(key_led_by(address), None).start(0.0)
        assert isinstance(effect, SendRequest)
        assert effect.address == address


@pytest.mark.parametrize("kind", ["get", "set", "batch", "change"])
def test_nothing_is_sent_before_the_cluster_is_known(kind: str) -> None:
    """Only the topology is requested until an endpoint names the cluster. No outcome is unknown after that."""
    core = new_core()
    calls: dict[str, Call[Any]] = {
        "get": core.get("k", None),
        "set": core.mutate(Set("k", "v")),
        "batch": only_call(core.batch([Set("k", "v")], None, None)),
        "change": core.change([CordonNode("a")], False, None),
    }
    sent, last = fail_attempts(calls[kind], calls[kind].start(0.0), error("NO_ANSWER"))
    assert sent == []
    assert isinstance(last, Fail)
    assert isinstance(last.error, TimedOut)


def test_other_calls_wait_for_the_first_contact() -> None:
    """One call requests the topology. If there is no answer in 100 ms, another one does too."""
    core = new_core()
    assert isinstance(core.get("k", None).start(0.0), SendRequest)
    waiting = core.get("k", None)
    assert isinstance(waiting.start(0.0), Sleep)
    effect = waiting.handle(SleepEnded(), 0.11)
    assert isinstance(effect, SendRequest)
    assert isinstance(effect.request, cluster_pb2.TopologyRequest)


def test_every_request_names_the_cluster() -> None:
    """A node of another cluster refuses it, so it never answers."""
    effect = core_with_topology().get("k", None).start(0.0)
    assert isinstance(effect, SendRequest)
    assert effect.metadata == (("ringhold-client-release", __version__), ("ringhold-cluster-id", "c"))


def test_an_endpoint_of_another_cluster_is_left() -> None:
    """A node of another cluster may get the address of one that was removed. The call goes on elsewhere."""
    core = core_with_topology()
    call = core.get(key_led_by("a:1"), None)
    call.start(5.0)
    effect = call.handle(AttemptFailed(cluster_mismatch("d", "c")), 5.0)
    assert isinstance(effect, SendRequest), "no pause"
    assert effect.address == "b:1"
    following = core.get(key_led_by("a:1"), None).start(5.1)
    assert isinstance(following, SendRequest)
    assert following.address == "b:1"


def test_if_all_endpoints_belong_to_another_cluster_calls_fail() -> None:
    """The nodes were recovered under a new id, or created again. The error names both ids and the endpoint."""
    core = core_with_topology()
    call = core.mutate(Set("k", "v"))
    sent, last = fail_attempts(call, call.start(0.0), cluster_mismatch("d", "c"))
    assert isinstance(last, Fail)
    assert isinstance(last.error, ClusterMismatch)
    (other,) = set(ENDPOINTS) - {sent[0].address}
    named = {"node_cluster_id": "d", "client_cluster_id": "c", "endpoint": other}
    assert last.error.details == named
    assert all(name in str(last.error) for name in named.values())


def test_a_mutation_that_may_be_applied_stays_unknown_in_another_cluster() -> None:
    """The nodes were recovered between two attempts. The first one may have been applied before."""
    core = core_with_topology()
    call = core.mutate(Set("k", "v"))
    effect = call.handle(AttemptFailed(error("NO_ANSWER")), 1.0) if call.start(0.0) else None
    _, last = fail_attempts(call, effect, cluster_mismatch("d", "c"), 1.0)
    assert isinstance(last, Fail)
    assert isinstance(last.error, InDoubt)


def test_endpoints_of_two_clusters_are_refused() -> None:
    """An endpoint that the topology does not name is asked for its own before the first attempt."""
    core = ClientCore(endpoints=("a:1", "x:1"), timeout=10.0, config=None, rng=random.Random(7))
    call = core.get("k", None)
    first = next_send(call, call.start(0.0), 0.0)
    answer = topology()
    if first.address == "x:1":
        answer.nodes[0].grpc_address = "other:1"
    second = next_send(call, call.handle(ResponseReceived(answer), 0.0), 0.0)
    assert isinstance(second.request, cluster_pb2.TopologyRequest)
    assert {first.address, second.address} == {"a:1", "x:1"}
    last = call.handle(AttemptFailed(cluster_mismatch("d", "c")), 0.0)
    assert isinstance(last, Fail)
    assert isinstance(last.error, ClusterMismatch)
    assert core.get("k", None).start(100.0) == last, "no call succeeds"


def test_a_given_endpoint_that_fails_at_first_is_not_checked_again() -> None:
    """Years later another cluster may use its address. Then the client leaves it like any other."""
    core = ClientCore(endpoints=("a:1", "x:1"), timeout=10.0, config=None, rng=random.Random(7))
    request = core.bulk_read(cluster_pb2.TopologyRequest(), None)
    request.start(0.0)
    request.handle(ResponseReceived(topology()), 0.0)
    call = core.get(key_led_by("a:1"), None)
    effect = call.start(0.0)
    if isinstance(effect, SendRequest) and effect.address == "x:1":
        effect = next_attempt(call, call.handle(AttemptFailed(error("NO_ENDPOINT")), 0.0), 0.0)
        assert effect.address == "a:1"
        assert isinstance(effect.request, kv_pb2.GetRequest)


def test_after_a_failed_leader_the_next_endpoint_is_tried_at_once() -> None:
    """The next call avoids the failed endpoint too."""
    core = core_with_topology()
    key = key_led_by("a:1")
    call = core.get(key, None)
    call.start(5.0)
    effect = call.handle(AttemptFailed(error("NO_ENDPOINT")), 5.0)
    assert isinstance(effect, SendRequest), "no pause"
    assert effect.address == "b:1"
    assert isinstance(effect.request, cluster_pb2.TopologyRequest), "it looks for the new leader"
    effect = call.handle(ResponseReceived(topology()), 5.0)
    assert isinstance(effect, SendRequest)
    assert effect.address == "b:1"
    following = core.get(key, None).start(5.1)
    assert isinstance(following, SendRequest)
    assert following.address == "b:1"


def test_a_higher_epoch_in_an_answer_triggers_a_topology_request() -> None:
    """There is at most one request per second."""
    core = core_with_topology()
    call = core.get("k", None)
    call.start(2.0)
    assert isinstance(call.handle(ResponseReceived(kv_pb2.GetResponse(header=header(b"k", epoch=2))), 2.0), Finish)
    effect = core.get("k", None).start(2.1)
    assert isinstance(effect, SendRequest)
    assert isinstance(effect.request, cluster_pb2.TopologyRequest)
    effect = core.get("k", None).start(2.2)
    assert isinstance(effect, SendRequest)
    assert isinstance(effect.request, kv_pb2.GetRequest), "at most one request per second"


def test_an_older_topology_is_ignored() -> None:
    """A node that lags behind may return one."""
    core = core_with_topology()
    for epoch in (5, 4):
        request = core.bulk_read(cluster_pb2.TopologyRequest(), None)
        request.start(1.0)
        request.handle(ResponseReceived(topology(epoch=epoch)), 1.0)
    call = core.get("k", None)
    call.start(2.0)
    call.handle(ResponseReceived(kv_pb2.GetResponse(header=header(b"k", epoch=5))), 2.0)
    effect = core.get("k", None).start(4.0)
    assert isinstance(effect, SendRequest)
    assert isinstance(effect.request, kv_pb2.GetRequest)


def test_the_anchor_comes_from_the_topology() -> None:
    """The first attempt has the newest known log time of the partition."""
    effect = core_with_topology().mutate(Set("k", "v")).start(0.0)
    assert isinstance(effect, SendRequest)
    assert isinstance(effect.request, kv_pb2.SetRequest)
    assert effect.request.anchor == 7_000
    assert len(effect.request.request_id) == 16


def test_the_anchor_comes_from_a_newer_answer() -> None:
    """A later log time in an answer replaces the one from the topology."""
    core = core_with_topology()
    call = core.get("k", None)
    call.start(0.0)
    call.handle(ResponseReceived(kv_pb2.GetResponse(header=header(b"k", 9_000))), 0.0)
    effect = core.mutate(Delete("k")).start(0.0)
    assert isinstance(effect, SendRequest)
    assert isinstance(effect.request, kv_pb2.DeleteRequest)
    assert effect.request.anchor == 9_000


def test_an_unknown_log_time_is_read_before_the_mutation() -> None:
    """A mutation without an anchor could not be retried safely."""
    events: list[Event] = [
        ResponseReceived(kv_pb2.GetResponse(header=header(b"k", 9_000))),
        AttemptFailed(error("KEY_NOT_FOUND", log_time_ms="9000")),
    ]
    for event in events:
        call = core_with_topology(log_time_ms=0).mutate(Set("k", "v"))
        effect = call.start(0.0)
        assert isinstance(effect, SendRequest)
        assert effect.request == kv_pb2.GetRequest(key=b"k")
        effect = call.handle(event, 0.0)
        assert isinstance(effect, SendRequest)
        assert isinstance(effect.request, kv_pb2.SetRequest)
        assert effect.request.anchor == 9_000


def test_a_log_time_expires_after_a_minute() -> None:
    """The client reads it again, because an anchor that expires during the retries would leave the result unknown."""
    core = core_with_topology(now=0.0)
    call = core.mutate(Set("k", "v"))
    effect = call.start(100.0)
    assert isinstance(effect, SendRequest)
    assert isinstance(effect.request, cluster_pb2.TopologyRequest)
    effect = call.handle(ResponseReceived(topology(log_time_ms=7_000)), 100.0)
    assert isinstance(effect, SendRequest)
    assert isinstance(effect.request, kv_pb2.GetRequest), "an unchanged log time in the topology is not fresh"


def test_a_failed_read_of_the_anchor_is_not_an_unknown_outcome() -> None:
    """The mutation was not sent, so the error is Unavailable."""
    call = core_with_topology(log_time_ms=0).mutate(Set("k", "v"), 3.0)
    _, ended = fail_attempts(call, call.start(0.0), error("NO_ANSWER"))
    assert isinstance(ended, Fail)
    assert ended.error.reason == "TIMED_OUT"


def test_retries_have_the_same_request_id_and_anchor() -> None:
    """If no attempt gets an answer, the error is InDoubt, with the request_id, the anchor and the key."""
    for reason in AMBIGUOUS:
        call = core_with_topology().mutate(Set("k", "v", request_id=b"my id", anchor=7_000))
        first = call.start(0.0)
        sent, ended = fail_attempts(call, first, error(reason))
        assert len(sent) >= 3
        assert {(send.request.request_id, send.request.anchor) for send in sent} == {(b"my id", 7_000)}
        assert isinstance(ended, Fail)
        assert ended.error.reason == "IN_DOUBT"
        assert ended.error.details == {"request_id": b"my id".hex(), "anchor": "7000", "key": b"k".hex()}


def test_a_refused_mutation_is_retried_until_the_deadline() -> None:
    """No attempt was applied, so the call raises the refusal itself."""
    for reason in REFUSED:
        call = core_with_topology().mutate(Set("k", "v"))
        sent, ended = fail_attempts(call, call.start(0.0), error(reason))
        assert len(sent) >= 3
        assert isinstance(ended, Fail)
        assert ended.error.reason == reason


def test_a_refusal_after_an_unknown_outcome_is_not_final() -> None:
    """Only an result from the group's log is final."""
    for reason in [*REFUSED, "ANCHOR_INVALID", "NO_HEALTHY_REPLICA", "UNAUTHENTICATED"]:
        call = core_with_topology().mutate(Set("k", "v"))
        call.start(0.0)
        effect = call.handle(AttemptFailed(error("CONNECTION_LOST")), 0.0)
        _, ended = fail_attempts(call, effect, error(reason))
        assert isinstance(ended, Fail)
        assert ended.error.reason == "IN_DOUBT"


def test_a_refusal_from_the_log_is_final() -> None:
    """It is the result of this mutation."""
    for reason in ["REQUEST_ABORTED", "REQUEST_ID_REUSED"]:
        call = core_with_topology().mutate(Set("k", "v"))
        call.start(0.0)
        effect = call.handle(AttemptFailed(error("NO_ENDPOINT")), 0.0)
        next_send(call, effect, 0.0)
        effect = call.handle(AttemptFailed(error(reason)), 0.0)
        if isinstance(effect, SendRequest):  # the answer was to the request for the topology
            effect = call.handle(AttemptFailed(error(reason)), 0.0)
        assert isinstance(effect, Fail)
        assert effect.error.reason == reason


def test_a_success_after_an_unknown_outcome_is_final() -> None:
    """The result of the first attempt is returned."""
    call = core_with_topology().mutate(Set("k", "v"))
    call.start(0.0)
    effect: Any = next_attempt(call, call.handle(AttemptFailed(error("IN_DOUBT")), 0.0), 0.0)
    assert isinstance(effect.request, kv_pb2.SetRequest)
    effect = call.handle(ResponseReceived(kv_pb2.SetResponse(version=4, header=header(b"k"))), 0.0)
    assert effect == Finish(4)


def test_an_expired_anchor_is_replaced_once() -> None:
    """The first attempt was not applied, so another anchor is safe. A second expiry is raised."""
    call = core_with_topology().mutate(Set("k", "v"))
    call.start(0.0)
    expired = AttemptFailed(error("REQUEST_EXPIRED", log_time_ms="900000"))
    effect: Any = next_send(call, call.handle(expired, 0.0), 0.0)
    assert isinstance(effect.request, kv_pb2.SetRequest)
    assert effect.request.anchor == 900_000
    effect = call.handle(expired, 0.0)
    assert isinstance(effect, Fail)
    assert effect.error.reason == "REQUEST_EXPIRED"


def test_the_anchor_never_changes_after_an_unknown_outcome() -> None:
    """If it expires then, the result remains unknown."""
    call = core_with_topology().mutate(Set("k", "v"))
    call.start(0.0)
    effect: Any = next_attempt(call, call.handle(AttemptFailed(error("IN_DOUBT")), 0.0), 0.0)
    effect = call.handle(AttemptFailed(error("REQUEST_EXPIRED", log_time_ms="900000")), 0.0)
    assert isinstance(effect, Fail)
    assert effect.error.reason == "IN_DOUBT"
    assert effect.error.details["anchor"] == "7000"


def test_the_anchor_of_the_caller_is_never_replaced() -> None:
    """With another anchor the mutation could be applied twice."""
    call = core_with_topology().mutate(Set("k", "v", request_id=b"id", anchor=3))
    effect = call.start(0.0)
    assert isinstance(effect, SendRequest)
    assert effect.request == kv_pb2.SetRequest(key=b"k", value=b"v", request_id=b"id", anchor=3)
    effect = call.handle(AttemptFailed(error("REQUEST_EXPIRED", log_time_ms="900000")), 0.0)
    assert isinstance(effect, Fail)
    assert effect.error.reason == "REQUEST_EXPIRED"


def test_without_a_log_time_the_lowest_anchor_is_sent() -> None:
    """The leader refuses it and returns its log time. A gateway would choose another anchor for each attempt."""
    call = core_with_topology(log_time_ms=0).mutate(Set("k", "v"))
    call.start(0.0)
    effect = call.handle(AttemptFailed(error("KEY_NOT_FOUND")), 0.0)
    assert isinstance(effect, SendRequest)
    assert isinstance(effect.request, kv_pb2.SetRequest)
    assert effect.request.anchor == 1
    effect = next_send(call, call.handle(AttemptFailed(error("REQUEST_EXPIRED", log_time_ms="9000")), 0.0), 0.0)
    assert isinstance(effect.request, kv_pb2.SetRequest)
    assert effect.request.anchor == 9_000


def test_the_client_waits_as_long_as_an_overloaded_node_asks() -> None:
    """If that is longer than the deadline, the call ends at once."""
    call = core_with_topology().get("k", None)
    call.start(0.0)
    effect = call.handle(AttemptFailed(error("OVERLOADED", retry_after_ms="1500")), 0.0)
    assert isinstance(effect, Sleep)
    assert effect.seconds == 1.5
    next_send(call, effect, 1.5)
    effect = call.handle(AttemptFailed(error("OVERLOADED", retry_after_ms="60000")), 1.5)
    assert isinstance(effect, Fail)
    assert effect.error.reason == "OVERLOADED"


def test_a_read_without_an_answer_times_out() -> None:
    """The error is TimedOut and not InDoubt."""
    call = core_with_topology().get("k", 4.0)
    _, ended = fail_attempts(call, call.start(0.0), error("NO_ANSWER"))
    assert isinstance(ended, Fail)
    assert ended.error.reason == "TIMED_OUT"


@pytest.mark.parametrize("reason", ["NO_ANSWER", "NO_QUORUM", "IN_DOUBT"])
def test_each_attempt_may_take_twice_as_long_as_the_one_before(reason: str) -> None:
    """The cluster may be overloaded, and repetitions would add to its load."""
    call = core_with_topology().mutate(Set("k", "v"), 20.0)
    sent, _ = fail_attempts(call, call.start(0.0), error(reason))
    assert [send.silence_s for send in sent][:4] == [1.0, 2.0, 4.0, 8.0]


def test_attempts_that_fail_early_do_not_extend_the_next_one() -> None:
    """A hanging node costs a call as much time after them as before."""
    call = core_with_topology().get("k", None)
    effect = call.start(0.0)
    for reason in ("NO_ENDPOINT", "OVERLOADED", "NOT_READY"):
        effect = next_send(call, call.handle(AttemptFailed(error(reason)), 0.0), 0.0)
        assert min(effect.timeout_s, effect.silence_s) == 1.0


def test_a_request_for_the_topology_keeps_its_timeout() -> None:
    """The rest of the time is for the attempt."""
    call = core_with_topology().get("k", None)
    call.start(5.0)
    effect: Any = call.handle(AttemptFailed(error("NO_ANSWER")), 6.0)
    assert isinstance(effect.request, cluster_pb2.TopologyRequest)
    assert effect.timeout_s == 1.0
    effect = call.handle(AttemptFailed(error("NO_ANSWER")), 7.0)
    assert isinstance(effect, SendRequest)
    assert (effect.silence_s, effect.timeout_s) == (2.0, 8.0)


def test_final_errors_are_raised_at_once() -> None:
    """A retry would give the same error."""
    for reason in ["KEY_NOT_FOUND", "KEY_TOO_LARGE", "NO_HEALTHY_REPLICA", "UNIMPLEMENTED"]:
        call = core_with_topology().get("k", None)
        call.start(0.0)
        effect = call.handle(AttemptFailed(error(reason)), 0.0)
        assert isinstance(effect, Fail)
        assert effect.error.reason == reason


def test_a_timeout_of_zero_fails_without_an_attempt() -> None:
    """The error is TIMED_OUT."""
    effect = core_with_topology().get("k", 0.0).start(0.0)
    assert isinstance(effect, Fail)
    assert effect.error.reason == "TIMED_OUT"


def test_a_batch_retries_failed_commands_as_a_whole() -> None:
    """The mutations of a partition are sent again together, with the same id and anchor. The other results are kept."""
    even, odd = key_led_by("a:1"), key_led_by("b:1")
    call = only_call(core_with_topology().batch([Set(even, "1"), Set(odd, "2"), Delete(odd), Get("g")], None, None))
    effect: Any = call.start(0.0)
    first = effect.request
    assert keys_of(first) == [even, odd, odd, b"g"]
    assert first.request_id
    assert all(op.set.anchor == 7_000 for op in first.operations if op.HasField("set"))
    answer = batch_results(first, {odd: error("NO_QUORUM")})
    effect = next_send(call, call.handle(ResponseReceived(answer), 0.0), 0.0)
    second = effect.request
    assert keys_of(second) == [odd, odd]
    assert second.request_id == first.request_id
    assert list(second.operations) == list(first.operations)[1:3]
    effect = call.handle(ResponseReceived(batch_results(second, {})), 0.0)
    assert isinstance(effect, Finish)
    assert effect.result == [1, 1, 1, Record(b"g", b"v", 0, 0)]


def test_a_batch_leaves_a_node_without_peers() -> None:
    """The errors come in the results of the batch. It goes to another node at once, and so do other calls."""
    key = key_led_by("a:1")
    core = core_with_topology()
    call = only_call(core.batch([Get(key), Set(key, "1")], None, None))
    effect = call.start(0.0)
    assert isinstance(effect, SendRequest)
    assert effect.address == "a:1"
    effect = call.handle(ResponseReceived(batch_results(effect.request, {key: error("NO_PEERS")})), 0.0)
    assert isinstance(effect, SendRequest)
    assert effect.address == "b:1"
    other = core.get(key, None).start(0.0)
    assert isinstance(other, SendRequest)
    assert other.address == "b:1"


def test_a_batch_with_some_results_leaves_a_node_without_peers() -> None:
    """Only the failed operations are sent again, to another node."""
    key, other = key_led_by("a:1"), key_led_by("b:1")
    call = only_call(core_with_topology().batch([Get(key), Get(other)], None, None))
    effect = call.start(0.0)
    assert isinstance(effect, SendRequest)
    assert effect.address == "a:1"
    effect = call.handle(ResponseReceived(batch_results(effect.request, {other: error("NO_PEERS")})), 0.0)
    assert isinstance(effect, SendRequest)
    assert (effect.address, keys_of(effect.request)) == ("b:1", [other])


def test_each_operation_of_a_batch_has_its_own_result() -> None:
    """One has an unknown result, one is refused, one is invalid and one succeeds."""
    names = [b"unknown", b"refused", b"wrong", b"fine"]
    operations = [Set(name, "v", request_id=name, anchor=7_000) for name in names]
    call = only_call(core_with_topology().batch(operations, None, 3.0))
    effect: Any = call.start(0.0)
    failing = {b"unknown": error("IN_DOUBT"), b"refused": error("NO_QUORUM"), b"wrong": error("VALUE_TOO_LARGE")}
    now = 0.0
    while isinstance(effect, SendRequest | Sleep):
        now += 0.4
        if isinstance(effect, Sleep):
            effect = call.handle(SleepEnded(), now)
        elif isinstance(effect.request, cluster_pb2.TopologyRequest):
            effect = call.handle(ResponseReceived(topology()), now)
        else:
            effect = call.handle(ResponseReceived(batch_results(effect.request, failing)), now)
    assert isinstance(effect, Finish)
    ends = [result.reason if isinstance(result, RingholdError) else result for result in effect.result]
    assert ends == ["IN_DOUBT", "NO_QUORUM", "VALUE_TOO_LARGE", 1]


def test_a_batch_reads_missing_anchors_first() -> None:
    """It sends one Get for each group of mutations. A partition that does not answer does not delay the others."""
    even, odd = key_led_by("a:1"), key_led_by("b:1")
    call = only_call(core_with_topology(log_time_ms=0).batch([Set(even, "1"), Set(odd, "2")], None, None))
    effect = call.start(0.0)
    assert isinstance(effect, SendRequest)
    asked: Any = effect.request
    assert [op.WhichOneof("kind") for op in asked.operations] == ["get", "get"]
    effect = call.handle(ResponseReceived(batch_results(asked, {odd: error("NO_QUORUM")})), 0.0)
    assert isinstance(effect, SendRequest)
    sent: Any = effect.request
    assert keys_of(sent) == [even]
    assert sent.operations[0].set.anchor == 8_000
    effect = next_send(call, call.handle(ResponseReceived(batch_results(sent, {})), 0.0), 0.0)
    again: Any = effect.request
    assert keys_of(again) == [odd]
    assert again.operations[0].HasField("get")


def test_a_batch_that_is_refused_as_a_whole_raises_an_error() -> None:
    """Nothing was applied."""
    call = only_call(core_with_topology().batch([Set("a", "1"), Get("b")], None, None))
    call.start(0.0)
    effect = call.handle(AttemptFailed(error("BATCH_TOO_LARGE")), 0.0)
    assert isinstance(effect, Fail)
    assert effect.error.reason == "BATCH_TOO_LARGE"


def test_in_a_lost_batch_only_mutations_have_an_unknown_outcome() -> None:
    """Its reads have timed out."""
    call = only_call(core_with_topology().batch([Set("a", "1"), Get("b")], None, None))
    _, ended = fail_attempts(call, call.start(0.0), error("CONNECTION_LOST"))
    assert isinstance(ended, Finish)
    assert [result.reason for result in ended.result] == ["IN_DOUBT", "TIMED_OUT"]


def test_a_response_with_the_wrong_number_of_results_is_not_used() -> None:
    """The batch is sent again."""
    call = only_call(core_with_topology().batch([Set("a", "1"), Get("b")], None, None))
    call.start(0.0)
    effect = next_send(call, call.handle(ResponseReceived(kv_pb2.BatchResponse()), 0.0), 0.0)
    if isinstance(effect.request, cluster_pb2.TopologyRequest):
        effect = next_send(call, call.handle(ResponseReceived(topology()), 0.0), 0.0)
    assert keys_of(effect.request) == [b"a", b"b"]


def test_a_batch_does_not_use_a_result_of_another_kind() -> None:
    """The outcome of the operation is unknown, so it is sent again. The other results are kept."""
    call = only_call(core_with_topology().batch([Set("a", "1"), Get("b")], None, None))
    sent: Any = call.start(0.0)
    answer = batch_results(sent.request, {})
    answer.results[0].Clear()
    effect = next_send(call, call.handle(ResponseReceived(answer), 0.0), 0.0)
    assert keys_of(effect.request) == [b"a"]
    ended = call.handle(ResponseReceived(batch_results(effect.request, {})), 0.0)
    assert ended == Finish([1, Record(b"b", b"v", 0, 0)])


def test_an_empty_batch_sends_nothing() -> None:
    """It returns an empty list."""
    assert only_call(core_with_topology().batch([], None, None)).start(0.0) == Finish([])


def test_calls_without_a_key_use_all_endpoints() -> None:
    """They are distributed at random."""
    core = core_with_topology()
    used = set()
    for _ in range(50):
        effect = core.bulk_read(cluster_pb2.StatusRequest(), None).start(0.0)
        assert isinstance(effect, SendRequest)
        used.add(effect.address)
    assert used == set(ENDPOINTS)


def test_a_client_needs_endpoints() -> None:
    """The error is raised when the client is created."""
    for endpoints in [[], [""], "", "a:1,"]:
        with pytest.raises(ValueError, match="address"):
            ClientCore(endpoints=endpoints, timeout=10.0, config=ClientConfig(), rng=random.Random(1))


def test_only_first_attempts_at_the_leader_can_coalesce() -> None:
    """Retries and calls through another node may be slow, and would delay the others in a shared call.

    Not so after OVERLOADED: alone, the refused operations would cost the node several times as much.
    """
    core = core_with_topology()
    key = key_led_by("a:1")
    for call in (core.get(key, None), core.mutate(Set(key, "v")), core.mutate(Delete(key))):
        first = call.start(0.0)
        assert isinstance(first, SendRequest)
        assert first.may_coalesce
        again = next_send(call, call.handle(AttemptFailed(error("OVERLOADED")), 0.0), 0.0)
        assert again.may_coalesce
        again = next_send(call, call.handle(AttemptFailed(error("DEDUPE_FULL")), 0.0), 0.0)
        assert not again.may_coalesce
    rerouted = core.get(key, None)
    rerouted.start(5.0)
    effect = next_send(rerouted, rerouted.handle(AttemptFailed(error("NO_ENDPOINT")), 5.0), 5.0)
    assert isinstance(effect.request, cluster_pb2.TopologyRequest)
    assert not effect.may_coalesce
    elsewhere = core.get(key, None).start(5.1)
    assert isinstance(elsewhere, SendRequest)
    assert (elsewhere.address, elsewhere.may_coalesce) == ("b:1", False)


@pytest.mark.parametrize(
    ("config", "timeout_s"),
    [
        (replace(deepcopy(ClientConfig()), direct=False), 10.0),
        (pickle.loads(pickle.dumps(ClientConfig())), 10.0),
        (pickle.loads(pickle.dumps(ClientConfig(attempt_timeout_s=1.0))), 1.0),
        (ClientConfig(attempt_timeout_s=1.0), 1.0),
        (ClientConfig(bulk_attempt_timeout_s=3.0), 1.0),
    ],
)
def test_an_explicit_attempt_timeout_limits_the_whole_attempt(config: ClientConfig, timeout_s: float) -> None:
    """Even if it equals the default. A copied default is still a default."""
    core = new_core(config)
    core.routing.update_topology(topology(), "a:1", 0.0)
    call = core.get("k", None)
    assert next_attempt(call, call.start(0.0), 0.0).timeout_s == timeout_s


def test_a_strict_serializer_accepts_the_default_configuration() -> None:
    assert ClientConfig(**yaml.safe_load(yaml.safe_dump(asdict(ClientConfig())))) == ClientConfig()


def test_the_first_contact_outlasts_slow_endpoints() -> None:
    """If each endpoint needs 1.5 s for the topology, the call still gets one."""
    call, now = new_core().get("k", None), 0.0
    send = next_send(call, call.start(now), now)
    while send.timeout_s < 1.5:
        now += send.timeout_s
        send = next_send(call, call.handle(AttemptFailed(error("NO_ANSWER")), now), now)
    assert isinstance(send.request, cluster_pb2.TopologyRequest)


def test_retries_and_endpoint_changes_are_logged_without_data(caplog: pytest.LogCaptureFixture) -> None:
    """The log has neither the key, the value nor the message of the error."""
    caplog.set_level("DEBUG", "ringhold.client")
    call = core_with_topology().mutate(Set("secret", "secret"))
    address = next_send(call, call.start(0.0), 0.0).address
    call.handle(AttemptFailed(error_for("CONNECTION_LOST", "secret")), 1.0)
    assert f"Set failed at {address} with CONNECTION_LOST; 9.00 s left for retries" in caplog.messages
    assert f"avoiding {address}" in caplog.text
    assert "secret" not in caplog.text
    assert {record.levelname for record in caplog.records} == {"DEBUG"}


def test_a_user_who_may_not_read_gets_the_anchor_from_the_write() -> None:
    call = core_with_topology(log_time_ms=0).mutate(Set("a", "1"))
    effect: Any = call.start(0.0)
    assert isinstance(effect.request, kv_pb2.GetRequest)
    effect = next_attempt(call, call.handle(AttemptFailed(error("PERMISSION_DENIED")), 0.0), 0.0)
    assert isinstance(effect.request, kv_pb2.SetRequest)
    effect = next_attempt(call, call.handle(AttemptFailed(error("REQUEST_EXPIRED", log_time_ms="9000")), 0.0), 0.0)
    assert effect.request.anchor == 9_000
