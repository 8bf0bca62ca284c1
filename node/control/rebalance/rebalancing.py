"""Builds the parts that change the cluster: its nodes, and where replicas are."""

from ...cluster.membership.cluster_membership import ClusterMembership
from ...cluster.replication.replication import Replication
from ...cluster.snapshots.installation import InstallCounts
from ...context import NodeContext
from ...requests.router.router import Router
from .admin_commands import AdminCommands
from .cluster_upgrade import ClusterUpgrade
from .decommission import Decommission
from .healer import Healer
from .healing_forecast import HealingForecast
from .node_admission import NodeAdmission
from .placements import PlacementService
from .rebalancer import PlacementCollector, Rebalancer
from .replica_gc import ReplicaGarbageCollector
from .topology_changes import RunInThread, TopologyChanges
from .witness import Witness


class Rebalancing:
    """The parts of this package. The node runs the loops of those that have a method `run`."""

    def __init__(
        self,
        *,
        context: NodeContext,
        membership: ClusterMembership,
        replication: Replication,
        router: Router,
        installs: InstallCounts,
        run_in_thread: RunInThread,
    ) -> None:
        settings, store, clock, log = context.settings, context.topology_store, context.clock, context.log
        node_id, gossip, levels = settings.node.id, membership.gossip, membership.feature_levels
        replica_set, is_stalled = replication.replica_set, replication.liveness.is_peer_stalled
        self.topology_changes = changes = TopologyChanges(
            groups=replication.groups, proposals=replication.proposals, store=store, run_in_thread=run_in_thread
        )
        self.placements = PlacementService(
            replica_set=replica_set,
            changes=replication.membership_changes,
            topology_store=store,
            installs=installs,
            reserve=replication.admission.reserve,
        )
        self.placement_collector = collector = PlacementCollector(router)
        self.cluster_upgrade = ClusterUpgrade(
            topology_store=store,
            topology_changes=changes,
            feature_levels=levels,
            members=gossip.members,
            clock=clock,
            log=log,
        )
        self.admin_commands = AdminCommands(
            topology_changes=changes,
            placement_collector=collector,
            cluster_upgrade=self.cluster_upgrade,
            router=router,
            member=lambda peer: None if is_stalled(peer) else gossip.member(peer),
            run_in_thread=run_in_thread,
            snapshot_bytes_per_s=settings.snapshot_bytes_per_s_max,
        )
        self.node_admission = NodeAdmission(
            topology_changes=changes,
            feature_levels=levels,
            placement_collector=collector,
            members=gossip.members,
            clock=clock,
            log=log,
            warn=context.warn,
            replace_after_s=settings.gossip.replace_after_s,
            standalone_name=settings.node.name if settings.is_standalone else None,
        )
        self.rebalancer = Rebalancer(
            topology_changes=changes,
            placement_collector=collector,
            is_alive=lambda peer: gossip.is_reachable(peer) and not is_stalled(peer),
            clock=clock,
            log=log,
        )
        self.witness = Witness(
            node_id=node_id,
            feature_level_max=settings.feature_level_max,
            topology_store=store,
            member=gossip.member,
            liveness=replication.liveness,
            reserve=replication.admission.reserve,
            clock=clock,
        )
        self.healer = Healer(
            topology_changes=changes,
            placement_collector=collector,
            witness=self.witness,
            router=router,
            run_in_thread=run_in_thread,
            log=log,
            warn=context.warn,
        )
        self.healing_forecast = HealingForecast(
            topology_changes=changes,
            placement_collector=collector,
            run_in_thread=run_in_thread,
            clock=clock,
            warn=context.warn,
        )
        self.replica_gc = ReplicaGarbageCollector(
            node_id=node_id, replica_set=replica_set, topology_store=store, router=router, clock=clock
        )
        self.decommission = Decommission(
            node_id=node_id,
            admin_commands=self.admin_commands,
            topology_store=store,
            bootstrap=membership.bootstrap,
            members=gossip.members,
            clock=clock,
            log=log,
        )

    def wake(self) -> None:
        """Check again which nodes to admit and which replicas to move."""
        self.node_admission.wake()
        self.rebalancer.wake()
