"""A bank, a counter and locks keep their invariants through all faults, and notice planted bugs."""

from collections.abc import Mapping
from typing import Any

import pytest
from simulation import seams
from simulation.applications import run_with_applications
from simulation.patches import Replace, patched
from simulation.simulator import run_scenario

from ringhold.node.storage.keyspace import Kind

SEEDS_FOR_A_BUG = range(6)


def keep_index_entries(original: Any) -> Any:
    def remove_expired(self: Any, operations: Any, staged: Any) -> None:
        before = set(staged.changes)
        original(self, operations, staged)
        for key in staged.changes.keys() - before:
            if key[0] == Kind.INDEX:
                del staged.changes[key]

    return remove_expired


def expire_early(original: Any) -> Any:
    return lambda self, key, row, expiry_ms, staged: original(self, key, row, max(1, expiry_ms - 400), staged)


BUGS: Mapping[str, tuple[seams.Seam, Replace]] = {
    "conditions_ignored": (seams.CONDITION_IS_MET, lambda _: lambda self, version: True),
    "transaction_not_undone": (seams.RECORDS_REFUSED, lambda _: ()),
    "expired_early": (seams.EXPIRY_INDEX_ATTACH, expire_early),
    "queries_see_expired_records": (seams.RECORD_EXPIRY_READ_TIMES, lambda _: lambda self, groups: {}),
    "expired_records_kept": (seams.RECORD_EXPIRY_TICK, lambda _: lambda self, now: None),
    "expiry_keeps_index_entries": (seams.RECORD_STATE_MACHINE_REMOVE_EXPIRED, keep_index_entries),
}


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 10))])
def test_the_invariants_hold(seed: int) -> None:
    """So do those of the ordinary workload, which runs at the same time."""
    result = run_scenario(run_with_applications, seed)
    assert not result.violations, "\n".join([result.tail, *result.violations])


@pytest.mark.long
@pytest.mark.parametrize("bug", BUGS)
def test_a_planted_bug_is_found(bug: str) -> None:
    """By one of the first seeds."""
    with patched(*BUGS[bug]):
        runs = (run_scenario(run_with_applications, seed, stops_at_violation=True) for seed in SEEDS_FOR_A_BUG)
        found = next((each for each in runs if each.violations), None)
    assert found is not None
    print(f"{bug}: seed {found.seed}, {found.violations[0]}")
