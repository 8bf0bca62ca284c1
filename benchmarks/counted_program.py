"""The program whose instructions are counted: it runs operations and marks where they begin and end.

benchmarks/instructions.py runs it under valgrind. Each operation runs `count` times and then twice as often, within the
same virtual time. The difference contains neither the fixed cost of a run nor the background work of the nodes.
Garbage is collected before both runs and then disabled, because a collection would fall into one of them by chance.
"""

import asyncio
import gc
import json
import random
import sys
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from itertools import cycle, islice
from pathlib import Path
from typing import TypeAlias

from google.protobuf.message import Message

from ringhold.api._internal.wire.commands import REQUEST_ID_BYTES
from ringhold.api.client._core.access import credentials, new_token, token_operation
from ringhold.api.client._core.declared_indexes import create_request
from ringhold.api.proto.ringhold.storage.v1 import records_pb2 as stored
from ringhold.api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ringhold.node.admin import quota_sums
from ringhold.node.replication.tallies import Tallies
from ringhold.node.runtime.clock import LoopClock
from ringhold.node.statemachine.operations import Command, encode_set
from ringhold.node.statemachine.records import RecordStateMachine
from ringhold.node.statemachine.staged import StagedBatch
from ringhold.node.storage.engine import WriteBatch
from ringhold.node.storage.memory import MemoryEngine
from ringhold.ring.access import AccessRules, Grant, Right, Role, User
from ringhold.ring.topology import Quota

from .bodies import (
    DOCUMENT,
    DOCUMENT_FILTER,
    DOCUMENT_PREFIX,
    VALUE,
    batch_request,
    get_request,
    indexed_batch,
    key_of,
    page_request,
    query_request,
    set_request,
)
from .callgrind import mark
from .errors import BenchmarkFailed
from .in_process import ClusterSize, InProcessCluster, NodeServer, in_process_cluster
from .uncounted import UncountedDispatcher
from .virtual_loop import run_in_virtual_time
from .workloads import check_no_failures

KEYS_PER_NODE = 7
KEYS_ANYWHERE = 192
BATCH_KEYS = 100
BATCHES = 12
PAGE_LIMIT = 100
PAGE_RECORDS = 2_000
PAGE_RECORDS_FROM = 1_000_000
"""Number of the first key that has an index entry. All other keys are written without one."""

WINDOW_S = 0.6
"""Virtual time of a run: a multiple of the nodes' tick (50 ms) and heartbeat interval (150 ms)."""

SETTLE_S = 0.15
"""Virtual time in which followers complete their deferred work."""

BUILD_S = 5.0
"""Virtual time in which an index without records becomes ready on all nodes."""

RUNS = 4
"""An operation runs 4 * `count` times in all: `count` to warm up, then `count`, then twice `count`."""

GROUP = 1

AMPLE_QUOTA = Quota(b"key-", 2**40)
"""It covers all keys of the benchmarks."""

RunOperations: TypeAlias = Callable[[int], Awaitable[None]]
"""Runs the operation the given number of times."""

Prepare: TypeAlias = Callable[[InProcessCluster, int], Awaitable[RunOperations]]


@dataclass(frozen=True, slots=True)
class Operation:
    """An operation to count: `count` runs of it, then twice as many. `prepare` receives `count`.

    `per_run`: units of work in one run, for example the keys of a batch. `on_each_engine`: False if the storage engine
    has
    no effect on the figure. `in_window`: False if the operation takes no virtual time, or is virtual time only.
    """

    title: str
    count: int
    prepare: Prepare
    per_run: int = 1
    on_each_engine: bool = True
    in_window: bool = True


@dataclass(frozen=True, slots=True)
class Traffic:
    """Frames sent and engine writes per operation."""

    frames: float
    writes: float


@dataclass(frozen=True, slots=True)
class Call:
    """An encoded request and the method of the node that receives it."""

    method: Callable[[bytes], Awaitable[bytes]]
    request: bytes


def in_flight(calls: Sequence[Call], flight: int) -> RunOperations:
    """Distribute the calls over `flight` concurrent callers. Each caller repeats its own calls."""

    async def caller(number: int, count: int) -> None:
        own = islice(cycle(calls), number, None, flight)
        for call in islice(own, len(range(number, count, flight))):
            await call.method(call.request)

    async def run(count: int) -> None:
        await asyncio.gather(*(caller(number, count) for number in range(flight)))

    return run


