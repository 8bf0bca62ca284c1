"""The replicas that a cluster starts with. Each founding node creates its own in the batch that adopts epoch 1.

All founding nodes use the same epoch 1, so the replicas of a group start with the same bytes. Nodes that join later get
their replicas from the leaders of the groups. See docs/internals/cluster.md.
"""

from ringhold.ring.topology import SYSTEM_GROUP, Topology, group_of_partition

from ..storage.engine import WriteBatch
from ..storage.replica_records import put_initial_replica
from .contract import initial_state
from .topology import stage_initial_system_group


def stage_initial_replicas(first_topology: Topology, node_id: str, batch: WriteBatch) -> frozenset[int]:
    """Stage the initial replicas of `node_id` according to epoch 1, and return their groups.

    The voters of a partition are its targets, in their order, all with replica id 0.
    """
    assert first_topology.epoch == 1, f"the first topology has epoch {first_topology.epoch}"
    groups: set[int] = set()
    if node_id in first_topology.system_voters:
        stage_initial_system_group(first_topology, batch)
        groups.add(SYSTEM_GROUP)
    for partition, targets in enumerate(first_topology.targets):
        if node_id in targets:
            group = group_of_partition(partition)
            put_initial_replica(batch, group, initial_state(targets))
            groups.add(group)
    return frozenset(groups)
