"""Counts rare paths of rebalancing."""

from collections.abc import Sequence
from typing import Any

from ringhold.node.cluster.replication.membership_change import MembershipChangeRefused, MembershipChanges
from ringhold.node.control.rebalance.placements import PlacementService
from ringhold.node.control.rebalance.replica_gc import ReplicaGarbageCollector

from ..world import seams
from ..world.patches import CountPath, Probe, Replace


def count_removals(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        def remove(self: MembershipChanges, group: int, node_id: str, expected_index: int) -> None:
            replica = self._replicas.get(group)
            is_learner = replica is not None and node_id not in replica.configuration.voting_nodes
            try:
                original(self, group, node_id, expected_index)
            except MembershipChangeRefused as reason:
                if "transfers its leadership" in str(reason):
                    note("leader transfers leadership to be removed")
                raise
            note("learner removed" if is_learner else "voter removed")

        return remove

    return make


def count_refusals(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        def configure(self: PlacementService, request: Any) -> Any:
            reply = original(self, request)
            if "epoch" in reply.message:
                note("outdated rebalancer refused")
            return reply

        return configure

    return make


def count_garbage_collections(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        async def ask(self: ReplicaGarbageCollector, group: int) -> None:
            await original(self, group)
            if self._replica_set.replica_id(group) is None:
                note("orphaned replica destroyed")

        return ask

    return make


REBALANCE_PROBES: Sequence[Probe] = (
    (seams.MEMBERSHIP_CHANGES_REMOVE_MEMBER, count_removals),
    (seams.PLACEMENT_SERVICE_CHANGE_REPLICAS, count_refusals),
    (seams.REPLICA_GARBAGE_COLLECTOR_QUERY_MEMBERSHIP, count_garbage_collections),
)
"""The probes, and the parts that they replace."""

REBALANCE_PATHS = (
    "leader transfers leadership to be removed",
    "outdated rebalancer refused",
    "learner removed",
    "node removed",
    "node vacated",
    "node reinstated",
    "topology change accepted",
    "orphaned replica destroyed",
    "membership changed without faults",
    "voter removed",
)
