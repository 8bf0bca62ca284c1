"""Machines that run several nodes with `serve --processes`."""

import json
import os
import re
import signal
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import pytest
from simulation.checkers.history import History
from support.history_checks import check_final_state
from support.load import running_load
from support.node_certificates import certificates
from support.nodes import NodeProcess, metrics_of, run_ringhold, running_nodes, wait_until
from support.ports import are_free, free_ports
from support.releases import RELEASE_0_2

from ringhold import Client, ClusterStatus, RingholdError, Tls
from ringhold.node.process.division import shifted

pytestmark = pytest.mark.long

PROCESSES_MAX = 3
OPERATIONS = 20
PROGRESS_TIMEOUT_S = 120.0


def machines(folder: Path, names: str, processes: int, *options: str) -> list[NodeProcess]:
    """Those of a new cluster, each with its name as its host, and with room for more processes."""
    ports = free_ports(2 * PROCESSES_MAX * len(names))[:: 2 * PROCESSES_MAX]
    seeds = ",".join(f"127.0.0.1:{port + 1}" for port in ports)
    forming = ["--seeds", seeds, "--bootstrap-expect", str(len(names))] if len(names) > 1 else []
    return [
        NodeProcess(
            name,
            f"127.0.0.1:{port}",
            f"127.0.0.1:{port + 1}",
            folder / name,
            [*forming, "--host", name, "--partitions", "4", *options],
            {"RINGHOLD_PROCESSES": str(processes), "RINGHOLD_MEMORY_BYTES": str(3 * 2**29)},
        )
        for name, port in zip(names, ports, strict=True)
    ]


def set_processes(machine: NodeProcess, processes: int) -> None:
    machine.environment = {**machine.environment, "RINGHOLD_PROCESSES": str(processes)}


def process_of(machine: NodeProcess, number: int) -> NodeProcess:
    """For requests to the ports of a process."""
    return replace(machine, grpc=shifted(machine.grpc, number), http=shifted(machine.http, number))


def pids_of(machine: NodeProcess, number: int) -> list[int]:
    return [int(pid) for pid in re.findall(rf"process_started process={number} pid=(\d+)", machine.output)]


def has_ended(machine: NodeProcess) -> bool:
    """Whether no process of the machine listens any more."""
    first = int(machine.grpc.rpartition(":")[2])
    return are_free(range(first, first + 2 * PROCESSES_MAX))


def wait_for_members(client: Client, names: Sequence[str]) -> ClusterStatus:
    """Returns the settled status. A later one may come from a node that still has the previous topology."""
    seen = []

    def is_settled() -> bool:
        try:
            status = client.admin.status()
        except RingholdError:
            return False
        seen.append(status)
        members = [each.node.name for each in status.nodes if each.node.state == "NORMAL" and each.reachable]
        return sorted(members) == sorted(names) and status.is_settled and not status.unavailable_partitions

    wait_until(is_settled, f"the members are {names}")
    return seen[-1]


def hosts_of_partitions(client: Client) -> set[str]:
    topology = client.admin.topology()
    host_of = {node.name: node.host for node in topology.nodes}
    return {"".join(sorted(host_of[name] for name in each.replicas)) for each in topology.partitions}


@pytest.mark.exhaustive
def test_a_machine_is_lost_and_grows(tmp_path: Path) -> None:
    """No request fails while one of three machines is killed, and comes back with one more process."""
    a, b, c = nodes = machines(tmp_path, "abc", 2)
    history = History()
    with running_nodes(nodes), Client([a.grpc, b.grpc], timeout=3) as client:
        wait_for_members(client, ["a", "a~2", "b", "b~2", "c", "c~2"])
        assert (client.admin.topology().epoch, hosts_of_partitions(client)) == (1, {"abc"})
        with running_load([process_of(each, number).grpc for number in (1, 2) for each in nodes], history, 0) as load:
            load.wait_for(OPERATIONS, PROGRESS_TIMEOUT_S)
            c.kill()
            wait_until(lambda: has_ended(c), "the processes have ended with their supervisor")
            load.wait_for(OPERATIONS, PROGRESS_TIMEOUT_S)
            wait_until(lambda: "NO_SYSTEM_LEADER" not in str(client.admin.status().problems), "the system group works")
            set_processes(c, 3)
            c.start()
            wait_for_members(client, ["a", "a~2", "b", "b~2", "c", "c~2", "c~3"])
        assert not load.failures
        assert hosts_of_partitions(client) == {"abc"}
        check_final_state([a, process_of(c, 3)], history)


