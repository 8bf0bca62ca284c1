"""Disks that are full, hang or fail: no acknowledged write is lost, and the other nodes continue."""

import asyncio
from contextlib import aclosing, suppress

import pytest
from simulation.world.machines import DISK_RESERVE_BYTES, PARTITIONS
from support.fake_device import FakeDevice
from support.scrapes import scrape
from support.simulated_cluster import DEADLINE_S, SimulatedCluster, cluster, put, remove, value_of
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.api.client.results import ClusterStatus, result_of
from ringhold.api.errors import Overloaded, error_for
from ringhold.api.views.cluster import notes
from ringhold.node.base.runtime.clock import LoopClock
from ringhold.node.state.datadir.disk_space import (
    DiskSpace,
    DiskSpaceChanged,
    DiskSpaceMonitor,
    Reserve,
    reserve_in_bytes,
)
from ringhold.node.state.storage.engine import CompactionSpace, EngineFailed

pytestmark = pytest.mark.long

NOTICED_S_MAX = 2.5
"""Covers a check of the device, or a second of a sync, and the leadership transfers of all groups."""


def test_the_free_space_is_compared_with_the_reserve() -> None:
    """Reusable space counts if half of the reserve is free. To recover, 110 % of the reserve is required."""
    cases = [
        # was short, free, reusable, is short
        (False, 100, 0, False),
        (False, 99, 0, True),
        (False, 50, 50, False),
        (False, 49, 1_000, True),
        (True, 100, 0, True),
        (True, 109, 0, True),
        (True, 110, 0, False),
        (True, 55, 55, False),
        (True, 54, 1_000, True),
    ]
    for was_short, free, reusable, is_short in cases:
        reserve = Reserve(100)
        reserve.update(DiskSpace(0 if was_short else 1_000, 10_000), 0)
        assert reserve.update(DiskSpace(free, 10_000), reusable) is (was_short is not is_short)
        assert reserve.is_short is is_short, (was_short, free, reusable)


def test_the_default_reserve_depends_on_the_device() -> None:
    """It is a twentieth of a small device. A device of unknown size has none."""
    assert reserve_in_bytes(None, 20_000) == 1_000
    assert reserve_in_bytes(5_000, 20_000) == 5_000
    for reserve in (Reserve(None), Reserve(0)):
        assert not reserve.update(DiskSpace(0, 0), 0)
        assert (reserve.is_short, reserve.bytes) == (False, 0)


@virtual_time
async def test_the_monitor_reports_changes_only() -> None:
    """It checks the device once a second."""
    device, changes = FakeDevice(500, 1_000), list[object]()
    watch = DiskSpaceMonitor(
        device=device,
        reusable_bytes=lambda: 0,
        compaction_space=CompactionSpace,
        reserve=Reserve(100),
        clock=LoopClock(),
        publish=changes.append,
    )
    running = asyncio.ensure_future(watch.run())
    for free, expected in ((500, []), (50, [True]), (105, [True]), (200, [True, False])):
        device.free_bytes = free
        await pass_time(2.5)
        assert [change.is_short for change in changes if isinstance(change, DiskSpaceChanged)] == expected
    running.cancel()


@virtual_time
async def test_a_single_full_node_accepts_reads_and_deletes_only() -> None:
    """Sets fail at once with DISK_FULL, until there is free space again."""
    async with cluster(1) as made:
        node, device = made.node(0), made.machines[0].device
        await put(node, b"a", b"1")
        await put(node, b"b", b"2")
        device.free_bytes = DISK_RESERVE_BYTES - 1
        await eventually(lambda: node.disk_space.reserve.is_short, NOTICED_S_MAX)
        began = asyncio.get_running_loop().time()
        with pytest.raises(Overloaded) as caught:
            await put(node, b"c")
        assert asyncio.get_running_loop().time() - began < 0.1
        assert (caught.value.reason, "moving" in caught.value.details) == ("DISK_FULL", False)
        assert isinstance(error_for("DISK_FULL", ""), Overloaded)
        assert await value_of(node, b"a") == b"1"
        assert await remove(node, b"b")
        assert "ringhold_disk_full 1.0" in await scrape(made.machines[0])
        assert 'ringhold_leadership_blocked{reason="disk full"} 1.0' in await scrape(made.machines[0])
        device.free_bytes = 2 * DISK_RESERVE_BYTES
        await eventually(lambda: not node.disk_space.reserve.is_short, NOTICED_S_MAX)
        assert await put(node, b"c")
        assert "ringhold_disk_full 0.0" in await scrape(made.machines[0])


