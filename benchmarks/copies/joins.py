"""A third server joins two that have all records, in Ringhold and in MongoDB."""

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any

from ringhold import AsyncClient

from ..errors import BenchmarkFailed, CallFailed
from ..mongodb import MongoDbServers, command_at
from ..servers import READY_TIMEOUT_S, UNSCRUBBED, Cluster, Server
from ..steady_load import UNCOALESCED, SteadyLoad
from ..versus.contestants import ports_of
from ..versus.drivers import MONGODB_OPTIONS
from .changes import Changes
from .folders import cluster_in, made_once
from .ledger import Ledger
from .logs import Copies, copies_of
from .records import Dataset, key_of, order_of
from .traffic import Traffic

SYNC_BEGUN = "Starting initial sync attempt"
SYNC_COMPLETED = "Initial sync done"


@dataclass(frozen=True, slots=True)
class Joinable:
    """Running servers. The functions tell about the one that has joined, which needs `copies_needed`."""

    servers: Cluster | MongoDbServers
    load: SteadyLoad
    copies_needed: int
    copies: Callable[[], Copies]
    has_caught_up: Callable[[], Awaitable[bool]]


@asynccontextmanager
async def ringhold_in(folder: Path, dataset: Dataset, memory_bytes: int) -> AsyncIterator[Joinable]:
    with cluster_in(folder, dataset, environment=UNSCRUBBED, memory_bytes=memory_bytes) as cluster:
        cluster.wait_until_ready()
        async with AsyncClient(cluster.addresses, timeout=30.0, config=UNCOALESCED) as client:
            changes = Changes(cluster, client)
            await asyncio.wait_for(changes.settle(), READY_TIMEOUT_S)

            async def has_caught_up() -> bool:
                return not await changes.reason_not_settled()

            load = Traffic(client, Ledger(dataset))
            yield Joinable(cluster, load, dataset.partitions, lambda: copies_of(cluster.servers[-1:]), has_caught_up)


@asynccontextmanager
async def mongodb_in(folder: Path, dataset: Dataset) -> AsyncIterator[Joinable]:
    from pymongo import AsyncMongoClient

    with MongoDbServers(folder, ports_of(folder)[: dataset.nodes]) as servers:
        servers.wait_until_ready()

        async def has_caught_up() -> bool:
            return (await asyncio.to_thread(command_at, servers.addresses[-1], "hello"))["secondary"]

        async with AsyncMongoClient(servers.addresses, **MONGODB_OPTIONS) as client:
            load = MongoDbTraffic(client.bench.orders, dataset.records)
            yield Joinable(servers, load, 1, lambda: initial_syncs_of(servers.servers[-1]), has_caught_up)
        servers.shut_down()


class MongoDbTraffic(SteadyLoad):
    """Its `client` is a collection."""

    async def call(self, number: int) -> None:
        from pymongo.errors import PyMongoError

        wanted = {"_id": key_of(number).decode()}
        try:
            if self.rng.random() < self.sets_share:
                await self.client.replace_one(wanted, document_of(number, self.rng.randrange(1, 1_000)))
            elif await self.client.find_one(wanted) is None:
                raise BenchmarkFailed(f"{wanted} is missing")
        except PyMongoError as error:
            raise CallFailed(str(error)) from error


def document_of(number: int, revision: int) -> dict[str, Any]:
    return {"_id": key_of(number).decode(), **json.loads(order_of(number, revision))}


def initial_syncs_of(server: Server) -> Copies:
    def times_of(message: str) -> list[float]:
        return [datetime.fromisoformat(each["t"]["$date"]).timestamp() for each in server.events(containing=message)]

    begun, completed = times_of(SYNC_BEGUN), times_of(SYNC_COMPLETED)
    return Copies(
        begun=len(begun),
        completed=len(completed),
        aborted=len(begun[1:]),
        first_begun_at=min(begun, default=None),
        last_completed_at=max(completed, default=None),
    )


def loaded_mongodb_folder(parent: Path, dataset: Dataset) -> Path:
    """The folder of a stopped replica set with the dataset, which is loaded if it is missing."""

    async def load(folder: Path) -> None:
        async with mongodb_in(folder, dataset) as mongodb:
            orders = mongodb.load.client
            for name in dataset.indexes:
                await orders.create_index(name)
            await orders.insert_many(document_of(number, 0) for number in range(dataset.records))

    return made_once(parent / dataset.name, lambda folder: asyncio.run(load(folder)))
