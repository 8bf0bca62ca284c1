"""Probes over real sockets. tests/cluster/client/test_tunnels.py has them with real nodes and TLS."""

import queue
import socket
from dataclasses import replace

import pytest
from support.connect_proxy import connect_proxy
from support.fake_server import fake_cluster
from support.nodes import wait_until
from support.silent_ports import dropping_address, frozen_address

from ringhold import Client, ClientConfig
from ringhold.api._internal.wire.channels import open_channel
from ringhold.api.client._transport.probes import SocketProber

IMPATIENT = ClientConfig(connect_timeout_s=0.05, attempt_timeout_s=0.05)
PATIENT = ClientConfig(connect_timeout_s=600)
WITH_PROXY = ClientConfig(connect_timeout_s=600, use_proxy=True)


def answers(address, config=PATIENT):
    reports = queue.SimpleQueue()
    assert SocketProber(config=config, tls=None).start(address, lambda *report: reports.put(report))
    probed, has_answered, _ = reports.get(timeout=60)
    assert probed == address
    return has_answered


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
