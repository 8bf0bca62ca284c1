"""A prefix that has used up its quota can't grow by any kind of write, and all else goes on."""

import json

import pytest
from simulation.test_index_builds import settled, soon
from simulation.test_patch_matches import adding, fields, finish
from simulation.test_scrub_restarts import damage_on
from simulation.test_unique_builds import built
from simulation.test_usage import du, store
from support.damage import flip_bit
from support.simulated_cluster import cluster, put, remove, value_of
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.api.errors import AccessDenied, ChangeRefused, InvalidRequest, KeyNotFound, QuotaExceeded
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Author
from ringhold.api.proto.ringhold.v1 import backups_pb2, indexes_pb2, kv_pb2
from ringhold.api.proto.ringhold.v1.auth_pb2 import ChangeAccessRequest
from ringhold.api.proto.ringhold.v1.usage_pb2 import ChangeQuotaRequest
from ringhold.core.wire.access import message_of
from ringhold.node.cluster.replication import usage_counters
from ringhold.node.control.admin.quota_sums import IDLE_INTERVAL_S
from ringhold.node.control.indexes import builder
from ringhold.node.control.indexes.build_quotas import forbids_build
from ringhold.node.state.own_records.saved_usage import USAGE_COUNTER_PREFIX, load_usage_counters
from ringhold.node.state.statemachine.backup_commands import REQUEST_BYTES
from ringhold.ring import changes, topology
from ringhold.ring.access import Grant, Permissions, Right, Role, User
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import Quota, Topology, group_of_partition

LAG_S = IDLE_INTERVAL_S + 1


async def limit(node, prefix, bytes_max, user=""):
    change = {"remove": True} if bytes_max is None else {"bytes_max": bytes_max}
    await node.quotas.change(ChangeQuotaRequest(prefix=prefix, **change), soon(node), Author(user=user))


async def used(node, user=None):
    response = await node.quotas.list_quotas(None, soon(node), user and node.access_rules.permissions()[user])
    return {each.prefix: each.used_bytes for each in response.quotas}


async def mutate(node, request):
    return await node.gateway.mutate(request, soon(node))


async def reasons_of(node, *operations):
    response = await node.gateway.batch(kv_pb2.BatchRequest(operations=operations), soon(node))
    return [each.error.reason for each in response.results]


def setting(key, value):
    return {"set": {"key": key, "value": value}}


@pytest.mark.long
@virtual_time
async def test_every_write_that_grows_a_record_is_refused_and_changes_nothing():
    records = {b"q/text": b"12345", b"q/count": b"9", b"q/json": b'{"a":"xx"}'}
    async with cluster() as made:
        await store(made.node(0), records)
        await limit(made.node(1), b"q/", 10)
        await pass_time(LAG_S)
        before = await du(made.node(0))
        for node in map(made.node, range(3)):
            for request in (
                kv_pb2.SetRequest(key=b"q/new", value=b""),
                kv_pb2.SetRequest(key=b"q/text", value=b"123456", return_previous=True),
                kv_pb2.SetRequest(key=b"q/text", value=b"12345", indexes=[{"name": "i", "value": b"v"}]),
                kv_pb2.SetRequest(key=b"q/new", value=b"v", ttl_ms=1_000, condition={"absent": True}),
                kv_pb2.IncrementRequest(key=b"q/count", delta=1),
                kv_pb2.IncrementRequest(key=b"q/other", delta=1),
                kv_pb2.PatchRequest(key=b"q/json", merge=b'{"a":"xxx"}'),
                kv_pb2.PatchRequest(key=b"q/other", merge=b'{"a":1}', upsert=True, return_record=True),
            ):
                with pytest.raises(QuotaExceeded) as caught:
                    await mutate(node, request)
                assert (caught.value.prefix, caught.value.bytes_max) == (b"q/", 10)
            others = [setting(b"free/%d" % number, b"v") for number in range(8)]
            for operations in ([setting(b"q/new", b"v"), *others], [*others, setting(b"q/new", b"v")]):
                with pytest.raises(QuotaExceeded):
                    await node.gateway.transact(kv_pb2.TransactRequest(then=operations), soon(node))
        restored = {"key": b"q/restored", "value": b"v", "version": 1, "create_version": 1}
        with pytest.raises(QuotaExceeded):
            await node.backups.restore(backups_pb2.RestoreRecordsRequest(records=[restored]), soon(node))
        assert await du(node) == before


