"""The limits of the gRPC server. Each is tested with the nearest client that it must let through (P12)."""

import asyncio
import gzip
import zlib
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from types import SimpleNamespace

import grpc
import pytest
from grpc_reflection.v1alpha.reflection_pb2 import ServerReflectionRequest
from support.call_server import dispatcher_of
from support.grpc_servers import SERVICE, add_service, echo, echo_all
from support.http2 import (
    ACK,
    CANCEL,
    CLOSED_WINDOWS,
    DATA,
    END_HEADERS,
    END_STREAM,
    GOAWAY,
    HEADERS,
    PING,
    RST_STREAM,
    SETTINGS,
    WINDOW_UPDATE,
    http_connection,
    literal,
    prefix,
)
from support.polling import poll_until
from support.retained_memory import retained_bytes

from ringhold.api.limits import KIB, MIB, Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.server.grpc.services import client_services
from ringhold.node.server.grpc.standard_services import add_standard_services
from ringhold.node.server.http2 import connection
from ringhold.node.server.http2.call import CALL_BYTES
from ringhold.node.server.http2.config import Http2Config
from ringhold.node.server.http2.headers import JOINING_COMMAS_MAX
from ringhold.node.server.http2.server import Http2Server, wait_until
from ringhold.node.server.methods import KV, METHODS

GET, ECHO, ECHO_ALL = f"/{KV}/Get", f"/{SERVICE}/Echo", f"/{SERVICE}/EchoAll"
REQUEST = kv_pb2.GetRequest(key=b"k").SerializeToString()
OK, RESOURCE_EXHAUSTED, UNIMPLEMENTED, INTERNAL = 0, 8, 12, 13

pytestmark = pytest.mark.timeout(60)


async def repeat_key(request, _deadline):
    return kv_pb2.GetResponse(value=request.key)


async def metadata_of(_, context):
    return repr([each for each in context.invocation_metadata() if each[0].startswith("x-")]).encode()


async def large(_request, _context):
    return bytes(2 * MIB)


@asynccontextmanager
async def server_with(limits=None, **settings):
    """Afterwards nothing may remain counted."""
    server, dispatcher = (
        Http2Server(Http2Config(**settings)),
        dispatcher_of({METHODS[GET[1:]]: repeat_key}, limits=limits or Limits()),
    )
    server.add_generic_rpc_handlers(client_services(dispatcher))
    add_service(server, unary={"Echo": echo, "Metadata": metadata_of, "Large": large}, stream={"EchoAll": echo_all})
    health = await add_standard_services(server)
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    pool = server.state.pool
    try:
        yield SimpleNamespace(server=server, port=port, pool=pool, counters=dispatcher.counters, health=health)
    finally:
        await server.stop(0)
    assert pool.client_memory.used_bytes == pool.anonymous_memory.used_bytes == dispatcher.counters.in_flight == 0


async def acknowledge_settings(client):
    """From then on the server's windows apply."""
    client.send(SETTINGS, flags=ACK)
    await client.sync()


def statuses(frames):
    return {each.stream: int(each.headers["grpc-status"]) for each in frames if "grpc-status" in each.headers}


async def test_unfinished_requests_of_one_caller_leave_room_for_others():
    """It gets three quarters of the memory. The calls that it could keep are still served."""
    request = kv_pb2.GetRequest(key=bytes(30 * KIB)).SerializeToString()
    streams = range(1, 41, 2)
    async with server_with(call_bytes_max=400 * KIB) as served, http_connection(served.port) as greedy:
        for stream in streams:
            greedy.call(stream, GET)
            greedy.data(stream, prefix(len(request)) + request[:-1])
        refused = statuses(await greedy.sync())
        assert set(refused.values()) == {RESOURCE_EXHAUSTED}
        assert served.counters.finished[GET[1:], "OVERLOADED"] == len(refused) == 13
        async with http_connection(served.port, source="127.0.0.2") as other:
            other.call(1, GET)
            other.message(1, request)
            assert (await other.status())[1] == OK
        greedy.data(1, request[-1:], is_last=True)
        assert (await greedy.status())[:2] == (1, OK)


