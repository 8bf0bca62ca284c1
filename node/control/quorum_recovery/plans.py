"""A recovery plan: what happens to each group, and what may be lost. All surviving nodes apply the same plan."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import ClassVar

from ringhold.ring.topology import SYSTEM_GROUP, partition_of_group

from ...state.raft.configuration import Configuration
from .reports import ModeReport, ReplicaHealth, ReplicaReport, StoredTopology


class GroupVerdict(StrEnum):
    """What happens to a group, ordered by severity.

    INTACT: a majority of its voters survives, and no data is lost. UNCERTAIN: the group continues from the best
    surviving replica, and the latest writes may be lost. LOST: no healthy replica survives, and requests fail with
    DATA_LOSS. RESTARTED: no healthy replica survives, and the group restarts with empty replicas.
    """

    INTACT = "intact"
    UNCERTAIN = "uncertain"
    LOST = "lost"
    RESTARTED = "restarted"


class ReplicaTask(StrEnum):
    """What happens to the replica of a group on one node.

    KEEP: it continues with the new configuration. CREATE_EMPTY: it is replaced by an empty one. DESTROY: its data is
    deleted, and a tombstone remains. MARK_LOST: it gets a tombstone, and its rows stay on the disk. NOTHING: the node
    has no replica of the group.
    """

    KEEP = "keep"
    CREATE_EMPTY = "create empty"
    DESTROY = "destroy"
    MARK_LOST = "mark lost"
    NOTHING = "nothing"


@dataclass(frozen=True, slots=True)
class GroupPlan:
    """What happens to one group. Nodes are given by their ids.

    configuration: the new members; none if the group is LOST. best_node: the node with the replica that the group
    continues from, if there is one; best_position: (term, index) of its last entry. missing_voters: the previous voters
    without a healthy replica. newer_unusable: nodes whose logs are newer than the best one, but whose replicas are not
    healthy. start_index, start_term: where the log of a RESTARTED group begins, after everything that is known of it.
    replicas: the surviving replicas.
    """

    group: int
    verdict: GroupVerdict
    configuration: Configuration
    targets: tuple[str, ...]
    best_node: str = ""
    best_position: tuple[int, int] = (0, 0)
    missing_voters: tuple[str, ...] = ()
    newer_unusable: tuple[str, ...] = ()
    start_index: int = 0
    start_term: int = 0
    revision: int = 0
    replicas: Mapping[str, ReplicaReport] = field(default_factory=dict)

    def task_for(self, node_id: str) -> ReplicaTask:
        replica = self.replicas.get(node_id)
        if self.verdict is GroupVerdict.LOST:
            return ReplicaTask.MARK_LOST if replica is not None or node_id in self.targets else ReplicaTask.NOTHING
        if self.verdict is GroupVerdict.RESTARTED and node_id in self.configuration.replica_ids:
            return ReplicaTask.CREATE_EMPTY
        if replica is None:
            return ReplicaTask.NOTHING
        is_usable = replica.health is ReplicaHealth.HEALTHY and (not replica.data_loss or node_id == self.best_node)
        is_kept = is_usable and node_id in self.configuration.replica_ids
        return ReplicaTask.KEEP if is_kept else ReplicaTask.DESTROY

    @property
    def name(self) -> str:
        return "system group" if self.group == SYSTEM_GROUP else f"partition {partition_of_group(self.group)}"


@dataclass(frozen=True, slots=True)
class RecoveryPlan:
    """What happens to the whole cluster.

    topology: that of the new cluster, whose new id also identifies the plan. fingerprints: by the id of each surviving
    node, the fingerprint of the report that the plan is based on. removed_nodes: the names of the lost nodes.
    vacated_nodes: the ids of the nodes that were VACATED. mode: the one that all groups get, if it was ever changed.
    """

    KIND: ClassVar[str] = "recovery plan"

    previous_cluster_id: str
    topology: StoredTopology
    groups: tuple[GroupPlan, ...]
    fingerprints: Mapping[str, str]
    removed_nodes: tuple[str, ...]
    vacated_nodes: tuple[str, ...] = ()
    mode: ModeReport | None = None

    @property
    def cluster_id(self) -> str:
        """The id of the new cluster."""
        return self.topology.cluster_id

    def node_name(self, node_id: str) -> str:
        node = self.topology.node(node_id)
        return node.name if node else node_id

    @property
    def nodes_with_data_loss(self) -> dict[str, str]:
        """The nodes whose engines have lost data, by id, with the reason."""
        replicas = (pair for group in self.groups for pair in group.replicas.items())
        return {node_id: replica.data_loss for node_id, replica in replicas if replica.data_loss}

    @property
    def data_losses(self) -> dict[str, str]:
        """`nodes_with_data_loss` by name."""
        return {self.node_name(node_id): reason for node_id, reason in self.nodes_with_data_loss.items()}
