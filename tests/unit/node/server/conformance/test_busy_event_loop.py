"""Calls while the event loop is never idle."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import grpc
import pytest
from support.grpc_servers import SERVICE, Context, MakeServer, Served, serving

pytestmark = pytest.mark.long

CALLS = 200


async def echo(request: bytes, _: Context) -> bytes:
    return request


@asynccontextmanager
async def busy_loop() -> AsyncIterator[None]:
    """Keep the event loop busy during the block."""

    async def spin() -> None:
        while True:  # noqa: ASYNC110 - it waits for nothing
            await asyncio.sleep(0)

    spinning = asyncio.create_task(spin())
    try:
        yield
    finally:
        spinning.cancel()


def call_repeatedly(served: Served) -> None:
    """One call after the other, from another thread."""
    with grpc.insecure_channel(served.address) as channel:
        call: Any = channel.unary_unary(f"/{SERVICE}/Echo")
        for number in range(CALLS):
            assert call(b"%d" % number, timeout=10) == b"%d" % number


async def test_calls_are_answered(make_server: MakeServer) -> None:
    """No call waits until the loop is idle."""
    async with serving(make_server, unary={"Echo": echo}) as served, busy_loop():
        await asyncio.to_thread(call_repeatedly, served)
