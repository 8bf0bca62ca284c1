"""Probes over real sockets. tests/cluster/client/test_tunnels.py has them with real nodes and TLS."""

import queue
import shutil
import socket
import ssl
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from types import SimpleNamespace

import grpc
import pytest
from support.connect_proxy import connect_proxy
from support.fake_server import fake_cluster
from support.grpc_servers import grpcio_credentials
from support.node_certificates import certificates, tls_of
from support.nodes import wait_until
from support.silent_ports import dropping_address, frozen_address

from ringhold import Client, ClientConfig, Tls
from ringhold.api.client._transport.probes import SocketProber
from ringhold.api.client._transport.tls import ClientTls
from ringhold.api.connecting.dialer import LOOKUPS_MAX, PENDING_LOOKUPS, Dialer
from ringhold.core.wire.channels import open_channel

IMPATIENT = ClientConfig(connect_timeout_s=0.05, attempt_timeout_s=0.05)
PATIENT = ClientConfig(connect_timeout_s=600)
WITH_PROXY = ClientConfig(connect_timeout_s=600, use_proxy=True)


def start(prober, address):
    """Starts a probe, and returns a function that waits for its result."""
    reports = queue.SimpleQueue()
    assert prober.start(address, lambda *report: reports.put(report))

    def result():
        probed, has_answered, _ = reports.get(timeout=60)
        assert probed == address
        return has_answered

    return result


def answers(address, config=PATIENT, tls=False):
    return start(SocketProber(config=config, tls=ClientTls.load(tls)), address)()


def test_a_grpc_server_answers_by_its_name_and_by_its_ip():
    with fake_cluster(1) as cluster:
        port = cluster.nodes[0].port
        assert all(map(answers, [f"127.0.0.1:{port}", f"localhost:{port}", f"node.invalid:{port}@127.0.0.1"]))


@pytest.mark.parametrize("silent", [dropping_address, frozen_address])
def test_a_silent_address_does_not_answer_even_if_it_accepts_connections(silent):
    with silent() as address:
        assert not answers(address, IMPATIENT)


def test_a_refusing_or_malformed_address_does_not_answer():
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        assert not answers(f"127.0.0.1:{refusing.getsockname()[1]}")
    assert not answers("no port")


@pytest.mark.parametrize(
    ("host", "variables", "is_proxied"),
    [
        ("localhost", "http_proxy=http://PROXY", True),
        ("localhost", "http_proxy=http://ann:p%40ss:word@PROXY/", True),
        ("localhost", "http_proxy=http://ann:p[w@PROXY", True),
        ("localhost", "grpc_proxy=http://PROXY;https_proxy=", True),
        ("localhost", "https_proxy=;http_proxy=http://PROXY", False),
        ("localhost", "HTTPS_PROXY=http://PROXY", False),
        ("localhost", "https_proxy=https://PROXY", False),
        ("localhost", "https_proxy=PROXY", False),
        ("localhost", "https_proxy=http://PROXY;no_proxy=example.invalid,, LocalHost", False),
        ("localhost", "https_proxy=http://PROXY;no_proxy=local,*,127.0.0.0/8", True),
        ("localhost", "https_proxy=http://PROXY;no_proxy=host, ", True),
        ("localhost", "https_proxy=http://PROXY;no_proxy=.localhost", False),
        ("localhost", "https_proxy=http://PROXY;no_grpc_proxy=;no_proxy=localhost", True),
        ("127.0.0.1", "https_proxy=http://PROXY;no_proxy=127.0.0.9/24", False),
        ("127.0.0.1", "https_proxy=http://PROXY;no_proxy=127.0.1.0/24,::1/0", True),
    ],
)
def test_a_probe_takes_the_same_way_as_grpc(monkeypatch, host, variables, is_proxied):
    with fake_cluster(1) as cluster:
        port = cluster.nodes[0].port
        address = f"{host}:{port}"
        with connect_proxy(monkeypatch, {address: port}, variables) as proxy:
            with open_channel(address, use_proxy=True) as channel:
                channel.unary_unary("/ringhold.v1.Cluster/Topology")(b"", timeout=60)
            of_grpc = proxy.requests.copy()
            assert answers(address, WITH_PROXY)
    assert len(of_grpc) == is_proxied
    assert proxy.requests == 2 * of_grpc


def test_a_probe_goes_through_a_proxy_only_with_use_proxy_and_then_never_past_it(monkeypatch):
    with fake_cluster(1) as cluster, connect_proxy(monkeypatch, {}) as proxy:
        (address,) = cluster.endpoints
        assert answers(address)
        assert not answers(address, WITH_PROXY)
    assert proxy.requests == [(address, None)]


def test_a_proxy_does_not_answer_for_a_frozen_node(monkeypatch):
    with frozen_address() as frozen, connect_proxy(monkeypatch, {"node.invalid:1": int(frozen.rpartition(":")[2])}):
        assert not answers("node.invalid:1", replace(IMPATIENT, use_proxy=True))


