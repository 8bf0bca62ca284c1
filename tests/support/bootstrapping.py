"""Nodes that bootstrap a cluster in one process."""

import asyncio
from collections import Counter
from collections.abc import Callable
from random import Random
from typing import Any

from support.crash_loss import CrashLoss
from support.events import ignore
from support.fake_gossip_transport import FakeGossipTransport
from support.memory_engine import MemoryEngine
from support.node_settings import node_settings

from ringhold.gossip.core.member import Member
from ringhold.gossip.core.wire import encode
from ringhold.gossip.ports import GossipRequestFailed, RequestHandler
from ringhold.node.base.runtime.clock import LoopClock
from ringhold.node.base.runtime.supervisor import Supervisor
from ringhold.node.cluster.membership.bootstrap import Bootstrap, formation_state
from ringhold.node.cluster.membership.contact_failures import ContactFailures
from ringhold.node.cluster.membership.formation import FORMATION_ROUTE, TOPOLOGY_ROUTE, FormationState
from ringhold.node.state.own_records.topology_store import TopologyStore

SEEDS = ("a:2", "b:2", "c:2")


class BootstrappingNode:
    """A node. Its disk outlives its process; `start` begins a new process."""

    def __init__(
        self,
        street: "BootstrapNetwork",
        name: str,
        expect: int = 3,
        seeds: tuple[str, ...] = SEEDS,
        replication_factor: int = 3,
    ) -> None:
        self.network = street
        self.name = name
        self.settings = node_settings(name, expect=expect, seeds=seeds, replication_factor=replication_factor)
        self.address = self.settings.node.http_address
        self.engine = MemoryEngine()
        self.logged: list[tuple[str, dict[str, Any]]] = []
        self.members: list[Member] = []
        """Those that its gossip knows."""
        self.failures: list[BaseException] = []

    @property
    def node_id(self) -> str:
        return self.settings.node.id

    def start(self) -> asyncio.Task[None]:
        self.store = TopologyStore(node_id=self.node_id, engine=self.engine, publish=ignore)
        exchange = FakeGossipTransport(handlers=self.network.handlers, origin=self.address, cut=self.network.is_cut)
        self.contact = ContactFailures(own=self.settings.node, timeout_factor=1, clock=LoopClock(), log=self._log)
        self.bootstrap = Bootstrap(
            settings=self.settings,
            topology_store=self.store,
            members=lambda: self.members,
            transport=exchange,
            failures=self.contact,
            clock=LoopClock(),
            rng=Random(self.name),
            log=self._log,
        )
        self.supervisor = Supervisor(lambda _, error: self.failures.append(error))
        self.network.handlers[self.address] = self._answer
        self.running = self.supervisor.spawn("bootstrap", self.bootstrap.run())
        return self.running

    async def crash(self) -> None:
        """Lose all unsynced writes, as in a power failure."""
        self.network.handlers.pop(self.address, None)
        await self.supervisor.stop()
        self.engine = self.engine.crash(CrashLoss(1))

    @property
    def is_formed(self) -> bool:
        return self.running.done() and not self.running.cancelled() and self.running.exception() is None

    def state(self) -> FormationState:
        return formation_state(self.settings, self.store)

    async def _answer(self, route: str, body: bytes) -> bytes:
        self.network.requests[route] += 1
        match route:
            case _ if route == FORMATION_ROUTE:
                return encode(self.state())
            case _ if route == TOPOLOGY_ROUTE:
                return self.bootstrap.handle_topology_request(body)
        raise GossipRequestFailed(f"no such route: {route}")

    def _log(self, event: str, /, **figures: object) -> None:
        self.logged.append((event, figures))


class BootstrapNetwork:
    """Connects the nodes: the handler at each address, and the blocked directions."""

    def __init__(self) -> None:
        self.handlers: dict[str, RequestHandler] = {}
        self.requests: Counter[str] = Counter()
        """Those that were answered, by route."""
        self.cut: Callable[[str, str], bool] = lambda source, target: False

    def is_cut(self, source: str, target: str) -> bool:
        return self.cut(source, target)

    async def stop(self, *founders: BootstrappingNode) -> None:
        for founder in founders:
            await founder.supervisor.stop()
            assert founder.failures == []