@pytest.mark.long
@virtual_time
async def test_deletes_writes_that_do_not_grow_and_other_prefixes_go_on_also_in_one_command():
    async with cluster() as made:
        node = made.node(0)
        await store(node, {b"q/{t}text": b"12345", b"q/{t}count": b"5", b"q/{t}json": b'{"a":"xx"}', b"q/{t}old": b"v"})
        await limit(node, b"q/", 0)
        assert await reasons_of(
            node,
            setting(b"q/{t}new", b"v"),
            setting(b"free/{t}", b"v"),
            setting(b"q/{t}text", b"54321"),
            {"patch": {"key": b"q/{t}json", "merge": b'{"b":1}'}},
            {"patch": {"key": b"q/{t}json", "merge": b'{"a":"y"}'}},
            {"increment": {"key": b"q/{t}count", "delta": 1}},
            {"touch": {"key": b"q/{t}text", "ttl_ms": 60_000}},
            {"delete": {"key": b"q/{t}old"}},
        ) == ["QUOTA_EXCEEDED", "", "", "QUOTA_EXCEEDED", "", "", "", ""]
        assert await value_of(node, b"q/{t}json") == b'{"a":"y"}'
        for key in (b"q/new", b"q/{t}new"):  # only the branch that is taken can be refused
            request = kv_pb2.TransactRequest(then=[setting(b"free/{t}", b"w")], otherwise=[setting(key, b"v")])
            assert (await node.gateway.transact(request, soon(node))).succeeded


@pytest.mark.long
@virtual_time
async def test_a_patch_by_query_leaves_the_records_that_would_grow():
    records = {b"q/grows": b'{"n":9}', b"q/stays": b'{"n":1}', b"q/other": b'{"n":-9}', b"free": b'{"n":9}'}
    async with cluster() as made:
        node = made.node(0)
        await store(node, records)
        await limit(node, b"q/", 0)
        assert await finish(node, adding('{"n": {"$gt": 0}}', allow_scan=True)) == (2, {b"q/grows": "QUOTA_EXCEEDED"})
        assert await fields(node, keys=records) == [9, 2, -9, 10]


@pytest.mark.long
@virtual_time
async def test_a_refused_write_takes_no_unique_value_and_derived_entries_count():
    async with cluster() as made:
        node = made.node(0)
        await store(node, {b"q/1": b'{"a":"x"}', b"q/2": b'{"b":"x"}'})
        await limit(node, b"q/", 0)
        await built(node)  # its prefix is shorter than that of the quota
        for key in (b"q/2", b"q/3"):
            with pytest.raises(QuotaExceeded):
                await put(node, key, b'{"a":"y"}')
        await put(node, b"q/1", b'{"a":"z"}')
        await put(node, b"free", b'{"a":"y"}')
        await pass_time(LAG_S)
        assert await used(node) == {b"q/": (await du(node, prefix=b"q/")).total_bytes}


@pytest.mark.long
@virtual_time
async def test_a_repeated_request_that_was_applied_keeps_its_outcome_also_after_a_failover():
    """P3. The record is gone by then, so the request would be refused if it were new."""
    async with cluster() as made:
        node, key = made.node(0), made.key_of(1)
        group = group_of_partition(partition_of(key, node.topology_store.topology.partitions))
        request = kv_pb2.SetRequest(key=key, request_id=b"once", anchor=max(1, made.node(1).groups.log_time_ms(group)))
        first = await mutate(node, request)
        await remove(node, key)
        await limit(node, b"key:", 0)
        assert (await mutate(node, request)).version == first.version
        made.machines[1].crash(0.0, silently=True)
        assert (await mutate(node, request)).version == first.version
        with pytest.raises(QuotaExceeded):
            await put(node, key)
        with pytest.raises(KeyNotFound):
            await value_of(node, key)


@pytest.mark.exhaustive
@virtual_time
async def test_the_quota_follows_the_records_within_seconds_and_reads_none_of_them_again(monkeypatch):
    """Neither after writes nor after a failover. Nested prefixes have a figure each."""
    monkeypatch.setattr(usage_counters, "ROWS_PER_READ", 1)
    async with cluster() as made:
        node = made.node(0)
        await store(node, {b"q/old/%02d" % number: bytes(12) for number in range(40)} | {b"q/": b"v"})
        for prefix, bytes_max in ((b"q/", 1_000), (b"q/old/", 10**6), (b"", 10**6)):
            await limit(node, prefix, bytes_max)
        await pass_time(LAG_S)
        assert await used(node) == {b"": 803, b"q/": 803, b"q/old/": 800}
        monkeypatch.setattr(
            usage_counters.UsageCounters, "_read_slice", lambda *_: pytest.fail("the records are read again")
        )

        await store(node, {b"q/big": bytes(195), b"q/": b"vv"}, ttl_ms=30_000)
        made.machines[1].crash(0.0, silently=True)
        await pass_time(2 * LAG_S)
        assert await used(made.node(2)) == {b"": 1_004, b"q/": 1_004, b"q/old/": 800}
        with pytest.raises(QuotaExceeded, match="'q/'"):
            await put(made.node(2), b"q/old/more")
        await pass_time(30 + LAG_S)  # two records expire
        await put(made.node(2), b"q/old/more")
        await reasons_of(node, *({"delete": {"key": b"q/old/0%d" % number}} for number in range(10)))
        await pass_time(1)
        assert set((await used(node)).values()) == {611}


