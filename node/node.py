"""Composes one node from its parts, and runs it from `start` to `stop`.

Time, network, storage and randomness are passed in as `NodeParts`: process/ passes the real ones, and the simulator
passes its own. docs/tour.md follows three requests through the parts.
"""

import asyncio
import random
from collections.abc import Callable, Coroutine, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Protocol, TypeAlias

from ..api.errors import Reason, Unavailable
from ..api.proto.ringhold.internal.v1.peer_pb2 import DescribeReply, EpochReply, Reply
from ..gossip.agent import GossipAgent, GossipEvent, GossipFailed, GossipMessageFailed
from ..gossip.core.events import ForgetPeer, PersistPeer, ReportChange, ReportConflict, ReportOldDisk, ReportRefusal
from ..gossip.core.member import Member
from ..gossip.core.membership import Membership
from ..gossip.core.wire import encode
from ..gossip.ports import GossipTransport as GossipExchange
from ..ring.access import AccessRules
from ..ring.topology import NO_ACCESS_RULES, SYSTEM_GROUP, NodeRecord, NodeState, Topology
from .admin.access_commands import AccessCommands
from .admin.explanation import KeyExplainer
from .admin.node_description import ConnectionSecurity, describe_node
from .admin.status import ClusterStatusCollector, DescriptionCollector
from .datadir.disk_space import Device, DiskSpaceChanged, DiskSpaceMonitor
from .datadir.folder import format_of_level
from .gateway.gateway import Gateway, GatewayHost
from .gateway.peer_service import PeerHandler, PeerService, at_once, in_task
from .gateway.routing.retries import RetryConfig
from .membership.bootstrap import FORMATION_ROUTE, TOPOLOGY_ROUTE, Bootstrap
from .membership.disk_reports import GossipedPositions, decode_report
from .membership.feature_levels import PIN_ROUTE, FeatureLevels, PinLevel
from .membership.gossip_refusal_log import RefusalLog
from .membership.identity import NodeSettings, own_member
from .membership.identity_conflict import conflict_with_member, conflict_with_reported_position
from .membership.topology_contact import TopologyContact
from .membership.topology_follower import TopologyFollower
from .own_records.known_members import KnownMembers, load_known_members
from .own_records.reported_positions import ReportedPosition, ReportedPositions
from .own_records.starts import ProcessIncarnation, load_starts, save_start
from .own_records.topology_store import SaveCluster, TopologyReplaced, TopologyStore
from .peers.dial_log import DialLog
from .peers.exchange import Exchange, ExchangeConfig
from .peers.incarnations import NONCE_BITS, Incarnations, OldDiskReported, nonce_with_checksum
from .peers.links import LinkChanged, Links
from .peers.raft_exchange import RaftExchange, RaftExchangeConfig
from .peers.sessions import PeerSessions
from .peers.transport import PeerAddress, Transport
from .raft.states import ReplicaConfig
from .rebalance.admin_commands import AdminCommands
from .rebalance.cluster_upgrade import ClusterUpgrade
from .rebalance.decommission import Decommission
from .rebalance.node_admission import NodeAdmission
from .rebalance.placements import PlacementService
from .rebalance.rebalancer import PlacementCollector, Rebalancer
from .rebalance.replica_gc import ReplicaGarbageCollector
from .rebalance.topology_changes import RunInThread, TopologyChanges, run_inline
from .replication.events import GroupsEvent, LeaderChanged, ReplicaStatusChanged, SnapshotOffered
from .replication.groups import Groups, GroupsConfig, NodeProcess
from .replication.leadership_log import LeadershipLog
from .runtime.clock import Clock
from .runtime.events import EventLog
from .runtime.supervisor import ErrorHandler, Supervisor
from .scrub.scrubber import Scrubber
from .snapshots.installer import INSTALLS_MAX, SnapshotInstaller
from .snapshots.pace import SnapshotPacer
from .snapshots.source import SnapshotSource
from .snapshots.throttle import SnapshotThrottle
from .statemachine.topology import TopologyWritten
from .storage.engine import Engine, EngineFailed
from .storage.replica_records import hosted_groups, load_replica_records
from .storage.sequenced import EngineProgress

LEADER_WAIT_S_MAX = 5.0
"""How long a starting node waits for its groups to have leaders. After that it serves anyway, and requests for a group
without a leader wait within their deadlines."""

