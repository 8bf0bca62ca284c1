"""With an unknown version of grpcio, a self-test decides which server a node uses."""

from collections.abc import Iterator
from pathlib import Path

import grpc
import pytest
from structlog.testing import capture_logs
from support.grpc_servers import echo, serving

from ringhold.node.server.grpc import grpc_choice
from ringhold.node.server.grpc.grpc_choice import fastest_server, self_test_failure
from ringhold.node.server.grpc.queue_server import CompletionQueueServer

pytestmark = pytest.mark.long


@pytest.fixture(autouse=True)
def _unknown_version(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(grpc, "__version__", "1.999.0")
    yield
    self_test_failure.cache_clear()


@pytest.fixture
def change_grpcio(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Runs a statement at the start of the self-test's process."""

    def change(statement: str) -> None:
        (tmp_path / "sitecustomize.py").write_text(f"import os, grpc\nfrom grpc._cython import cygrpc\n{statement}")
        monkeypatch.syspath_prepend(tmp_path)

    return change


async def test_a_tested_version_needs_no_self_test(monkeypatch: pytest.MonkeyPatch) -> None:
    """It would delay each start."""
    monkeypatch.setattr(grpc, "__version__", f"{grpc_choice.TESTED_VERSIONS[-1]}.7")
    assert isinstance(fastest_server(()), CompletionQueueServer)
    assert self_test_failure.cache_info().misses == 0


async def test_a_version_that_works_keeps_the_fast_server() -> None:
    """The log says that the self-test has passed."""
    with capture_logs() as logs:
        assert isinstance(fastest_server(()), CompletionQueueServer), logs
    assert [entry["event"] for entry in logs] == ["grpc_self_test_passed"]


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ("del grpc._cython.cygrpc; import sys; sys.modules['grpc._cython.cygrpc'] = None", "ModuleNotFoundError"),
        ("del cygrpc.SendStatusFromServerOperation", "SendStatusFromServerOperation"),
        ("cygrpc.auth_context = lambda call: {}", "the certificate of a client is wrong"),
        ("cygrpc.Server = lambda *_: os.kill(os.getpid(), 9)", "ended with -9"),
    ],
    ids=["module removed", "name removed", "wrong result", "crash"],
)
async def test_a_changed_layer_is_not_used(change_grpcio, change: str, reason: str) -> None:
    """The node serves with grpc.aio, and logs why."""
    change_grpcio(change)
    with capture_logs() as logs:
        async with serving(fastest_server, unary={"Echo": echo}) as served:
            assert await served.unary("Echo")(b"hello") == b"hello"
        assert not isinstance(fastest_server(()), CompletionQueueServer)
    assert (logs[0]["log_level"], logs[0]["event"]) == ("warning", "grpc_version_untested")
    assert reason in logs[0]["reason"]


def test_a_self_test_that_hangs_has_failed(change_grpcio, monkeypatch: pytest.MonkeyPatch) -> None:
    """It does not keep a node from starting."""
    change_grpcio("import threading; cygrpc.Server = lambda *_: threading.Event().wait()")
    monkeypatch.setattr(grpc_choice, "SELF_TEST_S_MAX", 0.5)
    assert "has not ended" in self_test_failure()