@virtual_time
async def test_the_status_has_the_reasons_against_leadership() -> None:
    """From any gateway, and in the table of the command."""
    async with cluster() as made:
        made.machines[0].device.free_bytes = 0
        await eventually(lambda: not made.led_by(0), NOTICED_S_MAX)
        overview = made.node(1).administration.status
        status = result_of(ClusterStatus, await overview.status(made.node(1)._clock.now() + DEADLINE_S))
        assert {each.node.name: each.leadership_blockers for each in status.nodes} == {
            "n1": ("disk full",),
            "n2": (),
            "n3": (),
        }
        assert [str(line) for line in notes(status)] == ["n1 does not accept leadership: disk full"]


@virtual_time
async def test_a_full_node_transfers_its_leaderships() -> None:
    """No Set fails meanwhile. The leaderships return when there is free space again."""
    async with cluster() as made:
        key, device = made.key_of(0), made.machines[0].device
        device.free_bytes = 0
        sets = [asyncio.ensure_future(put(made.node(number), key)) for number in range(3)]
        await eventually(lambda: not made.led_by(0), NOTICED_S_MAX)
        await asyncio.gather(*sets)
        for number in range(3):
            assert await put(made.node(number), key, b"%d" % number)
        assert made.node(0).replication.transfers.leadership_blockers == ("disk full",)
        device.free_bytes = 2 * DISK_RESERVE_BYTES
        await eventually(lambda: made.leads_its_share(0), 10)
        assert await value_of(made.node(1), key) == b"2"


@virtual_time
async def test_sets_wait_for_a_leader_with_free_space() -> None:
    """The gateway retries until the leadership was transferred, and the client sees no error."""
    async with cluster() as made:
        key = made.key_of(0)
        made.node(0).replication._support.is_disk_full = True  # refuses Sets, but keeps its leaderships
        waiting = [asyncio.ensure_future(put(made.node(number), key)) for number in range(3)]
        await pass_time(3)
        assert not any(each.done() for each in waiting)
        made.node(0).replication.set_disk_full(True)
        await asyncio.gather(*waiting)


@virtual_time
async def test_a_set_that_finds_no_free_space_reports_the_full_disk() -> None:
    """When the deadline expires, the error is the refusal, not an unknown outcome."""
    async with cluster() as made:
        key = made.key_of(0)
        made.node(0).replication._support.is_disk_full = True  # permanently
        for number in (0, 1):
            with pytest.raises(Overloaded, match="disk is full"):
                await put(made.node(number), key)


@virtual_time
async def test_a_full_cluster_accepts_reads_and_deletes_only() -> None:
    """Through every gateway, without waiting for the deadline. Sets need free space on two of the three nodes."""
    async with cluster() as made:
        keys = [made.key_of(number) for number in range(3)]
        for key in keys:
            await put(made.node(0), key)
        for machine in made.machines:
            machine.device.free_bytes = 0
        await eventually(
            lambda: all(made.node(each).replication.transfers.leadership_blockers for each in range(3)), NOTICED_S_MAX
        )
        await pass_time(1)
        began = asyncio.get_running_loop().time()
        for number, key in enumerate(keys):
            for gateway in range(3):
                with pytest.raises(Overloaded, match="disk is full"):
                    await put(made.node(gateway), key)
            assert await value_of(made.node(number), key) == b"v"
            assert await remove(made.node((number + 1) % 3), key)
        assert asyncio.get_running_loop().time() - began < 1
        made.machines[2].device.free_bytes = 2 * DISK_RESERVE_BYTES
        await eventually(lambda: len(made.led_by(2)) == PARTITIONS + 1, 10)
        with pytest.raises(Overloaded, match="on full disks"):
            await put(made.node(0), keys[0])
        made.machines[1].device.free_bytes = 2 * DISK_RESERVE_BYTES
        await eventually(lambda: made.leads_its_share(1), 10)
        for key in keys:
            assert await put(made.node(0), key)


