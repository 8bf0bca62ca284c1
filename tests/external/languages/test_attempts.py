"""Which attempts the gRPC libraries make with the setup of the guide, directly and behind nginx (P3).

`make languages-test` runs this. A scripted server stands in for the nodes, to fail calls on demand and see the headers.
"""

import time
import uuid
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from pathlib import Path
from threading import Barrier, Event

import grpc
import pytest
from external.languages.remote import OK, RemoteClient, remote_client
from support.nodes import wait_until
from support.ports import free_ports
from support.proxies import nginx
from support.stock_clients import CONFIG_WITHOUT_IDS, WITH_IDS, StockClient

from ringhold.api.errors import Code
from ringhold.api.limits import Limits
from ringhold.api.proto.api.distributed_storage_engine_pb2 import DeleteRequest, GetRequest, SetRequest

LANGUAGES = ("Go", "Node.js", "Java", "Python")
PUSHBACK_MS = 700
"""Longer than any pause of the service config."""
MIB = 1024 * 1024
LARGE_CALLS = 6
"""With 3 MiB each, they exceed the 16 MiB that grpc-js and grpc-java buffer for a channel by default."""


@dataclass(frozen=True)
class Attempt:
    request_ids: tuple[str, ...]
    arrived: float


class ScriptedServer(grpc.GenericRpcHandler):
    """The key of a request lists what happens to its attempts. Later attempts succeed."""

    def __init__(self) -> None:
        self.endpoints: list[str] = []
        self.attempts: dict[bytes, list[Attempt]] = defaultdict(list)
        self.large_calls = Barrier(LARGE_CALLS)

    def service(self, call: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler | None:
        return grpc.unary_unary_rpc_method_handler(self._serve) if call.method.startswith("/api.") else None

    def _serve(self, request: bytes, context: grpc.ServicerContext) -> bytes:
        key = GetRequest.FromString(request).key  # the same field in all requests
        request_ids = tuple(value for name, value in context.invocation_metadata() if name == "ringhold-request-id")
        self.attempts[key].append(Attempt(request_ids, time.monotonic()))
        match key.decode().split(",")[len(self.attempts[key]) - 1].split():
            case ["unavailable"]:
                context.abort(grpc.StatusCode.UNAVAILABLE, "the node is cut off")
            case ["unavailable", "together"]:
                self.large_calls.wait(context.time_remaining())
                context.abort(grpc.StatusCode.UNAVAILABLE, "the node is cut off")
            case ["overloaded", pushback_ms]:
                context.set_trailing_metadata([("grpc-retry-pushback-ms", pushback_ms)])
                context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, "the node is overloaded")
            case ["unknown"]:
                context.abort(grpc.StatusCode.UNKNOWN, "channel closed")  # grpc-java, for some broken connections
            case ["silent"]:
                ended = Event()
                context.add_callback(ended.set)
                ended.wait()
        return b""


def new_key(*script: str) -> bytes:
    return ",".join([*script, uuid.uuid4().hex]).encode()


@pytest.fixture(scope="module")
def server() -> Iterator[ScriptedServer]:
    """It has two addresses, so that nginx has another one to try."""
    scripted = ScriptedServer()
    with ThreadPoolExecutor(16) as pool:
        running = grpc.server(pool, [scripted], options=[("grpc.max_receive_message_length", -1)])
        scripted.endpoints = [f"127.0.0.1:{running.add_insecure_port('127.0.0.1:0')}" for _ in range(2)]
        running.start()
        yield scripted
        running.stop(0).wait()


