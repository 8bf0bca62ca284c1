"""A stock gRPC client is served while a node starts and stops, whereas Ringhold's own client is sent elsewhere."""

import asyncio
from contextlib import asynccontextmanager

import grpc
import pytest
from support.call_server import dispatcher_of, serving
from support.polling import poll_until

from ringhold.api.errors import CLIENT_RELEASE_KEY, error_for
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.wire.status import from_rpc_error
from ringhold.node.server import dispatcher
from ringhold.node.server.methods import KV, METHODS

OWN_CLIENT = [(CLIENT_RELEASE_KEY, "0.6.0")]


class Node:
    def __init__(self, refusal):
        self.refusal = refusal
        self.startup_ended = asyncio.Event()
        self.is_finishing_requests = False

    def check_ready(self):
        if self.refusal:
            raise error_for(self.refusal, "not now")

    async def get(self, _request, _deadline):
        return kv_pb2.GetResponse()

    async def outcome(self, metadata=(), timeout=60):
        try:
            await self.channel.unary_unary(f"/{KV}/Get")(b"", metadata=metadata, timeout=timeout)
        except grpc.aio.AioRpcError as error:
            return from_rpc_error(error).reason
        return "OK"


@asynccontextmanager
async def node_behind(refusal, limits=None):
    node, limits = Node(refusal), limits or Limits()
    handlers = {METHODS[f"{KV}/Get"]: node.get}
    node.calls = dispatcher_of(handlers, check_ready=node.check_ready, lifecycle=node, limits=limits)
    async with serving(node.calls, limits, "nghttp2") as (node.channel, _):
        yield node


async def test_a_call_waits_for_the_start():
    """Only as many wait as may be in flight."""
    async with node_behind("NOT_READY", Limits(requests_in_flight_max=2)) as node:
        assert await node.outcome(OWN_CLIENT) == "NOT_READY"
        waiting = asyncio.gather(node.outcome(), node.outcome())

        async def both_wait():
            return node.calls.counters.in_flight == 2

        await poll_until(both_wait)
        assert await node.outcome() == "NOT_READY"
        node.refusal = ""
        node.startup_ended.set()
        assert await waiting == ["OK", "OK"]


@pytest.mark.parametrize(("constant", "value"), [("START_WAIT_S_MAX", 0.01), ("START_WAIT_RATIO", 0.0002)])
async def test_the_wait_ends_with_the_reason(monkeypatch, constant, value):
    monkeypatch.setattr(dispatcher, "START_WAIT_S_MAX", 600)
    monkeypatch.setattr(dispatcher, constant, value)
    async with node_behind("NOT_READY") as node:
        assert await node.outcome() == "NOT_READY"


async def test_a_stopping_node_answers_while_it_can():
    async with node_behind("DRAINING") as node:
        node.startup_ended.set()
        node.is_finishing_requests = True
        assert [await node.outcome(), await node.outcome(OWN_CLIENT)] == ["OK", "DRAINING"]
        node.is_finishing_requests = False
        assert await node.outcome() == "DRAINING"