async def test_anonymous_calls_do_not_take_the_memory_of_clients():
    async with server_with(anonymous_call_bytes_max=8 * CALL_BYTES) as served, http_connection(served.port) as client:
        for stream in range(1, 21, 2):
            client.call(stream, ECHO_ALL)
        assert len(statuses(await client.sync())) == 5
        client.call(21, GET)
        client.data(21, prefix(len(REQUEST)))
        client.data(21, REQUEST, is_last=True)
        assert (await client.status())[:2] == (21, OK)


async def test_only_anonymous_messages_must_be_small():
    async with server_with(anonymous_message_bytes_max=2) as served, http_connection(served.port) as client:
        for stream, path in ((1, ECHO), (3, GET)):
            client.call(stream, path)
            client.data(stream, prefix(len(REQUEST)))
            client.data(stream, REQUEST, is_last=True)
        assert statuses(await client.sync()) == {1: RESOURCE_EXHAUSTED, 3: OK}


@pytest.mark.long
async def test_large_messages_take_turns():
    """A burst that exceeds the memory several times waits in the client."""
    request = kv_pb2.GetRequest(key=bytes(MIB)).SerializeToString()
    async with server_with(call_bytes_max=8 * MIB) as served, http_connection(served.port) as client:
        await acknowledge_settings(client)
        for stream in (1, 3, 5):
            client.call(stream, GET)
            client.data(stream, prefix(len(request)))
        assert [each.stream for each in await client.sync() if each.kind == WINDOW_UPDATE] == [1]
        client.send(RST_STREAM, CANCEL, stream=1)
        assert (await client.frame_of(WINDOW_UPDATE)).stream == 3
        client.disconnect()
        async with grpc.aio.insecure_channel(f"127.0.0.1:{served.port}") as channel:
            calls = [channel.unary_unary(GET)(request) for _ in range(24)]
            assert {await call.code() for call in calls} == {grpc.StatusCode.OK}


async def test_a_stream_of_any_message_sizes_never_lacks_window():
    sizes = [30_000, 32_762, 32_763, 1, 65_530, 65_531, 40_000, 200_000, 190_000, 199_999, 0, 400_001]
    async with server_with() as served, grpc.aio.insecure_channel(f"127.0.0.1:{served.port}") as channel:
        call = channel.stream_stream(ECHO_ALL)(bytes(size) for size in sizes)
        assert [len(message) async for message in call] == sizes


async def test_a_slow_message_ends_its_call_but_an_idle_stream_stays():
    async with server_with(message_s_max=0.05) as served, http_connection(served.port) as client:
        client.call(1, ECHO_ALL)
        client.call(3, ECHO_ALL)
        client.data(3, b"\0")
        client.call(5, GET)
        ended = {await client.status() for _ in range(2)}
        assert ended == {(stream, RESOURCE_EXHAUSTED, "the request did not arrive in time") for stream in (3, 5)}
        client.message(1, b"late")
        assert (await client.frame_of(DATA)).payload.endswith(b"late")


async def test_a_response_that_is_never_read_is_cancelled():
    async with server_with(unread_s_max=0.05) as served, http_connection(served.port, CLOSED_WINDOWS) as client:
        client.call(1, GET)
        client.message(1, REQUEST)
        assert (await client.frame_of(RST_STREAM)).payload == CANCEL
        assert served.counters.unread_answers.bytes == 0


async def test_a_closed_connection_frees_its_unread_responses_at_once():
    """They no longer count, so they must not wait for the garbage collector to break a reference cycle."""
    async with server_with() as served, http_connection(served.port, CLOSED_WINDOWS) as client:
        with retained_bytes() as retained:
            client.call(1, f"/{SERVICE}/Large")
            client.message(1, b"")
            await client.frame_of(HEADERS)
            assert retained() > MIB
            (_still_referenced,) = connections = served.server.state.connections
            client.disconnect()
            await wait_until(lambda: not connections)
            assert retained() < MIB


