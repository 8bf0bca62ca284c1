"""Nodes create the first users from files, once."""

from pathlib import Path

import pytest
from support.nodes import node_processes, running_nodes, wait_until

from ringhold import AccessDenied, Client
from ringhold.node.process.first_users import read_first_users
from ringhold.node.process.startup import StartupError

pytestmark = pytest.mark.long

ADMIN, METRICS = "a" * 32, "m" * 32


def write_tokens(folder: Path, tokens: dict[str, str]) -> Path:
    (folder / "..data").mkdir(parents=True, exist_ok=True)
    for name, token in tokens.items():
        (folder / name).write_text(f"{token}\r\n")
    return folder


@pytest.mark.parametrize(
    ("tokens", "problem"),
    [
        ({"metrics": METRICS}, "needs the file admin"),
        ({"admin": "short"}, "32 to 256"),
        ({"admin": f"{ADMIN} {METRICS}"}, "without spaces"),
        ({"admin": ADMIN * 100}, "more than 1024 bytes"),
        ({"admin": ADMIN, "alice": METRICS}, "not named after a permission"),
        ({"admin": ADMIN, "metrics": ADMIN}, "the same token"),
    ],
)
def test_unusable_files_are_named(tmp_path: Path, tokens: dict[str, str], problem: str) -> None:
    """The message has no token."""
    with pytest.raises(StartupError, match=problem) as raised:
        read_first_users(write_tokens(tmp_path, tokens))
    assert ADMIN not in str(raised.value)


def test_an_empty_directory_creates_nobody(tmp_path: Path) -> None:
    """A missing one is a mistake."""
    assert read_first_users(write_tokens(tmp_path, {})) is None
    with pytest.raises(StartupError, match="can't be read"):
        read_first_users(tmp_path / "missing")


def test_users_are_created_only_in_a_cluster_without_any(tmp_path: Path) -> None:
    """Each has only its right. A restart with other files changes nothing."""
    folder = write_tokens(tmp_path / "users", {"admin": ADMIN, "metrics": METRICS})
    (node,) = node_processes(tmp_path / "nodes", 1)
    node.environment = {"RINGHOLD_FIRST_USERS_DIR": str(folder)}
    with running_nodes([node]), Client(node.grpc, token=ADMIN) as admin, Client(node.grpc, token=METRICS) as scraper:
        wait_until(lambda: node.http_status("/metrics") == 401, "the cluster has users")
        assert scraper.whoami().user == "metrics"
        with pytest.raises(AccessDenied):
            scraper.set("key", "value")
        node.kill()
        write_tokens(folder, {"admin": "b" * 32})
        node.start()
        node.wait_until_ready()
        assert sorted(token.user for token in admin.admin.list_access().tokens) == ["admin", "metrics"]
