"""Builds the parts of this package for one node, and connects them.

A call enters at the `gateway` of any node, and ends at the `leader_side` of the nodes that lead its partitions. The
services between the two also work for control/, whose jobs need no gateway.
"""

import random
from collections.abc import Callable

from ...api.limits import Limits
from ...core.wire.proximity import Proximity
from ...ring.topology import Topology
from ..base.runtime.clock import Clock
from ..base.runtime.supervisor import Supervisor
from ..cluster.peers.exchange import Exchange
from ..cluster.replication.replication import Replication
from .gateway.gateway import Gateway
from .gateway.submitter import Submitter
from .leader_service import LeaderSide
from .query.execution.pipeline import Pipeline
from .query.execution.scatter_gather import ScatterGather
from .query.planning.planner import Planner
from .router.forwarding import AnswerHere
from .router.peer_service import PeerHandler, at_once, in_task
from .router.retries import RetryConfig, RetryPolicy
from .router.router import Router
from .transactions.claim_prediction import ClaimPredictor
from .transactions.claiming_writes import ClaimingWrites
from .transactions.coordinator import Coordinator
from .transactions.local_claims import LocalClaims
from .transactions.resolver import Resolver
from .usage.service import UsageCounts
from .watch.change_feed import ChangeFeed
from .watch.streams import Watches


class RequestServices:
    """`topology` returns the newest topology. The node keeps the router's `leader_cache` up to date."""

    def __init__(
        self,
        *,
        replication: Replication,
        exchange: Exchange,
        answer_here: AnswerHere,
        proximity: Proximity,
        topology: Callable[[], Topology],
        limits: Limits,
        retries: RetryConfig,
        supervisor: Supervisor,
        clock: Clock,
        rng: random.Random,
        timeout_factor: float = 1.0,
    ) -> None:
        groups, replica_set, factor = replication.groups, replication.replica_set, timeout_factor
        self.leader_side = leader = LeaderSide(
            replication=replication,
            topology=topology,
            limits=limits,
            supervisor=supervisor,
            clock=clock,
            rng=rng,
            timeout_factor=factor,
        )
        self.router = router = Router(
            groups=groups,
            proposals=replication.proposals,
            liveness=replication.liveness,
            proximity=proximity,
            exchange=exchange,
            answer_here=answer_here,
            retry_policy=RetryPolicy(config=retries, clock=clock, rng=rng),
            rng=rng,
        )

        # Writes and transactions
        predictor = ClaimPredictor(groups=groups, replica_set=replica_set)
        self.coordinator = coordinator = Coordinator(
            router=router, predictor=predictor, topology=topology, supervisor=supervisor, rng=rng, timeout_factor=factor
        )
        self.claiming_writes = ClaimingWrites(
            coordinator=coordinator, clock=clock, topology=topology, rng=rng, timeout_factor=factor
        )
        self.submitter = Submitter(router=router, claiming_writes=self.claiming_writes)
        self.resolver = Resolver(router=router, topology=topology, supervisor=supervisor, timeout_factor=factor)

        # Queries, counts and watches
        scatter_gather = ScatterGather(router=router, local_queries=leader.queries, limits=limits)
        planner = Planner(scatter_gather)
        self.local_claims = LocalClaims(
            router=router,
            local_queries=leader.queries,
            replica_set=replica_set,
            engine=replica_set.engine,
            topology=topology,
        )
        self.usage = UsageCounts(router=router, topology=topology, limits=limits, supervisor=supervisor)
        feed = ChangeFeed(router=router, supervisor=supervisor, rng=rng)
        self.watches = Watches(feed=feed, planner=planner, topology=topology, limits=limits, rng=rng)

        self.gateway = Gateway(
            router=router,
            submitter=self.submitter,
            coordinator=coordinator,
            scatter_gather=scatter_gather,
            planner=planner,
            pipeline=Pipeline(scatter_gather=scatter_gather, local_claims=self.local_claims),
            usage=self.usage,
            watches=self.watches,
            topology=topology,
            limits=limits,
            rng=rng,
        )

    def peer_handlers(self) -> dict[str, PeerHandler]:
        """The handlers of this package, which the node adds to the table of its `PeerService`."""
        leader = self.leader_side
        return {
            "read": leader.service.read,
            "propose": leader.service.propose,
            "query": in_task(leader.service.query),
            "lookup": in_task(self.local_claims.serve),
            "usage": in_task(leader.usage_pages.serve),
            "history": in_task(leader.service.history),
            "attempts": at_once(self.coordinator.serve_attempts),
            "observe": in_task(leader.observers.serve_observe),
            "confirm": in_task(leader.observers.serve_confirm),
            "relay": in_task(self.router.relay),
        }
