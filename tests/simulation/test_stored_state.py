"""The checker of stored replicas, on equal and on manipulated engines."""

import pytest
from simulation.checkers.stored_state import applied_indexes, check_gaps, check_group, compare_replicas, replicas_of
from support import record_group
from support.indexed_group import IndexedGroup
from support.memory_engine import MemoryEngine
from support.rows import command_of, delete_of, set_of

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import LogEntry
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.node.state.statemachine.array_fields import ArrayFields
from ringhold.node.state.statemachine.contract import load_state
from ringhold.node.state.statemachine.operations import encode_set
from ringhold.node.state.statemachine.records import RecordStateMachine
from ringhold.node.state.statemachine.staged import StagedBatch
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.keyspace import Kind, index_key, kind_range, row_key, vote_key

GROUP = 3
COMMANDS = (
    command_of(set_of(b"a", b"1", [("city", b"Oslo")]), request_id=b"first", anchor_ms=1),
    command_of(set_of(b"b", b"2", [("city", b"Paris")]), delete_of(b"a"), request_id=b"second", anchor_ms=1),
    command_of(set_of(b"c", b"3"), request_id=b"third", anchor_ms=1),
)


def replica(entries: int = len(COMMANDS)) -> MemoryEngine:
    """An engine on which a replica has applied the first `entries` commands."""
    engine = MemoryEngine()
    machine = RecordStateMachine(group=GROUP, state=load_state(engine, GROUP))
    for index, command in enumerate(COMMANDS[:entries], 1):
        batch = WriteBatch()
        machine.apply(index, LogEntry(term=1, log_time_ms=index, commands=[command]), StagedBatch(engine, batch))
        engine.write(batch)
    return engine


def drop(engine: MemoryEngine, key: bytes) -> None:
    engine.write(WriteBatch({key: None}))


def drop_index_entry(engine: MemoryEngine) -> None:
    drop(engine, index_key(GROUP, "city", b"Paris", b"b"))


def drop_row(engine: MemoryEngine) -> None:
    drop(engine, row_key(GROUP, b"c"))


def drop_dedupe_record(engine: MemoryEngine) -> None:
    drop(engine, engine.scan(*kind_range(Kind.DEDUPE, GROUP), limit=1)[0][0])


def add_index_entry(engine: MemoryEngine) -> None:
    engine.write(WriteBatch({index_key(GROUP, "city", b"Rome", b"c"): b""}))


MANIPULATIONS = (drop_index_entry, drop_row, drop_dedupe_record, add_index_entry)


def test_equal_replicas_pass() -> None:
    """Replicas with the same applied index are equal, except for votes. An engine without the group has no replica."""
    engines = {"n1": replica(), "n2": replica(), "n3": MemoryEngine()}
    engines["n2"].write(WriteBatch({vote_key(GROUP): b"n1"}))
    replicas = replicas_of(engines, range(9))
    assert {group: list(names) for group, names in replicas.items()} == {GROUP: ["n1", "n2"]}
    assert applied_indexes(replicas[GROUP], GROUP) == {"n1": 3, "n2": 3}
    assert compare_replicas(replicas[GROUP], GROUP) == []
    assert check_group(engines["n1"], GROUP) == []


def test_manipulated_replicas_fail() -> None:
    """A missing or additional row is found by comparing replicas, and by checking the replica itself."""
    for manipulate in MANIPULATIONS:
        intact, manipulated = replica(), replica()
        manipulate(manipulated)
        assert compare_replicas({"n1": intact, "n2": manipulated}, GROUP), manipulate.__name__
        assert check_group(manipulated, GROUP), manipulate.__name__


def test_a_lagging_replica_is_reported() -> None:
    """The applied index of each replica is reported, so that a run can wait until all are equal."""
    assert applied_indexes({"n1": replica(), "n2": replica(2)}, GROUP) == {"n1": 3, "n2": 2}


@pytest.mark.parametrize(("field", "problems"), [("tags", 1), ("tags:words", 0)])
def test_a_gap_must_be_noted_unless_the_index_has_words(field, problems, monkeypatch):
    monkeypatch.setattr(ArrayFields, "add_gaps", lambda *_: None)
    group = IndexedGroup(IndexDefinition.parse("i", b"", [field]))
    group.apply(group.derived(encode_set(b"k", b'{"tags": []}')))
    assert load_state(group.rows, record_group.GROUP).gapless_indexes
    assert len(check_gaps(group.rows, record_group.GROUP)) == problems
