"""The topology, which nodes send to each other and store, and the commands that change it."""

import json
from collections.abc import Sequence

from fuzz.choices import Choices
from support.memory_engine import MemoryEngine
from support.ring_nodes import node_record

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState, LogEntry
from ringhold.node.state.statemachine.contract import UnknownCommand
from ringhold.node.state.statemachine.staged import StagedBatch
from ringhold.node.state.statemachine.topology import TopologyStateMachine, decode_change, encode_change
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.ring.access import AccessOperation, AccessRules, Grant, Right, Role, Token, User
from ringhold.ring.changes import TopologyChange, change_access, decommission
from ringhold.ring.placement import initial_topology
from ringhold.ring.topology import InvalidTopology, Topology

ACCESS: Sequence[AccessOperation] = [
    Role("r", (Grant(Right.READ, b"a"), Grant(Right.ADMIN, b""))),
    Role("s", requests_per_s_max=5),
    User("u", ("admin", "r")),
    Token(bytes(32), "u", 1, "laptop"),
]
TOPOLOGY = change_access(initial_topology("c", "c1", 2, 2, [node_record(name) for name in "abc"]), ACCESS)
CHANGE = TopologyChange.between(TOPOLOGY, decommission(TOPOLOGY, "a"))
SAMPLES = [json.loads(TOPOLOGY.to_json()), json.loads(encode_change(CHANGE))]


def check(data: bytes) -> None:
    """A topology is valid or raises InvalidTopology. A command can be applied, or is refused before."""
    choices = Choices(data)
    if choices.byte() % 2:
        try:
            topology = Topology.from_json(choices.json_text(SAMPLES[0], sort_keys=True))
        except InvalidTopology:
            return
        assert Topology.from_json(topology.to_json()) == topology
        assert isinstance(topology.access, AccessRules)
        return
    try:
        change = decode_change(choices.json_text(SAMPLES[1], sort_keys=True))
    except UnknownCommand:
        return
    entry = LogEntry(term=1, commands=[encode_change(change)])
    state_machine = TopologyStateMachine(state=GroupState(), topology=TOPOLOGY, publish=lambda _: None)
    state_machine.apply(1, entry, StagedBatch(MemoryEngine(), WriteBatch()))
