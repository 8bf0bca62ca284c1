"""A node that cannot form or join a cluster names the cause in its log, and `doctor node` names the same one."""

import json
import shutil
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import pytest
from support.node_certificates import certificates
from support.nodes import NodeProcess, node_processes, run_ringhold, running_nodes, wait_until

from ringhold import Client
from ringhold.node.state.datadir.cluster_secret import create_cluster_secret

pytestmark = pytest.mark.long

ONE_PARTITION = ("--partitions", "1")


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    folder = tmp_path_factory.mktemp("secured")
    (node,) = node_processes(folder, 1, ONE_PARTITION)
    node.certificates = certificates(folder / "certs", node.name, "new")
    with running_nodes([node]):
        yield node


def newcomer(folder: Path, seed: NodeProcess, address: str, *flags: str) -> NodeProcess:
    """A node with the secret and the CA of `seed`."""
    (node,) = node_processes(folder, 1, ["--seeds", address, *flags])
    shutil.copy(seed.secret_file, node.secret_file)
    return replace(node, name="new", certificates=seed.certificates)


def doctor(node: NodeProcess, check: str = "seeds") -> list[tuple[str, str]]:
    """The levels and messages of one check."""
    secret = ("--cluster-secret-file", str(node.secret_file))
    report = json.loads(run_ringhold("doctor", "node", *node.command[1:], *secret, "-o", "json").stdout)
    return [(each["level"], each["message"]) for each in report["findings"] if each["check"] == check]


@contextmanager
def waiting(node: NodeProcess) -> Iterator[None]:
    node.start()
    try:
        yield
    finally:
        node.kill()


def assert_explained(node: NodeProcess, level: str, cause: str) -> None:
    """The doctor names the cause before the start and while the node waits, and so does the log."""
    ((found_level, message),) = doctor(node)
    assert (found_level, cause in message) == (level, True), message
    with waiting(node):
        wait_until(lambda: cause in node.output and "bootstrap_waiting" in node.output, f"the log has {cause}")
        assert any(cause in message for _, message in doctor(node))


@pytest.mark.parametrize("has_tls", [False, True])
def test_a_grpc_port_as_a_seed(tmp_path: Path, shared_one: NodeProcess, secured: NodeProcess, has_tls: bool) -> None:
    seed = secured if has_tls else shared_one
    assert_explained(newcomer(tmp_path, seed, seed.grpc), "failure", f"{seed.grpc} does not speak HTTP/1.1")


def test_a_certificate_of_another_ca(tmp_path: Path, secured: NodeProcess) -> None:
    node = replace(newcomer(tmp_path, secured, secured.http), certificates=certificates(tmp_path / "certs", "new"))
    assert_explained(node, "failure", f"{secured.http} is from another CA")


def test_tls_on_the_new_node_only(tmp_path: Path, shared_one: NodeProcess, secured: NodeProcess) -> None:
    node = replace(newcomer(tmp_path, shared_one, shared_one.http), certificates=secured.certificates)
    assert_explained(node, "failure", "does not use TLS, but this node does")


def test_tls_on_the_seed_only(tmp_path: Path, secured: NodeProcess) -> None:
    node = replace(newcomer(tmp_path, secured, secured.http), certificates=None)
    assert_explained(node, "warning", "it may use TLS, which this node does not")


def test_another_secret(tmp_path: Path, shared_one: NodeProcess) -> None:
    node = newcomer(tmp_path, shared_one, shared_one.http)
    node.secret_file.unlink()
    create_cluster_secret(node.secret_file)
    assert_explained(node, "failure", "does not accept the cluster secret")


def test_another_cluster_name(tmp_path: Path, shared_one: NodeProcess) -> None:
    node = newcomer(tmp_path, shared_one, shared_one.http, "--cluster", "shop")
    assert_explained(node, "failure", "in the cluster 'shop', not in 'ringhold'")


def test_a_seed_that_never_answers(tmp_path: Path, shared_one: NodeProcess) -> None:
    """A listener that accepts nothing looks like a firewall that drops packets."""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        node = newcomer(tmp_path, shared_one, f"127.0.0.1:{silent.getsockname()[1]}")
        assert_explained(node, "warning", "a firewall drops the packets")


def test_a_node_that_the_cluster_cannot_reach(tmp_path: Path, shared_one: NodeProcess) -> None:
    """Its requests are answered, but those to its advertised address are not."""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        address = f"127.0.0.1:{silent.getsockname()[1]}"
        node = newcomer(tmp_path, shared_one, shared_one.http, "--advertise-http", address)
        cause = f"none of them has reached this node at {address}"
        assert [level for level, message in doctor(node) if cause in message] == ["warning"]
        with waiting(node):
            wait_until(lambda: "node_not_reached" in node.output, "the node notices that nobody calls it")
            health = run_ringhold("health", "--endpoints", node.grpc, "--timeout", "1")
            assert cause in " ".join((health.stdout + health.stderr).split())


@pytest.mark.parametrize("has_tls", [False, True])
def test_correct_settings_pass(tmp_path: Path, shared_one: NodeProcess, secured: NodeProcess, has_tls: bool) -> None:
    """The seed answers and calls back, and its cluster does not learn of a new node."""
    seed = secured if has_tls else shared_one
    assert [level for level, _ in doctor(newcomer(tmp_path, seed, seed.http))] == ["ok", "ok"]
    assert "doctor" not in seed.output


def test_one_wrong_seed_of_two_is_no_failure(tmp_path: Path, shared_one: NodeProcess) -> None:
    node = newcomer(tmp_path, shared_one, f"{shared_one.grpc},{shared_one.http}")
    assert [level for level, _ in doctor(node)] == ["warning", "ok", "ok"]


def test_a_clone_is_named_and_the_runbook_restores_its_original(tmp_path: Path) -> None:
    """A copy that starts under another name is reported with both names. The original then rebuilds itself."""
    nodes = node_processes(tmp_path, 3, ONE_PARTITION)
    original = nodes[2]
    (clone,) = node_processes(tmp_path, 1, original.arguments)
    clone = replace(clone, name="node-4", data_dir=tmp_path / "node-4")

    def names() -> list[str]:
        return sorted(each.node.name for each in client.admin.status().nodes if each.reachable)

    with running_nodes(nodes), Client(nodes[0].grpc) as client:
        assert original.terminate() == 0
        shutil.copytree(original.data_dir, clone.data_dir)
        assert doctor(original, "name") == []
        ((level, message),) = doctor(clone, "name")
        assert (level, "node-3, which is renamed to node-4" in message) == ("ok", True)
        with running_nodes([clone]):
            wait_until(lambda: names() == ["node-1", "node-2", "node-4"], "the rename works")
            client.set("key", b"value")
        assert "node_renamed old_name=node-3 new_name=node-4" in clone.output

        wait_until(lambda: "DEAD" in [each.node.liveness for each in client.admin.status().nodes], "the clone is dead")
        (original.data_dir / "engine").rename(tmp_path / "old-engine")
        original.start()
        wait_until(lambda: names() == ["node-1", "node-2", "node-3"], "the original is back")
        wait_until(lambda: client.admin.status().health == "HEALTHY", "it has its replicas")
        shutil.rmtree(clone.data_dir)
        with running_nodes([clone]):
            wait_until(lambda: len(names()) == 4, "the clone joins as a new node")
        assert "node_renamed" not in original.output
