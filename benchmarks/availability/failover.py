"""`python -m benchmarks failover`: how long writes fail after kill -9 of a node.

Nodes are killed in turn, under light load. Two figures are taken. Plain gRPC writes with short deadlines through the
surviving gateways show when each partition is available again. Writes with Ringhold's client, which knows the killed
node and one other, show the latency that an application sees.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median

import grpc
import grpc.aio

from ringhold import AsyncClient, RingholdError
from ringhold.api.client._core.config import ClientConfig
from ringhold.api.proto.ringhold.v1 import kv_pb2, kv_pb2_grpc
from ringhold.core.wire.channels import open_async_channel

from ..harness.bodies import VALUE, keys_by_leader, set_request
from ..harness.errors import BenchmarkFailed
from ..harness.figures import Durations, Figure
from ..harness.plan import Plan, Progress
from ..harness.report import Report
from ..systems.servers import Cluster
from ..systems.settling import Gateway

KEYS_PER_NODE = 4
KEYS_APART = 1_000
"""Distance between the first keys of two kills, so that each kill samples other partitions."""

WARM_WRITES = 5
"""Acknowledged writes per writer before the kill."""

ATTEMPT_TIMEOUT_S = 1.0
GATEWAY_PAUSE_S = 0.04
"""Pause between two writes through one gateway. With two gateways, each partition is tried every 20 ms."""

CLIENT_PAUSE_S = 0.05
CLIENT_TIMEOUT_S = 10.0
UNCOALESCED = ClientConfig(coalesce=False)
"""Without coalescing each call is a request, so the latency is that of the nodes."""

RESUME_S_MAX = 30.0
MEDIAN_S_TARGET = 2.0
WORST_S_TARGET = 3.5

Set = Callable[[bytes], Awaitable[object]]


@dataclass(frozen=True, slots=True)
class Outage:
    """The effects of one kill.

    `resumed_s`: for each sampled partition that the node led, the time from the kill to the first acknowledged write
    that
    began after it. `client_longest_s`: the longest write of the client. `settled_s`: the time from restart until all
    nodes answer and every partition is led by its preferred leader.
    """

    resumed_s: Sequence[float]
    client_longest_s: float
    client_failures: Sequence[str]
    settled_s: float


@dataclass(slots=True)
class Writer:
    """Repeatedly writes one key through one gateway or client."""

    key: bytes
    set: Set
    pause_s: float
    acknowledged: int = 0
    first_at: float | None = None
    """Time of the first acknowledgement."""

    longest_s: float = 0.0
    failures: list[str] = field(default_factory=list)

    async def write(self) -> None:
        """Write until cancelled."""
        while True:
            await self.write_once()
            await asyncio.sleep(self.pause_s)

    async def write_once(self) -> None:
        began = time.monotonic()
        try:
            await self.set(self.key)
        except (grpc.aio.AioRpcError, RingholdError) as error:
            self.failures.append(f"{type(error).__name__} after {time.monotonic() - began:.2f} s: {error}")
        else:
            self.acknowledged += 1
            self.first_at = self.first_at or time.monotonic()
        self.longest_s = max(self.longest_s, time.monotonic() - began)


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Raises BenchmarkFailed."""
    for engine in plan.engines:
        with Cluster(folder / f"failover-{engine}", engine) as cluster:
            cluster.wait_until_ready()
            found = measure_failovers(cluster, plan.kills, progress)
        for failure in (failure for outage in found for failure in outage.client_failures):
            progress(f"a client's write failed: {failure}")
        report.durations += durations_of(found, engine)
        report.figures += figures_of(found, engine)


def measure_failovers(cluster: Cluster, kills: int, progress: Progress) -> list[Outage]:
    """Kill nodes in turn, `kills` times in all. The cluster is settled before each kill. Raises BenchmarkFailed."""
    gateways = [Gateway(address) for address in cluster.addresses]
    try:
        return asyncio.run(measure_outages(cluster, gateways, kills, progress))
    finally:
        for gateway in gateways:
            gateway.close()


async def measure_outages(
    cluster: Cluster, gateways: Sequence[Gateway], kills: int, progress: Progress
) -> list[Outage]:
    found: list[Outage] = []
    async with AsyncExitStack() as stack:
        addresses = cluster.addresses * 2
        clients = [
            AsyncClient(addresses[number:][:2], timeout=CLIENT_TIMEOUT_S, config=UNCOALESCED)
            for number in range(len(gateways))
        ]
        for client in clients:
            await stack.enter_async_context(client)
        for number in range(kills):
            victim = number % len(gateways)
            gateway = gateways[(victim + 1) % len(gateways)]
            await asyncio.to_thread(gateway.wait_until_settled)
            keys = await asyncio.to_thread(sampled_keys, gateway, KEYS_APART * number)
            found.append(await Kill(cluster, gateway, clients[victim]).outage(victim, keys))
            progress(f"kill {number + 1} of {kills}: available after {max(found[-1].resumed_s):.2f} s")
    return found


def sampled_keys(gateway: Gateway, first: int) -> dict[str, list[bytes]]:
    """Keys of different partitions, by the address of the partition's leader."""
    topology = gateway.topology()
    addresses = [node.grpc_address for node in topology.nodes]
    return dict(zip(addresses, keys_by_leader(topology, KEYS_PER_NODE, first), strict=True))