@pytest.mark.exhaustive
def test_a_single_node_grows_and_shrinks(tmp_path: Path) -> None:
    """With its one certificate. A process that crashes comes back, a removed one does not, and none is left behind."""
    (a,) = machines(tmp_path, "a", 1, "--tls-client-auth")
    a.certificates = folder = certificates(tmp_path / "tls", "a", users=("ada",))
    tls = Tls(ca_file=folder / "ca.crt", cert_file=folder / "ada.crt", key_file=folder / "ada.key")
    with running_nodes([a]), Client(a.grpc, tls=tls) as client:
        client.set("key", "value")
        assert a.terminate() == 0
        set_processes(a, 3)
        a.start()
        status = wait_for_members(client, ["a", "a~2", "a~3"])
        assert [each.reason for each in status.problems] == ["TOO_FEW_HOSTS"]
        assert "ringhold_ready 1" in metrics_of(process_of(a, 3))
        wait_until(lambda: a.http_status("/health/caught-up") == 200, "the machine has caught up")
        os.kill(pids_of(a, 2)[0], signal.SIGKILL)
        wait_until(lambda: a.http_status("/health/caught-up") == 503, "the first process misses the second")
        wait_until(lambda: a.http_status("/health/caught-up") == 200, "the second process is back")
        a.signal(signal.SIGINT)
        assert a.wait() == 0

        set_processes(a, 2)
        a.start()
        assert a.wait() == 1
        assert "--processes must be at least 3, not 2: the data directory has replicas of a~3" in a.output

        set_processes(a, 3)
        a.start()
        wait_for_members(client, ["a", "a~2", "a~3"])
        client.admin.set_replication_factor(2)
        client.admin.decommission("a~3")
        wait_until(lambda: "process_removed process=3" in a.output, "the third process has ended")
        wait_until(lambda: a.http_status("/health/caught-up") == 200, "the others have caught up")
        assert a.terminate() == 0
        assert [len(pids_of(a, number)) for number in (1, 2, 3)] == [2, 3, 2]
        set_processes(a, 2)
        a.start()
        wait_for_members(client, ["a", "a~2"])
        assert client.get("key").value == b"value"


@pytest.mark.exhaustive
def test_a_machine_leaves_with_all_its_processes(tmp_path: Path) -> None:
    """Also with one that is down, and if the other gets the SIGTERM twice, as under systemd."""
    a, b = nodes = machines(tmp_path, "ab", 2, "--on-sigterm", "leave", "--replication-factor", "1")
    set_processes(a, 1)
    with running_nodes(nodes), Client(a.grpc) as client:
        wait_for_members(client, ["a", "b", "b~2"])
        for number in range(20):
            client.set(f"key-{number}", "value")
        os.kill(pids_of(b, 2)[0], signal.SIGKILL)
        wait_until(lambda: "process_exited process=2" in b.output, "the supervisor has noticed")
        os.kill(pids_of(b, 1)[0], signal.SIGTERM)
        assert b.terminate() == 0
        wait_for_members(client, ["a"])
        assert len(list(client.scan())) == 20


@pytest.mark.exhaustive
def test_a_machine_that_is_needed_keeps_all_its_processes(tmp_path: Path) -> None:
    """Each of them alone could go without costing a copy."""
    a, b = nodes = machines(tmp_path, "ab", 2, "--on-sigterm", "leave", "--replication-factor", "2")
    set_processes(a, 1)
    with running_nodes(nodes), Client(a.grpc) as client:
        wait_for_members(client, ["a", "b", "b~2"])
        assert b.terminate() == 0
        assert [node.state for node in client.admin.topology().nodes] == ["NORMAL"] * 3
        assert "without b, b~2, partitions would have only 1 copy" in b.output


