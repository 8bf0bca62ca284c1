"""`python -m benchmarks.stress.memory`: the peak memory of nodes under the heaviest legal loads, against their budget.

Three nodes get one load after the other, without a restart, so that fragmentation adds up. The callers use plain gRPC
and repeat a refused call after 0.1 s. The peak is the kernel's own record (VmHWM). Fails if it exceeds the budget.
"""

import argparse
import asyncio
import re
import signal
import socket
import sys
import tempfile
import time
from base64 import b64encode
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from random import Random

import grpc
from google.protobuf.message import Message

from ringhold import Client
from ringhold.api.limits import MIB
from ringhold.api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ringhold.core.wire.channels import open_async_channel, raise_if_cancelled
from ringhold.core.wire.status import from_rpc_error
from ringhold.node.base.runtime.descriptors import limit_descriptors

from ..harness.bodies import path_of, query_request
from ..harness.errors import BenchmarkFailed
from ..systems.servers import Cluster, Server, samples_of
from .unfinished import HTTP2_BEGINNING, leave_unfinished

RESULTS = Path(__file__).parents[1] / "results"
CALLERS = 512
CONNECTIONS = 4
RECORDS = 192
VALUE = b'{"kind":"x","other":"x","note":"%s"}' % b64encode(Random(1).randbytes(750_000))
DEADLINE_S, PAUSE_S = 10.0, 0.1
OPTIONS = (("grpc.max_receive_message_length", -1), ("grpc.use_local_subchannel_pool", 1))
WATCHES_BEGIN_S, SETTLE_S_MAX = 2.0, 20.0
IDLE_S = 3.0


def key(number: int) -> bytes:
    """The first 96 records are in one partition, so that one command can name them all."""
    number %= RECORDS
    return b"large/{one}%03d" % number if number < RECORDS // 2 else b"large/%03d" % number


def large_set(number: int) -> kv_pb2.SetRequest:
    return kv_pb2.SetRequest(key=key(number), value=VALUE)


def batch_of(kind: str, count: int, number: int, **fields: object) -> kv_pb2.BatchRequest:
    return kv_pb2.BatchRequest(operations=[{kind: {"key": key(number + each), **fields}} for each in range(count)])


def small_sets(number: int) -> kv_pb2.BatchRequest:
    sets = [{"set": {"key": b"small/%d/%d" % (number % 8, each), "value": VALUE[:3_000]}} for each in range(1_000)]
    return kv_pb2.BatchRequest(operations=sets)


