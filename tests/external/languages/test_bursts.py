"""Bursts of large writes fail no call with the guide's channel, in any language (P6).

`make languages-test` runs this.
"""

from collections.abc import Iterator
from dataclasses import replace

import pytest
from support.stock_clients import Situations, StockClient, situations, summarize


@pytest.fixture(scope="module")
def cluster(clients: object, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Situations]:
    """The builds come first, to leave it the CPU."""
    with situations(tmp_path_factory.mktemp("bursts"), pause_ms=0) as running:
        yield running


@pytest.fixture(params=["Go", "Node.js", "Java", "Python"])
def client(request: pytest.FixtureRequest, clients: dict[str, StockClient], cluster: Situations) -> StockClient:
    return replace(clients[request.param], endpoints=[node.grpc for node in cluster.nodes])


def test_a_burst_with_a_long_deadline_waits(cluster: Situations, client: StockClient) -> None:
    """2,000 Sets of 16 kB start at once, with a deadline of 60 s. The cluster must be able to write them in 30 s."""
    assert summarize(cluster.large_burst(client, count=2_000, value_bytes=16_000)) == {}


def test_a_killed_node_fails_no_call_of_a_burst(cluster: Situations, client: StockClient) -> None:
    """The 40 MB in flight exceed the default retry buffers of grpc-js and grpc-java."""
    assert summarize(cluster.kill_in_large_burst(client, count=100, value_bytes=400_000)) == {}
