"""Builds the parts that track the cluster's nodes, and stops this node if peers show that its disk is outdated."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from ringhold.core.wire.proximity import Proximity
from ringhold.gossip.agent import GossipAgent, GossipEvent, GossipFailed, GossipMessageFailed
from ringhold.gossip.core.events import (
    ForgetPeer,
    PersistPeer,
    ReportChange,
    ReportConflict,
    ReportOldDisk,
    ReportRefusal,
)
from ringhold.gossip.core.member import Member, MemberState
from ringhold.gossip.core.membership import Membership
from ringhold.gossip.core.wire import encode
from ringhold.gossip.ports import GossipTransport as GossipExchange
from ringhold.ring.placement import eligible_count, partition_shortage
from ringhold.ring.topology import NodeRecord, NodeState, Topology

from ...base.runtime.histogram import Histogram
from ...context import NodeContext
from ...state.own_records.known_members import KnownMembers, load_known_members
from ...state.own_records.reported_positions import ReportedPosition, ReportedPositions
from ...state.own_records.starts import ProcessIncarnation, earlier_start, load_starts, save_start
from ...state.storage.checksums import Damaged
from ...state.storage.replica_records import hosted_groups
from ...state.storage.sequenced import EngineProgress
from ..peers.incarnations import NONCE_BITS, Incarnations, OldDiskReported, lacks_reported, nonce_with_checksum
from ..peers.transport import PeerAddress
from .bootstrap import Bootstrap, own_member
from .contact_failures import ContactFailures
from .feature_levels import PIN_ROUTE, FeatureLevels, PinLevel
from .formation import FORMATION_ROUTE, TOPOLOGY_ROUTE
from .gossip_refusal_log import GossipRefusalLog
from .identity_conflict import conflict_with_member, conflict_with_reported_position
from .topology_follower import TopologyFollower

DEPARTURE_S = 5.0
"""How long the links to a decommissioned node stay open after its removal. It learns of that within a second, sends its
clients elsewhere, and needs the links for the requests that it has accepted."""


@dataclass(frozen=True, slots=True)
class PeerDeparted:
    """A decommissioned node has been dropped from `peer_addresses`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GossipedPositions:
    """Lets gossip check, as a hello does, that a new process's disk has what its node has reported (`DiskReports`).

    Otherwise any copy of a disk with a higher generation could take a node's place. `starts` are the starts before the
    process `own`. See docs/internals/network.md, "Old and copied disks".
    """

    node_id: str
    own: ProcessIncarnation
    starts: Sequence[ProcessIncarnation]
    progress: EngineProgress
    reported: ReportedPositions

    def report_for(self, member: Member) -> str:
        """The position known for a node, in hexadecimal; empty if there is none, or if it is from that very process."""
        reported = self.reported.get(member.node.id)
        if member.node.id == self.node_id:
            reported = ReportedPosition.of_own_engine(self.node_id, *self.own[:2], self.progress.synced)
        if reported is None or (reported.generation, reported.nonce) == member.process_incarnation:
            return ""
        return reported.encode().hex()

    def lacks(self, report: str) -> bool:
        """Whether this node's disk lacks the position in a report about it."""
        try:
            reported = decode_report(report)
        except ValueError, Damaged:  # no process has made this report
            return False
        start = earlier_start(self.starts, self.own, reported.generation)
        return lacks_reported(self.node_id, self.own, start, reported)


def decode_report(report: str) -> ReportedPosition:
    """Decode a position as gossip carries it, in hexadecimal. Raises ValueError and Damaged."""
    return ReportedPosition.decode(bytes.fromhex(report))


