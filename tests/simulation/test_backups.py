"""Backups on simulated nodes: one test for each event that an instant must survive."""

import asyncio
from contextlib import suppress

import pytest
from simulation.checkers.backup_ledger import backed_up_in
from simulation.checkers.stored_state import rows_of_kind
from simulation.workloads.backup_scripts import backup_outlasts_a_restore, draw_for_backups
from simulation.workloads.mixed_run import run_mixed
from simulation.world.machines import PARTITIONS
from support.simulated_cluster import cluster, put, remove
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.api.errors import Compacted, Conflict, InvalidRequest, Reason, RingholdError, Unavailable
from ringhold.api.proto.ringhold.v1 import auth_pb2, indexes_pb2, kv_pb2
from ringhold.api.proto.ringhold.v1 import backups_pb2 as pb2
from ringhold.core.wire.access import operations_of
from ringhold.node.cluster.replication import sweeps
from ringhold.node.control.backups.leader import BackupLeader
from ringhold.node.control.backups.pages import BackupPageReader
from ringhold.node.state.statemachine import consistent_snapshots
from ringhold.node.state.storage.keyspace import Kind
from ringhold.ring.access import AccessRules

pytestmark = pytest.mark.long

KEYS = [b"k%02d" % number for number in range(24)]


def soon(node):
    return node._clock.now() + 10


async def load(node):
    await node.gateway.batch(kv_pb2.BatchRequest(operations=[{"set": {"key": key}} for key in KEYS]), soon(node))


async def begin(node, number=0, lease_ms=0):
    request = pb2.BeginInstantRequest(request_id=bytes([number]) * 16, lease_ms=lease_ms)
    return await node.backups.begin(request, soon(node))


async def read(node, begun, prefix=b""):
    records = {}
    for partition in range(PARTITIONS):
        request = pb2.ReadInstantRequest(instant=begun.instant, partition=partition, prefix=prefix)
        while True:
            page = await node.backups.read(request, soon(node))
            records |= {each.key: each for each in backed_up_in(page)}
            if not page.next_after:
                break
            request.after = page.next_after
    return records


async def restore(node, records, revisions=(), overwrite=False):
    if revisions:
        request = pb2.PrepareRestoreRequest(revisions=revisions, restore_id=bytes(16))
        await node.backups.prepare_restore(request, soon(node))
    return await node.backups.restore(pb2.RestoreRecordsRequest(records=records, overwrite=overwrite), soon(node))


@pytest.mark.exhaustive
def test_a_backup_outlasts_a_restore():
    """All checkers pass in the script that exposes the planted bugs of backups (P17)."""
    result = run_mixed(draw_for_backups(0), backup_outlasts_a_restore)
    assert not result.violations, result.describe()
    for met in ("backup checked", "records restored", "records renumbered"):
        assert result.counts[met], met


@pytest.mark.ci_variants("answer-0-False", "hold-0-True", "release-1-False", "read-1-True")
@pytest.mark.parametrize("silently", [pytest.param(False, marks=pytest.mark.long), True])
@pytest.mark.parametrize("victim", [0, pytest.param(1, marks=pytest.mark.long)])
@pytest.mark.parametrize(
    "step",
    [(BackupLeader, "answer"), (BackupLeader, "hold"), (BackupLeader, "release"), (BackupPageReader, "read")],
    ids=lambda step: step[1],
)
@virtual_time
async def test_a_node_may_die_at_each_step(step, victim, silently, monkeypatch):
    """The gateway or another node dies after its part of a step. No hold outlasts 250 ms, and the backup is whole."""
    original, is_armed = getattr(*step), True

    async def die_afterwards(part, *arguments):
        nonlocal is_armed
        reply = await original(part, *arguments)
        if is_armed and part._replica_set is made.node(victim).replication.replica_set:
            is_armed = False
            made.machines[victim].crash(0.0, silently=silently)
            await asyncio.Event().wait()
        return reply

    async def back_up(node):
        nonlocal begun
        begun = begun or await begin(node)
        return await read(node, begun)

    monkeypatch.setattr(*step, die_afterwards)
    async with cluster() as made:
        begun, survivor = None, made.node(2)
        if victim:  # as at a gateway without a replica, which asks other nodes for pages
            service, own_id = made.node(0).backups, made.node(0).backups._router.node_id
            replicas = service._replicas_to_read
            service._replicas_to_read = lambda group: [each for each in replicas(group) if each != own_id]
        await load(survivor)
        first = made.machines[0].process.run(asyncio.ensure_future, back_up(made.node(0)))
        await eventually(lambda: not is_armed)
        await pass_time(0.25)
        assert not survivor.replication.proposals.holds.by_group
        found = await (first if victim else made.machines[2].process.run(asyncio.ensure_future, back_up(survivor)))
        assert sorted(found) == KEYS
        assert not made.failures


