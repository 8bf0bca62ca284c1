"""All guarantees hold while replicas pause within entries, as they do over large records (P12)."""

import pytest
from simulation.workloads.mixed_run import run_mixed
from simulation.workloads.swarm import Draw
from simulation.world import seams
from simulation.world.patches import patched

pytestmark = pytest.mark.exhaustive

PAUSE_S = 0.005
"""So that reads, snapshots and faults meet entries that are applied in part."""


@pytest.mark.exhaustive
@pytest.mark.parametrize("seed", range(2))
def test_applications_through_all_faults(seed):
    """Every stored byte that is read ends a slice."""
    divided = []

    def pausing(original):
        async def apply_backlog(self):
            first = next(iter(self._applier.backlog.by_group.values()))[0]
            divided.append(first.state_machine.state.HasField("unfinished"))
            await self._clock.sleep(PAUSE_S)
            await original(self)

        return apply_backlog

    with patched(seams.WRITE_LOOP_APPLY_BACKLOG, pausing):
        result = run_mixed(Draw.only(seed, "registers", "applications", "moves", limits=["slices"]))
    assert not result.violations, result.describe()
    assert sum(divided) > 50, "too few entries were divided for the run to show anything"
