"""Explains a recovery plan to the operator: what may be lost in each group, and why."""

from collections import Counter
from collections.abc import Iterator

from ringhold.ring.topology import SYSTEM_GROUP

from .modes import explain_mode
from .plans import GroupPlan, GroupVerdict, RecoveryPlan
from .reports import ReplicaHealth

RESTART_WARNING = (
    "Never start these nodes again with their old data: they would answer clients with outdated data. To use their "
    "machines again, move the data directories aside, and start new nodes with empty ones. Keep the old directories "
    "until the cluster is healthy."
)

SALVAGE_ADVICE = "A damaged copy may still have most records: first save them with `ringhold recover salvage`"

UNSAFE_WARNING = (
    "this is unsafe: data that only the lost nodes have is lost permanently, and if a lost node still runs or is "
    "started again with its old data, two clusters answer for the same keys"
)


def explain_verdict(plan: RecoveryPlan, group: GroupPlan) -> str:
    match group.verdict:
        case GroupVerdict.INTACT:
            return "nothing is lost: a majority of the voters survives"
        case GroupVerdict.UNCERTAIN:
            return _explain_uncertain(plan, group)
        case GroupVerdict.LOST:
            return "all records are lost: no healthy copy survives; requests fail with DATA_LOSS"
        case GroupVerdict.RESTARTED if group.group == SYSTEM_GROUP:
            return "no healthy copy survives: the group restarts with the latest topology that a surviving node knows"
        case GroupVerdict.RESTARTED:
            return "all records are lost: no healthy copy survives; the partition restarts empty"


def _explain_uncertain(plan: RecoveryPlan, group: GroupPlan) -> str:
    term, index = group.best_position
    lost = ", ".join(plan.node_name(node_id) for node_id in group.missing_voters if node_id not in group.newer_unusable)
    what = "topology changes" if group.group == SYSTEM_GROUP else "acknowledged writes"
    parts = [f"{what} after entry {index} of term {term} may be lost"]
    if lost:
        parts.append(f"the copies on {lost} may have had later entries")
    data_loss = group.replicas[group.best_node].data_loss
    if data_loss:
        parts.append(
            f"the best surviving copy is on {plan.node_name(group.best_node)}, which has lost data: {data_loss}"
        )
    for node_id in group.newer_unusable:
        last_index = group.replicas[node_id].last_index
        parts.append(f"{plan.node_name(node_id)} has entries up to {last_index}, but its copy is not healthy")
    return "; ".join(parts)


def describe_replicas(plan: RecoveryPlan, group: GroupPlan) -> list[str]:
    """One line for each surviving replica, the best one first."""
    replicas = group.replicas
    order = sorted(replicas, key=lambda node_id: (node_id != group.best_node, plan.node_name(node_id)))
    return [_describe_replica(plan, group, node_id) for node_id in order]


def _describe_replica(plan: RecoveryPlan, group: GroupPlan, node_id: str) -> str:
    name, replica = plan.node_name(node_id), group.replicas[node_id]
    reason = f" ({replica.reason})" if replica.reason else ""
    if replica.health is ReplicaHealth.GONE:
        return f"{name}: gone{reason}"
    parts = [f"{name}: last entry {replica.last_index} of term {replica.last_term}, applied {replica.applied_index}"]
    if replica.health is not ReplicaHealth.HEALTHY:
        parts.append(f"{replica.health}{reason}")
    if replica.data_loss:
        parts.append("node has lost data")
    if node_id == group.best_node:
        parts.append("best copy")
    return ", ".join(parts)


def summarize(plan: RecoveryPlan) -> list[str]:
    """The effects of the whole plan, one paragraph each."""
    survivors = ", ".join(sorted(map(plan.node_name, plan.fingerprints)))
    old = f"{plan.topology.cluster_name} (id {plan.previous_cluster_id})"
    counts = Counter(group.verdict for group in plan.groups if group.group != SYSTEM_GROUP)
    effects = {
        GroupVerdict.INTACT: "lose nothing",
        GroupVerdict.UNCERTAIN: "may lose their latest writes",
        GroupVerdict.LOST: "lose all records and answer DATA_LOSS",
        GroupVerdict.RESTARTED: "lose all records and restart empty",
    }
    parts = [f"{counts[verdict]} {effect}" for verdict, effect in effects.items() if counts[verdict]]
    paragraphs = [
        f"Surviving nodes of the cluster {old}: {survivors}.",
        f"Of {plan.topology.partitions} partitions, {', '.join(parts)}.",
    ]
    for name, data_loss in sorted(plan.data_losses.items()):
        paragraphs.append(
            f"The engine of {name} has lost data: {data_loss}. The node may have forgotten acknowledged writes and "
            "votes, so its copies are used only where no other copy is as recent. Its other copies are replaced."
        )
    if any(group.replicas and not group.best_node for group in plan.groups if group.group != SYSTEM_GROUP):
        paragraphs.append(f"{SALVAGE_ADVICE}.")
    paragraphs += explain_vacated(plan)
    paragraphs += explain_transactions(plan)
    paragraphs += explain_mode(plan)
    paragraphs.append(f"The surviving nodes form a new cluster with the same name and the id {plan.cluster_id}.")
    if plan.removed_nodes:
        removed = ", ".join(sorted(plan.removed_nodes))
        paragraphs.append(f"These nodes are removed from the cluster: {removed}. {RESTART_WARNING}")
    return paragraphs


def explain_vacated(plan: RecoveryPlan) -> Iterator[str]:
    """Warn of partitions that continue from a vacated node, whose replicas may lack far more than recent writes."""
    uncertain = [group for group in plan.groups if group.verdict is GroupVerdict.UNCERTAIN]
    partitions = Counter(group.best_node for group in uncertain if group.group != SYSTEM_GROUP)
    for node_id in plan.vacated_nodes:
        if partitions[node_id]:
            yield (
                f"{plan.node_name(node_id)} was dead for so long that it was vacated. Partitions that continue from "
                f"its copies: {partitions[node_id]}. They may lose all writes since it died, and a backup may be newer."
            )


def explain_transactions(plan: RecoveryPlan) -> Iterator[str]:
    """What a partition that loses writes does to the others. The counts are those of the applied rows."""
    verdicts = {group.group: group.verdict for group in plan.groups if group.group != SYSTEM_GROUP}
    losing = {group for group, verdict in verdicts.items() if verdict is not GroupVerdict.INTACT}
    if not losing:
        return
    best = [group.replicas[group.best_node].transactions for group in plan.groups if group.best_node]
    waiting = sum((Counter(each.parts_by_home) for each in best), Counter[int]())
    committed = sum(count for each in best for group, count in each.committed_by_group.items() if group in losing)
    yield (
        "A transaction over partitions may be left half applied if one of its partitions loses writes. Nothing shows "
        "which of the finished ones are. Of the open ones, parts that wait for the decision of such a partition: "
        f"{sum(waiting[group] for group in losing)} (aborted unless it survives); committed parts in such a partition: "
        f"{committed} (lost unless they survive). Check what must agree across keys, such as the total of accounts."
    )
    if locked := sum(waiting[group] for group in losing if verdicts[group] is GroupVerdict.LOST):
        yield (
            f"Parts that wait for a partition without a copy: {locked}. Their keys stay locked until it restarts empty "
            "(--restart-empty)."
        )
    if names := sorted({name for each in best for name in each.unique_indexes}):
        yield (
            f"These unique indexes may lose claims, and then accept duplicates: {', '.join(names)}. Run "
            "`ringhold index rebuild NAME` for each before applications write. The build lists any duplicates."
        )
