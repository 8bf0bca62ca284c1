"""All guarantees hold while replicas pause within entries, as they do over large records (P12)."""

from dataclasses import replace

import pytest
from simulation import seams
from simulation.applications import run_applications
from simulation.patches import patched

from ringhold.node.replication.applier import ApplierConfig

PAUSE_S = 0.005
"""So that reads, snapshots and faults meet entries that are applied in part."""


def with_tiny_slices(original):
    def make_groups(self, *, config, **parts):
        original(self, config=replace(config, applier=ApplierConfig(work_max=1)), **parts)

    return make_groups


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2))
def test_applications_through_all_faults(seed):
    """Every stored byte that is read ends a slice."""
    divided = []

    def pausing(original):
        async def apply_backlog(self):
            first = next(iter(self._applier.backlog.values()))[0]
            divided.append(first.state_machine.state.HasField("unfinished"))
            await self._clock.sleep(PAUSE_S)
            await original(self)

        return apply_backlog

    with patched(seams.REPLICATION_INIT, with_tiny_slices), patched(seams.WRITE_LOOP_APPLY_BACKLOG, pausing):
        result = run_applications(seed)
    assert not result.violations, result.describe()
    assert sum(divided) > 50, "too few entries were divided for the run to show anything"
