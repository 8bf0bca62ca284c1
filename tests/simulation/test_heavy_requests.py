"""Small requests that cause much work or much data, on whole nodes (P8, P12). See docs/internals/network.md."""

import asyncio
import json

import pytest
from simulation.world.machines import DISK_RESERVE_BYTES, PARTITIONS
from support.memory_engine import MemoryEngine
from support.scrubbing import steps_of
from support.simulated_cluster import cluster, put, remove, value_of
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.api.errors import Overloaded
from ringhold.api.limits import KIB, MIB
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import HistoryRequest, Request
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState
from ringhold.api.proto.ringhold.v1 import indexes_pb2, kv_pb2
from ringhold.core.language.filters import evaluation
from ringhold.core.language.indexes import field_values, index_derivation
from ringhold.node.cluster.replication import applier
from ringhold.node.cluster.replication.leader_transfer import DRAINING
from ringhold.node.cluster.scrub.group_checks import check_group
from ringhold.node.cluster.scrub.sweep import Sweep
from ringhold.node.requests import leader_service as service
from ringhold.node.requests.gateway import batches
from ringhold.node.requests.router.router import Router
from ringhold.node.state.reading.projection import chosen_by, project_row
from ringhold.node.state.statemachine import patch_results
from ringhold.node.state.statemachine.cost import PATCH_WORK, SLICE_WORK_MAX
from ringhold.node.state.statemachine.encoding import StoredRecord
from ringhold.node.state.statemachine.history import HISTORY_BYTES_MAX, NO_EXPIRIES, History
from ringhold.node.state.statemachine.operations import Command, encode_set
from ringhold.node.state.statemachine.staged import StagedBatch
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.keyspace import Kind
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import group_of_partition

pytestmark = pytest.mark.long

ARRAY = json.dumps({"t": [number % 10 for number in range(1_000)]}, separators=(",", ":")).encode()
ARRAYS_PER_SLICE = SLICE_WORK_MAX // (1_000 * field_values.ELEMENT_WORK_BYTES)
TAGS = json.dumps({"t": [f"{number:x}" for number in range(128)]}).encode()
LONG_KEYS = [(b"{a}%02d" % number).ljust(4 * KIB, b"k") for number in range(24)]
"""With TAGS, each has half a MiB of entries in one index."""


class Tally:
    """Sums amounts for each iteration of the event loop in which there are any."""

    def __init__(self):
        self.sums, self._is_open = [], False

    def add(self, amount):
        if not self._is_open:
            self.sums.append(0)
            self._is_open = True
            asyncio.get_running_loop().call_soon(setattr, self, "_is_open", False)
        self.sums[-1] += amount


@pytest.fixture
def derived(monkeypatch):
    """Counts how often the entries of a record in an index are derived."""
    tally, combine = Tally(), index_derivation._combine

    def counting(*arguments):
        tally.add(1)
        return combine(*arguments)

    monkeypatch.setattr(index_derivation, "_combine", counting)
    return tally


@pytest.fixture
def written(monkeypatch):
    """The size of the keys in each engine write."""
    sizes, write = [], MemoryEngine.write

    def counting(engine, batch):
        sizes.append(sum(map(len, batch.changes)))
        write(engine, batch)

    monkeypatch.setattr(MemoryEngine, "write", counting)
    return sizes


async def iteration_with(condition):
    """As `eventually`, but no virtual time passes while slices run."""
    while not condition():  # noqa: ASYNC110
        await asyncio.sleep(0)


def soon(node):
    return node._clock.now() + 30


async def declare(node, *names):
    for name in names or ["i"]:
        await node.indexes.create(
            indexes_pb2.CreateIndexRequest(definition={"name": name, "fields": ["t"]}), soon(node)
        )
    await settle(node, [indexes_pb2.INDEX_STATE_READY])


async def settle(node, states):
    request = indexes_pb2.ListDefinitionsRequest()
    while sorted({each.state for each in (await node.indexes.list_definitions(request, soon(node))).indexes}) != states:
        await pass_time(0.2)


async def batch(node, operations):
    """The reason of each failure."""
    response = await node.gateway.batch(kv_pb2.BatchRequest(operations=operations), soon(node))
    return [each.error.reason for each in response.results if each.HasField("error")]


def sets(keys, value):
    return [{"set": {"key": key, "value": value}} for key in keys]


def keys_of(count):
    return [b"{a}%d" % number for number in range(count)]


