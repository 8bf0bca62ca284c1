"""A node's memory budget comes from a setting or its cgroup, and lowers only the settings that are not given."""

import pytest

from ringhold.api.limits import MIB, Limits
from ringhold.node.base import memory_budget
from ringhold.node.base.memory_budget import MemoryBudget, default_budget_bytes
from ringhold.node.cli.settings import Given, make_config
from ringhold.node.state.storage.opening import table_exports_max

GIB = 1024 * MIB
V1, V2 = "sys/fs/cgroup/memory", "sys/fs/cgroup"
UNLIMITED_V1 = 9223372036854771712


@pytest.mark.parametrize(
    ("cgroup", "files", "machine_gib", "budget_mib"),
    [
        ("0::/", {f"{V2}/memory.max": GIB}, 16, 768),
        ("0::/a/b", {f"{V2}/a/b/memory.max": "max", f"{V2}/a/memory.max": 2 * GIB}, 16, 1_536),
        ("0::/a", {f"{V2}/a/memory.max": 2 * GIB, f"{V2}/a/memory.high": GIB}, 16, 768),
        ("0::/", {f"{V2}/memory.max": 100 * MIB}, 16, 256),
        ("5:cpu:/x\n4:memory:/docker/a:b", {f"{V1}/memory.limit_in_bytes": GIB}, 16, 768),
        ("4:memory:/a\n0::/a", {f"{V1}/a/memory.limit_in_bytes": UNLIMITED_V1}, 16, 4_096),
        ("0::/", {f"{V2}/memory.max": "max"}, 2, 1_024),
        (None, {}, 1, 512),
    ],
)
def test_default(tmp_path, monkeypatch, cgroup, files, machine_gib, budget_mib):
    """The lowest limit of the cgroup and its parents counts; without one, a share of the machine."""
    monkeypatch.setattr(memory_budget.os, "sysconf", {"SC_PAGE_SIZE": GIB, "SC_PHYS_PAGES": machine_gib}.get)
    for name, content in {**files, **({"proc/self/cgroup": cgroup} if cgroup else {})}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{content}\n")
    assert default_budget_bytes(tmp_path) == budget_mib * MIB


def config_of(settings):
    return make_config({name: Given(str(value), "test") for name, value in {"data_dir": "d", **settings}.items()})


def test_a_small_budget_lowers_the_defaults():
    """Each gets its share."""
    config = config_of({"memory_bytes": 256 * MIB})
    assert config.row_cache_bytes == 4 * MIB
    assert config.limits == Limits(
        request_bytes_in_flight_max=8 * MIB,
        unread_answer_bytes_max=32 * MIB,
        gathered_bytes_max=8 * MIB,
        watches_max=5_461,
    )


def test_a_large_budget_keeps_them():
    """From 2 GiB on, the documented defaults hold."""
    config = config_of({"memory_bytes": 2 * GIB})
    assert (config.row_cache_bytes, config.limits) == (8 * MIB, Limits())


def test_the_block_cache_begins_small():
    """Otherwise the memory of a node on a large machine would grow as fast as its records."""
    assert [MemoryBudget(total).block_cache_bytes for total in (256 * MIB, 16 * GIB)] == [8 * MIB, 32 * MIB]


def test_given_settings_win_also_with_their_default_values():
    """A setting counts as given by its name, not by its value."""
    given = {"row_cache_bytes": 8 * MIB, "limits.unread_answer_bytes_max": 128 * MIB}
    config = config_of({"memory_bytes": 256 * MIB, **given})
    assert (config.row_cache_bytes, config.limits.unread_answer_bytes_max) == (8 * MIB, 128 * MIB)


@pytest.mark.parametrize(("quota_us", "children"), [("max", 4), (150_000, 1), (50_000, 0)])
def test_a_cpu_quota_limits_the_children_that_write_tables(tmp_path, quota_us, children):
    """Their low priority does not keep them from using up the node's quota."""
    for name, content in {"proc/self/cgroup": "0::/", f"{V2}/cpu.max": f"{quota_us} 100000"}.items():
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_text(content)
    assert table_exports_max(MemoryBudget(), tmp_path) == children


@pytest.mark.parametrize(
    ("limit", "is_over"), [(GIB - 1, True), (GIB, False), ("max", False), (UNLIMITED_V1, False), (None, False)]
)
def test_only_a_budget_above_the_limit_is_reported(tmp_path, limit, is_over):
    """A cgroup without a limit, and a system without cgroups, allow any budget."""
    if limit is not None:
        for name, content in {"proc/self/cgroup": "0::/", f"{V2}/memory.max": limit}.items():
            (tmp_path / name).parent.mkdir(parents=True)
            (tmp_path / name).write_text(f"{content}\n")
    assert bool(memory_budget.over_limit_text(GIB, tmp_path)) == is_over