@pytest.mark.long
@virtual_time
async def test_a_quota_holds_after_a_restart_of_all_nodes_until_it_is_raised_or_removed():
    async with cluster() as made:
        await store(made.node(0), {b"q/1": bytes(100)})
        await limit(made.node(0), b"q/", 50)
        for machine in made.machines:
            machine.crash(0.0, silently=True)
        for machine in made.machines:
            machine.boot()
        await eventually(lambda: all(machine.is_ready for machine in made.machines))
        await pass_time(LAG_S)
        for bytes_max in (1_000, None):
            with pytest.raises(QuotaExceeded):
                await put(made.node(0), b"q/new")
            await limit(made.node(1), b"q/", bytes_max)
            await put(made.node(0), b"q/%r" % bytes_max)
            await limit(made.node(1), b"q/", 0)


@pytest.mark.long
@virtual_time
async def test_a_quota_needs_its_right_and_shows_only_to_those_who_may_read_or_limit_all_of_it():
    grants = {"keeper": Grant(Right.QUOTA, b"q/"), "reader": Grant(Right.READ, b"q/a/")}
    operations = [User("root", ("admin",))]
    operations += [each for name, grant in grants.items() for each in (Role(name, (grant,)), User(name, (name,)))]
    async with cluster() as made:
        node = made.node(0)
        request = ChangeAccessRequest(operations=map(message_of, operations))
        await node.administration.access_commands.change_access(request, soon(node), None)
        for user, prefix in (("root", b""), ("keeper", b"q/"), ("keeper", b"q/a/")):
            await limit(node, prefix, 100, user)
        for user, prefix in (("keeper", b"q"), ("reader", b"q/a/")):
            with pytest.raises(AccessDenied):
                await limit(made.node(1), prefix, None, user)
        assert [list(await used(node, user)) for user in grants] == [[b"q/", b"q/a/"], [b"q/a/"]]


@pytest.mark.long
@virtual_time
async def test_invalid_quotas_are_refused(monkeypatch):
    monkeypatch.setattr(topology, "QUOTAS_MAX", 1)
    async with cluster(1) as made:
        node = made.node(0)
        for given in ({}, {"remove": False}, {"bytes_max": 2**60}, {"prefix": bytes(257), "bytes_max": 1}):
            with pytest.raises(InvalidRequest):
                await node.quotas.change(ChangeQuotaRequest(**given), soon(node))
        await limit(node, b"\xff", 1)
        with pytest.raises(ChangeRefused, match="at most 1 quotas"):
            await limit(node, b"b", 1)
        limited = node.topology_store.topology
        assert Topology.from_json(limited.to_json()) == limited
        assert b"quotas" not in changes.with_quota(limited, b"\xff", None).to_json()


async def used_after_boot(machine):
    machine.boot()
    await eventually(lambda: machine.is_ready)
    await pass_time(2 * LAG_S)
    return (await used(machine.node))[b"q/"]


@pytest.mark.exhaustive
@pytest.mark.parametrize("crashes", [False, True])
@virtual_time
async def test_a_node_that_starts_reads_no_records_and_counts_what_it_has_missed(monkeypatch, crashes):
    async with cluster() as made:
        for prefix in (b"idle/", b"q/", b"unused/"):
            await limit(made.node(0), prefix, 10**6)
        await pass_time(LAG_S)
        monkeypatch.setattr(
            usage_counters.UsageCounters, "_read_slice", lambda *_: pytest.fail("the records are read again")
        )
        for turn in range(3):
            await put(made.node(turn), b"free")
            if crashes:
                made.machines[turn].crash(0.0, silently=True)
            else:
                await made.machines[turn].stop()
            await store(made.node(turn - 1), {b"q/%d%d" % (turn, number): bytes(6) for number in range(10)})
            assert await used_after_boot(made.machines[turn]) == 100 * (turn + 1)
        assert not made.failures


