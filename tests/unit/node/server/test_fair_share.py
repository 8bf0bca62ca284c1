"""One caller can't keep out the others (P12)."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import pytest
from support.call_server import INTERFACES, SERVICE, CallServer, Interface, call_server
from support.direct import RawDirect, request_frame
from support.polling import poll_until
from support.raw_http2 import UnreadingClient

from ringhold.api.errors import Overloaded
from ringhold.api.limits import KIB, Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.server.admission.fair_share import FairShare

REQUEST = kv_pb2.GetRequest(key=b"k").SerializeToString()
GREEDY = "127.0.0.2"


async def wait_for_overload(served: CallServer, in_flight: int) -> None:
    """Wait until this number of requests is in flight, and others were refused."""

    async def is_overloaded() -> bool:
        counters = served.calls.counters
        return counters.in_flight == in_flight and counters.finished.get((f"{SERVICE}/Get", "OVERLOADED"), 0) > 0

    await poll_until(is_overloaded)


@asynccontextmanager
async def greedy_caller(served: CallServer, interface: Interface, requests: int) -> AsyncIterator[None]:
    """It sends requests from another address, and reads no answer."""
    if interface == "direct":
        async with RawDirect.connected(int(served.address.rpartition(":")[2]), GREEDY) as raw:
            method = raw.hello.methods.index(f"{SERVICE}/Get")
            await raw.write(b"".join(request_frame(number + 1, method, REQUEST, 60) for number in range(requests)))
            yield
    else:
        with UnreadingClient(served.address, window_bytes=0, source=GREEDY) as greedy:
            greedy.ask(f"/{SERVICE}/Get", REQUEST, requests)
            yield


@pytest.mark.parametrize("interface", INTERFACES)
async def test_other_callers_are_served_while_one_is_refused(interface: Interface) -> None:
    """A caller alone can use the whole limit, but not the reserve."""
    gate = asyncio.Event()

    async def answer(request: kv_pb2.GetRequest, deadline: float) -> kv_pb2.GetResponse:
        if request.key == b"k":
            await gate.wait()
        return kv_pb2.GetResponse()

    async with call_server(answer, Limits(requests_in_flight_max=40), implementation=interface) as served:
        async with greedy_caller(served, interface, 200):
            await wait_for_overload(served, in_flight=40)
            for _ in range(10):
                await served.call(kv_pb2.GetRequest(key=b"other").SerializeToString())
        gate.set()


@pytest.mark.parametrize("interface", INTERFACES)
async def test_unread_answers_do_not_keep_out_others(interface: Interface) -> None:
    """They count as requests in flight of the caller that does not read them."""

    async def answer(request: kv_pb2.GetRequest, deadline: float) -> kv_pb2.GetResponse:
        return kv_pb2.GetResponse(value=bytes(8 * KIB))

    limits = Limits(requests_in_flight_max=40)
    async with call_server(answer, limits, implementation=interface) as served, greedy_caller(served, interface, 200):
        await wait_for_overload(served, in_flight=40)
        for _ in range(10):
            await served.call(REQUEST)


def fill(share: FairShare, caller: str, in_flight: int) -> int:
    """Send requests until one is refused. Returns how many were admitted."""
    admitted = 0
    with suppress(Overloaded):
        while True:
            share.admit(caller, in_flight + admitted + 1)
            admitted += 1
    return admitted


def test_the_reserve_is_shared() -> None:
    """Each new caller gets a part of it, and the node never has more requests than the limit and the reserve."""
    share = FairShare(1_000)
    admitted: dict[str, int] = {}
    for caller in ("first", "second", "third", "fourth"):
        admitted[caller] = fill(share, caller, sum(admitted.values()))
    assert admitted == {"first": 1_000, "second": 125, "third": 63, "fourth": 31}
    for caller, count in admitted.items():
        for _ in range(count):
            share.remove(caller)
    share.admit("first", 1_001)
