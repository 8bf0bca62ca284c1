"""The metrics of nodes say what happens to a cluster, from the start and during an outage."""

import asyncio

import pytest
from simulation.world.machines import PARTITIONS
from support.scrapes import samples_of
from support.simulated_cluster import SimulatedCluster, cluster, put
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.node.server.admission.unread_answers import UnreadAnswers
from ringhold.node.server.metrics.call_counters import NO_METHOD, CallCounters

pytestmark = pytest.mark.long

GET = "ringhold.v1.KV/Get"
NOTICED_S = 4.0


async def partitions_seen_by(made: SimulatedCluster, number: int) -> tuple[float, float]:
    """The leaderless and the under-replicated ones."""
    samples = await samples_of(made.machines[number])
    return samples["partitions_leaderless"], samples["partitions_under_replicated"]


@virtual_time
async def test_failures_add_no_series() -> None:
    """Prometheus misses the errors with which a series begins. A reason that a peer invents adds none either."""
    async with cluster() as made:
        calls = CallCounters(UnreadAnswers(1))
        before = await samples_of(made.machines[0], calls)
        for method, reason in ((GET, "NO_PEERS"), (GET, "KEY_NOT_FOUND"), (GET, "new"), (NO_METHOD, "UNIMPLEMENTED")):
            calls.count_failure(method, reason)
        made.machines[0].device.free_bytes = 0
        for machine in made.machines[1:]:
            machine.crash(0.0, silently=True)
        await pass_time(20.0)
        after = await samples_of(made.machines[0], calls)
        assert after.keys() == before.keys()
        for name in (
            f'requests_total{{method="{GET}",reason="NO_PEERS"}}',
            f'requests_total{{method="{GET}",reason="UNKNOWN"}}',
            'request_errors_total{reason="NO_PEERS"}',
            'leadership_blocked{reason="disk full"}',
            "system_group_under_replicated",
        ):
            assert (before[name], after[name]) == (0, 1)
        assert (before['members{state="DEAD"}'], after['members{state="DEAD"}']) == (0, 2)


@virtual_time
async def test_partitions_during_an_outage_and_a_restart() -> None:
    """They are counted when their leaders are dead, and by a node that is not ready."""
    async with cluster() as made:
        assert await partitions_seen_by(made, 0) == (0, 0)
        changes = (await samples_of(made.machines[0]))["leader_changes_total"]
        made.machines[2].crash(0.0, silently=True)
        await pass_time(NOTICED_S)
        assert [await partitions_seen_by(made, number) for number in (0, 1)] == [(0, PARTITIONS)] * 2
        assert (await samples_of(made.machines[0]))["leader_changes_total"] > changes
        made.machines[1].crash(0.0, silently=True)
        await pass_time(NOTICED_S)
        assert await partitions_seen_by(made, 0) == (PARTITIONS, PARTITIONS)
        made.machines[0].crash(0.0, silently=True)
        made.machines[0].boot()
        await eventually(lambda: made.machines[0].node is not None)
        assert (await samples_of(made.machines[0]))["ready"] == 0
        assert await partitions_seen_by(made, 0) == (PARTITIONS, PARTITIONS)
        for machine in made.machines[1:]:
            machine.boot()
        await pass_time(2 * NOTICED_S)
        assert [await partitions_seen_by(made, number) for number in range(3)] == [(0, 0)] * 3


@virtual_time
async def test_a_node_counts_partitions_of_which_it_has_no_replica() -> None:
    """With two of five nodes dead, each survivor counts exactly the partitions that have lost one or two replicas."""
    async with cluster(5) as made:
        targets = made.node(0).topology_store.topology.targets
        dead = set(targets[0][:2])
        lost = [len(dead.intersection(each)) for each in targets]
        for machine in made.machines:
            if machine.node_id in dead:
                machine.crash(0.0, silently=True)
        await pass_time(NOTICED_S)
        seen = [await partitions_seen_by(made, at) for at, machine in enumerate(made.machines) if machine.is_up]
        assert seen == [(lost.count(2), PARTITIONS - lost.count(0))] * 3


@virtual_time
async def test_a_follower_without_space_lags() -> None:
    """Its leaders send it nothing, so they count its partitions as under-replicated although the node is alive."""
    async with cluster() as made:
        key = made.key_of(0)
        made.machines[2].device.free_bytes = 0
        await pass_time(NOTICED_S)
        before = (await samples_of(made.machines[0]))['follower_lag_entries{peer="n3"}']
        for _ in range(5):
            await put(made.node(0), key)
        samples = await samples_of(made.machines[0])
        assert samples['follower_lag_entries{peer="n3"}'] == before + 5
        assert samples['follower_lag_entries{peer="n2"}'] == 0
        assert samples["partitions_under_replicated"] == samples["partitions_led"] > 0


@virtual_time
async def test_one_slow_write_shows_in_the_durations() -> None:
    """Also in the gauge of the p99, although that is too few commands to slow down snapshots."""
    async with cluster(1) as made:
        await pass_time(6.0)
        before = await samples_of(made.machines[0])
        made.machines[0].stuck_sync_s = 0.3
        made.gates[0].close()
        asyncio.get_running_loop().call_later(0.3, made.gates[0].open)
        await put(made.node(0), b"key")
        after = await samples_of(made.machines[0])
        grown = {name: value - before[name] for name, value in after.items()}
        for name in ("commit_duration_seconds", "sync_duration_seconds"):
            assert (grown[f'{name}_bucket{{le="0.25"}}'], grown[f'{name}_bucket{{le="0.5"}}']) == (0, 1)
            assert grown[f"{name}_sum"] == pytest.approx(0.3, rel=0.2)
        assert grown["apply_duration_seconds_count"] == 1
        assert grown["loop_lag_seconds_count"] >= 4
        assert after["command_latency_p99_seconds"] == pytest.approx(0.33, rel=0.25)


@virtual_time
async def test_round_trips_are_measured_without_load() -> None:
    """For each peer."""
    async with cluster() as made:
        await pass_time(NOTICED_S)
        samples = await samples_of(made.machines[0])
        assert all(samples[f'peer_round_trip_seconds_sum{{peer="{name}"}}'] > 0 for name in ("n2", "n3"))
