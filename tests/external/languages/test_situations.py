"""Real Go, Node.js and Java clients can rely on any node, directly and behind nginx (P6).

`make languages-test` runs this. The clients open their channels with the code in examples/.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

import pytest
from support.proxies import nginx
from support.stock_clients import ROUND_ROBIN, Situations, StockClient, situations, summarize

LANGUAGES = ("Go", "Node.js", "Java")
"""tests/cluster/protocols/test_stock_clients.py has the same situations for Python."""


@pytest.fixture(scope="module", params=["direct", "nginx"])
def route(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture(scope="module")
def cluster(route: str, clients: object, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Situations]:
    """Each route gets a new cluster, because only one node can join it. The builds come first, to leave it the CPU."""
    with situations(tmp_path_factory.mktemp(route), pause_ms=100) as running:
        yield running


@pytest.fixture
def endpoints(route: str, cluster: Situations, tmp_path: Path) -> Iterator[Sequence[str]]:
    if route == "direct":
        yield cluster.endpoints
        return
    with nginx(cluster.endpoints, tmp_path) as address:
        yield [address]


@pytest.fixture
def guided(clients: dict[str, StockClient], endpoints: Sequence[str]) -> list[StockClient]:
    return [replace(clients[language], endpoints=endpoints) for language in LANGUAGES]


@pytest.fixture
def plain(guided: list[StockClient]) -> list[StockClient]:
    """They have neither health checks nor a retry policy nor an interceptor."""
    return [replace(client, name=f"{client.name}, round_robin", service_config=ROUND_ROBIN) for client in guided]


def test_a_burst_waits(route: str, cluster: Situations, plain: list[StockClient]) -> None:
    """5,000 concurrent Sets on one connection succeed without a retry policy. In Node.js, `call` holds half back."""
    calls = {}
    for client in plain:
        calls |= cluster.burst(client if route == "nginx" else replace(client, endpoints=[cluster.nodes[0].grpc]))
    assert summarize(calls) == {}


def test_a_rolling_restart_fails_no_call(
    cluster: Situations, plain: list[StockClient], guided: list[StockClient]
) -> None:
    """A stopping node answers the calls that it has accepted, and a starting node lets calls wait."""
    assert summarize(cluster.rolling_restart([*plain, *guided])) == {}


def test_a_join_and_a_decommission_fail_no_call(
    cluster: Situations, plain: list[StockClient], guided: list[StockClient]
) -> None:
    """Clients know the new node's address before it starts, and keep that of the removed node."""
    assert summarize(cluster.join_and_decommission([*plain, *guided])) == {}


def test_a_killed_node_fails_no_call(cluster: Situations, guided: list[StockClient]) -> None:
    """The retry policy repeats the calls whose connection has broken."""
    assert summarize(cluster.kill(guided)) == {}


def test_an_isolated_node_fails_no_call(cluster: Situations, guided: list[StockClient]) -> None:
    """The node refuses its calls in time for a retry. Without health checks, one of the 15 attempts reaches another."""
    assert summarize(cluster.isolate(guided)) == {}


def test_a_frozen_node_fails_no_call_after_it_is_noticed(cluster: Situations, guided: list[StockClient]) -> None:
    """The client's keepalive notices it, or the read timeout of nginx."""
    assert summarize(cluster.freeze(guided)) == {}