@pytest.fixture(
    scope="module", params=[(language, route) for language in LANGUAGES for route in ("direct", "nginx")], ids="-".join
)
def client(
    request: pytest.FixtureRequest,
    clients: dict[str, StockClient],
    server: ScriptedServer,
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[StockClient]:
    language, route = request.param
    if route == "direct":
        yield replace(clients[language], endpoints=server.endpoints)
        return
    with nginx(server.endpoints, tmp_path_factory.mktemp("nginx")) as address:
        yield replace(clients[language], endpoints=[address])


@pytest.fixture(scope="module")
def guided(client: StockClient) -> Iterator[RemoteClient]:
    with remote_client(client) as remote:
        yield remote


@pytest.fixture(scope="module")
def alone(client: StockClient) -> Iterator[RemoteClient]:
    """It has the config without IDs, and no interceptor."""
    with remote_client(replace(client, service_config=CONFIG_WITHOUT_IDS)) as remote:
        yield remote


def test_each_call_has_one_id(guided: RemoteClient, server: ScriptedServer) -> None:
    """All its attempts carry that ID, even with the largest value, and no other call does."""
    keys = [new_key("unavailable", "overloaded 1", "unknown") for _ in range(3)]
    requests = [SetRequest(key=keys[0]), SetRequest(key=keys[1], value=bytes(MIB)), DeleteRequest(key=keys[2])]
    seen = set()
    for request in requests:
        assert guided.call(request).code == OK
        first, *retries = server.attempts[request.key]
        assert [retry.request_ids for retry in retries] == [first.request_ids] * 3
        (request_id,) = first.request_ids
        seen.add(uuid.UUID(request_id))
    assert len(seen) == len(requests)


def test_the_largest_request_is_retried(guided: RemoteClient, server: ScriptedServer) -> None:
    """The libraries count its framing or its headers against their buffer for a call."""
    request = SetRequest(key=new_key("unavailable"), value=bytes(3 * MIB))
    request.value += bytes(Limits().message_bytes_max - request.ByteSize())
    assert request.ByteSize() == Limits().message_bytes_max
    assert (guided.call(request).code, len(server.attempts[request.key])) == (OK, 2)


@pytest.mark.parametrize("language", LANGUAGES)
def test_calls_are_retried_however_much_is_in_flight(
    language: str, clients: dict[str, StockClient], server: ScriptedServer
) -> None:
    """Their first attempts fail once all have arrived."""
    server.large_calls.reset()
    requests = [SetRequest(key=new_key("unavailable together"), value=bytes(3 * MIB)) for _ in range(LARGE_CALLS)]
    with (
        remote_client(replace(clients[language], endpoints=server.endpoints)) as remote,
        ThreadPoolExecutor(LARGE_CALLS) as pool,
    ):
        assert remote.call(GetRequest(key=new_key())).code == OK  # the client has started
        assert [answer.code for answer in pool.map(remote.call, requests)] == [OK] * LARGE_CALLS
    assert [len(server.attempts[request.key]) for request in requests] == [2] * LARGE_CALLS


def test_the_callers_own_id_is_kept(guided: RemoteClient, server: ScriptedServer) -> None:
    """The interceptor adds no second one."""
    key = new_key("unavailable")
    assert guided.call(SetRequest(key=key), request_id="00ff").code == OK
    assert [attempt.request_ids for attempt in server.attempts[key]] == [("00ff",)] * 2


@pytest.mark.parametrize(
    ("failure", "code"),
    [("unavailable", Code.UNAVAILABLE), ("overloaded 1", Code.RESOURCE_EXHAUSTED), ("unknown", Code.UNKNOWN)],
)
def test_the_config_without_ids_repeats_no_write(
    failure: str, code: Code, alone: RemoteClient, server: ScriptedServer
) -> None:
    """It repeats a read."""
    write, read = SetRequest(key=new_key(failure)), GetRequest(key=new_key(failure))
    assert (alone.call(write).code, len(server.attempts[write.key])) == (code, 1)
    assert (alone.call(read).code, len(server.attempts[read.key])) == (OK, 2)


def test_a_refused_write_waits_as_long_as_the_node_says(guided: RemoteClient, server: ScriptedServer) -> None:
    """A negative pause ends the retries."""
    later, never = new_key(f"overloaded {PUSHBACK_MS}"), new_key("overloaded -1")
    assert guided.call(SetRequest(key=later)).code == OK
    first, second = server.attempts[later]
    assert second.arrived - first.arrived > 0.95 * PUSHBACK_MS / 1000
    assert (guided.call(SetRequest(key=never)).code, len(server.attempts[never])) == (Code.RESOURCE_EXHAUSTED, 1)


@pytest.mark.parametrize(
    ("config", "kind", "code", "attempts"),
    [
        (WITH_IDS, SetRequest, OK, 2),
        (CONFIG_WITHOUT_IDS, SetRequest, Code.DEADLINE_EXCEEDED, 1),
        (CONFIG_WITHOUT_IDS, GetRequest, OK, 2),
    ],
    ids=["write with an ID", "write without an ID", "read"],
)
def test_nginx_lets_no_write_without_an_id_be_repeated(
    config: str,
    kind: type,
    code: int,
    attempts: int,
    clients: dict[str, StockClient],
    server: ScriptedServer,
    tmp_path: Path,
) -> None:
    """The node never responds. nginx tries no other, and a write without an ID gets a code that no client retries."""
    key = new_key("silent")
    with (
        nginx(server.endpoints, tmp_path) as address,
        remote_client(replace(clients["Go"], endpoints=[address], service_config=config)) as remote,
    ):
        answer = remote.call(kind(key=key))
    assert (answer.code, len(server.attempts[key])) == (code, attempts)
    assert answer.code == OK or "nginx got no response" in answer.message


@pytest.mark.parametrize("language", LANGUAGES)
def test_a_write_is_not_repeated_when_nginx_ends_its_connection(
    language: str, clients: dict[str, StockClient], server: ScriptedServer, tmp_path: Path
) -> None:
    """Another call's oversized header gets ENHANCE_YOUR_CALM, which some libraries report as RESOURCE_EXHAUSTED."""
    key = new_key("silent")
    with (
        nginx(server.endpoints, tmp_path) as address,
        remote_client(replace(clients[language], endpoints=[address], service_config=CONFIG_WITHOUT_IDS)) as alone,
        ThreadPoolExecutor() as pool,
    ):
        write = pool.submit(alone.call, SetRequest(key=key))
        wait_until(lambda: bool(server.attempts[key]), "the write has arrived")
        alone.call(SetRequest(key=new_key()), request_id="ff" * 20_000)
        assert write.result().code in {Code.RESOURCE_EXHAUSTED, Code.UNAVAILABLE}
        assert len(server.attempts[key]) == 1


def test_nginx_passes_a_write_on_if_it_cannot_connect(
    clients: dict[str, StockClient], server: ScriptedServer, tmp_path: Path
) -> None:
    """Nothing was sent to the dead node, so the write needs no ID."""
    with nginx([f"127.0.0.1:{free_ports(1)[0]}", *server.endpoints], tmp_path) as address:
        client = replace(clients["Go"], endpoints=[address], service_config=CONFIG_WITHOUT_IDS)
        with remote_client(client) as alone:
            assert [alone.call(SetRequest(key=new_key())).code for _ in range(3)] == [OK] * 3