@pytest.mark.exhaustive
@virtual_time
async def test_a_node_whose_sync_hangs_loses_its_leaderships() -> None:
    """Within two seconds. No operation fails, and the node leads again after a quiet period."""
    async with cluster() as made:
        key, replication = made.key_of(0), made.node(0).replication
        made.gates[0].close()
        waiting = [asyncio.ensure_future(put(made.node(number), key)) for number in range(3)]
        await eventually(lambda: not made.led_by(0), NOTICED_S_MAX)
        await asyncio.gather(*waiting)
        for number in range(3):
            assert await put(made.node(number), key, b"%d" % number)
        assert list(replication.transfers.leadership_blockers) == ["sync stuck"]
        await pass_time(20)
        assert not made.led_by(0)
        assert replication.write_loop.sync_running_s > 20
        assert 'ringhold_leadership_blocked{reason="sync stuck"} 1.0' in await scrape(made.machines[0])
        assert 'ringhold_leadership_blocked{reason="disk stalled"} 1.0' in await scrape(made.machines[0])
        made.gates[0].open()
        await pass_time(3)
        assert (replication.write_loop.sync_running_s, list(replication.transfers.leadership_blockers)) == (
            0,
            ["sync stuck"],
        )
        assert replication.write_loop.sync_s_max > 20
        await eventually(lambda: made.leads_its_share(0), 10)
        assert list(replication.transfers.leadership_blockers) == []
        assert await value_of(made.node(0), key) == b"2"
        assert made.failures == []


@virtual_time
async def test_a_hanging_sync_on_a_follower_has_no_effect() -> None:
    """The other two nodes are a majority, and keep their leaderships."""
    async with cluster() as made:
        made.gates[0].close()
        await pass_time(3)
        led = set(made.led_by(1))
        for _ in range(20):
            assert await put(made.node(2), made.key_of(1))
            await pass_time(0.2)
        assert led <= set(made.led_by(1))


@pytest.mark.parametrize("fault", ["fail_next_write", "fail_next_sync"])
@virtual_time
async def test_a_node_whose_disk_fails_stops(fault: str) -> None:
    """The write is not retried. The next leaders complete the operations, and the node can start again."""
    async with cluster() as made:
        key = made.key_of(0)
        setattr(made.machines[0].engine, fault, EngineFailed("EIO"))
        waiting = [asyncio.ensure_future(put(made.node(number), key)) for number in (1, 2)]
        await eventually(lambda: made.failures)
        assert [(name, str(error)) for name, error in made.failures] == [("n1", "EIO")]
        await asyncio.gather(*waiting)
        assert await put(made.node(1), key, b"w")
        made.machines[0].boot()
        await eventually(lambda: made.machines[0].is_ready)
        assert await value_of(made.node(0), key) == b"w"
        assert len(made.failures) == 1


@virtual_time
async def test_metrics_of_damaged_replicas_and_scrubs() -> None:
    """Damaged replicas, and the time since the last scrub."""
    async with cluster() as made:
        shown = await scrape(made.machines[0])
        assert 'ringhold_replicas_unhealthy{status="damaged"} 0.0' in shown
        assert "ringhold_scrub_read_bytes_total 0.0" in shown
        node = made.node(0)
        async with aclosing(node.scrubber.scrub(0)) as reports:
            async for passing in reports:
                assert not passing.unreported_damage
        node.replication.replica_set.mark_damaged(1, "a test says so")
        shown = await scrape(made.machines[0])
        assert 'ringhold_replicas_unhealthy{status="damaged"} 1.0' in shown
        assert "ringhold_scrub_read_bytes_total 0.0" not in shown
        assert "ringhold_scrub_damage_total 0.0" in shown
        assert "ringhold_scrub_age_seconds 0.0" in shown


