"""No call fails while one node has failed, whatever the call, the client's past and its way into the cluster (P6).

Each cell of the table has a client of its own, and all cells with the same fault, role and way in share a cluster.
"""

import asyncio
import inspect
import re
from collections.abc import Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial
from itertools import count, product

import pytest
from model.every_call import ROOT, USES, Scene, declare_indexes, prepare, store_for
from model.remote_cluster import CONFIG, RemoteCluster, remote_cluster
from support.virtual_time import end_tasks, pass_time, virtual_time

import ringhold.api.client
from ringhold import RingholdError
from ringhold.api.client._async.records import AsyncRecordStore

FAULTS = {
    "killed": RemoteCluster.kill,
    "frozen": RemoteCluster.freeze,
    "cut off": RemoteCluster.cut_off,
    "cut off from its peers": RemoteCluster.cut_off_from_peers,
    "draining": RemoteCluster.drain,
    "moved": RemoteCluster.move,
}
ROLES = ("first endpoint", "leader", "neither")
"""What the failed node is to the client, and to the partition of its records."""
WAYS_IN = ("two nodes", "balancer", "balancer only")
CLIENTS = ("new", "idle", "busy")

DELAYS_S = (0.0, 0.3, 1.5, 4.0, 12.0)
"""How long after the fault a call starts: before anybody has noticed, during the elections, and after gossip knows."""
IDLE_S = max(CONFIG.topology_age_s_max, CONFIG.anchor_age_s_max) + 1
BUSY_PAUSE_S = 1.0
USE_S_MAX = 60.0
"""Some methods, such as `create_index`, wait without a limit."""


@dataclass(frozen=True)
class Cell:
    use: str
    client: str
    delay_s: float


def cells_of(uses, seed=0):
    """The cells of some uses with each kind of client. The delays rotate, so that each seed gives a cell another."""
    pairs = enumerate(product(uses, CLIENTS), start=seed)
    return [Cell(use, client, DELAYS_S[number % len(DELAYS_S)]) for number, (use, client) in pairs]


class Run:
    """Runs cells side by side, and injects one fault. `endpoints` makes those of a client."""

    def __init__(self, cluster: RemoteCluster, endpoints: Callable[[], list[str]], leader) -> None:
        self._cluster = cluster
        self._endpoints = endpoints
        candidates = (f"o{number:05}" for number in count())
        self._owners = (each for each in candidates if cluster.leader_of(each.encode()) is leader)
        self._is_fault_near = asyncio.Event()
        self._has_failed = asyncio.Event()

    async def failures(self, cells, inject):
        """Returns what has gone wrong, by cell."""
        async with AsyncExitStack() as clients:
            scenes = [self._scene(cell, self._cluster.new_client(self._endpoints())) for cell in cells]
            for scene in scenes:
                clients.push_async_callback(scene.client.close)
            await self._prepare(cells, scenes)
            outcomes = asyncio.gather(*map(self._outcome, cells, scenes))
            await pass_time(IDLE_S if any(cell.client == "idle" for cell in cells) else 0)
            self._is_fault_near.set()
            await pass_time(2 * BUSY_PAUSE_S)
            await inject()
            self._has_failed.set()
            return {cell: failure for cell, failure in zip(cells, await outcomes, strict=True) if failure}

    def _scene(self, cell, client):
        return Scene(client, store_for(cell.use, client), next(self._owners), partial(self._after_fault, cell))

    async def _after_fault(self, cell):
        await self._has_failed.wait()
        await pass_time(cell.delay_s)

    async def _prepare(self, cells, scenes):
        async with self._cluster.new_client([self._cluster.new_balancer()]) as client:
            copies = [
                Scene(client, store_for(cell.use, client), scene.owner, scene.fault)
                for cell, scene in zip(cells, scenes, strict=True)
            ]
            await declare_indexes(copies[0])
            await asyncio.gather(*(prepare(cell.use, copy) for cell, copy in zip(cells, copies, strict=True)))

    async def _outcome(self, cell, scene):
        use, traffic = USES[cell.use], []
        if cell.client == "idle":
            await warm_up(scene)
        await self._is_fault_near.wait()
        if cell.client == "busy":
            await warm_up(scene)
            traffic.append(asyncio.create_task(keep_reading(scene)))
        if not use.spans_fault:
            await scene.fault()
        try:
            async with asyncio.timeout(USE_S_MAX):
                result = await use.run(scene)
            await end_tasks(traffic)
        except (RingholdError, TimeoutError) as error:
            await asyncio.gather(end_tasks(traffic), return_exceptions=True)
            return repr(error)
        return "" if use.accepts(result) else f"the wrong result {result!r}"


async def warm_up(scene):
    """Lets the client learn the leaders, and that it may ask them for partial results."""
    for _ in range(2):
        await scene.client.query({"owner": "nobody"}, prefix=ROOT).first()
        await scene.client.exists(scene.key)


