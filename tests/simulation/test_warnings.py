"""The events that an operator must notice are logged as warnings."""

import pytest
from simulation.world.fault_free import FaultFreeCluster, run_without_faults
from simulation.world.machines import Machine

pytestmark = pytest.mark.long

Warnings = list[tuple[str, dict[str, object]]]


@pytest.fixture
def warnings(monkeypatch: pytest.MonkeyPatch) -> Warnings:
    logged: Warnings = []
    monkeypatch.setattr(Machine, "_warn", lambda _, event, /, **figures: logged.append((event, figures)))
    return logged


def test_a_dead_peer_is_named(warnings: Warnings) -> None:
    """Its other states are no warnings."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        cluster.machine("n3").crash(0, silently=True)
        await cluster.wait_until(lambda: "member_state_changed" in dict(warnings))
        assert dict(warnings)["member_state_changed"] == {"name": "n3", "state": "DEAD"}

    run_without_faults(scenario)
