"""The operations whose Python calls benchmarks/calls/python_calls.py counts, on a cluster in this process."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import cycle, islice
from typing import TypeAlias

from google.protobuf.message import Message

from ringhold.api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ringhold.core.wire.access_requests import credentials, new_token, token_operation
from ringhold.core.wire.declared_indexes import create_request
from ringhold.node.base.runtime.clock import LoopClock
from ringhold.ring.access import AccessRules, Grant, Right, Role, User

from ..harness.bodies import (
    DOCUMENT,
    DOCUMENT_FILTER,
    DOCUMENT_PREFIX,
    batch_request,
    check_no_failures,
    get_request,
    indexed_batch,
    key_of,
    page_request,
    query_request,
    set_request,
)
from ..harness.errors import BenchmarkFailed
from .in_process import InProcessCluster, NodeServer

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


RunOperations: TypeAlias = Callable[[int], Awaitable[None]]
"""Runs the operation the given number of times."""

Prepare: TypeAlias = Callable[[InProcessCluster], Awaitable[RunOperations]]


@dataclass(frozen=True, slots=True)
class Operation:
    """An operation to run `count` times. `per_run` is the units of work in one run, such as the keys of a batch."""

    title: str
    count: int
    prepare: Prepare
    per_run: int = 1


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
    async def prepare(cluster: InProcessCluster) -> RunOperations:
        await in_flight(calls_by_key(cluster, "Set", set_request), 1)(KEYS_PER_NODE * len(cluster.nodes))
        return in_flight(calls_by_key(cluster, "Get", get_request, through=through), 1)

    return prepare


def gets_of_a_user() -> Prepare:
    """The user may read the keys because of one of its roles. Each call carries its token."""
    token, roles = new_token(), [Role(f"role-{at}", (Grant(Right.READ, b"%d/" % at),)) for at in range(3)]
    roles.append(Role("keys", (Grant(Right.READ),)))
    user = User("user", tuple(role.name for role in roles))
    rules = AccessRules().changed([*roles, User("root", ("admin",)), user, token_operation(token, user.name, None, "")])

    async def prepare(cluster: InProcessCluster) -> RunOperations:
        await gets()(cluster)
        servers = {
            node_id: NodeServer(node, LoopClock(), rules, credentials(token)) for node_id, node in cluster.nodes.items()
        }
        return in_flight(calls_by_key(replace(cluster, servers=servers), "Get", get_request), 1)

    return prepare


def sets(flight: int, *, through: int = 0) -> Prepare:
    async def prepare(cluster: InProcessCluster) -> RunOperations:
        return in_flight(calls_by_key(cluster, "Set", set_request, through=through), flight)

    return prepare


def transactions(flight: int) -> Prepare:
    """Transactions of ten Sets. The hash tag of their keys is a key that the node leads."""

    def request_of(tag: bytes) -> Message:
        return kv_pb2.TransactRequest(then=batch_request([b"{%s}%d" % (tag, at) for at in range(10)]).operations)

    async def prepare(cluster: InProcessCluster) -> RunOperations:
        return in_flight(calls_by_key(cluster, "Transact", request_of), flight)

    return prepare


def sets_anywhere(flight: int) -> Prepare:
    """Sets of keys that are distributed over all partitions as by chance, each at the leader of its key."""

    async def prepare(cluster: InProcessCluster) -> RunOperations:
        keys = map(key_of, range(KEYS_ANYWHERE))
        calls = [Call(cluster.leader_of(key).method("Set"), set_request(key).SerializeToString()) for key in keys]
        return in_flight(calls, flight)

    return prepare


def batches(flight: int) -> Prepare:
    """Batches of keys of all partitions, to all nodes in turn."""

    async def prepare(cluster: InProcessCluster) -> RunOperations:
        calls = []
        for number, node_id in zip(range(BATCHES), cycle(cluster.node_ids), strict=False):
            keys = [key_of(number * BATCH_KEYS + place) for place in range(BATCH_KEYS)]
            calls.append(Call(cluster.servers[node_id].method("Batch"), batch_request(keys).SerializeToString()))
        for call in calls:
            check_no_failures(kv_pb2.BatchResponse.FromString(await call.method(call.request)))
        return in_flight(calls, flight)

    return prepare


async def pages(cluster: InProcessCluster) -> RunOperations:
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


async def key_pages(cluster: InProcessCluster) -> RunOperations:
    """The first page of keys of a GetByIndex on explicit entries, from all nodes in turn."""
    for first in range(PAGE_RECORDS_FROM, PAGE_RECORDS_FROM + PAGE_RECORDS, BATCH_KEYS):
        keys = [key_of(number) for number in range(first, first + BATCH_KEYS)]
        answer = await cluster.call(cluster.node_ids[0], "Batch", indexed_batch(keys))
        check_no_failures(kv_pb2.BatchResponse.FromString(answer))
    request = page_request(PAGE_LIMIT).SerializeToString()
    return in_flight([Call(server.method("GetByIndex"), request) for server in cluster.servers.values()], 1)


OPERATIONS: Mapping[str, Operation] = {
    "get": Operation("Get at the leader", 1_500, gets()),
    "get_token": Operation("Get at the leader, by a user with a token", 1_500, gets_of_a_user()),
    "get_other": Operation("Get through another gateway", 350, gets(through=1)),
    "set_1": Operation("Set at the leader, 1 in flight", 63, sets(1)),
    "set_32": Operation("Set at the leader, 32 in flight", 192, sets(32)),
    "set_other_32": Operation("Set through another gateway, 32 in flight", 192, sets(32, through=1)),
    "batch": Operation(
        f"key of a batch of {BATCH_KEYS}, {BATCHES} in flight", 12, batches(BATCHES), per_run=BATCH_KEYS
    ),
    "page": Operation(f"Query for {PAGE_LIMIT} of {PAGE_RECORDS:,} matches", 15, pages),
    "key_page": Operation(f"GetByIndex for {PAGE_LIMIT} of {PAGE_RECORDS:,} keys", 15, key_pages),
    "set_anywhere_32": Operation("Set of any key at its leader, 32 in flight", KEYS_ANYWHERE, sets_anywhere(32)),
    "batch_1": Operation(f"key of a batch of {BATCH_KEYS}, 1 in flight", 4, batches(1), per_run=BATCH_KEYS),
    "transact_1": Operation("transaction of 10 Sets, 1 in flight", 63, transactions(1)),
    "transact_32": Operation("transaction of 10 Sets, 32 in flight", 192, transactions(32)),
}


async def run_in_window(run: RunOperations, count: int) -> None:
    """Run the operation and returns WINDOW_S after the start. Raises BenchmarkFailed if the operation took longer."""
    loop = asyncio.get_running_loop()
    end = loop.time() + WINDOW_S
    await run(count)
    if loop.time() > end - SETTLE_S:
        raise BenchmarkFailed(f"{count} runs take more than {WINDOW_S - SETTLE_S} s of virtual time")
    await asyncio.sleep(end - loop.time())
