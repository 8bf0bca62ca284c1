"""Commits what gossip reports about nodes to the topology: new nodes, replaced nodes, and changed addresses.

Runs on the leader of the system group. See docs/internals/cluster.md.
"""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from math import inf

from ringhold.api.errors import Overloaded, Unavailable
from ringhold.gossip.core.member import Member, MemberState
from ringhold.ring.changes import TopologyChangeRefused, admit, is_node_current, update_nodes
from ringhold.ring.topology import InvalidTopology, Topology

from ...base.runtime.clock import Clock
from ...base.runtime.events import EventLog
from ...cluster.membership.feature_levels import FeatureLevels
from ...cluster.membership.old_levels import lowest_release_for
from ...cluster.membership.standalone import is_same_machine, joiner_refusal
from ...cluster.replication.pending import AnchorOutOfRange, LeadershipLost, NotLeader
from .majorities import MajorityNeeded, check_majorities
from .rebalancer import CollectedPlacements, PlacementCollector
from .topology_changes import TopologyChanges

RETRY_S = 0.2
LEASE_WAIT_S_MAX = 2.5
"""How long to wait for a lease after the last event. A leader without a lease steps down earlier, and a new leader gets
its first lease earlier."""

POSTPONED_S = 2.0
"""How long a new node waits before it tries again to replace one that a group needs. Each try asks all nodes."""

MEMBERS_PER_CHANGE_MAX = 64
"""Members that one topology change adds or updates."""