@pytest.mark.long
@virtual_time
async def test_a_count_continues_after_a_crash(monkeypatch):
    monkeypatch.setattr(usage_counters, "ROWS_PER_READ", 1)
    monkeypatch.setattr(usage_counters, "next_slice", lambda: pass_time(0.05))
    async with cluster(1) as made:
        (machine,) = made.machines
        await store(machine.node, {b"q/{t}%03d" % number: bytes(2) for number in range(100)})
        counted, stored_size = [], usage_counters.stored_size
        monkeypatch.setattr(usage_counters, "stored_size", lambda *row: counted.append(row) or stored_size(*row))
        await limit(machine.node, b"q/", 10**6)
        await eventually(lambda: len(counted) >= 40)
        await put(machine.node, b"free")  # for a sync
        machine.crash(0.0, silently=True)
        assert len(counted) < 100
        assert await used_after_boot(machine) == 1_000
        assert len(counted) < 110


@virtual_time
async def test_stored_tallies_that_have_missed_a_write_are_void_and_go_with_their_quota(monkeypatch):
    """As after a rollback to 0.3.0, which changes the records without them."""
    async with cluster(1) as made:
        (machine,) = made.machines
        await limit(machine.node, b"q/", 10**6)
        await pass_time(LAG_S)
        with monkeypatch.context() as earlier_release:
            earlier_release.setattr(usage_counters.UsageCounters, "add_changes", lambda *_: None)
            await put(machine.node, b"q/1", bytes(7))
            await machine.stop()
        assert await used_after_boot(machine) == 10
        await limit(machine.node, b"q/", None)
        await eventually(lambda: not load_usage_counters(machine.engine, pytest.fail))


@pytest.mark.long
@virtual_time
async def test_a_damaged_tally_is_discarded_by_a_start_and_by_a_scrub():
    async with cluster(1) as made:
        (machine,) = made.machines
        await put(machine.node, b"q/1", bytes(7))
        await limit(machine.node, b"q/", 10**6)
        await pass_time(LAG_S)
        await machine.stop()
        (start,) = [
            start for start, each in load_usage_counters(machine.engine, pytest.fail).items() if each.used_bytes
        ]
        flip_bit(machine.engine, USAGE_COUNTER_PREFIX + start)
        assert (await used_after_boot(machine), machine.node.scrubber.damage_found) == (10, 1)
        flip_bit(machine.engine, USAGE_COUNTER_PREFIX + start)
        assert [len(await damage_on(machine.node)) for _ in range(2)] == [1, 0]
        await machine.stop()
        assert await used_after_boot(machine) == 10


@pytest.mark.long
@virtual_time
async def test_no_build_begins_under_a_full_quota_except_in_a_standby():
    """A program that declares its existing indexes at each start goes on."""

    async def declare(name, prefix=b"q/", unique=False):
        definition = {"name": name, "prefix": prefix, "fields": ["a"], "unique": unique}
        await node.indexes.create(indexes_pb2.CreateIndexRequest(definition=definition), soon(node))

    async def rebuild(name, **changes):
        await node.indexes.rebuild(indexes_pb2.RebuildIndexRequest(name=name, **changes), soon(node))

    async with cluster() as made:
        await store(node := made.node(0), {b"q/1": b'{"a":1}', b"q/2": b'{"a":1}'})
        await declare("ready")
        await declare("failed", unique=True)
        await limit(made.node(1), b"q/", 10)
        await pass_time(LAG_S)
        await declare("ready")
        await declare("free", b"free/")
        before = await settled(node)
        for refused in (
            declare("new"),
            declare("failed", unique=True),
            rebuild("ready"),
            rebuild("free", prefix=b"q/"),
        ):
            with pytest.raises(QuotaExceeded, match="the build of this index") as caught:
                await refused
            assert (caught.value.prefix, caught.value.bytes_max) == (b"q/", 10)
        assert await settled(node) == before
        standby = backups_pb2.ClusterMode(kind="KIND_STANDBY", step=1, request_id=bytes(REQUEST_BYTES))
        await node.backups.modes.change(standby, node.topology_store.topology, soon(node))
        await declare("new")


@pytest.mark.long
@pytest.mark.parametrize(
    ("prefix", "stops_tenant", "stops_operator"),
    [(b"q/", True, True), (b"q/a", True, True), (b"q", True, False), (b"", True, False), (b"r/", False, False)],
)
def test_only_who_may_change_a_full_quota_builds_an_index_around_it(prefix, stops_tenant, stops_operator):
    users = Permissions("tenant", {Right.QUOTA: ()}), Permissions("operator", {Right.QUOTA: (b"q/",)}), None
    found = [forbids_build(Quota(b"q/", 0), user, prefix) for user in users]
    assert found == [stops_tenant, stops_operator, stops_operator]


