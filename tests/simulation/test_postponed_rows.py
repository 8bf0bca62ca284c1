"""Index rows that are written after their records, on whole nodes (P4, P8). See docs/internals/consensus.md."""

import asyncio
import json

import pytest
from simulation.checkers.stored_state import check_group, compare_replicas
from simulation.test_index_builds import create, damage_on, settled, soon
from simulation.test_unique_builds import built, holder_of, store
from simulation.world.machines import PARTITIONS
from support.scrubbing import damage_in
from support.simulated_cluster import cluster, put, value_of
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.api.errors import DuplicateValue, Incomplete
from ringhold.api.limits import KIB
from ringhold.api.proto.ringhold.v1 import indexes_pb2, kv_pb2
from ringhold.node.cluster.replication.applier import Applier
from ringhold.node.cluster.replication.write_loop import WriteLoop
from ringhold.node.requests.query.leader.local_query import QUERIES_AT_ONCE_MAX
from ringhold.node.state.statemachine import index_rows
from ringhold.node.state.statemachine.contract import load_state
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import group_of_partition

pytestmark = pytest.mark.long

RECORDS = 48
SLICE_S = 0.02


def group_of(tag):
    return group_of_partition(partition_of(tag, PARTITIONS))


GROUP = group_of(b"{a}")
OTHER_TAG = next(tag for tag in (b"{b}", b"{c}", b"{d}") if group_of(tag) != GROUP)


@pytest.fixture(autouse=True)
def slices_take_time(monkeypatch):
    apply_backlog = WriteLoop._apply_backlog

    async def slowly(self):
        await self._clock.sleep(SLICE_S)
        await apply_backlog(self)

    monkeypatch.setattr(WriteLoop, "_apply_backlog", slowly)


def keys_of(tag):
    return [(tag + b"%02d" % number).ljust(4 * KIB, b"k") for number in range(RECORDS)]


async def replace_all(node, value, tag=b"{a}"):
    """One transaction, with 6 MiB of index rows. The record's value is that of its last entry."""
    values = [*(b"%d%b" % (number, value) for number in range(31)), value]
    indexes = [{"name": "i", "value": each} for each in values]
    then = [{"set": {"key": key, "value": value, "indexes": indexes}} for key in keys_of(tag)]
    assert (await node.gateway.transact(kv_pb2.TransactRequest(then=then), node._clock.now() + 30)).succeeded


async def found(node, value, **options):
    query = kv_pb2.GetByIndexRequest(index="i", equals=value, limit=1_000, **options)
    return len((await node.gateway.get_by_index(query, node._clock.now() + 10)).matches)


async def until_postponed(machine):
    async with asyncio.timeout(10):
        while not load_state(machine.engine, GROUP).postponed_records:
            await pass_time(SLICE_S / 2)


@pytest.mark.parametrize("options", [{}, {"consistency": kv_pb2.CONSISTENCY_STALE}])
@virtual_time
async def test_a_query_waits_for_the_rows_of_records_that_a_get_has_seen(options):
    """Meanwhile a scrub finds no damage, and other partitions are written."""
    async with cluster(1) as made:
        node, (machine,) = made.node(0), made.machines
        await replace_all(node, b"old")
        replacing = asyncio.ensure_future(replace_all(node, b"new"))
        await until_postponed(machine)
        assert await value_of(node, keys_of(b"{a}")[-1]) == b"new"
        assert damage_in(machine.engine, GROUP) == []
        await put(node, OTHER_TAG)
        assert check_group(machine.engine, GROUP), "the rows were written too early for the test to show anything"
        assert await asyncio.gather(found(node, b"old", **options), found(node, b"new", **options)) == [0, RECORDS]
        await replacing


@virtual_time
async def test_waiting_queries_hold_up_no_scan_and_no_other_partition():
    async with cluster(1) as made:
        node = made.node(0)
        writing = asyncio.ensure_future(replace_all(node, b"new"))
        await until_postponed(made.machines[0])
        waiting = asyncio.gather(*(found(node, b"new") for _ in range(QUERIES_AT_ONCE_MAX + 1)))
        await pass_time(SLICE_S / 10)
        assert (await node.gateway.scan(kv_pb2.ScanRequest(prefix=b"{a}", limit=1), soon(node))).next_page_token
        elsewhere = kv_pb2.GetByIndexRequest(index="i", select={}, hash_tag=OTHER_TAG[1:-1])
        assert not (await node.gateway.get_by_index(elsewhere, soon(node))).matches
        assert load_state(made.machines[0].engine, GROUP).postponed_records
        assert set(await waiting) == {RECORDS}
        await writing


