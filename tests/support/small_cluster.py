"""Gateways and replicated groups of some nodes in one process. A test can inject faults into requests."""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, nullcontext
from dataclasses import dataclass
from functools import partial
from random import Random
from typing import Any, cast

from simulation.world.loop import Process, SimulationLoop
from support.gate import Gate
from support.invariants import asserting_invariants
from support.memory_engine import MemoryEngine
from support.raft_network import NodeTransport, RaftNetwork
from support.ring_nodes import node_record
from support.virtual_time import eventually

from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import DescribeReply, LedGroup, ReadRequest, Reply, Request
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.wire.proximity import Proximity
from ringhold.node.base.runtime.clock import Clock, LoopClock
from ringhold.node.base.runtime.supervisor import Supervisor
from ringhold.node.cluster.peers.exchange import Exchange, RequestLost, RequestNotSent
from ringhold.node.cluster.peers.packed_calls import unpacked_command
from ringhold.node.cluster.replication.events import GroupsEvent, LeaderChanged, TransactionsPending
from ringhold.node.cluster.replication.groups import Groups
from ringhold.node.cluster.replication.replication import NodeProcess, Replication
from ringhold.node.control.admin.status import describe_leaders
from ringhold.node.requests.gateway.gateway import Gateway
from ringhold.node.requests.leader_service import LeaderSide
from ringhold.node.requests.query.leader.local_query import LocalQueries
from ringhold.node.requests.router.leader_cache import LeaderCache
from ringhold.node.requests.router.peer_service import PeerService, at_once
from ringhold.node.requests.router.retries import RetryConfig
from ringhold.node.requests.router.router import Router
from ringhold.node.requests.services import RequestServices
from ringhold.node.state.statemachine.initial_replicas import stage_initial_replicas
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.replica_records import hosted_groups
from ringhold.ring.hashing import partition_of
from ringhold.ring.placement import initial_topology
from ringhold.ring.topology import SYSTEM_GROUP, Topology, group_of_partition

PARTITIONS = 8
NOT_SENT, REQUEST_LOST, REPLY_LOST = "not sent", "request lost", "reply lost"

RequestFaults = Callable[[str, str, Request], str | None]
"""(source, target, request) → the fault to inject, or None."""

Stopped = tuple[Topology, dict[str, MemoryEngine]]
"""A cluster to start again, with the engine of each node."""


def no_faults(source: str, target: str, request: Request) -> str | None:
    """Deliver every request."""
    return None


class FaultyExchange:
    """A node's `Exchange`: calls the target's service directly, unless a fault is injected."""

    def __init__(self, node_id: str, cluster: "SmallCluster") -> None:
        self._node_id = node_id
        self._cluster = cluster

    def is_connected(self, peer_id: str) -> bool:
        return peer_id not in self._cluster.cut_off and self._cluster.network.connected(self._node_id, peer_id)

    def request(
        self, peer_id: str, request: Request, timeout_s: float, overtime_s: float = 0.0, is_working: object = None
    ) -> asyncio.Future[Reply]:
        """There is no overtime: a lost message stands for a broken link, which ends the attempt."""
        asked = Request()
        asked.CopyFrom(request)
        asked.timeout_ms = max(1, int(timeout_s * 1000))
        self._cluster.requests.append((self._node_id, peer_id, asked))
        trouble = (
            self._cluster.request_faults(self._node_id, peer_id, asked) if self.is_connected(peer_id) else NOT_SENT
        )
        if trouble == NOT_SENT:
            raise RequestNotSent("the weather")
        loop = asyncio.get_running_loop()
        answer: asyncio.Future[Reply] = loop.create_future()
        loop.call_later(timeout_s, self._give_up, answer)
        if trouble != REQUEST_LOST:
            respond = self._ignore if trouble == REPLY_LOST else partial(self._deliver, answer)
            self._cluster.nodes[peer_id].service.serve(asked, respond)
        return answer

    def read(self, peer_id: str, group: int, key: bytes, timeout_s: float, *_: object) -> asyncio.Future[Reply]:
        """Reads are not packed, so that each can have its own fault."""
        return self.request(peer_id, Request(read=ReadRequest(group=group, keys=[key])), timeout_s)

    def propose(self, peer_id: str, group: int, encoded: bytes, timeout_s: float, *_: object) -> asyncio.Future[Reply]:
        """Commands are not packed either."""
        return self.request(peer_id, unpacked_command((0, 0, group, encoded)), timeout_s)

    @staticmethod
    def _deliver(answer: asyncio.Future[Reply], reply: Reply) -> None:
        if not answer.done():
            answer.set_result(reply)

    @staticmethod
    def _give_up(answer: asyncio.Future[Reply]) -> None:
        if not answer.done():
            answer.set_exception(RequestLost("no response in time"))

    @staticmethod
    def _ignore(reply: Reply) -> None:
        """Drop the reply."""


