"""The rules by which concurrent operations share a call. There is no network."""

from dataclasses import dataclass, field
from typing import Any

import grpc
import pytest
from support.scripted_network import bare_error

from ringhold.api.client._core.calls import AttemptFailed, Event, ResponseReceived, SendRequest
from ringhold.api.client._core.coalescing import CoalescedOperation, CoalescingQueue, SharedCall
from ringhold.api.client._core.config import ClientConfig
from ringhold.api.errors import InDoubt, InvalidRequest, KeyNotFound, RingholdError, Unavailable, error_for
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.wire.status import to_operation_error

ATTEMPT_S = 1.0
WAIT_S = 0.02


@dataclass
class RecordingFuture:
    """A future that records its results. `is_gone` is true after the call has ended in another way."""

    results: list[Event | None] = field(default_factory=list)
    is_gone: bool = False

    def done(self) -> bool:
        return self.is_gone or bool(self.results)

    def set_result(self, event: Event | None) -> None:
        assert not self.done()
        self.results.append(event)

    def cancel(self) -> None:
        self.is_gone = True


def get(key: bytes) -> kv_pb2.GetRequest:
    return kv_pb2.GetRequest(key=key)


def put(key: bytes, request_id: bytes | None = None, value: bytes = b"v") -> kv_pb2.SetRequest:
    return kv_pb2.SetRequest(key=key, value=value, request_id=request_id or b"id of " + key, anchor=7)


def remove(key: bytes) -> kv_pb2.DeleteRequest:
    return kv_pb2.DeleteRequest(key=key, request_id=b"id of " + key, anchor=7)


def busy_queue(threshold: int = 1, **limits: Any) -> CoalescingQueue:
    """A queue whose operations in flight have reached the threshold, so that further ones wait."""
    queue = CoalescingQueue(ClientConfig(coalescing_threshold=threshold, coalesced_wait_s_max=WAIT_S, **limits))
    for _ in range(threshold):
        add(queue, get(b"before"))
        assert queue.take_sendable(0.0) == []
    return queue


def add(
    queue: CoalescingQueue, request: Any, now: float = 0.0, timeout_s: float = ATTEMPT_S
) -> tuple[CoalescedOperation, RecordingFuture]:
    future = RecordingFuture()
    operation = queue.add(SendRequest("a:1", request, timeout_s), future, now)
    assert operation is not None, "it may share a call"
    return operation, future


def sent_together(queue: CoalescingQueue, *requests: Any) -> tuple[SharedCall, list[RecordingFuture]]:
    """Returns the shared call with these operations, and their futures."""
    futures = [add(queue, request)[1] for request in requests]
    queue.record_finished(1)
    (call,) = queue.take_sendable(0.0)
    return call, futures


def results(*kinds: Any) -> kv_pb2.BatchResponse:
    return kv_pb2.BatchResponse(
        results=[
            kv_pb2.OperationResult(error=to_operation_error(kind))
            if isinstance(kind, RingholdError)
            else kv_pb2.OperationResult(**{kind: {}})
            for kind in kinds
        ]
    )


def error_of(future: RecordingFuture) -> RingholdError:
    (event,) = future.results
    assert isinstance(event, AttemptFailed)
    return event.error


def test_a_single_operation_is_sent_at_once_as_its_own_call() -> None:
    """No other operation is in flight."""
    queue = CoalescingQueue(ClientConfig())
    operation, future = add(queue, get(b"k"))
    assert queue.has_sendable_batch()
    assert queue.take_sendable(0.0) == []
    assert future.results == [None]
    assert operation.is_sent_alone


def test_concurrent_operations_share_a_batch() -> None:
    """The batch has them in their order, each with its own request_id and anchor, and has no request_id itself."""
    queue = CoalescingQueue(ClientConfig())
    requests = [put(b"a"), get(b"b"), remove(b"c"), get(b"b")]
    for request in requests:
        add(queue, request)
    (call,) = queue.take_sendable(0.0)
    batch = call.request()
    assert [getattr(op, str(op.WhichOneof("kind"))) for op in batch.operations] == requests
    assert batch.request_id == b""