@virtual_time
async def test_a_batch_of_arrays_is_derived_once_and_in_slices(derived):
    """A write that arrives meanwhile is committed before the last array is derived."""
    async with cluster(1) as made:
        await declare(node := made.node(0))
        heavy = asyncio.ensure_future(batch(node, sets(keys_of(1_000), ARRAY)))
        await iteration_with(lambda: derived.sums)
        light = asyncio.ensure_future(put(node, b"{a}light", b"{}"))
        await iteration_with(lambda: node.replication.admission.pending_commands)
        assert node.replication.proposals.preparations.by_group
        assert (await heavy, await light) == ([], 1)
    assert sum(derived.sums) == 1_000, "the light record is derived directly"
    assert max(derived.sums) <= 2 * ARRAYS_PER_SLICE + 2


def counting_calls(monkeypatch, module, name):
    """Counts the calls of a function."""
    tally, function = Tally(), getattr(module, name)

    def counting(*arguments):
        tally.add(1)
        return function(*arguments)

    monkeypatch.setattr(module, name, counting)
    return tally


def follower_of(made, key):
    group = group_of_partition(partition_of(key, PARTITIONS))
    return next(made.node(number) for number in range(3) if group not in made.led_by(number))


@pytest.mark.ci_variants("entries-480", "sums-50")
@pytest.mark.parametrize("distinct_keys", [480, 50])
@pytest.mark.parametrize(
    "operation",
    [
        {"set": {"indexes": [{"name": "i", "value": b"%d" % number} for number in range(32)]}},
        {"patch": {"add": {f"s{number}": "1" for number in range(16)}, "upsert": True}},
    ],
    ids=["entries", "sums"],
)
@virtual_time
async def test_a_leader_checks_the_commands_of_a_forwarded_batch_in_slices(monkeypatch, operation, distinct_keys):
    """Those that change the same keys keep their order."""
    ((kind, fields),) = operation.items()
    keys = [b"{a}%d" % (number % distinct_keys) for number in range(480)]
    checked = counting_calls(monkeypatch, service, "parse_proposed")
    async with cluster(3) as made:
        request = kv_pb2.BatchRequest(operations=[{kind: {"key": key, **fields}} for key in keys])
        response = await (node := follower_of(made, b"{a}")).gateway.batch(request, soon(node))
    versions = [getattr(each, kind).version for each in response.results]
    assert sorted(versions) == list(range(1, 481))
    assert distinct_keys == 480 or versions == sorted(versions)
    assert sum(checked.sums) == 5
    assert max(checked.sums) <= 2


