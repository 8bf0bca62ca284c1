"""The node's gRPC server answers as grpcio's does, except for the calls in `DIFFERENCES`."""

import asyncio
import gzip
import ssl
import zlib
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from hashlib import sha256
from random import Random

import grpc
import pytest
from support.call_server import dispatcher_of
from support.grpc_servers import SERVICE, add_service, add_tls_port, echo_all
from support.http2 import http_connection, prefix
from support.node_certificates import certificates, tls_of
from support.raw_calls import RawCall, RawCaller

from ringhold.api.limits import KIB, Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.process.servers import make_grpc_server
from ringhold.node.server.grpc import request_end
from ringhold.node.server.grpc.services import client_services
from ringhold.node.server.grpc.standard_services import add_standard_services
from ringhold.node.server.methods import KV, METHODS
from ringhold.ring.access import AccessRules, Token, User

pytestmark = pytest.mark.timeout(900)  # grpcio delays its refusals by up to a second

CALLS_PER_SEED = 20
LIMITS = Limits(metadata_bytes_max=16 * KIB)
ORACLE_OPTIONS = (("grpc.so_reuseport", 0), ("grpc.max_metadata_size", LIMITS.metadata_bytes_max))
RULES = AccessRules((User("root", ("admin",)),), (), (Token(sha256(b"secret").digest(), "root"),))

GET, HEALTH = f"/{KV}/Get".encode(), b"/grpc.health.v1.Health/Check"
DESCRIBE, FAIL, COUNT, ECHO_ALL = (f"/{SERVICE}/{name}".encode() for name in ("Describe", "Fail", "Count", "EchoAll"))
UNKNOWN_PATHS = (b"/absent/Method", b"", b"x", GET + b" ", b" " + GET, GET + b"?a=b", GET + b"\n", GET.lower())
USUAL = {b":method": b"POST", b":scheme": b"http", b":path": DESCRIBE, b":authority": b"node"}
USUAL |= {b"content-type": b"application/grpc", b"te": b"trailers"}

TEXTS = (b"", b"a", b" a", b"a ", b"\ta\t", b"a\n", b"a\r\nb: c", b"\0", "ä".encode(), b"a,b", b"x" * 300)
SERVED_VALUES = {
    b":scheme": (b"https",),
    b":authority": (b"", b"outbound|50051||ringhold", b"user@node", b"/tmp/a b.sock", b"[::1]:1", "ö".encode()),
    b"content-type": (b"application/grpc+proto", b"application/grpc; a=b", b"Application/GRPC", b"", b"text/plain"),
    b"user-agent": (b" grpc-go/1.64.0", b"grpc-java-netty/1.68.0 "),
    b"host": (b"node", b"a|b", b""),
    b"content-length": (b"0", b"7", b"x"),
    b"connection": (b"keep-alive", b"close"),
    b"keep-alive": (b"timeout=5",),
    b"transfer-encoding": (b"chunked",),
    b"upgrade": (b"h2c",),
    b"priority": (b"u=1", b" ?"),
    b"grpc-accept-encoding": (b"", b"identity", b"gzip, snappy"),
    b"grpc-previous-rpc-attempts": (b"1",),
    b"ringhold-request-id": (b"0aff" * 8, b" 0aff", b"", b"f" * 300),
    b"x-text": TEXTS,
    b"x-data-bin": (b"", b"YQ", b"YQ==", b"YWI=", b"\0raw"),
    b"x-large": (b"x" * 5_000,),
}
CREDENTIALS = (b"Bearer secret\n", b"bearer  secret ", "Bearer secret\xa0".encode(), b" Bearer secret", b"Bearer ", b"")
TIMEOUTS = (b"1000S", b"1000000m", b"17M", b"1H", b"1000000000u", b" 1000S", b"1000 S ", b"0" * 30 + b"1000S")
REFUSED_FIELDS = (
    *((name, b"a") for name in (b"Authorization", b"a b", b"a:b", b"", b":other")),
    *((b"grpc-timeout", value) for value in (b"", b"S", b"50", b"50s", b"-5S", b"1.5S", b"5 0S", b"50S\n")),
    *((b"x-data-bin", value) for value in (b"Y", b"!", b"-_-_")),
    (b"x-large", b"x" * 40 * KIB),
)
COMPRESSORS = {b"gzip": lambda message: gzip.compress(message, mtime=0), b"deflate": zlib.compress}


async def get(request, _deadline):
    return kv_pb2.GetResponse(value=request.key)


async def describe(request, context):
    """Return a digest of what a handler can use. The order of different headers has no meaning."""
    metadata = [tuple(each) for each in context.invocation_metadata() if each[0].startswith(("x-", "auth", "ring"))]
    metadata.sort(key=lambda each: each[0])
    timeout_s = context.time_remaining()
    return sha256(repr((request, metadata, timeout_s and round(timeout_s, -3))).encode()).digest()


async def fail(_request, context):
    await context.abort(grpc.StatusCode.NOT_FOUND, "5 % näher\n.")


