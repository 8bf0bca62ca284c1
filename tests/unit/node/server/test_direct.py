"""The node's end of direct connections. test_calls.py and test_overloaded_calls.py have what all interfaces share."""

import asyncio
from contextlib import closing
from hashlib import sha256

import pytest
from google.rpc.status_pb2 import Status
from support.call_server import dispatcher_of
from support.direct import RawDirect, direct_server, request_frame
from support.polling import poll_until

from ringhold.api.limits import KIB, MIB, Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.wire import frames
from ringhold.core.wire.frames import encode_frame
from ringhold.core.wire.status import from_status
from ringhold.node.base.memory_budget import MemoryBudget
from ringhold.node.server.direct import connection
from ringhold.node.server.methods import KV, METHODS
from ringhold.ring.access import AccessRules, Grant, Right, Role, Token, User

GET = f"{KV}/Get"


def get(key: bytes) -> bytes:
    return kv_pb2.GetRequest(key=key).SerializeToString()


class Answers:
    """A key is the size of its value. The key `wait` waits for `gate`."""

    def __init__(self, **given) -> None:
        self.gate, self.keys, self.cancelled = asyncio.Event(), [], 0
        self.calls = dispatcher_of({METHODS[GET]: self.answer}, **given)

    async def answer(self, request: kv_pb2.GetRequest, _deadline: float) -> kv_pb2.GetResponse:
        self.keys.append(request.key)
        if request.key != b"wait":
            return kv_pb2.GetResponse(value=bytes(int(request.key)))
        try:
            await self.gate.wait()
        except asyncio.CancelledError:
            self.cancelled += 1
            raise
        return kv_pb2.GetResponse()


async def until(condition) -> None:
    async def holds() -> bool:
        return bool(condition())

    await poll_until(holds)


async def is_closed(raw: RawDirect) -> bool:
    try:
        await raw.next_frame()
    except ConnectionError:
        return True
    return False


async def test_every_unary_method_is_offered() -> None:
    """So a new row of the table needs nothing for direct connections."""
    calls = dispatcher_of(dict.fromkeys(METHODS.values()))
    async with direct_server(calls) as served, RawDirect.connected(served.port) as raw:
        assert set(METHODS) - set(raw.hello.methods) == {
            name for name, method in METHODS.items() if method.kind in {"stream", "watch"}
        }
        await raw.write(request_frame(1, len(raw.hello.methods), b""))
        assert from_status(Status.FromString((await raw.next_frame())[4])).reason == "UNIMPLEMENTED"


async def test_pipelined_requests_are_all_answered() -> None:
    """More than a turn takes, behind one that waits, and with a ping between them."""
    answers = Answers()
    async with direct_server(answers.calls) as served, RawDirect.connected(served.port) as raw:
        others = b"".join(request_frame(number, 0, get(b"1")) for number in range(2, 500))
        await raw.write(request_frame(1, 0, get(b"wait")) + encode_frame(frames.PING) + others)
        assert (await raw.next_frame())[1] == frames.PONG
        assert [(await raw.next_frame())[0] for _ in range(498)] == [*range(2, 500)]
        answers.gate.set()
        assert (await raw.next_frame())[:2] == (1, frames.RESPONSE)


@pytest.mark.parametrize(
    "sent",
    [
        encode_frame(99),
        encode_frame(frames.RESPONSE, 1),
        encode_frame(frames.HEADERS, 0, b'{"a": 1}'),
        encode_frame(frames.HEADERS, 0, b'[["a", "%b"]]' % (b"x" * 65 * KIB)),
        request_frame(0, 0, get(b"1")),
        frames.HEAD.pack(2 * MIB, 1, frames.REQUEST, 0, 0),
    ],
    ids=["unknown kind", "kind of a node", "headers of another form", "large headers", "old number", "large body"],
)
async def test_an_invalid_frame_closes_the_connection(sent: bytes) -> None:
    """The handlers of its other calls are cancelled, and nothing stays counted."""
    answers = Answers()
    async with direct_server(answers.calls) as served, RawDirect.connected(served.port) as raw:
        await raw.write(request_frame(1, 0, get(b"wait")) + sent)
        assert await is_closed(raw)
        counters = answers.calls.counters
        await until(lambda: (answers.cancelled, counters.in_flight, counters.direct_connections) == (1, 0, 0))


async def test_rights_follow_the_headers_and_the_rules() -> None:
    """A connection is served as the user of its last headers, and only while the token is valid."""
    role = Role("ones", (Grant(Right.READ, b"1"),))
    rules = [
        AccessRules((User("root", ("admin",)), User("u", ("ones",))), (role,), (Token(sha256(b"t").digest(), "u"),))
    ]
    answers, token = Answers(rules=lambda: rules[-1]), [("authorization", "Bearer t")]
    async with direct_server(answers.calls) as served, RawDirect.connected(served.port) as raw:

        async def reason_of(number: int, key: bytes) -> str:
            await raw.write(request_frame(number, 0, get(key)))
            _, kind, _, _, body = await raw.next_frame()
            return "OK" if kind == frames.RESPONSE else from_status(Status.FromString(body)).reason

        assert await reason_of(1, b"1") == "UNAUTHENTICATED"
        await raw.write(frames.encode_headers(token))
        assert [await reason_of(2, b"1"), await reason_of(3, b"2")] == ["OK", "PERMISSION_DENIED"]
        rules.append(AccessRules(rules[0].users, rules[0].roles, ()))
        assert [await reason_of(4, b"1"), await reason_of(5, b"1")] == ["UNAUTHENTICATED"] * 2
        rules.pop()
        assert await reason_of(6, b"1") == "OK"
        await raw.write(frames.encode_headers([]))
        assert await reason_of(7, b"1") == "UNAUTHENTICATED"
        assert answers.keys == [b"1", b"1"]