@virtual_time
async def test_the_rows_of_deleted_records_do_not_keep_a_name_from_being_declared():
    async with cluster(1) as made:
        await replace_all(node := made.node(0), b"old")
        request = kv_pb2.TransactRequest(then=[{"delete": {"key": key}} for key in keys_of(b"{a}")])
        deleting = asyncio.ensure_future(node.gateway.transact(request, soon(node)))
        await until_postponed(made.machines[0])
        await create(node)
        assert [each.state for each in await settled(node)] == [indexes_pb2.INDEX_STATE_READY]
        await deleting


@pytest.mark.parametrize("lookups_max", [0, index_rows.LOOKUPS_MAX], ids=["parsed", "looked up"])
@virtual_time
async def test_postponed_records_swap_unique_values_and_duplicate_none(monkeypatch, lookups_max):
    """An entry of the index `xi` contains the bytes of one of the unique index `i`, and must not pass for it."""
    new_batch = Applier._staged

    def postponing_all(applier, batch):
        staged = new_batch(applier, batch)
        staged.postpone_at_work = 0
        return staged

    async def transact(values):
        indexes = [{"name": "xi", "value": b"taken"}]
        sets = [{"key": key, "value": json.dumps({"a": a}).encode(), "indexes": indexes} for key, a in values.items()]
        await node.gateway.transact(kv_pb2.TransactRequest(then=[{"set": each} for each in sets]), soon(node))

    monkeypatch.setattr(Applier, "_staged", postponing_all)
    monkeypatch.setattr(index_rows, "LOOKUPS_MAX", lookups_max)
    async with cluster(1) as made:
        await built(node := made.node(0))
        await store(node, {b"other": "taken"})
        await transact({b"{a}1": "x", b"{a}2": "y"})
        await transact({b"{a}1": "y", b"{a}2": "x"})
        with pytest.raises(DuplicateValue):
            await transact({b"{a}1": "taken"})
        assert [await holder_of(node, value) for value in "xy"] == [b"{a}2", b"{a}1"]
        assert await damage_on(node) == []


@virtual_time
async def test_heavy_writers_of_two_partitions_keep_no_query_out():
    """Each would otherwise begin its next transaction while the other one writes its rows."""

    async def write(tag, name, after_s):
        await pass_time(after_s)
        for number in range(3):
            await replace_all(node, b"%b%d" % (name, number), tag)

    async with cluster(1) as made:
        node = made.node(0)
        writers = [(b"{a}", b"w", 0), (b"{a}", b"x", 0), (OTHER_TAG, b"y", 0.15), (OTHER_TAG, b"z", 0.15)]
        writing = asyncio.gather(*(write(*each) for each in writers))
        await pass_time(0.2)
        while not writing.done():
            async with asyncio.timeout(25 * SLICE_S):
                assert await found(node, b"w1") in (0, RECORDS)
            await pass_time(SLICE_S)
        await writing


@virtual_time
async def test_a_replica_continues_after_a_crash():
    """Until it knows again that its entry is committed, not even a stale query reads its index."""
    async with cluster(3) as made:
        number = next(number for number in range(3) if GROUP not in made.led_by(number))
        follower, gateway = made.machines[number], made.node(number - 1)
        await replace_all(gateway, b"old")
        await pass_time(1)
        replacing = asyncio.ensure_future(replace_all(gateway, b"new"))
        await until_postponed(follower)
        await follower.engine.sync()
        follower.crash(0.0, silently=False)
        await replacing
        others = [each for each in made.machines if each is not follower]
        for each in others:
            each.crash(0.0, silently=False)
        follower.boot()
        await pass_time(3)
        assert load_state(follower.engine, GROUP).postponed_records
        with pytest.raises(Incomplete):
            await found(made.node(number), b"new", consistency=kv_pb2.CONSISTENCY_STALE)
        for each in others:
            each.boot()
        await eventually(lambda: all(each.is_ready for each in made.machines))
        assert await found(made.node(number), b"new") == RECORDS
        await eventually(lambda: len({load_state(each.engine, GROUP).applied_index for each in made.machines}) == 1)
        assert compare_replicas({each.name: each.engine for each in made.machines}, GROUP) == []
        assert check_group(follower.engine, GROUP) == []
