"""Scrubs find the records in which replicas differ, and no others."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace
from itertools import count
from types import SimpleNamespace

import pytest
from simulation.test_claim_audit import problems_of
from simulation.test_index_builds import soon
from simulation.workloads.mixed_run import false_alarms
from simulation.world.machines import PARTITIONS
from simulation.world.network import Channel
from support.scrapes import samples_of
from support.simulated_cluster import cluster, put, remove
from support.virtual_time import end_tasks, eventually, pass_time, virtual_time

from ringhold.api.proto.ringhold.v1.cluster_pb2 import ChangeRequest, ClusterOperation
from ringhold.api.proto.ringhold.v1.kv_pb2 import DeleteRangeRequest, SetRequest
from ringhold.node.cluster.scrub import comparison, digests, group_checks
from ringhold.node.cluster.scrub.differences import Difference
from ringhold.node.state.storage.checksums import add_checksum, verify_checksum
from ringhold.node.state.storage.keyspace import row_key
from ringhold.node.state.storage.replica_records import load_replica_records
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import group_of_partition

pytestmark = pytest.mark.long

PARTITION = partition_of(b"{p}", PARTITIONS)
GROUP = group_of_partition(PARTITION)
KEYS = [b"{p}%d" % number for number in range(10, 22)]
REBUILDING = "rebuilding from another replica"


@pytest.fixture(autouse=True)
def small_ranges(monkeypatch):
    monkeypatch.setattr(group_checks, "PORTION_ROWS_MAX", 2)
    monkeypatch.setattr(digests, "PORTION_ROWS_MAX", 2)
    monkeypatch.setattr(digests, "RANGE_ROWS", 4)
    monkeypatch.setattr(comparison, "RECHECK_S", 0.5)


@asynccontextmanager
async def filled(nodes=3, **options):
    """The cluster and its machines, beginning with the leader of GROUP."""
    async with cluster(nodes, **options) as made:
        await asyncio.gather(*[put(made.node(0), key) for key in KEYS])
        await pass_time(0.5)
        yield made, sorted(made.machines, key=lambda each: not each.node.groups.is_leader(GROUP))
        assert not made.failures


def row_of(machine, key):
    return machine.engine.get(row_key(GROUP, key))


def alter(machine, key, position=-1):
    """Change one byte of a record, and give it a valid checksum."""
    payload = bytearray(verify_checksum(row_of(machine, key)))
    payload[position] ^= 1
    machine.engine.corrupt(row_key(GROUP, key), add_checksum(bytes(payload)))


async def scrub(machine, **options):
    return [each async for each in machine.node.scrubber.scrub(0, **options)][-1]


async def findings(*machines):
    return {damage.description for each in machines for damage in (await scrub(each)).unreported_damage}


async def rebuild(machine):
    return [damage.action for damage in (await scrub(machine, rebuilds=True)).unreported_damage]


@asynccontextmanager
async def writing(node, pause_s=0.0):
    """Sets, deletes and expiries between the KEYS. None may fail."""

    async def write(step):
        for number in count(step=step):
            key = KEYS[number % len(KEYS)] + b"x"
            await node.gateway.mutate(SetRequest(key=key + b"1", value=b"%d" % number), soon(node))
            await node.gateway.mutate(SetRequest(key=key + b"2", ttl_ms=20), soon(node))
            if number % 3 == 0:
                await node.gateway.delete_range(DeleteRangeRequest(prefix=key), soon(node))
            await pass_time(pause_s)

    tasks = [asyncio.ensure_future(write(step)) for step in (1, 5)]
    yield
    assert [task.exception() for task in tasks if task.done()] == []
    await end_tasks(tasks)


@virtual_time
async def test_changed_missing_and_extra_records_are_found():
    """Also before the first record, after the last one, and if they are too many for one request."""
    async with filled() as (made, (*others, wrong)):
        differs = f"{wrong.name} differs from the majority in"
        for position in 8, 16, -1:  # the version, the create version and the value
            alter(wrong, KEYS[5], position)
            assert await findings(wrong) == await findings(*others) == {differs + " key '{p}15'"}
            alter(wrong, KEYS[5], position)
        extra = row_of(wrong, KEYS[0])
        for keys, row, expected in [
            (KEYS[:3], None, "keys '{p}10' to '{p}12'"),
            (KEYS[-1:], None, "key '{p}21'"),
            ([b"{p}0"], extra, "key '{p}0'"),
            ([b"{p}%d" % number for number in range(50, 80)], extra, "keys '{p}50' to '{p}79'"),
        ]:
            for key in keys:
                wrong.engine.corrupt(row_key(GROUP, key), row)
            assert await findings(*others) == {f"{differs} {expected}"}
            for key in keys:
                wrong.engine.corrupt(row_key(GROUP, key), row_of(others[0], key))
        assert false_alarms(made.wiring.network.trace.lines)


@pytest.mark.ci_variants("leader")
@pytest.mark.parametrize("rank", [0, 1], ids=["leader", "follower"])
@virtual_time
async def test_a_difference_is_reported_until_an_operator_rebuilds_the_minority(rank):
    async with filled() as (made, machines):
        wrong = machines.pop(rank)
        alter(wrong, KEYS[5])
        for good in machines:
            assert REBUILDING not in await rebuild(good)
        await pass_time(2)
        message = f"partition {PARTITION}: {wrong.name} differs from the majority in key '{{p}}15'"
        assert await problems_of(wrong.node) == [("REPLICAS_DIFFER", message)]
        async with writing(machines[0].node, pause_s=0.1):
            assert await rebuild(wrong) == [REBUILDING]
            await eventually(lambda: wrong.node.replication.replica_set.is_healthy(GROUP))
        await eventually(lambda: not any(each.node.scrubber.comparison.differences for each in made.machines))
        assert await findings(*made.machines) == set()
        assert row_of(wrong, KEYS[5]).endswith(b"v")


@virtual_time
async def test_a_difference_survives_a_restart_and_ends_with_its_records():
    async with filled() as (_, (leader, _, wrong)):
        alter(wrong, KEYS[4])
        alter(wrong, KEYS[6])
        await scrub(wrong)
        wrong.crash(0.0, silently=False)
        wrong.boot()
        await eventually(lambda: wrong.is_ready)
        for key in KEYS[4], KEYS[6]:
            assert [each[1:3] for each in wrong.node.scrubber.comparison.differences] == [(key, KEYS[6])]
            await remove(leader.node, key)
            await pass_time(2)
        assert not wrong.node.scrubber.comparison.differences


@virtual_time
async def test_two_replicas_have_no_majority_and_are_never_both_rebuilt():
    async with filled(2) as (_, machines):
        alter(machines[0], KEYS[5])
        assert await findings(*machines) == {"n1 and n2 differ in key '{p}15', and there is no majority"}
        both = [each.node.scrubber.comparison for each in machines]
        assert REBUILDING not in await asyncio.gather(*[each.rebuild(each.differences[0]) for each in both])
        assert await rebuild(machines[0]) == [REBUILDING]
        await eventually(lambda: not any(each.differences for each in both))
        assert row_of(machines[0], KEYS[5]).endswith(b"v")


@virtual_time
async def test_three_different_records_have_no_majority():
    async with filled() as (_, machines):
        alter(machines[1], KEYS[5])
        alter(machines[2], KEYS[5], position=8)
        assert await findings(*machines) == {"n1 and n2 and n3 differ in key '{p}15', and there is no majority"}


@virtual_time
async def test_a_rebuild_counts_the_voter_that_the_scrub_had_missed():
    async with filled() as (_, (leader, good, _)):
        alter(leader, KEYS[5])
        compared = tuple(each.node.groups.node_id for each in (leader, good))
        tie = Difference(GROUP, KEYS[5], KEYS[5], compared, is_minority=False)
        assert await good.node.scrubber.comparison.rebuild(tie) == "kept: this node is in the majority"


async def make_minorities(machines, *wrong):
    for machine, key in zip(wrong, KEYS[::4], strict=False):
        alter(machine, key)
    assert {text.split()[0] for text in await findings(*machines)} == {each.name for each in wrong}


async def wrong_keys_once_rebuilt(machine):
    await eventually(lambda: machine.is_ready and machine.node.replication.replica_set.is_healthy(GROUP))
    return [key for key in KEYS if not row_of(machine, key).endswith(b"v")]


@virtual_time
async def test_a_rebuild_does_not_copy_a_leader_in_another_minority():
    """Its wrong record would then outvote the last good copy."""
    async with filled() as (_, machines):
        leader, good, rebuilt = machines
        await make_minorities(machines, rebuilt, leader)
        installer = rebuilt.node.snapshots.installer
        async with writing(good.node, pause_s=0.1):
            assert await rebuild(rebuilt) == [REBUILDING]
            assert await wrong_keys_once_rebuilt(rebuilt) == []
        rebuilt.node.replication.replica_set.mark_damaged(GROUP, "one snapshot was not enough")
        assert await wrong_keys_once_rebuilt(rebuilt) == []
        assert installer.counts.completed == 2


async def restart(machine):
    await machine.engine.sync()
    machine.crash(0.0, silently=False)
    machine.boot()
    await eventually(lambda: machine.is_ready)


@pytest.mark.exhaustive
@virtual_time
async def test_a_rebuilt_replica_avoids_a_wrong_leader_until_that_is_corrected():
    """Also across restarts, and if only its peers have found the leader's wrong record."""
    async with filled() as (_, machines):
        leader, good, rebuilt = machines
        alter(leader, KEYS[4])
        assert await findings(leader, good)
        alter(rebuilt, KEYS[0])
        own = Difference(GROUP, KEYS[0], KEYS[0], (rebuilt.node_id,), is_minority=True)
        assert await rebuilt.node.scrubber.comparison.rebuild(own) == REBUILDING
        assert await wrong_keys_once_rebuilt(rebuilt) == []
        await pass_time(2)
        await restart(rebuilt)
        rebuilt.node.replication.replica_set.mark_damaged(GROUP, "one snapshot was not enough")
        assert await wrong_keys_once_rebuilt(rebuilt) == []

        await remove(leader.node, KEYS[4])
        await eventually(lambda: not load_replica_records(rebuilt.engine)[GROUP].unsafe_sources)
        good.crash(0.0, silently=False)
        rebuilt.node.replication.replica_set.mark_damaged(GROUP, "a bad sector")
        await eventually(lambda: rebuilt.node.replication.replica_set.is_healthy(GROUP))


