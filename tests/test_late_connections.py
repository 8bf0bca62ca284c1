"""A server of a test leaves no socket open, whenever it is closed."""

import asyncio
import gc
import socket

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