async def keep_reading(scene):
    while True:
        await pass_time(BUSY_PAUSE_S)
        await scene.client.exists(scene.key)


async def failures_of(cells, fault, role, way_in, seed=0):
    async with remote_cluster(seed=seed) as cluster:
        failed, second, third = cluster.machines[seed % 3 :] + cluster.machines[: seed % 3]
        first, other = (failed, second) if role == "first endpoint" else (second, failed)
        cluster.hides_nodes = way_in == "balancer only"

        def endpoints():
            return [first.grpc_address, other.grpc_address] if way_in == "two nodes" else [cluster.new_balancer(first)]

        async def inject():
            FAULTS[fault](cluster, failed)

        return await Run(cluster, endpoints, leader=failed if role == "leader" else third).failures(cells, inject)


TABLE = list(product(FAULTS, ROLES, WAYS_IN))
BATCHES = [name for name in USES if name.startswith("AsyncClient.batch")]
SAMPLE = ["AsyncClient.set", "AsyncClient.query", "AsyncClient.transaction", "AsyncClient.watch", *BATCHES]


def at_all_delays(uses, clients=CLIENTS):
    return [Cell(*each) for each in product(uses, clients, DELAYS_S)]


@pytest.mark.exhaustive
@pytest.mark.parametrize(("fault", "role", "way_in"), TABLE)
@virtual_time
async def test_no_call_fails(fault, role, way_in):
    seed = TABLE.index((fault, role, way_in))
    cells = list(dict.fromkeys(cells_of(USES, seed) + at_all_delays(BATCHES)))
    assert await failures_of(cells, fault, role, way_in, seed) == {}


@pytest.mark.long
@pytest.mark.parametrize("row", range(len(FAULTS)), ids=list(FAULTS))
@virtual_time
async def test_no_call_of_a_sample_fails(row):
    """Each use occurs with one of the faults."""
    uses = list(USES)[row :: len(FAULTS)]
    assert await failures_of(cells_of(uses), list(FAULTS)[row], ROLES[row % 2], WAYS_IN[row % 3], row) == {}


@pytest.mark.parametrize(
    ("fault", "role", "way_in"),
    [("cut off from its peers", "first endpoint", "two nodes"), ("frozen", "first endpoint", "balancer only")],
)
@virtual_time
async def test_no_first_call_fails(fault, role, way_in):
    assert await failures_of(at_all_delays(SAMPLE, ["new"]), fault, role, way_in) == {}


@pytest.mark.long
@pytest.mark.parametrize("uses", [SAMPLE, pytest.param(USES, marks=pytest.mark.exhaustive)], ids=["sample", "all"])
@virtual_time
async def test_no_call_fails_after_all_nodes_have_moved_while_the_client_was_idle(uses):
    """Only the balancer is left of the addresses that the client knows, and its connection is dead too."""
    cells = [Cell(use, "idle", 0.0) for use in uses if not USES[use].spans_fault]
    async with remote_cluster(nodes=7) as cluster:
        run = Run(cluster, lambda: [cluster.new_balancer()], leader=cluster.leader_of(b"key"))
        assert await run.failures(cells, cluster.move_all) == {}


WITHOUT_CALLS = {
    "AsyncClient": "admin close collection counter default_timeout_s election local lock namespace rate_limiter "
    "transact with_codec",
    "AsyncView": "collection decoded key namespace transact with_codec",
    "AsyncCollection": "decoded key key_for key_of shard",
    "AsyncResults": "behind_ms examined missing_partitions next_page_token previous_page_token stale",
    "AsyncMatches": "is_compound",
    "AsyncWatch": "close token",
    "AsyncTransaction": "otherwise then when",
    "AsyncViewTransaction": "otherwise then when",
    "AsyncTransactionScope": "of",
    "AsyncLock": "guard is_held",
    "AsyncElection": "is_leader",
}
"""The public methods and properties that send nothing to the cluster."""


def public_methods():
    """Those of all public classes but `AsyncAdmin`, and those that views and collections share."""
    for name in ringhold.api.client.__all__:
        if name.startswith("Async") and name != "AsyncAdmin":
            kind = getattr(ringhold.api.client, name)
            shared = [AsyncRecordStore] if issubclass(kind, AsyncRecordStore) else []
            source = "".join(map(inspect.getsource, [kind, *shared]))
            yield from (
                f"{name}.{each}" for each in re.findall(r"^    (?:async )?def ([a-z]\w*)", source, re.MULTILINE)
            )


def test_the_table_has_every_public_method():
    """A new method needs a use in model/every_call.py."""
    without_calls = {f"{kind}.{name}" for kind, names in WITHOUT_CALLS.items() for name in names.split()}
    assert set(public_methods()) - without_calls == {name.partition(",")[0] for name in USES}
