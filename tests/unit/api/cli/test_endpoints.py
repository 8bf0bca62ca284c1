"""The check of the endpoints before a command starts."""

import asyncio
import shutil
import socket
import socketserver
import ssl
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

import grpc
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer
from support.command_line import CommandResult, RunCommand, command_runner
from support.fake_server import FakeCluster, fake_cluster
from support.grpc_servers import grpcio_credentials
from support.node_certificates import certificates, shorten_authority, tls_of

from ringhold import AsyncClient, Tls
from ringhold.api.cli.endpoints import UnusableEndpoints, check_endpoints
from ringhold.api.errors import Unavailable

HOSTS = ("127.0.0.1", "127.0.0.2")
"""Only the first one is in the certificates of nodes."""


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with fake_cluster() as running:
        yield running


@pytest.fixture
def ringhold(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, capsysbinary: pytest.CaptureFixture[bytes]
) -> RunCommand:
    return command_runner(cluster, monkeypatch, capsysbinary)


@contextmanager
def taken_port() -> Iterator[int]:
    """A port that is reserved and refuses connections."""
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        yield taken.getsockname()[1]


@pytest.mark.long
def test_an_endpoint_where_nothing_listens(ringhold: RunCommand) -> None:
    """The command fails within two seconds. The message says what to do."""
    with taken_port() as port:
        ended = ringhold("set", "k", "v", "--endpoints", f"127.0.0.1:{port}", "--timeout", "600")
    assert (ended.code, ended.out, ended.err.count("\n")) == (4, b"", 1)
    for words in (f"127.0.0.1:{port} refuses connections", "--endpoints", "RINGHOLD_ENDPOINTS", "`ringhold dev`"):
        assert words in ended.err


