"""The requests of benchmarks/stress/overload.py, and the callers that send them: plain gRPC and both clients."""

import asyncio
import json
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, asynccontextmanager
from functools import cache, partial
from typing import TypeAlias

import grpc

from ringhold.api.client import AsyncClient, Client, Set
from ringhold.api.errors import RingholdError
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.wire.channels import open_async_channel
from ringhold.core.wire.status import from_rpc_error

from ..harness.bodies import DOCUMENT_FILTER, DOCUMENT_PREFIX, path_of, query_request

OK = "OK"
OVERLOADED = "OVERLOADED"
NOT_OFFERED = "NOT_OFFERED"
"""The caller had no free thread, so Ringhold has not seen the request."""
TIMEOUT_S = 10.0

KEYS = 1_000
VARIANTS = 31
"""Has no common divisor with KEYS, so that each write of a key replaces all of its index entries. With few
variants, a write that follows refused ones would often find its own value."""
VALUE_BYTES = 2_000
WRITTEN_PREFIX = b"key:"
INDEXED_FIELD = "tags"
INDEX_ENTRIES = 32
BATCH_SETS = 10
PAGE_ITEMS = 200
WORKLOADS = ("writes", "batches", "queries")

CONNECTIONS_PER_NODE = 4
"""A connection has at most 256 calls. More would wait in the caller, and the node would not see the load."""
MANY_CLIENTS = 32
THREADS_MAX = 2_000

Send: TypeAlias = Callable[[str, int], Awaitable[str]]
"""Sends the request of a workload that has this number. Returns OK, or the reason of its first error."""


@cache
def value_of(variant: int) -> bytes:
    """A JSON record with an array, each of whose elements gets an index entry."""
    document = {INDEXED_FIELD: [f"{entry}-{variant}" for entry in range(INDEX_ENTRIES)], "note": ""}
    document["note"] = "v" * (VALUE_BYTES - len(json.dumps(document)))
    return json.dumps(document).encode()


def set_of(number: int) -> Set:
    return Set(b"%s%d" % (WRITTEN_PREFIX, number % KEYS), value_of(number % VARIANTS))


def batch_of(number: int) -> list[Set]:
    return [set_of(number * BATCH_SETS + at) for at in range(BATCH_SETS)]


def set_request(operation: Set) -> kv_pb2.SetRequest:
    return kv_pb2.SetRequest(key=operation.key, value=operation.value)


@cache
def encoded_requests(workload: str) -> tuple[str, list[bytes]]:
    """The method of a workload and all of its requests."""
    if workload == "writes":
        return "Set", [set_request(set_of(number)).SerializeToString() for number in range(KEYS * VARIANTS)]
    if workload == "batches":
        batches = map(batch_of, range(KEYS * VARIANTS // BATCH_SETS))
        operations = ([{"set": set_request(each)} for each in batch] for batch in batches)
        return "Batch", [kv_pb2.BatchRequest(operations=each).SerializeToString() for each in operations]
    query = query_request(DOCUMENT_FILTER, DOCUMENT_PREFIX, PAGE_ITEMS)
    return "Query", [query.SerializeToString()]


def first_reason(results: Iterable[object]) -> str:
    return next((each.reason for each in results if isinstance(each, RingholdError)), OK)


@asynccontextmanager
async def plain_grpc(addresses: Sequence[str], token: str) -> AsyncIterator[Send]:
    """Stubs without retries, which take the nodes in turn."""
    options, metadata = [("grpc.use_local_subchannel_pool", 1)], [("authorization", f"Bearer {token}")]
    async with AsyncExitStack() as stack:
        channels = [
            await stack.enter_async_context(open_async_channel(address, options))
            for address in [*addresses] * CONNECTIONS_PER_NODE
        ]
        await asyncio.gather(*(channel.channel_ready() for channel in channels))
        methods = [encoded_requests(workload)[0] for workload in WORKLOADS]
        stubs = {name: [channel.unary_unary(path_of(name)) for channel in channels] for name in methods}

        async def send(workload: str, number: int) -> str:
            method, requests = encoded_requests(workload)
            stub = stubs[method][number % len(channels)]
            try:
                answer = await stub(requests[number % len(requests)], timeout=TIMEOUT_S, metadata=metadata)
            except grpc.RpcError as error:
                return from_rpc_error(error).reason
            results = kv_pb2.BatchResponse.FromString(answer).results if method == "Batch" else ()
            return next((each.error.reason for each in results if each.HasField("error")), OK)

        yield send


@asynccontextmanager
async def async_clients(count: int, addresses: Sequence[str], token: str) -> AsyncIterator[Send]:
    """They take turns, and know as little of each other as those of separate programs."""
    async with AsyncExitStack() as stack:
        new = partial(AsyncClient, addresses, token=token, timeout=TIMEOUT_S)
        clients = [await stack.enter_async_context(new()) for _ in range(count)]

        async def send(workload: str, number: int) -> str:
            client = clients[number % count]
            try:
                if workload == "batches":
                    return first_reason(await client.batch(batch_of(number), raise_on_error=False))
                if workload == "writes":
                    operation = set_of(number)
                    await client.set(operation.key, operation.value)
                else:
                    await anext(client.query(DOCUMENT_FILTER, prefix=DOCUMENT_PREFIX, limit=PAGE_ITEMS))
            except RingholdError as error:
                return error.reason
            return OK

        yield send


def start_all(threads: ThreadPoolExecutor, count: int) -> None:
    """Starting them on demand would take the processor for the first second of the load."""
    starting = threading.Lock()

    def wait_for_all() -> None:
        with starting:
            pass

    with starting:
        waits = [threads.submit(wait_for_all) for _ in range(count)]
    for each in waits:
        each.result()


def in_free_thread(send: Callable[[str, int], str], threads: ThreadPoolExecutor, count: int) -> Send:
    """The queue of an executor has no bound. It would prolong the load, and its delay would count as Ringhold's."""
    free = asyncio.Semaphore(count)

    async def send_if_free(workload: str, number: int) -> str:
        if free.locked():
            return NOT_OFFERED
        async with free:
            return await asyncio.wrap_future(threads.submit(send, workload, number))

    return send_if_free


@asynccontextmanager
async def blocking_client(addresses: Sequence[str], token: str) -> AsyncIterator[Send]:
    """One client, and a thread for each call in flight."""
    with Client(addresses, token=token, timeout=TIMEOUT_S) as client, ThreadPoolExecutor(THREADS_MAX) as threads:

        def send(workload: str, number: int) -> str:
            try:
                if workload == "batches":
                    return first_reason(client.batch(batch_of(number), raise_on_error=False))
                if workload == "writes":
                    operation = set_of(number)
                    client.set(operation.key, operation.value)
                else:
                    next(client.query(DOCUMENT_FILTER, prefix=DOCUMENT_PREFIX, limit=PAGE_ITEMS))
            except RingholdError as error:
                return error.reason
            return OK

        start_all(threads, THREADS_MAX)
        yield in_free_thread(send, threads, THREADS_MAX)


CALLERS = {
    "grpc": plain_grpc,
    "async": partial(async_clients, 1),
    "many": partial(async_clients, MANY_CLIENTS),
    "blocking": blocking_client,
}
