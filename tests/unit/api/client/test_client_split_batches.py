"""Large batches are divided into one call for each leader. Each call has its own retries."""

import tracemalloc
from collections.abc import Sequence
from itertools import groupby
from typing import Any

import pytest
from support.client_core import ENDPOINTS, PARTITIONS, batch_results, core_with_topology, error, keys_of, new_core

from ringhold.api.client._core.calls import Finish, ResponseReceived, SendRequest
from ringhold.api.client._core.checked_operations import CheckedOperations
from ringhold.api.client._core.long_batch import LongBatch, check_markers
from ringhold.api.client._core.retry_groups import OperationResult
from ringhold.api.client._core.set_many import SetMany, sending_order
from ringhold.api.client._core.split_batch import SPLIT_OPERATIONS_MIN, SplitBatch
from ringhold.api.client.operations import Delete, Get, Operation, Patch, Set
from ringhold.api.errors import Reason, RingholdError, Unavailable
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.server.admission.field_count import check_field_count
from ringhold.ring.hashing import partition_of

KEYS = [b"k%d" % number for number in range(SPLIT_OPERATIONS_MIN)]


def leader_of(key: bytes) -> str:
    return ENDPOINTS[partition_of(key, PARTITIONS) % 2]


def sent_by(batch: SplitBatch) -> list[SendRequest]:
    """The first request of each call."""
    effects: list[Any] = [call.start(0.0) for call in batch.calls]
    assert all(isinstance(effect, SendRequest) for effect in effects)
    return effects


def results_for(send: SendRequest) -> list[OperationResult]:
    return [1] * len(keys_of(send.request))


def sets(keys: Sequence[bytes], value: bytes = b"v") -> list[Operation]:
    return [Set(key, value) for key in keys]


def test_each_leader_gets_its_operations() -> None:
    """They have their order and the request_id of the batch, so that a repeated batch has the same commands."""
    operations = [*sets(KEYS), *map(Get, KEYS), *map(Delete, reversed(KEYS))]
    sent = sent_by(core_with_topology().batch(operations, None, None))
    assert {send.address for send in sent} == set(ENDPOINTS)
    for send in sent:
        request: Any = send.request
        own = [key for key in KEYS if leader_of(key) == send.address]
        assert keys_of(request) == [*own, *own, *reversed(own)]
        assert request.request_id == sent[0].request.request_id != b""


def test_the_results_have_the_order_of_the_operations() -> None:
    """Each operation has its own result, whichever call it was in."""
    batch = core_with_topology().batch([*sets(KEYS), *map(Get, KEYS)], None, None)
    missing = {key: error("KEY_NOT_FOUND") for key in KEYS[::3]}
    outcomes = []
    for call, send in zip(batch.calls, sent_by(batch), strict=True):
        ended = call.handle(ResponseReceived(batch_results(send.request, missing)), 0.0)
        assert isinstance(ended, Finish)
        outcomes.append(ended.result)
    found = batch.results(outcomes)
    assert [getattr(result, "key", None) for result in found[len(KEYS) :]] == KEYS
    assert [isinstance(result, RingholdError) for result in found] == [key in missing for key in KEYS] * 2


def test_only_if_all_calls_fail_the_batch_raises_an_error() -> None:
    """Otherwise operations may have been applied, and those of the failed call have its error."""
    batch = core_with_topology().batch(sets(KEYS), None, None)
    failure = Unavailable("NO_ENDPOINT", "gone")
    first, second = (results_for(send) for send in sent_by(batch))
    assert batch.results([first, failure]).count(failure) == len(second)
    assert batch.results([failure, second]).count(1) == len(second)
    with pytest.raises(Unavailable, match="gone"):
        batch.results([failure, failure])


