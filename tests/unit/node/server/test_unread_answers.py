"""Clients that ask for large answers and do not read them (P12)."""

import asyncio
from types import SimpleNamespace

import pytest
from support.call_server import SERVICE, CallServer, call_server, dispatcher_of, plain_caller
from support.polling import poll_until
from support.raw_http2 import UnreadingClient
from support.retained_memory import retained_bytes
from support.virtual_time import eventually

from ringhold.api.errors import InDoubt, Overloaded
from ringhold.api.limits import KIB, MIB, Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.requests.watch.selections import WatchSelection
from ringhold.node.server import watch_call
from ringhold.node.server.methods import KV, METHODS

REQUEST = kv_pb2.GetRequest(key=b"k").SerializeToString()
LIMITS = Limits(unread_answer_bytes_max=4 * MIB)
ANSWERS_KEPT = 4
"""Of 512 KiB each: half of the limit."""


class LargeAnswers:
    """Answers with 512 KiB, and counts the requests."""

    def __init__(self) -> None:
        self.requests = 0

    async def answer(self, request: kv_pb2.GetRequest, deadline: float) -> kv_pb2.GetResponse:
        self.requests += 1
        return kv_pb2.GetResponse(value=bytes(512 * KIB))


def refused(served: CallServer) -> int:
    return served.calls.counters.finished.get((f"{SERVICE}/Get", "OVERLOADED"), 0)


async def wait_for_requests(served: CallServer, in_flight: int, overloaded: int) -> None:
    async def have_arrived() -> bool:
        return (served.calls.counters.in_flight, refused(served)) == (in_flight, overloaded)

    await poll_until(have_arrived)


async def test_unread_answers_are_limited() -> None:
    """They count as in flight. More requests are refused without being processed. Other clients are served."""
    large = LargeAnswers()
    async with call_server(large.answer, LIMITS) as served:
        with UnreadingClient(served.address, window_bytes=0, source="127.0.0.2") as client:
            client.ask(f"/{SERVICE}/Get", REQUEST, ANSWERS_KEPT)
            await wait_for_requests(served, in_flight=ANSWERS_KEPT, overloaded=0)
            client.ask(f"/{SERVICE}/Get", REQUEST, 20)
            await wait_for_requests(served, in_flight=ANSWERS_KEPT, overloaded=20)
            assert large.requests == ANSWERS_KEPT
            for _ in range(10):
                await served.call(REQUEST)
        await wait_for_requests(served, in_flight=0, overloaded=20)
        assert served.calls.counters.unread_answers.bytes == 0


async def test_answers_that_are_ready_at_once_are_limited() -> None:
    """Their size was unknown when the requests were admitted."""
    gate = asyncio.Event()
    large = LargeAnswers()

    async def answer(request: kv_pb2.GetRequest, deadline: float) -> kv_pb2.GetResponse:
        await gate.wait()
        return await large.answer(request, deadline)

    async with call_server(answer, LIMITS) as served:
        with UnreadingClient(served.address, window_bytes=0) as client:
            client.ask(f"/{SERVICE}/Get", REQUEST, 20)
            await wait_for_requests(served, in_flight=20, overloaded=0)
            gate.set()
            await wait_for_requests(served, in_flight=ANSWERS_KEPT, overloaded=20 - ANSWERS_KEPT)


@pytest.mark.parametrize(("kind", "error"), [("get", Overloaded), ("delete", InDoubt)])
async def test_a_batch_without_room_for_its_answer(kind: str, error: type[Exception]) -> None:
    """OVERLOADED means that nothing was applied, so it is no answer to a batch with mutations."""
    caller, releases = plain_caller(), []

    async def run_batch(_request: kv_pb2.BatchRequest, _deadline: float) -> kv_pb2.BatchResponse:
        releases.append(calls.hold(1, caller))  # another response of this caller takes the room meanwhile
        return kv_pb2.BatchResponse(results=[{"get": {"value": bytes(8 * KIB)}}])

    method = METHODS[f"{KV}/Batch"]
    calls = dispatcher_of({method: run_batch}, limits=Limits(unread_answer_bytes_max=1))
    counters = calls.counters
    with pytest.raises(error):
        await calls.call(method, kv_pb2.BatchRequest(operations=[{kind: {}}]), caller, None)
    assert (counters.in_flight, counters.unread_answers.bytes) == (1, 1)
    releases.pop()()
    assert (counters.in_flight, counters.unread_answers.bytes) == (0, 0)


class EndlessWatch:
    """Replaces `Watches` and its stream. There is always a large response."""

    def __init__(self, response_bytes: int = 100 * KIB) -> None:
        self._response_bytes = response_bytes
        self.watchers = {0: SimpleNamespace(selection=WatchSelection("prefix", b""))}
        self.responses = 0

    def open(self, _caller: str) -> "EndlessWatch":
        return self

    def add(self, _request: kv_pb2.WatchRequest) -> None:
        pass

    def close(self) -> None:
        self.watchers.clear()

    async def next_response(self, _hide: object) -> kv_pb2.WatchResponse:
        self.responses += 1
        return kv_pb2.WatchResponse(token=bytes(self._response_bytes))


async def test_a_watch_that_is_not_read_is_ended(monkeypatch: pytest.MonkeyPatch) -> None:
    """Nothing more is fetched for it, and its messages count until they are gone."""
    monkeypatch.setattr(watch_call, "WATCH_UNREAD_S_MAX", 0.1)
    stream = EndlessWatch()

    async def is_ended() -> bool:
        return (f"{SERVICE}/Watch", "OVERLOADED") in served.calls.counters.finished

    async def is_freed() -> bool:
        return served.calls.counters.in_flight == served.calls.counters.unread_answers.bytes == 0

    async with call_server(LargeAnswers().answer, watches=stream) as served:
        with UnreadingClient(served.address, window_bytes=0) as client:
            client.ask(f"/{SERVICE}/Watch", b"", 1)
            await poll_until(is_ended)
            assert stream.responses in {1, 2}
            assert not stream.watchers
            assert served.calls.counters.unread_answers.bytes > 100 * KIB
        await poll_until(is_freed)


@pytest.mark.parametrize("unread_s_max", [0.05, 60], ids=["ended", "cancelled"])
async def test_the_last_response_of_a_watch_is_freed_at_once(
    unread_s_max: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It no longer counts, so it must not wait for the garbage collector."""
    monkeypatch.setattr(watch_call, "WATCH_UNREAD_S_MAX", unread_s_max)
    stream = EndlessWatch(MIB)
    async with call_server(LargeAnswers().answer, watches=stream) as served:
        with retained_bytes() as retained:
            with UnreadingClient(served.address, window_bytes=0) as client:
                client.ask(f"/{SERVICE}/Watch", b"", 1)
                await eventually(lambda: retained() > MIB and (unread_s_max == 60 or not stream.watchers))
            await eventually(lambda: not served.calls.counters.in_flight and retained() < MIB)
