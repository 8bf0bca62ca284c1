"""`ringhold doctor` before a node starts, and the rules that it shares with the check of a cluster."""

import json
import socket
from contextlib import closing
from pathlib import Path

import pytest
from support.command_line import RunCommand, runner_for
from support.node_certificates import CLUSTER, certificates
from support.ports import free_ports

from ringhold.api.client.results import ClusterStatus, HealthProblem, Node, NodeStatus, UnreachableNode
from ringhold.api.errors import Reason, Unavailable
from ringhold.node.cli.doctor.cluster import check_access, check_health, check_links, check_noted_problems, judge_engine
from ringhold.node.cli.doctor.findings import DAY_S, judge_certificate, judge_descriptors, judge_sync
from ringhold.node.state.datadir.directory import DataDirectory

OF_THE_MACHINE = ("sync", "descriptors")


@pytest.fixture
def ringhold(monkeypatch: pytest.MonkeyPatch, capsysbinary: pytest.CaptureFixture[bytes]) -> RunCommand:
    return runner_for([f"127.0.0.1:{free_ports(1)[0]}"], monkeypatch, capsysbinary)


def problems(ringhold: RunCommand, folder: Path, *flags: str) -> list[tuple[str, str]]:
    """The levels and checks of the findings that the settings cause. Each has advice, and the exit code fits."""
    grpc, http = (f"127.0.0.1:{port}" for port in free_ports(2))
    defaults = {"--data-dir": str(folder), "--grpc": grpc, "--http": http, "--disk-reserve-bytes": "0"}
    usual = [word for flag, value in defaults.items() if flag not in flags for word in (flag, value)]
    ended = ringhold("doctor", "node", *usual, *flags, "-o", "json")
    report = json.loads(ended.out)
    found = [each for each in report["findings"] if each["level"] != "ok"]
    assert all(each["advice"] for each in found)
    assert ended.code == ("ok", "warning", "failure").index(report["level"])
    return [(each["level"], each["check"]) for each in found if each["check"] not in OF_THE_MACHINE]


def test_good_settings_pass_and_leave_nothing(ringhold: RunCommand, tmp_path: Path) -> None:
    """The data directory is not created."""
    assert problems(ringhold, tmp_path / "new" / "node") == []
    assert list(tmp_path.iterdir()) == []


def test_wrong_settings_and_addresses_are_found(ringhold: RunCommand, tmp_path: Path) -> None:
    """An invalid value, a port in use, a seed that is down, and a missing secret."""
    assert problems(ringhold, tmp_path, "--partitions", "3") == [("failure", "settings")]
    with socket.create_server(("127.0.0.1", 0)) as taken:
        assert problems(ringhold, tmp_path, "--http", f"127.0.0.1:{taken.getsockname()[1]}") == [("failure", "ports")]
    seed = f"127.0.0.1:{free_ports(1)[0]}"
    assert problems(ringhold, tmp_path, "--seeds", seed) == [("warning", "seeds"), ("failure", "secret")]
    assert problems(ringhold, tmp_path, "--cluster-secret-file", str(tmp_path / "none")) == [("failure", "secret")]


def test_unusable_folders_are_found(ringhold: RunCommand, tmp_path: Path) -> None:
    """A file, a full disk, and the folder of another cluster."""
    (tmp_path / "file").touch()
    assert problems(ringhold, tmp_path / "file") == [("failure", "disk")]
    assert problems(ringhold, tmp_path, "--disk-reserve-bytes", str(2**50)) == [("failure", "disk")]
    folder = DataDirectory(tmp_path / "other")
    folder.open_identity(name="a", cluster="other", engine="sqlite")
    folder.close()
    assert problems(ringhold, folder.path) == [("failure", "disk")]


