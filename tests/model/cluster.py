"""Whole nodes and the public `AsyncClient` on the simulator's event loop, so that a seed determines its run.

Only gRPC's library is replaced: a `Channel` hands each encoded request to the node's gRPC handler, and so to its
dispatcher. Disks, clocks and the network between nodes are those of the simulator, without faults.
"""

import asyncio
import random
import sys
from collections import Counter
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager
from types import ModuleType, SimpleNamespace
from typing import Any, cast
from unittest.mock import patch

import grpc
from simulation.checkers.invariants import InvariantChecker, checking_invariants
from simulation.world.clocks import SimulatedClock
from simulation.world.loop import SimulationLoop, holds_within
from simulation.world.machines import Machine
from simulation.world.trace import Trace
from simulation.world.wiring import Wiring
from support.call_server import dispatcher_of
from support.shortcuts import forced_ways

import ringhold.api.client._async.transactions
import ringhold.api.client._core.long_batch  # noqa: F401 - `replaced` reaches only modules that are imported
from ringhold import AsyncClient, ClientConfig
from ringhold.api.client._async import connections
from ringhold.api.client._core.routing import ProbeReport
from ringhold.api.client._transport.probes import SocketProber
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.wire.commands import ANCHOR_WANTED, PROVISIONAL_ANCHORS
from ringhold.gossip.cluster_secrets import ClusterSecrets
from ringhold.node.process.servers import backends_of
from ringhold.node.server.grpc.services import GrpcMethod
from ringhold.node.server.methods import METHODS, handlers_of

from .worlds import World

SLOW_SYNC_S = (0.004, 0.03)
CLIENT_DELAY_S = (0.0001, 0.001)


@contextmanager
def replaced(name: str, value: Any, package: str = "ringhold.") -> Iterator[None]:
    """Replace a global in all modules that define or import it, also in those that are first imported meanwhile."""

    def owners() -> set[ModuleType]:
        return {each for path, each in list(sys.modules.items()) if path.startswith(package) and name in vars(each)}

    originals = {module: vars(module)[name] for module in owners()}
    assert originals, f"the product has no {name}"
    original = originals[min(originals, key=lambda module: module.__name__)]
    for module in originals:
        setattr(module, name, value)
    try:
        yield
    finally:
        copies = {module: original for module in owners() if vars(module)[name] is value}
        for module, earlier in (copies | originals).items():
            setattr(module, name, earlier)


