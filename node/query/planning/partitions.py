"""Says which partitions a query reads, and which of their replicas may answer."""

from collections.abc import Sequence
from typing import TypeAlias

from msgspec import Struct

from ....api.proto.ringhold.v1 import kv_pb2
from ....ring.topology import Topology, group_of_partition
from ...router.records import is_stale

PageRequest: TypeAlias = kv_pb2.GetByIndexRequest | kv_pb2.ScanRequest


class Reading(Struct):
    """Which replicas may answer, and whether all partitions must. A planner ends `is_stale` if replicas disagree."""

    is_stale: bool = False
    allows_partial: bool = False


def reading_of(request: PageRequest) -> Reading:
    """Raises InvalidRequest."""
    return Reading(is_stale(request.consistency), request.allow_partial)


def groups_of(topology: Topology) -> Sequence[int]:
    """The groups of all partitions, in order."""
    return range(group_of_partition(0), group_of_partition(topology.partitions))