@dataclass
class SmallNode:
    """A node without servers and transport. Its engine's syncs wait at `gate`."""

    engine: MemoryEngine
    gate: Gate
    replication: Replication
    leader_cache: LeaderCache
    router: Router
    local_queries: LocalQueries
    requests: RequestServices
    gateway: Gateway
    leader_side: LeaderSide
    service: PeerService

    @property
    def groups(self) -> Groups:
        return self.replication.groups

    def describe(self) -> DescribeReply:
        led = [
            LedGroup(group=group, term=self.groups.term(group), log_time_ms=self.groups.log_time_ms(group))
            for group in self.groups.led_groups
        ]
        return DescribeReply(led_groups=led, replicas=len(self.groups.group_ids), engine="memory")


def founded_engine(topology: Topology, node_id: str, gate: Gate) -> MemoryEngine:
    """An engine with the node's initial replicas."""
    engine, batch = MemoryEngine(before_sync=gate.wait), WriteBatch()
    stage_initial_replicas(topology, node_id, batch)
    engine.write(batch)
    return engine


class SmallCluster:
    """The nodes by id. The first target of each partition is its preferred leader.

    `request_faults` and `cut_off` affect requests, `network` carries the Raft messages.
    """

    def __init__(
        self,
        node_ids: Sequence[str],
        limits: Limits,
        attempts: RetryConfig,
        replication_factor: int,
        stopped: Stopped | None = None,
        clocks: Mapping[str, Clock] | None = None,
    ) -> None:
        nodes = [node_record(node_id) for node_id in node_ids]
        self.topology, self._engines = stopped or (
            initial_topology("c", "c1", PARTITIONS, replication_factor, nodes),
            {},
        )
        self.request_faults: RequestFaults = no_faults
        self.cut_off: set[str] = set()
        self.requests: list[tuple[str, str, Request]] = []
        self.failures: list[BaseException] = []
        self.supervisor = Supervisor(lambda _, error: self.failures.append(error))
        self.clock = LoopClock()
        self.clocks = dict.fromkeys(node_ids, self.clock) | dict(clocks or {})
        self.network = RaftNetwork()
        self.nodes = {node_id: self._node(node_id, limits, attempts) for node_id in node_ids}
        for node_id in node_ids:
            self.network.connect(node_id)

    def _node(self, node_id: str, limits: Limits, attempts: RetryConfig) -> SmallNode:
        # A node that is started again must not repeat its request ids.
        gate, rng = Gate(), Random(node_id + self.topology.cluster_id if self._engines else node_id)
        engine = self._engines.get(node_id) or founded_engine(self.topology, node_id, gate)
        replication = Process(node_id).run(self._replication, node_id, engine, rng, lambda: requests)
        requests = RequestServices(
            replication=replication,
            exchange=cast("Exchange", FaultyExchange(node_id, self)),
            answer_here=lambda request: service.answer(request),  # noqa: PLW0108 - it is built below
            proximity=Proximity(),
            topology=lambda: self.topology,
            limits=limits,
            retries=attempts,
            supervisor=self.supervisor,
            clock=self.clocks[node_id],
            rng=rng,
        )
        requests.router.leader_cache.update_topology(self.topology)
        handlers = {**requests.peer_handlers(), "describe": at_once(partial(self._describe, node_id))}
        service = PeerService(handlers, self.supervisor)
        for group in hosted_groups(engine):
            if group != SYSTEM_GROUP:
                replication.replica_set.open(group, is_new=True)
        for loop in (replication.write_loop.run(), replication.run_ticks(), replication.liveness.run()):
            self.supervisor.spawn(f"groups of {node_id}", loop)
        return SmallNode(
            engine,
            gate,
            replication,
            requests.router.leader_cache,
            requests.router,
            requests.leader_side.queries,
            requests,
            requests.gateway,
            requests.leader_side,
            service,
        )

    def _describe(self, node_id: str, sent: Request) -> Reply:
        node = self.nodes[node_id]
        return Reply(describe=describe_leaders(node.groups) if sent.describe.leaders_only else node.describe())

    def _replication(
        self, node_id: str, engine: MemoryEngine, rng: Random, requests: Callable[[], RequestServices]
    ) -> Replication:
        clock = self.clocks[node_id]

        def publish(event: GroupsEvent) -> None:
            if isinstance(event, LeaderChanged):
                requests().router.leader_cache.update_from_replica(event.group, event.leader, event.term, clock.now())
            elif isinstance(event, TransactionsPending):
                requests().resolver.wake(event.group)

        replication = Replication(
            process=NodeProcess(node_id, 1),
            engine=engine,
            clock=clock,
            rng=rng,
            transport=NodeTransport(node_id, self.network),
            publish=publish,
        )
        self.network.add(node_id, replication.inbox)
        replication.liveness.set_peers([node.id for node in self.topology.nodes if node.id != node_id])
        replication.transfers.preferred_leaders = self.topology.preferred_leaders
        return replication

    def is_led(self, partition: int) -> bool:
        """Whether the preferred leader has a read lease, and all replicas know it as leader."""
        group = group_of_partition(partition)
        leader, *_ = targets = self.topology.targets[partition]
        knowing = all(self.nodes[node_id].groups.leader_hint(group)[0] == leader for node_id in targets)
        return knowing and self.nodes[leader].groups.has_read_lease(group)

    def is_in_sync(self) -> bool:
        """Whether the applied indexes of all replicas are equal."""
        applied: dict[int, set[int]] = {}
        for node in self.nodes.values():
            for group in node.groups.group_ids:
                applied.setdefault(group, set()).add(node.groups.state_machine(group).state.applied_index)
        return all(len(indexes) == 1 for indexes in applied.values())

    @property
    def deadline(self) -> float:
        """Ten seconds from now."""
        return self.clock.now() + 10

    async def skip_time(self, seconds: float) -> None:
        """Advance the clock in one jump, because the ticks of idle minutes cost seconds of CPU time.

        The first second passes normally, for requests in flight. So do the last ones, in which leases are renewed.
        """
        await asyncio.sleep(1)
        cast("SimulationLoop", asyncio.get_running_loop()).spend(seconds - 11)
        await asyncio.sleep(10)
        assert all(map(self.is_led, range(PARTITIONS)))

    async def store(self, *sets: kv_pb2.SetRequest) -> None:
        """Set records in one batch, through node "a"."""
        batch = kv_pb2.BatchRequest(operations=[kv_pb2.Operation(set=each) for each in sets])
        answer = await self.nodes["a"].gateway.batch(batch, self.deadline)
        assert all(result.HasField("set") for result in answer.results)

    def partitions_of(self, node_id: str) -> list[int]:
        return [number for number, targets in enumerate(self.topology.targets) if targets[0] == node_id]

    def key_at(self, node_id: str, number: int = 0) -> bytes:
        """A key that the node leads. Different numbers give different keys."""
        keys = (b"key:%d" % count for count in range(10_000))
        owned = (key for key in keys if partition_of(key, PARTITIONS) in self.partitions_of(node_id))
        return [next(owned) for _ in range(number + 1)][-1]

    def is_in(self, partition: int, key: bytes) -> bool:
        return partition_of(key, PARTITIONS) == partition

    def key_in(self, partition: int, number: int = 0) -> bytes:
        """A key of the partition. Different numbers give different keys."""
        keys = (b"key:%d" % count for count in range(10_000))
        owned = (key for key in keys if partition_of(key, PARTITIONS) == partition)
        return [next(owned) for _ in range(number + 1)][-1]

    def key_elsewhere(self, node_id: str) -> tuple[bytes, Sequence[str]]:
        """A key that the node has no replica of, and the nodes that have one, leader first."""
        all_targets = enumerate(self.topology.targets)
        partition, targets = next(each for each in all_targets if node_id not in each[1])
        return self.key_in(partition), targets

    def hang(self, node_id: str, trouble: str) -> None:
        """Make a node hang. `trouble` is the fault for requests to it."""
        self.network.hang(node_id)
        self.request_faults = lambda source, target, request: trouble if target == node_id else None

    def requests_to(self, node_id: str, kind: str) -> list[Any]:
        """The bodies of all requests of one kind to a node."""
        return [
            getattr(r, kind) for _, target, r in self.requests if target == node_id and r.WhichOneof("body") == kind
        ]


@asynccontextmanager
async def small_cluster(
    *node_ids: str,
    limits: Limits | None = None,
    attempts: RetryConfig | None = None,
    replication_factor: int = 1,
    stopped: Stopped | None = None,
    violates: str | None = None,
    is_checked: bool = True,
    clocks: Mapping[str, Clock] | None = None,
) -> AsyncIterator[SmallCluster]:
    """Run nodes ("a", "b" and "c" by default) whose groups are led by their preferred leaders.

    Only a test that forges messages or request ids turns off `is_checked`, and with it the invariants. A node
    that has an entry in `clocks` uses it instead of the loop's time.
    """
    ids = node_ids or ("a", "b", "c")
    with asserting_invariants(violates) if is_checked else nullcontext():
        cluster = SmallCluster(ids, limits or Limits(), attempts or RetryConfig(), replication_factor, stopped, clocks)
        await eventually(lambda: all(cluster.is_led(partition) for partition in range(PARTITIONS)))
        yield cluster
        await cluster.supervisor.stop()
    assert cluster.failures == []
