"""The configs and the Python channel of docs/guide/other-languages.md never repeat a write unsafely (P2, P3)."""

import json
import re
import runpy
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest
from support.stock_clients import ROOT, documented_nginx_config

from ringhold.node.server.methods import BACKUPS, KV, METHODS, QUERIES, SIMPLE, TURNS, Method

EXAMPLES = ROOT / "examples"
PYTHON_CHANNEL = EXAMPLES / "python" / "channel.py"
ALONE, WITH_IDS = "service-config.json", "service-config-with-ids.json"
TRANSIENT = {"UNAVAILABLE", "RESOURCE_EXHAUSTED", "UNKNOWN"}
"""None proves that nothing was applied, because gRPC itself gives each to calls whose connection ends."""
PAGED_WRITES = {f"{KV}/DeleteRange", f"{KV}/DeleteMatches", f"{QUERIES}/PatchMatches", f"{QUERIES}/DeleteByCriteria"}
"""Their first call changes nothing, and each page token takes effect once."""
HEADER = "ringhold-request-id"
SET, WATCH = f"/{SIMPLE}/Set", f"/{KV}/Watch"


def retried_codes(config: str) -> dict[str, set[str]]:
    """The codes by method or service, as the config names them."""
    groups = json.loads((EXAMPLES / config).read_text())["methodConfig"]
    pairs = [
        ("/".join(name.values()), set(group["retryPolicy"]["retryableStatusCodes"]))
        for group in groups
        for name in group["name"]
    ]
    assert len(dict(pairs)) == len(pairs), "gRPC rejects a config that has a name twice"
    return dict(pairs)


def service_of(name: str) -> str:
    return name.partition("/")[0]


def is_for_applications(method: Method) -> bool:
    """A late duplicate of an administrator's change could undo the next one. Backups and turns retry by themselves."""
    return method.kind not in {"change", "stream"} and service_of(method.name) not in {BACKUPS, TURNS}


def needs_an_id(method: Method) -> bool:
    return (method.mutates or bool(method.operation_checks)) and method.name not in PAGED_WRITES


def expected_codes(method: Method, config: str) -> set[str]:
    if not is_for_applications(method):
        return set()
    if not needs_an_id(method):
        return TRANSIENT
    return TRANSIENT if method.takes_request_id and config == WITH_IDS else set()


@pytest.mark.parametrize("config", [ALONE, WITH_IDS])
def test_each_method_is_retried_where_that_is_safe(config: str) -> None:
    """Reads are retried, and a write only with an ID."""
    codes = retried_codes(config)
    assert codes.keys() <= {*METHODS, *map(service_of, METHODS)}, "gRPC ignores a misspelled name"
    found = {name: codes.get(name, codes.get(service_of(name), set())) for name in METHODS}
    assert found == {name: expected_codes(method, config) for name, method in METHODS.items()}


def test_nginx_knows_the_writes_that_need_an_id() -> None:
    """Its pattern matches them, unless the header precedes the path."""
    (pattern,) = re.findall(r"~(\S+) 4;", documented_nginx_config())
    methods = [method for method in METHODS.values() if is_for_applications(method)]
    matched = [method.name for method in methods if re.search(pattern, f"/{method.name}")]
    assert matched == [method.name for method in methods if needs_an_id(method)]
    assert not re.search(pattern, f"00ff{SET}")


class RefusesOnce(grpc.GenericRpcHandler):
    """Echoes messages, but refuses the first attempt of each unary request. Notes the IDs of all attempts."""

    def __init__(self) -> None:
        self.target = ""
        self.peers: set[str] = set()
        self.ids: dict[bytes, list[list[str]]] = defaultdict(list)

    def service(self, call: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler | None:
        if call.method == WATCH:
            return grpc.stream_stream_rpc_method_handler(lambda requests, _: requests)
        return grpc.unary_unary_rpc_method_handler(self._set) if call.method == SET else None

    def _set(self, request: bytes, context: grpc.ServicerContext) -> bytes:
        self.peers.add(context.peer())
        self.ids[request].append([value for name, value in context.invocation_metadata() if name == HEADER])
        if len(self.ids[request]) == 1:
            context.set_trailing_metadata([("grpc-retry-pushback-ms", "1")])  # after 0, grpcio never retries
            context.abort(grpc.StatusCode.UNAVAILABLE, "the node is cut off")
        return dict(context.invocation_metadata()).get("authorization", "").encode()

    def check_ids(self, calls: int) -> None:
        assert self.ids.pop(b"own") == [["00ff"], ["00ff"]]
        assert all(first == second for first, second in self.ids.values())
        assert len({request_id for (request_id,), _ in self.ids.values()}) == calls


@pytest.fixture
def server() -> Iterator[RefusesOnce]:
    handler = RefusesOnce()
    with ThreadPoolExecutor(2) as pool:
        server = grpc.server(pool, [handler])
        handler.target = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
        server.start()
        yield handler
        server.stop(0).wait()


def test_each_call_of_the_python_channel_has_one_id(server: RefusesOnce) -> None:
    """That holds for all three ways to call. The caller's metadata is kept, and streams work."""
    with runpy.run_path(str(PYTHON_CHANNEL))["open_channel"](server.target) as channel:
        write = channel.unary_unary(SET)
        assert write(b"blocking", metadata=[("authorization", "token")], timeout=60) == b"token"
        write.with_call(b"with_call", timeout=60)
        write.future(b"future", timeout=60).result()
        write(b"own", metadata=[(HEADER, "00ff")], timeout=60)
        assert list(channel.stream_stream(WATCH)(iter([b"a", b"b"]), timeout=60)) == [b"a", b"b"]
    server.check_ids(calls=3)


def test_two_python_channels_share_no_connection(server: RefusesOnce) -> None:
    """Otherwise, a burst on one would take all streams, and the calls of the other would wait behind it."""
    open_channel = runpy.run_path(str(PYTHON_CHANNEL))["open_channel"]
    with open_channel(server.target) as ordinary, open_channel(server.target) as for_bursts:
        ordinary.unary_unary(SET)(b"one", timeout=60)
        for_bursts.unary_unary(SET)(b"two", timeout=60)
    assert len(server.peers) == 2


async def test_each_call_of_the_asyncio_channel_has_one_id(server: RefusesOnce) -> None:
    """The caller's metadata is kept, also if calls share it, and streams work."""
    async with runpy.run_path(str(PYTHON_CHANNEL))["open_aio_channel"](server.target) as channel:
        write, shared = channel.unary_unary(SET), grpc.aio.Metadata(("authorization", "token"))
        await write(b"plain", timeout=60)
        assert [await write(request, metadata=shared, timeout=60) for request in (b"one", b"two")] == [b"token"] * 2
        await write(b"own", metadata=[(HEADER, "00ff")], timeout=60)
        assert [each async for each in channel.stream_stream(WATCH)(iter([b"a", b"b"]), timeout=60)] == [b"a", b"b"]
    server.check_ids(calls=3)
