"""Tests the CPU quotas of the scaling benchmark."""

from pathlib import Path

import pytest

from benchmarks import manual
from benchmarks.harness import quotas
from benchmarks.harness.errors import BenchmarkFailed
from benchmarks.harness.quotas import Cgroup, nearest_parent


def create_files(mount: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (mount / name).parent.mkdir(parents=True, exist_ok=True)
        (mount / name).write_text(text)


@pytest.mark.parametrize(
    ("memberships", "files", "parent", "version"),
    [
        ("3:cpuset:/\n2:cpu,cpuacct:/a\n0::/", {"cpu/cpu.cfs_quota_us": "", "cpu/a/cpu.cfs_quota_us": ""}, "cpu/a", 1),
        ("1:cpu:/docker/abc", {"cpu/cpu.cfs_quota_us": ""}, "cpu", 1),
        ("0::/a/b", {"a/cgroup.subtree_control": "cpu io", "a/b/cgroup.subtree_control": ""}, "a", 2),
    ],
)
def test_the_nearest_parent_with_quotas_is_chosen(tmp_path, memberships, files, parent, version) -> None:
    """That is the own cgroup, the part of the tree that a container has, or the ancestor that passes on `cpu`."""
    create_files(tmp_path, files)
    assert nearest_parent(memberships, tmp_path) == Cgroup(tmp_path / parent, version)


def test_cpuset_is_not_the_cpu_controller(tmp_path: Path) -> None:
    create_files(tmp_path, {"cgroup.subtree_control": "cpuset memory"})
    with pytest.raises(BenchmarkFailed, match="CPU quotas are unavailable"):
        nearest_parent("0::/", tmp_path)


@pytest.mark.parametrize(
    ("version", "file", "limited", "unlimited"),
    [(1, "cpu.cfs_quota_us", "2600", "-1"), (2, "cpu.max", "2600 20000", "max 20000")],
)
def test_quotas_are_written_in_the_format_of_the_version(tmp_path, version, file, limited, unlimited) -> None:
    for share, text in ((0.13, limited), (None, unlimited)):
        Cgroup(tmp_path, version).set_quota(share)
        assert (tmp_path / file).read_text() == text


def test_cgroups_are_removed_if_quotas_cannot_be_set(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object) -> None:
        raise PermissionError("not permitted")

    monkeypatch.setattr(quotas, "nearest_parent", lambda *_: Cgroup(tmp_path, 2))
    monkeypatch.setattr(Cgroup, "set_quota", refuse)
    with pytest.raises(BenchmarkFailed, match=r"unavailable.*not permitted"), quotas.new_cgroups(2):
        pass
    assert list(tmp_path.iterdir()) == []


def test_the_stage_says_that_quotas_are_unavailable(tmp_path, monkeypatch, capsys) -> None:
    """It fails before it starts a node, and leaves the page alone."""
    monkeypatch.setattr(quotas, "MOUNT", tmp_path)
    monkeypatch.setattr("benchmarks.__main__.RESULTS", tmp_path)
    monkeypatch.setattr("benchmarks.versus.scaling.require_ghz", lambda: None)
    monkeypatch.setattr(manual, "PAGE", tmp_path / "page.md")
    assert manual.run_stages(["scaling"], {}) == ["scaling"]
    assert "benchmark scaling: CPU quotas are unavailable" in capsys.readouterr().err
    assert list(tmp_path.iterdir()) == []
