"""Real nodes with grpclib, which retries nothing, and fails all calls of a connection at its first GOAWAY."""

import asyncio
import time
from contextlib import asynccontextmanager

import pytest
from grpclib import GRPCError, Status
from grpclib.client import Channel, StreamStreamMethod, UnaryUnaryMethod
from grpclib.exceptions import StreamTerminatedError
from support.nodes import FEW_PARTITIONS, node_processes, running_nodes

from ringhold.api.limits import MIB
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.process.connection_renewal import CHECK_INTERVAL_S, LISTING_S, SPREAD_S

TIMEOUT_S = 30
PAUSE_S = 25


class Kv:
    def __init__(self, channel):
        self.set = UnaryUnaryMethod(channel, "/ringhold.v1.KV/Set", kv_pb2.SetRequest, kv_pb2.SetResponse)
        self.get = UnaryUnaryMethod(channel, "/ringhold.v1.KV/Get", kv_pb2.GetRequest, kv_pb2.GetResponse)
        self._watch = StreamStreamMethod(channel, "/ringhold.v1.KV/Watch", kv_pb2.WatchRequest, kv_pb2.WatchResponse)

    @asynccontextmanager
    async def watching(self):
        async with self._watch.open() as watch:
            await watch.send_message(kv_pb2.WatchRequest(prefix=b"watched/"))
            await watch.recv_message()
            yield watch
            await watch.cancel()

    async def check_watch(self, watch):
        """Write a record, and wait for its event."""
        await self.set(kv_pb2.SetRequest(key=b"watched/1"), timeout=TIMEOUT_S)
        while not (response := await watch.recv_message()).changes:
            """Only its token has changed."""
        assert response.changes[0].key == b"watched/1"


@asynccontextmanager
async def connected(node):
    host, _, port = node.grpc.rpartition(":")
    async with Channel(host, int(port)) as channel:
        yield Kv(channel)


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    nodes = node_processes(tmp_path_factory.mktemp("nodes"), 3, FEW_PARTITIONS)
    with running_nodes(nodes):
        yield nodes


async def test_calls_errors_and_watches(nodes):
    async with connected(nodes[0]) as kv, kv.watching() as watch:
        for value in (b"", b"v" * MIB):
            await kv.set(kv_pb2.SetRequest(key=b"k", value=value), timeout=TIMEOUT_S)
            assert (await kv.get(kv_pb2.GetRequest(key=b"k"), timeout=TIMEOUT_S)).value == value
        with pytest.raises(GRPCError) as caught:
            await kv.set(kv_pb2.SetRequest(key=b""), timeout=TIMEOUT_S)
        assert caught.value.status is Status.INVALID_ARGUMENT
        await kv.check_watch(watch)


async def test_a_pause_loses_no_call(nodes):
    """It does not end a watch either."""
    request = kv_pb2.SetRequest(key=b"paused")
    async with (
        connected(nodes[0]) as idle,
        connected(nodes[2]) as idle_with_aio,
        connected(nodes[0]) as watcher,
        watcher.watching() as watch,
    ):
        for kv in (idle, idle_with_aio):
            await kv.set(request, timeout=TIMEOUT_S)
        time.sleep(PAUSE_S)  # noqa: ASYNC251 - blocks the clients, as a debugger does
        for kv in (idle, idle_with_aio):
            await kv.set(request, timeout=TIMEOUT_S)
        await watcher.check_watch(watch)


@pytest.mark.full_dose
async def test_only_a_cluster_that_gains_a_node_renews_its_connections(nodes, tmp_path):
    """It takes five minutes, because the nodes run with their real timers."""
    first, second, added = node_processes(tmp_path, 3)
    added.arguments = [*FEW_PARTITIONS, "--seeds", f"{first.http},{second.http}"]
    first.arguments = second.arguments = [*added.arguments, "--bootstrap-expect", "2"]

    async def watch_for(node, seconds, began):
        async with connected(node) as kv, kv.watching() as watch:
            began.set()
            ends_at = time.monotonic() + seconds
            while time.monotonic() < ends_at:
                await watch.recv_message()  # a token arrives every second
            await kv.check_watch(watch)

    with running_nodes([first, second]):
        began = asyncio.Event()
        renewed = asyncio.create_task(watch_for(first, 600, began))
        await began.wait()
        latest_s = CHECK_INTERVAL_S + LISTING_S + SPREAD_S
        with running_nodes([added]):
            await asyncio.gather(*(watch_for(node, latest_s + 10, began) for node in nodes))
            with pytest.raises(StreamTerminatedError):
                await renewed
