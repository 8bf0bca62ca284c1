"""Applies recorded logs to new replicas. `python -m releases.log_replay LOGS RESULT` does so for two pickle files."""

import pickle
import sys
from pathlib import Path

from support.rows import DictEngine, apply

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState, LogEntry
from ringhold.core.language.slicing import finished
from ringhold.node.state.statemachine.catalog import load_copy
from ringhold.node.state.statemachine.derivation import additions_to
from ringhold.node.state.statemachine.operations import parse_command
from ringhold.node.state.statemachine.records import RecordStateMachine
from ringhold.node.state.statemachine.topology import TopologyStateMachine
from ringhold.ring.topology import SYSTEM_GROUP, Topology


def replay(group: int, state: bytes, topology: bytes, entries: list[bytes]) -> dict[str, object]:
    """The outcomes and the final rows, and the index entries that this Python would derive as the leader."""
    rows, first_state, outcomes, derived = DictEngine(), GroupState.FromString(state), [], []
    if group == SYSTEM_GROUP:
        machine = TopologyStateMachine(state=first_state, topology=Topology.from_json(topology), publish=print)
    else:
        machine = RecordStateMachine(group=group, state=first_state)
    for entry in map(LogEntry.FromString, entries):
        if group != SYSTEM_GROUP and machine.state.catalog_stamp:
            deriver = load_copy(rows, group).outline.deriver
            derived += [finished(additions_to(parse_command(each).operations, deriver, ())) for each in entry.commands]
        outcomes += apply(rows, machine, entry)
    return {"outcomes": outcomes, "rows": rows.rows, "derived": derived}


if __name__ == "__main__":
    logs = pickle.loads(Path(sys.argv[1]).read_bytes())
    Path(sys.argv[2]).write_bytes(pickle.dumps([replay(*log) for log in logs]))