@pytest.mark.exhaustive
def test_a_second_signal_ends_the_decommission(tmp_path: Path) -> None:
    """The machine can't leave, because the other one is down."""
    a, b = nodes = machines(tmp_path, "ab", 2, "--on-sigterm", "leave", "--replication-factor", "1")
    with running_nodes(nodes):
        a.kill()
        b.signal(signal.SIGTERM)
        wait_until(lambda: b.output.count("node_decommissioning") == 2, "both processes try to leave")
        assert b.terminate() == 0
        assert has_ended(b)


@pytest.mark.exhaustive
def test_the_processes_of_a_machine_wait_and_stop_together(tmp_path: Path) -> None:
    """With `--on-sigterm wait`, they serve while another machine is down, and stop when it is back."""
    a, b, c = nodes = machines(tmp_path, "abc", 2, "--on-sigterm", "wait")
    with running_nodes(nodes), Client(a.grpc) as client:
        wait_for_members(client, ["a", "a~2", "b", "b~2", "c", "c~2"])
        c.kill()
        b.signal(signal.SIGTERM)
        wait_until(lambda: b.output.count("stop_waits_for_quorum") >= 2, "both processes wait")
        for number in range(20):
            client.set(f"key-{number}", "value")
        assert "node_stopping" not in b.output
        c.start()
        assert b.wait(PROGRESS_TIMEOUT_S) == 0
        assert "stop_costs_quorum" not in b.output
        assert len(list(client.scan())) == 20


@pytest.mark.exhaustive
def test_recovery_takes_all_processes_of_a_directory(tmp_path: Path) -> None:
    """One machine of three survives, and its processes together have every partition."""
    a, _, _ = nodes = machines(tmp_path, "abc", 2)
    with running_nodes(nodes), Client(a.grpc) as client:
        wait_until(lambda: a.http_status("/health/caught-up") == 200, "the machine has caught up")
        for number in range(20):
            client.set(f"key-{number}", "value")
        assert a.terminate() == 0
        a.start()
        wait_until(lambda: a.http_status("/health/caught-up") == 200, "the machine has all writes")
    wait_until(lambda: all(map(has_ended, nodes)), "all processes have ended")
    report, plan = tmp_path / "report.json", tmp_path / "plan.json"
    report.write_text(run_ringhold("recover", "inspect", "--data-dir", str(a.data_dir)).stdout)
    assert len(json.loads(report.read_text())) == 2
    plan.write_text(run_ringhold("recover", "plan", "--unsafe", str(report)).stdout)
    applied = run_ringhold("recover", "apply", str(plan), "--data-dir", str(a.data_dir), "--yes")
    assert applied.returncode == 0, applied.stderr
    with running_nodes([a]), Client(a.grpc) as client:
        wait_for_members(client, ["a", "a~2"])
        assert len(list(client.scan())) == 20


@pytest.mark.exhaustive
def test_the_supervisor_gives_up_if_no_process_can_start(tmp_path: Path) -> None:
    """Each directory has an engine without an identity."""
    (a,) = machines(tmp_path, "a", 2)
    for folder in (a.data_dir, a.data_dir / "process-2"):
        (folder / "engine").mkdir(parents=True)
        (folder / "engine" / "file").touch()
    a.start()
    assert a.wait() == 1
    assert "process-2 has an engine, but its identity.json is missing" in a.output
    assert re.search("processes_stopped .* has an engine, but its identity.json is missing", a.output.splitlines()[-1])


@pytest.mark.exhaustive
def test_the_supervisor_says_that_all_its_nodes_were_removed(tmp_path: Path) -> None:
    a, b = nodes = machines(tmp_path, "ab", 2, "--replication-factor", "1")
    set_processes(a, 1)
    with running_nodes(nodes), Client(a.grpc) as client:
        wait_for_members(client, ["a", "b", "b~2"])
        client.admin.decommission("b")
        client.admin.decommission("b~2")
        assert b.wait(PROGRESS_TIMEOUT_S) == 0
    assert "the cluster has removed the nodes of all processes" in b.output.splitlines()[-1]


