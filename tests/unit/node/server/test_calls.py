"""Handling of requests over gRPC and direct connections: admission, parsing, deadlines, errors and counters."""

import asyncio
from types import SimpleNamespace
from typing import cast

import pytest
from aiohttp import web
from support.call_server import CLUSTER_ID, INTERFACES, SERVICE, Interface, call_server, dispatcher_of, plain_caller
from support.polling import poll_until

from ringhold.api.errors import (
    CLUSTER_ID_KEY,
    ClusterMismatch,
    InDoubt,
    InvalidRequest,
    KeyNotFound,
    Overloaded,
    Unavailable,
)
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.base.runtime.clock import BootClock
from ringhold.node.node import RunningNode
from ringhold.node.server.dispatcher import RESPONSE_MARGIN_S
from ringhold.node.server.http import health_check, live
from ringhold.node.server.methods import KV, METHODS
from ringhold.node.state.storage.engine import EngineFailed


class StoppedClock:
    """A clock that does not advance."""

    def __init__(self, now_s: float) -> None:
        self._now_s = now_s

    def now(self) -> float:
        return self._now_s

    async def sleep(self, seconds: float) -> None:
        raise AssertionError(f"nothing waits {seconds} s here")


REQUEST = kv_pb2.GetRequest(key=b"k").SerializeToString()


@pytest.fixture(params=INTERFACES)
def interface(request: pytest.FixtureRequest) -> Interface:
    return request.param


async def echo(request: kv_pb2.GetRequest, deadline: float) -> kv_pb2.GetResponse:
    return kv_pb2.GetResponse(value=request.key)


async def test_successful_request(interface: Interface) -> None:
    """The response is unchanged, and the metrics count it as OK."""
    async with call_server(echo, implementation=interface) as served:
        assert kv_pb2.GetResponse.FromString(await served.call(REQUEST)).value == b"k"
        assert served.calls.counters.finished == {("test.KV/Get", "OK"): 1}
        assert served.calls.counters.in_flight == 0


async def test_error_reaches_the_client(interface: Interface) -> None:
    """The client receives reason, message and details, and the node continues."""

    async def missing(request: kv_pb2.GetRequest, deadline: float) -> kv_pb2.GetResponse:
        raise KeyNotFound("KEY_NOT_FOUND", "there is no record under this key", {"partition": "7"})

    async with call_server(missing, implementation=interface) as served:
        with pytest.raises(KeyNotFound, match="no record") as caught:
            await served.call(REQUEST)
        assert caught.value.details == {"partition": "7"}
        assert served.failures == []
        assert served.calls.counters.finished == {("test.KV/Get", "KEY_NOT_FOUND"): 1}


@pytest.mark.parametrize("error", [ZeroDivisionError("a bug"), EngineFailed("the disk")])
async def test_only_fatal_errors_of_a_request_stop_the_node(error: Exception, interface: Interface) -> None:
    """P11: all others are reported with the name of the method. The client can't know what was applied."""

    async def broken(request: kv_pb2.GetRequest, deadline: float) -> kv_pb2.GetResponse:
        raise error

    async with call_server(broken, implementation=interface) as served:
        with pytest.raises(InDoubt, match="its log has the error"):
            await served.call(REQUEST)
        is_fatal = isinstance(error, EngineFailed)
        assert served.failures == ([("test.KV/Get", error)] if is_fatal else [])
        assert served.request_errors == ([] if is_fatal else [("test.KV/Get", error)])
        assert served.calls.counters.in_flight == 0


async def test_node_that_is_not_ready_rejects_requests(interface: Interface) -> None:
    """It does not parse the message. Nothing is applied, so the client can use another node."""

    def not_ready() -> None:
        raise Unavailable("NOT_READY", "this node does not serve yet: it waits for b")

    async with call_server(echo, check_ready=not_ready, implementation=interface) as served:
        with pytest.raises(Unavailable, match="waits for b"):
            await served.call(b"\xff\xff")


async def test_malformed_and_large_messages_are_rejected(interface: Interface) -> None:
    """P9: the client receives a reason instead of a bare status."""
    async with call_server(echo, Limits(message_bytes_max=1_000), implementation=interface) as served:
        for encoded, reason in ((b"\xff\xff\xff", "MESSAGE_MALFORMED"), (bytes(1_001), "MESSAGE_TOO_LARGE")):
            with pytest.raises(InvalidRequest) as caught:
                await served.call(encoded)
            assert caught.value.reason == reason
        assert served.failures == []


async def test_requests_for_another_cluster_are_refused(interface: Interface) -> None:
    """P10: the handler does not run. A caller that names no cluster is served."""
    async with call_server(echo, implementation=interface) as served:
        await served.call(REQUEST, headers=((CLUSTER_ID_KEY, CLUSTER_ID),))
        await served.call(REQUEST)
        with pytest.raises(ClusterMismatch) as caught:
            await served.call(REQUEST, headers=((CLUSTER_ID_KEY, "another"),))
        assert caught.value.details == {"node_cluster_id": CLUSTER_ID, "client_cluster_id": "another"}
        assert served.calls.counters.finished[f"{SERVICE}/Get", "CLUSTER_MISMATCH"] == 1


