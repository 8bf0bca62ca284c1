"""Plans the recovery of a cluster in which groups have lost their majority: a pure function of the nodes' reports.

docs/internals/cluster.md explains why the surviving replicas then agree, and why no entry that one of them knows to be
committed is lost.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import TypeAlias

from ringhold.ring.changes import eligible_machines, with_missing_replicas
from ringhold.ring.topology import (
    EPOCH_MAX,
    SYSTEM_GROUP,
    SYSTEM_VOTER_COUNTS,
    NodeRecord,
    NodeState,
    Topology,
)

from ...state.raft.configuration import Configuration, ReplicaDescriptor
from .modes import plan_mode
from .plans import GroupPlan, GroupVerdict, RecoveryPlan
from .reports import NO_MEMBERS, NodeReport, ReplicaHealth, ReplicaReport
from .verdicts import SALVAGE_ADVICE

EPOCH_INCREASE = 1_000
"""How much greater the epoch of the new topology is.

Commands of the system group contain the epoch that they are based on. No unapplied command in a surviving log is based
on an epoch as great as the new one, so these commands have no effect after the recovery.
"""

Replicas: TypeAlias = Mapping[str, ReplicaReport]
"""The surviving replicas of one group, by node id."""


class RecoveryRefused(Exception):
    """No recovery is needed, or it can't be planned from these reports. The message says why."""


def plan_recovery(reports: Sequence[NodeReport], cluster_id: str, *, restart_empty: bool) -> RecoveryPlan:
    """Plan how the nodes with a report become a new cluster. All other nodes are removed.

    `cluster_id` must be a new random id. With `restart_empty`, partitions without a healthy replica restart empty
    instead of being LOST. Raises RecoveryRefused.
    """
    survivors = {report.node_id: report for report in reports}
    _check_survivors(reports, survivors)
    newest = max((report.topology for report in reports), key=lambda topology: topology.epoch)
    _check_members(reports, newest)
    replicas: dict[int, dict[str, ReplicaReport]] = {group: {} for group in newest.groups}
    for node_id, report in sorted(survivors.items()):
        for replica in report.replicas:
            replicas.setdefault(replica.group, {})[node_id] = replica
    groups = tuple(
        _plan_group(group, replicas[group], newest, sorted(survivors), restart_empty) for group in newest.groups
    )
    lost = [node for node in newest.nodes if node.id not in survivors and node.state is not NodeState.REMOVED]
    _check_recovery_is_needed(groups, are_nodes_lost=bool(lost), restart_empty=restart_empty)
    system, *partitions = groups
    recovered = replace(
        newest,
        cluster_id=cluster_id,
        epoch=newest.epoch + EPOCH_INCREASE,
        nodes=tuple(_recovered_node(node, lost, groups) for node in newest.nodes),
        targets=tuple(group.targets for group in partitions),
        system_voters=system.configuration.voting_nodes,
    )
    return RecoveryPlan(
        previous_cluster_id=newest.cluster_id,
        topology=_with_all_replicas(recovered, groups),
        groups=groups,
        fingerprints={node_id: report.fingerprint for node_id, report in survivors.items()},
        removed_nodes=tuple(node.name for node in lost),
        vacated_nodes=tuple(node.id for node in newest.nodes if node.state is NodeState.VACATED),
        mode=plan_mode(groups, newest.cluster_id),
    )


def _with_all_replicas(recovered: Topology, groups: Sequence[GroupPlan]) -> Topology:
    """Plan the moves that give the groups their replicas back, because a running cluster places none by itself.

    If too few other machines have survived, the nodes that were leaving stay.
    """
    if len(eligible_machines(recovered)) < recovered.replication_factor:
        nodes = (replace(n, state=NodeState.NORMAL) if n.state is NodeState.LEAVING else n for n in recovered.nodes)
        recovered = replace(recovered, nodes=tuple(nodes))
    lost = {group.group for group in groups if group.verdict is GroupVerdict.LOST}
    placed = with_missing_replicas(replace(recovered, epoch=recovered.epoch - 1), lost)
    return replace(placed, epoch=recovered.epoch)


def _recovered_node(node: NodeRecord, lost: Sequence[NodeRecord], groups: Sequence[GroupPlan]) -> NodeRecord:
    """A node's new record. A VACATED node that a group continues on becomes NORMAL: none may witness its return."""
    if node in lost:
        return replace(node, state=NodeState.REMOVED)
    if node.state is NodeState.VACATED and any(node.id in group.targets for group in groups):
        return replace(node, state=NodeState.NORMAL)
    return node


def _check_survivors(reports: Sequence[NodeReport], survivors: Mapping[str, NodeReport]) -> None:
    if not reports:
        raise RecoveryRefused("no surviving node was given: at least one data directory is needed")
    if old := sorted(report.name for report in reports if not report.has_modes):
        raise RecoveryRefused(f"an earlier release has inspected {', '.join(old)}: inspect all nodes with this one")
    if len(survivors) < len(reports):
        names = [report.name for report in reports]
        duplicate = next(name for name in names if names.count(name) > 1)
        raise RecoveryRefused(
            f"the node {duplicate} is given twice: use the data of each node once, and no copies of it"
        )
    ids = {report.cluster_id: report.name for report in reports}
    if len(ids) > 1:
        clusters = ", ".join(f"{name} to {cluster_id}" for cluster_id, name in sorted(ids.items()))
        raise RecoveryRefused(
            f"the nodes belong to clusters with different ids: {clusters}. If an earlier recovery was interrupted, "
            "apply its plan to all of its nodes"
        )


