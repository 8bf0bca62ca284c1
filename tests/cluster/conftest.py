"""Fixtures of real nodes."""

from collections.abc import Generator, Iterator, Sequence
from pathlib import Path

import pytest
from support.interfaces import NodeInterface
from support.nodes import FEW_PARTITIONS, NodeProcess, node_processes, running_nodes

from ringhold.testing import LocalCluster

LOG_LINES_MAX = 30
"""Log lines of each node in the report of a failed test."""


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Add the last log lines of the nodes to a failure."""
    if call.excinfo is not None and not call.excinfo.errisinstance(pytest.skip.Exception):
        for log in node_logs(getattr(item, "funcargs", {})):
            lines = log.read_text(errors="replace").splitlines()
            call.excinfo.value.add_note("\n".join([f"--- end of {log.name}", *lines[-LOG_LINES_MAX:]]))
    return (yield)


def node_logs(arguments: dict[str, object]) -> list[Path]:
    """The logs of all nodes that a test has started or got as a fixture."""
    given = [node for value in arguments.values() if isinstance(value, Sequence) for node in value]
    logs = {node.log for node in given if isinstance(node, NodeProcess)}
    folder = arguments.get("tmp_path")
    if isinstance(folder, Path):
        logs |= {path for path in folder.rglob("*.log") if not path.stem.isdigit()}  # RocksDB's logs are numbered
    return sorted(log for log in logs if log.exists())


@pytest.fixture(scope="module", params=["grpc", pytest.param("direct", marks=pytest.mark.long)])
def interface(request: pytest.FixtureRequest) -> NodeInterface:
    """Runs tests over both interfaces. Their nodes should depend on it, so the second run finds no keys or users."""
    return request.param


@pytest.fixture(scope="module")
def shared_one(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    """A single node for all tests of a module. Tests must not stop it."""
    with running_nodes(node_processes(tmp_path_factory.mktemp("one"), 1, ["--partitions", "4"])) as (node,):
        yield node


@pytest.fixture(scope="module")
def shared_three(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sequence[NodeProcess]]:
    """Three nodes for all tests of a module. Tests must not stop them."""
    with running_nodes(node_processes(tmp_path_factory.mktemp("three"), 3, FEW_PARTITIONS)) as nodes:
        yield nodes


@pytest.fixture(scope="module")
def ringhold_session_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    """The node of `ringhold_client`. It ends with its module, so that it does not run beside all later tests."""
    with LocalCluster(parent_dir=tmp_path_factory.getbasetemp()) as cluster:
        yield cluster


@pytest.fixture
def three(tmp_path: Path) -> Iterator[Sequence[NodeProcess]]:
    """Three nodes for one test, which may stop them."""
    with running_nodes(node_processes(tmp_path, 3, FEW_PARTITIONS)) as nodes:
        yield nodes