@virtual_time
async def test_an_instant_outlives_all_processes_and_ends_with_its_lease(monkeypatch):
    """It has the records of its moment, also by prefix, and then frees its space."""
    monkeypatch.setattr(consistent_snapshots, "STEP_ROWS_MAX", 2)
    async with cluster(1) as made:
        await load(made.node(0))
        begun = await begin(made.node(0), lease_ms=10_000)
        before = await read(made.node(0), begun)
        for key in KEYS:
            await (remove if key[-1] % 2 else put)(made.node(0), key)
            await put(made.node(0), key + b"+")
        made.machines[0].crash(0.0, silently=True)
        made.machines[0].boot()
        await eventually(lambda: made.machines[0].is_ready)
        node = made.node(0)
        assert await read(node, begun) == before
        assert sorted(await read(node, begun, b"k1")) == KEYS[10:20]
        await pass_time(12)
        for call in (read(node, begun), node.backups.keep(pb2.KeepInstantRequest(instant=begun.instant), soon(node))):
            with pytest.raises(Conflict) as raised:
                await call
            assert raised.value.reason == Reason.INSTANT_LOST
        assert not any(rows_of_kind(made.machines[0].engine, Kind.PRESERVED, group + 1) for group in range(PARTITIONS))


@virtual_time
async def test_instants_are_limited_in_number_and_on_a_full_disk():
    """A retry replaces its instant. A full disk ends only one that takes space."""
    async with cluster(1) as made:
        node = made.node(0)
        await put(node, b"k", bytes(consistent_snapshots.FULL_DISK_BYTES_MAX))
        large = await begin(node)
        await remove(node, b"k")
        for number in (1, 2, 3, 3):
            small = await begin(node, number)
        with pytest.raises(Conflict, match="at most 4 backup snapshots"):
            await begin(node, 4)
        node.replication.set_disk_full(True)
        await pass_time(1)
        assert await read(node, small) == {}
        with pytest.raises(Conflict, match="does not keep the snapshot"):
            await read(node, large)


@virtual_time
async def test_nothing_is_held_while_a_partition_has_no_leader():
    """So a cluster that has lost a quorum delays no other partition's writes for a backup."""
    async with cluster() as made:
        for machine in made.machines[1:]:
            machine.crash(0.0, silently=True)
        attempt = asyncio.ensure_future(begin(made.node(0)))
        with suppress(TimeoutError):
            await eventually(lambda: made.node(0).replication.proposals.holds.by_group, 1)
            pytest.fail("a group is held")
        with pytest.raises(Unavailable):
            await attempt


@pytest.mark.parametrize("has_other_partitions", [False, True])
@virtual_time
async def test_a_new_cluster_gets_everything_back(has_other_partitions):
    """Records with versions, TTLs and entries, definitions, and users with tokens. Later versions are higher."""
    operations = [
        {"put_role": {"name": "r", "grants": [{"right": auth_pb2.RIGHT_BACKUP}]}},
        {"put_user": {"name": "a", "roles": ["r"]}},
        {"put_user": {"name": "b", "roles": ["admin"]}},
        {"put_token": {"user": "a", "sha256": bytes(32)}},
    ]
    async with cluster(1) as made:
        node = made.node(0)
        for _ in range(2):
            await load(node)
        special = kv_pb2.SetRequest(key=b"j", value=b'{"a": 1}', indexes=[{"name": "e", "value": b"x"}], ttl_ms=60_000)
        await node.gateway.mutate(special, soon(node))
        await node.indexes.create(indexes_pb2.CreateIndexRequest(definition={"name": "d", "fields": ["a"]}), soon(node))
        await pass_time(5)  # for its build, during which an instant would call it unready
        access = node.administration.access_commands
        await access.change_access(auth_pb2.ChangeAccessRequest(operations=operations), soon(node))
        begun, rules = await begin(node), node.access_rules
        records = await read(node, begun)
        await node.backups.record(pb2.RecordBackupRequest(name="first", completed_at_ms=7), soon(node))
        assert (await node.administration.status.status(soon(node))).last_backup.name == "first"
    assert AccessRules().changed(operations_of(auth_pb2.ChangeAccessRequest.FromString(begun.access))) == rules
    assert list(begun.definitions) == [pb2.BackupDefinition(name="d", fields=["a"], rules=2)]
    revisions = [each.revision for each in begun.partitions] + [0] * has_other_partitions
    async with cluster(1) as made:
        node = made.node(0)
        with pytest.raises(InvalidRequest, match="call PrepareRestore first"):
            await restore(node, records.values())
        assert (await restore(node, records.values(), revisions)).restored == len(records)
        assert (await restore(node, records.values(), revisions)).unchanged == len(records)
        restored = await read(node, await begin(node))
        assert records[b"j"].ttl_ms - 1_000 < restored[b"j"].ttl_ms <= records[b"j"].ttl_ms
        for each in (restored[b"j"], records[b"j"]):
            each.ttl_ms = 0
        assert restored == records
        for key, record in records.items():
            assert await put(node, key) > record.version
        assert (await restore(node, records.values())).conflicts == len(records)
        assert (await restore(node, records.values(), overwrite=True)).renumbered == len(records)