def calls_by_key(
    cluster: InProcessCluster, method: str, request_of: Callable[[bytes], Message], *, through: int = 0
) -> list[Call]:
    """Call to each node in turn.

    Each call is for a key that the node leads, or that the node `through` positions before it leads.
    """
    node_ids = cluster.node_ids
    keys = [cluster.keys_led_by(node_id, KEYS_PER_NODE) for node_id in node_ids]
    gateways = islice(cycle(node_ids), through, through + len(node_ids))
    servers = [cluster.servers[node_id].method(method) for node_id in gateways]
    return [
        Call(server, request_of(key).SerializeToString())
        for of_nodes in zip(*keys, strict=True)
        for server, key in zip(servers, of_nodes, strict=True)
    ]


def gets(*, through: int = 0) -> Prepare:
    async def prepare(cluster: InProcessCluster, count: int) -> RunOperations:
        await in_flight(calls_by_key(cluster, "Set", set_request), 1)(KEYS_PER_NODE * len(cluster.nodes))
        return in_flight(calls_by_key(cluster, "Get", get_request, through=through), 1)

    return prepare


async def gets_without_metrics(cluster: InProcessCluster, count: int) -> RunOperations:
    servers = {
        node_id: NodeServer(node, LoopClock(), dispatcher_type=UncountedDispatcher)
        for node_id, node in cluster.nodes.items()
    }
    return await gets()(replace(cluster, servers=servers), count)


def gets_of_a_user() -> Prepare:
    """The user may read the keys because of one of its roles. Each call carries its token."""
    token, roles = new_token(), [Role(f"role-{at}", (Grant(Right.READ, b"%d/" % at),)) for at in range(3)]
    roles.append(Role("keys", (Grant(Right.READ),)))
    user = User("user", tuple(role.name for role in roles))
    rules = AccessRules().changed([*roles, User("root", ("admin",)), user, token_operation(token, user.name, None, "")])

    async def prepare(cluster: InProcessCluster, count: int) -> RunOperations:
        await gets()(cluster, count)
        servers = {
            node_id: NodeServer(node, LoopClock(), rules, credentials(token)) for node_id, node in cluster.nodes.items()
        }
        return in_flight(calls_by_key(replace(cluster, servers=servers), "Get", get_request), 1)

    return prepare


def sets(flight: int, *, through: int = 0) -> Prepare:
    async def prepare(cluster: InProcessCluster, count: int) -> RunOperations:
        return in_flight(calls_by_key(cluster, "Set", set_request, through=through), flight)

    return prepare


def with_quotas(operation: Prepare, *quotas: Quota) -> Prepare:
    """The same operation on nodes that keep quotas. Compare such operations each in a run of its own.

    The nodes get the quotas without a commit, which would shift their timers, and so change which Sets share a write.
    """

    async def prepare(cluster: InProcessCluster, count: int) -> RunOperations:
        # Nodes sum their tallies by the clock, which is no cost of an operation, and would fall into one run by chance.
        quota_sums.BUSY_INTERVAL_S = quota_sums.IDLE_INTERVAL_S = 3_600.0
        for adopted in (quotas or (AMPLE_QUOTA,), quotas):  # so the nodes without any have sent the same frames
            for node in cluster.nodes.values():
                node.quota_sums.adopt(replace(cluster.topology, quotas=adopted))
            await asyncio.sleep(WINDOW_S)
        return await operation(cluster, count)

    return prepare


def transactions(flight: int) -> Prepare:
    """Transactions of ten Sets. The hash tag of their keys is a key that the node leads."""

    def request_of(tag: bytes) -> Message:
        return kv_pb2.TransactRequest(then=batch_request([b"{%s}%d" % (tag, at) for at in range(10)]).operations)

    async def prepare(cluster: InProcessCluster, count: int) -> RunOperations:
        return in_flight(calls_by_key(cluster, "Transact", request_of), flight)

    return prepare


def sets_anywhere(flight: int) -> Prepare:
    """Sets of keys that are distributed over all partitions as by chance, each at the leader of its key."""

    async def prepare(cluster: InProcessCluster, count: int) -> RunOperations:
        keys = map(key_of, range(KEYS_ANYWHERE))
        calls = [Call(cluster.leader_of(key).method("Set"), set_request(key).SerializeToString()) for key in keys]
        return in_flight(calls, flight)

    return prepare


def batches(flight: int) -> Prepare:
    """Batches of keys of all partitions, to all nodes in turn."""

    async def prepare(cluster: InProcessCluster, count: int) -> RunOperations:
        calls = []
        for number, node_id in zip(range(BATCHES), cycle(cluster.node_ids), strict=False):
            keys = [key_of(number * BATCH_KEYS + place) for place in range(BATCH_KEYS)]
            calls.append(Call(cluster.servers[node_id].method("Batch"), batch_request(keys).SerializeToString()))
        for call in calls:
            check_no_failures(kv_pb2.BatchResponse.FromString(await call.method(call.request)))
        return in_flight(calls, flight)

    return prepare


