"""Reports how large the change history is and how far back it reaches, for the status and the metrics."""

from collections.abc import Iterable

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import DescribeReply
from ringhold.api.proto.ringhold.v1.cluster_pb2 import ChangeHistory
from ringhold.ring.topology import Topology, partition_of_group

from ...cluster.replication.groups import Groups
from ...state.statemachine.history import with_defaults
from ...state.statemachine.records import RecordStateMachine
from ...state.storage.engine import Reader


def led_history(groups: Groups, engine: Reader) -> ChangeHistory:
    """The history of the partitions that this node leads, without the settings."""
    parts = []
    for group in groups.led_groups:
        machine = groups.state_machine(group)
        if isinstance(machine, RecordStateMachine) and machine.state.history_until_ms:
            size = machine.state.history_bytes
            parts.append(part := ChangeHistory(partitions=1, bytes=size, largest_bytes=size))
            if (since_ms := machine.history.since_ms(engine)) is not None:
                part.reach_s = max(0, groups.log_time_ms(group) - since_ms) / 1000
                part.shortest_partition = partition_of_group(group)
    return combined(parts)


def cluster_history(topology: Topology, descriptions: Iterable[DescribeReply]) -> ChangeHistory:
    """The settings, and the history of all partitions whose leader has described itself."""
    history = combined(ChangeHistory.FromString(each.history) for each in descriptions)
    history.kept_s, history.bytes_max = with_defaults(topology.history)
    return history


def combined(parts: Iterable[ChangeHistory]) -> ChangeHistory:
    total = ChangeHistory()
    for part in parts:
        total.partitions += part.partitions
        total.bytes += part.bytes
        total.largest_bytes = max(total.largest_bytes, part.largest_bytes)
        if part.HasField("reach_s") and (not total.HasField("reach_s") or part.reach_s < total.reach_s):
            total.reach_s, total.shortest_partition = part.reach_s, part.shortest_partition
    return total