@pytest.mark.parametrize(
    "operations",
    [
        sets(KEYS[1:]),
        sets([b"k%d" % number for number in range(Limits().batch_operations_max + 1)]),
        sets(KEYS, bytes(Limits().batch_bytes_max // len(KEYS))),
    ],
    ids=["small", "too many operations", "too many bytes"],
)
def test_some_batches_are_sent_whole(operations: list[Operation]) -> None:
    """Small ones, because more calls would cost more. Too large ones, so that nodes refuse them as a whole."""
    (send,) = sent_by(core_with_topology().batch(operations, None, None))
    assert len(keys_of(send.request)) == len(operations)


def test_a_batch_is_sent_whole_until_the_topology_is_known() -> None:
    """Its call requests the topology first."""
    assert len(new_core().batch(sets(KEYS), None, None).calls) == 1


def test_an_object_that_is_no_operation_is_refused() -> None:
    """Before anything is sent, as in a small batch."""
    wrong: Any = "k"
    with pytest.raises(TypeError, match="an operation is a Get, Set, Delete, Increment, Touch or Patch, not str"):
        core_with_topology().batch([*sets(KEYS), wrong], None, None)


def long_batch(
    operations: list[Operation], request_id: bytes | None = None, reported: Limits | None = None
) -> LongBatch:
    core = core_with_topology()
    core.routing.batch_limits = reported or Limits()
    return core.long_batch(CheckedOperations(operations, core.config.message_bytes_max), request_id, None)


@pytest.mark.parametrize("reason", ["IN_DOUBT", "NO_QUORUM"])
def test_no_chunk_overtakes_a_write_that_may_be_repeated(reason: str) -> None:
    """The rest has an error that is safe to retry."""
    batch = long_batch(sets([b"k"] * 3, bytes(2**20)))
    for chunk in batch.chunks():
        batch.record(chunk, [[1, error(reason)]])
    _, _, unsent = batch.results
    assert isinstance(unsent, Unavailable)
    assert "not sent" in unsent.message


def test_only_the_first_chunk_raises_its_error() -> None:
    """An exception promises that nothing was applied."""
    batch, refusal = long_batch(sets([b"k"] * 3, bytes(2**20))), error("UNAUTHENTICATED")
    first, second = batch.chunks()
    with pytest.raises(type(refusal)):
        batch.record(first, [refusal])
    batch.record(first, [[1, 2]])
    batch.record(second, [refusal])
    assert batch.results == [1, 2, refusal]


def test_a_batch_with_the_anchor_of_one_request_is_refused() -> None:
    """Under that anchor, the other chunks would be applied again."""
    with pytest.raises(ValueError, match="needs several requests"):
        next(long_batch([Set("k", bytes(2**20), anchor=5)] * 3, b"id").chunks())


@pytest.mark.long
def test_chunks_of_wide_patches_have_no_more_fields_than_a_node_accepts() -> None:
    first, second = long_batch([Patch("k", add={f"f{number}": 1 for number in range(64)})] * 1_000).chunks()
    assert len(first.operations) + len(second.operations) == 1_000
    request = kv_pb2.BatchRequest(operations=first.encoded())
    check_field_count(request.SerializeToString(), request.DESCRIPTOR, Reason.BATCH_TOO_LARGE, Limits())


@pytest.mark.parametrize(
    ("reported", "lengths"),
    [(Limits(batch_bytes_max=5 * 2**20), [4]), (Limits(batch_bytes_max=4 * 2**20), [2, 2])],
)
def test_the_limits_of_nodes_decide_whether_to_cut_but_not_where(reported: Limits, lengths: list[int]) -> None:
    batch = long_batch(sets([b"k"] * 4, bytes(2**20)), None, reported)
    assert [len(each.operations) for each in batch.chunks()] == lengths


@pytest.mark.parametrize("anchor", [None, 5])
def test_a_batch_with_an_id_stays_whole_just_below_the_size_limit(anchor: int | None) -> None:
    """Without an id, it is cut to leave room for anchors."""
    operations: list[Operation] = [Set("k", bytes(2**20 - 40), anchor=anchor)] * 3
    (whole,) = long_batch(operations, b"id").chunks()
    assert whole.request_id == b"id"
    assert len(list(long_batch(operations).chunks())) == 2


def test_the_generated_id_of_a_chunk_is_refused_for_a_batch_that_would_stay_whole() -> None:
    operations: list[Operation] = [Set("k", bytes(2**20 - 40), anchor=5)] * 3
    for chunk in long_batch(operations).chunks():
        with pytest.raises(ValueError, match="needs several requests"):
            long_batch(operations, chunk.request_id)


def test_the_model_test_and_the_simulator_can_shrink_the_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Their nodes report the default limits."""
    monkeypatch.setattr("ringhold.api.client._core.long_batch.NODE_LIMITS", Limits(batch_operations_max=3))
    assert len(list(long_batch(sets(KEYS[:4])).chunks())) == 2


def test_a_batch_is_not_cut_under_an_id_that_was_aborted() -> None:
    with pytest.raises(RingholdError) as refused:
        check_markers([error("CONDITION_NOT_MET"), error("REQUEST_ABORTED")])
    assert refused.value.reason == "REQUEST_ABORTED"


def test_the_markers_change_if_other_values_move_the_cuts() -> None:
    """A write in another chunk has another id, so it would be applied again."""
    routing = core_with_topology().routing
    batches = [long_batch(sets([b"k"] * 4, bytes(size)), b"id") for size in (900_000, 900_000, 2**20)]
    first, same, other = (next(batch.markers(routing)).encoded() for batch in batches)
    assert first == same != other


def test_the_size_of_a_request_is_known_without_building_it() -> None:
    """It decides whether a batch stays whole, on which all releases must agree."""
    operations = [Set("k", bytes(size)) for size in (0, *range(118, 124), *range(16_370, 16_378), 2**21)]
    checked = CheckedOperations(operations, 2**23)
    request = kv_pb2.BatchRequest(operations=checked.encoded(slice(0, len(operations))), request_id=b"id")
    assert checked.request_bytes(b"id") == request.ByteSize()


@pytest.mark.long
def test_a_long_set_many_needs_a_few_hundred_bytes_for_each_pair() -> None:
    """Only the operations of one chunk have messages, whose memory tracemalloc would not see."""
    tracemalloc.start()
    try:
        pairs = ((f"records/{number:08}", f"v{number:09}") for number in range(10_000))
        call = SetMany(values=pairs, ttl=None, whole_key=str.encode, encode=lambda _, value: value.encode())
        call.sort(PARTITIONS)
        chunk = next(long_batch(list(call.operations)).chunks())
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert len(chunk.encoded()) == 1_000
    assert peak_bytes < 500 * 10_000


def test_the_partitions_of_a_long_set_many_take_turns_with_full_commands() -> None:
    """Each gets its keys in ascending order. A chunk for only one partition would leave the other leaders idle."""
    keys = [b"%04d" % (number * 7 % 1_000) for number in range(2_000)]
    order = sending_order(keys, 4)
    sent = [(partition_of(keys[position], 4), keys[position], position) for position in order]
    assert sorted(order) == list(range(2_000))
    assert sorted(sent, key=lambda each: each[0]) == sorted(sent)
    assert [len(list(run)) for _, run in groupby(sent, lambda each: each[0])][:8] == [96] * 8