@virtual_time
async def test_no_finding_and_no_limit_hides_a_wrong_replica(monkeypatch):
    """A rebuild could copy it."""
    monkeypatch.setattr(comparison, "DIFFERENCES_MAX", 2)
    async with filled(1) as (_, (machine,)):
        compared = machine.node.scrubber.comparison
        first = Difference(GROUP, KEYS[0], KEYS[4], ("a",), is_minority=True)
        narrower = first._replace(first_key=KEYS[1], last_key=KEYS[2])
        tie = first._replace(first_key=b"{p}0", nodes=("a", "b"), is_minority=False)
        other_node = first._replace(nodes=("b",))
        other_group = first._replace(group=GROUP + 1)
        other_keys = first._replace(first_key=KEYS[6], last_key=KEYS[6])
        for difference in first, narrower, tie, other_node, other_group, other_keys:
            compared.track(difference)
        assert compared.differences == [first, other_node, other_group]


@virtual_time
async def test_a_replica_stays_reported_if_another_one_differs_earlier_in_its_range():
    async with filled() as (_, (wrong, good, other)):
        alter(wrong, KEYS[4])
        alter(wrong, KEYS[6])
        assert await findings(wrong, good, other)
        alter(other, KEYS[5])
        await remove(good.node, KEYS[4])
        await pass_time(2)
        tracked = {each for machine in (wrong, good, other) for each in machine.node.scrubber.comparison.differences}
        assert Difference(GROUP, KEYS[6], KEYS[6], (wrong.node_id,), is_minority=True) in tracked