async def pages(cluster: InProcessCluster, count: int) -> RunOperations:
    """The first page of a Query on a declared index, from all nodes in turn. Raises BenchmarkFailed."""
    first_node = cluster.node_ids[0]
    declaration = create_request("documents", DOCUMENT_PREFIX, list(DOCUMENT_FILTER))
    await cluster.nodes[first_node].indexes.create(declaration, asyncio.get_running_loop().time() + BUILD_S)
    await asyncio.sleep(BUILD_S)
    for first in range(0, PAGE_RECORDS, BATCH_KEYS):
        keys = [DOCUMENT_PREFIX + key_of(number) for number in range(first, first + BATCH_KEYS)]
        answer = await cluster.call(first_node, "Batch", batch_request(keys, DOCUMENT))
        check_no_failures(kv_pb2.BatchResponse.FromString(answer))
    request = query_request(DOCUMENT_FILTER, DOCUMENT_PREFIX, PAGE_LIMIT).SerializeToString()
    calls = [Call(server.method("Query"), request) for server in cluster.servers.values()]
    for call in calls:
        page = queries_pb2.QueryResponse.FromString(await call.method(request))
        if len(page.records) != PAGE_LIMIT:
            raise BenchmarkFailed(f"a page has {len(page.records)} of {PAGE_LIMIT} records")
    return in_flight(calls, 1)


async def key_pages(cluster: InProcessCluster, count: int) -> RunOperations:
    """The first page of keys of a GetByIndex on explicit entries, from all nodes in turn."""
    for first in range(PAGE_RECORDS_FROM, PAGE_RECORDS_FROM + PAGE_RECORDS, BATCH_KEYS):
        keys = [key_of(number) for number in range(first, first + BATCH_KEYS)]
        answer = await cluster.call(cluster.node_ids[0], "Batch", indexed_batch(keys))
        check_no_failures(kv_pb2.BatchResponse.FromString(answer))
    request = page_request(PAGE_LIMIT).SerializeToString()
    return in_flight([Call(server.method("GetByIndex"), request) for server in cluster.servers.values()], 1)


async def applications(cluster: InProcessCluster, count: int) -> RunOperations:
    """Entries of one Set each, applied by the state machine of one group on an engine in memory."""
    engine, machine, rng = (
        MemoryEngine(),
        RecordStateMachine(group=GROUP, state=stored.GroupState()),
        random.Random(GROUP),
    )
    entries = enumerate([entry_of_one_set(key_of(number), rng) for number in range(RUNS * count)], start=1)

    async def run(count: int) -> None:
        for index, entry in islice(entries, count):
            batch = WriteBatch()
            staged = StagedBatch(engine, batch)
            staged.prefetch(machine.keys_to_prefetch(index, entry))
            machine.apply(index, entry, staged)
            engine.write(batch)
            machine.after_write()

    return run


def entry_of_one_set(key: bytes, rng: random.Random) -> stored.LogEntry:
    command = Command(rng.randbytes(REQUEST_ID_BYTES), 1, encode_set(key, VALUE), 1)
    return stored.LogEntry(term=1, log_time_ms=1, commands=[command.encode()])


async def tallying(cluster: InProcessCluster, count: int) -> RunOperations:
    """What one replica does for a Set under a quota that creates a record, and has its engine write for itself."""
    engine = MemoryEngine()
    machine = RecordStateMachine(group=GROUP, state=stored.GroupState())
    tallies = Tallies(engine, {GROUP: machine})
    tallies.set_prefixes([AMPLE_QUOTA.prefix])
    tally = tallies.of(GROUP, AMPLE_QUOTA.prefix)
    tally.position = tally.end
    entry = entry_of_one_set(key_of(1), random.Random(GROUP))
    staged = StagedBatch(engine, WriteBatch())
    staged.prefetch(machine.keys_to_prefetch(1, entry))
    machine.apply(1, entry, staged)

    async def run(count: int) -> None:
        for _ in range(count):
            tallies.add_changes(staged)
        assert tally.used_bytes, "the Set is not under the quota"

    return run


async def idling(cluster: InProcessCluster, count: int) -> RunOperations:
    """Seconds without client calls."""
    return asyncio.sleep