def transaction(number: int) -> kv_pb2.TransactRequest:
    keys = [key((number + each) % (RECORDS // 2)) for each in range(7)]
    touches = [{"touch": {"key": each}} for each in keys[2:]]
    return kv_pb2.TransactRequest(then=[*({"get": {"key": each}} for each in keys[:2]), *touches])


def query(_: int, **conditions: str) -> queries_pb2.QueryRequest:
    return query_request({"kind": "x", **conditions}, b"large/", limit=1_000)


Request = tuple[str, Callable[[int], Message]]
SETS: Request = "Set", large_set
REQUESTS: Mapping[str, Request] = {
    "Sets of 1 MB": SETS,
    "Gets of 1 MB": ("Get", lambda number: kv_pb2.GetRequest(key=key(number))),
    "batches of 3 Sets of 1 MB": ("Batch", partial(batch_of, "set", 3, value=VALUE)),
    "batches of 1,000 Sets of 3 kB": ("Batch", small_sets),
    "batches of 100 Gets of 1 MB": ("Batch", partial(batch_of, "get", 100)),
    "scans": ("Scan", lambda _: kv_pb2.ScanRequest(prefix=b"large/", limit=1_000)),
    "queries with records": ("Query", query),
    "queries with a condition": ("Query", partial(query, other="y")),
    "transactions over 7 MB": ("Transact", transaction),
}


class Loads:
    """Runs loads on a cluster, and counts the results of their calls."""

    def __init__(self, cluster: Cluster, channels: Sequence[Sequence[grpc.aio.Channel]], seconds: float) -> None:
        self._cluster = cluster
        self._channels = channels
        self._seconds = seconds
        self.results: Counter[str] = Counter()

    def all(self) -> Mapping[str, Callable[[], Awaitable[object]]]:
        return {
            **{name: partial(self.call, request) for name, request in REQUESTS.items()},
            "Sets of 1 MB through all nodes": partial(self.call, SETS, nodes=3),
            "512 watchers of Sets of 1 MB": self.watch,
            "all of these at once": self.mix,
            "128 streams with an unfinished request of 15 MB": self.leave_unfinished,
            "15,000 idle connections": self.connect,
            "Sets while a node is stopped, then its catch-up": self.stop_a_node,
            "a batch of 1,000 Touches of 1 MB": self.touch,
        }

    async def fill(self, records: int = RECORDS) -> None:
        calls_max = self.results.total() + 2 * RECORDS
        for number in range(records):
            while not await self._once(self._channels[0][0], "Set", large_set(number).SerializeToString()):
                if self.results.total() > calls_max:
                    raise BenchmarkFailed(f"the records can't be stored: {dict(self.results)}")

    async def call(self, request: Request, callers: int = CALLERS, nodes: int = 1) -> None:
        method, make = request
        encoded = [make(number * 3).SerializeToString() for number in range(RECORDS // 3)]
        end = time.monotonic() + self._seconds

        async def caller(number: int) -> None:
            channel = self._channels[number % nodes][number % CONNECTIONS]
            while time.monotonic() < end:
                await self._once(channel, method, encoded[(number := number + 1) % len(encoded)])

        await asyncio.gather(*map(caller, range(callers)))

    async def _once(self, channel: grpc.aio.Channel, method: str, encoded: bytes, timeout: float = DEADLINE_S) -> bool:
        try:
            await channel.unary_unary(path_of(method))(encoded, timeout=timeout)
        except grpc.aio.AioRpcError as error:
            self.results[from_rpc_error(error).reason] += 1
            await asyncio.sleep(PAUSE_S)
            return False
        self.results["OK"] += 1
        return True

    @asynccontextmanager
    async def _watching(self, streams: int) -> AsyncIterator[None]:
        request = kv_pb2.WatchRequest(prefix=b"large/", with_previous=True).SerializeToString()

        async def watcher(number: int) -> None:
            watch = self._channels[0][number % CONNECTIONS].stream_stream("/ringhold.v1.KV/Watch")
            while True:
                try:
                    async for response in watch(iter([request])):
                        self.results["changes"] += len(response) > len(VALUE)
                except grpc.aio.AioRpcError as error:
                    raise_if_cancelled()
                    self.results[f"watch {from_rpc_error(error).reason}"] += 1
                await asyncio.sleep(PAUSE_S)

        tasks = [asyncio.create_task(watcher(number)) for number in range(streams)]
        try:
            await asyncio.sleep(WATCHES_BEGIN_S)
            yield
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def watch(self) -> None:
        async with self._watching(CALLERS):
            await self.call(SETS, callers=8)

    async def mix(self) -> None:
        callers = CALLERS // (len(REQUESTS) + 1)
        async with self._watching(callers):
            await asyncio.gather(*(self.call(request, callers) for request in REQUESTS.values()))

    async def leave_unfinished(self) -> None:
        async def repeat() -> None:
            while True:
                sent = await leave_unfinished(self._cluster.addresses[0])
                self.results["MB of ended streams"] += sent // 1_000_000
                await asyncio.sleep(PAUSE_S)

        with suppress(TimeoutError):
            async with asyncio.timeout(self._seconds), asyncio.TaskGroup() as tasks:
                for _ in range(128):
                    tasks.create_task(repeat())

    async def connect(self) -> None:
        """Each connection begins HTTP/2 and then stays silent. Meanwhile the node gets its heaviest load."""
        limit_descriptors()
        host, _, port = self._cluster.addresses[0].rpartition(":")
        with ExitStack() as stack:
            for _ in range(15_000):
                connection = stack.enter_context(socket.create_connection((host, int(port))))
                connection.sendall(HTTP2_BEGINNING)
            await self.mix()

    async def stop_a_node(self) -> None:
        process = self._cluster.servers[2].process
        process.send_signal(signal.SIGSTOP)
        try:
            await self.call(SETS, nodes=2)
            await self.fill(RECORDS // 3)
        finally:
            process.send_signal(signal.SIGCONT)
        await self.call(SETS, nodes=2)

    async def settle(self) -> None:
        """Wait for the work that a load has left, which belongs to its peak."""
        end = time.monotonic() + SETTLE_S_MAX
        for name in ("ringhold_commands_pending", "ringhold_snapshots_queued", "ringhold_snapshots_installing"):
            while await self._sum_of(name) and time.monotonic() < end:  # noqa: ASYNC110 - other processes
                await asyncio.sleep(PAUSE_S)

    async def _sum_of(self, metric: str) -> int:
        samples = await asyncio.to_thread(list, samples_of(self._cluster.http, metric))
        return int(sum(sample.value for sample in samples))

    async def touch(self) -> None:
        await self._once(self._channels[0][0], "Batch", batch_of("touch", 1_000, 0).SerializeToString(), timeout=60)


def take_peak_bytes(server: Server) -> int:
    """The highest RSS since the last call."""
    server.check_running()
    folder = Path(f"/proc/{server.process.pid}")
    (peak_kib,) = re.findall(r"VmHWM:\s+(\d+)", (folder / "status").read_text())
    (folder / "clear_refs").write_text("5")
    return int(peak_kib) * 1024


def idle_bytes(engine: str) -> int:
    """The resident size of the largest node of a new, empty cluster. Raises BenchmarkFailed."""
    with tempfile.TemporaryDirectory(prefix="run-", dir=RESULTS) as run, Cluster(Path(run), engine) as cluster:
        cluster.wait_until_ready()
        time.sleep(IDLE_S)
        return max(server.resident_bytes() for server in cluster.servers)


async def measure(cluster: Cluster, seconds: float, only: str) -> int:
    """Print the peak of each load, and return the highest."""
    async with AsyncExitStack() as stack:
        channels = [
            [await stack.enter_async_context(open_async_channel(address, OPTIONS)) for _ in range(CONNECTIONS)]
            for address in cluster.addresses
        ]
        loads, highest = Loads(cluster, channels, seconds), 0
        chosen = {name: load for name, load in loads.all().items() if re.search(only, name)}
        for name, load in {"one caller stores the records": loads.fill, **chosen}.items():
            loads.results.clear()
            await load()
            await loads.settle()
            peaks = [take_peak_bytes(server) for server in cluster.servers]
            highest = max(highest, *peaks)
            print(f"{name}: {', '.join(str(peak // MIB) for peak in peaks)} MiB; {dict(loads.results)}", flush=True)
        return highest


def highest_peak_bytes(engine: str, budget_mib: int, seconds: float, only: str = "") -> int:
    """Of any node of a new cluster, under any of the loads. Raises BenchmarkFailed."""
    with (
        tempfile.TemporaryDirectory(prefix="run-", dir=RESULTS) as run,
        Cluster(Path(run), engine, options=["--memory-bytes", str(budget_mib * MIB)]) as cluster,
    ):
        cluster.wait_until_ready()
        with Client(cluster.addresses) as client:
            client.create_index("by_kind", prefix="large/", fields=["kind"])
        return asyncio.run(measure(cluster, seconds, only))


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.stress.memory", description=__doc__)
    parser.add_argument("--engine", default="sqlite", help="the nodes' storage engine (default: sqlite)")
    parser.add_argument("--budget-mib", type=int, default=512, help="memory_bytes of each node (default: 512)")
    parser.add_argument("--seconds", type=float, default=5.0, help="duration of each load (default: 5)")
    parser.add_argument("--only", default="", metavar="REGEX", help="run only the loads with such a name")
    found = parser.parse_args(arguments)
    RESULTS.mkdir(exist_ok=True)
    try:
        highest = highest_peak_bytes(found.engine, found.budget_mib, found.seconds, found.only)
    except BenchmarkFailed as error:
        print(f"memory: {error}", file=sys.stderr)
        return 1
    print(f"highest: {highest // MIB} of {found.budget_mib} MiB")
    return int(highest > found.budget_mib * MIB)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
