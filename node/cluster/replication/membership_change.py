"""Changes the members of groups that this node leads. The rebalancer asks for these changes.

The Raft core decides whether a configuration may be appended now (Ongaro's dissertation, section 4.1). This module
decides whether the change is safe at all. See docs/internals/cluster.md.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from ringhold.ring.topology import Topology

from ...base.runtime.clock import Clock
from ...state.raft.configuration import Configuration, VoterChange, promote_first
from ...state.raft.replica import Replica
from .leader_transfer import LeaderTransfers
from .pending import PendingCommand
from .spread import Spread
from .write_loop import WriteLoop


class MembershipChangeRefused(Exception):
    """The change was not appended. The message contains the reason."""


@dataclass(frozen=True, slots=True)
class LedGroup:
    """A group as its leader on this node sees it.

    `is_committed` means that the configuration is committed and not joint, and that the leader may append another.
    `removable_voters` are the voters without which a majority of the others is live and has caught up.
    `waiting_learners` have caught up, and can become voters only together with another one.
    """

    group: int
    configuration_index: int
    configuration: Configuration
    is_committed: bool
    removable_voters: tuple[str, ...]
    waiting_learners: tuple[str, ...]


class MembershipChanges:
    """Changes the groups led here. Each change must name the index of the group's newest configuration."""

    def __init__(
        self,
        *,
        replicas: Mapping[int, Replica[PendingCommand]],
        transfers: LeaderTransfers,
        write_loop: WriteLoop,
        clock: Clock,
    ) -> None:
        self._replicas = replicas
        self._transfers = transfers
        self._write_loop = write_loop
        self._clock = clock
        self.topology: Topology | None = None

    def led_groups(self) -> Iterator[LedGroup]:
        """The groups that are led by healthy replicas of this node."""
        now = self._clock.now()
        for group, replica in self._replicas.items():
            leader = replica.leader_state
            if leader is not None and replica.is_healthy:
                is_committed = replica.commit_index >= max(leader.term_start_index, replica.configuration_index)
                yield LedGroup(
                    group,
                    replica.configuration_index,
                    replica.configuration,
                    is_committed and not replica.configuration.is_joint,
                    tuple(node for node in replica.configuration.voting_nodes if replica.is_removable_voter(node, now)),
                    self._waiting_learners(replica, now),
                )

    def _waiting_learners(self, replica: Replica[PendingCommand], now: float) -> tuple[str, ...]:
        learners = replica.promotable_learners(now)
        return tuple(learners) if learners and self.plan_promotion(replica.group, learners, now) is None else ()

    def plan_promotion(self, group: int, learners: Sequence[str], now: float) -> VoterChange | None:
        """Choose which of a leader's learners that have caught up become voters. None if they must wait."""
        if self.topology is None:
            return promote_first(group, learners, now)
        # The node of a new leader may have yet to learn where a learner is.
        known = [node for node in learners if self.topology.node(node) is not None]
        return spread_of(self._replicas[group], self.topology, now).promotion(known)

    def add_learner(self, group: int, node_id: str, expected_index: int) -> None:
        """Append a configuration with a new learner. Raises MembershipChangeRefused."""
        replica = self._led_replica(group, expected_index)
        if node_id in replica.configuration.members:
            raise MembershipChangeRefused("the node is already a member")
        self._append(replica, replica.configuration.with_learner(node_id, replica.log.last_index + 1))

    def remove_member(self, group: int, node_id: str, expected_index: int) -> None:
        """Append a configuration without a member. Raises MembershipChangeRefused.

        A leader that is to be removed transfers its leadership first. Other voters that are no targets go, too, if the
        group would otherwise depend on one host or zone.
        """
        replica, now = self._led_replica(group, expected_index), self._clock.now()
        if node_id not in replica.configuration.members:
            raise MembershipChangeRefused("the node is not a member")
        if not replica.is_removable_voter(node_id, now):
            raise MembershipChangeRefused("a majority of the other members is not live or has not caught up")
        if node_id == replica.node_id:
            self._write_loop.carry_out(replica, self._transfers.transfer_to_best_target(replica, now))
            raise MembershipChangeRefused("the leader transfers its leadership first")
        change: VoterChange | None = VoterChange(removed=(node_id,))
        if self.topology is not None:
            change = spread_of(replica, self.topology, now).removal(node_id)
        if change is None:
            raise MembershipChangeRefused("the group would depend on one host or zone")
        self._append(replica, replica.configuration.with_change(change))

    def removal_index(self, group: int, node_id: str, replica_id: int) -> int:
        """The index of an applied configuration that proves the removal of a replica; 0 if none is known here.

        Such a configuration is newer than the replica and does not contain its id. The id is the index of the entry
        that added the replica, or 0 for a replica that the cluster was created with. Since ids are never used again,
        the proof stays valid.
        """
        replica = self._replicas.get(group)
        if replica is None:
            return 0
        index, configuration = replica.configurations.applied
        is_member = configuration.replica_ids.get(node_id) == replica_id
        return index if index > replica_id and not is_member else 0

    def _led_replica(self, group: int, expected_index: int) -> Replica[PendingCommand]:
        replica = self._replicas.get(group)
        if replica is None or not replica.is_leader or not replica.is_healthy:
            raise MembershipChangeRefused("this node does not lead the group")
        if replica.configuration_index != expected_index:
            raise MembershipChangeRefused("the group's configuration has changed")
        if replica.configuration.is_joint:
            raise MembershipChangeRefused("another change is in progress")
        return replica

    def _append(self, replica: Replica[PendingCommand], configuration: Configuration) -> None:
        ready = replica.propose_configuration(configuration, replica.configuration_index, self._clock.now())
        if ready is None:
            raise MembershipChangeRefused("another change is in progress, or the leader has not committed an entry yet")
        self._write_loop.carry_out(replica, ready)


def spread_of(leader: Replica[PendingCommand], topology: Topology, now: float) -> Spread:
    voters = leader.configuration.voting_nodes
    return Spread(
        topology=topology, group=leader.group, voters=voters, is_able=lambda node: leader.is_in_step(node, now)
    )
