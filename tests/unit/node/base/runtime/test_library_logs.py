"""Problems caused by other machines are logged in few short lines."""

import asyncio
import io
import json
import logging
import os
import struct
import subprocess
import sys
from collections.abc import Iterator
from socket import SO_LINGER, SOL_SOCKET

import grpc
import pytest
import structlog
from support.cluster_secrets import gossip_routes
from support.grpc_servers import make_http2_server
from support.network_peers import peers, serve_http

from ringhold.gossip.core.wire import ROUTES
from ringhold.gossip.http import ClusterGuard
from ringhold.node.base.runtime.clock import BootClock
from ringhold.node.base.runtime.library_logs import LibraryLogFilter
from ringhold.node.base.runtime.log_limit import INTERVAL_S_MAX, KEYS_MAX, LogRateLimit
from ringhold.node.logs import configure_logs, get_logger
from ringhold.node.server.grpc.standard_services import add_standard_services

CHUNKED = b"POST /gossip/v1/ping HTTP/1.1\r\nHost: x\r\nRinghold-Cluster: c\r\nTransfer-Encoding: chunked\r\n\r\n"
UPGRADE = (
    b"GET /raft/v1 HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
    b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
)
HALF = b"POST /gossip/v1/ping HTTP/1.1\r\nHost: x\r\nRinghold-Cluster: c\r\nContent-Length: 99\r\n\r\nhalf"
JUNK = [
    b"\x00" * 100,
    b"GET / HTTP/1.1\r\n\r\n",
    b"GET / HTTP/1.1\r\nHost: x\r\nContent-Length: -5\r\n\r\n",
    b"GET /" + b"a" * 100_000 + b" HTTP/1.1\r\n\r\n",
    b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + b"\xff\x00" * 2_000,
    CHUNKED + b"zz\r\n",
    CHUNKED + b"1\r\na\r\nzz\r\n",
    UPGRADE,
    UPGRADE + b"\xff" * 2_000,
    HALF,
]


@pytest.fixture
def logs() -> Iterator[io.StringIO]:
    root = logging.getLogger()
    handlers, level = root.handlers[:], root.level
    stream = io.StringIO()
    configure_logs("info", "text", stream)
    yield stream
    root.handlers[:] = handlers
    root.setLevel(level)
    structlog.reset_defaults()


async def throw(port: int, junk: bytes) -> None:
    """Send bytes, read the response, and abort the connection like a killed process."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(junk)
    try:
        async with asyncio.timeout(0.1):
            await reader.read(100)
    except TimeoutError, ConnectionError:
        """No answer is fine."""
    writer.get_extra_info("socket").setsockopt(SOL_SOCKET, SO_LINGER, struct.pack("ii", 1, 0))
    writer.close()


async def test_invalid_input_on_any_port_is_logged_briefly(logs: io.StringIO) -> None:
    """Repeated invalid input can't fill the disk."""

    async def answer(route: str, body: bytes) -> bytes:
        return body

    async with peers("a") as (a,):
        runner, address = await serve_http(gossip_routes(answer, ROUTES, ClusterGuard("c")))
        for port in (*a.ports, int(address.rpartition(":")[2])):
            await asyncio.gather(*(throw(port, junk) for junk in JUNK * 3))
        await runner.cleanup()
    lines = logs.getvalue().splitlines()
    assert 1 <= len(lines) <= 6, logs.getvalue()
    assert all(" info " in line and "request_malformed" in line and len(line) < 400 for line in lines), lines
    assert "source=127.0.0.1" in lines[0]


async def test_malformed_message_is_logged_in_one_line(logs: io.StringIO) -> None:
    """A message that generated code parses, such as those of the health service."""
    server = make_http2_server()
    await add_standard_services(server)
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
        method: grpc.aio.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary("/grpc.health.v1.Health/Check")
        for _ in range(5):
            with pytest.raises(grpc.aio.AioRpcError):
                await method(b"\xff" * 10)
    await server.stop(0)
    (line,) = logs.getvalue().splitlines()
    assert " info " in line
    assert "request_malformed source=ipv4:127.0.0.1:" in line
    assert "error=" in line


def test_faults_of_this_node_keep_level_and_traceback(logs: io.StringIO) -> None:
    """Only their rate is limited, and skipped repetitions are counted."""
    clock = ManualClock()
    logging.getLogger().handlers[0].filters[:] = [LibraryLogFilter(clock)]
    for number in range(4):
        clock.time = 4.0 * number
        logging.getLogger("aiohttp.server").error("Error handling request from %s", "h", exc_info=KeyError("ours"))
    first, last = logs.getvalue().splitlines()
    assert "error   aiohttp.server Error handling request from h" in first
    assert "KeyError: 'ours'" in first
    assert last.endswith("not_logged=2") or "not_logged=2" in last


