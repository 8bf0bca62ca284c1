"""All interfaces pass the lanes of the admission, and operators get through when all else is refused (P13)."""

import asyncio
import gc
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
from support.call_server import INTERFACES, CallServer, Interface, dispatcher_of, serving
from support.polling import poll_until
from support.rest import rest_node
from support.virtual_time import end_tasks

from ringhold.api.errors import Overloaded
from ringhold.api.limits import KIB, Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.server.admission import admission
from ringhold.node.server.admission.admission import TINY_BYTES_MAX, Lane
from ringhold.node.server.dispatcher import Dispatcher
from ringhold.node.server.methods import CLUSTER, KV, METHODS

TIMEOUT_S = 60


async def until(condition: Callable[[], object]) -> None:
    async def holds() -> bool:
        return bool(condition())

    await poll_until(holds)


def stop_lane(lane: Lane, monkeypatch: pytest.MonkeyPatch) -> None:
    """All requests wait, until the limit is raised."""
    lane.concurrency.limit = 0.0
    monkeypatch.setattr(lane.concurrency, "end_interval", lambda *_, **__: None)


@asynccontextmanager
async def node_behind(
    interface: Interface, limits: Limits, served: list[bytes]
) -> AsyncIterator[tuple[Dispatcher, CallServer]]:
    """Set and Status note the keys of their requests."""

    async def answer(request: kv_pb2.SetRequest, deadline: float) -> kv_pb2.SetResponse:
        served.append(request.key)
        return kv_pb2.SetResponse()

    status = replace(METHODS[f"{CLUSTER}/Status"], request_type=kv_pb2.SetRequest)
    calls = dispatcher_of({METHODS[f"{KV}/Set"]: answer, status: answer}, limits=limits)
    async with serving(calls, limits, interface) as (channel, address):
        yield calls, CallServer(calls, [], [], channel, address)


def start_call(channel: CallServer, method: str, key: bytes) -> asyncio.Task[bytes]:
    return asyncio.create_task(channel.call(kv_pb2.SetRequest(key=key).SerializeToString(), TIMEOUT_S, method))


@pytest.mark.parametrize("interface", INTERFACES)
async def test_status_is_served_while_writes_are_refused(interface: Interface, monkeypatch: pytest.MonkeyPatch) -> None:
    """Even for the caller that has used up the limit. A write whose client has gone meanwhile never runs."""
    served: list[bytes] = []
    async with node_behind(interface, Limits(requests_in_flight_max=16), served) as (calls, channel):
        lane = calls.admission.lanes["writes"]
        stop_lane(lane, monkeypatch)
        gone, *waiting = (start_call(channel, f"{KV}/Set", b"%d" % number) for number in range(16))
        await until(lambda: len(lane.waiting) == 16)
        with pytest.raises(Overloaded) as refusal:
            await start_call(channel, f"{KV}/Set", b"refused")
        assert refusal.value.reason == "OVERLOADED"
        await start_call(channel, f"{CLUSTER}/Status", b"status")
        gone.cancel()
        await until(lambda: len(lane.waiting) == 15)
        lane.concurrency.limit = 1.0
        await asyncio.gather(*waiting)
        assert sorted(served) == sorted([b"status", *(b"%d" % number for number in range(1, 16))])
        await until(lambda: calls.counters.in_flight == calls.admission.bytes.used == 0)


@pytest.mark.long
async def test_grpc_refuses_before_it_receives(monkeypatch: pytest.MonkeyPatch) -> None:
    """Such a call is counted, and freed without the garbage collector. A tiny write may wait behind another."""
    served: list[bytes] = []
    large, method = bytes(2 * TINY_BYTES_MAX), f"{KV}/Set"
    async with node_behind("nghttp2", Limits(streams_per_connection_max=8), served) as (calls, channel):
        lane = calls.admission.lanes["writes"]
        stop_lane(lane, monkeypatch)
        monkeypatch.setattr(admission, "PATIENT_TIMEOUT_S", TIMEOUT_S + 1)  # or the calls would wait as a burst
        tiny = start_call(channel, method, b"tiny")
        await until(lambda: len(lane.waiting) == 1)
        waiting = [start_call(channel, method, large)]
        await until(lambda: len(lane.waiting) == 2)
        monkeypatch.setattr(lane.concurrency, "drain_s", lambda _: 5.0)
        second_tiny = start_call(channel, method, b"tiny")
        await until(lambda: len(lane.waiting) == 3)
        await end_tasks([tiny, second_tiny])
        await until(lambda: len(lane.waiting) == 1)

        with monkeypatch.context() as patch:
            patch.setattr(calls, "call", None)  # a request that is received would fail in another way
            gc.disable()
            try:
                for _ in range(100):
                    with pytest.raises(Overloaded) as refusal:
                        await start_call(channel, method, large)
            finally:
                gc.enable()
        assert refusal.value.details == {"retry_after_ms": "150"}
        assert calls.counters.finished[method, "OVERLOADED"] == lane.refused["wait"] == 100
        lane.concurrency.limit = 1.0
        await asyncio.gather(*waiting)
        assert served == [large]


async def test_rest_waits_and_is_refused_like_grpc(monkeypatch: pytest.MonkeyPatch) -> None:
    """A refusal says when to retry, Gets do not wait, and a write whose client has gone never runs."""
    async with rest_node(limits=Limits(request_bytes_in_flight_max=64 * KIB)) as node:
        lane = node.calls.admission.lanes["writes"]
        stop_lane(lane, monkeypatch)
        async with node.connect() as client:
            client.send("PUT /v1/kv/gone", bytes(32 * KIB), ["Ringhold-Timeout: 60s"])
            await until(lambda: lane.waiting)
            refused = await node.ask("PUT /v1/kv/refused", bytes(32 * KIB))
            assert (refused.problem, refused.headers["Retry-After"]) == ((429, "OVERLOADED"), "1")
            client.writer.transport.abort()
            await asyncio.sleep(0)  # closes the socket, so that the node learns of it before the next request
        assert (await node.ask("GET /v1/kv/gone")).status == 404
        lane.concurrency.limit = 1.0
        await until(lambda: node.is_idle and not node.calls.admission.bytes.used)
        assert (await node.ask("GET /v1/kv/gone")).status == 404
        assert node.calls.counters.finished[f"{KV}/Set", "TIMED_OUT"] == 1


@pytest.mark.long
async def test_a_burst_on_one_channel_waits() -> None:
    """The client queues the calls beyond the limit of a connection, and none of them is refused."""
    served: list[bytes] = []
    async with node_behind("nghttp2", Limits(), served) as (_, channel):
        await asyncio.gather(*(start_call(channel, f"{KV}/Set", b"%d" % number) for number in range(5_000)))
        assert len(served) == 5_000