def test_operations_wait_while_the_threshold_is_reached() -> None:
    """When one of the operations in flight has ended, all waiting ones are sent."""
    for threshold in [1, 8]:
        queue = busy_queue(threshold)
        futures = [add(queue, get(b"k%d" % number))[1] for number in range(3)]
        assert not queue.has_sendable_batch()
        assert queue.take_sendable(WAIT_S / 2) == []
        queue.record_finished(1)
        assert queue.has_sendable_batch()
        (call,) = queue.take_sendable(WAIT_S / 2)
        assert [operation.future for operation in call.operations] == futures
        assert queue.take_sendable(0.0) == []


def test_below_the_threshold_each_operation_is_its_own_call() -> None:
    """A few concurrent callers do not delay each other."""
    queue = CoalescingQueue(ClientConfig(coalescing_threshold=3))
    for _ in range(3):
        operation, _ = add(queue, get(b"k"))
        queue.take_sendable(0.0)
        assert operation.is_sent_alone
    add(queue, get(b"k"))
    assert not queue.has_sendable_batch()


def test_all_operations_of_a_batch_count_as_in_flight() -> None:
    """They do until the batch returns."""
    call, _ = sent_together(queue := busy_queue(), get(b"a"), get(b"b"))
    add(queue, get(b"c"))
    assert not queue.has_sendable_batch()
    queue.record_finished(len(call.operations))
    assert queue.has_sendable_batch()


def test_waiting_operations_are_sent_after_the_maximum_time() -> None:
    """A call that hangs does not delay them for longer."""
    queue = busy_queue()
    for key in (b"a", b"b"):
        add(queue, get(key), now=5.0)
    assert queue.overdue_in_s(5.0) == pytest.approx(WAIT_S)
    assert queue.take_sendable(5.0 + WAIT_S / 2) == []
    assert len(queue.take_sendable(5.0 + 2 * WAIT_S)) == 1


def test_an_operation_waits_for_at_most_a_tenth_of_its_attempt() -> None:
    """The rest of the time is for the response, whatever the configuration says."""
    queue = CoalescingQueue(ClientConfig(attempt_timeout_s=0.5, coalesced_wait_s_max=3.0))
    add(queue, get(b"k"), now=5.0)
    assert queue.overdue_in_s(5.0) == pytest.approx(0.05)


@pytest.mark.parametrize(
    ("limits", "sizes"),
    [
        ({"coalesced_operations_max": 4}, [4, 4, 2]),
        ({"coalesced_bytes_max": 3 * put(b"k0").ByteSize()}, [3, 3, 3]),
        ({}, [10]),
    ],
)
def test_a_batch_has_a_maximum_size(limits: Any, sizes: list[int]) -> None:
    """Further operations are sent in the next batch. A single one that is left is sent alone."""
    queue = busy_queue(**limits)
    for number in range(10):
        add(queue, put(b"k%d" % number))
    calls = queue.take_sendable(1.0)
    assert [len(call.operations) for call in calls] == sizes


def test_calls_to_a_busy_node_are_smaller() -> None:
    """An overloaded node can then take some of the operations, and refuse the others."""
    for queue, sizes in ((CoalescingQueue(ClientConfig()), [9]), (busy_queue(), [3, 3, 3])):
        for number in range(9):
            add(queue, put(b"k%d" % number, value=bytes(20_000)))
        assert [len(call.operations) for call in queue.take_sendable(0.5)] == sizes


def test_a_large_request_is_sent_alone() -> None:
    """It neither fills a batch nor waits for one."""
    queue = busy_queue(coalesced_operation_bytes_max=1_000)
    assert queue.add(SendRequest("a:1", put(b"k", value=b"v" * 1_001), ATTEMPT_S), RecordingFuture(), 0.0) is None
    add(queue, put(b"k", value=b"v" * 900))


