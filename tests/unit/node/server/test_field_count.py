"""A message with more fields than any valid request is refused before it is parsed, wherever its list is (P12)."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringhold.api.errors import InvalidRequest
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.server.admission import field_count
from ringhold.node.server.admission.field_count import check_field_count, has_more_fields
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


def test_the_largest_valid_batch_passes():
    """Values that look like empty items are no fields."""
    entries = [{"name": "n", "value": b"%d" % number} for number in range(32)]
    fields = {"request_id": b"r", "anchor": 1, "ttl_ms": 1, "condition": {"wrapped": {"version": 2**60}}}
    operation = {"set": {"key": b"k", "value": b"\x1a\x00" * 1_000, "indexes": entries, **fields}}
    check(kv_pb2.BatchRequest(operations=[operation] * 1_000))


@given(st.binary(max_size=200))
def test_any_bytes_get_an_answer(encoded):
    """The walk ends without an error where a message is malformed."""
    assert not has_more_fields(encoded + b"\xff" * 500, kv_pb2.BatchRequest.DESCRIPTOR, 210)


@pytest.mark.parametrize("is_pure_python", [False, True])
def test_repeats_in_an_innermost_message_count_only_for_the_slow_parser(monkeypatch, is_pure_python):
    monkeypatch.setattr(field_count, "COUNTS_LEAVES", is_pure_python)
    monkeypatch.setattr(field_count, "inner_messages", field_count.inner_messages.__wrapped__)
    get_with_50_keys = bytes([10, 102, 10, 100]) + bytes([10, 0]) * 50
    assert has_more_fields(get_with_50_keys, kv_pb2.BatchRequest.DESCRIPTOR, 10) == is_pure_python
