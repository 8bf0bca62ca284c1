"""The activity page: the numbers for the plots, slow requests, hot keys and heavy callers."""

from typing import Final

import msgspec

from ringhold.api.errors import TRANSIENT_ERRORS
from ringhold.api.proto.ringhold.v1.cluster_pb2 import ActivityRequest, ActivityResponse, RequestStages

from ..visit import PageRoute, RenderedPage, Visit, page

ROWS_MAX = 20
STAGES: Final = ("queue", "forward", "append", "sync", "apply", "other")


async def plotted_activity(visit: Visit) -> ActivityResponse:
    """The counters of the nodes. Empty during an outage: the plots get a gap, and the health is still shown."""
    try:
        answer: ActivityResponse = await visit.run(ActivityRequest(limit=1))
    except TRANSIENT_ERRORS:
        return ActivityResponse()
    return answer


def sample_json(answer: ActivityResponse, coverage: str) -> str:
    """The counters for static/plots.js, which plots their differences. `coverage` is that of the partitions."""
    nodes = {
        node.name: {
            "uptime_s": node.uptime_s,
            "operations": node.operations,
            "errors": node.errors,
            "bounds_s": list(node.latency_bounds_s),
            "counts": list(node.latency_counts),
            "stored_bytes": node.stored_bytes,
            "disk_bytes": node.disk_bytes,
        }
        for node in answer.nodes
    }
    return msgspec.json.encode(
        {"nodes": nodes, "lacks_nodes": bool(answer.silent_nodes), "coverage": coverage}
    ).decode()


def stage_spans(stages: RequestStages) -> list[tuple[str, float, float, float]]:
    """The name and the seconds of each stage that took time, and its start and its width in percent of all."""
    seconds = {name: getattr(stages, f"{name}_s") for name in STAGES}
    seconds = {name: stage_s for name, stage_s in seconds.items() if stage_s > 0}  # another node has reported them
    total_s, start, spans = sum(seconds.values()), 0.0, []
    for name, stage_s in seconds.items():
        spans.append((name, stage_s, round(start, 1), round(100 * stage_s / total_s, 1)))
        start += 100 * stage_s / total_s
    return spans


async def activity(visit: Visit) -> RenderedPage:
    answer = await visit.run(ActivityRequest(limit=ROWS_MAX))
    return page("activity", activity=answer, stages=STAGES, stage_spans=stage_spans)


ROUTES: Final = (PageRoute("GET", "activity", activity),)