@pytest.mark.parametrize(
    ("first", "second", "may_share"),
    [
        (put(b"k", b"1"), put(b"k", b"2"), False),
        (put(b"k", b"1"), put(b"k", b"1"), False),
        (put(b"k", b"1"), put(b"l", b"1"), False),
        (put(b"k", b"1"), kv_pb2.DeleteRequest(key=b"k", request_id=b"2"), False),
        (put(b"k", b"1"), put(b"l", b"2"), True),
        (put(b"k", b"l"), put(b"l", b"k"), True),
        (put(b"k", b"1"), get(b"k"), True),
        (get(b"k"), put(b"k", b"1"), True),
        (get(b"k"), get(b"k"), True),
    ],
)
def test_a_batch_has_one_mutation_per_key_and_request_id(first: Any, second: Any, may_share: bool) -> None:
    """The node would make one command of them, or delay one. The later mutation is sent alone."""
    queue = busy_queue()
    add(queue, first)
    assert (queue.add(SendRequest("a:1", second, ATTEMPT_S), RecordingFuture(), 0.0) is not None) == may_share


def test_each_operation_gets_its_own_result() -> None:
    """It is the message or the error that a call of its own would have returned."""
    call, futures = sent_together(busy_queue(), get(b"a"), put(b"b"), remove(b"c"), get(b"d"))
    missing = KeyNotFound("KEY_NOT_FOUND", "there is none", {"partition": "3", "log_time_ms": "9"})
    response = results("get", "set", "delete", missing)
    response.results[0].get.value = b"value"
    response.results[1].set.version = 5
    response.results[2].delete.existed = True
    call.complete(response)
    assert futures[0].results == [ResponseReceived(kv_pb2.GetResponse(value=b"value"))]
    assert futures[1].results == [ResponseReceived(kv_pb2.SetResponse(version=5))]
    assert futures[2].results == [ResponseReceived(kv_pb2.DeleteResponse(existed=True))]
    error = error_of(futures[3])
    assert (type(error), error.reason, error.details) == (KeyNotFound, "KEY_NOT_FOUND", missing.details)


def test_a_record_that_does_not_fit_in_the_response_is_read_alone() -> None:
    """The other operations keep their results."""
    call, futures = sent_together(busy_queue(), get(b"a"), get(b"b"))
    call.complete(results("get", error_for("ANSWER_TOO_LARGE", "no room")))
    assert futures[0].results == [ResponseReceived(kv_pb2.GetResponse())]
    assert futures[1].results == [None]


def test_if_a_batch_fails_each_operation_gets_the_error() -> None:
    """Each has a copy of its own."""
    for reason in ["NO_ANSWER", "CONNECTION_LOST", "UNKNOWN", "NO_ENDPOINT", "DRAINING", "OVERLOADED"]:
        call, futures = sent_together(busy_queue(), get(b"a"), put(b"b"))
        call.fail(error_for(reason, "why", {"retry_after_ms": "100"}))
        errors = [error_of(future) for future in futures]
        assert [(error.reason, error.details) for error in errors] == [(reason, {"retry_after_ms": "100"})] * 2
        assert {type(error) for error in errors} == {type(error_for(reason, ""))}
        assert errors[0] is not errors[1]


def test_the_operations_of_a_batch_that_is_too_large_are_sent_alone() -> None:
    """Nothing was applied. The node has a lower limit than the client expects."""
    call, futures = sent_together(busy_queue(), get(b"a"), put(b"b"))
    call.fail(InvalidRequest("BATCH_TOO_LARGE", "at most 1 operation"))
    assert [future.results for future in futures] == [[None], [None]]


def test_the_operations_of_a_batch_that_another_service_may_have_refused_are_sent_alone() -> None:
    call, futures = sent_together(busy_queue(), get(b"a"), put(b"b"))
    call.fail(bare_error(grpc.StatusCode.UNIMPLEMENTED))
    assert [future.results for future in futures] == [[None], [None]]


def test_after_a_response_that_is_too_large_mutations_have_an_unknown_outcome() -> None:
    """They may have been applied. Reads are sent again alone."""
    call, futures = sent_together(busy_queue(), get(b"a"), put(b"b"))
    call.fail(InvalidRequest("MESSAGE_TOO_LARGE", "received message larger than max"))
    assert futures[0].results == [None]
    assert isinstance(error_of(futures[1]), InDoubt)