class NodeAdmission:
    """Compares the members that gossip reports with the topology, and commits the differences.

    A member that no valid topology can contain, or whose release lacks the feature level of the cluster, is logged once
    and ignored until its process restarts. One that would replace a node that a group needs is logged once, and waits.
    A standalone node admits only the processes of its own machine.
    """

    def __init__(
        self,
        *,
        topology_changes: TopologyChanges,
        feature_levels: FeatureLevels,
        placement_collector: PlacementCollector,
        members: Callable[[], tuple[Member, ...]],
        clock: Clock,
        log: EventLog,
        warn: EventLog,
        replace_after_s: float,
        standalone_name: str | None,
    ) -> None:
        """`replace_after_s` is how long a node must be DEAD or LEFT before a new one with its name replaces it.

        `standalone_name` is the name of this node if it is standalone.
        """
        self._topology_changes = topology_changes
        self._feature_levels = feature_levels
        self._placement_collector = placement_collector
        self._members = members
        self._clock = clock
        self._log = log
        self._warn = warn
        self._standalone_name = standalone_name
        self._refused: dict[str, tuple[int, int]] = {}
        """The process incarnations that were refused, by node id."""
        self._postponed_until: dict[str, float] = {}
        """When new nodes try again to replace their namesakes, by node id."""
        self._replace_after_s = replace_after_s
        self._ended_since: dict[str, float] = {}
        """Since when each DEAD or LEFT member has been known as such, by node id."""
        self._has_changed = asyncio.Event()

    def wake(self) -> None:
        """Report that gossip, the system group's state or its leader has changed."""
        self._has_changed.set()

    async def run(self) -> None:
        """Commit differences after each `wake`, until cancelled.

        If a difference can't be committed yet, retry while this node is the leader, and otherwise for
        `LEASE_WAIT_S_MAX`: a lease can begin without another `wake`.
        """
        self.wake()  # for differences that an earlier process of this node did not commit
        while True:
            await self._has_changed.wait()
            self._has_changed.clear()
            give_up_at = self._clock.now() + LEASE_WAIT_S_MAX
            while not await self._commit_differences():
                if not self._topology_changes.is_leader and self._clock.now() >= give_up_at:
                    break
                await self._clock.sleep(RETRY_S)

    async def _commit_differences(self) -> bool:
        """Adopt the committed topology and commit all differences. False if a difference remains."""
        while (topology := await self._topology_changes.adopt_applied()) is not None:
            self._observe_ended_members()
            self._refuse_other_machines(topology)
            members = self._admissible_members()
            different = [member for member in members if self._differs(topology, member)]
            if not different:
                return not any(self._is_waiting_for_name(topology, member) for member in members)
            if not self._topology_changes.is_leader:
                return False
            pinned = await self._pin_new_members(topology, different[:MEMBERS_PER_CHANGE_MAX])
            if not pinned or not await self._commit(pinned, await self._placements_for(topology, pinned)):
                return False
        return True

    async def _pin_new_members(self, topology: Topology, members: Sequence[Member]) -> list[Member]:
        """Pin new members to the level of the cluster. Returns the members, except new ones that are not pinned."""
        new = [member for member in members if topology.node(member.node.id) is None]
        if not new:
            return list(members)
        level, lowest = topology.effective_level, lowest_release_for(topology)
        supported = await self._feature_levels.supported([member.node for member in new])
        for member in new:
            if supported.get(member.node.id, lowest) < lowest:
                self._refuse(member, f"the cluster has feature level {level}: the node needs a newer release")
        able = [member.node for member in new if supported.get(member.node.id, 0) >= lowest]
        pinned = await self._feature_levels.pin(able, level)
        return [member for member in members if member not in new or member.node.id in pinned]

    async def _placements_for(self, topology: Topology, members: Sequence[Member]) -> CollectedPlacements:
        """The placements needed to check majorities. The nodes are asked only if a member replaces another node."""
        if any(self._is_waiting_for_name(topology, member) for member in members):
            return await self._placement_collector.collect(topology)
        return CollectedPlacements(topology)

    def _observe_ended_members(self) -> None:
        now = self._clock.now()
        ended = [member.node.id for member in self._members() if member.state in (MemberState.DEAD, MemberState.LEFT)]
        self._ended_since = {node_id: self._ended_since.get(node_id, now) for node_id in ended}

    def _refuse_other_machines(self, topology: Topology) -> None:
        if self._standalone_name is None:
            return
        for member in self._admissible_members():
            node = member.node
            if topology.node(node.id) is None and not is_same_machine(node.name, self._standalone_name):
                self._refused[node.id] = member.process_incarnation
                self._warn("seeds_needed", reason=joiner_refusal(self._standalone_name, node))

    def _admissible_members(self) -> list[Member]:
        """The members that are ALIVE and were not refused."""
        members = self._members()
        self._refused = {
            m.node.id: m.process_incarnation for m in members if self._refused.get(m.node.id) == m.process_incarnation
        }
        self._postponed_until = {m.node.id: until for m in members if (until := self._postponed_until.get(m.node.id))}
        return [m for m in members if m.state is MemberState.ALIVE and m.node.id not in self._refused]

    def _differs(self, topology: Topology, member: Member) -> bool:
        """Whether the topology has an outdated record of the member, or has none and can admit it.

        A new node is admitted if no other node has its name, or if that node ended long enough ago. Then the new node
        replaces it. A node that only restarts keeps its place.
        """
        if topology.node(member.node.id) is not None:
            return not is_node_current(topology, member.node)
        namesake = topology.node_by_name(member.node.name)
        if namesake is None:
            return True
        if self._clock.now() < self._postponed_until.get(member.node.id, -inf):
            return False
        ended_since = self._ended_since.get(namesake.id)
        return ended_since is not None and self._clock.now() - ended_since >= self._replace_after_s

    def _is_waiting_for_name(self, topology: Topology, member: Member) -> bool:
        """Whether the member is new, and will replace an ended node of the same name."""
        namesake = topology.node_by_name(member.node.name)
        return namesake is not None and namesake.id != member.node.id and namesake.id in self._ended_since

    async def _commit(self, members: Sequence[Member], placements: CollectedPlacements) -> bool:
        """Commit at least one of the members, or refuse one that can't be committed. False if the caller must retry."""
        try:
            await self._topology_changes.commit(partial(self._apply_members, members, placements))
        except (InvalidTopology, TopologyChangeRefused) as error:
            if len(members) > 1:  # halve the list until the invalid member is found
                return await self._commit(members[: len(members) // 2], placements)
            (self._postpone if isinstance(error, MajorityNeeded) else self._refuse)(members[0], str(error))
        except NotLeader, AnchorOutOfRange, LeadershipLost, Overloaded, Unavailable, TimeoutError:
            return False
        return True

    def _postpone(self, member: Member, reason: str) -> None:
        node = member.node
        if node.id not in self._postponed_until:
            self._log("node_replacement_postponed", name=node.name, address=node.grpc_address, reason=reason)
        self._postponed_until[node.id] = self._clock.now() + POSTPONED_S

    def _refuse(self, member: Member, reason: str) -> None:
        self._refused[member.node.id] = member.process_incarnation
        self._log("node_admission_refused", name=member.node.name, address=member.node.grpc_address, reason=reason)

    def _apply_members(
        self, members: Sequence[Member], placements: CollectedPlacements, topology: Topology
    ) -> Topology:
        """The topology with the members that still differ from it. Raises InvalidTopology, ChangeRefused."""
        if topology.feature_level != placements.topology.feature_level:
            return topology  # it was raised after the new members were pinned; the next round pins them again
        nodes = {member.node.name: member.node for member in members if self._differs(topology, member)}
        described = update_nodes(topology, nodes.values())
        new = [node for node in nodes.values() if not topology.node(node.id)]
        if not new:
            return described
        namesakes = (described.node_by_name(node.name) for node in new)
        replaced = [node.id for node in namesakes if node is not None]
        after = admit(described, new, replaced)
        check_majorities(topology, after, placements, down=set(self._ended_since))
        return topology.as_single_epoch(after)