def test_a_running_node_is_not_blamed_for_its_flags(ringhold: RunCommand, tmp_path: Path) -> None:
    """In a pod, `doctor node` lacks the cluster and the engine that the node got by flags, and its ports are taken."""
    with closing(DataDirectory(tmp_path)) as folder, socket.create_server(("127.0.0.1", 0)) as taken:
        folder.open_identity(name="a", cluster="other", engine="rocksdb")
        http = f"127.0.0.1:{taken.getsockname()[1]}"
        ended = ringhold("doctor", "node", "--data-dir", str(tmp_path), "--http", http, "-o", "json")
    (found,) = (each for each in json.loads(ended.out)["findings"] if each["level"] != "ok")
    assert (ended.code, "already running" in found["message"], "doctor cluster" in found["advice"]) == (2, True, True)


def test_the_directory_of_a_removed_node_fits_any_cluster(ringhold: RunCommand, tmp_path: Path) -> None:
    """`serve` creates a new node in it."""
    with closing(DataDirectory(tmp_path)) as folder:
        folder.open_identity(name="a", cluster="other", engine="rocksdb")
        folder.mark_left()
    assert problems(ringhold, tmp_path) == []


def test_certificates_are_checked(ringhold: RunCommand, tmp_path: Path) -> None:
    """That of another node and a wrong key are failures."""
    folder = certificates(tmp_path / "certs", "a", "b")
    files = {"--tls-cert-file": "a.crt", "--tls-key-file": "a.key", "--tls-ca-file": "ca.crt"}
    flags = ["--cluster", CLUSTER, *(word for flag, name in files.items() for word in (flag, str(folder / name)))]
    assert ("failure", "certificate") not in problems(ringhold, tmp_path, *flags, "--name", "a")
    assert problems(ringhold, tmp_path, *flags, "--name", "b") == [("failure", "certificate")]
    assert problems(ringhold, tmp_path, *[each.replace("a.key", "b.key") for each in flags]) == [
        ("failure", "certificate")
    ]


@pytest.mark.parametrize(("hard", "level"), [(3_900, "warning"), (4_000, "ok")])
def test_the_reserve_of_descriptors_is_not_counted(ringhold, tmp_path: Path, monkeypatch, hard, level) -> None:
    """A running node reports its limit without it, and the machine must get the same verdict before the start."""
    monkeypatch.setattr("ringhold.core.host.system.descriptors_max", lambda: hard)
    grpc, http = (f"127.0.0.1:{port}" for port in free_ports(2))
    ended = ringhold("doctor", "node", "--data-dir", str(tmp_path), "--grpc", grpc, "--http", http, "-o", "json")
    assert [each["level"] for each in json.loads(ended.out)["findings"] if each["check"] == "descriptors"] == [level]


def test_a_cluster_that_is_down_is_a_failure(ringhold: RunCommand) -> None:
    """It is a finding, so that the output has the same form."""
    ended = ringhold("doctor", "cluster", "--timeout", "0.2", "-o", "plain")
    assert (ended.code, ended.out.split(b"\t")[:2]) == (2, [b"failure", b"connection"])


def test_no_line_of_the_table_ends_in_a_space(ringhold: RunCommand) -> None:
    """A terminal or a ticket would wrap the padding of a short line."""
    lines = ringhold("doctor", "cluster", "--timeout", "0.2").out.splitlines()
    assert lines[0].startswith(b"failure  connection  ")
    assert [line for line in lines if line.endswith(b" ")] == []


def test_thresholds() -> None:
    """Of syncs, descriptors and certificates."""
    assert [judge_sync(each).level for each in (0.002, 0.02, 1.5)] == ["ok", "warning", "failure"]
    used = ((0, 4_096), (0, 1_024), (3_000, 4_096))
    assert [judge_descriptors(*each).level for each in used] == ["ok", "warning", "warning"]
    left_s = (90 * DAY_S, 3 * DAY_S, -1, None)
    assert [judge_certificate(each, is_exposed=True).level for each in left_s] == [
        "ok",
        "warning",
        "failure",
        "warning",
    ]