def test_processes_say_that_their_supervisor_has_ended(tmp_path: Path) -> None:
    (a,) = machines(tmp_path, "a", 2)
    with running_nodes([a]):
        wait_until(lambda: a.output.count("node_ready") == 2, "both processes are running")
        a.kill()
        wait_until(lambda: has_ended(a), "the processes have ended with their supervisor")
    assert a.output.count("its supervisor has ended") == 2


@pytest.mark.exhaustive
def test_the_directory_of_an_old_release_grows(tmp_path: Path) -> None:
    """Also with TLS, whose shared certificate the release that wrote the directory would have refused."""
    (a,) = machines(tmp_path, "a", 2)
    a.certificates = certificates(tmp_path / "tls", "a")
    old = replace(a, release=RELEASE_0_2, environment={})
    with Client(a.grpc, tls=Tls(ca_file=a.certificates / "ca.crt")) as client:
        with running_nodes([old]):
            tls = ("--tls-ca-file", str(a.certificates / "ca.crt"))
            written = RELEASE_0_2.python("-P", "-m", "ringhold", "set", "key", "value", "--endpoints", a.grpc, *tls)
            assert written.returncode == 0, written.stderr
        with running_nodes([a]):
            wait_for_members(client, ["a", "a~2"])
            assert client.get("key").value == b"value"


@pytest.mark.exhaustive
def test_a_process_that_hangs_is_replaced(tmp_path: Path) -> None:
    """The probes of an orchestrator reach only the first process."""
    (a,) = machines(tmp_path, "a", 2)
    with running_nodes([a]):
        wait_until(lambda: a.http_status("/health/caught-up") == 200, "the machine has caught up")
        os.kill(pids_of(a, 2)[0], signal.SIGSTOP)
        wait_until(lambda: "process_hangs process=2" in a.output, "the supervisor kills the process")
        wait_until(lambda: a.http_status("/health/caught-up") == 200, "its successor has caught up")
        assert len(pids_of(a, 2)) == 2


@pytest.mark.exhaustive
def test_the_last_line_names_a_process_that_hung_during_the_stop(tmp_path: Path) -> None:
    (a,) = machines(tmp_path, "a", 2)
    with running_nodes([a]):
        wait_until(lambda: a.http_status("/health/caught-up") == 200, "the machine has caught up")
        os.kill(pids_of(a, 2)[0], signal.SIGSTOP)
        os.kill(a.process.pid, signal.SIGTERM)
        assert a.wait(PROGRESS_TIMEOUT_S) == 1
    assert re.search("processes_stopped process=2 .*it did not respond, and was killed", a.output.splitlines()[-1])


@pytest.mark.exhaustive
def test_the_only_machine_stops_although_it_cannot_leave(tmp_path: Path) -> None:
    """One process may leave, and would wait for ever to copy its replicas to the other, which is refused and stops."""
    (a,) = machines(tmp_path, "a", 2, "--on-sigterm", "leave", "--replication-factor", "1")
    a.environment = {**a.environment, "RINGHOLD_SNAPSHOT_BYTES_PER_S_MAX": "2000"}
    with running_nodes([a]), Client(a.grpc) as client:
        wait_for_members(client, ["a", "a~2"])
        for number in range(40):
            client.set(f"key-{number}", os.urandom(300_000))
        assert a.terminate() == 0
        assert "decommission_refused" in a.output
        assert "node_removed" not in a.output, "the copy must outlast the process that is refused"


@pytest.mark.exhaustive
def test_the_supervisor_gives_up_if_the_awaited_process_cannot_start(tmp_path: Path) -> None:
    """With TLS the second process waits until the first has joined."""
    a, b = machines(tmp_path, "ab", 2)
    a = replace(a, arguments=["--seeds", b.http], certificates=certificates(tmp_path / "tls", "a"))
    (a.data_dir / "engine").mkdir(parents=True)
    (a.data_dir / "engine" / "file").touch()
    a.start()
    assert a.wait() == 1
    assert "has an engine, but its identity.json is missing" in a.output.splitlines()[-1]