LISTS = {b"q/%036d" % number: json.dumps({"a": list(range(10))}).encode() for number in range(120)}
"""9,240 bytes, and an index adds seven times as much."""


async def build_over_lists(node, prefix, user=""):
    request = indexes_pb2.CreateIndexRequest(definition={"name": "i", "prefix": prefix, "fields": ["a"]})
    await node.indexes.create(request, soon(node), Author(user=user))
    await settled(node)
    (index,) = (await node.indexes.list_definitions(indexes_pb2.ListDefinitionsRequest(), soon(node))).indexes
    return index


@pytest.mark.long
@pytest.mark.ci_variants("tenant-q/")
@pytest.mark.parametrize(("user", "prefix"), [("tenant", b"q/"), ("tenant", b"q"), ("root", b"q/")])
@virtual_time
async def test_a_build_fails_where_it_uses_up_a_quota_and_can_be_repeated(user, prefix):
    """With a higher quota, or on a shorter prefix by a user who may change the quota."""
    role = Role("tenant", (Grant(Right.READ, b"q"), Grant(Right.WRITE, b"q"), Grant(Right.INDEX, b"i")))
    access = ChangeAccessRequest(
        operations=map(message_of, [User("root", ("admin",)), role, User("tenant", ("tenant",))])
    )
    async with cluster() as made:
        await store(node := made.node(0), LISTS)
        await limit(node, b"q/", 15_000)
        await node.administration.access_commands.change_access(access, soon(node), None)
        await pass_time(LAG_S)
        index = await build_over_lists(node, prefix, user)
        assert index.state == indexes_pb2.INDEX_STATE_FAILED
        assert "has used up its quota of 15000 bytes" in index.failures[0].reason
        assert index.records_done < len(LISTS) / 2
        assert 15_000 <= (await du(node)).total_bytes < 20_000
        if prefix == b"q/":
            await limit(node, b"q/", 90_000, "root")
        index = await build_over_lists(node, prefix, "root")
        assert (index.state, index.records_done) == (indexes_pb2.INDEX_STATE_READY, len(LISTS))


@pytest.mark.long
@virtual_time
async def test_a_build_skips_no_records_while_those_that_it_fails_at_keep_changing(monkeypatch):
    """P15: replicas ignore these failures, so the index becomes ready."""
    propose = builder.IndexBuilder._propose

    async def after_overwriting(self, group, index, step):
        for record in step.records:
            if record.problem:
                left.remove(record.key)
                await put(node, record.key, LISTS[record.key].replace(b"a", b"b"))
        await propose(self, group, index, step)

    monkeypatch.setattr(builder.IndexBuilder, "_propose", after_overwriting)
    async with cluster(1) as made:
        left = set(LISTS)
        await store(node := made.node(0), LISTS)
        await limit(node, b"q/", 9_300)
        await pass_time(LAG_S)
        assert ((await build_over_lists(node, b"q/")).state, len(left)) == (indexes_pb2.INDEX_STATE_READY, 1)


@pytest.mark.long
@virtual_time
async def test_a_standby_builds_beyond_its_quota():
    async with cluster(1) as made:
        await store(node := made.node(0), LISTS)
        await limit(node, b"q/", 15_000)
        await pass_time(LAG_S)
        standby = backups_pb2.ClusterMode(kind="KIND_STANDBY", step=1, request_id=bytes(REQUEST_BYTES))
        await node.backups.modes.change(standby, node.topology_store.topology, soon(node))
        assert (await build_over_lists(node, b"q/")).state == indexes_pb2.INDEX_STATE_READY


@pytest.mark.exhaustive
@virtual_time
async def test_tallies_are_right_after_a_crash_during_or_after_copies():
    async with cluster() as made:
        await limit(node := made.node(0), b"q/", 10**6)
        copying = made.machines[1]
        for turn, delay_s in enumerate((0.0, 0.3, LAG_S), 1):
            for partition in range(node.topology_store.topology.partitions):
                copying.node.replication.replica_set.mark_damaged(group_of_partition(partition), "by the test")
            await store(node, {b"q/%d%d" % (turn, number): bytes(6) for number in range(10)})
            await pass_time(delay_s)
            copying.crash(0.0, silently=True)
            assert await used_after_boot(copying) == 100 * turn
            assert (
                sum(each.used_bytes for each in load_usage_counters(copying.engine, pytest.fail).values()) == 100 * turn
            )
        assert not made.failures
