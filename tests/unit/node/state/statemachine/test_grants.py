"""Replicas of all versions must apply a command with grants alike, although only some take a short cut."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from support.record_group import START_MS, Group

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Catalog, Grant, IndexCommand, TransactionStep
from ringhold.core.language.slicing import finished
from ringhold.node.state.statemachine import records
from ringhold.node.state.statemachine.catalog import encode_index_command
from ringhold.node.state.statemachine.derivation import additions_to
from ringhold.node.state.statemachine.operations import Command, encode_delete, encode_set, parse_command, wrap_command
from ringhold.node.state.storage.keyspace import escape

pytestmark = pytest.mark.long

CATALOG = Catalog(version=1, entries=[{"id": 1, "name": "i", "fields": ["a"], "is_unique": True}])
KEYS = st.sampled_from([b"k", b"l"])
TEXTS = st.sampled_from([b"x", b"y"])
WRITES = st.lists(st.tuples(KEYS, st.none() | TEXTS, st.sampled_from([0, 0, 0, 1])), min_size=1, max_size=3)
GRANTS = st.dictionaries(TEXTS, st.tuples(st.lists(KEYS, unique=True), st.sampled_from([b"", b"", b"far"])))


def outcomes_and_rows(commands):
    group, outcomes = Group(), []
    group.apply(encode_index_command(IndexCommand(catalog=CATALOG)))
    for number, (writes, granted) in enumerate(commands):
        group.log_time_ms += 10
        operations = [
            encode_set(key, b'{"a": "%b"}' % text, ttl_ms=ttl_ms) if text else encode_delete(key)
            for key, text, ttl_ms in writes
        ]
        grants = [Grant(entry=escape(b"i") + escape(text), keys=it[0], holder=it[1]) for text, it in granted.items()]
        step = TransactionStep(attempt=b"%16d" % number, decide={"attempt_anchor_ms": START_MS, "grants": grants})
        encoded = Command(b"%d" % number, START_MS, b"".join(operations), owner=b"", step=step).encode()
        derivation = group.state_machine.indexes.derivation(group.rows)
        additions = finished(additions_to(parse_command(encoded).operations, *derivation))
        outcomes += group.apply(wrap_command(encoded, 1, additions))
    return outcomes, group.rows.rows


TAKEN = [(b"k", b"x", 0)], {b"x": ([b"k"], b"")}


@given(st.lists(st.tuples(WRITES, GRANTS), max_size=4))
@example([([(b"l", b"x", 0)], {b"x": ([b"k", b"l"], b"")})])
@example([([(b"k", None, 0), (b"l", b"x", 0), (b"k", b"x", 0)], {b"x": ([b"l"], b"")})])
def test_uncontested_writes_store_what_their_trials_would(commands):
    """Also under grants that no gateway makes."""
    found = outcomes_and_rows([TAKEN, *commands])
    assert found[0][0].results[0].version == 1
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(records, "are_uncontested", lambda *_: False)
        assert outcomes_and_rows([TAKEN, *commands]) == found