class Kill:
    """One kill -9. The cluster is settled before and after it."""

    def __init__(self, cluster: Cluster, gateway: Gateway, client: AsyncClient) -> None:
        self._cluster = cluster
        self._gateway = gateway
        self._client = client

    async def outage(self, victim: int, keys: Mapping[str, Sequence[bytes]]) -> Outage:
        """`keys` are the sampled keys, by the address of their leader. Raises BenchmarkFailed."""
        dead = self._cluster.addresses[victim]
        async with surviving_gateways(address for address in self._cluster.addresses if address != dead) as sets:
            client_writers = [Writer(key, self._client_set, CLIENT_PAUSE_S) for key in keys[dead]]
            others = [Writer(own[0], sets[0], GATEWAY_PAUSE_S) for address, own in keys.items() if address != dead]
            async with running_writers([*client_writers, *others]):
                async with running_writers(create_writers(keys[dead], sets)) as warm:
                    await poll_until(
                        lambda: all(writer.acknowledged >= WARM_WRITES for writer in [*warm, *client_writers])
                    )
                killed_at = time.monotonic()
                self._cluster.kill(victim)
                async with running_writers(create_writers(keys[dead], sets)) as writers:
                    await poll_until(lambda: first_acknowledged(writers).keys() == set(keys[dead]))
                before = [(writer, writer.acknowledged) for writer in client_writers]
                await poll_until(lambda: all(writer.acknowledged > count for writer, count in before))
        return Outage(
            [at - killed_at for at in first_acknowledged(writers).values()],
            max(writer.longest_s for writer in client_writers),
            [failure for writer in client_writers for failure in writer.failures],
            await asyncio.to_thread(self._settle, victim),
        )

    async def _client_set(self, key: bytes) -> None:
        await self._client.set(key, VALUE)

    def _settle(self, victim: int) -> float:
        restarted_at = time.monotonic()
        self._cluster.restart(victim)
        self._cluster.wait_until_ready()
        self._gateway.wait_until_settled()
        return time.monotonic() - restarted_at


@asynccontextmanager
async def surviving_gateways(addresses: Iterator[str]) -> AsyncIterator[list[Set]]:
    """A function for each gateway that sets a key by plain gRPC. It raises AioRpcError."""
    async with AsyncExitStack() as stack:
        channels = [await stack.enter_async_context(open_async_channel(address)) for address in addresses]
        yield [grpc_set(channel) for channel in channels]


def grpc_set(channel: grpc.aio.Channel) -> Set:
    stub = kv_pb2_grpc.KVStub(channel)

    async def set_key(key: bytes) -> kv_pb2.SetResponse:
        response: kv_pb2.SetResponse = await stub.Set(set_request(key), timeout=ATTEMPT_TIMEOUT_S)
        return response

    return set_key


def create_writers(keys: Sequence[bytes], sets: Sequence[Set]) -> list[Writer]:
    """A writer for each pair of key and gateway."""
    return [Writer(key, set_key, GATEWAY_PAUSE_S) for key in keys for set_key in sets]


@asynccontextmanager
async def running_writers(writers: Sequence[Writer]) -> AsyncIterator[Sequence[Writer]]:
    """Run the writers during the block."""
    tasks = [asyncio.create_task(writer.write()) for writer in writers]
    try:
        yield writers
    finally:
        for task in tasks:
            task.cancel()
        for task in tasks:
            with suppress(asyncio.CancelledError):
                await task


def first_acknowledged(writers: Sequence[Writer]) -> dict[bytes, float]:
    """For each key that was written, the time of its first acknowledgement."""
    times = sorted((writer.first_at, writer.key) for writer in writers if writer.first_at is not None)
    return {key: at for at, key in reversed(times)}


async def poll_until(condition: Callable[[], bool]) -> None:
    """Raises BenchmarkFailed after RESUME_S_MAX."""
    deadline = time.monotonic() + RESUME_S_MAX
    while not condition():
        if time.monotonic() > deadline:
            raise BenchmarkFailed(f"after {RESUME_S_MAX:.0f} s not every sampled partition accepts writes")
        await asyncio.sleep(0.005)


def durations_of(found: Sequence[Outage], engine: str) -> list[Durations]:
    """Further durations for the report, without targets."""
    durations = {
        "slowest": ("kill -9 to the first write, slowest partition of each kill", slowest_s(found)),
        "every": (
            "kill -9 to the first write, all sampled partitions",
            [seconds for outage in found for seconds in outage.resumed_s],
        ),
        "client": ("longest write of a client around a kill", [outage.client_longest_s for outage in found]),
        "settled": ("restart until all preferred leaders lead", [outage.settled_s for outage in found]),
    }
    return [
        Durations(f"failover_{name}_{engine}", f"{title}, {engine}", seconds)
        for name, (title, seconds) in durations.items()
    ]


def slowest_s(found: Sequence[Outage]) -> list[float]:
    """For each kill, the time until its slowest partition accepted a write."""
    return [max(outage.resumed_s) for outage in found]


def figures_of(found: Sequence[Outage], engine: str) -> list[Figure]:
    slowest = slowest_s(found)
    failures = sum(len(outage.client_failures) for outage in found)
    kills = f"{len(found)} times kill -9, {engine}"
    return [
        Figure(f"failover_median_{engine}", f"Writes resume, median of {kills}", median(slowest), "s", MEDIAN_S_TARGET),
        Figure(f"failover_worst_{engine}", f"Writes resume, worst of {kills}", max(slowest), "s", WORST_S_TARGET),
        Figure(f"failover_failures_{engine}", f"Failed writes of a client, {kills}", failures, "writes", 0),
    ]
