"""Destroys orphaned replicas: those that were removed from their group while this node did not receive messages.

A replica may be destroyed only if a committed configuration that is newer than the replica does not contain it. The
leader tells a removed replica so once. If that message is lost, this module asks other members of the group. See
docs/internals/cluster.md.
"""

from collections.abc import Iterator

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import MembershipRequest, Request
from ringhold.ring.topology import NodeState

from ...base.runtime.clock import Clock
from ...cluster.replication.replicas import ReplicaSet
from ...requests.router.failures import PEER_ERRORS
from ...requests.router.router import Router
from ...state.own_records.topology_store import TopologyStore

CHECK_INTERVAL_S = 1.0
CHECKS_BEFORE_QUERY = 3
"""Consecutive checks in which a replica must look orphaned before other members are asked. Most moves and elections end
before that."""

QUERIES_PER_CHECK_MAX = 32
REQUEST_S_MAX = 1.0


class ReplicaGarbageCollector:
    def __init__(
        self, *, node_id: str, replica_set: ReplicaSet, topology_store: TopologyStore, router: Router, clock: Clock
    ) -> None:
        self._node_id = node_id
        self._replica_set = replica_set
        self._store = topology_store
        self._router = router
        self._clock = clock
        self._suspect_checks: dict[int, int] = {}
        """By group, the number of consecutive checks in which its replica looked orphaned."""

    async def run(self) -> None:
        while True:
            await self._clock.sleep(CHECK_INTERVAL_S)
            suspects = filter(self._may_be_orphaned, list(self._replica_set.replicas))
            self._suspect_checks = {group: self._suspect_checks.get(group, 0) + 1 for group in suspects}
            due = [group for group, checks in self._suspect_checks.items() if checks >= CHECKS_BEFORE_QUERY]
            for group in due[:QUERIES_PER_CHECK_MAX]:
                self._suspect_checks.pop(group)
                await self._query_membership(group)

    def _may_be_orphaned(self, group: int) -> bool:
        """Whether this node is not a target of the group, or its replica knows no leader."""
        is_target = self._node_id in self._store.topology.targets_of(group)
        return not is_target or self._replica_set.leader(group) is None

    async def _query_membership(self, group: int) -> None:
        """Destroy the replica of the group if one of the possible members confirms that it was removed."""
        replica_id = self._replica_set.replica_id(group)
        for node_id in self._possible_members(group):
            if replica_id is None:
                return
            request = MembershipRequest(group=group, node_id=self._node_id, replica_id=replica_id)
            try:
                reply = await self._router.request(node_id, group, Request(membership=request), REQUEST_S_MAX)
            except PEER_ERRORS:
                continue
            index = reply.membership.configuration_index
            is_removed = reply.membership.is_removed and index > replica_id
            if is_removed and self._replica_set.replica_id(group) == replica_id:
                self._replica_set.destroy_replica(group, f"removed by the configuration at index {index}")
                return

    def _possible_members(self, group: int) -> Iterator[str]:
        """The other reachable nodes that are targets of the group, or were before the current move."""
        topology = self._store.topology
        for node_id in dict.fromkeys((*topology.targets_of(group), *dict(topology.moving).get(group, ()))):
            node = topology.node(node_id)
            is_available = (
                node is not None and node.state is not NodeState.REMOVED and self._router.is_reachable(node_id)
            )
            if node_id != self._node_id and is_available:
                yield node_id
