"""The command line with real nodes: `dev`, `serve` and the client commands."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import psutil
import pytest
from support.nodes import node_processes, run_ringhold_binary, running_nodes, wait_for_preferred_leaders, wait_until
from support.ports import free_ports

from ringhold.node.config import PARTITIONS_DEFAULT

pytestmark = pytest.mark.long

STOP_S_MAX = 60.0


class Dev:
    """A `ringhold dev` process. Its stderr is written to a file."""

    def __init__(self, folder: Path, arguments: Sequence[str], **variables: str) -> None:
        self.log = folder / "dev.log"
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                [sys.executable, "-m", "ringhold", "dev", *arguments],
                stdout=subprocess.PIPE,
                stderr=log,
                stdin=subprocess.DEVNULL,
                env=clean_environment() | variables,
            )
        assert self.process.stdout is not None
        word, _, endpoints = self.process.stdout.readline().decode().strip().partition(" ")
        assert word == "ready", self.log.read_text()
        self.endpoints = endpoints.split(",")

    @property
    def children(self) -> list[psutil.Process]:
        """The processes of the nodes, in the order of their start."""
        return sorted(psutil.Process(self.process.pid).children(), key=lambda child: child.create_time())

    def stop(self, number: int = signal.SIGINT) -> int:
        children = self.children
        self.process.send_signal(number)
        code = self.process.wait(STOP_S_MAX)
        assert not any(child.is_running() for child in children)
        return code


def clean_environment() -> dict[str, str]:
    return {name: value for name, value in os.environ.items() if not name.startswith("RINGHOLD_")}


@contextmanager
def dev(folder: Path, *arguments: str, nodes: int = 3, **variables: str) -> Iterator[Dev]:
    started = Dev(
        folder, ["--nodes", str(nodes), "--base-port", str(free_ports(2 * nodes)[0]), *arguments], **variables
    )
    try:
        yield started
    finally:
        if started.process.poll() is None:
            started.process.send_signal(signal.SIGTERM)
            started.process.wait(STOP_S_MAX)
        assert started.process.stdout is not None
        started.process.stdout.close()


def ringhold(
    *arguments: str, stdin: bytes = b"", endpoints: Sequence[str] = ()
) -> "subprocess.CompletedProcess[bytes]":
    where = ["--endpoints", ",".join(endpoints)] if endpoints else []
    if not stdin:  # a forked command is much cheaper, but has no input
        return run_ringhold_binary(*arguments, *where)
    return subprocess.run(
        [sys.executable, "-m", "ringhold", *arguments, *where],
        input=stdin,
        capture_output=True,
        check=False,
        timeout=60,
        env=clean_environment(),
    )


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Dev]:
    with dev(tmp_path_factory.mktemp("dev")) as started:
        yield started


@pytest.mark.exhaustive
def test_dev_prints_its_endpoints(cluster: Dev) -> None:
    """`dev` prints one line with the endpoints. Each log line starts with the name of its node."""
    assert len(cluster.endpoints) == 3
    lines = cluster.log.read_text().splitlines()
    assert {line.partition(" | ")[0] for line in lines} == {"node-1", "node-2", "node-3"}


@pytest.mark.exhaustive
def test_records_through_each_node(cluster: Dev) -> None:
    """A record that is set through one node can be read, found and deleted through the others."""
    one, two, three = ([endpoint] for endpoint in cluster.endpoints)
    value = bytes(range(256))
    assert ringhold("set", "photo", "-", "--index", "kind=x", stdin=value, endpoints=one).returncode == 0
    assert ringhold("get", "photo", "-o", "plain", endpoints=two).stdout == value
    assert ringhold("find", "kind", "x", "-o", "plain", endpoints=three).stdout == b"photo\n"
    assert ringhold("delete", "photo", endpoints=three).returncode == 0
    ended = ringhold("get", "photo", endpoints=one)
    assert (ended.returncode, ended.stdout, ended.stderr.count(b"\n")) == (3, b"", 1)


@pytest.mark.exhaustive
def test_import_and_find(cluster: Dev, tmp_path: Path) -> None:
    """All records of an imported file are found by their index, in order."""
    file = tmp_path / "rows.csv"
    file.write_text("id,group\n" + "".join(f"row-{number:04},g{number % 2}\n" for number in range(1001)) + "bad\n")
    ended = ringhold("import", str(file), "--key", "id", "--index", "group", endpoints=cluster.endpoints)
    assert ended.returncode == 1
    assert ended.stdout == b"imported 1001 records, 1 bad line\n"
    assert ended.stderr.startswith(b"line 1003: 1 cell, but the header has 2\nringhold: 1 bad line not stored")
    found = ringhold("find", "group", "g1", "-o", "plain", endpoints=cluster.endpoints[:1]).stdout.decode().split()
    assert found == [f"row-{number:04}" for number in range(1, 1001, 2)]


@pytest.mark.exhaustive
def test_views_of_the_cluster(cluster: Dev) -> None:
    """`status`, `ring` and `explain` agree about the leaders, and the cluster is healthy."""
    wait_for_preferred_leaders(cluster.endpoints[0])
    wait_until(lambda: ringhold("health", endpoints=cluster.endpoints).returncode == 0, "it is healthy")
    status = json.loads(ringhold("status", "-o", "json", endpoints=cluster.endpoints).stdout)
    assert [(node["name"], node["state"], node["liveness"]) for node in status["nodes"]] == [
        (f"node-{number}", "NORMAL", "ALIVE") for number in (1, 2, 3)
    ]
    assert sum(node["partitions_led"] for node in status["nodes"]) == PARTITIONS_DEFAULT
    ring = json.loads(ringhold("ring", "-o", "json", endpoints=cluster.endpoints).stdout)
    explained = json.loads(ringhold("explain", "row-0001", "-o", "json", endpoints=cluster.endpoints).stdout)
    assert ring["partitions"][explained["partition"]]["leader"] == explained["leader"]
    for command in ("status", "ring"):
        table = ringhold(command, endpoints=cluster.endpoints).stdout.decode()
        assert all(f"node-{number}" in table for number in (1, 2, 3))


@pytest.mark.exhaustive
def test_rejected_requests(cluster: Dev) -> None:
    """A request that a node rejects gives one line on stderr and exit code 2."""
    for arguments in (
        ("get", ""),
        ("get", "k" * 4097),
        ("set", "k", "-"),
        ("set", "k", "v", "--index", "n" * 129 + "=x"),
    ):
        stdin = b"x" * (1024 * 1024 + 1) if "-" in arguments else b""
        ended = ringhold(*arguments, stdin=stdin, endpoints=cluster.endpoints)
        assert (ended.returncode, ended.stdout, ended.stderr.count(b"\n")) == (2, b"", 1), arguments
        assert ended.stderr.startswith(b"ringhold: ")


@pytest.mark.exhaustive
def test_occupied_ports(cluster: Dev) -> None:
    """`dev` reports a port that is in use."""
    port = cluster.endpoints[0].rpartition(":")[2]
    ended = ringhold("dev", "--base-port", port)
    assert ended.returncode == 1
    assert ended.stderr.decode() == f"ringhold: can't listen on 127.0.0.1:{port}: Address already in use\n"


@pytest.mark.exhaustive
def test_dev_keeps_data(tmp_path: Path) -> None:
    """With --data-dir the data survives a restart. Ctrl-C stops all nodes with exit code 0."""
    folder = str(tmp_path / "data")
    with dev(tmp_path, "--data-dir", folder, nodes=2, RINGHOLD_PARTITIONS="4") as first:
        assert ringhold("set", "k", "v", "--index", "i=x", endpoints=first.endpoints).returncode == 0
        assert first.stop() == 0
    with dev(tmp_path, "--data-dir", folder, nodes=2, RINGHOLD_PARTITIONS="4") as second:
        assert ringhold("get", "k", "-o", "plain", endpoints=second.endpoints).stdout == b"v"
        assert ringhold("find", "i", "x", "-o", "plain", endpoints=second.endpoints).stdout == b"k\n"
        assert second.stop(signal.SIGTERM) == 0
    ended = ringhold("dev", "--nodes", "1", "--data-dir", folder)
    assert (ended.returncode, ended.stderr.count(b"\n")) == (2, 1)


@pytest.mark.exhaustive
def test_dev_in_the_image(tmp_path: Path) -> None:
    """Its nodes reach each other, although the settings of the image advertise the default ports."""
    settings = Path(__file__).parents[3] / "manifests" / "image.toml"
    with dev(tmp_path, nodes=2, RINGHOLD_CONFIG=str(settings)) as started:
        assert ringhold("set", "k", "v", endpoints=started.endpoints).returncode == 0


@pytest.mark.exhaustive
def test_dev_survives_the_loss_of_a_node(tmp_path: Path) -> None:
    """If a node is killed, `dev` reports it, the others keep serving, and `health` reports a degraded cluster."""
    with dev(tmp_path) as started:
        started.children[1].kill()
        killed = "was killed by SIGKILL; the other nodes keep running"
        wait_until(lambda: killed in started.log.read_text(), "the exit is reported")
        ended = ringhold("set", "k", "v", "--index", "i=x", endpoints=started.endpoints)
        assert (ended.returncode, ended.stderr) == (0, b"")

        def is_settled() -> bool:
            health = ringhold("health", endpoints=started.endpoints)
            return health.returncode == 1 and b"catching up" not in health.stdout

        wait_until(is_settled, "all keys have a leader, and the other nodes have caught up")
        status = ringhold("status", endpoints=started.endpoints)
        assert status.returncode == 0
        assert b"1 node does not answer: node-2" in status.stdout
        assert b"%d partitions have 2 of 3 replicas" % PARTITIONS_DEFAULT in status.stdout
        ended = ringhold("find", "i", "x", "-o", "plain", endpoints=started.endpoints)
        assert (ended.returncode, ended.stdout) == (0, b"k\n")
        assert started.stop() == 0


def test_dev_is_killed(tmp_path: Path) -> None:
    """If `dev` is killed, its nodes close their engines and exit."""
    with dev(tmp_path, "--data-dir", str(tmp_path / "data"), nodes=1) as started:
        (node,) = started.children
        assert list(tmp_path.rglob("rows.sqlite-wal"))
        started.process.kill()
        wait_until(lambda: not node.is_running(), "the node stops")
    assert not list(tmp_path.rglob("rows.sqlite-wal"))


@pytest.mark.exhaustive
def test_dev_with_one_node(tmp_path: Path) -> None:
    """A single-node cluster serves, and is healthy."""
    with dev(tmp_path, nodes=1) as started:
        wait_until(lambda: ringhold("health", endpoints=started.endpoints).returncode == 0, "it is healthy")
        assert ringhold("set", "k", "v", endpoints=started.endpoints).returncode == 0
        assert started.stop() == 0


def test_serve_from_file_and_environment(tmp_path: Path) -> None:
    """`serve` reads settings from a file. Its JSON log has one object per line."""
    config = tmp_path / "node.toml"
    config.write_text('log_format = "json"\n[limits]\nkey_bytes_max = 10\n')
    (node,) = node_processes(tmp_path, 1, ["--config", str(config)])
    with running_nodes([node]):
        ended = ringhold("get", "a" * 11, endpoints=[node.grpc])
        assert ended.returncode == 2
        assert node.terminate() == 0
    events = [json.loads(line)["event"] for line in node.output.splitlines()]
    assert "node_ready" in events
    assert events[-1] == "node_stopped"


@pytest.mark.exhaustive
def test_the_terminal_is_closed(tmp_path: Path) -> None:
    """A node drains when its terminal is closed, although it can't log any longer."""
    (node,) = node_processes(tmp_path, 1)
    ours, theirs = os.openpty()
    command = ["setsid", "--ctty", sys.executable, "-m", "ringhold", *node.command]
    with subprocess.Popen(command, stdin=theirs, stdout=theirs, stderr=theirs, env=clean_environment()) as node.process:
        os.close(theirs)
        node.wait_until_ready()
        os.close(ours)
        assert node.process.wait(STOP_S_MAX) == 0


def test_serve_with_resources_in_use(tmp_path: Path) -> None:
    """A data directory or a port that is in use gives one line on stderr and exit code 1."""
    node, other = (node_processes(tmp_path / name, 1)[0] for name in ("a", "b"))
    with running_nodes([node]):
        for data_dir, grpc in ((node.data_dir, other.grpc), (other.data_dir, node.grpc)):
            arguments = ["--data-dir", str(data_dir), "--grpc", grpc, "--http", other.http]
            ended = ringhold("serve", *arguments)
            assert (ended.returncode, ended.stderr.count(b"\n")) == (1, 1), ended.stderr
            assert ended.stderr.startswith(b"ringhold: ")
        assert node.terminate() == 0
