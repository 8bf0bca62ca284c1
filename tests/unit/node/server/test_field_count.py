"""A message with more fields than any valid request is refused before it is parsed, wherever its list is (P12)."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringhold.api.errors import InvalidRequest, Reason
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import cluster_pb2, indexes_pb2, kv_pb2, queries_pb2
from ringhold.node.server.admission import field_count
from ringhold.node.server.admission.field_count import check_field_count, messages_beyond
from ringhold.node.server.methods import KV, METHODS

EMPTY_ENTRIES = kv_pb2.SetRequest.FromString(b"\x1a\x00" * 100_000)


def check(request):
    method = METHODS[f"{KV}/{request.DESCRIPTOR.name.removesuffix('Request')}"]
    check_field_count(request.SerializeToString(), request.DESCRIPTOR, method.long_list_reason, Limits())


@pytest.mark.parametrize(
    ("request_", "reason"),
    [
        (kv_pb2.BatchRequest.FromString(b"\x0a\x00" * 100_000), "BATCH_TOO_LARGE"),
        (EMPTY_ENTRIES, "TOO_MANY_INDEX_ENTRIES"),
        (kv_pb2.BatchRequest(operations=[{"set": EMPTY_ENTRIES}]), "BATCH_TOO_LARGE"),
        (kv_pb2.TransactRequest(otherwise=[{"set": EMPTY_ENTRIES}]), "TRANSACTION_INVALID"),
    ],
    ids=["batch", "set", "set in a batch", "set in a transaction"],
)
def test_long_lists_are_refused(request_, reason):
    """The reason is the one that the request would get after parsing."""
    with pytest.raises(InvalidRequest) as refusal:
        check(request_)
    assert refusal.value.reason == reason


def repeated(kind, field, **others):
    """A message with 65,000 empty items in a list."""
    number = kind.DESCRIPTOR.fields_by_name[field].number
    return kind.FromString(kind(**others).SerializeToString() + bytes([number << 3 | 2, 0]) * 65_000)


def in_batch(**operation):
    return kv_pb2.BatchRequest(operations=[{"set": {"key": b"other"}}, operation])


@pytest.mark.parametrize(
    ("request_of", "rule"),
    [
        (lambda: in_batch(set=repeated(kv_pb2.SetRequest, "indexes", key=b"k")), "32 index entries, .*key 'k'"),
        (lambda: in_batch(patch={"key": b"k", "edits": repeated(kv_pb2.Edits, "fields")}), "64 edits and .*key 'k'"),
        (lambda: kv_pb2.PatchRequest(add=dict.fromkeys(map(str, range(65_000)), "")), "64 numbers, .*fields$"),
        (lambda: repeated(kv_pb2.BatchRequest, "operations"), "1000 operations"),
        (lambda: repeated(kv_pb2.TransactRequest, "then"), "1,000 reads and 250 writes"),
        (lambda: repeated(kv_pb2.GetByIndexRequest, "where"), "8 further conditions"),
        (lambda: kv_pb2.Selection(fields=[{"any_of": {"values": [{}] * 65_000}}]), "256 combinations"),
        (lambda: repeated(queries_pb2.QueryRequest, "fields"), "32 fields"),
        (lambda: repeated(queries_pb2.PatchFirstRequest, "order_by"), "an order has at most 4"),
        (lambda: queries_pb2.AggregateRequest(aggregation={"measures": [{}] * 65_000}), "16 measures"),
        (lambda: repeated(indexes_pb2.RebuildIndexRequest, "fields"), "an index has at most 4"),
        (lambda: repeated(cluster_pb2.ChangeRequest, "operations"), "a change has at most 1000"),
    ],
)
def test_the_refusal_names_the_limit_of_the_list_and_the_key(request_of, rule):
    request = request_of()
    with pytest.raises(InvalidRequest, match=rule):
        check_field_count(request.SerializeToString(), request.DESCRIPTOR, Reason.MESSAGE_TOO_LARGE, Limits())


def test_the_largest_valid_batch_passes():
    """Values that look like empty items are no fields."""
    entries = [{"name": "n", "value": b"%d" % number} for number in range(32)]
    fields = {"request_id": b"r", "anchor": 1, "ttl_ms": 1, "condition": {"wrapped": {"version": 2**60}}}
    operation = {"set": {"key": b"k", "value": b"\x1a\x00" * 1_000, "indexes": entries, **fields}}
    check(kv_pb2.BatchRequest(operations=[operation] * 1_000))


@given(st.binary(max_size=200))
def test_any_bytes_get_an_answer(encoded):
    """The walk ends without an error where a message is malformed."""
    assert not messages_beyond(encoded + b"\xff" * 500, kv_pb2.BatchRequest.DESCRIPTOR, 210)


@pytest.mark.parametrize("is_pure_python", [False, True])
def test_repeats_in_an_innermost_message_count_only_for_the_slow_parser(monkeypatch, is_pure_python):
    monkeypatch.setattr(field_count, "COUNTS_LEAVES", is_pure_python)
    monkeypatch.setattr(field_count, "inner_messages", field_count.inner_messages.__wrapped__)
    get_with_50_keys = bytes([10, 102, 10, 100]) + bytes([10, 0]) * 50
    assert bool(messages_beyond(get_with_50_keys, kv_pb2.BatchRequest.DESCRIPTOR, 10)) == is_pure_python
