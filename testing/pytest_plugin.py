"""The fixtures that pytest finds wherever Ringhold is installed. See docs/guide/testing.md.

Every run of pytest imports this module, so it does not load the client until a test asks for a fixture. It must
also work with pytest 6, which lacks most of the types that the annotations name.
"""

from __future__ import annotations

import inspect
import os
import traceback
from collections.abc import Generator, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import cache
from typing import TYPE_CHECKING, Any

import pytest

from ringhold.api.connecting.redirects import OTHER_CLUSTER, REDIRECTS, Inheritance, RedirectTarget

if TYPE_CHECKING:
    from ..api.client import Client
    from .local_cluster import LocalCluster

SESSION_CLUSTER = "ringhold_session_cluster"


AT_IMPORT = "<import>"


class ClientRedirection:
    """Sends clients without explicit endpoints to the test cluster, even if they already exist.

    It lasts until a test without `ringhold_cluster` begins, so it covers wider fixtures and background threads too.
    A *wider* fixture has a scope above "function". A *stray* call went to another cluster, and fails the tests
    that rely on it.
    """

    def __init__(self) -> None:
        self.cluster: LocalCluster | None = None
        self.is_running = False
        """Whether the cluster is up. False while a project's own cluster fixture waits for its dependencies."""
        self.is_wanted = False  # whether clients are to be redirected now
        self.shared_fixtures: set[str] = set()
        """The fixtures of the tests that use `ringhold_cluster`."""
        self.expects_stray_calls = False
        """Whether calls that are not redirected are intended, as in a test without `ringhold_cluster`."""
        self.stray_calls: dict[str, str] = {}
        """The descriptions of stray calls, by the fixture that made them, or by AT_IMPORT."""
        self._first_stray_call: tuple[str, int, str] | None = None
        self._target: RedirectTarget | None = None

    def update(self, *, is_wanted: bool) -> None:
        self.is_wanted = is_wanted
        if self.cluster is None:
            return
        with suppress(ValueError):  # the cluster has stopped, so calls fail rather than reach the developer's cluster
            self._target = RedirectTarget(tuple(self.cluster.endpoints), getattr(self.cluster, "_replacements", 0))
        REDIRECTS.point_at(self._target if is_wanted else None)

    @contextmanager
    def for_fixture(self) -> Iterator[None]:
        """Redirects clients and child processes during a fixture. `os.environ` is untouched, so its changes last."""
        was_wanted = self.is_wanted
        self.update(is_wanted=True)
        assert self._target is not None, "the cluster has been running"
        others = [name for name in os.environ if name.startswith(OTHER_CLUSTER)]
        for name in others:
            os.unsetenv(name)
        os.putenv("RINGHOLD_ENDPOINTS", ",".join(self._target.endpoints))
        try:
            yield
        finally:
            os.unsetenv("RINGHOLD_ENDPOINTS")
            for name in os.environ.keys() & {"RINGHOLD_ENDPOINTS", *others}:
                os.putenv(name, os.environ[name])
            self.update(is_wanted=was_wanted)

    def note_call(self, endpoints: Sequence[str]) -> None:
        if self.expects_stray_calls or self._first_stray_call is not None:
            return
        if self._target is not None and tuple(endpoints) == self._target.endpoints:
            return
        for frame, line in traceback.walk_stack(inspect.currentframe()):
            if not frame.f_globals.get("__name__", "").startswith("ringhold."):
                self._first_stray_call = frame.f_code.co_filename, line, ",".join(endpoints)
                return

    def record_stray_call(self, origin: str, reason: str) -> None:
        """Keeps the first call since the last record that has missed the test cluster."""
        call, self._first_stray_call = self._first_stray_call, None
        self.expects_stray_calls = True
        if call is not None:
            filename, line, endpoints = call
            problem = f"{filename}:{line}: this call went to {endpoints} instead of the test cluster, because {reason}"
            self.stray_calls[origin] = f"{problem}. If you mean that cluster, give the client explicit endpoints"


REDIRECTION = ClientRedirection()


