"""Unique indexes on simulated nodes: their builds, and the collection of void claims (P16)."""

import asyncio
import json

import pytest
from simulation.test_index_builds import damage_on, found, group_of, listed, settled, soon
from simulation.world.machines import PARTITIONS
from support.simulated_cluster import cluster
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.api.errors import DuplicateValue
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import CatalogEntry, GroupCatalog, LocalIndex
from ringhold.api.proto.ringhold.v1 import backups_pb2, cluster_pb2, indexes_pb2, kv_pb2
from ringhold.api.proto.ringhold.v1.indexes_pb2 import INDEX_STATE_FAILED, INDEX_STATE_READY
from ringhold.node.cluster.replication.pending import keys_locked
from ringhold.node.control.indexes import build_pace, bulk_claims, claim_collector, free_claims
from ringhold.node.control.indexes.bulk_claims import BulkClaims
from ringhold.node.control.indexes.service import describe
from ringhold.node.requests.transactions.claims import group_of_claim
from ringhold.node.state.statemachine.backup_commands import REQUEST_BYTES
from ringhold.node.state.statemachine.catalog import decode_copy
from ringhold.node.state.statemachine.steps import CANDIDATES_MAX, GRANTS_MAX
from ringhold.node.state.storage.keyspace import PREFIX_BYTES, Kind, kind_range, prefix
from ringhold.ring.access import Permissions, Right

pytestmark = pytest.mark.long


async def store(node, values, **others):
    """Give each key its value in the field a, or delete it for None."""
    operations = [
        {"delete": {"key": key}}
        if a is None
        else {"set": {"key": key, "value": json.dumps({"a": a, **others}).encode()}}
        for key, a in values.items()
    ]
    response = await node.gateway.batch(kv_pb2.BatchRequest(operations=operations), soon(node))
    assert not any(each.HasField("error") for each in response.results)


async def create(node, unique=True):
    definition = {"name": "i", "fields": ["a"], "unique": unique}
    await node.indexes.create(indexes_pb2.CreateIndexRequest(definition=definition), soon(node))


async def built(node, unique=True):
    await create(node, unique)
    return (await settled(node))[0]


async def holder_of(node, text):
    with pytest.raises(DuplicateValue) as caught:
        await node.gateway.mutate(kv_pb2.SetRequest(key=b"late", value=b'{"a": "%b"}' % text.encode()), soon(node))
    return caught.value.other_key


def hold_second_pass(monkeypatch, *groups):
    """The groups in the returned set wait before their second pass."""
    held, read_page = set(groups), BulkClaims._read_page
    monkeypatch.setattr(BulkClaims, "_read_page", lambda self, it: None if it in held else read_page(self, it))
    return held


def claims_on(node):
    return sum(node.groups.state_machine(group).state.claims for group in node.groups.group_ids)


def unfinished_groups(node):
    return [group for group in node.groups.group_ids if node.groups.state_machine(group).state.has_unfinished_index]


def numbered(count):
    return {b"k%d" % number: f"v{number}" for number in range(count)}


@virtual_time
async def test_a_build_claims_every_value_although_a_leader_is_lost(monkeypatch):
    """Afterwards no other record can take one."""
    monkeypatch.setattr(build_pace, "STEP_RECORDS_MAX", 2)
    async with cluster() as made:
        await store(node := made.node(0), values := numbered(30))
        await create(node)
        await eventually(lambda: made.node(1).indexes.builder.records)
        made.machines[1].crash(0.0, silently=True)
        assert [each.state for each in await settled(node)] == [INDEX_STATE_READY]
        assert [await holder_of(node, text) for text in values.values()] == list(values)
        assert await damage_on(node) == []


@virtual_time
async def test_a_build_lists_duplicates_and_succeeds_after_their_correction():
    """Of the records with one value, however many they are, all but one are listed, also by a second build."""
    async with cluster(1) as made:
        keys = [b"far", b"away", *(b"{near}%d" % number for number in range(CANDIDATES_MAX + 1))]
        await store(node := made.node(0), dict.fromkeys(keys, "x"))
        index = await built(node)
        holder = index.failures[0].other_key
        assert (index.state, index.records_failed) == (INDEX_STATE_FAILED, len(keys) - 1)
        assert [(each.key, each.other_key) for each in index.failures] == [
            (key, holder) for key in sorted(keys) if key != holder
        ]
        assert await damage_on(node) == []
        assert (await built(node)).failures == index.failures
        kept, *others = (key for key in keys if key != holder)
        await store(node, {holder: None} | {key: key.decode() for key in others})
        assert (await built(node)).state == INDEX_STATE_READY
        assert (await holder_of(node, "x"), await found(node, b"x")) == (kept, 1)


