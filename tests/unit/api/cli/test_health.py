"""`health`, `status` and `cluster get` for a cluster with problems, and the width of their tables."""

import json
from collections.abc import Iterator
from dataclasses import replace

import pytest
from rich.console import Console
from support.command_line import CommandResult, RunCommand, command_runner
from support.fake_server import FakeCluster, Fault, fake_cluster

from ringhold.api.cli.commands import cluster as cluster_commands
from ringhold.api.cli.options import ClientOptions
from ringhold.api.client.results import (
    ClusterStatus,
    ClusterTopology,
    CompletedBackup,
    Node,
    NodeStatus,
    Partition,
)
from ringhold.api.errors import error_for
from ringhold.api.proto.ringhold.v1 import cluster_pb2
from ringhold.api.views.cluster import ring_view, status_view

DOWN = cluster_pb2.HealthProblem(reason="NODE_DOWN", message="1 node does not answer: node-3 (DEAD)")
SHORT = cluster_pb2.HealthProblem(reason="UNDER_REPLICATED", message="8 partitions have 2 of 3 replicas")


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with fake_cluster() as running:
        yield running


@pytest.fixture
def ringhold(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, capsysbinary: pytest.CaptureFixture[bytes]
) -> RunCommand:
    return command_runner(cluster, monkeypatch, capsysbinary)


def fall_ill(cluster: FakeCluster, health: cluster_pb2.ClusterHealth) -> None:
    cluster.health, cluster.problems = health, [DOWN, SHORT]
    cluster.replication_factor, cluster.replicas_working = 3, 2


@pytest.mark.parametrize(
    ("health", "code", "word"),
    [
        (cluster_pb2.CLUSTER_HEALTH_DEGRADED, 1, "degraded, but serving"),
        (cluster_pb2.CLUSTER_HEALTH_NOT_SERVING, 2, "not serving"),
    ],
)
def test_health_of_an_unhealthy_cluster(
    ringhold: RunCommand, cluster: FakeCluster, health: cluster_pb2.ClusterHealth, code: int, word: str
) -> None:
    """`health` prints one line with the problems. The exit code depends on the health."""
    fall_ill(cluster, health)
    line = f"{word}: 1 node does not answer: node-3 (DEAD); 8 partitions have 2 of 3 replicas\n"
    assert ringhold("health") == CommandResult(code, line.encode(), "")
    name = cluster_pb2.ClusterHealth.Name(health).removeprefix("CLUSTER_HEALTH_")
    assert ringhold("health", "-o", "plain") == CommandResult(
        code, f"{name}\tNODE_DOWN,UNDER_REPLICATED\n".encode(), ""
    )
    answer = ringhold("health", "-o", "json")
    assert (answer.code, json.loads(answer.out)) == (
        code,
        {
            "health": name,
            "problems": [
                {"reason": "NODE_DOWN", "message": DOWN.message},
                {"reason": "UNDER_REPLICATED", "message": SHORT.message},
            ],
        },
    )


def test_health_of_a_healthy_cluster(ringhold: RunCommand) -> None:
    """The exit code is 0, and one line is printed."""
    assert ringhold("health") == CommandResult(0, b"healthy: every partition has a leader and 1 replica\n", "")
    assert ringhold("health", "-o", "plain") == CommandResult(0, b"HEALTHY\t-\n", "")