def _check_members(reports: Sequence[NodeReport], newest: Topology) -> None:
    for report in reports:
        node = newest.node(report.node_id)
        if node is None or node.state is NodeState.REMOVED:
            raise RecoveryRefused(
                f"{report.name} was removed from the cluster, so its data may be outdated: leave it out"
            )
    if newest.epoch > EPOCH_MAX - EPOCH_INCREASE:
        raise RecoveryRefused(f"the topology epoch {newest.epoch} is too large to be increased")


def _check_recovery_is_needed(groups: Sequence[GroupPlan], *, are_nodes_lost: bool, restart_empty: bool) -> None:
    losses = {group.verdict for group in groups} - {GroupVerdict.INTACT}
    if not losses:
        raise RecoveryRefused(
            "no recovery is needed: a majority of every group survives. Start the nodes. But if a directory was "
            "restored from a snapshot, first run `ringhold recover mark --data-dir DIR`, and repeat the command"
        )
    if losses == {GroupVerdict.LOST} and not are_nodes_lost and not restart_empty:
        names = ", ".join(group.name for group in groups if group.verdict is GroupVerdict.LOST)
        raise RecoveryRefused(
            f"all nodes survive, but some partitions have no healthy copy on any of them: {names}. With "
            f"--restart-empty these partitions restart empty. {SALVAGE_ADVICE}"
        )


def _plan_group(
    group: int, replicas: Replicas, topology: Topology, survivors: Sequence[str], restart_empty: bool
) -> GroupPlan:
    healthy = {node_id: replica for node_id, replica in replicas.items() if replica.health is ReplicaHealth.HEALTHY}
    if healthy:
        # First plan without the replicas that have lost data. An intact group needs nothing from them.
        # Otherwise plan again with the newest log, even if its node has lost data: it may hold committed entries.
        without_loss = {node_id: replica for node_id, replica in healthy.items() if not replica.data_loss}
        plan = _plan_from_replicas(group, replicas, without_loss, topology) if without_loss else None
        if plan is not None and plan.verdict is GroupVerdict.INTACT:
            return plan
        best = _best_node(healthy)
        return _plan_from_replicas(group, replicas, {**without_loss, best: healthy[best]}, topology)
    if group == SYSTEM_GROUP or restart_empty:
        return _plan_restart(group, replicas, topology, survivors)
    targets = _surviving_targets(group, topology, survivors) or _rotated(group, survivors)[:1]
    return GroupPlan(
        group,
        GroupVerdict.LOST,
        NO_MEMBERS,
        targets=tuple(targets),
        missing_voters=tuple(topology.targets_of(group)),
        replicas=replicas,
    )


def _best_node(healthy: Replicas) -> str:
    """The node of the replica with the newest log. Among equal ones, a replica without data loss is preferred."""

    def preference(node_id: str) -> tuple[tuple[int, int], bool, int]:
        replica = healthy[node_id]
        return replica.log_position, not replica.data_loss, -replica.configuration.leader_rank(node_id)

    return max(healthy, key=preference)


def _plan_from_replicas(group: int, replicas: Replicas, usable: Replicas, topology: Topology) -> GroupPlan:
    """Continue the group from its best usable replica, whose log has every entry that a survivor knows to be committed.

    At most one of the `usable` replicas has lost data, and only if its log is the newest. It never counts towards the
    old majority.
    """
    best = _best_node(usable)
    position, previous = usable[best].log_position, usable[best].configuration
    surviving_voters = [
        voter.node_id
        for voter in previous.all_voters
        if _has_replica(voter, replicas) and replicas[voter.node_id].counts_for_quorum
    ]
    newer_unusable = [
        node_id
        for node_id, member in previous.members.items()
        if _has_replica(member, replicas)
        and replicas[node_id].counts_for_quorum
        and replicas[node_id].log_position > position
    ]
    is_intact = previous.has_quorum(lambda node_id: node_id in surviving_voters) and not newer_unusable
    configuration = _surviving_configuration(previous, best, replicas, usable)
    if group == SYSTEM_GROUP:
        configuration = _limit_system_voters(configuration, usable)
    return GroupPlan(
        group,
        GroupVerdict.INTACT if is_intact else GroupVerdict.UNCERTAIN,
        configuration,
        targets=tuple(configuration.replica_ids)[: topology.replication_factor],
        best_node=best,
        best_position=position,
        missing_voters=tuple(node_id for node_id in previous.voting_nodes if node_id not in usable),
        newer_unusable=tuple(newer_unusable),
        revision=_next_revision(group, replicas),
        replicas=replicas,
    )