@pytest.mark.parametrize(
    ("logger", "message"),
    [
        ("grpc._cython.cygrpc", "Aborting method [/ringhold.internal.v1.Peer/Heartbeats] due to server stop."),
        ("asyncio", "socket.send() raised exception."),
    ],
)
def test_lost_connections_are_logged_at_debug_level(logger: str, message: str, logs: io.StringIO) -> None:
    """They are normal when nodes stop."""
    logging.getLogger(logger).warning(message)
    try:
        raise ConnectionResetError("Connection lost")
    except ConnectionResetError:
        logging.getLogger("aiohttp.server").exception("Error handling request from %s", "h")
    assert logs.getvalue() == ""


class ManualClock(BootClock):
    """A clock that the test sets."""

    time = 0.0

    def now(self) -> float:
        return self.time


@pytest.mark.parametrize("period_s", [1, 11, 300])
def test_continuing_event_is_logged_once_an_hour(period_s: int) -> None:
    """A day has about thirty lines. After a pause the event is logged immediately again."""
    limit = LogRateLimit()
    admitted = [now for now in range(0, 86_400, period_s) if limit.admit("x", now) is not None]
    assert len(admitted) < 35
    assert INTERVAL_S_MAX <= admitted[-1] - admitted[-2] < INTERVAL_S_MAX + period_s
    assert limit.admit("x", 90_000.0) is not None


def test_number_of_tracked_events_is_limited() -> None:
    """Further events share one limit until others have expired."""
    limit = LogRateLimit()
    assert sum(limit.admit(str(kind), 0.0) is not None for kind in range(10 * KEYS_MAX)) == KEYS_MAX + 1
    assert len(limit._repetitions) == KEYS_MAX + 1
    assert limit.admit("new", 1_000.0) == 0
    assert len(limit._repetitions) == 1


STOPPED_UNDER_A_CALL = """
import asyncio, sys
import grpc
from ringhold.node.cli import app
from ringhold.node.process.stopping import wait_for_library_tasks

async def end_a_connection():
    server, called = grpc.aio.server(), asyncio.Event()
    async def hang(request, context):
        called.set()
        await asyncio.Event().wait()
    handlers = {"Hang": grpc.unary_unary_rpc_method_handler(hang)}
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("test", handlers),))
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
        call = channel.unary_unary("/test/Hang")(b"")
        await called.wait()
        await server.stop(0)
        code = await call.code()
    await wait_for_library_tasks()
    return int(code is not grpc.StatusCode.UNAVAILABLE)

app.main = lambda arguments: asyncio.run(end_a_connection())
app.run()
"""


@pytest.mark.exhaustive
def test_grpc_does_not_write_to_stderr() -> None:
    """Its own messages have another format and ignore the log level."""
    variables = {name: value for name, value in os.environ.items() if name != "GRPC_VERBOSITY"}
    command = [sys.executable, "-c", STOPPED_UNDER_A_CALL]
    ended = subprocess.run(command, capture_output=True, check=False, env=variables, timeout=60)
    assert (ended.returncode, ended.stderr) == (0, b"")


@pytest.mark.parametrize("log_format", ["text", "json"])
def test_control_characters_are_escaped(logs: io.StringIO, log_format: str) -> None:
    """An event is one printable line, whatever its fields or the message of a library contain."""
    configure_logs("info", log_format, logs)
    foreign = "\xe4\x1b\x7f\x85\x9b\u2028\u202e\udcff\U000e0001"
    get_logger("node").info("refused", reason=foreign)
    logging.getLogger("library").warning("bad header %s", foreign)
    own, library, end = logs.getvalue().split("\n")
    assert (own + library).isprintable()
    assert "\xe4" in own
    assert not end
    assert (json.loads(own)["reason"] if log_format == "json" else json.loads(own.partition("reason=")[2])) == foreign


def test_a_foreign_cluster_id_is_escaped_in_the_refusal() -> None:
    """aiohttp turns a byte that is not UTF-8 into a surrogate, which an answer can't contain."""
    refusal = ClusterGuard("c", "1").refusal({"Ringhold-Cluster": "c", "Ringhold-Cluster-Id": "\udcff\x9b"})
    assert refusal is not None
    assert refusal.text.endswith(r"id \udcff\x9b")