class ClusterMembership:
    """Gossip, creating or joining a cluster, and following its topology. `publish` gets changes of other members."""

    def __init__(
        self,
        *,
        context: NodeContext,
        progress: EngineProgress,
        exchange: GossipExchange,
        pin_level: PinLevel,
        publish: Callable[[ReportChange | PeerDeparted], None],
    ) -> None:
        settings, engine, store, clock = context.settings, context.engine, context.topology_store, context.clock
        self._context = context
        self._publish = publish
        self._has_too_few_partitions = False
        self._node_id = node_id = settings.node.id
        nonce = nonce_with_checksum(node_id, settings.generation, context.rng.getrandbits(NONCE_BITS))
        self._own = own = ProcessIncarnation(settings.generation, nonce, progress.opened)
        self._starts = starts = load_starts(engine)
        self.reported_positions = reported = ReportedPositions(engine)
        self.refusal_log = GossipRefusalLog(warn=context.warn, clock=clock)
        self._known_members = KnownMembers(engine, context.supervisor)
        membership = Membership(
            local=own_member(settings, own, store),
            seeds=settings.seeds,
            remembered=load_known_members(engine),
            config=settings.gossip,
            rng=context.rng,
            now=clock.now(),
            disks=GossipedPositions(node_id=node_id, own=own, starts=starts, progress=progress, reported=reported),
        )
        self.round_trips: dict[str, Histogram] = {}
        """The round-trip times of gossip, by id, for each other node of the topology that is not REMOVED."""
        self._leaving: set[str] = set()  # LEAVING in the last topology
        self._departing: dict[str, PeerAddress] = {}  # REMOVED since, and connected for up to DEPARTURE_S
        self.proximity = Proximity()
        contact_failures = ContactFailures(
            own=settings.node, timeout_factor=settings.timeout_factor, clock=clock, log=context.log
        )
        self.gossip = GossipAgent(
            membership=membership,
            config=settings.gossip,
            transport=exchange,
            clock=clock,
            publish=self._handle_event,
            record_round_trip=self._record_round_trip,
            record_caller=contact_failures.record_caller,
        )
        members = self.gossip.members
        self.bootstrap = Bootstrap(
            settings=settings,
            topology_store=store,
            members=members,
            transport=exchange,
            failures=contact_failures,
            clock=clock,
            rng=context.rng,
            log=context.log,
        )
        self.topology_follower = TopologyFollower(store=store, bootstrap=self.bootstrap, members=members, clock=clock)
        self.feature_levels = FeatureLevels(
            node_id=node_id, level_max=settings.feature_level_max, pin_level=pin_level, transport=exchange
        )
        self.incarnations = Incarnations(
            node_id=node_id,
            own=own,
            progress=progress,
            known_by_gossip=self.gossip.process_incarnation,
            reported=reported,
            publish=self._handle_event,
            starts=starts,
        )

    def save_start(self) -> None:
        """Store this start of the node, before any other node can learn of it."""
        save_start(self._context.engine, self._starts, self._own)

    async def handle_exchange(self, route: str, body: bytes) -> bytes:
        """Answer another node's HTTP request about gossip or cluster formation. Raises WireError if it is malformed."""
        if route == FORMATION_ROUTE:
            return encode(self.bootstrap.own_state())
        if route == TOPOLOGY_ROUTE:
            return self.bootstrap.handle_topology_request(body)
        if route == PIN_ROUTE:
            return await self.feature_levels.handle_pin_request(body)
        return await self.gossip.handle_request(route, body)

    def adopt(self, topology: Topology) -> None:
        """Tell gossip which nodes belong to the cluster, and forget those that are REMOVED."""
        self._note_departures(topology)
        removed = [node.id for node in topology.nodes if node.state is NodeState.REMOVED]
        self.gossip.adopt_topology(topology.epoch, {node.id for node in topology.nodes}.difference(removed))
        for node_id in removed:
            self.gossip.remove(node_id)
        self.reported_positions.forget(removed)
        peers = (node.id for node in topology.nodes if node.id != self._node_id and node.state is not NodeState.REMOVED)
        self.round_trips = {peer: self.round_trips.get(peer) or Histogram() for peer in peers}
        self._warn_of_too_few_partitions(topology)

    def _warn_of_too_few_partitions(self, topology: Topology) -> None:
        """Warn once when the cluster forms with too few partitions or outgrows them, and after each restart."""
        shortage = partition_shortage(eligible_count(topology), topology.partitions)
        if shortage and not self._has_too_few_partitions:
            self._context.warn("too_few_partitions", reason=shortage)
        self._has_too_few_partitions = bool(shortage)

    def _note_departures(self, topology: Topology) -> None:
        others = [node for node in topology.nodes if node.id != self._node_id]
        for node in others:
            if node.state is NodeState.REMOVED and node.id in self._leaving:
                self._departing[node.id] = self._address_of(node)
                self._context.supervisor.spawn("departure", self._limit_departure(node.id))
        self._leaving = {node.id for node in others if node.state is NodeState.LEAVING}

    async def _limit_departure(self, node_id: str) -> None:
        await self._context.clock.sleep(DEPARTURE_S)
        self.end_departure(node_id)

    def end_departure(self, node_id: str) -> None:
        """Disconnect from a node if it has been decommissioned. Call it when its link fails, because it has exited."""
        if self._departing.pop(node_id, None) is not None:
            self._publish(PeerDeparted())

    def _record_round_trip(self, node_id: str, seconds: float) -> None:
        if node_id in self.round_trips:
            self.round_trips[node_id].observe(seconds)
            self.proximity.record(node_id, seconds)

    def peer_addresses(self, topology: Topology) -> dict[str, PeerAddress]:
        """Where the other nodes of the topology are that are not REMOVED or have only just left, by id."""
        addresses = {
            node.id: self._address_of(node)
            for node in topology.nodes
            if node.id != self._node_id and node.state is not NodeState.REMOVED
        }
        return addresses | self._departing

    def _address_of(self, node: NodeRecord) -> PeerAddress:
        # After a restart elsewhere, gossip knows newer addresses than the topology.
        member = self.gossip.member(node.id)
        known = member.node if member and not member.is_unseen else node
        return PeerAddress(grpc=known.grpc_address, http=known.http_address, name=node.name)

    def _handle_event(self, event: GossipEvent | OldDiskReported) -> None:  # noqa: C901 - one case for each event
        supervisor = self._context.supervisor
        match event:
            case ReportChange(before, after) if after is not None and after.node.id != self._node_id:
                if before is None or before.state is not after.state:
                    self._log_state(after)
                self._publish(event)
                self.topology_follower.wake()
            case ReportConflict(other):
                # Gossip knows a later start of this node. Only a start of this node can have made a valid nonce.
                if other.nonce == nonce_with_checksum(other.node.id, other.generation, other.nonce):
                    conflict = conflict_with_member(self.gossip.local, other, is_blank=self._has_no_replicas)
                    supervisor.report_failure("identity", conflict)
                else:
                    reason = "a member reports a process of this node that was never started"
                    self.refusal_log.update_refused(other.node.name, other.node.http_address, reason)
            case ReportRefusal(member, reason):
                self.refusal_log.update_refused(member.node.name, member.node.http_address, reason)
            case PersistPeer(member):
                self._known_members.save(member)
            case ForgetPeer(node_id):
                self._known_members.delete(node_id)
            case GossipMessageFailed(error):
                self.refusal_log.message_failed(error)
            case GossipFailed(error):
                supervisor.report_failure("gossip", error)
            case OldDiskReported(reported):
                self._handle_old_disk(reported)
            case ReportOldDisk(report):
                self._handle_old_disk(decode_report(report))

    def _log_state(self, member: Member) -> None:
        if member.state is MemberState.DEAD:
            self._context.warn("member_state_changed", name=member.node.name, state=member.state.name)
        else:
            self._context.log("member_state_changed", name=member.node.name, state=member.state.name)

    def _handle_old_disk(self, reported: ReportedPosition) -> None:
        conflict = conflict_with_reported_position(self._own, reported, is_blank=self._has_no_replicas)
        self._context.supervisor.report_failure("identity", conflict)

    @property
    def _has_no_replicas(self) -> bool:
        """Whether the engine was rebuilt and has no replicas yet, so that this node has forgotten no vote or entry."""
        return self._context.topology_store.rebuilt_engine is not None and not hosted_groups(self._context.engine)