async def count(requests, _context):
    return repr([len(each) async for each in requests]).encode()


class RefusingAbsentRequests(grpc.aio.ServerInterceptor):
    """By itself, grpc.aio never answers a unary call that has no valid message."""

    async def intercept_service(self, continuation, details):
        found = await continuation(details)
        if found is None or found.unary_unary is None:
            return found

        async def serve(_, context):
            if (request := await context.read()) is grpc.aio.EOF:
                await context.abort(grpc.StatusCode.UNIMPLEMENTED, "the method takes exactly one request")
            return await found.unary_unary(request, context)

        return grpc.stream_unary_rpc_method_handler(serve, found.request_deserializer, found.response_serializer)


@asynccontextmanager
async def both_servers(tls=None):
    """Yields the ports of grpcio's server and of the node's."""
    async with AsyncExitStack() as stack:
        ports = []
        oracle = grpc.aio.server(options=ORACLE_OPTIONS, interceptors=[RefusingAbsentRequests()])
        for server in (oracle, make_grpc_server(LIMITS)):
            dispatcher = dispatcher_of({METHODS[f"{KV}/Get"]: get}, rules=lambda: RULES)
            server.add_generic_rpc_handlers(client_services(dispatcher))
            unary = {"Describe": describe, "Fail": fail}
            add_service(server, unary=unary, stream_unary={"Count": count}, stream={"EchoAll": echo_all})
            await add_standard_services(server)
            address = "127.0.0.1:0"
            ports.append(server.add_insecure_port(address) if tls is None else add_tls_port(server, address, tls))
            await server.start()
            stack.push_async_callback(server.stop, 0)
        yield ports