LEADERSHIP_TRANSFER_S_MAX = 1.5
"""How long a stopping node tries to transfer its leaderships."""

NodeEvent: TypeAlias = GossipEvent | GroupsEvent | TopologyReplaced | DiskSpaceChanged | OldDiskReported | LinkChanged
"""What a part of the node publishes because it concerns other parts. `RunningNode` handles all of them."""


class TransportFactory(Protocol):
    """Makes the transport of a node. `cluster_id` returns an empty string until the node has joined a cluster."""

    def __call__(
        self, cluster_id: Callable[[], str], incarnations: Incarnations, supervisor: Supervisor, dial_log: DialLog, /
    ) -> Transport: ...


@dataclass(frozen=True, slots=True)
class NodeParts:
    """What a node gets from its environment: real in a process, simulated in tests.

    `device` is the disk that the engine is stored on. `persist_cluster` stores the joined cluster outside of the
    engine, and `pin_level` the feature level. `on_failure(part, error)` is called once if the node can't continue, and
    must stop it. `on_request_error(request, error)` is called for each unexpected error of a request.
    `report_ready` is called with the new value whenever `RunningNode.is_ready` changes. `security` describes how the
    connections are protected.
    """

    engine: Engine
    progress: EngineProgress
    device: Device
    persist_cluster: SaveCluster
    pin_level: PinLevel
    make_transport: TransportFactory
    gossip_exchange: GossipExchange
    clock: Clock
    rng: random.Random
    log: EventLog
    warn: EventLog
    on_failure: ErrorHandler
    on_request_error: ErrorHandler
    report_ready: Callable[[bool], Coroutine[Any, Any, None]]
    run_in_thread: RunInThread = run_inline
    security: Callable[[], ConnectionSecurity] = ConnectionSecurity


