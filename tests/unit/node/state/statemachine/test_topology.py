"""The state machine of the system group: committed commands change the topology, each at one epoch."""

import json
from dataclasses import replace

import pytest
from support.events import ignore
from support.ring_nodes import with_node
from support.rows import DictEngine, apply

from ringhold.api.proto.ringhold.storage.v1 import records_pb2 as records
from ringhold.node.state.statemachine.contract import UnknownCommand, load_state
from ringhold.node.state.statemachine.encoding import decode_row, encode_content
from ringhold.node.state.statemachine.records import record_bytes
from ringhold.node.state.statemachine.staged import StagedBatch
from ringhold.node.state.statemachine.topology import (
    TopologyOutcome,
    TopologyStateMachine,
    TopologyVerdict,
    TopologyWritten,
    decode_change,
    encode_change,
    load_topology,
    stage_initial_system_group,
)
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.checksums import verify_checksum
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.ring.changes import TopologyChange
from ringhold.ring.topology import SYSTEM_GROUP, NodeRecord, NodeState, Topology


def node_of(name: str) -> NodeRecord:
    address = f"{name}.example:50051"
    return NodeRecord(f"id-{name}", name, address, address, "host", "zone", 1, NodeState.NORMAL)


FOUNDED = Topology("demo", "c1", 1, 1, 2, 3, (node_of("a"),), (("id-a",), ("id-a",)), ("id-a",))


def founded_rows() -> DictEngine:
    rows, batch = DictEngine(), WriteBatch()
    stage_initial_system_group(FOUNDED, batch)
    rows.write(batch)
    return rows


def state_machine_over(rows: DictEngine) -> TopologyStateMachine:
    topology = load_topology(rows)
    assert topology is not None
    return TopologyStateMachine(state=load_state(rows, SYSTEM_GROUP), topology=topology, publish=ignore)


def change(rows: DictEngine, state_machine: TopologyStateMachine, *commands: TopologyChange) -> list[TopologyOutcome]:
    entry = records.LogEntry(term=2, log_time_ms=5, commands=[encode_change(command) for command in commands])
    return [TopologyOutcome.decode(outcome) for outcome in apply(rows, state_machine, entry)[0]]


def changing(epoch: int, *nodes: NodeRecord) -> TopologyChange:
    return TopologyChange(epoch, 3, nodes, (), ("id-a",), ())


def add(epoch: int, name: str) -> TopologyChange:
    return changing(epoch, node_of(name))


def test_initial_system_group() -> None:
    """It contains the topology and has no applied entry. A node without it has no topology."""
    rows = founded_rows()
    assert load_topology(rows) == FOUNDED
    assert (load_state(rows, SYSTEM_GROUP).applied_index, load_state(rows, SYSTEM_GROUP).keys) == (0, 1)
    assert load_topology(DictEngine()) is None


def test_initial_state_has_the_voters() -> None:
    """These are the system voters of epoch 1, in their order."""
    founded = replace(FOUNDED, nodes=tuple(map(node_of, "abc")), system_voters=("id-c", "id-a", "id-b"))
    rows, batch = DictEngine(), WriteBatch()
    stage_initial_system_group(founded, batch)
    rows.write(batch)
    state = load_state(rows, SYSTEM_GROUP)
    assert [(voter.node_id, voter.replica_id) for voter in state.configuration.voters] == [
        ("id-c", 0),
        ("id-a", 0),
        ("id-b", 0),
    ]
    assert state.configuration_index == 0


def test_entries_do_not_change_the_configuration() -> None:
    """Applying commands changes the state, but not the voters."""
    rows = founded_rows()
    state_machine = state_machine_over(rows)
    change(rows, state_machine, add(1, "b"))
    assert [voter.node_id for voter in load_state(rows, SYSTEM_GROUP).configuration.voters] == ["id-a"]


def test_each_write_is_announced() -> None:
    """Not while a change is only staged, but also for entries without commands."""
    rows = founded_rows()
    seen: list[tuple[TopologyWritten, Topology | None]] = []
    state_machine = TopologyStateMachine(
        state=load_state(rows, SYSTEM_GROUP),
        topology=FOUNDED,
        publish=lambda event: seen.append((event, load_topology(rows))),
    )
    change(rows, state_machine, add(1, "b"))
    assert seen == []
    state_machine.after_write()
    change(rows, state_machine)
    state_machine.after_write()
    assert seen == [(TopologyWritten(), state_machine.topology)] * 2
    state_machine_over(rows).after_write()


def test_an_entry_without_a_change_writes_only_the_state() -> None:
    """The topology of a large cluster is large."""
    rows = founded_rows()
    batch = WriteBatch()
    state_machine_over(rows).apply(1, records.LogEntry(commands=[encode_change(add(9, "b"))]), StagedBatch(rows, batch))
    assert list(batch.changes) == [keyspace.state_key(SYSTEM_GROUP)]


def test_nodes_are_added_and_updated() -> None:
    """Each change increases the epoch, is stored with the state, and survives a restart."""
    rows = founded_rows()
    state_machine = state_machine_over(rows)
    leaving = replace(node_of("b"), state=NodeState.LEAVING)
    outcomes = change(rows, state_machine, add(1, "b"), changing(2, leaving))
    assert outcomes == [TopologyOutcome(TopologyVerdict.APPLIED, 2), TopologyOutcome(TopologyVerdict.APPLIED, 3)]
    restarted = state_machine_over(rows)
    assert restarted.topology == state_machine.topology == with_node(with_node(FOUNDED, node_of("b")), leaving)
    assert restarted.state == state_machine.state
    assert (state_machine.state.applied_index, state_machine.state.applied_term, state_machine.state.revision) == (
        1,
        2,
        3,
    )