def random_call(random):
    """A call has at most one fault, because the servers may look for faults in any order."""
    fault = random.choice([None] * 5 + ["path", "credential", "field", "compression", "messages"])
    path = random.choice(
        UNKNOWN_PATHS if fault == "path" else (GET, GET, DESCRIBE, DESCRIBE, FAIL, HEALTH, COUNT, ECHO_ALL)
    )
    is_stream = path in (COUNT, ECHO_ALL)
    named = USUAL | {b":path": path}
    named[b"authorization"] = random.choice(CREDENTIALS) if fault == "credential" else b"Bearer secret"
    for name in random.sample(list(SERVED_VALUES), random.randrange(4)):
        named[name] = random.choice(SERVED_VALUES[name])
    encoding = random.choice([*COMPRESSORS] if fault == "compression" else [None, None, b"identity", *COMPRESSORS])
    if encoding:
        named[b"grpc-encoding"] = encoding

    fields = list(named.items())
    fields += [(b"x-text", random.choice(TEXTS)) for _ in range(random.choice((0, 0, 2)))]
    fields += [(b"grpc-timeout", random.choice(TIMEOUTS)) for _ in range(random.choice((0, 1, 1, 2)))]
    if random.random() < 0.2:
        random.shuffle(fields)
    if fault == "field":
        fields.append(random.choice(REFUSED_FIELDS))

    messages = random.choice((0, 2, 3)) if is_stream or fault == "messages" else 1
    body = b"".join(random_message(random, path, encoding) for _ in range(messages))
    if fault == "compression":
        valid = COMPRESSORS[encoding](b"")
        invalid = random.choice((b"plain", valid[:-1], valid + b"x", valid + valid))
        body = prefix(len(invalid), is_compressed=True) + invalid
    ends = ["with the body", "in its own frame", "after a round trip"]
    if body and not is_stream:
        ends.append("after the status")
    is_large = any(len(value) > KIB for _, value in fields)
    return RawCall(
        fields=tuple(fields),
        body=body,
        uses_huffman=random.random() < 0.5 and not is_large,  # the `hpack` package would take long
        uses_table=random.random() < 0.7 and fault != "field",  # grpcio would fail later calls that use its name
        table_bytes=random.choice([None] * 8 + [0, 200, 4096]),
        frame_bytes=random.choice((16_384, 16_384, 3 + len(body) // 8)),
        header_padding=random.choice([None] * 4 + [0, 7]),
        data_padding=random.choice([None] * 4 + [0, 7]),
        has_priority=random.random() < 0.2,
        waits_before_body=random.random() < 0.3,
        end=random.choice(ends),
    )


def random_message(random, path, encoding):
    key = random.randbytes(random.choice((0, 1, 20, 600)))
    message = b"" if path == HEALTH else kv_pb2.GetRequest(key=key).SerializeToString()
    if encoding not in COMPRESSORS or random.random() < 0.2:
        return prefix(len(message)) + message
    compressed = COMPRESSORS[encoding](message) if message or random.random() < 0.5 else b""
    return prefix(len(compressed), is_compressed=True) + compressed


async def answers_of(port, calls, tls=None):
    async with asyncio.timeout(30), http_connection(port, tls=tls) as connection:
        caller = RawCaller(connection)
        return [await caller.call(each) for each in calls]


@pytest.mark.parametrize("uses_tls", [False, True], ids=["plain", "TLS"])
@pytest.mark.parametrize(
    "seeds",
    [
        pytest.param(range(1), id="one seed"),
        pytest.param(range(1, 6), id="five seeds", marks=pytest.mark.long),
        pytest.param(range(6, 206), id="200 seeds", marks=pytest.mark.exhaustive),
    ],
)
async def test_random_calls_get_the_same_answers(seeds, uses_tls, tmp_path, monkeypatch):
    """The calls of a seed share a connection, so none may disturb a later one."""
    monkeypatch.setattr(request_end, "REQUEST_END_WAIT_S", 0.02)  # some calls end only after their status
    server_tls = client_tls = None
    if uses_tls:
        server_tls = tls_of(certificates(tmp_path, "n-1"), "n-1", client_auth=False)
        client_tls = ssl.create_default_context(cafile=tmp_path / "ca.crt")
        client_tls.check_hostname = False
        client_tls.set_alpn_protocols(["h2"])
    async with both_servers(server_tls) as (aio_port, default_port):
        for seed in seeds:
            random = Random(f"{seed} {uses_tls}")
            calls = [random_call(random) for _ in range(CALLS_PER_SEED)]
            unpadded = [replace(each, header_padding=None, data_padding=None) for each in calls]  # grpcio takes none
            expected = await answers_of(aio_port, unpadded, client_tls)
            actual = await answers_of(default_port, calls, client_tls)
            for call, of_aio, of_default in zip(calls, expected, actual, strict=True):
                assert of_default == of_aio, f"seed {seed}: {call!r:.2000}"
                assert of_default.outcome.startswith("status")


def call_with(*added, without=None, body=None, path=DESCRIBE):
    fields = [each for each in (USUAL | {b":path": path}).items() if each[0] != without]
    return RawCall(fields=(*fields, *added), body=prefix(0) if body is None else body)


def replacing(name, value):
    return replace(call_with(), fields=tuple((USUAL | {name: value}).items()))


PADDED_MESSAGE = prefix(20, is_compressed=True) + zlib.compress(b"").ljust(20, b"\0")
DIFFERENCES = {
    # Proxies count a reset as a failure of the node.
    "GET": (replacing(b":method", b"GET"), "reset", "HTTP 405"),
    "unknown method": (replacing(b":method", b"post"), "status 13", "HTTP 405"),
    # The node does not use these headers.
    "no te": (call_with(without=b"te"), "reset", "status 0"),
    "other te": (replacing(b"te", b"trailers, deflate"), "status 13", "status 0"),
    "no scheme": (call_with(without=b":scheme"), "reset", "status 0"),
    "other scheme": (replacing(b":scheme", b"ftp"), "status 13", "status 0"),
    "no authority": (call_with(without=b":authority"), "reset", "status 0"),
    "two authorities": (call_with((b":authority", b"other")), "status 13", "status 0"),
    # The call names no method.
    "no path": (call_with(without=b":path"), "reset", "status 12"),
    # A proxy may have checked the other path.
    "two paths": (call_with((b":path", COUNT)), "status 0", "status 13"),
    # Any web page could send this.
    "web page": (call_with((b"origin", b"https://a"), without=b"content-type"), "status 0", "HTTP 415"),
    # The specifications allow these, and zeros after compressed data are padding.
    "punctuation": (call_with((b"x+y", b"a")), "status 13", "status 0"),
    "joined values": (call_with((b"x-bin", b"YQ,Yg")), "status 13", "status 0"),
    "zeros": (call_with((b"grpc-encoding", b"deflate"), body=PADDED_MESSAGE), "status 13", "status 0"),
    # gRPC specifies UNIMPLEMENTED, and only for a message that uses the encoding.
    "unused encoding": (call_with((b"grpc-encoding", b"snappy")), "status 13", "status 0"),
    "used encoding": (call_with((b"grpc-encoding", b"snappy"), body=b"\1\0\0\0\1x"), "status 13", "status 12"),
    # The request is incomplete.
    "truncated message": (call_with(body=prefix(5) + b"x", path=COUNT), "status 0", "status 13"),
    "unknown flag": (call_with(body=b"\2\0\0\0\1x", path=COUNT), "status 0", "status 13"),
}
"""A call, and its outcome at grpcio's server and at the node's."""


@pytest.mark.long
async def test_the_intended_differences_exist():
    async with both_servers() as ports:
        for name, (call, *expected) in DIFFERENCES.items():
            assert [(await answers_of(port, [call]))[0].outcome for port in ports] == expected, name


@pytest.mark.parametrize("timeout", [b"0S", b"20m"])
async def test_a_deadline_ends_a_call_whose_request_does_not_come(timeout):
    call = replace(call_with((b"grpc-timeout", timeout), body=b"\0"), end="after the status")
    async with both_servers() as ports:
        assert [(await answers_of(port, [call]))[0].outcome for port in ports] == ["status 4"] * 2
