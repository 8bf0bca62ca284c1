"""The disk nemesis damages a disk only if all others are healthy."""

import pytest
from simulation.simulator import run_seed

SEED = 0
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


@pytest.mark.long
def test_one_disk_is_damaged_at_a_time() -> None:
    """At most one of three replicas is damaged at a time, so all guarantees must hold."""
    damaged, faults = "", 0
    for line in run_seed(SEED).trace:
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
    assert faults >= FAULTS_MIN
