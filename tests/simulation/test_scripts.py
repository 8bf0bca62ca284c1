"""Scripts keep all guarantees, take the rarest paths, and expose the planted bugs that seeds rarely detect."""

import re

import pytest
from simulation.bugs.planted_bugs import ALL_BUGS
from simulation.bugs.script_tables import BUG_SCRIPTS, PATH_SCRIPTS
from simulation.workloads.storage_scripts import rebuilt_engine_with_a_tombstone_is_restored
from simulation.world.scripted import run_script

pytestmark = pytest.mark.long

SCRIPTS = dict.fromkeys([*(script for script, _ in BUG_SCRIPTS.values()), *PATH_SCRIPTS.values()])


@pytest.mark.ci_variants(
    "power_fails_before_a_follower_syncs",
    "leader_gives_up_with_an_entry_in_flight",
    "request_is_retried_after_its_window",
    "leader_gets_only_heartbeats",
    "last_supporter_restarts",
    "damaged_row_is_read",
    "node_starts_on_an_outdated_copy",
    "engine_is_removed_from_an_outdated_copy",
    "node_starts_with_a_damaged_entry",
    "node_starts_with_a_damaged_vote",
    "node_crashes_during_an_installation",
    "stale_read_during_an_installation",
    "snapshot_is_resumed_after_a_write",
    "new_node_serves_before_it_has_replicas",
    "change_is_sent_to_a_deposed_leader",
    "disk_is_lost_permanently",
)
@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: script.__name__)
def test_a_script_keeps_all_guarantees_and_takes_its_paths(script) -> None:
    """Without a planted bug there is no violation, and the run takes each rare path that relies on this script."""
    result = run_script(script)
    assert not result.violations, "\n".join([result.tail, *result.violations])
    assert [path for path, each in PATH_SCRIPTS.items() if each is script and not result.counts[path]] == []


def test_an_outdated_tombstone_brings_no_replica_back() -> None:
    result = run_script(rebuilt_engine_with_a_tombstone_is_restored)
    assert not result.violations, "\n".join([result.tail, *result.violations])
    assert result.counts["generation forgotten"] == 1


@pytest.mark.exhaustive
@pytest.mark.parametrize("bug", BUG_SCRIPTS)
def test_a_script_exposes_a_planted_bug(bug: str) -> None:
    """The first violation comes from the check that is meant to detect the bug."""
    script, pattern = BUG_SCRIPTS[bug]
    with ALL_BUGS[bug]():
        result = run_script(script)
    assert result.violations, result.tail
    assert re.search(pattern, result.violations[0])