@virtual_time
async def test_a_leader_stops_checking_when_the_sender_no_longer_waits(monkeypatch):
    """Under overload such requests would take the turns of their own retries, and stay in memory meanwhile."""

    async def slow_turn():
        await pass_time(1)

    checked = counting_calls(monkeypatch, service, "parse_proposed")
    monkeypatch.setattr(service, "next_slice", slow_turn)
    command = Command(b"r", 1, encode_set(b"k", bytes(service.CHECKING_WORK_MAX // 2))).encode()
    request = Request(timeout_ms=1_500, propose={"groups": [1] * 8, "commands": [command] * 8})
    replies = []
    async with cluster(1) as made:
        await made.node(0).leader_side.service.propose(request, replies.append)
    assert [reply.WhichOneof("body") for reply in replies] == ["failure"]
    assert checked.sums == [2, 2]


@virtual_time
async def test_a_gateway_proposes_the_commands_of_a_heavy_batch_in_slices(monkeypatch):
    """If it leads their partition, it parses those of one call in one callback."""
    proposed, attempt_many = [], Router.attempt_many

    def counting(router, commands, deadline):
        proposed.append(len(commands))
        return attempt_many(router, commands, deadline)

    monkeypatch.setattr(Router, "attempt_many", counting)
    entries = [{"name": "i", "value": b"%d" % number} for number in range(32)]
    async with cluster(1) as made:
        assert await batch(made.node(0), [{"set": {"key": key, "indexes": entries}} for key in keys_of(672)]) == []
        assert await batch(made.node(0), sets(keys_of(672), b"light")) == []
    assert proposed == [3, 3, 1, 7]


@virtual_time
async def test_a_gateway_checks_few_heavy_operations_in_slices(monkeypatch):
    """Their number alone would not make it pause."""
    checked = counting_calls(monkeypatch, batches, "operation_of")
    sums = {f"s{number}": "1" for number in range(64)}
    async with cluster(1) as made:
        patches = [{"patch": {"key": key, "add": sums, "upsert": True}} for key in keys_of(64)]
        assert await batch(made.node(0), patches) == []
    assert checked.sums == [28, 28, 8]


@virtual_time
async def test_patches_that_are_rejected_are_checked_in_slices_too(monkeypatch):
    checked = counting_calls(monkeypatch, batches, "operation_of")
    async with cluster(1) as made:
        patches = [{"patch": {"key": key, "merge": ARRAY[:-1]}} for key in keys_of(64)]
        assert len(await batch(made.node(0), patches)) == 64
    assert max(checked.sums) <= 8


@virtual_time
async def test_time_ends_a_slice_of_applying_between_entries(monkeypatch):
    """The rest is applied from the backlog."""
    counts, apply = [], applier.Applier.apply

    def counting(self, entries, staged):
        applied, failed = apply(self, entries, staged)
        counts.append((len(entries), len(applied)))
        return applied, failed

    monkeypatch.setattr(applier, "COMMANDS_S_MAX", 0)
    monkeypatch.setattr(applier.Applier, "apply", counting)
    keys = [b"%d" % number for number in range(32)]
    async with cluster(1) as made:
        assert await batch(made.node(0), sets(keys, b"v")) == []
        assert [await value_of(made.node(0), key) for key in keys] == [b"v"] * 32
    assert max(given for given, _ in counts) > max(applied for _, applied in counts) == 1


@pytest.mark.parametrize(("size", "pauses"), [(KIB, False), (512 * KIB, True)])
@virtual_time
async def test_a_large_transaction_is_not_checked_and_proposed_in_one_callback(size, pauses):
    """A small one does not wait."""
    async with cluster(1) as made:
        request, node = kv_pb2.TransactRequest(then=sets([b"k"], bytes(size))), made.node(0)
        await put(node, b"k", b"")
        transaction = asyncio.ensure_future(node.gateway.transact(request, soon(node)))
        await asyncio.sleep(0)
        assert bool(node.replication.admission.pending_commands) != pauses
        assert (await transaction).succeeded


@virtual_time
async def test_a_reply_has_fewer_changes_if_they_have_many_entries():
    """The gateway decodes it in one callback. By their size, all would fit."""
    group = group_of_partition(partition_of(b"{a}", PARTITIONS))
    async with cluster(1) as made:
        await declare(node := made.node(0))
        history = node.leader_side.service._history
        await history.read(HistoryRequest(groups=[group]))
        assert await batch(node, sets(keys_of(64), TAGS)) == []
        (read,) = (await history.read(HistoryRequest(groups=[group], after=[0]))).groups
    assert (read.revision, len(read.changes)) == (64, 32)


@virtual_time
async def test_the_entries_of_a_unique_index_are_not_looked_up_one_by_one(monkeypatch):
    """Their lookups have no pause in between."""
    single, get = [], StagedBatch.get

    def counting(staged, key):
        if not isinstance(staged._reader, StagedBatch) and key not in staged._cache and key not in staged.changes:
            single.append(key[0])
        return get(staged, key)

    async with cluster(1) as made:
        node, definition = made.node(0), {"name": "i", "fields": ["t"], "unique": True}
        await node.indexes.create(indexes_pb2.CreateIndexRequest(definition=definition), soon(node))
        await settle(node, [indexes_pb2.INDEX_STATE_READY])
        monkeypatch.setattr(StagedBatch, "get", counting)
        for value in TAGS, b'{"t":"other"}':
            assert await batch(node, sets([b"k"], value)) == []
    assert Kind.CLAIM in single
    assert single.count(Kind.INDEX) < 8


@virtual_time
async def test_small_patches_are_computed_in_slices(monkeypatch):
    """A patch takes its time even if its record has two bytes."""
    computed = counting_calls(monkeypatch, patch_results, "encode_result")
    patches = [{"patch": {"key": key, "merge": b'{"p":1}', "upsert": True}} for key in keys_of(1_000)]
    async with cluster(1) as made:
        assert await batch(made.node(0), patches) == []
    assert sum(computed.sums) == 1_000
    assert max(computed.sums) <= 2 * SLICE_WORK_MAX // PATCH_WORK


@pytest.mark.ci_variants("0")
@pytest.mark.parametrize("gateway", [0, 1, 2])
@virtual_time
async def test_the_writes_of_a_key_keep_their_order_behind_a_heavy_command(gateway):
    """The light commands of a batch do not overtake one that waits for its entries, nor is a patch added twice."""
    async with cluster(3) as made:
        await declare(node := made.node(gateway))
        count = [{"patch": {"key": b"{a}0", "add": {"n": "1"}}}]
        heavy = sets(keys_of(60), ARRAY)
        assert await batch(node, [*sets([b"{a}0"], b"{}"), *heavy, *sets([b"{a}0"], b'{"n":5}'), *count * 2]) == []
        assert await value_of(node, b"{a}0") == b'{"n":7}'
        assert await batch(node, [{"patch": {"key": key, "merge": b'{"p":1}'}} for key in keys_of(60)]) == []
        assert json.loads(await value_of(node, b"{a}59")) == json.loads(ARRAY) | {"p": 1}


@pytest.mark.parametrize(("key", "waits"), [(b"{a}0", True), (b"{a}other", False)])
@virtual_time
async def test_a_transaction_does_not_lock_the_key_of_a_command_that_is_being_derived(key, waits):
    """The command would meet the lock and be derived again, for as long as such transactions keep coming."""
    async with cluster(1) as made:
        await declare(node := made.node(0))
        partition, preparations = partition_of(b"{a}", PARTITIONS), node.replication.proposals.preparations
        home = next(each for each in (b"b", b"c", b"d", b"e") if partition_of(each, PARTITIONS) != partition)
        run_slice, preparations._run_slice = preparations._run_slice, lambda: None
        heavy = asyncio.ensure_future(batch(node, sets(keys_of(60), ARRAY)))
        await eventually(lambda: preparations.by_group)
        request = kv_pb2.TransactRequest(then=sets([home, key], b"{}"))
        transaction = asyncio.ensure_future(node.gateway.transact(request, soon(node)))
        await pass_time(0.2)
        assert transaction.done() != waits
        preparations._run_slice = run_slice
        run_slice()
        assert (await heavy, (await transaction).succeeded) == ([], True)
        assert await value_of(node, key) == b"{}"


@virtual_time
async def test_entries_with_long_keys_are_written_and_deleted_in_slices(written):
    """An engine write has a slice, and the record that ends it."""
    async with cluster(1) as made:
        await declare(node := made.node(0))
        assert await batch(node, sets(LONG_KEYS, TAGS)) == []
        request = kv_pb2.DeleteRangeRequest(prefix=b"{a}")
        while token := (await node.gateway.delete_range(request, soon(node))).next_page_token:
            request.page_token = token
    assert sum(written) > 24 * MIB
    assert max(written) < SLICE_WORK_MAX + MIB


@pytest.mark.parametrize("home", [b"{a}", b"b", b"c"])
@virtual_time
async def test_the_entries_of_a_transaction_are_written_in_slices(written, home):
    """Its records change in one engine write, in the home or as a part."""
    patches = [{"patch": {"key": key, "merge": b'{"t":1}'}} for key in LONG_KEYS]
    async with cluster(1) as made:
        await declare(node := made.node(0))
        for then in sets(LONG_KEYS, TAGS), patches:
            request = kv_pb2.TransactRequest(then=sets([home], b"{}") + then)
            assert (await node.gateway.transact(request, soon(node))).succeeded
    assert sum(written) > 24 * MIB
    assert max(written) < 2 * SLICE_WORK_MAX


@virtual_time
async def test_a_batch_whose_entries_would_pass_the_reserve_is_refused():
    """It has 120 kB and would write 12 MiB. Single records are accepted until the disk is short, and can be deleted."""
    async with cluster(1, sizes=[8 * MIB]) as made:
        await declare(node := made.node(0))
        assert set(await batch(node, sets(LONG_KEYS, TAGS))) == {"DISK_FULL"}
        with pytest.raises(Overloaded, match="disk"):  # noqa: PT012
            for key in LONG_KEYS:
                await put(node, key, TAGS)
        assert DISK_RESERVE_BYTES // 2 < (await made.machines[0].device.disk_space()).free_bytes < 3 * MIB
        assert await remove(node, LONG_KEYS[0])


@virtual_time
async def test_a_build_and_a_drop_are_sliced_by_their_work(derived, written):
    """Neither the arrays that a step derives nor the long keys of its entries show in the size of its command."""
    async with cluster(1) as made:
        node = made.node(0)
        assert (
            await batch(node, sets(keys_of(64), ARRAY) + sets([b"{a}z" + key[4:] for key in LONG_KEYS[:10]], TAGS))
            == []
        )
        await declare(node)
        await node.indexes.drop(indexes_pb2.DropIndexRequest(name="i"), soon(node))
        await settle(node, [])
    assert sum(derived.sums) == 74
    assert max(derived.sums) <= ARRAYS_PER_SLICE + 1
    assert sum(written) > 10 * MIB
    assert max(written) < SLICE_WORK_MAX + MIB


@pytest.mark.exhaustive
@virtual_time
async def test_a_scrub_pauses_between_the_indexes_of_a_record(derived):
    """And it still verifies each record in each index, and each entry."""
    async with cluster(1) as made:
        await declare(node := made.node(0), *(f"i{number}" for number in range(32)))
        assert await batch(node, sets(keys_of(5), ARRAY)) == []
        engine, records, findings = made.machines[0].engine, 0, []
        derived.sums.clear()
        group = group_of_partition(partition_of(b"{a}", PARTITIONS))
        for step in steps_of(check_group, engine, Sweep(group)):
            records, findings = records + step.records, [*findings, *step.findings]
            await asyncio.sleep(0)
    assert (findings, sum(derived.sums)) == ([], 5 * 32)
    assert 5 * 32 * 10 < records < 5 * 32 * 10 + 20
    assert max(derived.sums) <= ARRAYS_PER_SLICE + 1


@virtual_time
async def test_all_users_of_a_partial_index_pause_within_its_filter(monkeypatch):
    """One record can take seconds. A build is taken up again after a restart, so it would stop the cluster for good."""
    tested, values_at = Tally(), evaluation.values_at

    def counting(*arguments):
        for value in values_at(*arguments):
            tested.add(1)
            yield value

    monkeypatch.setattr(evaluation, "values_at", counting)
    value = json.dumps({"t": 1, "cells": [0] * 1_999}).encode()
    wanted = json.dumps({"cells": {"$in": [[100, number] for number in range(60)]}})
    async with cluster(1) as made:
        await put(node := made.node(0), b"k", value)
        definition = {"name": "i", "fields": ["t"], "filter": wanted}
        await node.indexes.create(indexes_pb2.CreateIndexRequest(partial_definition=definition), soon(node))
        await settle(node, [indexes_pb2.INDEX_STATE_READY])
        assert {each.damage_found async for each in node.scrubber.scrub(0)} == {0}
        await put(node, b"k", value)
        assert await batch(node, [{"patch": {"key": b"k", "merge": b'{"t":2}'}}]) == []
    assert sum(tested.sums) == 5 * 2_000  # a build without entries tests twice, to learn why it has none
    assert max(tested.sums) < 400


@virtual_time
async def test_a_leader_that_gives_up_its_partition_drops_the_waiting_commands(derived):
    """The gateway repeats them at the next leader."""
    async with cluster(3) as made:
        await declare(node := made.node(0))
        group = group_of_partition(partition_of(b"{a}", PARTITIONS))
        leader = next(made.node(number) for number in range(3) if group in made.led_by(number))
        heavy = asyncio.ensure_future(batch(node, sets(keys_of(96), ARRAY)))
        preparations, replica = (
            leader.replication.proposals.preparations,
            leader.replication.replica_set.replicas[group],
        )
        run_slice, preparations._run_slice = preparations._run_slice, lambda: None
        await eventually(lambda: preparations.by_group)
        leader.replication.transfers.set_leadership_blocker(DRAINING, True)
        await eventually(lambda: not replica.is_leader)
        run_slice()
        assert (preparations.by_group, await heavy) == ({}, [])
        assert await value_of(node, b"{a}95") == ARRAY
    assert sum(derived.sums) <= 96 + ARRAYS_PER_SLICE + 1


def test_a_projection_can_pause_at_each_level_of_a_record():
    """Each level parses nearly the whole value again."""
    value = b'{"a":' * 30 + b'{"b":1,"c":"%b"}' % (b"x" * 100_000) + b"}" * 30
    work = list(project_row(StoredRecord(value, 1, 1).encode(), chosen_by(["a." * 30 + "b"])))
    assert sum(work) > 30 * 100_000
    assert max(work) < 2 * 100_000


def test_a_slice_evicts_small_changes_by_their_number():
    """One large change pushes thousands of them out of the history, and each is a read and a delete."""
    engine, state, filling = MemoryEngine(), GroupState(revision=2_000, history_until_ms=1), WriteBatch()
    history = History(1, state)
    for revision in range(1, 2_001):
        history.record(revision, b"k", b"", bytes(900), NO_EXPIRIES, StagedBatch(engine, filling))
    engine.write(filling)
    state.history_bytes += HISTORY_BYTES_MAX
    staged = StagedBatch(engine, WriteBatch())
    staged.pause_at_work = SLICE_WORK_MAX
    assert not history.evict(2_000, staged)
    assert 0 < len(staged.changes) < 600
