"""The fixtures that pytest finds wherever Ringhold is installed. See docs/guide/testing.md.

Every run of pytest imports this module, so it loads nothing of Ringhold until a test asks for a fixture. It must
also work with pytest 6, which lacks most of the types that the annotations name.
"""

from __future__ import annotations

import os
from collections.abc import Generator, Iterator
from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from ..api.client import Client
    from .local_cluster import LocalCluster

OTHER_CLUSTER = ("RINGHOLD_CONTEXT", "RINGHOLD_TOKEN", "RINGHOLD_TLS_")
"""The beginnings of the variables with which a client would connect to the developer's own cluster."""


SESSION_CLUSTER = "ringhold_session_cluster"


class ClientRedirection:
    """Sends clients without explicit endpoints to the test cluster, even if they already exist.

    It lasts until a test without `ringhold_cluster` begins, so it covers wider fixtures and background threads too.
    """

    cluster: LocalCluster | None = None
    is_wanted = False

    def update(self) -> None:
        if self.cluster is None:
            return
        from ..api.client._transport.redirects import REDIRECTS, Target

        if not self.is_wanted:
            REDIRECTS.point_at(None)
            return
        try:
            endpoints = tuple(self.cluster.endpoints)
        except ValueError:  # a project's own fixture has stopped this cluster, and is about to start the next
            return
        REDIRECTS.point_at(Target(endpoints, getattr(self.cluster, "_replacements", 0)))


REDIRECTION = ClientRedirection()


def pytest_addoption(parser: pytest.Parser, pluginmanager: pytest.PytestPluginManager) -> None:
    parser.addini("ringhold_nodes", "the number of nodes of the fixture ringhold_cluster", default="1")
    parser.addini("ringhold_keep_indexes", "also keep the indexes that tests declare", type="bool", default=False)
    # pytest rewrites the asserts of every module in a package with a plugin, which slows down importing the client. It
    # has no public way to take a package off that list.
    rewritten = getattr(pluginmanager.rewrite_hook, "_must_rewrite", None)
    if isinstance(rewritten, set):
        rewritten.discard("ringhold")


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Starts the cluster before a test's other fixtures: the migrations of Django's test database may clear a cache."""
    names = getattr(item, "fixturenames", [])
    if SESSION_CLUSTER in names:
        names.sort(key=lambda name: name != SESSION_CLUSTER)
    REDIRECTION.is_wanted = {"ringhold_cluster", SESSION_CLUSTER}.issubset(names)
    REDIRECTION.update()


def pytest_unconfigure() -> None:
    REDIRECTION.is_wanted = False
    REDIRECTION.update()


@pytest.hookimpl(hookwrapper=True)
def pytest_fixture_setup(fixturedef: pytest.FixtureDef[object]) -> Generator[None, Any, None]:
    """Redirects the backends as soon as the cluster runs, also if a project has its own fixture of that name."""
    outcome = yield
    if fixturedef.argname == SESSION_CLUSTER and outcome.excinfo is None:
        redirect_backends(outcome.get_result())
        REDIRECTION.cluster = outcome.get_result()
        REDIRECTION.update()


@pytest.fixture(scope="session")
def ringhold_session_cluster(
    pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[LocalCluster]:
    """The LocalCluster shared by all tests in this process. Override this fixture to change its settings."""
    from .local_cluster import LocalCluster

    nodes = str(pytestconfig.getini("ringhold_nodes"))
    if not nodes.isdecimal():
        raise pytest.UsageError(f"ringhold_nodes must be a number, not {nodes!r}")
    with LocalCluster(int(nodes), parent_dir=tmp_path_factory.getbasetemp()) as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def _ringhold_test(request: pytest.FixtureRequest) -> Iterator[ExitStack]:
    """Surrounds a project's autouse fixtures, which need the environment too, and ends after their patches."""
    with pytest.MonkeyPatch.context() as patch, ExitStack() as cleanup:
        if {"ringhold_cluster", SESSION_CLUSTER}.issubset(request.fixturenames):
            redirect_clients(request.getfixturevalue(SESSION_CLUSTER), patch)
        yield cleanup


@pytest.fixture
def ringhold_cluster(
    ringhold_session_cluster: LocalCluster,
    monkeypatch: pytest.MonkeyPatch,
    pytestconfig: pytest.Config,
    _ringhold_test: ExitStack,
) -> LocalCluster:
    """An empty LocalCluster that keeps the indexes created by wider-scoped fixtures. Client() connects to it."""
    from ..api.errors import AccessDenied

    cluster = ringhold_session_cluster
    cluster.reset(keep_indexes=True)
    redirect_clients(cluster, monkeypatch)  # an autouse fixture may have changed the environment
    if not pytestconfig.getini("ringhold_keep_indexes"):
        # A cluster that starts with users has nothing to undo, because each reset replaces it.
        with suppress(AccessDenied), cluster.client() as client:
            _ringhold_test.callback(cluster.reset, keep_indexes=client.list_indexes())
    return cluster


@pytest.fixture
def ringhold_client(ringhold_cluster: LocalCluster) -> Iterator[Client]:
    """A Client connected to ringhold_cluster. It is closed after the test."""
    with ringhold_cluster.client() as client:
        yield client


def redirect_clients(cluster: LocalCluster, patch: pytest.MonkeyPatch) -> None:
    from ..api.client._transport.redirects import REDIRECTS

    REDIRECTION.cluster = cluster
    REDIRECTION.is_wanted = True
    REDIRECTION.update()
    patch.setattr(REDIRECTS, "trusts_environment", True)
    for name in [name for name in os.environ if name.startswith(OTHER_CLUSTER)]:
        patch.delenv(name)
    patch.setenv("RINGHOLD_ENDPOINTS", ",".join(cluster.endpoints))
    redirect_backends(cluster)


def redirect_backends(cluster: LocalCluster) -> None:
    """This is never undone, so that no later cleanup empties the developer's own cluster."""
    from ..integrations.process_clients import Connection

    Connection.test_endpoints = ",".join(cluster.endpoints)
