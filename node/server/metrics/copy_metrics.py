"""The Prometheus metrics of the single snapshots that a node receives. Their series end with the copy."""

from collections.abc import Iterable, Sequence

from ....api.proto.ringhold.internal.v1.peer_pb2 import CopyState
from ....ring.topology import SYSTEM_GROUP, partition_of_group
from .metric_families import Family, gauge


def copy_metrics(copies: Sequence[CopyState]) -> Iterable[Family]:
    running = {partition_label(copy): copy for copy in copies if copy.is_running}
    done = {label: copy.bytes_done for label, copy in running.items()}
    yield gauge("ringhold_copy_done_bytes", "Bytes received in a snapshot transfer.", done, labels=["partition"])
    left = {label: copy.bytes_total - copy.bytes_done for label, copy in running.items()}
    missing = "Estimated bytes remaining in a snapshot transfer."
    yield gauge("ringhold_copy_remaining_bytes", missing, left, labels=["partition"])
    rates = {label: copy.bytes_per_s for label, copy in running.items()}
    recent = "Rate of a snapshot transfer, over about ten seconds."
    yield gauge("ringhold_copy_bytes_per_second", recent, rates, labels=["partition"])
    times = {label: copy.remaining_s for label, copy in running.items() if copy.HasField("remaining_s")}
    until = "Estimate of the time until a snapshot is complete; absent without progress."
    yield gauge("ringhold_copy_remaining_seconds", until, times, labels=["partition"])
    stalled = {(partition_label(copy), copy.reason): 1 for copy in copies if copy.is_stalled}
    rule = "1 if a snapshot transfer has made no progress for a minute, or has started three times."
    yield gauge("ringhold_copy_stalled", rule, stalled, labels=["partition", "reason"])


def partition_label(copy: CopyState) -> str:
    return "system" if copy.group == SYSTEM_GROUP else str(partition_of_group(copy.group))
