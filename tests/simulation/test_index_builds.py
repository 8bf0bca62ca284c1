"""Declared indexes on simulated nodes: one test for each event that a build or a catalog must survive."""

import asyncio

import pytest
from simulation.world.machines import DISK_RESERVE_BYTES, PARTITIONS
from support.damage import replace
from support.reference_steps import replace_derived
from support.simulated_cluster import cluster, put, value_of
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.api.errors import InvalidRequest, Unavailable
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Catalog, CatalogEntry
from ringhold.api.proto.ringhold.v1 import cluster_pb2, indexes_pb2, kv_pb2
from ringhold.api.proto.ringhold.v1.indexes_pb2 import (
    INDEX_STATE_BUILDING,
    INDEX_STATE_DROPPING,
    INDEX_STATE_FAILED,
    INDEX_STATE_READY,
    INDEX_STATE_UNKNOWN,
)
from ringhold.core.wire.declared_indexes import declared_index_of, not_built
from ringhold.node.cluster.replication.client_activity import IDLE_AFTER_S
from ringhold.node.control.indexes import build_pace, builder
from ringhold.node.server.admission.unread_answers import UnreadAnswers
from ringhold.node.server.methods import INDEXES, KV
from ringhold.node.server.metrics.call_counters import CallCounters
from ringhold.node.server.metrics.record_calls import RecordCalls
from ringhold.node.state.statemachine.encoding import ROW_HEAD_BYTES, encode_derived
from ringhold.node.state.statemachine.operations import Command, encode_set
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.checksums import add_checksum, verify_checksum
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import group_of_partition

pytestmark = pytest.mark.long

RECORDS = 60
X, Y = b'{"a": "x"}', b'{"a": "y"}'


@pytest.fixture
def slow_builds(monkeypatch):
    monkeypatch.setattr(build_pace, "STEP_RECORDS_MAX", 1)
    monkeypatch.setattr(build_pace, "PAUSE_S_MIN", build_pace.PAUSE_S_MAX)


def soon(node):
    return node._clock.now() + 30


def group_of(key):
    return group_of_partition(partition_of(key, PARTITIONS))


async def load(node):
    sets = [{"set": {"key": b"k%d" % number, "value": X}} for number in range(RECORDS)]
    await node.gateway.batch(kv_pb2.BatchRequest(operations=sets), soon(node))


async def create(node, name="i", prefix=b""):
    request = indexes_pb2.CreateIndexRequest(definition={"name": name, "prefix": prefix, "fields": ["a"]})
    return (await node.indexes.create(request, soon(node))).index


async def listed(node):
    return (await node.indexes.list_definitions(indexes_pb2.ListDefinitionsRequest(), soon(node))).indexes


async def settled(node):
    """The indexes, once none is being built or dropped."""
    async with asyncio.timeout(120):
        while True:
            indexes = await listed(node)
            if all(each.state in (INDEX_STATE_READY, INDEX_STATE_FAILED) for each in indexes):
                return indexes
            await pass_time(0.5)


async def found(node, value, name="i"):
    query = kv_pb2.GetByIndexRequest(index=name, equals=value, limit=1_000)
    return len((await node.gateway.get_by_index(query, soon(node))).matches)


async def damage_on(node):
    """The descriptions of what a scrub finds."""
    passes = [each async for each in node.scrubber.scrub(10**9)]
    return [damage.description for damage in passes[-1].unreported_damage]


@pytest.mark.usefixtures("slow_builds")
@virtual_time
async def test_a_build_survives_the_loss_of_a_leader():
    """The next leaders continue at the stored positions, and the index has every record."""
    async with cluster() as made:
        await load(node := made.node(0))
        await create(node)
        await eventually(lambda: made.node(1).indexes.builder.records)
        made.machines[1].crash(0.0, silently=True)
        (index,) = await settled(node)
        assert (index.state, index.records_done) == (INDEX_STATE_READY, RECORDS)
        assert await found(node, b"x") == RECORDS


@pytest.mark.usefixtures("slow_builds")
@virtual_time
async def test_replicas_move_in_the_middle_of_a_build():
    """Their snapshots have the catalog and the position."""
    async with cluster(4) as made:
        await load(node := made.node(0))
        await create(node)
        change = cluster_pb2.ChangeRequest(operations=[{"decommission": "n4"}])
        await node.rebalancing.admin_commands.execute(change, soon(node))
        before = set(node.groups.group_ids)
        await eventually(lambda: any(map(node.groups.is_healthy, set(node.groups.group_ids) - before)))
        assert (await listed(node))[0].state == INDEX_STATE_BUILDING
        await eventually(lambda: all(map(node.groups.is_healthy, range(PARTITIONS + 1))), 120)
        (index,) = await settled(node)
        assert (index.records_done, await found(node, b"x"), await damage_on(node)) == (RECORDS, RECORDS, [])