@virtual_time
async def test_watchers_learn_of_a_restore():
    """They get the records of the cluster's own backup, and COMPACTED if revisions are skipped."""
    async with cluster(1) as made:
        node = made.node(0)
        await put(node, b"k", b"old")
        begun = await begin(node)
        await remove(node, b"k")
        stream = node.gateway.watches.open("")
        stream.add(kv_pb2.WatchRequest(key=b"k"))
        await stream.next_response()
        await restore(node, (await read(node, begun)).values(), [each.revision for each in begun.partitions])
        (change,) = (await stream.next_response()).changes
        assert (change.record.value, change.record.version) == (b"old", 3)
        await put(node, b"k")
        await stream.next_response()
        await restore(node, [], [1_000])
        with pytest.raises(Compacted):
            await stream.next_response()
        assert await put(node, b"k") == 1_001
        stream.close()


@virtual_time
async def test_invalid_requests_change_nothing():
    """Each gets an error, also if the records before the invalid one are valid."""
    good = pb2.BackupRecord(key=b"k", version=1, create_version=1)
    async with cluster(1) as made:
        node = made.node(0)
        backups = node.backups
        await restore(node, [], [5])
        for handler, request in (
            (backups.begin, pb2.BeginInstantRequest()),
            (backups.begin, pb2.BeginInstantRequest(request_id=bytes(16), lease_ms=2**40)),
            (backups.read, pb2.ReadInstantRequest(instant=b"short")),
            (backups.read, pb2.ReadInstantRequest(instant=bytes(32), partition=PARTITIONS)),
            (backups.record, pb2.RecordBackupRequest(name="\x1b", completed_at_ms=1)),
            (backups.prepare_restore, pb2.PrepareRestoreRequest()),
            (backups.prepare_restore, pb2.PrepareRestoreRequest(revisions=[2**63], restore_id=bytes(16))),
            (backups.prepare_restore, pb2.PrepareRestoreRequest(revisions=[9])),
            (backups.restore, pb2.RestoreRecordsRequest(records=[good, good])),
            (backups.restore, pb2.RestoreRecordsRequest(records=[good, {"key": b"l", "version": 1}])),
        ):
            with pytest.raises(RingholdError) as raised:
                await handler(request, soon(node))
            assert raised.value.reason == Reason.ARGUMENT_INVALID
        await backups.restore(pb2.RestoreRecordsRequest(records=[good], check_only=True), soon(node))
        assert await read(node, await begin(node)) == {}


@virtual_time
async def test_an_instant_counts_as_abandoned_while_nobody_renews_it(monkeypatch):
    """Once, although three nodes lead its partitions."""
    monkeypatch.setattr(sweeps, "ABANDONED_AFTER_S", 2)
    async with cluster(3) as made:
        node = made.node(0)

        async def problems_after(seconds):
            await pass_time(seconds)
            status = await node.administration.status.status(soon(node))
            return [(each.reason, each.message[:8]) for each in status.problems]

        begun = await begin(node)
        assert await problems_after(1) == []
        assert await problems_after(2.5) == [("INSTANT_ABANDONED", "1 backup")]
        await node.backups.keep(pb2.KeepInstantRequest(instant=begun.instant, lease_ms=4_000), soon(node))
        assert await problems_after(1) == []
        assert await problems_after(5) == []