def _surviving_configuration(previous: Configuration, best: str, replicas: Replicas, usable: Replicas) -> Configuration:
    """The surviving members: as many usable voters as is safe, and the others as learners.

    Replicas that are not usable are learners, too. Their nodes report them as GONE, and the leader replaces them.
    """
    candidates = [voter for voter in previous.all_voters if _has_replica(voter, usable)]
    if best not in {candidate.node_id for candidate in candidates}:
        candidates.append(ReplicaDescriptor(best, usable[best].replica_id))
    without_loss = {node_id: replica for node_id, replica in usable.items() if not replica.data_loss}
    # A committed entry is on a majority of one half at least, but it is unknown of which.
    surviving_holders_min = min(
        half.quorum - sum(not _has_replica(voter, without_loss) for voter in half.voters) for half in previous.halves
    )
    voters = safe_voters(candidates, usable, complete=surviving_holders_min)
    others = [each for each in (*candidates, *previous.all_voters, *previous.learners) if _has_replica(each, replicas)]
    learners = [each for each in dict.fromkeys(others) if each not in voters]
    return Configuration(tuple(voters), tuple(learners))


def safe_voters(
    candidates: Sequence[ReplicaDescriptor], replicas: Replicas, *, complete: int
) -> Sequence[ReplicaDescriptor]:
    """The candidates that can become voters, so that every majority of them has a replica with all committed entries.

    Raft then elects only such a replica. `complete` is the least number of candidates with all committed entries. Those
    with the newest log have them, but it is unknown which others do. If the incomplete candidates can't be a majority,
    all become voters. Otherwise only those with the newest log do, and at most as many others.
    """
    if len(candidates) - complete <= len(candidates) // 2:
        return candidates
    newest_first, newest = _newest_first(candidates, replicas)
    return [candidate for candidate in candidates if candidate in newest_first[: 2 * newest]]


def _limit_system_voters(configuration: Configuration, replicas: Replicas) -> Configuration:
    """Reduce the system group to 1, 3 or 5 voters. The other voters become learners."""
    voters = configuration.voters
    if len(voters) in SYSTEM_VOTER_COUNTS:
        return configuration
    newest_first, newest = _newest_first(voters, replicas)
    chosen = newest_first[: _largest_system_voter_count(min(len(voters), 2 * newest))]
    kept = tuple(voter for voter in voters if voter in chosen)
    return Configuration(kept, tuple(each for each in (*voters, *configuration.learners) if each not in kept))


def _newest_first(
    candidates: Sequence[ReplicaDescriptor], replicas: Replicas
) -> tuple[Sequence[ReplicaDescriptor], int]:
    """The candidates, those with the newest log first, and how many have that log."""
    positions = {candidate: replicas[candidate.node_id].log_position for candidate in candidates}
    newest = max(positions.values())
    count = sum(position == newest for position in positions.values())
    return sorted(candidates, key=lambda candidate: positions[candidate], reverse=True), count


def _largest_system_voter_count(count: int) -> int:
    return max(each for each in SYSTEM_VOTER_COUNTS if each <= count)


def _plan_restart(group: int, replicas: Replicas, topology: Topology, survivors: Sequence[str]) -> GroupPlan:
    """Restart the group with empty replicas. Their logs begin after all known entries, so no replica id is reused."""
    kept = _surviving_targets(group, topology, survivors)
    nodes = [*kept, *(node_id for node_id in _rotated(group, survivors) if node_id not in kept)]
    count = min(topology.replication_factor, len(nodes))
    nodes = nodes[: _largest_system_voter_count(count) if group == SYSTEM_GROUP else count]
    indexes = [max(each.replica_id, each.last_index, each.applied_index) for each in replicas.values()]
    terms = [max(each.term, each.last_term) for each in replicas.values()]
    start_index = max(indexes) + 1 if indexes else 0
    return GroupPlan(
        group,
        GroupVerdict.RESTARTED,
        Configuration(tuple(ReplicaDescriptor(node_id, start_index) for node_id in nodes)),
        targets=tuple(nodes),
        missing_voters=tuple(topology.targets_of(group)),
        start_index=start_index,
        start_term=max(terms) + 1 if terms else 0,
        revision=_next_revision(group, replicas),
        replicas=replicas,
    )


def _next_revision(group: int, replicas: Replicas) -> int:
    """The highest known revision, or the next one for the system group, which gets a new topology."""
    highest = max((replica.revision for replica in replicas.values()), default=0)
    return highest + 1 if group == SYSTEM_GROUP else highest


def _has_replica(member: ReplicaDescriptor, replicas: Replicas) -> bool:
    """Whether the member's node survives with the same replica, not with an older or newer one of the group."""
    return member.node_id in replicas and replicas[member.node_id].replica_id == member.replica_id


def _surviving_targets(group: int, topology: Topology, survivors: Sequence[str]) -> list[str]:
    return [node_id for node_id in topology.targets_of(group) if node_id in survivors]


def _rotated(group: int, survivors: Sequence[str]) -> list[str]:
    """The survivors, beginning with a different one for each group."""
    start = group % len(survivors)
    return [*survivors[start:], *survivors[:start]]
