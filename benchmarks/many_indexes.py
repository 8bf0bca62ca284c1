"""`python -m benchmarks.many_indexes`: what a full catalog costs a Set, a query, and the calls for indexes.

One node with 32 partitions runs in this process, in virtual time. The counts of Python calls depend neither on the
machine nor on its load. Times are CPU time. See docs/internals/benchmarks.md.
"""

import asyncio
import os
from collections.abc import Awaitable, Callable
from itertools import count
from pathlib import Path
from tempfile import TemporaryDirectory
from time import thread_time

from ringhold.api._internal.indexes.index_definitions import DEFINITIONS_MAX, IndexDefinition
from ringhold.api.client._core.declared_indexes import create_request
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Catalog
from ringhold.api.proto.ringhold.v1 import indexes_pb2, kv_pb2
from ringhold.node.node import RunningNode
from ringhold.node.statemachine.catalog import entry_of
from ringhold.ring.topology import SYSTEM_GROUP

from .in_process import ClusterSize, in_process_cluster
from .python_calls import counting_calls, own_calls
from .timed_node import NOTED_S_MIN, time_callbacks
from .virtual_loop import run_in_virtual_time

SIZE = ClusterSize(nodes=1, partitions=32)
REPEATS = 200
TIMEOUT_S = 600
DECLARED_AT_ONCE = 12


class Measurement:
    """`callbacks` is the file in which the long callbacks of the event loop are noted."""

    def __init__(self, node: RunningNode, callbacks: Path) -> None:
        self._node = node
        self._callbacks = callbacks
        self._numbers = count()

    async def run(self) -> None:
        await self._create(0)
        await self._count_requests("1 index")
        for start in range(1, DEFINITIONS_MAX - 1, DECLARED_AT_ONCE):
            await self._declare_at_once(range(start, min(start + DECLARED_AT_ONCE, DEFINITIONS_MAX - 1)))
        await self._time("creating the last index, until it is ready", self._create(DEFINITIONS_MAX - 1))
        listing = self._node.indexes.list_definitions(indexes_pb2.ListDefinitionsRequest(), self._deadline())
        await self._time("listing all", listing)
        await self._count_requests(f"{DEFINITIONS_MAX:,} indexes")

    def _deadline(self) -> float:
        return asyncio.get_running_loop().time() + TIMEOUT_S

    async def _create(self, number: int) -> None:
        request = create_request(f"table{number}_by_city", f"table{number}/", ["address.city"])
        await self._node.indexes.create(request, self._deadline())
        await self._wait_for_builds()

    async def _declare_at_once(self, numbers: range) -> None:
        """In one version of the catalog, which no call of a client can do."""
        indexes = self._node.indexes
        before, _ = await indexes.coordinator.reconcile(self._deadline())
        after = Catalog(version=before.version + len(numbers), entries=before.entries)
        for index_id, number in enumerate(numbers, before.version + 1):
            definition = IndexDefinition.parse(f"table{number}_by_city", b"table%d/" % number, ["address.city"])
            after.entries.append(entry_of(definition, index_id))
        await indexes.catalogs.offer([SYSTEM_GROUP], after, self._deadline(), before.version)
        await indexes.coordinator.reconcile(self._deadline())
        await self._wait_for_builds()

    async def _wait_for_builds(self) -> None:
        while self._node.indexes.builder.unfinished_partitions:  # noqa: ASYNC110 - the builder has no event
            await asyncio.sleep(0.05)

    async def _time(self, title: str, work: Awaitable[object]) -> None:
        await asyncio.sleep(0)  # ends the callback of the earlier work
        noted = len(self._callbacks.read_text().splitlines())
        began = thread_time()
        await work
        took_s = thread_time() - began
        await asyncio.sleep(0)
        stalls = [float(line.split()[0]) for line in self._callbacks.read_text().splitlines()[noted:]]
        longest_ms = max(stalls, default=1000 * NOTED_S_MIN)
        print(f"{1000 * took_s:8.0f} ms, at most {longest_ms:.0f} ms in one callback: {title}")

    async def _count_requests(self, title: str) -> None:
        for name, send in (("a Set", self._set), ("a query", self._query)):
            print(f"{await self._calls_of(send):8.0f} calls: {name} with {title}")

    async def _calls_of(self, send: Callable[[], Awaitable[None]]) -> float:
        """The median, because the node's background work falls into a few requests."""
        counts = []
        for _ in range(REPEATS):
            with counting_calls() as calls:
                await send()
            counts.append(own_calls(calls))
        return sorted(counts)[REPEATS // 2]

    async def _set(self) -> None:
        value = b'{"address": {"city": "%d"}}' % next(self._numbers)
        await self._node.gateway.mutate(kv_pb2.SetRequest(key=b"table0/k", value=value), self._deadline())

    async def _query(self) -> None:
        request = kv_pb2.GetByIndexRequest(index="table0_by_city", prefix=b"")
        await self._node.gateway.get_by_index(request, self._deadline())


async def measure(folder: Path, callbacks: Path) -> None:
    async with in_process_cluster("sqlite", folder, SIZE) as cluster:
        (node,) = cluster.nodes.values()
        await Measurement(node, callbacks).run()


def main() -> None:
    with TemporaryDirectory() as folder:
        callbacks = Path(folder) / "callbacks"
        time_callbacks(os.open(callbacks, os.O_WRONLY | os.O_CREAT | os.O_APPEND))
        run_in_virtual_time(measure(Path(folder), callbacks))


if __name__ == "__main__":
    main()