@pytest.mark.exhaustive
@virtual_time
async def test_rebuilt_replicas_that_lag_do_not_wait_for_each_other(monkeypatch):
    monkeypatch.setattr("simulation.world.machines.REPLICATION_FACTOR_DEFAULT", 5)
    async with filled(5) as (_, (leader, *others)):
        lagging = sorted(others, key=lambda each: each.node_id)[:2]
        alter(leader, KEYS[4])
        assert await findings(leader)
        for machine in lagging:
            machine.node.replication.replica_set.set_unsafe_sources(GROUP, {leader.node_id})
            await machine.engine.sync()
            machine.crash(0.0, silently=False)
        log = leader.node.replication.replica_set.replicas[GROUP].log
        missed_index = log.last_index + 1
        await put(leader.node, b"{p}missed")
        while log.term(missed_index) is not None:
            await asyncio.gather(*[put(leader.node, b"{p}filler", bytes(2_000)) for _ in range(10)])
            await pass_time(1)
        for machine in lagging:
            machine.boot()
        await eventually(lambda: all(each.is_ready and row_of(each, b"{p}missed") for each in lagging))
        assert [await wrong_keys_once_rebuilt(each) for each in lagging] == [[], []]


@pytest.mark.exhaustive
@pytest.mark.parametrize("returns", [True, False], ids=["returns", "removed"])
@virtual_time
async def test_a_rebuild_waits_for_the_good_replica_after_a_leader_change(returns):
    """It also does after a restart, but not for a removed node."""
    async with filled() as (_, machines):
        good, wrong, rebuilt = machines
        await make_minorities(machines, rebuilt, wrong)
        compared = rebuilt.node.scrubber.comparison
        own = Difference(GROUP, KEYS[0], KEYS[0], (rebuilt.node_id,), is_minority=True)
        assert await compared.rebuild(own) == REBUILDING
        good.crash(0.0, silently=False)
        await rebuilt.engine.sync()
        rebuilt.crash(0.0, silently=False)
        rebuilt.boot()
        await eventually(lambda: wrong.node.groups.is_leader(GROUP))
        await pass_time(2)
        assert [copy.source_id for copy in rebuilt.node.snapshots.installer.transfers()] == [good.node_id]
        if returns:
            good.boot()
        else:
            await pass_time(10)  # until gossip reports the node as dead
            removal = ChangeRequest(operations=[ClusterOperation(remove=good.name)])
            await wrong.node.rebalancing.admin_commands.execute(removal, soon(wrong.node))
        assert await wrong_keys_once_rebuilt(rebuilt) == ([] if returns else [KEYS[4]])
        await put(wrong.node, KEYS[0])


