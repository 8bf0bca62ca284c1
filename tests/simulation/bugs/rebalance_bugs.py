"""Planted bugs in rebalancing and in changes of the topology."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import replace
from typing import Any

from ringhold.gossip.core.member import MemberState
from ringhold.node.cluster.replication.events import ConfigurationApplied
from ringhold.node.cluster.replication.membership_change import LedGroup, MembershipChanges
from ringhold.node.cluster.replication.write_loop import WriteLoop
from ringhold.node.control.rebalance import rebalancer, steps
from ringhold.node.control.rebalance.node_admission import NodeAdmission
from ringhold.node.control.rebalance.placements import PlacementService
from ringhold.node.control.rebalance.rebalancer import Rebalancer
from ringhold.node.requests.router.leader_cache import LeaderCache
from ringhold.node.state.raft.configuration import Configuration, ReplicaDescriptor
from ringhold.node.state.raft.replica import Replica
from ringhold.node.state.storage.keyspace import Kind
from ringhold.ring.changes import TopologyChangeRefused, remove
from ringhold.ring.topology import NodeState, Topology

from ..world import seams
from ..world.patches import patched
from .storage_bugs import snapshots_without


@contextmanager
def voter_added_without_learner_phase() -> Iterator[None]:
    """A new replica is a voter at once, with an empty log."""

    def make(_: Any) -> Any:
        def adding(self: Configuration, node_id: str, number: int) -> Configuration:
            return Configuration((*self.voters, ReplicaDescriptor(node_id, number)), self.learners)

        return adding

    with patched(seams.CONFIGURATION_WITH_LEARNER, make):
        yield


@contextmanager
def replica_destroyed_before_commit() -> Iterator[None]:
    """A replica is destroyed when a configuration without it is appended, not when it is committed."""

    def make(original: Any) -> Any:
        def settle(self: WriteLoop, replica: Replica[Any], ready: Any) -> None:
            original(self, replica, ready)
            index, configuration = replica.configuration_index, replica.configuration
            if index > replica.replica_id and configuration.voters and replica.node_id not in configuration.members:
                self.publish(ConfigurationApplied(replica.group, index, configuration))

        return settle

    with patched(seams.WRITE_LOOP_CARRY_OUT, make):
        yield


@contextmanager
def two_voter_changes_at_once() -> Iterator[None]:
    """A configuration change is appended although the last one is not committed."""

    def change(_: Any) -> Any:
        def propose(self: Replica[Any], configuration: Configuration, expected_index: int, now: float) -> bool:
            committed, self.commit_index = self.commit_index, self.log.last_index
            try:
                return bool(original(self, configuration, expected_index, now))
            finally:
                self.commit_index = committed

        return propose

    def led(before: Any) -> Any:
        def all_committed(self: MembershipChanges) -> Iterator[LedGroup]:
            return (replace(each, is_committed=True) for each in before(self))

        return all_committed

    original = Replica._append_configuration
    with patched(seams.REPLICA_APPEND_CONFIGURATION, change), patched(seams.MEMBERSHIP_CHANGES_LED_GROUPS, led):
        yield


@contextmanager
def snapshot_without_index_entries() -> Iterator[None]:
    """A snapshot lacks the index entries."""
    with snapshots_without(Kind.INDEX):
        yield


@contextmanager
def replica_id_reused() -> Iterator[None]:
    """A new replica gets the id of an earlier replica on the same node."""

    def make(original: Any) -> Any:
        def adding(self: Configuration, node_id: str, number: int) -> Configuration:
            return original(self, node_id, min(number, 1))  # type: ignore[no-any-return]

        return adding

    with patched(seams.CONFIGURATION_WITH_LEARNER, make):
        yield


@contextmanager
def dead_nodes_removed_automatically() -> Iterator[None]:
    """A node that gossip reports as dead is removed without an operator's command."""

    def make(original: Any) -> Any:
        async def all_told(self: NodeAdmission) -> bool:
            dead = [each.node.id for each in self._members() if each.state is MemberState.DEAD]
            topology = self._topology_changes.topology
            known = [node for node in dead if topology is not None and topology.node(node) is not None]
            if known and self._topology_changes.is_leader:
                try:
                    await self._topology_changes.commit(lambda current: without(current, known[0]))
                except (TopologyChangeRefused, *rebalancer.NOT_COMMITTED):
                    return False
            return bool(await original(self))

        return all_told

    with patched(seams.NODE_ADMISSION_COMMIT_DIFFERENCES, make):
        yield