async def fill(made: SimulatedCluster, count: int) -> int:
    """Store records of 50 kB, with pauses, until a Set is refused. Returns how many were stored, `count` at most."""
    for number in range(count):
        try:
            await put(made.node(0), b"fill:%d" % number, bytes(50_000))
        except Overloaded:
            return number
        await pass_time(0.2)
    return count


@pytest.mark.exhaustive
@virtual_time
async def test_sets_are_refused_before_the_smaller_disks_are_full() -> None:
    """A large disk does not help if most replicas are on small ones.

    The nodes keep running, serve reads and Deletes, and can be restarted. Deleting records makes room for Sets.
    """
    async with cluster(sizes=(100_000_000, 4_000_000, 4_000_000)) as made:
        stored = await fill(made, 200)
        assert 50 < stored < 80
        await pass_time(5)
        for number in range(stored, stored + 10):  # the compaction of the logs may have made room for a few more
            with suppress(Overloaded):
                await put(made.node(0), b"fill:%d" % number, bytes(50_000))
                stored = number + 1
            await pass_time(2)
        assert await fill(made, 1) == 0
        assert min(machine.device.free_bytes for machine in made.machines) > DISK_RESERVE_BYTES // 2
        status = result_of(
            ClusterStatus, await made.node(0).administration.status.status(made.node(0)._clock.now() + 10)
        )
        assert [problem.message for problem in status.problems if problem.reason == "DISK_FULL"] == [
            f"2 nodes have a full disk: n2, n3; {PARTITIONS} partitions can't store more data"
        ]
        for number in (1, 2):
            made.machines[number].crash(0.0, silently=False)
            made.machines[number].boot()
            await eventually(lambda: all(machine.is_ready for machine in made.machines))
        for number in range(stored):
            assert await value_of(made.node(number % 3), b"fill:%d" % number) == bytes(50_000)
            assert await remove(made.node(number % 3), b"fill:%d" % number)
        await eventually(
            lambda: not any(made.node(each).replication.transfers.leadership_blockers for each in range(3)), 10
        )
        assert await fill(made, 10) == 10
        assert made.failures == []


@pytest.mark.exhaustive
@virtual_time
async def test_one_small_disk_does_not_limit_the_cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its node keeps running without the newest data. It catches up when its disk has more space."""
    monkeypatch.setattr("simulation.world.machines.SNAPSHOT_BYTES_PER_S_MAX", 10_000_000)
    async with cluster(sizes=(100_000_000, 100_000_000, 4_000_000)) as made:
        device = made.machines[2].device
        assert await fill(made, 200) == 200
        assert device.free_bytes > DISK_RESERVE_BYTES // 2
        assert made.machines[0].engine.stats().disk_bytes > 2 * device.total_bytes
        device.total_bytes = 100_000_000
        await eventually(lambda: has_same_records(made), 600)
        assert made.failures == []


@pytest.mark.exhaustive
@virtual_time
async def test_deleting_records_frees_a_small_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its node replaces its records by those of the other nodes, which are fewer. It needs no space for the Sets that
    it has missed."""
    monkeypatch.setattr("simulation.world.machines.SNAPSHOT_BYTES_PER_S_MAX", 10_000_000)
    async with cluster(sizes=(100_000_000, 100_000_000, 4_000_000)) as made:
        assert await fill(made, 120) == 120
        assert made.node(2).replication.transfers.leadership_blockers
        for number in range(110):
            assert await remove(made.node(0), b"fill:%d" % number)
        await eventually(lambda: has_same_records(made), 600)
        await eventually(lambda: made.leads_its_share(2), 10)
        assert made.failures == []


def has_same_records(made: SimulatedCluster) -> bool:
    """Whether all replicas of each partition have applied the same entries."""
    applied = [made.node(number).replication._applier.state_machines for number in range(3)]
    groups = made.node(0).groups.group_ids
    return all(
        group in states and states[group].state.applied_index == applied[0][group].state.applied_index
        for states in applied
        for group in groups
    )
