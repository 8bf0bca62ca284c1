"""The disk nemesis damages a disk only if all others are healthy."""

import pytest
from simulation.workloads.mixed_run import run_mixed
from simulation.workloads.swarm import Draw

pytestmark = pytest.mark.exhaustive

SEEDS_MAX = 10
DAMAGES = (
    "bit flips",
    "copied disk",
    "rows deleted",
    "lost disk",
    "synced batches lost",
    "restored disk",
    "wiped engine",
)
FAULTS_MIN = 3


def count_damages(seed: int) -> int:
    """Each must begin after the recovery from the one before."""
    damaged, faults = "", 0
    for line in run_mixed(Draw.only(seed, "registers")).trace:
        if " nemesis " not in line:
            continue
        event = line.split("nemesis", 1)[1].strip()
        if event.endswith("has recovered"):
            assert event.startswith(damaged)
            damaged = ""
        elif event.startswith(DAMAGES):
            assert not damaged, f"{event}, but {damaged} has not recovered"
            damaged = event.split(": ", 1)[1].split(",")[0]
            faults += 1
    return faults


@pytest.mark.exhaustive
def test_one_disk_is_damaged_at_a_time() -> None:
    """At most one of three replicas is damaged at a time, so all guarantees must hold."""
    assert any(count_damages(seed) >= FAULTS_MIN for seed in range(SEEDS_MAX))
