"""Scrubs a node on request of an operator, and reports the progress."""

from collections.abc import AsyncGenerator, Callable, Iterable
from contextlib import aclosing

from ringhold.api.errors import InvalidRequest, Reason
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import UnhealthyReplica
from ringhold.api.proto.ringhold.v1 import cluster_pb2
from ringhold.ring.topology import SYSTEM_GROUP, partition_of_group

from ...cluster.scrub.progress import Damage, ScrubPass
from ...cluster.scrub.scrubber import Scrubber
from .status import encode_unhealthy_replicas


class ScrubReports:
    """Serves `Cluster.Scrub`. `unhealthy` returns the replicas of this node that must be rebuilt."""

    def __init__(
        self, *, node_name: str, scrubber: Scrubber, unhealthy: Callable[[], Iterable[UnhealthyReplica]]
    ) -> None:
        self._node_name = node_name
        self._scrubber = scrubber
        self._unhealthy = unhealthy

    async def scrub(self, request: cluster_pb2.ScrubRequest) -> AsyncGenerator[cluster_pb2.ScrubProgress]:
        """Implements `Cluster.Scrub`. Raises InvalidRequest, Unavailable, or Conflict if another scrub is running."""
        if request.node not in ("", self._node_name):
            message = f"this node is {self._node_name}; send the request to {request.node}"
            raise InvalidRequest(Reason.OTHER_NODE, message, {"node": self._node_name})
        async with aclosing(self._scrubber.scrub(request.bytes_per_s, rebuilds=request.rebuild)) as reports:
            async for scrub_pass in reports:
                yield self._progress(scrub_pass)

    def _progress(self, scrub_pass: ScrubPass) -> cluster_pb2.ScrubProgress:
        """The progress so far. Each damage is reported once."""
        found, scrub_pass.unreported_damage = scrub_pass.unreported_damage, []
        return cluster_pb2.ScrubProgress(
            node=self._node_name,
            groups_done=scrub_pass.groups_done,
            groups_total=scrub_pass.groups_total,
            records=scrub_pass.records,
            bytes=scrub_pass.bytes,
            seconds=scrub_pass.seconds,
            damage=[encode_damage(damage) for damage in found],
            is_done=scrub_pass.is_done,
            unhealthy=encode_unhealthy_replicas(self._unhealthy()) if scrub_pass.is_done else (),
            groups_uncounted=scrub_pass.groups_uncounted,
            groups_uncompared=scrub_pass.groups_uncompared,
            replicas_uncompared=scrub_pass.replicas_uncompared,
            comparison_failing_s=self._scrubber.comparison_failing_s,
        )


def encode_damage(damage: Damage) -> cluster_pb2.Damage:
    group = damage.group
    partition = None if group is None or group == SYSTEM_GROUP else partition_of_group(group)
    return cluster_pb2.Damage(
        partition=partition,
        is_node_record=group is None,
        description=damage.description,
        action=damage.action,
        is_elsewhere=damage.is_elsewhere,
    )
