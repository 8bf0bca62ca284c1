"""How `serve --processes` divides a machine."""

import os
import socket
from pathlib import Path

import pytest
from support.ports import free_ports
from support.serve_settings import node_config

from ringhold.api.limits import MIB
from ringhold.api.views.errors import UsageError
from ringhold.node.cli.doctor.machine import check_processes
from ringhold.node.config import NodeConfig
from ringhold.node.process.division import DivisionRefused, count_processes, process_config, usable_cores
from ringhold.node.state.datadir.directory import DataDirectory
from ringhold.node.state.datadir.process_directories import member_directories, process_directory


@pytest.fixture(autouse=True)
def eight_cores(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: set(range(8)), raising=False)


def machine(folder: Path, options: str, memory_mib: int = 4_096) -> NodeConfig:
    return node_config(["serve", f"--data-dir={folder}", f"--memory-bytes={memory_mib * MIB}", *options.split()])


def add_member(data_dir: Path, number: int, *, has_left: bool = False) -> None:
    folder = DataDirectory(process_directory(data_dir, number))
    folder.open_identity(name=f"a~{number}", cluster="ringhold", engine="sqlite")
    folder.save_cluster("id", formed=True)
    if has_left:
        folder.mark_left()
    folder.close()


@pytest.mark.parametrize(
    ("membership", "files", "cores"),
    [
        ("0::/a/b", {"a/b/cpu.max": "max 100000"}, 8),
        ("0::/a/b", {"a/b/cpu.max": "600000 100000", "a/cpu.max": "350000 100000"}, 3),
        ("0::/a/b", {"cpu.max": "25000 100000"}, 1),
        ("0::/", {"cpu.max": "1600000 100000"}, 8),
        ("3:cpu,cpuacct:/a", {"cpu/a/cpu.cfs_quota_us": "200000\n", "cpu/a/cpu.cfs_period_us": "100000\n"}, 2),
        ("3:cpu,cpuacct:/a", {"cpu/a/cpu.cfs_quota_us": "-1\n", "cpu/a/cpu.cfs_period_us": "100000\n"}, 8),
    ],
)
def test_usable_cores(tmp_path: Path, membership: str, files: dict[str, str], cores: int) -> None:
    """The lowest of the affinity and the quotas counts, in both versions of cgroups."""
    contents = {"proc/self/cgroup": membership} | {f"sys/fs/cgroup/{name}": text for name, text in files.items()}
    for name, text in contents.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert usable_cores(tmp_path) == cores


def test_a_process_gets_its_share(tmp_path: Path) -> None:
    """Rates and memory are divided, the reserve of the shared disk is not, and only the first process is a founder."""
    addresses = "--grpc 0.0.0.0:7000 --http 0.0.0.0:8000 --advertise-grpc a:9000 --advertise-http a:9001 --insecure"
    options = "--name a --host h --processes 4 --seeds b:1,c:1 --bootstrap-expect 3 --disk-reserve-bytes 1000"
    whole = machine(tmp_path, f"{addresses} {options}", 2_048)
    first, third = (process_config(whole, number, ()) for number in (1, 3))
    assert (first.name, first.data_dir, first.seeds, first.bootstrap_expect) == ("a", tmp_path, whole.seeds, 3)
    assert (third.name, third.host, third.data_dir) == ("a~3", "h", tmp_path / "process-3")
    assert (third.seeds, third.bootstrap_expect) == (("b:1", "c:1", "a:9001"), 3)
    assert (third.grpc, third.http) == ("0.0.0.0:7004", "0.0.0.0:8004")
    assert (third.grpc_address, third.http_address) == ("a:9004", "a:9005")
    assert third.cluster_secret_file == tmp_path / "cluster-secret"
    assert (third.memory_bytes, third.limits.request_bytes_in_flight_max) == (512 * MIB, 16 * MIB)
    assert (third.snapshot_bytes_per_s_max, third.disk_reserve_bytes) == (16 * MIB, 1_000)


@pytest.mark.long
def test_auto_fits_the_memory_but_keeps_replicas(tmp_path: Path) -> None:
    """A process that has left is not kept."""
    assert count_processes(machine(tmp_path, "--processes auto", 1_023)) == 1
    add_member(tmp_path, 3)
    add_member(tmp_path, 4, has_left=True)
    assert count_processes(machine(tmp_path, "--processes auto", 1_023)) == 3
    assert member_directories(tmp_path) == [tmp_path / "process-3"]


@pytest.mark.parametrize(
    ("options", "memory_mib", "message"),
    [
        ("", 4_096, "at least 3, not 1: .* replicas of a~3.*node decommission"),
        ("--processes 2", 4_096, "at least 3, not 2"),
        ("--processes auto", 512, "need a memory budget of 768 MiB.*node decommission"),
        ("--processes 5", 1_024, "need a memory budget of 1280 MiB.*lower --processes"),
        ("--processes 3 --grpc 127.0.0.1:7000 --http 127.0.0.1:7004", 4_096, "would collide"),
        ("--processes 3 --http 127.0.0.1:65533", 4_096, "above 65535"),
    ],
)
def test_what_does_not_fit_is_refused(tmp_path: Path, options: str, memory_mib: int, message: str) -> None:
    """The message says what to do."""
    add_member(tmp_path, 3)
    with pytest.raises(DivisionRefused, match=message):
        count_processes(machine(tmp_path, options, memory_mib))


@pytest.mark.parametrize("value", ["0", "33", "-1", "2.0", "all", "9" * 5_000], ids=lambda value: value[:4])
def test_a_wrong_number_is_refused(tmp_path: Path, value: str) -> None:
    """The message names the flag and what is allowed."""
    with pytest.raises(UsageError, match="--processes: must be auto or a whole number from 1 to 32"):
        machine(tmp_path, f"--processes={value}")


@pytest.mark.long
def test_the_doctor_checks_all_processes(tmp_path: Path) -> None:
    """Their ports, and that none with replicas is left out."""
    grpc, http, *_ = free_ports(6)
    addresses = f"--grpc 127.0.0.1:{grpc} --http 127.0.0.1:{http}"
    add_member(tmp_path, 3)
    with socket.create_server(("127.0.0.1", http + 4)):
        findings = list(check_processes(machine(tmp_path, f"--processes 3 {addresses}")))
    assert [each.level for each in findings] == ["ok"] * 6 + ["failure"]
    too_few, *_ = check_processes(machine(tmp_path, f"--processes 2 {addresses}"))
    assert too_few[:2] == ("failure", "processes")
    kept, *_ = check_processes(machine(tmp_path, f"--processes auto {addresses}", 1_023))
    assert kept[:2] == ("warning", "processes")
