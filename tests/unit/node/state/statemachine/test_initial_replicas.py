"""The replicas that a cluster starts with, as its first topology says."""

from support.ring_nodes import node_records
from support.rows import DictEngine

from ringhold.node.state.statemachine.contract import load_state
from ringhold.node.state.statemachine.initial_replicas import stage_initial_replicas
from ringhold.node.state.statemachine.topology import load_topology
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.replica_records import hosted_groups
from ringhold.ring.placement import initial_topology
from ringhold.ring.topology import SYSTEM_GROUP, group_of_partition

FIRST = initial_topology("c", "id-1", 8, 3, node_records(5))


def test_each_node_creates_its_own_replicas() -> None:
    """Only system voters have the topology as a row. All replicas of a group start with the same voters."""
    for node in FIRST.nodes:
        rows, batch = DictEngine(), WriteBatch()
        groups = stage_initial_replicas(FIRST, node.id, batch)
        rows.write(batch)
        is_system_voter = node.id in FIRST.system_voters
        assert (SYSTEM_GROUP in groups) == is_system_voter
        assert load_topology(rows) == (FIRST if is_system_voter else None)
        assert sorted(groups) == hosted_groups(rows)
        for partition, targets in enumerate(FIRST.targets):
            group = group_of_partition(partition)
            assert (group in groups) == (node.id in targets)
            voters = [voter.node_id for voter in load_state(rows, group).configuration.voters]
            assert voters == (list(targets) if group in groups else [])