@virtual_time
async def test_a_full_disk_delays_a_build_but_not_a_drop():
    """The build continues when there is space."""
    async with cluster(1) as made:
        await load(node := made.node(0))
        await create(node, "old")
        await settled(node)
        made.machines[0].device.free_bytes = 0
        await pass_time(3)
        await create(node)
        await node.indexes.drop(indexes_pb2.DropIndexRequest(name="old"), soon(node))
        await pass_time(10)
        assert [(each.definition.name, each.state) for each in await listed(node)] == [("i", INDEX_STATE_BUILDING)]
        made.machines[0].device.free_bytes = 2 * DISK_RESERVE_BYTES
        await settled(node)
        assert (await found(node, b"x"), await found(node, b"x", "old")) == (RECORDS, 0)


@pytest.mark.exhaustive
@virtual_time
async def test_the_list_answers_while_partitions_are_down():
    """It does not claim that an index is ready. A change needs all partitions."""
    async with cluster(5) as made:
        await create(node := made.node(0))
        await settled(node)
        ids = [machine.node_id for machine in made.machines]
        targets = next(each for each in node.topology_store.topology.targets if ids[0] not in each)
        for node_id in targets[:2]:
            made.machines[ids.index(node_id)].crash(0.0, silently=True)
        await pass_time(5)
        assert [(each.definition.name, each.state) for each in await listed(node)] == [("i", INDEX_STATE_UNKNOWN)]
        lost = sum({*targets[:2]} <= {*each} for each in node.topology_store.topology.targets)
        (index,) = map(declared_index_of, await listed(node))
        assert f"not counting {lost} of the partitions" in not_built("i", index).message
        with pytest.raises(Unavailable):
            await create(node, "other")


@pytest.mark.ci_variants("another value")
@pytest.mark.parametrize("planted", ["no index key", "another value", "no entry"])
@virtual_time
async def test_a_scrub_repairs_derived_entries(planted):
    """Also if the row and the index agree with each other, but not with the definition."""
    async with cluster() as made:
        await create(node := made.node(0))
        await put(node, key := made.key_of(0), X)
        await settled(node)
        engine, group = made.machines[0].engine, group_of(key)
        row_key, index_key = keyspace.row_key(group, key), keyspace.index_key(group, "i", b"x", key)
        stored = engine.get(row_key)
        replace(engine, index_key, None)
        if planted != "no index key":
            row, entries = verify_checksum(stored), [("i", b"y")] if planted == "another value" else []
            content = replace_derived(row[ROW_HEAD_BYTES:], keyspace.escape(b"i"), encode_derived(entries))
            replace(engine, row_key, add_checksum(row[:ROW_HEAD_BYTES] + content))
            for name, value in entries:
                replace(engine, keyspace.index_key(group, name, value, key), b"")
        assert "index i" in (await damage_on(node))[0]
        await eventually(lambda: node.groups.is_healthy(group) and engine.get(index_key) is not None)
        assert (engine.get(row_key), await found(node, b"y"), await damage_on(node)) == (stored, 0, [])


@pytest.mark.ci_variants("0.002")
@pytest.mark.parametrize("delay_s", [0.0, 0.001, 0.002, 0.004, 0.008])
@virtual_time
async def test_a_batch_keeps_its_order_across_a_new_catalog(delay_s):
    """It has several commands for one key, and each is applied once."""
    async with cluster() as made:
        node, key = made.node(0), made.key_of(0)
        sets = [{"set": {"key": key, "value": b'{"a": "%d"}' % number}} for number in range(300)]
        batch = asyncio.ensure_future(node.gateway.batch(kv_pb2.BatchRequest(operations=sets), soon(node)))
        await pass_time(delay_s)
        catalog = Catalog(version=1, entries=[CatalogEntry(id=1, name="i", fields=["a"])])
        await node.indexes.catalogs.offer([group_of(key)], catalog, soon(node))
        assert [each.set.version for each in (await batch).results] == list(range(1, 301))
        await settled(node)
        assert (await value_of(node, key), await found(node, b"299")) == (b'{"a": "299"}', 1)