class ModelCluster:
    """`failures` has violated invariants, and what has stopped a node or escaped a handler. `served` counts calls."""

    def __init__(self, world: World) -> None:
        loop = asyncio.get_running_loop()
        assert isinstance(loop, SimulationLoop)
        self.failures: list[str] = []
        self.served: Counter[str] = Counter()
        self.rng = rng = random.Random(world.seed)
        self.drops_anchors = world.drops_anchors
        self._world = world
        self._interfaces: dict[str, dict[str, GrpcMethod]] = {}
        self._wiring = Wiring(InvariantChecker(), rng, Trace(loop.time), self.failures.append)
        environment = self._wiring.environment(world.nodes, Limits(**world.limits), self._node_failed)
        names = [f"n{number}" for number in range(1, world.nodes + 1)]
        self._machines = {
            name: Machine(name, environment, rng, SimulatedClock(loop.time, rng), rng.randbytes(8).hex(), len(names))
            for name in names
        }
        loop.set_exception_handler(self._callback_failed)

    def _node_failed(self, machine: Machine, part: str, error: BaseException) -> None:
        self.failures.append(f"{machine.name}, {part}: {error!r}")

    def _callback_failed(self, _loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        if "handle" in context:  # other reports come from the garbage collector, at no fixed time
            self.failures.append(f"a callback: {context.get('exception')!r}")

    @contextmanager
    def installed(self) -> Iterator[None]:
        """Let the product use the limits of the world, and the client this cluster, its time and its randomness."""
        with ExitStack() as stack:
            for name, value in self._world.constants.items():
                stack.enter_context(replaced(name, value))
            if self._world.forces_ways:
                stack.enter_context(forced_ways(random.Random(f"ways {self._world.seed}"), 0.8))
            stack.enter_context(replaced("now_s", asyncio.get_running_loop().time, "ringhold.api.client."))
            stack.enter_context(replaced("suspended_s", lambda: 0.0, "ringhold.api.client."))
            stack.enter_context(patch("random.SystemRandom", lambda: self.rng))
            stack.enter_context(patch("os.urandom", self.rng.randbytes))
            stack.enter_context(patch.object(connections, "open_async_channel", self._open_channel))
            stack.enter_context(patch.object(SocketProber, "start", self._start_probe))
            stack.enter_context(checking_invariants(self._wiring.checker))
            stack.callback(self._stop)
            yield

    def _stop(self) -> None:
        """Otherwise the checker of the test's next cluster would see these nodes too."""
        for machine in self._machines.values():
            if machine.is_up:
                machine.crash(0.0, silently=True)

    async def start(self) -> None:
        machines = self._machines.values()
        for machine in machines:
            machine.clock.drift(1.0)
            machine.boot()
            assert machine.process is not None
            self._interfaces[machine.name] = machine.process.run(interfaces_of, machine)
        assert await holds_within(30, lambda: all(machine.is_ready for machine in machines)), self.failures
        # A transfer of leadership sets back the log time, so TTLs would end later than the model allows.
        assert await holds_within(30, lambda: all(map(leads_its_groups, machines))), self.failures
        if self._world.has_slow_disks:
            for machine in machines:
                machine.sync_s = SLOW_SYNC_S

    def client(self, **config: Any) -> AsyncClient:
        endpoints = [machine.grpc_address for machine in self._machines.values()]
        return AsyncClient(endpoints, config=ClientConfig(direct=False, **self._world.client, **config))

    def _start_probe(self, address: str, report: ProbeReport) -> bool:
        """A machine answers a probe if it is up."""
        loop, machine = asyncio.get_running_loop(), self._machines[address.partition(":")[0]]
        loop.call_soon(lambda: report(address, machine.is_up, loop.time()))
        return True

    def _open_channel(self, address: str, *_: Any, **__: Any) -> "Channel":
        name = address.partition(":")[0]
        return Channel(self, self._machines[name], self._interfaces[name])


@asynccontextmanager
async def client_of(
    nodes: int = 1, seed: int = 0, *, diagnostics: bool = False, **limits: int
) -> AsyncIterator[AsyncClient]:
    """The client of a new cluster, for a test that runs under virtual time."""
    cluster = ModelCluster(World(seed, nodes, has_slow_disks=False, limits=limits, constants={}, client={}))
    with cluster.installed():
        await cluster.start()
        async with cluster.client(diagnostics=diagnostics) as client:
            yield client
    assert not cluster.failures, cluster.failures


def leads_its_groups(machine: Machine) -> bool:
    replication = machine.node.replication
    preferred = replication.transfers.preferred_leaders
    return all(replication.groups.has_read_lease(group) for group in preferred if preferred[group] == machine.node_id)


def interfaces_of(machine: Machine) -> dict[str, GrpcMethod]:
    """The gRPC handlers of a node by their paths."""
    node = machine.node
    assert node is not None
    checks = SimpleNamespace(secrets=ClusterSecrets([b"secret"]), addresses=SimpleNamespace(ip_of=lambda _: ""))
    dispatcher = dispatcher_of(
        handlers_of(backends_of(node, cast("Any", checks))),
        check_ready=node.check_ready,
        cluster_id=lambda: node.topology_store.cluster_id,
        limits=node.settings.limits,
        clock=machine.clock,
        supervisor=node.supervisor,
    )
    return {f"/{name}": GrpcMethod(dispatcher, method) for name, method in METHODS.items()}


def without_anchors(path: str, encoded: bytes) -> bytes:
    """The request of a client that knows no anchors, except the provisional one of an unknown outcome."""
    method = METHODS[path[1:]]
    request: Any = method.request_type.FromString(encoded)
    writes = [request] if method.takes_request_id else []
    if isinstance(request, kv_pb2.BatchRequest):
        writes = [getattr(each, each.WhichOneof("kind")) for each in request.operations if not each.HasField("get")]
    for write in writes:
        if write.anchor != ANCHOR_WANTED:
            write.anchor = 0
    if isinstance(request, kv_pb2.ResolveRequest):
        request.anchor += PROVISIONAL_ANCHORS.start
    return cast("bytes", request.SerializeToString())


class Channel:
    """What the client uses of `grpc.aio.Channel`."""

    def __init__(self, cluster: ModelCluster, machine: Machine, interfaces: dict[str, GrpcMethod]) -> None:
        self._cluster = cluster
        self._machine = machine
        self._interfaces = interfaces

    def unary_unary(self, path: str, encode: Callable[[Any], bytes], decode: Callable[[bytes], Any]) -> Any:
        async def call(request: bytes, timeout: float, metadata: Any) -> Any:
            context = CallContext(metadata, timeout, decode)
            if self._cluster.drops_anchors:
                request = without_anchors(path, request)
            try:
                async with asyncio.timeout(timeout):
                    await asyncio.sleep(self._cluster.rng.uniform(*CLIENT_DELAY_S))
                    response = await self._serve(path, self._interfaces[path].call(request, context), context)
                    await asyncio.sleep(self._cluster.rng.uniform(*CLIENT_DELAY_S))
            except TimeoutError:
                raise rpc_error(grpc.StatusCode.DEADLINE_EXCEEDED, "Deadline Exceeded", ()) from None
            return decode(response)

        return lambda request, timeout, metadata: asyncio.ensure_future(call(encode(request), float(timeout), metadata))

    def stream_stream(self, path: str, encode: Callable[[Any], bytes], decode: Callable[[bytes], Any]) -> Any:
        def call(requests: AsyncIterator[Any], metadata: Any) -> Stream:
            context = CallContext(metadata, 0, decode)
            handler = self._interfaces[path].watch((encode(request) async for request in requests), context)
            return Stream(self._serve(path, handler, context), context.responses)

        return call

    def _serve(self, path: str, handler: Coroutine[Any, Any, Any], context: "CallContext") -> "asyncio.Task[Any]":
        """Run a handler in the process of the node. As in gRPC, it is cancelled if its caller gives up."""
        assert self._machine.process is not None
        self._cluster.served[path[1:]] += 1
        task: asyncio.Task[Any] = self._machine.process.run(asyncio.ensure_future, handler)
        task.add_done_callback(context.end)
        return task

    async def close(self) -> None:
        """There is no connection to close."""


class Stream:
    """What the client uses of a call with a stream in each direction."""

    def __init__(self, handler: "asyncio.Task[Any]", responses: "asyncio.Queue[Any]") -> None:
        self._handler = handler
        self._responses = responses

    async def read(self) -> Any:
        response = await self._responses.get()
        if response is grpc.aio.EOF:
            self._handler.result()
        return response

    def cancel(self) -> bool:
        return self._handler.cancel()


class CallContext:
    """What the node uses of `grpc.aio.ServicerContext`."""

    def __init__(self, metadata: Any, timeout_s: float, decode: Callable[[bytes], Any]) -> None:
        self.responses: asyncio.Queue[Any] = asyncio.Queue()
        self._metadata = tuple(metadata)
        self._deadline = asyncio.get_running_loop().time() + timeout_s
        self._decode = decode
        self._done_callbacks: list[Callable[[Any], object]] = []
        self._is_done = False

    def end(self, _handler: object) -> None:
        self._is_done = True
        self.responses.put_nowait(grpc.aio.EOF)
        for callback in self._done_callbacks:
            callback(self)

    def invocation_metadata(self) -> tuple[Any, ...]:
        return self._metadata

    def time_remaining(self) -> float:
        return self._deadline - asyncio.get_running_loop().time()

    def peer(self) -> str:
        return "ipv4:127.0.0.1:1"

    def auth_context(self) -> dict[str, Any]:
        return {}

    def done(self) -> bool:
        return self._is_done

    def add_done_callback(self, callback: Callable[[Any], object]) -> None:
        self._done_callbacks.append(callback)

    async def send_initial_metadata(self, _metadata: object) -> None:
        """The client does not read it."""

    async def write(self, response: bytes) -> None:
        self.responses.put_nowait(self._decode(response))

    async def abort_with_status(self, status: grpc.Status) -> None:
        raise rpc_error(status.code, status.details, status.trailing_metadata)


def rpc_error(code: grpc.StatusCode, details: str, trailers: Any) -> grpc.aio.AioRpcError:
    return grpc.aio.AioRpcError(code, grpc.aio.Metadata(), grpc.aio.Metadata(*trailers), details)
