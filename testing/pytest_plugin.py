"""The fixtures that pytest finds wherever Ringhold is installed. See docs/guide/testing.md.

Every run of pytest imports this module, so it loads nothing of Ringhold until a test asks for a fixture.
"""

import os
from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from ..api.client import Client
    from .local_cluster import LocalCluster

OTHER_CLUSTER = ("RINGHOLD_CONTEXT", "RINGHOLD_TOKEN", "RINGHOLD_TLS_")
"""The beginnings of the variables with which a client would connect to the developer's own cluster."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addini("ringhold_nodes", "the number of nodes of the fixture ringhold_cluster", default="1")


@pytest.fixture(scope="session")
def ringhold_session_cluster(
    pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory
) -> "Iterator[LocalCluster]":
    """The LocalCluster that the tests of this process share. Define a fixture of this name to give it settings."""
    from .local_cluster import LocalCluster

    nodes = str(pytestconfig.getini("ringhold_nodes"))
    if not nodes.isdecimal():
        raise pytest.UsageError(f"ringhold_nodes must be a number, not {nodes!r}")
    with LocalCluster(int(nodes), parent_dir=tmp_path_factory.getbasetemp()) as cluster:
        yield cluster


@pytest.fixture
def ringhold_cluster(ringhold_session_cluster: "LocalCluster", monkeypatch: pytest.MonkeyPatch) -> "LocalCluster":
    """A running LocalCluster without records and indexes. A Client() without endpoints connects to it."""
    ringhold_session_cluster.reset()
    for name in [name for name in os.environ if name.startswith(OTHER_CLUSTER)]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("RINGHOLD_ENDPOINTS", ",".join(ringhold_session_cluster.endpoints))
    return ringhold_session_cluster


@pytest.fixture
def ringhold_client(ringhold_cluster: "LocalCluster") -> "Iterator[Client]":
    """A Client of ringhold_cluster, which is closed after the test."""
    with ringhold_cluster.client() as client:
        yield client
