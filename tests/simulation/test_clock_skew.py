"""Whole nodes report a wall clock that is wrong."""

import pytest
from simulation.world.healing_cluster import HealingCluster, run
from support.scrapes import samples_of
from support.virtual_time import pass_time

from ringhold.api.proto.ringhold.v1.cluster_pb2 import CLUSTER_HEALTH_HEALTHY

pytestmark = pytest.mark.long


def test_only_the_node_with_the_wrong_clock_is_named_until_it_is_set() -> None:
    """The cluster stays healthy."""

    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start(heal_after_s=0)
        for offset_s, named in ((3_600, "n3 (1 h ahead)"), (-90, "n3 (90 s behind)"), (0, "")):
            cluster.machine("n3").wall_clock_offset_s = offset_s
            await pass_time(1)
            skews = [(await samples_of(each))["clock_skew_seconds"] for each in cluster.machines]
            assert skews == pytest.approx([0, 0, offset_s], abs=0.5)
            status = await cluster.status()
            assert status.health == CLUSTER_HEALTH_HEALTHY
            assert [(each.reason, each.message.rpartition(": ")[2]) for each in status.problems] == (
                [("CLOCK_SKEW", named)] if named else []
            )

    run(scenario, 3)