def test_health_is_always_one_line(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """Many long problems are still printed on one line."""
    cluster.health = cluster_pb2.CLUSTER_HEALTH_DEGRADED
    cluster.problems = [cluster_pb2.HealthProblem(reason="R", message="word " * 40 + str(at)) for at in range(11)]
    assert ringhold("health").out.count(b"\n") == 1


@pytest.mark.long
@pytest.mark.usefixtures("_virtual_deadlines")
def test_health_when_no_node_answers(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """If no node answers, the health is NOT_SERVING, in the usual format."""
    cluster.faults.append(Fault("Status", times=1_000, error=error_for("NOT_READY", "not yet")))
    assert ringhold("health", "--timeout", "1.5") == CommandResult(2, b"not serving: not yet\n", "")
    for node in cluster.nodes:
        node.stop()
    answer = ringhold("health", "-o", "json", "--timeout", "0.3")
    assert (answer.code, answer.err) == (2, "")
    (problem,) = json.loads(answer.out)["problems"]
    assert problem["reason"] == "NO_ENDPOINT"


@pytest.mark.long
def test_health_waits(ringhold: RunCommand, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """With --wait, `health` returns when the cluster is healthy or the time is over, and prints the last status."""
    monkeypatch.setattr(cluster_commands, "HEALTH_POLL_INTERVAL_S", 0.01)
    cluster.faults.append(Fault("Status", times=1, error=error_for("NO_HEALTHY_REPLICA", "not yet")))
    assert ringhold("health", "--wait", "60", "-o", "plain") == CommandResult(0, b"HEALTHY\t-\n", "")
    fall_ill(cluster, cluster_pb2.CLUSTER_HEALTH_DEGRADED)
    before = len(cluster.calls_of("Status"))
    assert ringhold("health", "--wait", "0.2").code == 1
    assert len(cluster.calls_of("Status")) > before + 1


def test_a_check_may_outlast_the_wait(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """A check has the whole --timeout for its retries, so a short wait does not fail a cluster that answers late."""
    cluster.faults.append(Fault("Status", times=2, error=error_for("NOT_READY", "not yet")))
    assert ringhold("health", "--wait", "1ms", "-o", "plain") == CommandResult(0, b"HEALTHY\t-\n", "")


@pytest.mark.parametrize("reason", ["UNAUTHENTICATED", "PERMISSION_DENIED", "UNIMPLEMENTED"])
def test_health_does_not_wait_after_a_permanent_error(ringhold: RunCommand, cluster: FakeCluster, reason: str) -> None:
    """It does not claim that the cluster is down. Scripts get the same exit code and fields as for an outage."""
    cluster.faults.append(Fault("Status", times=2, error=error_for(reason, "refused")))
    ended = ringhold("health", "--wait", "60")
    assert (ended.code, ended.out.startswith(b"health unknown: refused")) == (2, True)
    ended = ringhold("health", "--wait", "60", "-o", "plain")
    assert ended == CommandResult(2, f"NOT_SERVING\t{reason}\n".encode(), "")


@pytest.mark.parametrize("method", ["Topology", "Status"])
@pytest.mark.parametrize(("token", "code"), [("new", 0), (None, 2)])
def test_health_waits_for_a_node_that_has_missed_its_token(
    ringhold: RunCommand,
    cluster: FakeCluster,
    monkeypatch: pytest.MonkeyPatch,
    method: str,
    token: str | None,
    code: int,
) -> None:
    """The node was down or cut off when the token was created. A command without a token has nothing to wait for."""
    monkeypatch.setattr(cluster_commands, "HEALTH_POLL_INTERVAL_S", 0.01)
    if token:
        monkeypatch.setenv("RINGHOLD_TOKEN", token)
    cluster.faults.append(Fault(method, error=error_for("UNAUTHENTICATED", "refused", {"rules_outdated": "true"})))
    assert ringhold("health", "--wait", "60").code == code


def test_only_a_caller_with_credentials_waits_for_the_first_user(monkeypatch: pytest.MonkeyPatch) -> None:
    """An unattended setup may be about to create its user. Any other remote caller would then be refused again."""
    error = error_for("NOT_LOCAL", "this cluster has no users yet")
    assert cluster_commands.is_permanent(error, ClientOptions(endpoints="a:1"))
    assert not cluster_commands.is_permanent(error, ClientOptions(endpoints="a:1", token_file="token"))
    monkeypatch.setenv("RINGHOLD_TOKEN", "token")
    assert not cluster_commands.is_permanent(error, ClientOptions(endpoints="a:1"))


def test_status_says_what_is_wrong(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """`status` shows one line per problem, and the configured and the current replication factor."""
    fall_ill(cluster, cluster_pb2.CLUSTER_HEALTH_DEGRADED)
    lines = ringhold("status").out.decode().splitlines()
    assert lines[:4] == [
        "cluster fake  id f-1  epoch 1  replication factor 3, currently 2",
        "degraded, but serving:",
        "  1 node does not answer: node-3 (DEAD)",
        "  8 partitions have 2 of 3 replicas",
    ]
    status = json.loads(ringhold("status", "-o", "json").out)
    assert (status["health"], status["replication_factor"], status["effective_replication_factor"]) == (
        "DEGRADED",
        3,
        2,
    )
    assert [problem["reason"] for problem in status["problems"]] == ["NODE_DOWN", "UNDER_REPLICATED"]


def test_cluster_get(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """`cluster get` shows the configured and the effective value of each setting."""
    fall_ill(cluster, cluster_pb2.CLUSTER_HEALTH_DEGRADED)
    assert ringhold("cluster", "get", "-o", "plain") == CommandResult(0, b"rf\t3\t2\n", "")
    assert json.loads(ringhold("cluster", "get", "-o", "json").out) == {
        "rf": {"configured": 3, "effective": 2},
        "heal_after_s": {"configured": 0, "effective": 0},
    }
    assert ringhold("cluster", "get", "heal_after_s", "-o", "plain") == CommandResult(0, b"heal_after_s\t0\t0\n", "")
    rows = [line.split() for line in ringhold("cluster", "get").out.decode().splitlines()]
    assert ["rf", "3", "2", "replicas", "of", "each", "partition"] in rows


def test_plan_shows_the_replication_factor(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """`plan` shows the new replication factor, and the possible one if there are too few nodes."""
    cluster.planned = cluster_pb2.ChangeResponse(replication_factor=5, effective_replication_factor=4)
    assert "replication factor 5, only 4 possible\n" in ringhold("plan", "--rf", "5").out.decode()


def test_watch_reports_health(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """`status --watch` reports an unhealthy cluster. A settled cluster may be unhealthy."""
    fall_ill(cluster, cluster_pb2.CLUSTER_HEALTH_DEGRADED)
    assert ringhold("status", "--watch", "-o", "plain").out.decode().splitlines() == [
        "health\tDEGRADED\tNODE_DOWN,UNDER_REPLICATED",
        "settled\t1",
    ]


def status_of(*names: str, cordoned: bool = False) -> ClusterStatus:
    nodes = [
        Node(
            name, name, f"{name}.ringhold.default.svc:50051", f"{name}:50052", "", "", 1, "NORMAL", "SUSPECT", cordoned
        )
        for name in names
    ]
    figures = [
        NodeStatus(node, True, 4_096, 12_288, 1_234_567, 999 * 1024**2, "sqlite", "0.1.0", 1e6) for node in nodes
    ]
    return ClusterStatus("ringhold", "0123456789abcdef", 123, tuple(figures), (), (), 3, True, (), "HEALTHY", (), 3)


def on_terminal(status: ClusterStatus, *, wide: bool = False) -> list[str]:
    screen = Console(width=80, force_terminal=True, color_system=None)
    with screen.capture() as written:
        screen.print(status_view(status, wide).table(), crop=False)
    return [line.rstrip() for line in written.get().splitlines()]


def test_status_fits_a_terminal() -> None:
    """The table fits 80 columns, also with large figures and cordoned nodes."""
    lines = on_terminal(status_of("ringhold-0", "ringhold-12", cordoned=True))
    assert max(map(len, lines)) <= 80
    (row,) = [line for line in lines if "ringhold-12" in line]
    words = ["ringhold-12", "NORMAL,cordoned", "SUSPECT", "4096", "12288", "1234567", "999.0", "MiB", "11d"]
    assert row.split() == words


@pytest.mark.parametrize("wide", [False, True])
def test_no_name_is_cut(wide: bool) -> None:
    """A long name makes the line longer, so that it can be copied."""
    name = "ringhold-production-eu-west-1-availability-zone-a-0"
    (row,) = [line for line in on_terminal(status_of(name), wide=wide) if name in line]
    assert row.split()[-1] == "11d"
    assert (f"{name}.ringhold.default.svc:50051" in row) == wide


def test_ring_says_what_the_node_does_not_know() -> None:
    """An unknown leader is not shown as one, and old news are marked."""
    names = ("a", "b")
    partitions = (
        Partition(0, names, None, 0, 4),
        Partition(1, names, "a", 0, 4, leader_age_ms=90_000),
        Partition(2, names, "b", 0, 4, leader_age_ms=100),
    )
    nodes = tuple(each.node for each in status_of(*names).nodes)
    screen = Console(width=100, color_system=None)
    with screen.capture() as written:
        screen.print(ring_view(ClusterTopology("c", "id", 1, 3, nodes, partitions)).table())
    assert "does not know the leader of 1 partition" in written.get()
    assert "learned of the leader of 1 partition up to 90 s ago" in written.get()
    assert written.get().count("●") == 2 + 1


def test_ring_has_no_column_for_a_removed_node() -> None:
    """It would show the replicas of the node that has taken its name."""
    a, b, c = (each.node for each in status_of("a", "b", "c").nodes)
    nodes = (a, replace(b, id="old", state="REMOVED"), b, replace(c, state="REMOVED"))
    screen = Console(width=100, color_system=None)
    with screen.capture() as written:
        screen.print(ring_view(ClusterTopology("c", "id", 1, 3, nodes, (Partition(0, ("a", "b"), "a", 0),))).table())
    lines = [line.split() for line in written.get().splitlines()]
    assert ["partition", "a", "b"] in lines
    assert ["0", "●", "○"] in lines


def test_ring_of_many_nodes_is_a_list() -> None:
    """`ring` prints a list if there are too many nodes for one column each."""
    names = [f"ringhold-{number}" for number in range(9)]
    partition = Partition(3, tuple(names[:3]), names[1], 0)
    nodes = tuple(each.node for each in status_of(*names).nodes)
    screen = Console(width=80, color_system=None)
    with screen.capture() as written:
        screen.print(ring_view(ClusterTopology("c", "id", 1, 3, nodes, (partition,))).table(), crop=False)
    assert ["3", "ringhold-1", "ringhold-0,", "ringhold-1,", "ringhold-2"] in [
        line.split() for line in written.get().splitlines()
    ]


@pytest.mark.parametrize(
    ("level", "releases", "expected"),
    [
        (8, [("0.11.0", 8), ("0.11.0", 8)], ["feature level 8; version 0.11.0"]),
        (8, [("0.12.0", 9), ("0.9.0", 8)], ["feature level 8; versions: 0.9.0 on b; 0.12.0 on a"]),
        (8, [("0.12.0", 9), ("", 0)], ["feature level 8; version 0.12.0"]),
        (
            8,
            [("0.12.0", 9), ("0.12.0", 9)],
            [
                "feature level 8; version 0.12.0",
                "all nodes support feature level 9; to enable it: ringhold cluster upgrade",
            ],
        ),
    ],
    ids=["upgraded", "mixed", "one is down", "ready"],
)
def test_status_shows_versions_and_the_feature_level(level, releases, expected):
    """The command that raises the level is suggested only if every node has said that it supports a higher one."""
    status = status_of("a", "b")
    nodes = [
        replace(node, reachable=bool(version), version=version, feature_level_max=supported)
        for node, (version, supported) in zip(status.nodes, releases, strict=True)
    ]
    lines = on_terminal(replace(status, nodes=tuple(nodes), feature_level=level))
    assert [line.strip() for line in lines if "feature level" in line] == expected


def test_status_shows_the_last_backup() -> None:
    """With its time in UTC."""
    status = ClusterStatus("c", "id", 1, (), (), last_backup=CompletedBackup("nightly", 86_400_000, 2, 100))
    console = Console(width=80)
    with console.capture() as captured:
        console.print(status_view(status).table())
    assert "last backup 1970-01-02 00:00:00 UTC: nightly, 2 records" in captured.get()


def test_status_shows_zones_and_lag_if_there_are_any() -> None:
    """Neither needs --wide."""
    status = status_of("a")
    assert not {"zone", "behind"}.intersection(" ".join(on_terminal(status)).split())
    node = replace(status.nodes[0], node=replace(status.nodes[0].node, zone="west"), entries_behind=731)
    assert {"zone", "west", "behind", "731"} <= set(" ".join(on_terminal(replace(status, nodes=(node,)))).split())