def test_one_endpoint_of_several_is_enough(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """A command works if one of its endpoints does."""
    ringhold("set", "k", "v")
    with taken_port() as port:
        endpoints = f"127.0.0.1:{port},{cluster.endpoints[1]}"
        assert ringhold("--endpoints", endpoints, "get", "k", "-o", "plain") == CommandResult(0, b"v", "")


@pytest.mark.long
async def test_an_http_port_is_named() -> None:
    """The message says that an endpoint is an HTTP port, which is easily confused with the node's gRPC port."""
    async with TestServer(web.Application(), host="127.0.0.1") as server:
        with pytest.raises(UnusableEndpoints, match=f"127.0.0.1:{server.port} is an HTTP port"):
            await asyncio.to_thread(check_endpoints, [f"127.0.0.1:{server.port}"], 60.0)


def test_commands_wait_for_a_starting_node(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """A command can be run immediately after `ringhold dev &`."""
    ringhold("set", "k", "v")
    first, *others = cluster.nodes
    for node in (first, *others):
        node.stop()
    starting = threading.Timer(0.3, first.start)
    starting.start()
    assert ringhold("get", "k", "-o", "plain") == CommandResult(0, b"v", "")
    starting.join()


def test_a_silent_endpoint_may_be_a_node() -> None:
    """An endpoint that accepts connections but is silent passes the check, because it may be a stalled node."""
    with socket.create_server(("127.0.0.1", 0)) as silent, taken_port() as port:
        check_endpoints([f"127.0.0.1:{port}", f"127.0.0.1:{silent.getsockname()[1]}"], 0.2)


@pytest.mark.long
def test_tls_settings_that_do_not_fit(tmp_path: Path) -> None:
    """The command fails within two seconds, and names the option that is missing, wrong or too much."""
    folder = certificates(tmp_path / "certs", "n-1", users=("alice",))
    certificates(folder / "other")
    user = folder / "alice.crt", folder / "alice.key"
    expired = shutil.copytree(folder, tmp_path / "expired")
    shorten_authority(expired, -0.01)
    server = grpc.server(ThreadPoolExecutor(1), options=[("grpc.so_reuseport", 0)])
    tls_of_node = tls_of(folder, "n-1")
    with_tls, other_host = [
        f"{host}:{server.add_secure_port(f'{host}:0', grpcio_credentials(tls_of_node))}" for host in HOSTS
    ]
    without_tls = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    server.start()
    try:
        check_endpoints([with_tls], 10.0, Tls(folder / "ca.crt", *user))
        for endpoint, tls, problem in (
            (with_tls, None, "closes the connection. If the cluster uses TLS, set --tls-ca-file$"),
            (
                with_tls,
                Tls(folder / "ca.crt"),
                "connection. If it asks for a certificate, set --tls-cert-file and --tls-key-file$",
            ),
            (with_tls, Tls(folder / "other" / "ca.crt", *user), "is not accepted .* Set --tls-ca-file to its CA$"),
            (with_tls, Tls(expired / "ca.crt", *user), "has expired, or its CA has. Renew"),
            (other_host, Tls(folder / "ca.crt", *user), "is for other hosts. Use one of them, or renew it"),
            (without_tls, Tls(folder / "ca.crt", *user), "does not use TLS. Omit --tls-ca-file"),
        ):
            with pytest.raises(UnusableEndpoints, match=problem):
                check_endpoints([endpoint], 10.0, tls)
    finally:
        server.stop(None)


@pytest.mark.long
@pytest.mark.parametrize("tls_version_min", [None, ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3], ids=str)
def test_a_proxy_without_its_node_is_worth_waiting_for(tmp_path: Path, tls_version_min) -> None:
    """It closes each connection, as a node does if TLS or a certificate is missing. It may also terminate TLS."""
    folder = certificates(tmp_path / "certs", "n-1")
    context, tls = None, Tls(folder / "ca.crt")
    if tls_version_min:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = tls_version_min
        context.load_cert_chain(folder / "n-1.crt", folder / "n-1.key")

    class Closing(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            if context:
                with suppress(ssl.SSLError):  # the client offers only an earlier version
                    context.wrap_socket(self.request, server_side=True).close()

    with socketserver.TCPServer(("127.0.0.1", 0), Closing) as proxy:
        threading.Thread(target=proxy.serve_forever, args=(0.01,)).start()
        try:
            with pytest.raises(Unavailable, match=r"closes the connection\. If it is a tunnel or proxy") as refused:
                check_endpoints([f"127.0.0.1:{proxy.server_address[1]}"], 0.5, tls if context else None)
        finally:
            proxy.shutdown()
    assert not isinstance(refused.value, UnusableEndpoints)


@pytest.mark.parametrize("reads_request", [True, False], ids=["closed", "reset"])
def test_a_tunnel_that_ends_the_tls_handshake_is_named(tmp_path: Path, reads_request: bool) -> None:
    """A tunnel without its node closes the connection, or resets it if it has not read what the client sent."""
    tls = Tls(certificates(tmp_path / "certs") / "ca.crt")
    with socket.create_server(("127.0.0.1", 0)) as tunnel, ThreadPoolExecutor(1) as pool:
        checked = pool.submit(check_endpoints, [f"127.0.0.1:{tunnel.getsockname()[1]}"], 10.0, tls)
        tunnel.settimeout(10)
        with tunnel.accept()[0] as connection:
            connection.recv(65_536, 0 if reads_request else socket.MSG_PEEK)
        with pytest.raises(Unavailable, match="If it is a tunnel or proxy, check that the node behind it is running"):
            checked.result()


@pytest.mark.long
@pytest.mark.parametrize("first_call", [AsyncClient.get, AsyncClient.watch])
async def test_the_client_explains_a_wrong_port_as_the_command_line_does(first_call) -> None:
    async with TestServer(web.Application(), host="127.0.0.1") as server:
        with taken_port() as closed:
            for port, problem in ((closed, "refuses connections"), (server.port, "is an HTTP port")):
                async with AsyncClient(f"127.0.0.1:{port}", timeout=1) as client:
                    with pytest.raises(
                        Unavailable, match=f":{port} {problem}.*client's endpoints.*`ringhold dev`"
                    ) as raised:
                        await first_call(client, "k")
                assert raised.value.reason == "NO_ENDPOINT"
                assert "failed to connect" in raised.value.details["cause"]
