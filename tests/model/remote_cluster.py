"""A cluster whose clients reach it over connections that can fail, directly or through a load balancer.

A `Connection` behaves as one of gRPC does. It stays with one process, fails its calls when that process is killed, and
leaves them unanswered while the process is frozen or packets are dropped.
"""

import asyncio
import random
from collections.abc import AsyncIterator, Coroutine, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any
from unittest.mock import patch

import grpc
from simulation.world.loop import Process, holds_within
from simulation.world.machines import PARTITIONS, Machine

from ringhold import AsyncClient, ClientConfig
from ringhold.api.client._core.routing import ProbeReport
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import group_of_partition

from .cluster import CallContext, Channel, ModelCluster, interfaces_of, rpc_error
from .worlds import World

CONFIG = ClientConfig(direct=False)

HEALTH_CHECK_S = 2.0
"""How often a balancer checks the nodes. The guide for load balancers asks for every second or two."""

DRAIN_S = 3.0
"""How long a stopping node waits for requests to end, while it refuses new ones."""

HANDSHAKE_S = 0.003


@dataclass(eq=False)
class Balancer:
    """Gives the first connection to `first` if that has passed the last health check, and others to a random node."""

    first: Machine | None


class FirstEndpointFirst(random.Random):
    """A client chooses its first endpoint at random. With this generator, it takes the first that it was given."""

    has_chosen = False

    def choice(self, seq: Any) -> Any:
        is_first, self.has_chosen = not self.has_chosen, True
        return seq[0] if is_first else super().choice(seq)


class RemoteCluster(ModelCluster):
    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.machines = list(self._machines.values())
        self.hides_nodes = False
        """Whether the nodes' own addresses drop the packets of clients."""
        self.streams: list[tuple[str, asyncio.Task[Any]]] = []
        """The machine and the handler of each stream of watches so far."""
        self._unreachable: set[Process] = set()  # the processes that no packet of a client or balancer reaches
        self._killed: dict[Process, asyncio.Future[None]] = {}
        self._balancers: dict[str, Balancer] = {}
        self._healthy = self.machines

    async def start(self) -> None:
        await super().start()
        self._check_health()

    def new_client(self, endpoints: Sequence[str]) -> AsyncClient:
        with patch("random.SystemRandom", partial(FirstEndpointFirst, self.rng.getrandbits(64))):
            return AsyncClient(endpoints, config=CONFIG)

    def new_balancer(self, first: Machine | None = None) -> str:
        """Returns the address of a balancer for one client."""
        address = f"balancer-{len(self._balancers)}:50051"
        self._balancers[address] = Balancer(first)
        return address

    def leader_of(self, key: bytes) -> Machine:
        group = group_of_partition(partition_of(key, PARTITIONS))
        return next(each for each in self.machines if each.node and each.node.replication.groups.is_leader(group))

    # Faults

    def kill(self, machine: Machine) -> None:
        self.end_of(process_on(machine)).set_result(None)
        machine.crash(0.0, silently=False)

    def freeze(self, machine: Machine) -> None:
        process_on(machine).paused_callbacks = []

    def cut_off_from_peers(self, machine: Machine) -> None:
        for other in self.machines:
            if other is not machine:
                self._wiring.network.block(machine.name, other.name)
                self._wiring.network.block(other.name, machine.name)

    def cut_off(self, machine: Machine) -> None:
        self.cut_off_from_peers(machine)
        self._unreachable.add(process_on(machine))

    def drain(self, machine: Machine) -> None:
        assert machine.node is not None
        stopping = machine.node.stop(partial(asyncio.sleep, DRAIN_S))
        task = process_on(machine).run(asyncio.ensure_future, stopping)
        task.add_done_callback(lambda _: self.kill(machine))

    def move(self, machine: Machine) -> None:
        """Restarts a node at another address, as a container. The old one drops packets, and closes no connection."""
        self._unreachable.add(process_on(machine))
        machine.crash(0.0, silently=True)
        machine.node_name = machine.host = machine.node_name or machine.name
        machine.name += "-moved"
        machine.boot()
        self._interfaces[machine.name] = process_on(machine).run(interfaces_of, machine)

    async def move_all(self) -> None:
        """Moves one node after another, as a rollout does."""
        for machine in self.machines:
            self.move(machine)
            assert await holds_within(30, partial(self._is_healthy, machine))
            await asyncio.sleep(HEALTH_CHECK_S)

    # Connections

    def end_of(self, process: Process) -> "asyncio.Future[None]":
        """A future that is done once the process's kernel has closed its connections."""
        return self._killed.setdefault(process, asyncio.get_running_loop().create_future())

    def answers(self, process: Process) -> bool:
        return process not in self._unreachable and process.paused_callbacks is None

    def _is_healthy(self, machine: Machine) -> bool:
        return machine.node is not None and self.answers(process_on(machine)) and not machine.node.reason_not_ready()

    def _check_health(self) -> None:
        self._healthy = [each for each in self.machines if self._is_healthy(each)]
        self._wiring.network.after(HEALTH_CHECK_S, self._check_health)

    def _machine_at(self, address: str) -> Machine | None:
        if (balancer := self._balancers.get(address)) is not None:
            first, balancer.first = balancer.first, None
            return first if first in self._healthy else self.rng.choice(self._healthy or self.machines)
        if self.hides_nodes:
            return None
        return next((each for each in self.machines if each.grpc_address == address), None)

    async def connect(self, address: str) -> "Connection | None":
        """A new connection, or None if it is refused or its handshake times out."""
        machine = self._machine_at(address)
        await asyncio.sleep(HANDSHAKE_S)
        if machine is not None and machine.process is None:
            return None
        if machine is None or not self.answers(process_on(machine)):
            await asyncio.sleep(CONFIG.connect_timeout_s)
            return None
        return Connection(process_on(machine), self._interfaces[machine.name])

    def _start_probe(self, address: str, report: ProbeReport) -> bool:
        loop = asyncio.get_running_loop()
        probe = loop.create_task(self.connect(address))
        probe.add_done_callback(lambda _: report(address, probe.result() is not None, loop.time()))
        return True

    def _open_channel(self, address: str, *_: Any, **__: Any) -> Channel:
        return RemoteChannel(self, address)