@virtual_time
async def test_records_beyond_the_claims_of_one_command_are_indexed():
    """They are neither skipped nor reported."""
    async with cluster(1) as made:
        count = GRANTS_MAX // 128 + 1
        await store(node := made.node(0), {b"{p}%d" % n: [f"{n}/{each}" for each in range(128)] for n in range(count)})
        assert (await built(node)).state == INDEX_STATE_READY
        assert await holder_of(node, f"{count - 1}/127") == b"{p}%d" % (count - 1)


def test_a_failure_names_the_other_key_only_to_who_may_read_it():
    """The failure itself is still listed."""
    entry = CatalogEntry(id=1, name="i", fields=["a"], is_unique=True)
    failures = [{"key": b"own/1", "other_key": b"own/2"}, {"key": b"own/3", "other_key": b"foreign"}]
    failed = LocalIndex(entry=entry, state=LocalIndex.STATE_FAILED, records_failed=2, failures=failures)
    copy = decode_copy(GroupCatalog(indexes=[failed]).SerializeToString())
    index = describe(entry, [copy], Permissions("u", {Right.READ: (b"own/",)}))
    assert [(each.key, each.other_key) for each in index.failures] == [(b"own/1", b"own/2"), (b"own/3", b"")]
    assert b"foreign" not in index.SerializeToString()


@virtual_time
async def test_a_restore_reports_a_duplicate_as_a_failure_of_its_record():
    """The others are written, and the other key is named only to who may read it."""
    async with cluster(1) as made:
        await built(node := made.node(0))
        await store(node, {b"holder": "x"})
        await node.backups.prepare_restore(
            backups_pb2.PrepareRestoreRequest(revisions=[9], restore_id=bytes(16)), soon(node)
        )
        values = {b"{p}1": b'{"a": "x"}', b"{p}2": b'{"a": "y"}'}
        records = [{"key": key, "value": value, "version": 9, "create_version": 9} for key, value in values.items()]
        for user in (None, Permissions("u", {Right.READ: (b"{p}",)})):
            answer = await node.backups.restore(backups_pb2.RestoreRecordsRequest(records=records), soon(node), user)
            assert [(each.key, "'holder'" in each.reason) for each in answer.failures] == [(b"{p}1", user is None)]
        assert await holder_of(node, "y") == b"{p}2"


@virtual_time
async def test_a_locked_record_holds_up_only_the_build_of_its_partition():
    """That one ends when the lock does."""
    async with cluster(1) as made:
        await store(node := made.node(0), numbered(40) | {b"{k0}twin": "v0"})
        group, propose = group_of(b"k0"), node.gateway.router.propose
        locked = True

        async def wait_for_lock(target, command, deadline):
            if locked and target == group and command.request_id.startswith(b"build/"):
                await pass_time(deadline - node._clock.now())
                raise keys_locked()
            return await propose(target, command, deadline)

        node.gateway.router.propose = wait_for_lock
        await create(node)
        await pass_time(3 * build_pace.CLAIMING_S_MAX)
        assert unfinished_groups(node) == [group]
        locked = False
        assert [each.records_failed for each in await settled(node)] == [1]


@virtual_time
async def test_all_duplicates_are_counted_although_transactions_take_only_a_few(monkeypatch):
    """A record with two duplicate values counts once."""
    monkeypatch.setattr(build_pace, "SMALL_STEP_RECORDS_MAX", 3)
    async with cluster(1) as made:
        values = {b"k%d" % number: f"v{number % 10}" for number in range(80)}
        await store(node := made.node(0), values)
        assert (await built(node)).records_failed == 70
        await store(node, dict.fromkeys(values) | {b"{p}1": ["a", "z"], b"{p}2": ["a", *"bcdefg", "z"]})
        monkeypatch.setattr(bulk_claims, "PAGE_ENTRIES_MAX", 2)
        assert (await built(node)).records_failed == 1