def test_a_response_with_the_wrong_number_of_results_is_not_used() -> None:
    """The results can't be matched to the operations."""
    call, futures = sent_together(busy_queue(), get(b"a"), put(b"b"))
    call.complete(results("get"))
    assert [error_of(future).reason for future in futures] == ["UNKNOWN", "UNKNOWN"]


def test_a_result_of_the_wrong_kind_is_not_used() -> None:
    """The outcome of the operation is unknown. The other results are used."""
    call, futures = sent_together(busy_queue(), put(b"a"), put(b"b"), get(b"c"))
    response = results("get", "set", "get")
    response.results[2].Clear()
    call.complete(response)
    assert [error_of(futures[at]).reason for at in (0, 2)] == ["UNKNOWN", "UNKNOWN"]
    assert futures[1].results == [ResponseReceived(kv_pb2.SetResponse())]


def test_an_operation_that_is_cancelled_in_the_queue_is_not_sent() -> None:
    """The only one that is left is sent alone."""
    queue = busy_queue()
    stays, goes = [add(queue, put(b"k%d" % number)) for number in range(2)]
    goes[1].is_gone = True
    queue.record_finished(1)
    assert queue.take_sendable(0.0) == []
    assert stays[0].is_sent_alone
    assert stays[1].results == [None]


def test_an_operation_that_is_cancelled_in_flight_gets_no_result() -> None:
    """The other operations of the batch get theirs."""
    call, futures = sent_together(busy_queue(), get(b"a"), get(b"b"))
    futures[0].is_gone = True
    call.complete(results("get", "get"))
    assert futures[0].results == []
    assert len(futures[1].results) == 1


def test_an_operation_that_expires_in_the_queue_was_not_applied() -> None:
    """An operation that expires in flight has an unknown outcome."""
    queue = busy_queue()
    (waiting, future), _ = add(queue, put(b"a"), timeout_s=0.01), add(queue, put(b"b"))
    waiting.expire()
    error = error_of(future)
    assert isinstance(error, Unavailable)
    assert not isinstance(error, InDoubt)
    call, futures = sent_together(busy_queue(), put(b"c"), put(b"d"))
    call.operations[0].expire()
    assert isinstance(error_of(futures[0]), InDoubt)
    assert futures[1].results == []


@pytest.mark.parametrize(
    ("timeouts_s", "sent_at", "expected_s"),
    [
        ([1.0, 1.0], 0.0, 1.0),
        ([1.0, 1.0], 0.02, 0.98),
        ([0.3, 1.0], 0.0, 1.0),
        ([0.3, 0.2], 0.1, 0.2),
    ],
)
def test_the_timeout_of_a_batch_is_that_of_an_attempt(
    timeouts_s: list[float], sent_at: float, expected_s: float
) -> None:
    """It is shorter by the time in the queue, and ends at the latest deadline of its operations."""
    queue = busy_queue()
    for number, timeout_s in enumerate(timeouts_s):
        add(queue, get(b"k%d" % number), timeout_s=timeout_s)
    queue.record_finished(1)
    (call,) = queue.take_sendable(sent_at)
    assert call.timeout_s == pytest.approx(expected_s)


def test_retries_keep_their_longer_timeouts() -> None:
    """A node prefers them under overload, so they share calls only with each other. None gets more than its own."""
    queue = busy_queue()
    for number, timeout_s in enumerate([1.0, 2.0, 4.0, 0.5, 3.5, 7.9]):
        add(queue, put(b"%d" % number), timeout_s=timeout_s)
    calls = queue.take_sendable(WAIT_S)
    assert [b"".join(each.send.request.key for each in call.operations) for call in calls] == [b"03", b"14", b"25"]
    assert [call.timeout_s + WAIT_S for call in calls] == pytest.approx([1.0, 2.0, 4.0])


def test_waiting_operations_are_cancelled_on_close() -> None:
    """They are not sent."""
    queue = busy_queue()
    _, future = add(queue, get(b"k"))
    queue.cancel()
    assert future.is_gone
    queue.record_finished(1)
    assert not queue.has_sendable_batch()
    assert queue.take_sendable(9.0) == []
