"""Requests that arrive while the event loop is blocked are served, or rejected with a reason."""

import asyncio
from collections import Counter
from contextlib import ExitStack
from typing import Any

import grpc
import pytest
from support.call_server import SERVICE, call_server
from support.polling import poll_until

from ringhold.api._internal.wire.status import from_rpc_error
from ringhold.api.errors import RingholdError
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2

pytestmark = pytest.mark.long

LIMITS = Limits(requests_in_flight_max=500)
CONNECTIONS = 12
CALLS_PER_CONNECTION = LIMITS.streams_per_connection_max - 1
CALLS = CONNECTIONS * CALLS_PER_CONNECTION
"""More than the 3,000 above which the library by itself cancels every call."""

REQUEST = kv_pb2.GetRequest(key=b"k").SerializeToString()
TIMEOUT_S = 60


class Callers:
    """Clients with separate connections, in threads that need no event loop."""

    def __init__(self, address: str, stack: ExitStack) -> None:
        options = (("grpc.use_local_subchannel_pool", 1),)
        channels = [stack.enter_context(grpc.insecure_channel(address, options)) for _ in range(CONNECTIONS)]
        self._methods: list[Any] = [channel.unary_unary(f"/{SERVICE}/Get") for channel in channels]

    def connect(self) -> None:
        self._send_refused()

    def call(self) -> list[Any]:
        """Start requests that have all arrived at the server."""
        calls = [
            method.future(REQUEST, timeout=TIMEOUT_S) for method in self._methods for _ in range(CALLS_PER_CONNECTION)
        ]
        self._send_refused()
        return calls

    def _send_refused(self) -> None:
        """Send a request with too much metadata on each connection: the library answers it without the event loop."""
        too_much = (("filler", "x" * LIMITS.metadata_bytes_max * 2),)
        refused = [method.future(REQUEST, timeout=TIMEOUT_S, metadata=too_much) for method in self._methods]
        assert {call.code() for call in refused} == {grpc.StatusCode.RESOURCE_EXHAUSTED}


def outcome(call: Any) -> str:
    """OK, or the reason of the error that a client raises."""
    error = call.exception()
    if error is None:
        return "OK"
    found: RingholdError = from_rpc_error(error)
    return found.reason


@pytest.mark.exhaustive
async def test_waiting_requests_are_served_or_overloaded_in_aio() -> None:
    """P8: none is cancelled at random, which the library would do with more than 1,000 waiting requests."""
    gate = asyncio.Event()

    async def slow(request: kv_pb2.GetRequest, deadline: float) -> kv_pb2.GetResponse:
        await gate.wait()
        return kv_pb2.GetResponse()

    async with call_server(slow, LIMITS, implementation="aio") as served:
        with ExitStack() as stack:
            callers = Callers(served.address, stack)
            await asyncio.to_thread(callers.connect)
            calls = callers.call()  # on the event loop's thread: nothing is taken before this returns
            assert not any(call.done() for call in calls)
            counters = served.calls.counters
            refused = (f"{SERVICE}/Get", "OVERLOADED")

            async def all_taken() -> bool:
                return counters.in_flight + counters.finished.get(refused, 0) == CALLS

            await poll_until(all_taken, timeout_s=TIMEOUT_S)
            gate.set()
            outcomes = await asyncio.to_thread(lambda: Counter(map(outcome, calls)))
    assert outcomes == {"OK": LIMITS.requests_in_flight_max, "OVERLOADED": CALLS - LIMITS.requests_in_flight_max}
    assert counters.finished[refused] == outcomes["OVERLOADED"]