@virtual_time
async def test_the_progress_counts_both_passes(monkeypatch):
    async with cluster(1) as made:
        await store(node := made.node(0), values := {b"{p}%d" % number: str(number) for number in range(20)})
        held = hold_second_pass(monkeypatch, group_of(b"p"))
        await create(node)
        await pass_time(1)
        assert [(each.records_done, each.records_total) for each in await listed(node)] == [(10, len(values))]
        held.clear()
        assert [(each.records_done, each.records_total) for each in await settled(node)] == [(20, len(values))]


@virtual_time
async def test_rounds_and_commands_are_bounded_in_bytes(monkeypatch):
    for name, size in [("ROUND_BYTES_MAX", 2_000), ("PAGE_BYTES_MAX", 1_000), ("COMMAND_BYTES_MAX", 300)]:
        monkeypatch.setattr(bulk_claims, name, size)
    rounds, commands = [], []
    take_all, take = BulkClaims._take_free_claims, free_claims.FreeClaimRequests.take

    def take_round(self, pages):
        rounds.append(sum(len(page.held) for page in pages))
        return take_all(self, pages)

    def take_command(self, group, held, deadline):
        commands.append(len(held))
        return take(self, group, held, deadline)

    monkeypatch.setattr(BulkClaims, "_take_free_claims", take_round)
    monkeypatch.setattr(free_claims.FreeClaimRequests, "take", take_command)
    async with cluster(1) as made:
        await store(node := made.node(0), {b"k%d" % number: f"{number:0200}" for number in range(80)})
        assert ((await built(node)).state, claims_on(node)) == (INDEX_STATE_READY, 80)
        assert max(rounds) < 15  # a page of five may follow nine entries
        assert max(commands) == 2


def before_each_command(monkeypatch, action):
    """Await `action(number)` before each command that takes claims. Returns the list of their groups."""
    groups, take = [], free_claims.FreeClaimRequests.take

    async def take_later(self, group, held, deadline):
        groups.append(group)
        await action(len(groups))
        return await take(self, group, held, self._router.clock.now() + build_pace.CLAIMING_S_MAX)

    monkeypatch.setattr(free_claims.FreeClaimRequests, "take", take_later)
    return groups


@virtual_time
async def test_other_indexes_that_come_and_go_do_not_void_a_round(monkeypatch):
    """Beside clients a round takes seconds, so the build might never end."""
    async with cluster(1) as made:
        await store(node := made.node(0), {b"{p}1": "x", b"{p}2": "x"})

        async def create_and_drop(number):
            if number > 1:
                return
            definition = {"name": "other", "fields": ["b"]}
            await node.indexes.create(indexes_pb2.CreateIndexRequest(definition=definition), soon(node))
            await node.indexes.drop(indexes_pb2.DropIndexRequest(name="other"), soon(node))

        commands = before_each_command(monkeypatch, create_and_drop)
        await create(node)
        assert [(each.state, each.records_failed) for each in await settled(node)] == [(INDEX_STATE_FAILED, 1)]
        assert len(commands) == 1


@virtual_time
async def test_a_round_ends_when_its_index_is_dropped(monkeypatch):
    """The drop waits for it."""
    monkeypatch.setattr(build_pace, "STEP_RECORDS_MAX", 2)
    monkeypatch.setattr(build_pace, "PARTITIONS_MAX", 1)
    async with cluster(1) as made:
        await store(node := made.node(0), numbered(20))

        async def drop(number):
            if number == 1:
                await node.indexes.drop(indexes_pb2.DropIndexRequest(name="i"), soon(node))

        commands = before_each_command(monkeypatch, drop)
        await create(node)
        assert (await settled(node), len(commands)) == ([], 1)


@virtual_time
async def test_a_page_of_long_entries_reads_few_that_it_does_not_use(monkeypatch):
    monkeypatch.setattr(bulk_claims, "PAGE_BYTES_MAX", 1_000)
    monkeypatch.setattr(bulk_claims, "SCAN_ENTRIES_MAX", 2)
    read, held_entries = [], bulk_claims.held_entries
    monkeypatch.setattr(bulk_claims, "held_entries", lambda keys: read.extend(keys) or held_entries(keys))
    async with cluster(1) as made:
        await store(node := made.node(0), {b"{p}%d" % number: f"{number:0200}" for number in range(40)})
        assert ((await built(node)).state, claims_on(node)) == (INDEX_STATE_READY, 40)
        assert len(read) <= 50