def without(topology: Topology, node_id: str) -> Topology:
    node = topology.node(node_id)
    return topology if node is None or node.state is NodeState.REMOVED else remove(topology, node_id)


@contextmanager
def voter_removed_before_replacement_votes() -> Iterator[None]:
    """A surplus voter is removed before its replacement is a voter."""

    def first(original: Any) -> Any:
        def next_step(targets: Any, placement: steps.Placement, *others: Any, **named: Any) -> Any:
            surplus = [node for node in placement.voters if node not in targets and node != placement.leader]
            if placement.is_committed and surplus and len(placement.voters) > 1:
                return steps._removal(placement, surplus[0])
            return original(targets, placement, *others, **named)

        return next_step

    def always(_: Any) -> Any:
        return lambda *_: True

    with (
        patched(seams.STEPS_NEXT_STEP, first),
        patched(seams.REPLICA_IS_REMOVABLE_VOTER, always),
        patched(seams.SPREAD_MAY_CHANGE_ALONE, always),
    ):
        yield


@contextmanager
def node_removed_while_holding_replicas() -> Iterator[None]:
    """A leaving node becomes REMOVED as soon as it is no target, although it still has replicas."""

    def make(original: Any) -> Any:
        def settle(topology: Topology, members: Any, down: Any) -> Topology:
            imagined = {group: frozenset(topology.targets_of(group)) for group in topology.groups}
            leaves = any(node.state is NodeState.LEAVING for node in topology.nodes)
            return original(topology, imagined if leaves else members, down)  # type: ignore[no-any-return]

        return settle

    with patched(seams.REBALANCER_COMPLETE_MOVES, make):
        yield


@contextmanager
def rebalancers_of_any_epoch() -> Iterator[None]:
    """Every node moves replicas according to its own topology, and leaders accept the commands of all of them."""

    def anybody(_: Any) -> Any:
        async def round_of_anybody(self: Rebalancer) -> bool:
            topology = self._topology_changes._store.first_topology
            if topology is None:
                return False
            collected = await self._placement_collector.collect(topology)
            for step in steps.next_steps(topology, collected.unsettled, self._is_alive):
                await self._execute(step, topology)
            return bool(await original(self))

        return round_of_anybody

    original = Rebalancer._run_round
    with patched(seams.REBALANCER_RUN_ROUND, anybody), stale_epoch_accepted():
        yield


@contextmanager
def stale_epoch_accepted() -> Iterator[None]:
    """Leaders accept commands for an outdated topology, and the rebalancer accepts outdated reports."""

    def obey(original: Any) -> Any:
        def configure(self: PlacementService, request: Any) -> Any:
            request.epoch = self._store.topology.epoch
            return original(self, request)

        return configure

    def believe(original: Any) -> Any:
        def add_reply(self: rebalancer.CollectedPlacements, node_id: str, reply: Any) -> None:
            reply.epoch = self.topology.epoch
            original(self, node_id, reply)

        return add_reply

    with patched(seams.PLACEMENT_SERVICE_CHANGE_REPLICAS, obey), patched(seams.COLLECTED_PLACEMENTS_ADD_REPLY, believe):
        yield


@contextmanager
def former_replicas_not_asked() -> Iterator[None]:
    """Gateways look for a group on its target nodes only, although it may still be on others."""

    def make(original: Any) -> Any:
        def adopt(self: LeaderCache, topology: Topology) -> None:
            original(self, replace(topology, moving=()))

        return adopt

    with patched(seams.LEADER_CACHE_UPDATE_TOPOLOGY, make):
        yield


@contextmanager
def topology_changed_by_any_node() -> Iterator[None]:
    """Any node that has a topology may change it."""

    def make(_: Any) -> Any:
        return property(lambda self: True)

    with patched(seams.TOPOLOGY_CHANGES_IS_LEADER, make):
        yield


REBALANCE_BUGS: Sequence[Callable[[], AbstractContextManager[None]]] = (
    voter_added_without_learner_phase,
    replica_destroyed_before_commit,
    two_voter_changes_at_once,
    snapshot_without_index_entries,
    replica_id_reused,
    dead_nodes_removed_automatically,
    voter_removed_before_replacement_votes,
    node_removed_while_holding_replicas,
    rebalancers_of_any_epoch,
    stale_epoch_accepted,
)

RARE_REBALANCE_BUGS: Sequence[Callable[[], AbstractContextManager[None]]] = (
    former_replicas_not_asked,
    topology_changed_by_any_node,
)
"""Bugs that seeds do not detect, because other checks of the product hide them in nearly every run."""
