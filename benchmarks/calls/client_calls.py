"""The operations of AsyncClient whose Python calls the tests count.

The client's channels are replaced by ones in memory that answer at once, so that only the client is counted. gRPC and
the nodes are left out.
"""

import asyncio
import gc
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, TypeAlias
from unittest.mock import patch

from ringhold import AsyncClient, ClientConfig, Set
from ringhold.api.client._async import connections as async_connections
from ringhold.api.client._transport.probes import SocketProber
from ringhold.api.proto.ringhold.v1 import cluster_pb2, kv_pb2
from ringhold.ring.topology import FEATURE_LEVEL

from ..harness.bodies import VALUE, key_of

ADDRESSES = ("127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3")
PARTITIONS = 64
CALLERS = 256
BATCH = 500

PATIENT = ClientConfig(attempt_timeout_s=1e3, bulk_attempt_timeout_s=1e3, topology_age_s_max=1e6, anchor_age_s_max=1e6)
"""Keeps retries and refreshes out of the count, however slow the machine is."""

HEADER = kv_pb2.Header(topology_epoch=1, log_time_ms=1_000_000)
ANSWERS: Mapping[str, Any] = {
    "get": kv_pb2.GetResponse(value=VALUE, version=7, create_version=3, header=HEADER),
    "set": kv_pb2.SetResponse(version=7, header=HEADER),
}
RESULTS = {
    kind: kv_pb2.BatchResponse(results=[kv_pb2.OperationResult(**{kind: answer})]).SerializeToString()
    for kind, answer in ANSWERS.items()
}
"""Each answer as an encoded BatchResponse with one result. Several in a row are a response with several results."""

TOPOLOGY = cluster_pb2.TopologyResponse(
    cluster_id="c",
    feature_level=FEATURE_LEVEL,
    epoch=1,
    nodes=[
        cluster_pb2.Node(id=each, name=each, grpc_address=each, state=cluster_pb2.NODE_STATE_NORMAL)
        for each in ADDRESSES
    ],
    partitions=[
        cluster_pb2.Partition(leader_age_ms=0, leader=number % 3, log_time_ms=1_000_000) for number in range(PARTITIONS)
    ],
).SerializeToString()

RunOperations: TypeAlias = Callable[[AsyncClient, int], Awaitable[object]]


def answer(path: str, request: bytes) -> bytes:
    method = path.rpartition("/")[2]
    if method == "Topology":
        return TOPOLOGY
    if method != "Batch":
        encoded: bytes = ANSWERS[method.lower()].SerializeToString()
        return encoded
    operations = kv_pb2.BatchRequest.FromString(request).operations
    return b"".join(RESULTS[str(operation.WhichOneof("kind"))] for operation in operations)


class MemoryChannel:
    """The part of grpc.aio.Channel that the client uses."""

    def unary_unary(
        self, path: str, encode: Callable[[Any], bytes], decode: Callable[[bytes], Any]
    ) -> Callable[..., Awaitable[Any]]:
        async def call(request: Any, timeout: float, metadata: object) -> Any:
            encoded = encode(request)
            await asyncio.sleep(0)
            return decode(answer(path, encoded))

        return call

    def stream_stream(self, path: str, *codecs: object) -> None:
        """Nothing is watched here, so the client needs no stub."""

    async def close(self) -> None:
        """Does nothing."""


def from_callers(operation: Callable[[AsyncClient, bytes], Awaitable[object]]) -> RunOperations:
    """Runs the operation from `CALLERS` concurrent callers."""

    async def caller(client: AsyncClient, first: int, count: int) -> None:
        for number in range(first, count, CALLERS):
            await operation(client, key_of(number))

    async def run(client: AsyncClient, count: int) -> None:
        await asyncio.gather(*(caller(client, first, count) for first in range(CALLERS)))

    return run


async def batches(client: AsyncClient, count: int) -> None:
    for first in range(0, count, BATCH):
        numbers = range(first, min(first + BATCH, count))
        await client.batch([Set(key_of(number), VALUE, {"colour": "red"}) for number in numbers])


OPERATIONS: Mapping[str, RunOperations] = {
    "set": from_callers(lambda client, key: client.set(key, VALUE)),
    "get": from_callers(lambda client, key: client.get(key)),
    "batch": batches,
}


async def run_operation(name: str, count: int, before_each_run: Callable[[], None]) -> None:
    """Warms up, then runs the operation `count` times and twice `count` times."""
    with (
        patch.object(async_connections, "open_async_channel", lambda *_, **__: MemoryChannel()),
        patch.object(SocketProber, "start", return_value=False),  # the addresses do not exist
    ):
        async with AsyncClient(ADDRESSES, timeout=1e4, config=PATIENT) as client:
            await OPERATIONS[name](client, count)
            gc.collect()
            gc.disable()
            for repeats in (1, 2):
                before_each_run()
                await OPERATIONS[name](client, repeats * count)
            before_each_run()
            gc.enable()
