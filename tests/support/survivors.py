"""Reports of surviving nodes, for tests of quorum recovery."""

from collections.abc import Sequence
from dataclasses import replace

from support.ring_nodes import node_record

from ringhold.node.control.quorum_recovery.reports import NodeReport, ReplicaHealth, ReplicaReport
from ringhold.node.state.raft.configuration import Configuration, ReplicaDescriptor
from ringhold.ring.topology import SYSTEM_GROUP, NodeState, Topology, group_of_partition

OLD, NEW = "old-id", "new-id"
PARTITION = group_of_partition(0)
OTHER_PARTITION = group_of_partition(1)


def topology(nodes: str, *, replication_factor: int = 3, epoch: int = 7, removed: str = "") -> Topology:
    """A topology of nodes named by letters. Partition 0 is on the first ones, partition 1 on the last."""
    ids = sorted(nodes + removed)
    states = {node_id: NodeState.REMOVED if node_id in removed else NodeState.NORMAL for node_id in ids}
    system = max(count for count in (1, 3, 5) if count <= min(len(nodes), replication_factor))
    return Topology(
        cluster_name="c",
        cluster_id=OLD,
        epoch=epoch,
        feature_level=1,
        partitions=2,
        replication_factor=replication_factor,
        nodes=tuple(node_record(node_id, state=states[node_id]) for node_id in ids),
        targets=(tuple(nodes[:replication_factor]), tuple(nodes[-replication_factor:])),
        system_voters=tuple(nodes[:system]),
    )


def members(voters: str, learners: str = "", number: int = 0) -> Configuration:
    """A configuration of nodes named by letters."""
    return Configuration(
        tuple(ReplicaDescriptor(node_id, number) for node_id in voters),
        tuple(ReplicaDescriptor(n, number) for n in learners),
    )


def copy(
    voters: str,
    *,
    last: int = 10,
    term: int = 2,
    group: int = PARTITION,
    health: ReplicaHealth = ReplicaHealth.HEALTHY,
    number: int = 0,
    learners: str = "",
    revision: int = 0,
) -> ReplicaReport:
    """A replica whose log ends at `last`, with one unapplied entry."""
    return ReplicaReport(
        group=group,
        health=health,
        replica_id=number,
        applied_index=max(0, last - 1),
        last_index=last,
        last_term=term,
        term=term,
        revision=revision,
        configuration=members(voters, learners, number),
    )


def report(node_id: str, known: Topology, *copies: ReplicaReport, cluster_id: str = OLD) -> NodeReport:
    """The report of a node. Groups without a given replica get a default one."""
    given = {each.group: each for each in copies}
    hosted = {SYSTEM_GROUP: known.system_voters, **dict(enumerate(known.targets, group_of_partition(0)))}
    for group, nodes in hosted.items():
        if node_id in nodes and group not in given:
            given[group] = copy("".join(nodes), group=group)
    return NodeReport(
        node_id=node_id,
        name=f"name-{node_id}",
        cluster_id=cluster_id,
        engine="sqlite",
        generation=3,
        topology=known,
        replicas=tuple(given[group] for group in sorted(given)),
        has_modes=True,
    )


def without(known: NodeReport, groups: Sequence[int]) -> NodeReport:
    """The report of a node that has lost some groups."""
    kept = tuple(each for each in known.replicas if each.group not in groups)
    return replace(known, replicas=kept)