async def move_replicas(made):
    node = made.node(0)
    change = cluster_pb2.ChangeRequest(operations=[{"decommission": "n4"}])
    await node.rebalancing.admin_commands.execute(change, soon(node))
    await eventually(lambda: all(map(node.groups.is_healthy, range(PARTITIONS + 1))), 120)
    return b"k0"


async def delete_range_and_reuse(made):
    node, request = made.node(0), kv_pb2.DeleteRangeRequest(prefix=b"k0")
    while token := (await node.gateway.delete_range(request, soon(node))).next_page_token:
        request.page_token = token
    await store(node, {b"heir": "v0"})
    return b"heir"


async def delete_and_restore(made):
    await store(node := made.node(0), {b"k0": None})
    prepare = backups_pb2.PrepareRestoreRequest(revisions=[99], restore_id=bytes(16))
    await node.backups.prepare_restore(prepare, soon(node))
    record = {"key": b"heir", "value": b'{"a": "v0"}', "version": 99, "create_version": 99}
    answer = await node.backups.restore(backups_pb2.RestoreRecordsRequest(records=[record]), soon(node), None)
    assert not answer.failures
    return b"heir"


async def drop_and_create_again(made):
    await (node := made.node(0)).indexes.drop(indexes_pb2.DropIndexRequest(name="i"), soon(node))
    await settled(node)
    await store(node, {b"k0": None, b"heir": "v0"})
    await create(node)
    return b"heir"


@pytest.mark.exhaustive
@pytest.mark.parametrize("has_twin", [False, True])
@pytest.mark.parametrize("event", [move_replicas, delete_range_and_reuse, delete_and_restore, drop_and_create_again])
@virtual_time
async def test_pages_may_be_outdated_when_their_claims_are_taken(monkeypatch, event, has_twin):
    """The event comes after all entries were read, and returns the key that has the value v0 then."""
    async with cluster(4) as made:
        await store(node := made.node(0), (values := numbered(12)) | ({b"twin": "v1"} if has_twin else {}))
        is_over, take_all = asyncio.Event(), BulkClaims._take_free_claims

        async def take_late(self, pages):
            if event is drop_and_create_again and not is_over.is_set():  # a drop waits for the round
                late.append(asyncio.create_task(repeat(self, pages)))
                raise keys_locked()
            await is_over.wait()
            return await take_all(self, pages)

        async def repeat(self, pages):
            await is_over.wait()
            for page in pages:
                for held in page.held:
                    deadline = self._context.clock.now() + build_pace.CLAIMING_S_MAX
                    await self.requests.take(group_of_claim(held[0], PARTITIONS), [held], deadline)

        late = []
        monkeypatch.setattr(BulkClaims, "_take_free_claims", take_late)
        await create(node)
        await pass_time(1)
        holder = await event(made)
        is_over.set()
        await asyncio.gather(*late)
        (index,) = await settled(node)
        assert (index.state, index.records_failed) == ((INDEX_STATE_FAILED, 1) if has_twin else (INDEX_STATE_READY, 0))
        if has_twin:
            await store(node, {b"twin": None})
            assert (await built(node)).state == INDEX_STATE_READY
        assert [await holder_of(node, text) for text in values.values()] == [holder, *list(values)[1:]]
        assert await damage_on(node) == []


@pytest.mark.parametrize("ending", ["space", "drop"])
@virtual_time
async def test_the_second_pass_waits_for_a_full_disk(monkeypatch, ending):
    """The index can be dropped meanwhile."""
    async with cluster(1) as made:
        await store(node := made.node(0), numbered(20))
        held = hold_second_pass(monkeypatch, *node.groups.group_ids)
        await create(node)
        await pass_time(1)
        node.replication.set_disk_full(True)
        held.clear()
        await pass_time(5)
        assert ((await listed(node))[0].state, claims_on(node)) == (indexes_pb2.INDEX_STATE_BUILDING, 0)
        if ending == "drop":
            await node.indexes.drop(indexes_pb2.DropIndexRequest(name="i"), soon(node))
            assert await settled(node) == []
        else:
            node.replication.set_disk_full(False)
            assert ((await settled(node))[0].state, claims_on(node)) == (INDEX_STATE_READY, 20)