def test_a_node_outgrows_only_sqlite() -> None:
    """From 2 GiB on, and the advice names the other engine."""
    nodes = (("sqlite", 2**31 - 1), ("sqlite", 2**31), ("rocksdb", 2**40))
    assert [judge_engine(*each).level for each in nodes] == ["ok", "warning", "ok"]
    assert "rocksdb" in judge_engine("sqlite", 2**31).advice


def status_with_gap(source: str, target: str, reason: str = "NODE_DOWN") -> ClusterStatus:
    """The status from the node `source`. It has no connection to `target`, which does not answer."""
    alive = Node(source, source, f"{source}:1", f"{source}:2", "", "", 1, "NORMAL", "ALIVE")
    dead = Node(target, target, f"{target}:1", f"{target}:2", "", "", 1, "NORMAL", "DEAD")
    nodes = (
        NodeStatus(alive, True, 0, 0, 0, 0, "", "", 0, unreachable=(UnreachableNode(target, dead.grpc_address, ""),)),
        NodeStatus(dead, False, 0, 0, 0, 0, "", "", 0),
    )
    return ClusterStatus("c", "id", 1, nodes, (), problems=(HealthProblem(reason, ""),))


@pytest.mark.parametrize(
    ("later", "count"),
    [
        pytest.param(status_with_gap("a", "b"), 1, id="firewall"),
        pytest.param(status_with_gap("b", "a"), 1, id="firewall from the other side"),
        pytest.param(ClusterStatus("c", "id", 1, (), ()), 0, id="restarted"),
        pytest.param(status_with_gap("a", "b", "NAME_TAKEN"), 0, id="replacement has started"),
        pytest.param(status_with_gap("c", "b"), 0, id="another link"),
    ],
)
def test_only_a_connection_that_stays_missing_needs_ports_opened(later: ClusterStatus, count: int) -> None:
    assert len(list(check_links(status_with_gap("a", "b"), [], lambda: later))) == count


@pytest.mark.parametrize(("reason", "closed"), [("NODE_DOWN", ["b:1"]), ("NAME_TAKEN", [])])
def test_only_a_running_node_needs_its_ports_opened(reason: str, closed: list[str]) -> None:
    """A replacement that listens on the ports of a dead node does not count, and the doctor waits for neither."""
    status = status_with_gap("a", "b", reason)
    assert list(check_links(status, closed, lambda: pytest.fail("the doctor has waited"))) == []


def test_a_missing_connection_is_reported_if_the_second_status_fails() -> None:
    def later_status() -> ClusterStatus:
        raise Unavailable(Reason.NO_ENDPOINT, "nobody answers")

    failure, link = check_links(status_with_gap("a", "b"), [], later_status)
    assert "nobody answers" in failure.message
    assert (link.node, link.message) == ("a", "it has no connection to b at b:1")


@pytest.mark.parametrize(("reason", "advice"), [("CLOCK_SKEW", "NTP"), ("SINGLE_COPY", "rf=3")])
def test_a_noted_problem_is_named_and_leaves_the_exit_code(reason: str, advice: str) -> None:
    status = ClusterStatus("", "", 0, (), (), health="HEALTHY", problems=(HealthProblem(reason, "the cause"),))
    health, noted = *check_health(status), *check_noted_problems(status)
    assert (health.level, noted.level, noted.message) == ("ok", "ok", "the cause")
    assert advice in noted.advice


@pytest.mark.parametrize(
    ("reported", "messages"),
    [
        ({"is_open": True, "certificate_expires_in_s": 1.0}, ["anyone who can connect to a "]),
        ({"is_open": False, "insecure": True}, []),
    ],
    ids=["open", "closed"],
)
def test_open_nodes_are_named_and_leave_the_exit_code(reported: dict, messages: list[str]) -> None:
    node = Node("a", "a", "a:1", "a:2", "", "", 1, "NORMAL", "ALIVE")
    status = ClusterStatus("c", "id", 1, (NodeStatus(node, True, 0, 0, 0, 0, "", "", 0, **reported),), ())
    for finding, message in zip(check_access(status), messages, strict=True):
        assert (finding.level, finding.label) == ("ok", "note")
        assert message in finding.message
