"""The task that keeps the stream of the watches ends when it is cancelled."""

import asyncio

import pytest
from support.refused_streams import RefusedWhenCancelled
from support.virtual_time import run_ready_tasks

from ringhold import AsyncClient
from ringhold.api.client._async import connections
from ringhold.api.client._core.calls import SendRequest
from ringhold.api.proto.ringhold.v1.kv_pb2 import WatchRequest


async def test_a_cancellation_during_a_refusal_is_not_lost(monkeypatch):
    """Otherwise the stream would be opened again, and `asyncio.run` would wait for its task for ever."""
    monkeypatch.setattr(connections, "stubs_on", lambda *_: {WatchRequest: RefusedWhenCancelled})
    async with AsyncClient("127.0.0.1:1") as client:
        stream = asyncio.ensure_future(
            client._sender.connections.send(SendRequest("127.0.0.1:1", WatchRequest(), 10.0))
        )
        await run_ready_tasks()
        stream.cancel()
        with pytest.raises(asyncio.CancelledError):
            await stream