async def test_unread_responses_are_limited_and_small_ones_overtake() -> None:
    """Large ones count until they are written, further ones are refused, and other callers are served meanwhile."""
    limits = Limits(unread_answer_bytes_max=64 * MIB)
    answers, count = Answers(limits=limits), 40
    counters = answers.calls.counters
    async with direct_server(answers.calls, limits) as served:
        async with RawDirect.connected(served.port, "127.0.0.2") as raw, RawDirect.connected(served.port) as other:
            await raw.write(b"".join(request_frame(number + 1, 0, get(b"%d" % (2 * MIB))) for number in range(count)))
            await until(lambda: sum(counters.finished.values()) == count)
            assert counters.finished[GET, "OVERLOADED"] > 0
            assert counters.in_flight == 16  # half of the limit
            await other.call(GET, get(b"%d" % (8 * KIB)))
            while (await raw.next_frame())[1] == frames.RESPONSE:
                pass
            assert counters.in_flight > 8, "the refusals came before most of the large responses"
        await until(lambda: counters.in_flight == counters.unread_answers.bytes == 0)


async def test_a_client_that_does_not_read_is_not_read() -> None:
    """Its requests wait in the sockets, and are served when it reads again."""
    answers, count = Answers(), 3_000
    async with direct_server(answers.calls) as served, RawDirect.connected(served.port) as raw:
        (served_connection,) = served.interface._connections
        served_connection.pause_writing()
        writing = asyncio.create_task(raw.write(b"".join(request_frame(n + 1, 0, get(b"100")) for n in range(count))))
        await until(lambda: served_connection._outbox.small_bytes >= connection.UNSENT_BYTES_MAX)
        assert len(answers.keys) < count / 4
        served_connection.resume_writing()
        assert [(await raw.next_frame())[0] for _ in range(count)] == [*range(1, count + 1)]
        await writing


async def test_unfinished_frames_share_a_limit() -> None:
    """A connection that holds too much of it is closed."""
    memory = MemoryBudget(4 * MIB)
    async with direct_server(Answers().calls, memory=memory) as served, RawDirect.connected(served.port) as raw:
        await raw.write(request_frame(1, 0, bytes(60 * KIB))[:-1])
        assert memory.unfinished_http_bytes / 4 < 60 * KIB
        assert await is_closed(raw)


@pytest.mark.parametrize("state", ["unfinished", "unread", "idle", "old"])
async def test_connections_have_time_limits(state: str) -> None:
    """One that is stalled is closed. One that is idle or old gets a goodbye."""
    async with direct_server(Answers().calls) as served, RawDirect.connected(served.port) as raw:
        (checked,), now = served.interface._connections, asyncio.get_running_loop().time()
        if state == "unfinished":
            await raw.write(b"\0")
            await until(lambda: checked._reader.unread_bytes)
        elif state == "unread":
            checked.pause_writing()
        checked._has_progressed = state == "old"
        seconds = {"idle": frames.IDLE_S_MAX, "old": frames.AGE_S_MAX}.get(state, connection.STALLED_S_MAX)
        checked.check_times(now + seconds + 120)
        if state in {"idle", "old"}:
            assert (await raw.next_frame())[1] == frames.GOODBYE
        assert await is_closed(raw)


async def test_a_node_that_stops_completes_what_it_has_accepted() -> None:
    """Its goodbye names the last such request. Later ones are not processed."""
    answers = Answers()
    async with direct_server(answers.calls) as served, RawDirect.connected(served.port) as raw:
        await raw.write(request_frame(1, 0, get(b"wait")))
        await until(lambda: answers.keys)
        stopping = asyncio.create_task(served.interface.stop(60))
        assert (await raw.next_frame())[:2] == (1, frames.GOODBYE)
        await raw.write(request_frame(2, 0, get(b"1")))
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        answers.gate.set()
        assert (await raw.next_frame())[:2] == (1, frames.RESPONSE)
        assert await is_closed(raw)
        await stopping
        assert answers.keys == [b"wait"]


@pytest.mark.parametrize("is_accepting", [True, False])
async def test_the_port_still_serves_http(is_accepting: bool) -> None:
    """Also a request that begins like the preamble. If the setting is off, the preamble is just such a request."""
    async with direct_server(Answers().calls, is_accepting=is_accepting) as served:
        reader, writer = await asyncio.open_connection("127.0.0.1", served.port)
        request = frames.PREAMBLE.replace(b"v1", b"v2") if is_accepting else frames.PREAMBLE
        for piece in (request[:5], request[5:]):
            writer.write(piece)
            await asyncio.sleep(0)
        assert (await reader.read()).startswith(b"HTTP/1.1 404")
        writer.close()


async def test_a_connection_without_a_request_ends_with_the_server(monkeypatch: pytest.MonkeyPatch) -> None:
    """It belongs neither to aiohttp nor to the direct interface yet."""
    monkeypatch.setattr("ringhold.node.server.http_connections.FIRST_REQUEST_S_MAX", 600)
    async with direct_server(Answers().calls) as served:
        reader, writer = await asyncio.open_connection("127.0.0.1", served.port)
        async with RawDirect.connected(served.port):  # it is accepted after the first one
            pass
    with closing(writer):
        assert await asyncio.wait_for(reader.read(), 60) == b""