@pytest.mark.parametrize("kind", [Kind.INDEX, Kind.CLAIM], ids=["entry", "claim"])
@virtual_time
async def test_the_second_pass_has_a_damaged_replica_rebuilt(monkeypatch, kind):
    """It takes neither an entry nor a claim that it can't read for settled."""
    async with cluster() as made:
        await store(node := made.node(0), {b"one": "x", b"twin": "x"})
        held = hold_second_pass(monkeypatch, group := group_of(b"twin"))
        await create(node)
        await pass_time(2)
        (stored_key, _), *_ = made.machines[0].engine.scan(*kind_range(Kind.INDEX, group), limit=1)
        entry = stored_key[PREFIX_BYTES : -len(b"twin")]
        group = group if kind == Kind.INDEX else group_of_claim(entry, PARTITIONS)
        machine = next(each for each in made.machines if each.node.groups.is_leader(group))
        damaged_key = prefix(kind, group) + entry
        machine.is_damaged = True
        machine.engine.corrupt(damaged_key, b"damaged")
        held.clear()
        assert [each.key for each in (await settled(node))[0].failures] == [b"twin"]
        await eventually(lambda: machine.engine.get(damaged_key) != b"damaged")


@pytest.mark.parametrize("kind", [backups_pb2.ClusterMode.KIND_FROZEN, backups_pb2.ClusterMode.KIND_STANDBY])
@pytest.mark.parametrize(("twins", "state"), [({}, INDEX_STATE_READY), ({b"twin": "v0"}, INDEX_STATE_FAILED)])
@virtual_time
async def test_a_cluster_that_takes_no_writes_builds_unique_indexes(kind, twins, state):
    async with cluster(1) as made:
        await store(node := made.node(0), numbered(20) | twins)
        mode = backups_pb2.ClusterMode(kind=kind, step=1, request_id=bytes(REQUEST_BYTES))
        await node.backups.modes.change(mode, node.topology_store.topology, soon(node))
        assert ((await built(node)).state, claims_on(node)) == (state, 20)


@virtual_time
async def test_void_claims_are_collected_and_the_others_kept(monkeypatch):
    """It goes on at once after a page of void claims, slowly after a clean one, and not at all without claims."""
    monkeypatch.setattr(claim_collector, "PAGE_CLAIMS_MAX", 2)
    async with cluster(1) as made:
        await built(node := made.node(0))
        collector = node.indexes.claim_collector
        await store(node, values := numbered(200))
        await store(node, {b"large": "l"}, padding="x" * claim_collector.READ_BYTES_MAX)
        await pass_time(3)
        assert 0 < collector.examined < 30
        await store(node, dict.fromkeys(list(values)[1:]))
        await eventually(lambda: claims_on(node) == 2, 15)
        assert (await holder_of(node, "v0"), await holder_of(node, "l")) == (b"k0", b"large")
        await store(node, {b"k0": None, b"large": None})
        await eventually(lambda: not claims_on(node), 15)
        await pass_time(1)
        assert not collector._is_running


@virtual_time
async def test_the_collector_slows_down_until_a_record_changes(monkeypatch):
    monkeypatch.setattr(claim_collector, "UNCHANGED_AFTER_S", 2)
    async with cluster(1) as made:
        await built(node := made.node(0))
        await store(node, {b"k": "v"})
        await pass_time(4)
        before = node.indexes.claim_collector.examined
        await pass_time(6)
        assert 1 <= node.indexes.claim_collector.examined - before <= 3
        await store(node, {b"k": None})
        await eventually(lambda: not claims_on(node), 1.5)


@virtual_time
async def test_the_claims_of_a_dropped_index_are_collected():
    """Also if an index that is not unique has the same entries by then."""
    async with cluster(1) as made:
        await store(node := made.node(0), numbered(100))
        await built(node)
        await node.indexes.drop(indexes_pb2.DropIndexRequest(name="i"), soon(node))
        await settled(node)
        await built(node, unique=False)
        assert claims_on(node)
        await eventually(lambda: not claims_on(node), 15)
