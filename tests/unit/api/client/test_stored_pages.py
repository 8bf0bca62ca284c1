"""Results that are made of stored rows are those that a node would have sent as messages."""

import copy
import dataclasses
import pickle

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringhold import Incomplete, Match, Record
from ringhold.api.client._core.stored_pages import stored_items
from ringhold.api.client._core.wire import found_record
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.requests.router.records import fill_record
from ringhold.node.state.statemachine import encoding
from ringhold.node.state.storage.keyspace import make_pair

PARTS = st.lists(st.sampled_from([b"\x00", b"\x01", b"\xff", b"\x80", b"a"]), max_size=6).map(b"".join)
ENTRIES = st.lists(st.tuples(st.sampled_from(["a", "é", "a\0"]), PARTS), max_size=3)
ROW = encoding.StoredRecord(b"v", 2, 1, [("city", b"Paris")]).encode()


def match_of(pair, row):
    query = kv_pb2.GetByIndexRequest(with_records=True)
    (match,) = stored_items(query, kv_pb2.GetByIndexResponse(), [(pair, row)])
    return match


@pytest.mark.long
@given(PARTS, PARTS, PARTS, ENTRIES, ENTRIES, st.sampled_from([0, 1, 0x8000]))
def test_a_client_reads_what_a_node_stores(key, index_value, value, explicit, derived, ttl_ms):
    """Derived entries do not leave the node."""
    plain = encoding.StoredRecord(value, 0x8000, 3, explicit)
    head, content = plain.encode()[: encoding.ROW_HEAD_BYTES], plain.encode()[encoding.ROW_HEAD_BYTES :]
    row = encoding.with_expiry(head + encoding.with_derived(content, encoding.encode_derived(derived)), ttl_ms)
    (sent,) = encoding.without_derived([row])
    assert sent == plain._replace(expiry_ms=ttl_ms).encode()
    fill_record(message := kv_pb2.Record(), key, encoding.decode_row(row))
    assert match_of(make_pair(index_value, key), sent) == Match(key, index_value, found_record(message, False, 0))


@pytest.mark.parametrize(
    "use",
    [
        repr,
        copy.deepcopy,
        dataclasses.asdict,
        dataclasses.astuple,
        pickle.dumps,
        lambda match: (type(match), type(match.record), type(match.record.indexes)),
        lambda match: copy.copy(match.record),
        lambda match: dataclasses.replace(match.record, value=b"other"),
        lambda match: match.record.indexes is match.record.indexes,
        lambda match: match.record.decoded_indexes,
    ],
)
def test_a_program_does_not_notice_that_entries_are_decoded_late(use):
    """Whatever it does first with a result."""
    made = Match(b"k", b"Paris", Record(b"k", b"v", 2, 1, {"city": [b"Paris"]}))
    found = match_of(make_pair(b"Paris", b"k"), ROW)
    assert pickle.loads(use(found)) == made if use is pickle.dumps else use(found) == use(made)
    with pytest.raises(dataclasses.FrozenInstanceError):
        found.record.indexes = {}


@pytest.mark.parametrize(("pair", "row"), [(b"k", ROW), (b"\0\1k", b""), (b"\0\1k", ROW[:25]), (b"\0\1k", b"\3" + ROW)])
def test_an_unreadable_match_fails_the_page(pair, row):
    """As it does in a gateway."""
    with pytest.raises(Incomplete, match="can't be read"):
        match_of(pair, row)
