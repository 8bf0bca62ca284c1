"""The pages about the cluster: the overview, the ring with its nodes, and the plan of a change to a node."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from hashlib import sha256
from itertools import islice
from typing import Final

import rich.text  # noqa: F401 - `notes` would import it at the first request, on the event loop
from aiohttp import web

from ringhold.api.client.results import ClusterStatus, Move, PlannedMove, result_of
from ringhold.api.errors import TRANSIENT_ERRORS, Reason, error_for
from ringhold.api.proto.ringhold.v1 import cluster_pb2, usage_pb2
from ringhold.api.views.cluster import natural_order, notes, open_names, sorted_by_name, version_lines
from ringhold.api.views.health import HEALTH_STYLES
from ringhold.api.views.waiting_transactions import cluster_transactions
from ringhold.node.control.admin.health_advice import advice_by_reason

from ...rest.problems import malformed
from ..ring_picture import SEGMENTS_MAX, Placements, arcs_of, labels
from ..visit import PageRoute, RenderedPage, Visit, link, page
from .activity import plotted_activity, sample_json
from .prefixes import listed_quotas

COLOURS = 8
TRANSFERS_SHOWN_MAX = 8
MOVES_SHOWN_MAX = 12
NOTES_SHOWN_MAX = 20
PARTITIONS_SHOWN_MAX = 32

EFFECTS: Final = {
    "cordon": "The node keeps its replicas and gets no new ones.",
    "uncordon": "The node may get new replicas again.",
    "decommission": "The node serves until its last replica has moved. Then it is removed, and its process exits.",
    "recommission": "The decommission is cancelled, and the node becomes a normal one again.",
    "remove": "The replicas of the dead node are rebuilt on other nodes. It can never come back.",
}
"""The explanation of each action, by its field in ClusterOperation."""


@dataclass(frozen=True, slots=True)
class ShownCluster:
    """The status for a page, cut to the first moves and snapshot transfers. `colours` has a CSS class by node name."""

    status: ClusterStatus
    move_count: int
    copy_count: int
    colours: Mapping[str, str]

    @property
    def health_word(self) -> str:
        return HEALTH_STYLES[self.status.health][0]

    @property
    def coverage(self) -> str:
        """Whether the sums have "all", "some" or "none" of the partitions. Only its leader counts a partition."""
        if not self.status.unavailable_partitions:
            return "all"
        return "some" if any(each.partitions_led for each in self.status.nodes) else "none"

    @property
    def is_serving(self) -> bool:
        """Whether each node that answers is known to serve requests for all keys."""
        return self.status.health != "NOT_SERVING" and not self.has_problem(Reason.RULES_OUTDATED)

    def has_problem(self, reason: str) -> bool:
        return any(problem.reason == reason for problem in self.status.problems)


def shown_cluster(answer: cluster_pb2.StatusResponse) -> ShownCluster:
    moves = sorted(answer.moves, key=lambda move: move.step == cluster_pb2.MOVE_STEP_WAITING)[:MOVES_SHOWN_MAX]
    brief = cluster_pb2.StatusResponse()
    brief.CopyFrom(answer)
    del brief.moves[:], brief.nodes[:], brief.copies[TRANSFERS_SHOWN_MAX:]
    brief.nodes.extend(each for each in answer.nodes if each.node.state != cluster_pb2.NODE_STATE_REMOVED)
    status = sorted_by_name(result_of(ClusterStatus, brief, moves=tuple(result_of(Move, move) for move in moves)))
    colours = {each.node.name: f"n{at % COLOURS}" for at, each in enumerate(status.nodes)}
    return ShownCluster(status, len(answer.moves), len(answer.copies), colours)


async def overview(visit: Visit) -> RenderedPage | web.Response:
    if not visit.may("cluster.view"):
        return visit.redirect(link("records"))
    cluster = shown_cluster(await visit.run(cluster_pb2.StatusRequest()))
    visit.open_nodes = open_names(cluster.status)
    lines = [*version_lines(cluster.status), *islice(notes(cluster.status), NOTES_SHOWN_MAX)]
    activity = await plotted_activity(visit)
    return page(
        "overview",
        cluster=cluster,
        advice=advice_by_reason(problem.reason for problem in cluster.status.problems),
        transactions=cluster_transactions(cluster.status),
        notes=[line.plain.strip() for line in lines if line.style != "dim"],
        quotas=await known_quotas(visit),
        sample=sample_json(activity, cluster.coverage),
        activity=activity,
    )


async def known_quotas(visit: Visit) -> Sequence[usage_pb2.QuotaUsage] | None:
    """None during an outage, in which a node with users answers only for the status."""
    try:
        return await listed_quotas(visit)
    except TRANSIENT_ERRORS:
        return None


async def ring(visit: Visit) -> RenderedPage:
    status = await visit.run(cluster_pb2.StatusRequest())
    placements = Placements(await visit.run(cluster_pb2.TopologyRequest()), status)
    count = placements.count
    first = min(visit.number("from"), count - 1) // PARTITIONS_SHOWN_MAX * PARTITIONS_SHOWN_MAX
    listed = range(first, min(count, first + PARTITIONS_SHOWN_MAX))
    return page(
        "ring",
        cluster=shown_cluster(status),
        partitions=count,
        per_segment=max(1, count // SEGMENTS_MAX),
        segments=((each, arcs_of(each, count, status.replication_factor)) for each in placements.for_segments()),
        labels=labels(count),
        listed=listed,
        placements=map(placements.of, listed),
    )


def change_request(visit: Visit, *, dry_run: bool) -> cluster_pb2.ChangeRequest:
    if (action := visit.text("action")) not in EFFECTS:
        raise malformed(f"the action is one of {', '.join(EFFECTS)}")
    return cluster_pb2.ChangeRequest(operations=[{action: visit.text("node")}], dry_run=dry_run)


async def plan(visit: Visit) -> RenderedPage:
    answer = await visit.run(change_request(visit, dry_run=True))
    shown = tuple(result_of(PlannedMove, move) for move in answer.moves[:MOVES_SHOWN_MAX])
    loads = sorted(answer.loads, key=lambda load: natural_order(load.name))
    effect = EFFECTS[visit.text("action")]
    return page("plan", plan=answer, moves=shown, loads=loads, effect=effect, effects=effects_of(answer))


def effects_of(answer: cluster_pb2.ChangeResponse) -> str:
    """A hash of a plan without its epoch and its sizes, which change with each sign-out and each write."""
    moves = [(each.HasField("partition"), each.partition, *each.adding, "", *each.removing) for each in answer.moves]
    loads = [(each.name, each.host, each.replicas_before, each.replicas_after) for each in answer.loads]
    return sha256(repr((moves, loads, list(answer.warnings))).encode()).hexdigest()


async def change_node(visit: Visit) -> RenderedPage | web.Response:
    """Make the confirmed change. If its plan is outdated, show the new plan instead."""
    answer = await visit.run(change_request(visit, dry_run=True))
    if effects_of(answer) != visit.text("effects"):  # also in the same epoch, which the death of a node does not change
        visit.error = error_for(
            Reason.CHANGE_REFUSED, "the cluster has changed since the plan was made: check it again"
        )
        return await plan(visit)
    made = await visit.run(change_request(visit, dry_run=False))
    return visit.redirect(link("ring", done="unchanged" if made.epoch == answer.epoch else "changed"))


ROUTES: Final = (
    PageRoute("GET", "", overview),
    PageRoute("GET", "ring", ring),
    PageRoute("GET", "plan", plan, section="ring"),
    PageRoute("POST", "plan", change_node, section="ring"),
)
