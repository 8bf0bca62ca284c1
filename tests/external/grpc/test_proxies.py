"""Calls through nginx and HAProxy, which share connections among clients and judge a node by its answers."""

import asyncio
import uuid
from collections import Counter

import grpc
import pytest
from support.grpc_servers import SERVICE, add_service, echo
from support.node_certificates import certificates
from support.nodes import FEW_PARTITIONS, node_processes, running_nodes, wait_until
from support.ports import free_ports
from support.proxies import haproxy, haproxy_checks, nginx

from ringhold import Client, Tls
from ringhold.api.limits import MIB
from ringhold.api.proto.ringhold.v1 import kv_pb2, kv_pb2_grpc
from ringhold.node.server.http2.config import Http2Config
from ringhold.node.server.http2.server import Http2Server

TIMEOUT_S = 30
OPTIONS = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1), ("grpc.enable_retries", 0)]
"""Each channel has its own connection, and no retry hides a failure."""


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with running_nodes(node_processes(tmp_path_factory.mktemp("nodes"), 3, FEW_PARTITIONS)) as running:
        yield running


@pytest.fixture(params=["nginx", "haproxy"])
def proxy(request, nodes, tmp_path_factory):
    folder = tmp_path_factory.mktemp(request.param)
    running = haproxy(nodes, folder) if request.param == "haproxy" else nginx([each.grpc for each in nodes], folder)
    with running as address:
        yield address


@pytest.fixture
async def kv(proxy):
    async with grpc.aio.insecure_channel(proxy, OPTIONS) as channel:
        yield kv_pb2_grpc.KVStub(channel)


@pytest.mark.parametrize("size", [0, 100, MIB])
async def test_values_pass(kv, size):
    await kv.Set(kv_pb2.SetRequest(key=b"value", value=b"v" * size), timeout=TIMEOUT_S)
    assert (await kv.Get(kv_pb2.GetRequest(key=b"value"), timeout=TIMEOUT_S)).value == b"v" * size


async def test_a_refusal_keeps_its_status(kv):
    refused = kv.Set(kv_pb2.SetRequest(key=b""), timeout=TIMEOUT_S)
    assert await refused.code() is grpc.StatusCode.INVALID_ARGUMENT


async def test_a_watch_passes(kv):
    watch = kv.Watch(timeout=TIMEOUT_S)
    await watch.write(kv_pb2.WatchRequest(prefix=b"watched/"))
    await watch.read()
    await kv.Set(kv_pb2.SetRequest(key=b"watched/1"), timeout=TIMEOUT_S)
    while not (response := await watch.read()).changes:
        """Only its token has changed."""
    assert response.changes[0].key == b"watched/1"
    watch.cancel()


async def codes_of_writes(kv, count):
    calls = [kv.Set(kv_pb2.SetRequest(key=b"k%d" % number), timeout=TIMEOUT_S) for number in range(count)]
    return Counter([await call.code() for call in calls])


async def test_concurrent_calls_succeed(kv):
    assert await codes_of_writes(kv, 100) == {grpc.StatusCode.OK: 100}


def test_nginx_reaches_a_node_with_tls_and_users(tmp_path_factory):
    """It passes the token on, and refuses a node whose certificate is from another CA."""
    folder = tmp_path_factory.mktemp("tls")
    (node,) = node_processes(folder, 1, FEW_PARTITIONS)
    node.certificates = certificates(folder / "certs", node.name, "proxy")

    def code_of_write(trusted, token):
        credentials = grpc.ssl_channel_credentials((trusted / "ca.crt").read_bytes())
        with (
            nginx([node.grpc], tmp_path_factory.mktemp("nginx"), trusted) as address,
            grpc.secure_channel(address, credentials, [*OPTIONS, ("grpc.default_authority", "localhost")]) as channel,
        ):
            metadata = [("authorization", f"Bearer {token}"), ("ringhold-request-id", uuid.uuid4().hex)]
            request = kv_pb2.SetRequest(key=b"k")
            return kv_pb2_grpc.KVStub(channel).Set.future(request, metadata=metadata, timeout=TIMEOUT_S).code()

    with running_nodes([node]):
        with Client(node.grpc, tls=Tls(ca_file=node.certificates / "ca.crt"), timeout=TIMEOUT_S) as client:
            token = client.admin.create_user("root", roles=["admin"])
        assert code_of_write(node.certificates, token) is grpc.StatusCode.OK
        assert code_of_write(node.certificates, "wrong" * 8) is grpc.StatusCode.UNAUTHENTICATED
        assert code_of_write(certificates(folder / "other", "proxy"), token) is grpc.StatusCode.UNAVAILABLE


def test_the_default_check_of_haproxy_tells_which_nodes_are_ready(nodes, tmp_path_factory):
    """The further node waits for two others that never start."""
    folder = tmp_path_factory.mktemp("checks")
    waiting = node_processes(folder, 3)[0]
    waiting.name = "waiting"
    waiting.start()
    try:
        with haproxy([nodes[0], waiting], folder):
            expected = {nodes[0].name: "200", "waiting": "503"}
            wait_until(lambda: (folder / "stats").exists() and haproxy_checks(folder) == expected, str(expected))
    finally:
        waiting.kill()


@pytest.mark.parametrize("header", [("authorization", "Bearer "), ("x-note", " a"), ("connection", "close")], ids=str)
async def test_a_forbidden_header_fails_no_call_of_another_client(nodes, proxy, kv, header):
    """The proxy passes such a call to each node in turn, and must not take the answer for a failure of the node."""
    async with grpc.aio.insecure_channel(proxy, OPTIONS) as channel:
        careless = kv_pb2_grpc.KVStub(channel)
        for _ in range(2 * len(nodes)):
            forbidden = careless.Set(kv_pb2.SetRequest(key=b"careless"), metadata=[header], timeout=TIMEOUT_S)
            assert await codes_of_writes(kv, 10) == {grpc.StatusCode.OK: 10}
            assert await forbidden.code() is not grpc.StatusCode.UNAVAILABLE
    assert await codes_of_writes(kv, 10) == {grpc.StatusCode.OK: 10}


async def never_answer(_request, _context):
    await asyncio.Event().wait()


async def refuse_at_length(_request, context):
    await context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, "~" * 8_000)


@pytest.mark.parametrize(
    ("method", "code"), [("Slow", grpc.StatusCode.UNAVAILABLE), ("Refuse", grpc.StatusCode.RESOURCE_EXHAUSTED)]
)
async def test_nginx_serves_on_after_a_slow_call_or_a_long_error_at_each_node(method, code, tmp_path):
    """The third node is dead, and fails no call either."""
    server = Http2Server(Http2Config())
    add_service(server, unary={"Echo": echo, "Slow": never_answer, "Refuse": refuse_at_length})
    ports = [server.add_insecure_port("127.0.0.1:0"), server.add_insecure_port("127.0.0.1:0"), *free_ports(1)]
    await server.start()
    try:
        with nginx([f"127.0.0.1:{port}" for port in ports], tmp_path) as address:
            async with grpc.aio.insecure_channel(address, [*OPTIONS, ("grpc.max_metadata_size", MIB)]) as channel:
                unusual = [channel.unary_unary(f"/{SERVICE}/{method}")(b"", timeout=TIMEOUT_S) for _ in range(6)]
                assert [await call.code() for call in unusual] == [code] * 6
                for _ in range(6):
                    assert await channel.unary_unary(f"/{SERVICE}/Echo")(b"x", timeout=TIMEOUT_S) == b"x"
    finally:
        await server.stop(0)
