"""Damaged rows, snapshots, lost and destroyed replicas, for the simulated group in raft_group.py.

Replaces replication/replicas.py and snapshots/. A node can crash or pause between any two steps.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from support.raft_disk import Disk, Snapshot, StoredReplica, install_batch, invalidate_rows_batch

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import RaftMessage
from ringhold.node.state.raft.configuration import Configuration, ReplicaDescriptor
from ringhold.node.state.raft.messages import GONE, LEADER_KINDS, SNAPSHOT_OFFER, Outbound
from ringhold.node.state.raft.replica import Replica

if TYPE_CHECKING:
    from support.raft_group import RaftGroup
    from support.raft_node import Node


class ReplicaLifecycle:
    """Creates, damages, installs and destroys the replicas of a group."""

    def __init__(self, group: "RaftGroup") -> None:
        self._group = group
        self.snapshot_s = (0.01, 0.3)
        """Duration of each of the three steps of a snapshot: creation, transfer, installation."""
        self.installed = self.replaced = 0

    # Faults

    def damage_rows(self, node: "Node") -> None:
        assert node.disk is not None
        self._group.carry_out(node, node.replica.invalidate_rows())
        node.disk.write(invalidate_rows_batch)
        self._group.after_event(node)

    def lose_disk(self, node: "Node") -> None:
        """The node crashes, and the log and the vote of its replica are lost. The node knows of the loss."""
        assert node.disk is not None
        replica_id = node.disk.view.replica_id
        self._group.crash(node.node_id)
        node.disk = None
        node.destroyed_replica_id = replica_id

    def destroy_replica(self, node: "Node") -> None:
        replica = node.replica
        self._group.carry_out(node, replica.stop(self._group.now(node)))
        node.destroyed_replica_id = replica.replica_id
        node.disk = None
        node.close()

    def can_lose(self, name: str) -> bool:
        """Whether most voters of each valid configuration remain healthy if this node loses its replica.

        Learners count as voters, because their leader may be about to promote them.
        """
        return all(
            sum(voter.node_id != name and self.is_complete(voter) for voter in each.voters) >= each.quorum
            for each in self._configurations()
        )

    def can_serve_without(self, name: str) -> bool:
        """Whether the group must elect a leader while this node is down.

        It may have to wait if a replica is damaged, because that rejects candidates with shorter logs and can't lead.
        """
        has_damage = any(node.disk is not None and not node.disk.is_healthy for node in self._group.nodes.values())
        return self.can_lose(name) and not has_damage

    def is_complete(self, replica: ReplicaDescriptor) -> bool:
        """Whether the node has this replica with a healthy disk. The node may be down."""
        disk = self._group.nodes[replica.node_id].disk
        return disk is not None and disk.view.replica_id == replica.replica_id and disk.is_healthy

    def _configurations(self) -> Iterator[Configuration]:
        for node in self._group.nodes.values():
            if node.disk is not None:
                known = node.running_replica.configurations if node.running_replica is not None else None
                candidates = (
                    known.all if known is not None else [each for _, each in node.disk.recovered().configurations]
                )
                for each in candidates:
                    if each.voters:
                        yield from (*each.halves, Configuration((*each.voters, *each.learners)))

    # Messages to another replica than the running one

    def replica_for(self, node: "Node", source: str, message: RaftMessage) -> Replica[int] | None:
        """The replica to which a message is addressed. A snapshot offer creates it; GONE is sent if it is lost."""
        replica_id = message.target_replica
        if node.running_replica is not None and is_from_removed_member(node.running_replica, source, message):
            return None
        if node.running_replica is not None and node.running_replica.replica_id == replica_id:
            return node.running_replica
        if message.kind not in LEADER_KINDS:
            return None
        present = node.running_replica.replica_id if node.running_replica is not None else node.destroyed_replica_id
        if replica_id <= present:
            self._send_gone(node, source, message)
        elif message.kind == SNAPSHOT_OFFER:
            if node.running_replica is not None:
                self.destroy_replica(node)
            self._create_replica(node, replica_id)
        return node.running_replica if replica_id > present else None

    def _send_gone(self, node: "Node", source: str, message: RaftMessage) -> None:
        gone = RaftMessage(
            kind=GONE,
            group=message.group,
            source_replica=message.target_replica,
            target_replica=message.source_replica,
        )
        self._group.send(node, [Outbound(source, gone)])

    def _create_replica(self, node: "Node", replica_id: int) -> None:
        self.replaced += 1
        node.disk = Disk(StoredReplica(replica_id, 0, Configuration(()), is_healthy=False))
        node.has_work = node.is_write_scheduled = node.is_syncing = node.is_installing = False
        self._group.open(node, 0.0)

    # Snapshots

    def snapshot_offered(self, node: "Node", leader: str) -> None:
        """The replica needs a snapshot. It fetches it from the leader or another member."""
        if node.fetches < 2:
            node.fetches += 1
            self._later(node, self._fetch, node.replica, leader)

    def _later(self, node: "Node", action: object, *arguments: object) -> None:
        assert callable(action)
        when = self._group.time + self._group.rng.uniform(*self.snapshot_s)
        self._group.schedule_on(when, node, action, *arguments)

    def _fetch(self, node: "Node", replica: Replica[int], leader: str) -> None:
        group = self._group
        sources = [leader, *group.rng.sample(sorted(group.nodes), len(group.nodes))]
        for source in (group.nodes[name] for name in sources):
            if source is node or source.running_replica is None or not source.replica.is_healthy:
                continue
            if not group.link(node.node_id, source.node_id).is_blocked:
                assert source.disk is not None
                source.replica.record_snapshot_progress(node.node_id, source.replica.applied_index, group.now(source))
                self._later(node, self._begin, replica, source.disk.view.snapshot)
                return
        node.fetches -= 1

    def _begin(self, node: "Node", replica: Replica[int], snapshot: Snapshot) -> None:
        """Starts the installation if the snapshot still helps, and if no other one is in progress."""
        if (
            node.running_replica is not replica
            or node.is_installing
            or not replica.accepts_snapshot(snapshot.metadata.index)
        ):
            node.fetches -= 1
            return
        node.is_installing = True
        if replica.is_healthy:
            self.damage_rows(node)
        self._later(node, self._finish, replica, snapshot)

    def _finish(self, node: "Node", replica: Replica[int], snapshot: Snapshot) -> None:
        node.fetches -= 1
        if node.running_replica is not replica:
            return
        node.is_installing = False
        assert node.disk is not None
        metadata = snapshot.metadata
        node.disk.write(install_batch(snapshot, replica.conflicting_entries(metadata.index, metadata.term)))
        self._group.carry_out(node, replica.snapshot_installed(metadata, self._group.now(node)))
        self.installed += 1
        self._group.checker.check_snapshot(node.node_id, replica, snapshot)


def is_from_removed_member(replica: Replica[int], source: str, message: RaftMessage) -> bool:
    """Like replication/inbox.py, which drops such a message before the replica sees it."""
    is_known = source == replica.leader or source in replica.configuration.replica_ids
    return not is_known and not replica.configurations.may_have_member(source, message.source_replica)
