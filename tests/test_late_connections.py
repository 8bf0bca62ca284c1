"""A server leaves no socket open, whenever it is closed."""

import asyncio
import gc
import socket
import subprocess
import sys

import pytest
from support.network_peers import serve_http


@pytest.mark.parametrize("iterations", range(6))
async def test_a_connection_that_arrives_while_the_server_is_closed(iterations: int) -> None:
    """The garbage collector finds no open socket, whose warning would be an error."""
    runner, _ = await serve_http([])
    with socket.create_connection(runner.addresses[0]):
        for _ in range(iterations):
            await asyncio.sleep(0)
        await runner.cleanup()
    await asyncio.sleep(0)
    gc.collect(1)


STOPPING_NODE = """
import asyncio, gc, socket
from aiohttp import web
from ringhold.node.server.http_connections import serving_http

async def stop_after(iterations):
    listener = socket.create_server(("127.0.0.1", 0))
    with socket.socket() as client:
        async with serving_http(web.Application(), None, [listener], None):
            client.connect(listener.getsockname())
            for _ in range(iterations):
                await asyncio.sleep(0)

for iterations in range(5):
    asyncio.run(stop_after(iterations))
gc.collect()
"""


@pytest.mark.exhaustive
def test_a_stopping_node_prints_no_traceback() -> None:
    """It runs in another process, because this one has a patched event loop."""
    ended = subprocess.run([sys.executable, "-P", "-c", STOPPING_NODE], capture_output=True, text=True, check=False)
    assert (ended.returncode, ended.stderr) == (0, "")