@pytest.mark.parametrize("silent", [dropping_address, frozen_address])
@pytest.mark.parametrize("is_dropped", [False, True])
def test_the_probes_of_a_client_end_with_it(silent, is_dropped):
    """A program that creates a client for each request would otherwise run out of threads and sockets."""
    with silent() as address:
        client, reports = Client([address], config=PATIENT), []
        prober = client._sender._prober
        assert prober.start(address, lambda *report: reports.append(report))
        wait_until(lambda: prober._running, "the probe has begun")
        if is_dropped:
            del client
        else:
            client.close()
        wait_until(lambda: not prober._running, "the probe has ended")
    assert not reports


def test_a_probe_that_breaks_reports_an_answer_and_shows_its_error(monkeypatch):
    """Calls then find out, as for an address that can't be probed."""
    errors = queue.SimpleQueue()
    monkeypatch.setattr(sys, "unraisablehook", lambda raised: errors.put(raised.exc_type))
    monkeypatch.setattr(Dialer, "connect", None)
    assert answers("127.0.0.1:1")
    assert errors.get(timeout=60) is TypeError


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    created = certificates(tmp_path_factory.mktemp("tls") / "certs", "a", users=("alice",))
    certificates(created / "other", users=("alice",))
    return created


@pytest.fixture(scope="module")
def tls_port(folder):
    """The port of a gRPC server that requires a client certificate."""
    server = grpc.server(ThreadPoolExecutor(1), options=[("grpc.so_reuseport", 0)])
    port = server.add_secure_port("127.0.0.1:0", grpcio_credentials(tls_of(folder, "a")))
    server.start()
    yield port
    server.stop(None)


@pytest.mark.parametrize(
    ("host", "files", "has_answered"),
    [
        ("localhost", "ca.crt alice.crt alice.key", True),
        ("localhost", "ca.crt", False),
        ("localhost", "ca.crt other/alice.crt other/alice.key", False),
        ("localhost", "other/ca.crt alice.crt alice.key", True),
        ("node.invalid", "ca.crt alice.crt alice.key", True),
    ],
)
def test_a_probe_needs_its_own_certificate_accepted_and_leaves_the_servers_to_grpc(
    folder, tls_port, host, files, has_answered
):
    tls = Tls(*(folder / name for name in files.split()))
    assert answers(f"{host}:{tls_port}@127.0.0.1", tls=tls) == has_answered


def test_a_failed_probe_loads_the_files_again_only_if_they_have_changed(folder, tls_port, tmp_path):
    def install(source):
        return [shutil.copy(source / name, tmp_path) for name in ("alice.crt", "alice.key")]

    tls, address = ClientTls.load(Tls(folder / "ca.crt", *install(folder / "other"))), f"127.0.0.1:{tls_port}"
    prober = SocketProber(config=PATIENT, tls=tls)
    assert not start(prober, address)()
    assert prober._tls is tls
    install(folder)
    assert [start(prober, address)() for _ in range(2)] == [False, True]


def test_a_proxy_that_terminates_tls_does_not_answer_for_a_dead_node(folder):
    prober = SocketProber(config=PATIENT, tls=ClientTls.load(Tls(folder / "ca.crt")))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "a.crt", folder / "a.key")
    with socket.create_server(("127.0.0.1", 0)) as proxy:
        has_answered = start(prober, f"127.0.0.1:{proxy.getsockname()[1]}")
        proxy.settimeout(60)
        with context.wrap_socket(proxy.accept()[0], server_side=True) as accepted:
            assert accepted.recv(3) == b"PRI"
    assert not has_answered()


@pytest.fixture
def slow_dns(monkeypatch):
    """Once `may_answer` is set, every name has the address of this machine."""
    dns = SimpleNamespace(asked=[], may_answer=threading.Event())

    def look_up(name, *_, **__):
        dns.asked.append(name)
        dns.may_answer.wait()
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", ("127.0.0.1", 0))]

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    yield dns
    dns.may_answer.set()
    wait_until(lambda: not any(PENDING_LOOKUPS.values()), "the lookups have ended")


def test_the_lookups_of_all_clients_are_limited_and_none_is_lost(slow_dns):
    """Probes of IP addresses do not wait for them, and neither do those of a closed or impatient client."""
    with fake_cluster(1) as cluster:
        port = cluster.nodes[0].port
        addresses = [f"node-{number}.invalid:{port}" for number in range(LOOKUPS_MAX + 1)]
        results = []
        for address in addresses[:-1]:
            results.append(start(SocketProber(config=PATIENT, tls=None), address))
            wait_until(lambda: len(slow_dns.asked) == len(results), "the lookup has begun")
        closed, patient = SocketProber(config=PATIENT, tls=None), SocketProber(config=PATIENT, tls=None)
        for address in (addresses[0], addresses[-1]):
            start(closed, address)
            results.append(start(patient, address))
            assert not answers(address, IMPATIENT)
        assert answers(f"127.0.0.1:{port}")
        wait_until(lambda: len(closed._running) == 2, "the probes have begun")
        closed.close()
        wait_until(lambda: not closed._running, "the probes have ended")
        assert len(slow_dns.asked) == LOOKUPS_MAX

        slow_dns.may_answer.set()
        assert all(result() for result in results)