async def test_small_unread_responses_make_the_node_refuse_further_requests():
    """None of them is lost, even if the caller has no memory left for its requests."""
    limits = Limits(unread_answer_bytes_max=160 * KIB)
    async with server_with(limits, call_bytes_max=1) as served, http_connection(served.port, CLOSED_WINDOWS) as client:
        frames = []
        for stream in range(1, 17, 2):
            client.call(stream, GET)
            client.message(stream, REQUEST)
            frames += await client.sync()
        assert statuses(frames) == dict.fromkeys((11, 13, 15), RESOURCE_EXHAUSTED)
        for stream in range(1, 11, 2):
            client.send(WINDOW_UPDATE, (100).to_bytes(4, "big"), stream=stream)
            assert (await client.status())[:2] == (stream, OK)


async def test_unread_responses_of_anonymous_calls_are_cancelled():
    async with (
        server_with(anonymous_call_bytes_max=8 * CALL_BYTES) as served,
        http_connection(served.port, CLOSED_WINDOWS) as client,
    ):
        describe = ServerReflectionRequest(file_containing_symbol=KV).SerializeToString()
        for stream in range(1, 9, 2):
            client.call(stream, "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo")
            client.message(stream, describe)
        assert (await client.frame_of(RST_STREAM)).payload == CANCEL


async def test_a_deadline_counts_from_the_arrival_of_its_own_call(monkeypatch):
    """Also on a connection that still has earlier input waiting for its turn."""
    async with server_with() as served, http_connection(served.port) as client:
        await client.sync()
        (own,) = served.server.state.connections

        async def input_ends_with(data):
            return bytes(own._input).endswith(data)

        monkeypatch.setattr(own, "_will_take_turn", True)
        client.send(PING, bytes(8))
        await poll_until(partial(input_ends_with, bytes(8)))
        own._received_at -= 60
        client.call(1, GET, [("grpc-timeout", "30S")])
        client.message(1, REQUEST)
        await poll_until(partial(input_ends_with, REQUEST))
        served.server.state.scheduler.wait(own._take_turn)
        assert (await client.status())[1] == OK


async def test_the_calls_left_after_a_drain_end_with_a_status():
    """The server then waits for the client to disconnect, which shows that it has read all responses."""
    async with server_with() as served, grpc.aio.insecure_channel(f"127.0.0.1:{served.port}") as channel:
        watch = channel.unary_stream("/grpc.health.v1.Health/Watch")(b"")
        await watch.read()
        await served.server.drain()
        served.server.end_calls()
        assert await watch.code() is grpc.StatusCode.UNAVAILABLE
        await served.server.stop(600)


async def test_a_status_waits_for_the_window_that_a_message_has_used_up():
    """The reset that tells a client to stop sending must not overtake it."""
    async with server_with() as served, http_connection(served.port, CLOSED_WINDOWS) as client:
        client.call(1, ECHO_ALL)
        client.send(WINDOW_UPDATE, (6).to_bytes(4, "big"), stream=1)
        client.message(1, b"x", is_last=False)
        await client.frame_of(DATA)
        client.data(1, b"\7\0\0\0\0")
        assert await client.sync() == []
        client.send(WINDOW_UPDATE, (6).to_bytes(4, "big"), stream=1)
        assert (await client.status())[:2] == (1, INTERNAL)
        assert (await client.frame_of(RST_STREAM)).payload == bytes(4)


async def test_a_health_watch_that_is_not_read_delays_no_other():
    watch = "/grpc.health.v1.Health/Watch"
    async with (
        server_with() as served,
        http_connection(served.port, CLOSED_WINDOWS) as unread,
        http_connection(served.port) as client,
    ):
        for each in (unread, client):
            each.call(1, watch)
            each.message(1, b"")
            await each.frame_of(HEADERS)
        assert (await client.frame_of(DATA)).payload.endswith(b"\2")
        await served.health.set_ready(True)
        assert (await client.frame_of(DATA)).payload.endswith(b"\1")


async def test_too_much_metadata_fails_only_its_call():
    async with server_with(header_bytes_max=64 * KIB) as served, http_connection(served.port) as client:
        for stream, size in ((1, 64 * KIB), (3, 300 * KIB), (5, 63 * KIB)):
            client.call(stream, GET, [("x-large", "x" * size)])
            client.message(stream, REQUEST)
        assert statuses(await client.sync()) == {1: RESOURCE_EXHAUSTED, 3: RESOURCE_EXHAUSTED, 5: OK}