OPERATIONS: Mapping[str, Operation] = {
    "get": Operation("Get at the leader", 1_500, gets(), in_window=False),
    "get_uncounted": Operation("Get at the leader, without metrics", 1_500, gets_without_metrics, in_window=False),
    "get_token": Operation("Get at the leader, by a user with a token", 1_500, gets_of_a_user(), in_window=False),
    "get_other": Operation("Get through another gateway", 350, gets(through=1)),
    "set_1": Operation("Set at the leader, 1 in flight", 63, sets(1)),
    "set_32": Operation("Set at the leader, 32 in flight", 192, sets(32)),
    "set_other_32": Operation("Set through another gateway, 32 in flight", 192, sets(32, through=1)),
    "batch": Operation(
        f"key of a batch of {BATCH_KEYS}, {BATCHES} in flight", 12, batches(BATCHES), per_run=BATCH_KEYS
    ),
    "page": Operation(f"Query for {PAGE_LIMIT} of {PAGE_RECORDS:,} matches", 15, pages),
    "key_page": Operation(f"GetByIndex for {PAGE_LIMIT} of {PAGE_RECORDS:,} keys", 15, key_pages),
    "apply": Operation("Set applied by the state machine", 300, applications, on_each_engine=False, in_window=False),
    "idle": Operation("a second without client calls", 2, idling, on_each_engine=False, in_window=False),
    "set_anywhere_32": Operation("Set of any key at its leader, 32 in flight", KEYS_ANYWHERE, sets_anywhere(32)),
    "batch_1": Operation(f"key of a batch of {BATCH_KEYS}, 1 in flight", 4, batches(1), per_run=BATCH_KEYS),
    "transact_1": Operation("transaction of 10 Sets, 1 in flight", 63, transactions(1)),
    "transact_32": Operation("transaction of 10 Sets, 32 in flight", 192, transactions(32)),
    "tally": Operation("Set added to a tally by one replica", 1_000, tallying, on_each_engine=False, in_window=False),
    "set_no_quota_32": Operation("Set without a quota, 32 in flight", 192, with_quotas(sets(32))),
    "set_quota_32": Operation("Set under a quota, 32 in flight", 192, with_quotas(sets(32), AMPLE_QUOTA)),
    "set_beside_full_32": Operation(
        "the same, while another quota is used up", 192, with_quotas(sets(32), AMPLE_QUOTA, Quota(b"other/", 0))
    ),
}


async def count_operation(cluster: InProcessCluster, name: str, count: int) -> Traffic:
    """Warm up, then runs the operation `count` times and twice `count` times, with marks around each run."""
    operation = OPERATIONS[name]
    run = await operation.prepare(cluster, count)
    await run(count)
    await asyncio.sleep(SETTLE_S)
    gc.collect()
    frames, writes = [cluster.network.frames], [cluster.batches_written]
    mark()
    for repeats in (1, 2):
        await (run_in_window(run, repeats * count) if operation.in_window else run(repeats * count))
        mark()
        frames.append(cluster.network.frames)
        writes.append(cluster.batches_written)
    cluster.check_no_failures()
    per = count * operation.per_run
    return Traffic(excess(frames) / per, excess(writes) / per)


async def run_in_window(run: RunOperations, count: int) -> None:
    """Run the operation and returns WINDOW_S after the start. Raises BenchmarkFailed if the operation took longer."""
    loop = asyncio.get_running_loop()
    end = loop.time() + WINDOW_S
    await run(count)
    if loop.time() > end - SETTLE_S:
        raise BenchmarkFailed(f"{count} runs take more than {WINDOW_S - SETTLE_S} s of virtual time")
    await asyncio.sleep(end - loop.time())


def excess(readings: Sequence[int]) -> int:
    """How much more the second of two runs took, from readings before, between and after them.

    >>> excess([5, 12, 24])
    5
    """
    before, between, after = readings
    return (after - between) - (between - before)


async def count_all(engine: str, folder: Path, size: ClusterSize, counts: Mapping[str, int]) -> None:
    """Print a line of JSON for each operation, in the order of `counts`."""
    async with in_process_cluster(engine, folder, size) as cluster:
        gc.disable()
        for name, count in counts.items():
            traffic = await count_operation(cluster, name, count)
            print(json.dumps({"name": name, **asdict(traffic)}), flush=True)


def main(arguments: Sequence[str]) -> None:
    """Arguments: the engine, the folder, and as JSON the size of the cluster and the number of runs per operation."""
    engine, folder, size, counts = arguments
    run_in_virtual_time(count_all(engine, Path(folder), ClusterSize(**json.loads(size)), json.loads(counts)))


if __name__ == "__main__":
    main(sys.argv[1:])