@virtual_time
async def test_a_rebuild_does_not_wait_for_a_node_that_has_lost_its_good_replica():
    async with filled() as (_, machines):
        leader, good, rebuilt = machines
        await make_minorities(machines, rebuilt, leader)
        own = Difference(GROUP, KEYS[0], KEYS[0], (rebuilt.node_id,), is_minority=True)
        assert await rebuilt.node.scrubber.comparison.rebuild(own) == REBUILDING
        await end_tasks(good.node.snapshots._installer_tasks)  # so that it can't recover first
        good.node.replication.replica_set.mark_damaged(GROUP, "a bad sector")
        assert await wrong_keys_once_rebuilt(rebuilt) == [KEYS[4]]


@pytest.mark.exhaustive
@virtual_time
async def test_a_rebuild_waits_for_a_good_node_that_is_stopping():
    async with filled() as (_, machines):
        leader, good, rebuilt = machines
        await make_minorities(machines, rebuilt, leader)
        await good.node.snapshots.stop()
        assert await rebuild(rebuilt) == [REBUILDING]
        await eventually(lambda: rebuilt.node.snapshots.installer.counts.aborted >= 3)
        assert not rebuilt.node.snapshots.installer.counts.completed


@virtual_time
async def test_a_rebuild_needs_a_good_replica():
    async with filled() as (_, machines):
        await make_minorities(machines, *machines)
        actions = await rebuild(machines[0])
        assert "kept: every other replica has wrong records too" in actions
        assert REBUILDING not in actions