async def test_unfinished_headers_count_as_buffers():
    """They are not authenticated yet. A connection may have a quarter of the memory."""
    async with server_with(buffer_bytes_max=40 * KIB) as served, http_connection(served.port) as client:
        client.call(1, GET, [("x-large", "x" * 4 * KIB)])  # it fits even if a turn ends within it
        client.message(1, REQUEST)
        assert (await client.status())[1] == OK
        client.send(HEADERS, literal("x-large", "x" * 15 * KIB), stream=3)
        await wait_until(lambda: not served.server.state.connections)


@pytest.mark.parametrize(
    ("headers", "bytes_min"),
    [([("x-wide", "x" * 10_000 + "🙂".encode().decode("latin-1"))], 40_000), ([("x-a", "bc")] * 400, 60_000)],
    ids=["four bytes per character", "short fields"],
)
async def test_large_headers_count_with_the_memory_that_they_take(headers, bytes_min):
    async with server_with() as served, http_connection(served.port) as client:
        client.call(1, ECHO, headers)
        await client.sync()
        assert served.server.state.pool.anonymous_memory.used_bytes > CALL_BYTES + bytes_min


async def test_repeated_headers_are_kept():
    async with server_with() as served, http_connection(served.port) as client:
        client.call(1, f"/{SERVICE}/Metadata", [("x-a", "1"), ("x-a", "2"), ("x-b-bin", "YQ==, Yg")])
        client.message(1, b"")
        expected = [("x-a", "1"), ("x-a", "2"), ("x-b-bin", b"a"), ("x-b-bin", b"b")]
        assert (await client.frame_of(DATA)).payload[5:] == repr(expected).encode()


@pytest.mark.parametrize(("commas", "code"), [(JOINING_COMMAS_MAX, OK), (JOINING_COMMAS_MAX + 1, INTERNAL)])
async def test_joined_binary_values_are_limited_in_all_headers_together(commas, code):
    async with server_with() as served, http_connection(served.port) as client:
        client.call(1, GET, [("x-a-bin", "YQ,Yg"), ("x-b-bin", "," * (commas - 1))])
        client.message(1, REQUEST)
        assert (await client.status())[1] == code


async def test_a_client_may_cancel_calls_quickly():
    """More than libnghttp2 allows by default. Each cancellation frees its stream at once."""
    async with server_with(streams_max=2) as served, http_connection(served.port) as client:
        await acknowledge_settings(client)
        for stream in range(1, 2_401, 2):
            client.call(stream, ECHO)
            client.send(RST_STREAM, CANCEL, stream=stream)
        client.call(2_401, GET)
        client.message(2_401, REQUEST)
        assert (await client.status())[:2] == (2_401, OK)


@pytest.mark.parametrize(
    ("encoding", "message", "code"),
    [
        ("gzip", gzip.compress(bytes(300 * KIB)), OK),
        ("deflate", zlib.compress(bytes(300 * KIB)), OK),
        ("gzip", gzip.compress(bytes(300 * KIB + 1)), RESOURCE_EXHAUSTED),
        ("gzip", gzip.compress(b"cut")[:-3], INTERNAL),
        ("gzip", b"not gzip", INTERNAL),
        ("gzip", gzip.compress(b"first") + gzip.compress(b"second"), INTERNAL),
        ("gzip", gzip.compress(b"padded") + bytes(100), OK),
        ("gzip", b"", OK),
        ("deflate", b"", OK),
        ("identity", b"", INTERNAL),
        ("snappy", b"", UNIMPLEMENTED),
    ],
    ids=lambda value: "" if isinstance(value, bytes) else None,
)
async def test_compressed_messages(encoding, message, code):
    async with server_with(anonymous_message_bytes_max=300 * KIB) as served, http_connection(served.port) as client:
        client.call(1, f"/{SERVICE}/Metadata", [("grpc-encoding", encoding)])
        client.message(1, message, is_compressed=True)
        assert (await client.status())[1] == code


async def test_a_compressed_request_may_arrive_whole_with_its_headers():
    async with server_with() as served, http_connection(served.port) as client:
        await client.sync()
        client.call(1, GET, [("grpc-encoding", "gzip")])
        client.message(1, gzip.compress(REQUEST), is_compressed=True)
        assert (await client.status())[1] == OK


