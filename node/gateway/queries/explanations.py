"""Tells a caller how its page was found."""

from ....api._internal.indexes.time_zones import abbreviated
from ....api.proto.ringhold.v1 import kv_pb2
from ....ring.topology import Topology
from .coverage import GatheredPage
from .selected import Selection


def explained(selection: Selection) -> kv_pb2.QueryExplanation:
    """The part that the plan tells."""
    plan = selection.plan
    explanation = kv_pb2.QueryExplanation(ranges=len(plan.spec.source.ranges) or 1, partitions=len(plan.groups))
    explanation.fields.extend([abbreviated(str(each)) for each in plan.definition.fields] if plan.definition else ())
    explanation.route = explanation.ROUTE_ONE_PARTITION if selection.has_tag else explanation.ROUTE_ALL_PARTITIONS
    return explanation


def explain_gathering(
    explanation: kv_pb2.QueryExplanation, gathered: GatheredPage, topology: Topology, elapsed_s: float
) -> None:
    explanation.gather_ms = 1000 * elapsed_s
    for answer, (node_id, groups, seconds) in zip(gathered.answers, gathered.sources, strict=True):
        node = topology.node(node_id)
        work = explanation.nodes.add(node=node.name if node else node_id, partitions=groups, elapsed_ms=1000 * seconds)
        work.examined, work.matches = answer.examined, len(answer.matches)