def process_on(machine: Machine) -> Process:
    assert machine.process is not None
    return machine.process


@dataclass(frozen=True)
class Connection:
    process: Process
    interfaces: dict[str, Any]


class LateHandlers:
    """Stands for the handlers of a node that is known only once the channel has connected."""

    def __getitem__(self, path: str) -> "LateHandlers":
        return self

    def call(self, *arguments: Any) -> Any:
        return "call", arguments

    def watch(self, *arguments: Any) -> Any:
        return "watch", arguments


class RemoteChannel(Channel):
    """It connects at its first call, and again after it has lost its connection."""

    _cluster: RemoteCluster

    def __init__(self, cluster: RemoteCluster, address: str) -> None:
        self._cluster = cluster
        self._interfaces: Any = LateHandlers()
        self._address = address
        self._connecting: asyncio.Future[Connection | None] | None = None

    def _serve(self, path: str, handler: Any, context: CallContext) -> "asyncio.Task[Any]":
        task = asyncio.ensure_future(self._exchange(path, *handler))
        task.add_done_callback(context.end)
        return task

    async def _exchange(self, path: str, kind: str, arguments: tuple[Any, ...]) -> Any:
        connection = await self._connect()
        process, closed = connection.process, self._cluster.end_of(connection.process)
        await self._wait_while_silent(process)
        handler: Coroutine[Any, Any, Any] = getattr(connection.interfaces[path], kind)(*arguments)
        context: CallContext = arguments[-1]
        context.write = partial(self._write, process, context.write)  # type: ignore[method-assign]
        served = process.run(asyncio.ensure_future, handler)
        if kind == "watch":
            self._cluster.streams.append((process.name, served))
        try:
            await asyncio.wait([served, closed], return_when=asyncio.FIRST_COMPLETED)
        finally:
            served.cancel()
        if closed.done():
            raise rpc_error(grpc.StatusCode.UNAVAILABLE, "Socket closed", ())
        await self._wait_while_silent(process)
        return served.result()

    async def _write(self, process: Process, write: Any, response: bytes) -> None:
        if self._cluster.answers(process):
            await write(response)

    async def _wait_while_silent(self, process: Process) -> None:
        """Waits for the keepalive to close a silent connection, because no fault ends during a test."""
        if not self._cluster.answers(process):
            connecting = self._connecting
            await asyncio.sleep(CONFIG.keepalive_s + CONFIG.keepalive_timeout_s)
            if self._connecting is connecting:
                self._connecting = None
            raise rpc_error(grpc.StatusCode.UNAVAILABLE, "keepalive watchdog timeout", ())

    async def _connect(self) -> Connection:
        if self._connecting is None or self._has_ended(self._connecting):
            self._connecting = asyncio.ensure_future(self._cluster.connect(self._address))
        if (connection := await asyncio.shield(self._connecting)) is None:
            raise rpc_error(grpc.StatusCode.UNAVAILABLE, "failed to connect to all addresses", ())
        return connection

    def _has_ended(self, connecting: "asyncio.Future[Connection | None]") -> bool:
        if not connecting.done():
            return False
        connection = connecting.result()
        return connection is None or self._cluster.end_of(connection.process).done()


@asynccontextmanager
async def remote_cluster(nodes: int = 3, seed: int = 0) -> AsyncIterator[RemoteCluster]:
    cluster = RemoteCluster(World(seed, nodes, has_slow_disks=False, limits={}, constants={}, client={}))
    with cluster.installed():
        await cluster.start()
        yield cluster
    assert not cluster.failures, cluster.failures
