"""Builds the parts that answer operators: users and permissions, status and activity, and where a key lives."""

from collections.abc import Callable, Sequence

from ringhold.gossip.core.member import Member

from ...context import NodeContext
from ...requests.router.router import Router
from ..rebalance.rebalancing import Rebalancing
from .access_commands import AccessCommands
from .activity import ANSWER_S_MAX, ActivityCollector, ActivityLog
from .explanation import KeyExplainer
from .status import ClusterStatusCollector, DescriptionCollector


class Administration:
    """The parts of this package."""

    def __init__(
        self, *, context: NodeContext, members: Callable[[], Sequence[Member]], router: Router, rebalancing: Rebalancing
    ) -> None:
        settings, store, clock, cache = context.settings, context.topology_store, context.clock, router.leader_cache
        changes = rebalancing.topology_changes
        self.access_commands = AccessCommands(
            topology_changes=changes,
            topology=lambda: store.topology,
            router=router,
            members=members,
            clock=clock,
            tls_client_auth=settings.tls_client_auth,
        )
        self.descriptions = descriptions = DescriptionCollector(router=router, timeout_factor=settings.timeout_factor)
        self.status = ClusterStatusCollector(
            node_id=settings.node.id,
            topology_store=store,
            leader_cache=cache,
            is_reachable=router.is_reachable,
            members=members,
            description_collector=descriptions,
            placement_collector=rebalancing.placement_collector,
            clock=clock,
            is_standalone=settings.is_standalone,
        )
        self.activity_log = ActivityLog(node_name=settings.node.name, clock=clock, log=context.log)
        self.activity = ActivityCollector(
            router=router, topology=lambda: store.topology, wait_s=ANSWER_S_MAX * settings.timeout_factor
        )
        self.key_explainer = KeyExplainer(
            topology_store=store, router=router, leader_cache=cache, limits=settings.limits
        )