def pytest_addoption(parser: pytest.Parser) -> None:
    REDIRECTS.on_call = REDIRECTION.note_call  # this hook runs before any conftest.py is imported
    parser.addini("ringhold_nodes", "the number of nodes of the fixture ringhold_cluster", default="1")
    parser.addini("ringhold_keep_indexes", "also keep the indexes that tests declare", type="bool", default=False)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Starts the cluster before a test's other fixtures: the migrations of Django's test database may clear a cache."""
    names = getattr(item, "fixturenames", [])
    if SESSION_CLUSTER in names:
        names.sort(key=lambda name: name != SESSION_CLUSTER)
    REDIRECTION.update(is_wanted=uses_cluster(names))
    for origin, description in REDIRECTION.stray_calls.items():
        if uses_cluster(names) and origin in (AT_IMPORT, *names):
            pytest.fail(description, pytrace=False)


def uses_cluster(fixture_names: Sequence[str]) -> bool:
    return {"ringhold_cluster", SESSION_CLUSTER}.issubset(fixture_names)


def pytest_collection_finish(session: pytest.Session) -> None:
    """Notes the fixtures of the tests that need the test cluster, and the calls that were made at import."""
    for item in session.items:
        if uses_cluster(names := getattr(item, "fixturenames", [])):
            REDIRECTION.shared_fixtures.update(names)
    REDIRECTION.record_stray_call(AT_IMPORT, "it ran at import: move it into a fixture or your application's startup")


def pytest_unconfigure() -> None:
    REDIRECTION.update(is_wanted=False)


@pytest.hookimpl(hookwrapper=True)
def pytest_fixture_setup(fixturedef: pytest.FixtureDef[object], request: pytest.FixtureRequest) -> Generator[None, Any]:
    """Wraps every fixture's setup. Redirects the backends once the cluster runs, also if a project overrides it."""
    if fixturedef.argname == SESSION_CLUSTER:
        outcome = yield
        if outcome.excinfo is None:
            redirect_backends(outcome.get_result())
            redirect_workers()
            REDIRECTION.cluster = outcome.get_result()
            REDIRECTION.is_running = True
            request.addfinalizer(lambda: setattr(REDIRECTION, "is_running", False))
            REDIRECTION.update(is_wanted=REDIRECTION.is_wanted)
    elif fixturedef.scope == "function":
        if REDIRECTION.is_wanted and REDIRECTION.is_running and fixturedef.argname != "_ringhold_test":
            request.getfixturevalue("_ringhold_test")  # an autouse fixture would be added to unrelated tests too
        yield
    else:
        yield from set_up_wider_fixture(fixturedef)


def set_up_wider_fixture(fixturedef: pytest.FixtureDef[object]) -> Generator[None, Any]:
    """Sets up a fixture of wider scope. If it uses the test cluster, so does its teardown, whichever test runs last."""
    name = fixturedef.argname
    if REDIRECTION.cluster is not None and (REDIRECTION.is_wanted or SESSION_CLUSTER in fixturedef.argnames):
        teardown = ExitStack()
        fixturedef.addfinalizer(teardown.close)  # finalizers run in reverse, so these two surround the fixture's own
        with REDIRECTION.for_fixture():
            yield
        fixturedef.addfinalizer(lambda: teardown.enter_context(REDIRECTION.for_fixture()))
        return
    # The test that needs it first uses the developer's cluster on purpose, and may need the fixture's records there.
    fixturedef.addfinalizer(lambda: REDIRECTION.stray_calls.pop(name, None))
    REDIRECTION.expects_stray_calls = name not in REDIRECTION.shared_fixtures
    yield
    REDIRECTION.record_stray_call(
        name, f"{name!r} was set up before `ringhold_cluster`: let it use `{SESSION_CLUSTER}`"
    )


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


@pytest.fixture
def _ringhold_test(request: pytest.FixtureRequest) -> Iterator[ExitStack]:
    """Surrounds a project's autouse fixtures, which need the environment too, and ends after their patches."""
    with pytest.MonkeyPatch.context() as patch, ExitStack() as cleanup:
        if uses_cluster(request.fixturenames):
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
    REDIRECTION.cluster = cluster
    REDIRECTION.update(is_wanted=True)
    patch.setattr(REDIRECTS, "trusts_environment", True)
    for name in [name for name in os.environ if name.startswith(OTHER_CLUSTER)]:
        patch.delenv(name)
    patch.setenv("RINGHOLD_ENDPOINTS", ",".join(cluster.endpoints))
    redirect_backends(cluster)
    redirect_workers()


@cache
def redirect_workers() -> None:
    """Lets each new worker of `multiprocessing` use the cluster that this process uses at that moment.

    A worker is a copy of the fork server, which keeps the environment of the first test that has needed it. The data
    that prepares a worker is unpickled before anything else runs there.
    """
    from multiprocessing import spawn

    prepared = spawn.get_preparation_data
    spawn.get_preparation_data = lambda name: prepared(name) | {"ringhold": Inheritance()}


def redirect_backends(cluster: LocalCluster) -> None:
    """Points framework backends at the cluster for good, so that no later cleanup empties the developer's own."""
    from ..integrations.process_clients import Connection

    Connection.test_endpoints = ",".join(cluster.endpoints)
