"""A node with the smallest memory budget stays within it under floods, and keeps serving another client (P11, P12)."""

import asyncio
import gzip
import logging
import re
import time
from collections import Counter
from contextlib import suppress
from itertools import count
from pathlib import Path

import pytest
from grpc_reflection.v1alpha.reflection_pb2 import ServerReflectionRequest
from support.http2 import (
    ACK,
    CANCEL,
    CLOSED_WINDOWS,
    END_HEADERS,
    HEADERS,
    PING,
    RST_STREAM,
    SETTINGS,
    WINDOW_UPDATE,
    http_connection,
    literal,
    prefix,
    string,
)
from support.nodes import node_processes, running_nodes

from ringhold import Client
from ringhold.api.limits import KIB, MIB
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.base.memory_budget import BUDGET_BYTES_MIN

SECONDS = 5
CONNECTIONS = 100
STREAMS = range(1, 2 * 256, 2)
GET, SET = "/ringhold.v1.KV/Get", "/ringhold.v1.KV/Set"
REFLECT = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"
LARGE_HEADER = b"\x40" + string(b"x-large") + string(b"x" * 3_900)
"""Enters HPACK's table, so that `REPEAT` stands for it."""
REPEAT = b"\xbe"
BOMB = gzip.compress(bytes(15 * MIB))


def get(key):
    return kv_pb2.GetRequest(key=key).SerializeToString()


def headers_of(path):
    fields = {
        ":method": "POST",
        ":scheme": "http",
        ":path": path,
        ":authority": "a",
        "content-type": "application/grpc",
    }
    return b"".join(literal(*each) for each in fields.items())


async def resets(client):
    request = kv_pb2.SetRequest(key=b"reset", value=bytes(100)).SerializeToString()
    for stream in count(1, 2):
        client.call(stream, SET)
        client.message(stream, request)
        client.send(RST_STREAM, CANCEL, stream=stream)
        await pause(client, stream)


async def expanding_headers(client):
    for stream in STREAMS:
        repeated = (LARGE_HEADER if stream == 1 else REPEAT) + REPEAT * 15
        client.send(HEADERS, headers_of(SET) + repeated, flags=END_HEADERS, stream=stream)


async def unfinished_headers(client):
    client.send(HEADERS, headers_of(SET) + LARGE_HEADER + REPEAT * 31, stream=1)


async def pings_and_settings(client):
    for number in count(1, 2):
        client.send_bytes((b"\0\0\x08" + bytes((PING, 0, 0, 0, 0, 0)) + bytes(8)) * 20)
        client.send(SETTINGS)
        await pause(client, number)


async def slow_bodies(client):
    for stream in STREAMS:
        client.call(stream, SET)
        client.data(stream, prefix(4 * MIB) + bytes(60 * KIB))
        await pause(client, 1)


async def compressed_bodies(client):
    for stream in STREAMS:
        client.call(stream, SET, [("grpc-encoding", "gzip")])
        client.message(stream, BOMB, is_compressed=True)
        await pause(client, 1)


async def unread_responses(client):
    """The windows are closed."""
    client.send(SETTINGS, CLOSED_WINDOWS)
    describe = ServerReflectionRequest(file_containing_symbol="ringhold.v1.KV").SerializeToString()
    requests = [(GET, get(b"small")), (GET, get(b"large")), (REFLECT, describe)]
    for stream in STREAMS:
        path, request = requests[stream % 3]
        client.call(stream, path)
        client.message(stream, request)


async def unread_socket(client):
    """The windows are open, but the socket is not read."""
    client.send(SETTINGS, bytes((0, 4, 127, 0, 0, 0)))
    client.send(WINDOW_UPDATE, bytes((127, 0, 0, 0)))
    for stream in count(1, 2):
        client.call(stream, GET)
        client.message(stream, get(b"large" if stream < 16 else b"small"))
        await pause(client, stream)


async def pause(client, stream):
    if stream % 64 == 1:
        await client._writer.drain()
        await asyncio.sleep(0)


async def keep_flooding(port, flood):
    while True:
        with suppress(OSError):
            async with http_connection(port) as client:
                try:
                    client.send(SETTINGS, flags=ACK)
                    await flood(client)
                    await asyncio.sleep(SECONDS)
                finally:
                    client.disconnect()
        await asyncio.sleep(0.1)


async def status_of_bystander(port):
    async with http_connection(port, source="127.0.0.2") as client:
        client.call(1, GET)
        client.message(1, get(b"small"))
        return (await client.status())[1]


def peak_bytes(node):
    (peak_kib,) = re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())
    return int(peak_kib) * KIB


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    options = ["--partitions", "1", "--memory-bytes", str(BUDGET_BYTES_MIN)]
    with running_nodes(node_processes(tmp_path_factory.mktemp("floods"), 1, options)) as (running,):
        with Client(running.grpc) as client:
            client.set("small", bytes(4_000))
            client.set("large", bytes(1_000_000))
        yield running


@pytest.mark.parametrize(
    "flood",
    [
        resets,
        expanding_headers,
        unfinished_headers,
        pings_and_settings,
        slow_bodies,
        compressed_bodies,
        unread_responses,
        unread_socket,
    ],
)
async def test_flood(node, flood, caplog):
    """The floods follow each other without a restart, so that what one leaves behind counts for the next."""
    caplog.set_level(logging.ERROR, "asyncio")  # it warns of each write to a connection that the node has closed
    port, statuses = int(node.grpc.rpartition(":")[2]), Counter()
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(keep_flooding(port, flood)) for _ in range(CONNECTIONS)]
        ends_at = time.monotonic() + SECONDS
        while time.monotonic() < ends_at:
            statuses[await status_of_bystander(port)] += 1
            await asyncio.sleep(0.05)
        for task in tasks:
            task.cancel()
    assert await status_of_bystander(port) == 0
    print(f"{flood.__name__}: peak {peak_bytes(node) // MIB} MiB, statuses of the bystander {dict(statuses)}")
    assert peak_bytes(node) < BUDGET_BYTES_MIN
    assert set(statuses) == {0}
