"""A simulated group: Raft replicas with virtual time, disks, heartbeats and sessions.

A seed determines everything. Each node's clock has its own rate. A session delivers messages in order until it ends.
The safety properties are checked after every event (raft_safety.py).
"""

import heapq
import random
from collections.abc import Callable, Iterable, Sequence
from typing import Any

from support.raft_disk import GROUP, Disk, StoredReplica, applied_batch, compact_batch, log_batch
from support.raft_lifecycle import ReplicaLifecycle
from support.raft_node import Link, Node
from support.raft_replica import initial_configuration
from support.raft_safety import SafetyChecker

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat, RaftMessage
from ringhold.node.state.raft.configuration import Configuration, VoterChange
from ringhold.node.state.raft.messages import GONE, Outbound
from ringhold.node.state.raft.replica import Replica
from ringhold.node.state.raft.retention import LogRoom, Retention
from ringhold.node.state.raft.states import LogBounds, Ready, ReplicaConfig, Writes
from ringhold.node.state.raft.support import HEARTBEAT_INTERVAL_S, RESTART_HOLD_S

TICK_INTERVAL_S = 0.07
WRITE_DELAY_S = 0.001
WEIGHT_MAX = 4
BYTES_MAX = 10_000


class RaftGroup:
    """Nodes n1 … n`size`. All of them vote, unless `voters` names some."""

    def __init__(self, size: int, seed: int = 0, *, voters: Sequence[str] = (), use_leases: bool = True) -> None:
        self.rng = random.Random(seed)
        self.time = 100.0
        self.use_leases = use_leases
        self.bounds = LogBounds()
        self.plan_promotion: Callable[[Node, Sequence[str]], VoterChange | None]
        self.plan_promotion = lambda leader, learners: VoterChange(promoted=(learners[0],))
        self.delay_s = (0.0005, 0.002)
        self.heartbeat_loss = 0.0
        self.nodes: dict[str, Node] = {}
        self.checker = SafetyChecker()
        self.lifecycle = ReplicaLifecycle(self)
        self._links: dict[frozenset[str], Link] = {}
        self._events: list[tuple[float, int, Callable[..., None], tuple[Any, ...]]] = []
        self._sequence = 0
        self._last_id = 0
        names = [f"n{number}" for number in range(1, size + 1)]
        self.initial_configuration = initial_configuration(voters or names)
        for name in names:
            node = self.add_node(name)
            if name in self.initial_configuration.voting_nodes:
                self._create_initial_replica(node)

    # Time

    def run(self, seconds: float) -> None:
        end = self.time + seconds
        while self._events and self._events[0][0] <= end:
            self._run_next()
        self.time = end

    def run_until(self, condition: Callable[[], object], seconds_max: float = 10.0) -> float:
        """Runs until the condition holds; the seconds that this took. AssertionError after `seconds_max`."""
        began = self.time
        while not condition():
            assert self.time < began + seconds_max, f"{condition} does not hold after {seconds_max} s"
            self._run_next()
        return self.time - began

    def _run_next(self) -> None:
        when, _, action, arguments = heapq.heappop(self._events)
        self.time = max(self.time, when)
        action(*arguments)

    def schedule(
        self, when: float, action: Callable[..., None], *arguments: object, sequence: int | None = None
    ) -> None:
        self._sequence += 1
        heapq.heappush(self._events, (when, self._sequence if sequence is None else sequence, action, arguments))

    def schedule_on(self, when: float, node: Node, action: Callable[..., None], *arguments: object) -> None:
        """Runs an action of a node. It is dropped if the node crashes before, and delayed if the node is paused."""
        self.schedule(when, self._run_on, node, node.incarnation, self._sequence + 1, action, arguments)

    def _run_on(
        self, node: Node, incarnation: int, sequence: int, action: Callable[..., None], arguments: tuple[Any, ...]
    ) -> None:
        if node.incarnation != incarnation or not node.is_up:
            return
        if self.time < node.paused_until:
            self.schedule(
                node.paused_until, self._run_on, node, incarnation, sequence, action, arguments, sequence=sequence
            )
            return
        action(node, *arguments)
        self.after_event(node)

    # Nodes

    def now(self, node: Node) -> float:
        return node.clock(self.time)

    def add_node(self, name: str, rate: float = 1.0) -> Node:
        node = self.nodes[name] = Node(name, rate=rate, offset=self.rng.uniform(0, 1000))
        self.start(name)
        return node

    def start(self, name: str) -> None:
        node = self.nodes[name]
        assert not node.is_up
        node.start()
        if node.disk is not None:
            self.open(node, self.now(node) + RESTART_HOLD_S)
        self.schedule_on(self.time + self.rng.uniform(0, HEARTBEAT_INTERVAL_S), node, self._send_heartbeats)
        self.schedule_on(self.time + self.rng.uniform(0, TICK_INTERVAL_S), node, self._tick_replica)
        for other in self.nodes.values():
            if other is not node and other.is_up:
                self._connect_later(node.node_id, other.node_id, 0.0)

    def crash(self, name: str, kept: int | None = None) -> None:
        """`kept`: how many unsynced batches survive; random if it is None."""
        node = self.nodes[name]
        assert node.is_up
        node.is_up = False
        node.close()
        if node.disk is not None:
            node.disk.crash(self.rng.randint(0, node.disk.unsynced_count) if kept is None else kept)
        for other in self.nodes.values():
            if other is not node:
                self.disconnect(name, other.node_id)
                link = self.link(name, other.node_id)
                link.is_open[name], link.unnoticed_changes[name] = False, 0

    def _create_initial_replica(self, node: Node) -> None:
        node.disk = Disk(StoredReplica(0, 0, self.initial_configuration))
        self.open(node, 0.0)

    def open(self, node: Node, may_vote_from: float) -> None:
        assert node.disk is not None
        rng = random.Random(self.rng.random())
        recovered = node.disk.recovered()
        node.open(
            Replica(
                group=GROUP,
                node_id=node.node_id,
                recovered=recovered,
                support=node.support,
                rng=rng,
                may_vote_from=may_vote_from,
                config=self._config_of(node),
            )
        )
        self.checker.replica_opened(node.node_id, recovered.applied_index)

    def _config_of(self, node: Node) -> ReplicaConfig:
        return ReplicaConfig(self.use_leases, self.bounds, lambda _, learners, now: self.plan_promotion(node, learners))

    # Sessions and heartbeats

    def link(self, one: str, other: str) -> Link:
        return self._links.setdefault(frozenset((one, other)), Link())

    def disconnect(self, one: str, other: str) -> None:
        """Ends the session. Messages in flight are lost, and each side notices the end after its own delay."""
        link = self.link(one, other)
        if not link.is_connected:
            return
        link.is_connected = False
        link.session += 1
        slowest = 0.0
        for name, peer in ((one, other), (other, one)):
            delay = self.rng.uniform(0, 0.05)
            slowest = max(slowest, delay)
            self._notify_of_session(link, self.nodes[name], peer, delay, is_open=False)
        self._connect_later(one, other, slowest)

    def _notify_of_session(self, link: Link, node: Node, peer: str, delay: float, *, is_open: bool) -> None:
        if node.is_up:
            link.unnoticed_changes[node.node_id] = link.unnoticed_changes.get(node.node_id, 0) + 1
            self.schedule_on(self.time + delay, node, self._session_changed, peer, is_open)

    def _connect_later(self, one: str, other: str, delay: float) -> None:
        delay += self.rng.uniform(0.001, 0.1)
        self.schedule(self.time + delay, self._connect, one, other)

    def _connect(self, one: str, other: str) -> None:
        link = self.link(one, other)
        nodes = [self.nodes[one], self.nodes[other]]
        if link.is_connected or link.is_blocked or not all(node.is_up for node in nodes):
            return
        if any(link.unnoticed_changes.get(name) for name in (one, other)):  # one side has not noticed the end yet
            self._connect_later(one, other, 0.05)
            return
        link.is_connected = True
        link.session += 1
        for node, peer in ((nodes[0], other), (nodes[1], one)):
            delay = self.rng.uniform(0, 0.005)
            link.last_arrival[node.node_id] = self.time + delay
            self._notify_of_session(link, node, peer, delay, is_open=True)

    def _session_changed(self, node: Node, peer: str, is_open: bool) -> None:
        link = self.link(node.node_id, peer)
        link.unnoticed_changes[node.node_id] -= 1
        link.is_open[node.node_id] = is_open
        node.support.withdraw(peer, self.now(node))
        if node.running_replica is not None:
            node.running_replica.session_changed(peer, self.now(node))

    def block(self, one: str, other: str) -> None:
        """Prevents sessions and heartbeats between two nodes."""
        self.link(one, other).is_blocked = True
        self.disconnect(one, other)

    def unblock(self, one: str, other: str) -> None:
        link = self.link(one, other)
        if link.is_blocked:
            link.is_blocked = False
            self._connect_later(one, other, 0.0)

    def isolate(self, name: str) -> None:
        for other in self.nodes:
            if other != name:
                self.block(name, other)

    def heal(self) -> None:
        """Ends all faults of network, nodes and disks. A paused node stays paused for the planned time."""
        self.heartbeat_loss = 0.0
        for node in self.nodes.values():
            node.sync_s = 0.001
            if not node.is_up:
                self.start(node.node_id)
            node.support.is_disk_full = False
        for pair in self._links:
            self.unblock(*pair)

    def _send_heartbeats(self, node: Node) -> None:
        for peer in self.nodes.values():
            if peer is node:
                continue
            heartbeat = node.heartbeats.make_heartbeat(peer.node_id, self.now(node), refuses_leadership=False)
            loss = self.heartbeat_loss
            copies = 1 if not loss else self.rng.choices((0, 1, 2), (loss, 1, loss))[0]
            for _ in range(copies):
                if peer.is_up and not self.link(node.node_id, peer.node_id).is_blocked:
                    late = self.rng.uniform(0, 0.4) if self.rng.random() < self.heartbeat_loss else 0.0
                    when = self.time + self.rng.uniform(*self.delay_s) + late
                    self.schedule_on(when, peer, self._receive_heartbeat, node.node_id, heartbeat)
        self.schedule_on(self.time + HEARTBEAT_INTERVAL_S / node.rate, node, self._send_heartbeats)

    def _receive_heartbeat(self, node: Node, source: str, heartbeat: Heartbeat) -> None:
        node.heartbeats.receive(source, heartbeat, self.now(node))
        if heartbeat.digest_differs and node.running_replica is not None:
            self.carry_out(node, node.running_replica.probe_member(source, self.now(node)))

    # Messages

    def send(self, node: Node, messages: Iterable[Outbound]) -> None:
        for target, message in messages:
            is_destroyed = message.kind != GONE and message.source_replica <= node.destroyed_replica_id
            assert not is_destroyed, f"destroyed replica {message.source_replica} of {node.node_id} sends a message"
            link = self.link(node.node_id, target)
            if not link.is_open.get(node.node_id) or not link.is_connected:
                continue
            when = max(link.last_arrival[target], self.time + self.rng.uniform(*self.delay_s))
            link.last_arrival[target] = when
            last_received = node.support.last_received_heartbeat(target)
            receiver = self.nodes[target]
            self.schedule_on(when, receiver, self._receive, node.node_id, message, last_received, link.session)

    def _receive(self, node: Node, source: str, message: RaftMessage, last_received: int, session: int) -> None:
        link = self.link(node.node_id, source)
        if link.session != session or not link.is_open.get(node.node_id):
            return
        replica = self.lifecycle.replica_for(node, source, message)
        if replica is not None:
            sent_after = node.support.heartbeat_sent_at(source, last_received)
            self.carry_out(node, replica.step(source, message, self.now(node), sent_after))

    # What node/cluster/replication does

    def _tick_replica(self, node: Node) -> None:
        if node.running_replica is not None:
            self.carry_out(node, node.running_replica.tick(self.now(node)))
            self._transfer_if_unhealthy(node)
        self.schedule_on(self.time + TICK_INTERVAL_S / node.rate, node, self._tick_replica)

    def _transfer_if_unhealthy(self, node: Node) -> None:
        """Like the product: a leader whose rows can't be used transfers its leadership."""
        replica = node.replica
        if not replica.is_leader or replica.is_healthy or replica.is_transferring_leadership:
            return
        targets = [name for name in replica.configuration.voting_nodes if replica.can_become_leader(name)]
        if targets and replica.match_index(targets[0]) >= replica.commit_index:
            self.carry_out(node, replica.transfer_leadership(targets[0], self.now(node)))

    def after_event(self, node: Node) -> None:
        """Called after each action of a node: schedules writes, and checks safety."""
        replica = node.running_replica
        if replica is None:
            return
        if node.has_work and not (node.is_write_scheduled or node.is_syncing):
            node.is_write_scheduled = True
            self.schedule_on(self.time + self.rng.uniform(0, 2 * WRITE_DELAY_S), node, self._write, replica)
        elif node.is_syncing and replica.commit_index > replica.applied_index and self.rng.random() < 0.2:
            self.apply(node)  # entries may be applied during a sync
        self.checker.check(self, node)

    def carry_out(self, node: Node, ready: Ready[int] | None) -> None:
        """Sends the messages of a replica, records outcomes, and notes whether there is something to write or apply."""
        if ready is None:
            return
        self.send(node, ready.messages)
        for outcome, commands in (("rejected", ready.rejected_commands), ("unknown", ready.unknown_commands)):
            for command_id in commands:
                self.checker.record_outcome(command_id, outcome)
        for read_id in ready.confirmed_reads:
            self.checker.check_read(read_id, node.replica)
        if ready.snapshot_offered_by is not None:
            self.lifecycle.snapshot_offered(node, ready.snapshot_offered_by)
        node.has_work = ready.must_write or ready.unapplied_count > 0

    def _write(self, node: Node, replica: Replica[int]) -> None:
        node.is_write_scheduled = False
        if node.running_replica is not replica:
            return
        assert node.disk is not None
        node.has_work = False
        ready = replica.write(self.now(node), WEIGHT_MAX, BYTES_MAX)
        self.carry_out(node, ready)
        writes = None if ready is None else ready.writes
        if writes is None:
            self.apply(node)
            return
        self.checker.check_writes(node.node_id, replica, writes)
        node.disk.write(log_batch(writes))
        node.is_syncing = True
        delay = self.rng.uniform(0.2, 2) * node.sync_s
        self.schedule_on(self.time + delay, node, self._synced, replica, writes, node.disk.unsynced_count)

    def _synced(self, node: Node, replica: Replica[int], writes: Writes, count: int) -> None:
        if node.running_replica is not replica:
            return
        assert node.disk is not None
        node.disk.sync(count)
        node.is_syncing = False
        self.carry_out(node, replica.persisted(writes, self.now(node)))
        self.apply(node)

    def apply(self, node: Node) -> None:
        replica, disk = node.replica, node.disk
        assert disk is not None
        is_removed = False
        for entry, commands in ((each.entry, each.pending) for each in replica.take_committed()):
            disk.write(applied_batch(entry))
            for command_id in commands:
                self.checker.record_applied(command_id, entry, self.time)
            if entry.content.HasField("configuration") and entry.index > replica.replica_id:
                configuration = Configuration.decode(entry.content.configuration)
                is_removed = configuration.replica_ids.get(node.node_id) != replica.replica_id
            self.carry_out(node, replica.applied(entry.index, self.now(node)))
        if is_removed:
            self.lifecycle.destroy_replica(node)

    def compact_log(self, node: Node) -> None:
        """Compacts the log as far as possible, and deletes compacted entries from the disk."""
        replica = node.replica
        assert node.disk is not None
        if replica.compactable_index() > replica.log.first_index:
            replica.log.compact(replica.compactable_index())
        log, room = replica.log, LogRoom(for_absence=0, for_catching_up=4 * self.bounds.bytes_max)
        if self.bounds.are_exceeded_by(log):
            replica.limit_log(Retention(), room, self.now(node))
        if log.compacted:
            node.disk.write(compact_batch(log.compacted))
            log.deleted_before(log.first_index)
        kept = log.sizes.before(replica.applied_index)
        assert kept <= room.for_catching_up, f"{node.node_id} keeps {kept} bytes of applied entries"

    # Requests

    @property
    def leader(self) -> Node:
        """The leader with the latest term."""
        return max(self.leaders, key=lambda node: node.replica.term)

    @property
    def leaders(self) -> list[Node]:
        return [node for node in self.nodes.values() if node.running_replica and node.running_replica.is_leader]

    def propose(self, node: Node) -> int:
        """Proposes a command to a leader; its id, which is also its content."""
        self._last_id += 1
        command_id = self._last_id
        node.replica.propose(command_id.to_bytes(4, "big"), command_id)
        node.has_work = True
        self.after_event(node)
        return command_id

    def set_log_bounds(self, bounds: LogBounds) -> None:
        self.bounds = bounds
        for node in self.nodes.values():
            if node.running_replica is not None:
                node.running_replica.config = self._config_of(node)

    def read(self, node: Node) -> int:
        """Reads with the lease or by ReadIndex. The checker verifies the result."""
        self._last_id += 1
        read_id = self._last_id
        self.checker.record_read(read_id)
        if node.replica.has_read_lease(self.now(node)):
            self.checker.check_read(read_id, node.replica)
        else:
            self.carry_out(node, node.replica.read_index(read_id, self.now(node)))
            self.after_event(node)
        return read_id

    def read_stale(self, node: Node) -> None:
        as_of = node.replica.staleness_bound.as_of(node.replica.applied_index)
        if as_of is not None:
            self.checker.check_stale_read(node.time(as_of), node.replica)

    def reconfigure(self, node: Node, configuration: Configuration) -> bool:
        replica = node.replica
        ready = replica.propose_configuration(configuration, replica.configuration_index, self.now(node))
        self.carry_out(node, ready)
        self.after_event(node)
        return ready is not None

    def transfer(self, node: Node, target: str) -> None:
        self.carry_out(node, node.replica.transfer_leadership(target, self.now(node)))
        self.after_event(node)

    def campaign(self, name: str) -> None:
        node = self.nodes[name]
        self.carry_out(node, node.replica.campaign(self.now(node)))
        self.after_event(node)

    def has_converged(self) -> bool:
        """Whether all members of the latest leader's configuration have applied its log, with an entry of its term."""
        if not self.leaders:
            return False
        node = self.leader
        replica = node.replica
        return replica.has_applied_current_term and all(
            self.lifecycle.is_complete(member) and self._has_all(self.nodes[name], replica.log.last_index)
            for name, member in replica.configuration.members.items()
        )

    def _has_all(self, node: Node, index: int) -> bool:
        replica = node.running_replica
        return replica is not None and replica.is_healthy and replica.applied_index == index