async def test_a_request_that_is_not_grpc_is_told_so():
    fields = [(":method", "GET"), (":scheme", "http"), (":path", "/"), (":authority", "test")]
    async with server_with() as served, http_connection(served.port) as client:
        client.send(HEADERS, b"".join(literal(*each) for each in fields), flags=END_HEADERS | END_STREAM, stream=1)
        assert (await client.frame_of(HEADERS)).headers[":status"] == "405"
        assert b"serves gRPC" in (await client.frame_of(DATA)).payload


async def test_calls_that_cross_the_first_goaway_are_answered(monkeypatch):
    """The second GOAWAY follows the client's answer to a ping, and names the last of them."""
    monkeypatch.setattr(connection, "GOAWAY_WAIT_S_MAX", 60)
    async with server_with() as served, http_connection(served.port) as client:
        await client.sync()
        draining = asyncio.ensure_future(served.server.drain())
        assert (await client.frame_of(GOAWAY)).payload[:8] == b"\x7f\xff\xff\xff\0\0\0\0"
        ping = await client.frame_of(PING)
        client.call(1, GET)
        client.send(PING, ping.payload, flags=ACK)
        assert (await client.frame_of(GOAWAY)).payload[:8] == b"\0\0\0\1\0\0\0\0"
        await client.sync()
        assert not draining.done()
        client.message(1, REQUEST)
        assert (await client.status())[:2] == (1, OK)
        await draining


async def test_a_client_that_never_disconnects_after_goaway_is_closed(monkeypatch):
    monkeypatch.setattr(connection, "GOAWAY_WAIT_S_MAX", 0.01)
    monkeypatch.setattr(connection, "LINGER_S_MAX", 0.01)
    async with server_with(age_s=0.01) as served, http_connection(served.port) as client:
        await client.frame_of(GOAWAY)

        async def is_closed():
            return not served.server.state.connections

        await poll_until(is_closed)


async def test_a_connection_that_the_system_has_accepted_is_served_during_the_stop():
    """A proxy opens one for each call, and would not repeat the call."""
    async with server_with() as served:
        (listener,) = served.server._listeners
        asyncio.get_running_loop().remove_reader(listener)
        async with http_connection(served.port) as client:
            client.call(1, GET)
            client.message(1, REQUEST)
            draining = asyncio.ensure_future(served.server.drain())
            assert (await client.status())[1] == OK
        await draining


async def test_busy_connections_take_turns_with_the_rest_of_the_node(monkeypatch):
    """Without time to spare, one of them is served in each iteration of the event loop, and all in the end."""
    monkeypatch.setattr(connection, "BUSY_S_MAX", 0.0)
    async with server_with() as served, AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(http_connection(served.port)) for _ in range(5)]
        for client in clients:
            await client.sync()
        for client in clients:
            client.call(1, GET)
            client.message(1, REQUEST)
        answered = [0]
        while answered[-1] < len(clients):
            await asyncio.sleep(0)
            answered.append(served.counters.methods[GET[1:]].succeeded)
        assert set(answered) == {0, 1, 2, 3, 4, 5}


@pytest.mark.long
async def test_a_client_that_reads_nothing_is_not_read_either():
    """Otherwise the answers to its pings and calls would pile up."""
    request = kv_pb2.GetRequest(key=bytes(4_000)).SerializeToString()
    wide_windows = bytes((0, 4, 127, 0, 0, 0))
    async with server_with() as served, http_connection(served.port, wide_windows) as client:
        client.send(WINDOW_UPDATE, bytes((127, 0, 0, 0)))
        streams = iter(range(1, 2**31, 2))

        async def is_blocked():
            for _ in range(100):
                client.call(stream := next(streams), GET)
                client.message(stream, request)
            return any(
                not each._transport.is_reading() and not each._is_writable for each in served.server.state.connections
            )

        await poll_until(is_blocked)
        client.call(last := next(streams), GET)
        client.message(last, request)
        while (await client.status())[0] != last:
            """All calls are answered once the client reads."""