class RunningNode:
    """All parts of a node. Nothing runs before `start`, and nothing is left running after `stop`."""

    def __init__(self, settings: NodeSettings, parts: NodeParts) -> None:
        self.settings = settings
        self._engine = parts.engine
        self._clock = parts.clock
        self._log = parts.log
        self._started_at = parts.clock.now()
        self._is_serving = False
        self._is_draining = False
        self._are_groups_open = False
        self._installer_tasks: list[asyncio.Task[None]] = []
        self._report_ready = parts.report_ready
        self._security = parts.security
        nonce = nonce_with_checksum(settings.node.id, settings.generation, parts.rng.getrandbits(NONCE_BITS))
        self._incarnation = ProcessIncarnation(settings.generation, nonce, parts.progress.opened)
        self._starts = load_starts(parts.engine)
        self._reported_positions = ReportedPositions(parts.engine)
        self.supervisor = Supervisor(parts.on_failure, parts.on_request_error)
        self.topology_store = TopologyStore(
            node_id=settings.node.id,
            engine=parts.engine,
            publish=self._handle_event,
            save_cluster=parts.persist_cluster,
            pin_level=lambda level: parts.pin_level(min(level, settings.feature_level_max)),
        )
        self._compose_membership(parts)
        self._compose_connections(parts)
        self._compose_replication(parts)
        self._compose_snapshots(parts)
        self._compose_gateway(parts)
        self._compose_administration(parts)
        self._compose_status(parts)
        self._compose_peer_service()

    def _compose_membership(self, parts: NodeParts) -> None:
        """Which nodes there are: gossip, creating or joining a cluster, following its topology."""
        self.refusal_log = RefusalLog(warn=parts.warn, clock=parts.clock)
        self._known_members = KnownMembers(parts.engine, self.supervisor)
        self.gossip = GossipAgent(
            membership=Membership(
                local=own_member(self.settings, self._incarnation, self.topology_store),
                seeds=self.settings.seeds,
                remembered=load_known_members(parts.engine),
                config=self.settings.gossip,
                rng=parts.rng,
                now=parts.clock.now(),
                disks=GossipedPositions(
                    node_id=self.settings.node.id,
                    own=self._incarnation,
                    starts=self._starts,
                    progress=parts.progress,
                    reported=self._reported_positions,
                ),
            ),
            config=self.settings.gossip,
            transport=parts.gossip_exchange,
            clock=parts.clock,
            publish=self._handle_event,
        )
        self.bootstrap = Bootstrap(
            settings=self.settings,
            topology_store=self.topology_store,
            members=self.gossip.members,
            transport=parts.gossip_exchange,
            clock=parts.clock,
            rng=parts.rng,
            log=parts.log,
        )
        self.topology_follower = TopologyFollower(
            store=self.topology_store, bootstrap=self.bootstrap, members=self.gossip.members, clock=parts.clock
        )
        self._feature_levels = FeatureLevels(
            node_id=self.settings.node.id,
            level_max=self.settings.feature_level_max,
            pin_level=parts.pin_level,
            transport=parts.gossip_exchange,
        )

    def _compose_connections(self, parts: NodeParts) -> None:
        """The connections to other nodes. They begin when `start` says who handles what arrives."""
        incarnations = Incarnations(
            node_id=self.settings.node.id,
            own=self._incarnation,
            progress=parts.progress,
            known_by_gossip=self.gossip.process_incarnation,
            reported=self._reported_positions,
            publish=self._handle_event,
            starts=self._starts,
        )
        dial_log = DialLog(warn=parts.warn, name_of=self.topology_store.node_name, is_ready=lambda: self.is_ready)
        self.refusals = dial_log.refusals
        self.transport = parts.make_transport(
            lambda: self.topology_store.cluster_id, incarnations, self.supervisor, dial_log
        )
        self._links = Links(clock=parts.clock, publish=self._handle_event, timeout_factor=self.settings.timeout_factor)
        self._raft_exchange = RaftExchange(
            heartbeat_transport=self.transport,
            links=self._links,
            supervisor=self.supervisor,
            config=RaftExchangeConfig(unsent_bytes_max=self.settings.memory.unsent_raft_bytes),
        )

    def _compose_replication(self, parts: NodeParts) -> None:
        """The Raft groups of this node."""
        self.groups = Groups(
            process=NodeProcess(self.settings.node.id, self.settings.generation),
            engine=parts.engine,
            clock=parts.clock,
            rng=parts.rng,
            transport=self._raft_exchange,
            publish=self._handle_event,
            config=GroupsConfig(
                pending_bytes_max=self.settings.limits.request_bytes_in_flight_max,
                log_cache_bytes=self.settings.memory.log_cache_bytes,
                replica=ReplicaConfig(uses_leases=self.settings.reads == "lease"),
                timeout_factor=self.settings.timeout_factor,
            ),
        )
        self._leadership_log = LeadershipLog(log=parts.log, clock=parts.clock, supervisor=self.supervisor)
        self.disk_space = DiskSpaceMonitor(
            device=parts.device,
            reusable_bytes=parts.engine.reusable_bytes,
            reserve_bytes=self.settings.disk_reserve_bytes,
            clock=parts.clock,
            publish=self._handle_event,
        )

    def _compose_snapshots(self, parts: NodeParts) -> None:
        """Copies of groups: to replicas that need more than the log has, and from other nodes."""
        rate = self.settings.snapshot_bytes_per_s_max
        self.pace = SnapshotPacer(self.groups.command_latency, parts.clock.now())
        self.snapshot_source = SnapshotSource(
            engine=parts.engine,
            groups=self.groups,
            clock=parts.clock,
            rng=parts.rng,
            throttle=SnapshotThrottle(clock=parts.clock, bytes_per_s_max=rate, pacer=self.pace),
        )
        self.snapshot_installer = SnapshotInstaller(
            engine=parts.engine,
            groups=self.groups,
            fetch=self.transport.fetch_snapshot,
            clock=parts.clock,
            throttle=SnapshotThrottle(clock=parts.clock, bytes_per_s_max=rate, pacer=self.pace),
            log=parts.log,
            disk_reserve=self.disk_space.reserve,
        )

    def _compose_gateway(self, parts: NodeParts) -> None:
        """Requests: those of clients, for any key, and those of other nodes, for the groups of this node."""
        queues = ExchangeConfig(unsent_reply_bytes_max=self.settings.memory.unsent_reply_bytes)
        self.peering = PeerSessions(
            transport=self.transport,
            requests=Exchange(links=self._links, supervisor=self.supervisor, config=queues),
            raft=self._raft_exchange,
            links=self._links,
        )
        retries = RetryConfig(attempt_s_max=RetryConfig().attempt_s_max * self.settings.timeout_factor)
        self.gateway = Gateway(
            GatewayHost(
                node_id=self.settings.node.id,
                groups=self.groups,
                engine=parts.engine,
                exchange=self.peering.requests,
                topology=lambda: self.topology_store.topology,
                limits=self.settings.limits,
                retries=retries,
                supervisor=self.supervisor,
                clock=parts.clock,
                rng=parts.rng,
            )
        )
        self.router, self.leader_cache = self.gateway.router, self.gateway.leader_cache

    def _compose_administration(self, parts: NodeParts) -> None:
        """Changes of the cluster: its nodes, and where replicas are."""
        node_id, clock, log = self.settings.node.id, parts.clock, parts.log
        topology_changes = self._topology_changes = TopologyChanges(
            groups=self.groups, store=self.topology_store, run_in_thread=parts.run_in_thread
        )
        self._placement_service = PlacementService(
            groups=self.groups, topology_store=self.topology_store, installs=self.snapshot_installer.counts
        )
        self._placement_collector = PlacementCollector(
            node_id=node_id, router=self.router, placement_service=self._placement_service
        )
        self.admin_commands = AdminCommands(
            topology_changes=topology_changes,
            placement_collector=self._placement_collector,
            cluster_upgrade=ClusterUpgrade(
                topology_store=self.topology_store,
                topology_changes=topology_changes,
                feature_levels=self._feature_levels,
                members=self.gossip.members,
                clock=clock,
            ),
            router=self.router,
            member=self.gossip.member,
            run_in_thread=parts.run_in_thread,
            snapshot_bytes_per_s=self.settings.snapshot_bytes_per_s_max,
        )
        self.access_commands = AccessCommands(
            topology_changes=topology_changes,
            topology=lambda: self.topology_store.topology,
            router=self.router,
            members=self.gossip.members,
            clock=clock,
        )
        self.node_admission = NodeAdmission(
            topology_changes=topology_changes,
            feature_levels=self._feature_levels,
            placement_collector=self._placement_collector,
            members=self.gossip.members,
            clock=clock,
            log=log,
            replace_after_s=self.settings.gossip.replace_after_s,
        )
        self.topology_contact = TopologyContact(committed_epoch=self.access_commands.committed_epoch, clock=clock)
        self.rebalancer = Rebalancer(
            topology_changes=topology_changes,
            placement_collector=self._placement_collector,
            is_alive=self.gossip.is_reachable,
            clock=clock,
            log=log,
        )
        self.replica_gc = ReplicaGarbageCollector(
            node_id=node_id, groups=self.groups, topology_store=self.topology_store, router=self.router, clock=clock
        )
        self.decommission = Decommission(
            node_id=node_id,
            admin_commands=self.admin_commands,
            topology_store=self.topology_store,
            bootstrap=self.bootstrap,
            members=self.gossip.members,
            clock=clock,
            log=log,
        )

    def _compose_status(self, parts: NodeParts) -> None:
        """The status of the cluster, and the search for damaged data."""
        self.cluster_status = ClusterStatusCollector(
            node_id=self.settings.node.id,
            topology_store=self.topology_store,
            leader_cache=self.leader_cache,
            members=self.gossip.members,
            description_collector=DescriptionCollector(
                node_id=self.settings.node.id,
                describe=self.describe,
                router=self.router,
                leader_cache=self.leader_cache,
                clock=parts.clock,
                timeout_factor=self.settings.timeout_factor,
            ),
            placement_collector=self._placement_collector,
            clock=parts.clock,
        )
        self.key_explainer = KeyExplainer(
            topology_store=self.topology_store,
            router=self.router,
            leader_cache=self.leader_cache,
            limits=self.settings.limits,
        )
        self.scrubber = Scrubber(
            engine=parts.engine,
            groups=self.groups,
            store=self.topology_store,
            clock=parts.clock,
            log=parts.log,
            bytes_per_s=self.settings.scrub_bytes_per_s,
        )

    def _compose_peer_service(self) -> None:
        """Who answers each kind of request of other nodes."""
        leader, placements, changes = self.gateway.leader, self._placement_service, self._topology_changes
        handlers: dict[str, PeerHandler] = {
            "read": leader.read,
            "propose": leader.propose,
            "query": in_task(leader.query),
            "history": in_task(leader.history),
            "relay": in_task(self.router.relay),
            "describe": at_once(lambda _: Reply(describe=self.describe())),
            "epoch": at_once(lambda _: Reply(epoch=EpochReply(epoch=changes.committed_epoch()))),
            "placement": at_once(lambda _: Reply(placement=placements.report())),
            "membership": at_once(lambda sent: Reply(membership=placements.check_membership(sent.membership))),
            "change_replicas": at_once(
                lambda sent: Reply(change_replicas=placements.change_replicas(sent.change_replicas))
            ),
            "change_topology": in_task(self.admin_commands.serve_forwarded),
            "change_access": in_task(self.access_commands.serve_forwarded),
        }
        self.peer_service = PeerService(handlers, self.supervisor)

    async def start(self) -> None:
        """Start all loops. `is_ready` becomes true when the node serves requests."""
        save_start(self._engine, self._starts, self._incarnation)
        self.peering.start(
            server=self.peer_service, groups=self.groups, snapshots=self.snapshot_source, riders=[self.topology_contact]
        )
        await self.gossip.start()
        self.supervisor.spawn("startup", self._run())

    def begin_drain(self) -> None:
        """Refuse new requests."""
        if not self._is_draining:
            self._is_draining = True
            self.scrubber.close()
            self.gateway.watches.close()
            self._log("node_draining", pending_commands=self.groups.pending_commands)
            self.supervisor.spawn("readiness", self._report_ready(self.is_ready))

    async def stop(self) -> None:
        """Refuse new requests, answer the accepted ones, transfer leaderships, leave gossip, and end all loops.

        If the call is cancelled, it still ends all loops.
        """
        self.begin_drain()
        try:
            await self._stop_snapshots()
            with suppress(TimeoutError):
                async with asyncio.timeout(LEADERSHIP_TRANSFER_S_MAX * self.settings.timeout_factor):
                    await self.groups.transfer_leaderships()
            await self.groups.drain()
        finally:
            await self.gossip.stop(leave=True)
            await self.peering.stop()
            await self.supervisor.stop()
            with suppress(EngineFailed):  # the failure has already been reported, and is the reason for this stop
                self._reported_positions.save()

    async def _stop_snapshots(self) -> None:
        """End all copies. They start again on another node, or after the restart."""
        self.snapshot_source.close()
        for task in self._installer_tasks:
            task.cancel()
        await asyncio.gather(*self._installer_tasks, return_exceptions=True)

    @property
    def is_ready(self) -> bool:
        """Whether this node accepts requests."""
        return self._is_serving and not self._is_draining

    @property
    def access_rules(self) -> AccessRules:
        """The newest users, roles and tokens that this node knows."""
        topology = self.topology_store.current
        return NO_ACCESS_RULES if topology is None else topology.access

    @property
    def is_draining(self) -> bool:
        """Whether this node refuses new requests because it is stopping."""
        return self._is_draining

    def check_ready(self) -> None:
        """Raises Unavailable if this node does not accept requests."""
        if self._is_draining:
            raise Unavailable(Reason.DRAINING, "this node is stopping")
        if not self._is_serving:
            reason = self.bootstrap.waiting_for or "it is starting"
            raise Unavailable(Reason.NOT_READY, f"this node is not ready yet: {reason}")

    async def handle_exchange(self, route: str, body: bytes) -> bytes:
        """Answer another node's HTTP request about gossip or cluster formation. Raises WireError if it is malformed."""
        if route == FORMATION_ROUTE:
            return encode(self.bootstrap.own_state())
        if route == TOPOLOGY_ROUTE:
            return self.bootstrap.handle_topology_request(body)
        if route == PIN_ROUTE:
            return await self._feature_levels.handle_pin_request(body)
        return await self.gossip.handle_request(route, body)

    def describe(self) -> DescribeReply:
        """This node's groups, load and health, for the status of the cluster."""
        return describe_node(
            settings=self.settings,
            groups=self.groups,
            topology_store=self.topology_store,
            scrubber=self.scrubber,
            transport=self.transport,
            uptime_s=self._clock.now() - self._started_at,
            security=self._security(),
        )

    async def _run(self) -> None:
        """Join a cluster, open the groups, start their loops, and serve requests."""
        self._spawn_all({"topology_follower": self.topology_follower.run(), "disk_space": self.disk_space.run()})
        if self.topology_store.current is not None:
            self.supervisor.spawn("seed_check", self.bootstrap.check_seeds())
            self._apply_topology(self.topology_store.current)
        await self.bootstrap.run()
        self._open_groups()
        self._spawn_all(
            {
                "write_loop": self.groups.run_write_loop(),
                "raft_ticks": self.groups.run_ticks(),
                "replica_deletion": self.groups.replica_set.run_deletion(),
                "heartbeats": self.groups.run_heartbeats(),
                "links": self.peering.watch_links(),
                "reported_positions": self._reported_positions.run(self._clock),
                "node_admission": self.node_admission.run(),
                "topology_contact": self.topology_contact.run(),
                "rebalancer": self.rebalancer.run(),
                "replica_gc": self.replica_gc.run(),
                "snapshot_source": self.snapshot_source.run(),
            }
        )
        for number in range(INSTALLS_MAX):
            name = f"snapshot_installer_{number}"
            self._installer_tasks.append(self.supervisor.spawn(name, self.snapshot_installer.run()))
        self._connect_to_members()
        await self._wait_for_leaders()
        self._is_serving = True
        if self.settings.scrub_bytes_per_s:
            self.supervisor.spawn("scrubber", self.scrubber.run())
        self.supervisor.spawn("readiness", self._report_ready(self.is_ready))
        self._log("node_ready", grpc=self.settings.node.grpc_address, http=self.settings.node.http_address)

    def _spawn_all(self, loops: Mapping[str, Coroutine[Any, Any, None]]) -> None:
        for name, loop in loops.items():
            self.supervisor.spawn(name, loop)

    def _open_groups(self) -> None:
        """Open the replicas that are stored on this node."""
        for group in load_replica_records(self._engine):
            self.groups.open(group, is_new=group in self.topology_store.groups_created_here)
        self._are_groups_open = True

    async def _wait_for_leaders(self) -> None:
        """Return when each group of this node has a leader and its rules are current, or after `LEADER_WAIT_S_MAX`."""
        give_up_at = self._clock.now() + LEADER_WAIT_S_MAX * self.settings.timeout_factor
        while (
            leaderless := [group for group in self.groups.group_ids if not self._has_leader(group)]
        ) or not self.topology_contact.are_rules_current():
            if self._clock.now() >= give_up_at:
                if leaderless:
                    self._log("groups_without_leader", groups=len(leaderless))
                return
            await self._clock.sleep(0.005)

    def _has_leader(self, group: int) -> bool:
        return (
            self.groups.has_read_lease(group)
            if self.groups.is_leader(group)
            else self.groups.leader_hint(group)[0] is not None
        )

    def _handle_event(self, event: NodeEvent) -> None:  # noqa: C901, PLR0912 - one case for each event
        """Tell the other parts of the node what they need to know of an event."""
        match event:
            case ReportChange(before, after):
                self._handle_member_change(before, after)
            case ReportConflict(other):
                self._handle_conflict(other)
            case ReportRefusal(member, reason):
                self.refusal_log.update_refused(member.node.name, member.node.http_address, reason)
            case PersistPeer(member):
                self._known_members.save(member)
            case ForgetPeer(node_id):
                self._known_members.delete(node_id)
            case GossipMessageFailed(error):
                self.refusal_log.message_failed(error)
            case GossipFailed(error):
                self.supervisor.report_failure("gossip", error)
            case OldDiskReported(reported):
                self._handle_old_disk(reported)
            case ReportOldDisk(report):
                self._handle_old_disk(decode_report(report))
            case LeaderChanged(group, leader, term):
                self._handle_leader_change(group, leader, term)
            case LinkChanged():
                self._handle_link_change(event)
            case SnapshotOffered(group, leader):
                self.snapshot_installer.handle_offer(group, leader)
            case ReplicaStatusChanged(name, figures):
                self._log(name, **figures)
            case TopologyReplaced(topology):
                self._apply_topology(topology)
            case DiskSpaceChanged(is_short):
                self._handle_disk_space_change(is_short)
            case TopologyWritten():
                self._wake_rebalancing()

    def _handle_conflict(self, other: Member) -> None:
        """Stop if gossip knows a later start of this node. Only a start of this node can have made a valid nonce."""
        if other.nonce == nonce_with_checksum(other.node.id, other.generation, other.nonce):
            conflict = conflict_with_member(self.gossip.local, other, is_blank=self._has_no_replicas)
            self.supervisor.report_failure("identity", conflict)
        else:
            reason = "a member reports a process of this node that was never started"
            self.refusal_log.update_refused(other.node.name, other.node.http_address, reason)

    def _handle_old_disk(self, reported: ReportedPosition) -> None:
        conflict = conflict_with_reported_position(self._incarnation, reported, is_blank=self._has_no_replicas)
        self.supervisor.report_failure("identity", conflict)

    def _wake_rebalancing(self) -> None:
        """Check again which nodes to admit and which replicas to move."""
        self.node_admission.wake()
        self.rebalancer.wake()

    def _handle_leader_change(self, group: int, leader: str | None, term: int) -> None:
        self.leader_cache.update_from_replica(group, leader, term, self._clock.now())
        self._leadership_log.record(group, is_leader=leader == self.settings.node.id)
        if group == SYSTEM_GROUP:
            self._wake_rebalancing()

    def _handle_link_change(self, change: LinkChanged) -> None:
        self.groups.set_link_state(change.peer_id, change.state)
        if change.hold_down_s and self.is_ready:  # not the links of nodes that are starting or stopping
            peer = self.topology_store.node_name(change.peer_id)
            self._log("link_changed", peer=peer, state=change.state.name, hold_down_s=change.hold_down_s)

    def _handle_disk_space_change(self, is_short: bool) -> None:
        reserve = self.disk_space.reserve
        self._log(
            "disk_reserve_reached" if is_short else "disk_space_recovered",
            free_bytes=reserve.space.free_bytes,
            reusable_bytes=reserve.reusable_bytes,
            reserve_bytes=reserve.bytes,
        )
        self.groups.set_disk_full(is_short)

    def _apply_topology(self, topology: Topology) -> None:
        level = min(topology.feature_level, self.settings.feature_level_max)
        self._engine.allow_format(format_of_level(level))
        self.groups.set_feature_level(level)
        self.leader_cache.update_topology(topology)
        self.topology_contact.adopt(topology)
        self.groups.set_cluster_groups(topology.groups)
        self.groups.set_preferred_leaders(topology.preferred_leaders)
        removed = [node.id for node in topology.nodes if node.state is NodeState.REMOVED]
        self.gossip.adopt_topology(topology.epoch, {node.id for node in topology.nodes}.difference(removed))
        for node_id in removed:
            self.gossip.remove(node_id)
        self._reported_positions.forget(removed)
        if self.settings.node.id in removed:
            self.begin_drain()  # the other nodes refuse its connections, so requests would only fail
        self._connect_to_members()

    def _connect_to_members(self) -> None:
        """Connect to all other nodes of the topology, and disconnect from all that are REMOVED."""
        topology = self.topology_store.current
        if topology is None or topology.node(self.settings.node.id) is None or not self._are_groups_open:
            return
        addresses = {}
        for node in topology.nodes:
            if node.id != self.settings.node.id and node.state is not NodeState.REMOVED:
                addresses[node.id] = self._current_address(node)
        self.groups.set_peers(addresses)
        self.peering.set_peers(addresses)

    def _current_address(self, node: NodeRecord) -> PeerAddress:
        """The addresses from gossip, which are newer than those in the topology after a restart elsewhere."""
        member = self.gossip.member(node.id)
        known = member.node if member and not member.is_unseen else node
        return PeerAddress(grpc=known.grpc_address, http=known.http_address, name=node.name)

    def _handle_member_change(self, before: Member | None, after: Member | None) -> None:
        if after is None or after.node.id == self.settings.node.id:
            return
        if before is None or before.state is not after.state:
            self._log("member_state_changed", name=after.node.name, state=after.state.name)
        if before is None or before.node != after.node:
            self._connect_to_members()
        self._wake_rebalancing()
        self.topology_follower.wake()

    @property
    def _has_no_replicas(self) -> bool:
        """Whether the engine was rebuilt and has no replicas yet, so that this node has forgotten no vote or entry."""
        return self.topology_store.rebuilt_engine is not None and not hosted_groups(self._engine)