@virtual_time
async def test_a_rebuild_looks_beyond_a_neighbor_with_the_same_wrong_record(monkeypatch):
    monkeypatch.setattr("simulation.world.machines.REPLICATION_FACTOR_DEFAULT", 5)
    async with filled(5) as (_, (leader, *others)):
        neighbor_id = leader.node.scrubber.comparison.peers(GROUP)[0]
        (neighbor,) = [each for each in others if each.node.groups.node_id == neighbor_id]
        alter(leader, KEYS[5])
        alter(neighbor, KEYS[5])
        assert await rebuild(neighbor) == [REBUILDING]
        assert await wrong_keys_once_rebuilt(neighbor) == []


@pytest.mark.exhaustive
@virtual_time
async def test_writes_expiries_and_divided_entries_start_no_search(monkeypatch):
    """A needless search reports nothing, so it would only show as a slow scrub."""
    monkeypatch.delattr(comparison.ReplicaComparison, "find_difference")
    async with filled() as (_, machines):
        applier = machines[1].node.replication._applier
        applier.config = replace(applier.config, work_max=1)
        async with writing(machines[0].node):
            for machine in machines * 3:
                done = await scrub(machine)
                assert (done.damage_found, done.replicas_uncompared) == (0, 0)
        assert not any(each.node.replication.entry_observers for each in machines)


@virtual_time
async def test_a_lagging_replica_is_skipped(monkeypatch):
    monkeypatch.setattr(digests, "LAG_S_MAX", 0.3)
    async with filled() as (made, (leader, other, lagging)):
        made.wiring.network.block(leader.name, lagging.name, Channel.RAFT)
        await put(leader.node, KEYS[5], b"new")
        passes = [await scrub(each) for each in (leader, other, lagging)]
        assert row_of(lagging, KEYS[5]).endswith(b"v")
        assert [(each.damage_found, each.replicas_uncompared) for each in passes] == [(0, 0), (0, 0), (0, 1)]


@virtual_time
async def test_a_wrong_checksum_is_no_difference_and_nothing_is_logged():
    """Without log entries, a comparison can't affect watches, backups, or a frozen or full cluster."""
    async with filled() as (_, (*others, wrong)):
        log = others[0].node.replication.replica_set.replicas[GROUP].log
        last_index = log.last_index
        wrong.engine.corrupt(row_key(GROUP, KEYS[5]), b"\x01corrupt")
        assert await findings(*others) == set()
        assert log.last_index == last_index


async def failure_metrics(machine):
    samples = await samples_of(machine)
    return samples["replicas_uncompared"], samples["replica_comparison_failing_seconds"]


@virtual_time
async def test_failed_comparisons_are_reported_until_one_succeeds():
    """Their duration survives a restart, and grows only with further failures."""
    async with filled(2) as (_, (machine, peer)):
        withheld = peer.node.scrubber.comparison.digests.withheld
        withheld.add(GROUP)
        await scrub(machine)
        await pass_time(2)
        assert await failure_metrics(machine) == (1, pytest.approx(0, abs=0.5))
        machine.crash(0.0, silently=False)
        machine.boot()
        await eventually(lambda: machine.is_ready)
        await put(machine.node, KEYS[0])
        await scrub(machine)
        _, failing_s = await failure_metrics(machine)
        assert failing_s >= 2
        withheld.clear()
        await scrub(machine)
        assert await failure_metrics(machine) == (0, 0)


def test_health_and_metrics_have_no_keys_if_there_are_users():
    store = SimpleNamespace(node_name=str, current=SimpleNamespace(access=SimpleNamespace(users=["root"])))
    difference = Difference(GROUP, b"secret", b"secret", ("n1",), is_minority=True)
    assert "secret" in str(difference.report(store))
    assert "secret" not in str(difference.public_report(store))
