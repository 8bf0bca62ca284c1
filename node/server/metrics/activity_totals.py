"""The counts of a node for `Cluster.Activity`. They are a summary of those in its metrics."""

import resource

from ringhold.api.errors import Reason
from ringhold.api.proto.ringhold.v1.cluster_pb2 import NodeActivity

from ...base.runtime.descriptors import counted_descriptors, used_descriptors
from ...base.runtime.histogram import BOUNDS_S, Histogram
from ...node import RunningNode
from ...state.storage.engine import Engine
from ..methods import KV, METHODS, SIMPLE
from .call_counters import CallCounters

FOR_RECORDS = frozenset(name for name, row in METHODS.items() if name.startswith((KV, SIMPLE)) and row.kind == "unary")
ANSWERS = (Reason.KEY_NOT_FOUND, Reason.CONDITION_NOT_MET, Reason.DUPLICATE_VALUE)  # results, not counted as errors


def activity_totals(node: RunningNode, engine: Engine, calls: CallCounters) -> NodeActivity:
    described, write_loop, gateway = node.describe(), node.replication.write_loop, node.gateway
    finished = {key: count for key, count in calls.finished.items() if key[0] in FOR_RECORDS}
    latencies = [each.latency.counts for name, each in calls.methods.items() if name in FOR_RECORDS]
    descriptors_max = max(0, resource.getrlimit(resource.RLIMIT_NOFILE)[0])
    try:
        descriptors = counted_descriptors()
    except OSError:  # there is no /proc
        descriptors = used_descriptors(descriptors_max)
    return NodeActivity(
        uptime_s=described.uptime_s,
        operations=sum(finished.values()) + gateway.further_operations,
        errors=sum(
            count for (name, reason), count in calls.failed.items() if name in FOR_RECORDS and reason not in ANSWERS
        ),
        latency_bounds_s=BOUNDS_S,
        latency_counts=map(sum, zip(Histogram().counts, *latencies, strict=True)),
        keys=described.keys,
        stored_bytes=described.bytes,
        disk_bytes=engine.stats().disk_bytes,
        slow_request_s=node.settings.slow_request_s,
        sync_s=max(write_loop.entry_timer.usual_sync_s, write_loop.sync_running_s),
        descriptors=descriptors,
        descriptors_max=descriptors_max,
    )