@virtual_time
async def test_an_explicit_entry_that_wins_the_race_for_a_name_fails_the_index():
    """The entry stays, no further ones are accepted elsewhere, and the index can be built once it is gone."""
    async with cluster() as made:
        node, key = made.node(0), made.key_of(0)
        keys_with_entries = node.indexes.catalogs.keys_with_entries

        async def write_after_the_check(*arguments):
            answer = await keys_with_entries(*arguments)
            command = Command(b"id", operations=encode_set(key, X, [("i", b"explicit")]), operation_count=1)
            await node.gateway.router.propose(group_of(key), command, soon(node))
            return answer

        node.indexes.catalogs.keys_with_entries = write_after_the_check
        await create(node)
        node.indexes.catalogs.keys_with_entries = keys_with_entries
        (index,) = await settled(node)
        assert (index.state, [each.key for each in index.failures]) == (INDEX_STATE_FAILED, [key])
        explicit = kv_pb2.SetRequest(key=made.key_of(1), indexes=[{"name": "i", "value": b"v"}])
        with pytest.raises(InvalidRequest, match="takes no explicit entries"):
            await node.gateway.mutate(explicit, soon(node))
        await put(node, key, Y)
        await create(node)
        assert ((await settled(node))[0].state, await found(node, b"y")) == (INDEX_STATE_READY, 1)


@pytest.mark.usefixtures("slow_builds")
@virtual_time
async def test_an_index_is_dropped_in_the_middle_of_its_build():
    """No entry is left, and the name can be declared again."""
    async with cluster(1) as made:
        await load(node := made.node(0))
        await create(node)
        await eventually(lambda: node.indexes.builder.records > 10)
        await node.indexes.drop(indexes_pb2.DropIndexRequest(name="i"), soon(node))
        assert (await listed(node))[0].state == INDEX_STATE_DROPPING
        assert (await settled(node), await found(node, b"x")) == ([], 0)
        await create(node, prefix=b"k1")
        await settled(node)
        assert (await found(node, b"x"), await damage_on(node)) == (11, [])


@pytest.mark.parametrize(("is_writing", "step_records"), [(False, 8), (True, 2)])
@virtual_time
async def test_steps_are_small_only_while_clients_write(monkeypatch, is_writing, step_records):
    monkeypatch.setattr(build_pace, "STEP_RECORDS_MAX", 8)
    monkeypatch.setattr(build_pace, "SMALL_STEP_RECORDS_MAX", 2)
    examined = []
    propose = builder.IndexBuilder._propose

    async def recording(self, group, index, step):
        examined.append(step.examined)
        await propose(self, group, index, step)

    monkeypatch.setattr(builder.IndexBuilder, "_propose", recording)
    async with cluster(1) as made:
        node = made.node(0)
        await load(node)
        await pass_time(2 * IDLE_AFTER_S)
        if is_writing:
            await put(node, b"k0", Y)
        await create(node)
        await settled(node)
    assert (max(examined), sum(examined)) == (step_records, RECORDS)


@pytest.mark.parametrize("called", [0, 1], ids=["the leader", "a follower"])
@virtual_time
async def test_a_build_gives_way_to_a_client_of_any_node_within_a_second(monkeypatch, called):
    """Also to one that only reads. Afterwards its steps are large again."""
    monkeypatch.setattr(build_pace, "STEP_RECORDS_MAX", 4)
    monkeypatch.setattr(build_pace, "PACED_STEP_RECORDS_MAX", 1)
    monkeypatch.setattr(build_pace, "PAUSE_S_MIN", build_pace.PAUSE_S_MAX)
    async with cluster() as made:
        node, counters = made.node(0), CallCounters(UnreadAnswers(0))
        made.node(called).replication.client_activity.watch(RecordCalls(counters).have_come)
        sets = [{"set": {"key": b"{%b}%d" % (made.key_of(0), number), "value": X}} for number in range(100)]
        await node.gateway.batch(kv_pb2.BatchRequest(operations=sets), soon(node))
        await pass_time(2 * IDLE_AFTER_S)
        await create(node)

        async def records_in_a_second(method):
            before = node.indexes.builder.records
            for _ in range(10):
                counters.methods[method].latency.observe(0.001)
                await pass_time(0.1)
            return node.indexes.builder.records - before

        polls, gets = [f"{INDEXES}/ListDefinitions"], [f"{KV}/Get"]
        passed = [await records_in_a_second(method) for method in polls + 2 * gets + 3 * polls]
        assert min(passed[0], passed[5]) >= 12
        assert 1 <= passed[2] <= 4


@virtual_time
async def test_the_pacer_tells_the_claims_of_a_build_from_those_of_clients():
    async with cluster(1) as made:
        node = made.node(0)
        for number in range(8):
            await put(node, b"k%d" % number, b'{"a": %d}' % number)
        latency = node.replication.command_latency
        loaded_at = latency.last_command_at
        await pass_time(1)
        definition = {"name": "i", "fields": ["a"], "unique": True}
        await node.indexes.create(indexes_pb2.CreateIndexRequest(definition=definition), soon(node))
        assert [each.state for each in await settled(node)] == [INDEX_STATE_READY]
        assert latency.last_command_at == loaded_at
        await put(node, b"new", X)
        assert latency.last_command_at > loaded_at