async def test_requests_over_the_limit_are_rejected(interface: Interface) -> None:
    """P8: they do not wait. Every request that ends makes room, also if it fails."""
    gate = asyncio.Event()

    async def slow(request: kv_pb2.GetRequest, deadline: float) -> kv_pb2.GetResponse:
        await gate.wait()
        return kv_pb2.GetResponse()

    async with call_server(slow, Limits(requests_in_flight_max=2), implementation=interface) as served:
        counters = served.calls.counters

        async def full() -> bool:
            return counters.in_flight == 2

        async def empty() -> bool:
            return counters.in_flight == 0

        waiting = [asyncio.ensure_future(served.call(REQUEST)) for _ in range(2)]
        await poll_until(full)
        with pytest.raises(Overloaded) as caught:
            await served.call(REQUEST)
        assert int(caught.value.details["retry_after_ms"]) > 0
        for call in waiting:
            call.cancel()
        await poll_until(empty)
        gate.set()
        await served.call(REQUEST)
        assert served.failures == []


async def test_a_storm_of_cancellations_leaves_nothing_behind(interface: Interface) -> None:
    """Calls are cancelled before, while and after their handlers begin, and the connection stays usable."""

    async def answer(request: kv_pb2.GetRequest, deadline: float) -> kv_pb2.GetResponse:
        if request.key == b"wait":
            await asyncio.Event().wait()
        return kv_pb2.GetResponse()

    async def cancel_one(number: int) -> None:
        request = kv_pb2.GetRequest(key=b"wait" if number % 2 else b"k").SerializeToString()
        call = asyncio.create_task(served.call(request, None))
        for _ in range(number % 7):
            await asyncio.sleep(0)
        call.cancel()
        await asyncio.gather(call, return_exceptions=True)

    async def is_empty() -> bool:
        return served.calls.counters.in_flight == 0

    async with call_server(answer, implementation=interface) as served:
        for _ in range(3):
            await served.call(REQUEST)
            await asyncio.gather(*map(cancel_one, range(70)))
        await served.call(REQUEST)
        await poll_until(is_empty)
        assert served.failures == served.request_errors == []


async def test_the_timeout_of_a_call_reaches_its_handler(interface: Interface) -> None:
    """It replaces the default of 10 s."""
    clock, deadlines = BootClock(), []

    async def answer(request: kv_pb2.GetRequest, deadline: float) -> kv_pb2.GetResponse:
        deadlines.append(deadline)
        return kv_pb2.GetResponse()

    async with call_server(answer, implementation=interface) as served:
        sent_at = clock.now()
        await served.call(REQUEST, 40.0)
        assert sent_at + 39 < deadlines[0] < clock.now() + 41  # gRPC rounds timeouts


@pytest.mark.parametrize(
    ("timeout_s", "allowed_s", "margin_s"),
    [
        (2.0, 2.0, RESPONSE_MARGIN_S),
        (0.2, 0.2, 0.02),
        (None, 10.0, RESPONSE_MARGIN_S),
        (600.0, 60.0, RESPONSE_MARGIN_S),
    ],
    ids=["the caller's", "a short one", "none given", "too long"],
)
async def test_deadline_leaves_time_for_the_response(
    timeout_s: float | None, allowed_s: float, margin_s: float
) -> None:
    """It is shortly before that of the client. There is a default and a maximum."""
    now, method = 1_000.0, METHODS[f"{KV}/Get"]

    async def check_deadline(_request: kv_pb2.GetRequest, deadline: float) -> kv_pb2.GetResponse:
        assert deadline == pytest.approx(now + allowed_s - margin_s)
        return kv_pb2.GetResponse()

    calls = dispatcher_of({method: check_deadline}, clock=StoppedClock(now))
    assert await calls.call(method, REQUEST, plain_caller(), timeout_s) == b""


@pytest.mark.parametrize(
    ("ready", "draining", "waiting_for", "status", "text"),
    [
        (True, False, "", 200, "ready"),
        (False, True, "", 503, "not ready: draining"),
        (False, False, "it waits for b", 503, "not ready: it waits for b"),
        (False, False, "", 503, "not ready: starting"),
    ],
)
async def test_readiness_returns_status_and_reason(
    ready: bool, draining: bool, waiting_for: str, status: int, text: str
) -> None:
    """The status is for orchestrators, the reason for operators."""
    bootstrap = SimpleNamespace(waiting_for=waiting_for)
    membership = SimpleNamespace(bootstrap=bootstrap)
    node = SimpleNamespace(_is_serving=ready, _is_left_behind=False, is_draining=draining, membership=membership)
    node.replication = SimpleNamespace(liveness=SimpleNamespace(is_cut_off=False))
    node.topology_contact = SimpleNamespace(are_rules_current=lambda: True)
    request = cast("web.Request", None)
    answer = await health_check("ready", lambda: RunningNode.reason_not_ready(node))(request)
    assert isinstance(answer, web.Response)
    assert (answer.status, answer.text) == (status, text + "\n")
    assert (await live(request)).status == 200
