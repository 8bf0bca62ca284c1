"""Reports the members of the groups that this node leads, and changes them on request of the rebalancer.

Reports and requests carry the epoch of the topology. A leader refuses a request that is based on another epoch, and the
rebalancer ignores a report that is based on another epoch. See docs/internals/cluster.md.
"""

from collections.abc import Iterable

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import (
    ChangeReplicasReply,
    ChangeReplicasRequest,
    GroupPlacement,
    InstallState,
    MembershipReply,
    MembershipRequest,
    PlacementReply,
    PlacementRequest,
    RoomReport,
)

from ...cluster.replication.membership_change import LedGroup, MembershipChangeRefused, MembershipChanges
from ...cluster.replication.replicas import ReplicaSet
from ...cluster.snapshots.installation import InstallCounts
from ...state.datadir.disk_space import Reserve
from ...state.own_records.topology_store import TopologyStore
from .steps import Placement


class PlacementService:
    def __init__(
        self,
        *,
        replica_set: ReplicaSet,
        changes: MembershipChanges,
        topology_store: TopologyStore,
        installs: InstallCounts,
        reserve: Reserve,
    ) -> None:
        self._replica_set = replica_set
        self._changes = changes
        self._store = topology_store
        self._installs = installs
        self._reserve = reserve

    def report(self, request: PlacementRequest) -> PlacementReply:
        """The groups that this node leads, and which of them are at their targets."""
        topology = self._store.topology
        reply = PlacementReply(epoch=topology.epoch, room=self._room())
        settled, unsettled = [], []
        for led in self._changes.led_groups():
            voters = led.configuration.voting_nodes
            is_settled = led.is_committed and not led.configuration.learners
            if is_settled and set(voters) == set(topology.targets_of(led.group)):
                settled.append(led.group)
            else:
                unsettled.append(led)
        reply.settled_groups.extend(settled)
        reply.unsettled_groups.extend(map(encode_placement, unsettled))
        groups = [*settled, *(led.group for led in unsettled)]
        reply.bytes.extend(map(self._replica_set.copied_bytes, groups))
        running = self._installs.running.values()
        reply.installing.extend(InstallState(group=each.group, bytes=each.bytes) for each in running)
        sizes = self._replica_set.sizes
        # A share depends on the other replicas too. A move just retries, but plans and healing would report a shortage.
        lacks_samples = request.with_all_sizes and not sizes.are_all_known()
        for group in groups if request.with_all_sizes else groups[len(settled) :]:  # or only the unsettled ones
            reply.disk_bytes[group] = sizes.disk_bytes(group)
            reply.file_shares[group].CopyFrom(sizes.file_share(group))
            if lacks_samples or not sizes.is_known(group):
                reply.unmeasured_groups.append(group)
        return reply

    def _room(self) -> RoomReport | None:
        reserve = self._reserve
        if not reserve.space.total_bytes:
            return None
        copied = [
            group
            for group, replica in self._replica_set.replicas.items()
            if replica.is_healthy and replica.node_id not in replica.configuration.voting_nodes
        ]
        running = [group for group, each in self._installs.running.items() if each.state is not None]
        return RoomReport(
            room_bytes=reserve.room_for_moves,
            reserved_bytes=reserve.reserved_bytes,
            begun_groups=copied + running,
            engine=self._replica_set.engine.name,
            engine_bytes=self._replica_set.sizes.recent_engine_bytes(),
        )

    def change_replicas(self, request: ChangeReplicasRequest) -> ChangeReplicasReply:
        """Append a configuration, if the request is based on the current topology epoch and configuration."""
        epoch = self._store.topology.epoch
        if request.epoch != epoch:
            return ChangeReplicasReply(message=f"this node has topology epoch {epoch}, not {request.epoch}")
        try:
            if request.add:
                self._changes.add_learner(request.group, request.add, request.configuration_index)
            else:
                self._changes.remove_member(request.group, request.remove, request.configuration_index)
        except MembershipChangeRefused as refusal:
            return ChangeReplicasReply(message=str(refusal))
        return ChangeReplicasReply(is_appended=True)

    def check_membership(self, request: MembershipRequest) -> MembershipReply:
        """Whether this node has applied a configuration that removed the replica."""
        index = self._changes.removal_index(request.group, request.node_id, request.replica_id)
        return MembershipReply(is_removed=index > 0, configuration_index=index)


def encode_placement(led: LedGroup) -> GroupPlacement:
    placement = GroupPlacement(
        group=led.group,
        configuration_index=led.configuration_index,
        is_committed=led.is_committed,
        voters=led.configuration.voting_nodes,
        learners=[learner.node_id for learner in led.configuration.learners],
        removable_voters=led.removable_voters,
        waiting_learners=led.waiting_learners,
    )
    if led.configuration.is_joint:
        incoming, outgoing = led.configuration.halves
        placement.incoming_voters.extend(incoming.voting_nodes)
        placement.outgoing_voters.extend(outgoing.voting_nodes)
    return placement


def decode_placements(reply: PlacementReply, node_id: str) -> Iterable[Placement]:
    """The unsettled groups in the reply of the node `node_id`, which leads them."""
    for each in reply.unsettled_groups:
        yield Placement(
            group=each.group,
            leader=node_id,
            configuration_index=each.configuration_index,
            is_committed=each.is_committed,
            voters=tuple(each.voters),
            learners=tuple(each.learners),
            removable_voters=frozenset(each.removable_voters),
            waiting_learners=frozenset(each.waiting_learners),
            joint_halves=(tuple(each.incoming_voters), tuple(each.outgoing_voters)) if each.outgoing_voters else (),
        )
