"""Finds out during a request whether a group has no healthy replica left, so that the request need not wait.

docs/reference/errors.md describes the error that the client receives.
"""

from collections.abc import Sequence

from ...api.errors import DataLoss, Reason
from ...ring.topology import SYSTEM_GROUP, partition_of_group
from ..runtime.clock import Clock
from .leader_cache import LeaderCache

LOST_REPORT_S_MAX = 3.0
"""A report that a replica is lost expires after this time, because the replica may have been rebuilt."""


class LostReplicas:
    """The lost replicas that nodes have reported during one request. If all are lost, the request need not wait."""

    def __init__(self, clock: Clock, leader_cache: LeaderCache) -> None:
        self._clock = clock
        self._leader_cache = leader_cache
        self._reported: dict[int, dict[str, float]] = {}

    def record(self, group: int, node: str, *, is_lost: bool) -> None:
        """Record that a node does not serve the group, and whether the reason is a lost replica."""
        lost_at = self._reported.setdefault(group, {})
        if is_lost:
            lost_at[node] = self._clock.now()
        else:
            lost_at.pop(node, None)

    def is_group_lost(self, group: int) -> bool:
        """Whether all nodes that should have a replica, and the cached leader, have reported that theirs is lost.

        A node that does not answer may have a healthy one.
        """
        lost = self._lost(group)
        return lost.issuperset(self._leader_cache.replicas(group)) and self._leader_cache.leader(group) in lost

    def pick_other_replica(self, group: int, node: str) -> str:
        """Return `node`, or, if its replica is lost, another node whose replica is not known to be lost."""
        if group not in self._reported or node not in (lost := self._lost(group)):
            return node
        return next((replica for replica in self._leader_cache.replicas(group) if replica not in lost), node)

    def _lost(self, group: int) -> set[str]:
        if group not in self._reported:
            return set()
        oldest = self._clock.now() - LOST_REPORT_S_MAX
        return {node for node, at in self._reported.get(group, {}).items() if at >= oldest}


def no_healthy_replica(groups: Sequence[int]) -> DataLoss:
    """The error for groups without a healthy replica. Its details name the first of them."""
    names = ", ".join(map(group_name, groups))
    details = {} if groups[0] == SYSTEM_GROUP else {"partition": str(partition_of_group(groups[0]))}
    return DataLoss(Reason.NO_HEALTHY_REPLICA, f"no healthy replica is left of {names}", details)


def group_name(group: int) -> str:
    return "the system group" if group == SYSTEM_GROUP else f"partition {partition_of_group(group)}"
