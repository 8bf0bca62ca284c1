"""Calls while the event loop is never idle."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import grpc
import pytest
from support.grpc_servers import SERVICE, Context, MakeServer, Served, serving

from ringhold.node.server.grpc.completion_queue import QueueEvent
from ringhold.node.server.grpc.queue_poller import QueuePoller
from ringhold.node.server.grpc.queue_server import CompletionQueueServer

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


async def test_a_busy_loop_polls_by_itself(monkeypatch: pytest.MonkeyPatch) -> None:
    """The thread passes on the first event only. For each further one it would compete for the interpreter's lock."""
    passed_on = 0
    take_over = QueuePoller._take_over

    def count(poller: QueuePoller, event: QueueEvent) -> None:
        nonlocal passed_on
        passed_on += 1
        take_over(poller, event)

    monkeypatch.setattr(QueuePoller, "_take_over", count)
    async with serving(CompletionQueueServer, unary={"Echo": echo}) as served, busy_loop():
        await asyncio.to_thread(call_repeatedly, served)
        assert passed_on == 1
