"""Raises the feature level of the cluster: asks all nodes, pins all of them, and then commits the level.

In this order no node can run a release that lacks a committed level, because such a release refuses a *pinned* data
directory. A refusal while asking changes nothing. A later one leaves the level as it is, but the nodes that were pinned
stay so. The operator asks for each level above the minimum, and the leader commits the minimum by itself. See
docs/internals/cluster.md, "Feature levels".
"""

from collections.abc import Callable, Collection, Sequence
from dataclasses import replace

from ringhold.api.errors import Reason, RingholdError, error_for
from ringhold.core.wire.backoff import growing_pauses_s
from ringhold.gossip.core.member import Member
from ringhold.ring.changes import TopologyChangeRefused, with_feature_level
from ringhold.ring.node import NodeDescriptor
from ringhold.ring.topology import FEATURE_LEVEL_MAX, FEATURE_LEVEL_MIN, NodeState, Topology

from ...base.runtime.clock import Clock
from ...base.runtime.events import EventLog
from ...cluster.membership.feature_levels import FeatureLevels
from ...cluster.membership.old_levels import lowest_release_for
from ...cluster.membership.topology_follower import wait_until_adopted
from ...cluster.replication.pending import NotLeader
from ...state.own_records.topology_store import TopologyStore
from .topology_changes import TopologyChanges, errors_for_clients

RETRY_S_MIN = 0.2
RETRY_S_MAX = 3.0
"""The pauses between the tries to commit the minimum level. Each try of the leader asks all nodes."""


class ClusterUpgrade:
    """Executes `ringhold cluster upgrade`. `members` returns the nodes that gossip knows, including this one."""

    def __init__(
        self,
        *,
        topology_store: TopologyStore,
        topology_changes: TopologyChanges,
        feature_levels: FeatureLevels,
        members: Callable[[], Sequence[Member]],
        clock: Clock,
        log: EventLog,
    ) -> None:
        self._store = topology_store
        self._topology_changes = topology_changes
        self._feature_levels = feature_levels
        self._members = members
        self._clock = clock
        self._log = log

    async def raise_to_minimum(self) -> None:
        """Return when the stored level is at least the minimum. Until then, try to raise it while this node leads."""
        pauses_s, reason = growing_pauses_s(RETRY_S_MIN, RETRY_S_MAX), ""
        while self._store.topology.feature_level < FEATURE_LEVEL_MIN:
            try:
                if self._topology_changes.is_leader:
                    with errors_for_clients():
                        await self.raise_level(is_dry_run=False, level_max=FEATURE_LEVEL_MIN)
            except NotLeader:
                pass  # the next leader continues
            except RingholdError as error:
                if error.message != reason:
                    reason = error.message
                    self._log("minimum_level_not_stored", reason=reason)
            await self._clock.sleep(next(pauses_s))

    async def next_level(self) -> int:
        """The highest level that all nodes support. Any node can call this.

        Raises ChangeRefused if a node does not answer, or if the releases of some nodes keep the level from rising.
        """
        topology = self._store.topology
        nodes = self._nodes(topology)
        levels = await self._feature_levels.supported(nodes)
        if silent := names_except(nodes, levels):
            raise error_for(
                Reason.CHANGE_REFUSED,
                f"no answer from {silent}: every node must run while the feature level is raised. Remove a node that "
                "will never come back",
            )
        lowest, highest = min(levels.values()), max(levels.values())
        if lowest < (needed := lowest_release_for(topology)) <= highest:
            # 0.12.0 supports the minimum too. But its system group would refuse the logged changes that the stored
            # level forbids, such as a history setting at level 8, and differ from the other replicas from then on.
            old = names_except(nodes, [node_id for node_id, level in levels.items() if level >= needed])
            raise error_for(
                Reason.CHANGE_REFUSED, f"an earlier release runs on {old}: restart all nodes with the new release first"
            )
        wanted = topology.feature_level + 1
        if lowest < wanted <= highest:
            old = names_except(nodes, [node_id for node_id, level in levels.items() if level >= wanted])
            raise error_for(
                Reason.CHANGE_REFUSED,
                f"feature level {wanted} is not supported by {old}: restart all nodes with the new release first",
            )
        return lowest

    async def raise_level(self, *, is_dry_run: bool, level_max: int = FEATURE_LEVEL_MAX) -> tuple[Topology, Topology]:
        """Commit `next_level`, up to `level_max`, as the leader of the system group.

        Returns the topologies before and after. Raises what `next_level` and `TopologyChanges.commit` raise.
        """
        level = min(await self.next_level(), level_max)
        before, after = await self._topology_changes.dry_run(lambda topology: with_feature_level(topology, level))
        if is_dry_run or after is before:
            return before, after
        pinned = await self._feature_levels.pin(self._nodes(before), level)

        def raise_if_all_pinned(topology: Topology) -> Topology:
            # Checked against the epoch that the change is committed on, because a node may have joined meanwhile.
            if unpinned := names_except(active_nodes(topology), pinned):
                raise TopologyChangeRefused(
                    f"feature level {level} was not confirmed by {unpinned}: repeat the command. The other nodes can "
                    "no longer be rolled back to the previous release"
                )
            return with_feature_level(topology, level)

        before, after = await self._topology_changes.commit(raise_if_all_pinned)
        # A gateway refuses the new features until it has the topology.
        await wait_until_adopted(
            lambda: [m.node.name for m in self._members() if m.is_reachable and m.topology_epoch < after.epoch],
            self._clock,
        )
        return before, after

    def _nodes(self, topology: Topology) -> list[NodeDescriptor]:
        """The nodes with their addresses from gossip, which are newer after a restart elsewhere."""
        addresses = {each.node.id: each.node.http_address for each in self._members() if not each.is_unseen}
        return [
            replace(node, http_address=addresses.get(node.id, node.http_address)) for node in active_nodes(topology)
        ]


def active_nodes(topology: Topology) -> list[NodeDescriptor]:
    return [node for node in topology.nodes if node.state is not NodeState.REMOVED]


def names_except(nodes: Sequence[NodeDescriptor], node_ids: Collection[str]) -> str:
    return ", ".join(sorted(node.name for node in nodes if node.id not in node_ids))
