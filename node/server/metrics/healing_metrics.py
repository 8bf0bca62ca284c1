"""The Prometheus metrics of healing."""

from collections import Counter
from collections.abc import Iterable

from ....ring.topology import NO_HEALING, NodeState, Topology
from ...rebalance.healer import Healer
from ...rebalance.healing_forecast import HealingForecast
from ...rebalance.healing_rules import BLOCKING_REASONS
from .metric_families import Family, counter, gauge


def healing_metrics(topology: Topology | None, healer: Healer, forecast: HealingForecast) -> Iterable[Family]:
    """`topology` is None until the node has joined a cluster."""
    rules = topology.healing if topology else NO_HEALING
    members = [node for node in (topology.nodes if topology else ()) if node.state is not NodeState.REMOVED]
    after = "Time after which a dead node is vacated; 0 if healing is off."
    yield gauge("ringhold_heal_after_seconds", after, rules.after_s)
    vacated = sum(node.state is NodeState.VACATED for node in members)
    yield gauge("ringhold_nodes_vacated", "Nodes whose replicas were given to others because they were dead.", vacated)
    marked = sum(node.id in rules.maintenance for node in members)
    yield gauge("ringhold_nodes_in_maintenance", "Nodes that are not vacated however long they are dead.", marked)
    report = healer.report()
    counts = Counter(wait.reason for wait in (report.waits if report else ()) if wait.is_blocked for _ in wait.nodes)
    blocked = {reason.value: counts[reason.value] for reason in BLOCKING_REASONS}
    overdue = "Dead nodes that can't be vacated although they are due. Only the leader of the system group counts them."
    yield gauge("ringhold_healing_blocked_nodes", overdue, blocked, labels=["reason"])
    short = "1 if the cluster lacks the disk space to heal the loss of a host. Only the system group's leader sets it."
    yield gauge("ringhold_no_room_to_heal", short, int(bool(forecast.shortage)))
    changes = {"vacated": healer.nodes_vacated, "reinstated": healer.nodes_reinstated}
    decided = "Nodes that this node has vacated, or reinstated, as the leader of the system group."
    yield counter("ringhold_healing_changes", decided, changes, labels=["change"])