def test_command_of_another_epoch_has_no_effect() -> None:
    """Of two commands for one epoch only the first is applied. A retry has no effect."""
    rows = founded_rows()
    state_machine = state_machine_over(rows)
    outcomes = change(rows, state_machine, add(1, "b"), add(1, "c"), add(1, "b"), add(9, "c"))
    assert [outcome.verdict for outcome in outcomes] == ["applied", "other_epoch", "other_epoch", "other_epoch"]
    assert {outcome.epoch for outcome in outcomes} == {2}
    assert [node.name for node in state_machine.topology.nodes] == ["a", "b"]


def test_command_with_an_invalid_result_is_refused() -> None:
    """The replica continues."""
    for command, message in (
        (changing(1, replace(node_of("b"), name="a")), "a node's name is not unique"),
        (replace(changing(1), targets=((2, ("id-a",)),)), "there is no partition 2"),
        (replace(changing(1), targets=((0, ("id-b",)),)), "a replica's node is not among the nodes"),
        (replace(changing(1), replication_factor=0), "the replication factor must be from 1 to 9, not 0"),
        (replace(changing(1), moving=((3, ("id-a",)),)), "a moving group must be from 0 to 2, not 3"),
    ):
        rows = founded_rows()
        state_machine = state_machine_over(rows)
        assert change(rows, state_machine, command) == [TopologyOutcome(TopologyVerdict.REFUSED, 1, message)]
        assert load_topology(rows) == state_machine.topology == FOUNDED
        assert state_machine.state.applied_index == 1


def test_counters_equal_a_recount() -> None:
    """The state of the system group counts its only row."""
    rows = founded_rows()
    state_machine = state_machine_over(rows)
    change(rows, state_machine, add(1, "b"))
    row = decode_row(verify_checksum(rows.rows[keyspace.row_key(SYSTEM_GROUP, b"topology")]))
    assert (state_machine.state.keys, state_machine.state.bytes) == (
        1,
        record_bytes(b"topology", encode_content(row.value)),
    )
    assert (row.version, row.create_version) == (state_machine.state.revision, 1)


def test_a_removed_node_stays_removed() -> None:
    """Its id must never be used again, because other disks may still refer to it."""
    rows = founded_rows()
    state_machine = state_machine_over(rows)
    removed = replace(node_of("b"), state=NodeState.REMOVED)
    outcomes = change(rows, state_machine, changing(1, removed), changing(2, node_of("b")))
    assert [outcome.verdict for outcome in outcomes] == [TopologyVerdict.APPLIED, TopologyVerdict.REFUSED]
    assert outcomes[1].message == "the node id-b has been removed"


GOLDEN = TopologyChange(7, 3, (node_of("b"),), ((1, ("id-b", "id-a")),), ("id-a",), ((2, ("id-a",)),))


def test_golden_command() -> None:
    """The encoding never changes, because commands are stored in the log."""
    assert encode_change(GOLDEN) == (
        b'{"access":null,"epoch":7,"moving":[[2,["id-a"]]],"nodes":[{"cordoned":false,"grpc_address":"b.example:50051","host":"host",'
        b'"http_address":"b.example:50051","id":"id-b","name":"b","state":"NORMAL","weight":1,"zone":"zone"}],'
        b'"replication_factor":3,"system_voters":["id-a"],"targets":[[1,["id-b","id-a"]]],"version":1}'
    )
    assert decode_change(encode_change(GOLDEN)) == GOLDEN


READABLE = json.loads(encode_change(GOLDEN))
NODE = READABLE["nodes"][0]


def test_unknown_command_stops_the_replica() -> None:
    """A command with another format or version is not applied."""
    invalid: tuple[object, ...] = (
        None,
        [],
        {},
        {**READABLE, "version": 2},
        {**READABLE, "epoch": "1"},
        {**READABLE, "epoch": True},
        {**READABLE, "more": 1},
        {**READABLE, "nodes": None},
        {**READABLE, "nodes": [{**NODE, "more": 1}]},
        {**READABLE, "nodes": [{**NODE, "weight": "1"}]},
        {**READABLE, "nodes": [{**NODE, "weight": 0}]},
        {**READABLE, "nodes": [{**NODE, "cordoned": 1}]},
        {**READABLE, "nodes": [{**NODE, "state": "RESTING"}]},
        {**READABLE, "targets": [[1]]},
        {**READABLE, "targets": [["1", ["id-a"]]]},
        {**READABLE, "targets": [[1, "id-a"]]},
        {**READABLE, "moving": [[1, [2]]]},
        {**READABLE, "system_voters": "id-a"},
    )
    for command in invalid:
        rows = founded_rows()
        with pytest.raises(UnknownCommand):
            apply(rows, state_machine_over(rows), records.LogEntry(commands=[json.dumps(command).encode()]))


def test_invalid_json_is_an_unknown_command() -> None:
    """This includes deeply nested input."""
    for encoded in (
        b"",
        b"\xff",
        b"{",
        b"[" * 100_000,
        b"NaN",
    ):
        with pytest.raises(UnknownCommand):
            decode_change(encoded)
