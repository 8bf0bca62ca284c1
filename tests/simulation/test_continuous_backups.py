"""Journals and modes on simulated nodes (P20). The mixed workload has them too, with all other features."""

import asyncio
from contextlib import suppress

import pytest
from simulation.checkers.index_ledger import GROUPS, group_of
from simulation.checkers.stored_state import rows_of_kind
from simulation.workloads.journal_workload import FROZEN, NORMAL, STANDBY
from simulation.workloads.mixed_run import run_mixed
from simulation.workloads.standby_scripts import draw_for_standby, rivals_share_a_standby
from simulation.world.machines import PARTITIONS
from support.simulated_cluster import cluster, put, value_of
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.api.backup.snapshots import records_in_page
from ringhold.api.errors import Conflict, ReadOnly, Reason, RingholdError, Unavailable
from ringhold.api.proto.ringhold.v1 import backups_pb2 as pb2
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.cluster.peers.exchange import RequestLost
from ringhold.node.control.backups.leader import BackupLeader
from ringhold.node.requests.router.peer_service import in_task
from ringhold.node.state.statemachine import consistent_snapshots, journals
from ringhold.node.state.statemachine.modes import SLOTS_MAX
from ringhold.node.state.storage.keyspace import Kind
from ringhold.ring.topology import partition_of_group

pytestmark = pytest.mark.long

KEYS = {group_of(key): key for key in (b"k%d" % number for number in range(100))}
"""One in each group."""


def soon(node):
    return node._clock.now() + 10


async def begin(node, number=0, lease_ms=0):
    """Returns a journal, whose instant has ended."""
    request = pb2.BeginInstantRequest(request_id=bytes([number]) * 16, lease_ms=lease_ms, begins_journal=True)
    journal = (await node.backups.begin(request, soon(node))).instant
    await node.backups.end(pb2.EndInstantRequest(instant=journal), soon(node))
    return journal


async def take_point(node, journal):
    request = pb2.TakePointRequest(journal=journal, kept_from=[0] * PARTITIONS)
    return (await node.backups.take_point(request, soon(node))).point


async def change(node, kind, step, caller=0, **fields):
    mode = pb2.ClusterMode(kind=kind, step=step, request_id=bytes([caller]) * 16, **fields)
    await node.backups.change_mode(pb2.ChangeModeRequest(mode=mode), soon(node))


async def advance(node, step, caller=0):
    mode = pb2.ClusterMode(kind=STANDBY, step=step, request_id=bytes([caller]) * 16)
    return (await node.backups.advance_standby(pb2.AdvanceStandbyRequest(mode=mode), soon(node))).lasting_keys


async def copy(node, step, version, ttl_ms=0):
    """A batch for a standby. The version 0 deletes."""
    records = [
        {"key": key, "value": b"%d" % version, "version": version, "create_version": 1, "ttl_ms": ttl_ms}
        for key in KEYS.values()
    ]
    request = pb2.RestoreRecordsRequest(records=records, overwrite=True, standby_step=step)
    return await node.backups.restore(request, soon(node))


async def refusing_groups(node):
    outcomes = await asyncio.gather(*(put(node, KEYS[group]) for group in GROUPS), return_exceptions=True)
    assert all(isinstance(each, int | ReadOnly) for each in outcomes)
    return tuple(group for group, outcome in zip(GROUPS, outcomes, strict=True) if isinstance(outcome, ReadOnly))


async def reason_of(call):
    with pytest.raises(RingholdError) as raised:
        await call
    return raised.value.reason


@pytest.mark.exhaustive
@pytest.mark.parametrize("seed", range(2))
def test_rivals_share_a_standby_under_faults(seed):
    """Each step has one owner, and no batch is applied after a later step."""
    result = run_mixed(draw_for_standby(seed), rivals_share_a_standby)
    assert not result.violations, result.describe()
    assert result.counts["late batch refused"]
    assert result.counts["batch of a standby applied"]


@virtual_time
async def test_a_standby_takes_only_the_batches_of_its_step():
    """So a late one neither undoes a later point, nor replaces what an application writes after the promotion."""
    async with cluster(1) as made:
        node = made.node(0)
        await change(node, STANDBY, 1)
        await node.backups.prepare_restore(pb2.PrepareRestoreRequest(revisions=[99], restore_id=bytes(16)), soon(node))
        assert (await copy(node, 1, version=5)).restored == PARTITIONS
        assert await refusing_groups(node) == GROUPS
        assert await advance(node, 2) == PARTITIONS
        for step, version in ((0, 6), (1, 6), (1, 0), (3, 6)):
            assert await reason_of(copy(node, step, version)) == Reason.READ_ONLY
        assert {await value_of(node, key) for key in KEYS.values()} == {b"5"}
        await copy(node, 2, version=0)
        assert await advance(node, 3) == 0

        await change(node, NORMAL, 4)
        assert await refusing_groups(node) == ()
        for step in (3, 4):
            assert await reason_of(copy(node, step, version=7)) == Reason.READ_ONLY
            assert await reason_of(advance(node, step + 1)) == Reason.MODE_CHANGED
        assert {await value_of(node, key) for key in KEYS.values()} == {b"v"}


@virtual_time
async def test_one_of_three_rivals_gets_a_step():
    """Also of two that want the same mode. Only the winner can repeat its call."""
    kinds = (STANDBY, STANDBY, NORMAL)
    async with cluster() as made:
        winners = []
        for _ in range(2):
            calls = (change(made.node(caller), kind, 1, caller) for caller, kind in enumerate(kinds))
            errors = await asyncio.gather(*calls, return_exceptions=True)
            assert [each.reason for each in errors if each] == [Reason.MODE_CHANGED] * 2
            winners.append(errors.index(None))
        assert winners[0] == winners[1]
        assert await refusing_groups(made.node(0)) == (() if kinds[winners[0]] == NORMAL else GROUPS)


@pytest.mark.ci_variants("0-2-1")
@pytest.mark.parametrize(("reached", "kind", "step"), [(0, FROZEN, 1), (3, FROZEN, 1), (3, NORMAL, 2)])
@virtual_time
async def test_a_gateway_may_die_while_it_changes_the_mode(reached, kind, step, monkeypatch):
    """A point shows which partitions are frozen. The same change or the next one ends that, and late commands don't."""
    async with cluster() as made:
        peers, survivor = made.node(0).backups._peers, made.node(1)
        journal = await begin(survivor)
        ask_leader = peers.ask_leader
        unsent = {}

        async def ask_some(group, instant, deadline, command):
            if group in GROUPS[reached:]:
                unsent[group] = command
                await asyncio.Event().wait()
            return await ask_leader(group, instant, deadline, command)

        monkeypatch.setattr(peers, "ask_leader", ask_some)
        made.machines[0].process.run(asyncio.ensure_future, change(made.node(0), FROZEN, 1))
        await pass_time(0.5)
        made.machines[0].crash(0.0, silently=False)
        assert await refusing_groups(survivor) == GROUPS[:reached]
        assert sum(each.frozen_step for each in (await take_point(survivor, journal)).partitions) == reached

        await change(survivor, kind, step)
        refusing = GROUPS if kind == FROZEN else ()
        assert await refusing_groups(survivor) == refusing
        for group in GROUPS[reached:]:
            await survivor.backups._peers.ask_leader(group, b"", soon(survivor), unsent[group])
        assert await refusing_groups(survivor) == refusing


@pytest.mark.parametrize("cause", ["call", "lease", "intervals", "full disk", "standby"])
@virtual_time
async def test_a_journal_that_ends_leaves_no_rows(cause, monkeypatch):
    """Its next point fails, so that the follower knows of the gap."""
    monkeypatch.setattr(journals, "INTERVALS_MAX", 0)
    monkeypatch.setattr(consistent_snapshots, "FULL_DISK_BYTES_MAX", 1)
    async with cluster(1) as made:
        node = made.node(0)

        def rows():
            return sum(len(rows_of_kind(made.machines[0].engine, Kind.PRESERVED, group)) for group in GROUPS)

        journal = await begin(node, lease_ms=1_000 if cause == "lease" else 0)
        assert await refusing_groups(node) == ()
        assert rows() == PARTITIONS
        match cause:
            case "call":
                await node.backups.end_journal(pb2.EndJournalRequest(journal=journal), soon(node))
            case "intervals":
                assert await reason_of(take_point(node, journal)) == Reason.JOURNAL_LOST
            case "full disk":
                node.replication.set_disk_full(True)
            case "standby":
                await change(node, STANDBY, 1)
        await eventually(lambda: not rows())
        reading = node.backups.read_journal(pb2.ReadJournalRequest(journal=journal), soon(node))
        assert await reason_of(reading) == await reason_of(take_point(node, journal)) == Reason.JOURNAL_LOST


@virtual_time
async def test_a_beginning_that_fails_leaves_no_journal(monkeypatch):
    """Nobody knows its id, so it would take one of the few places until the end of its lease."""
    async with cluster(1) as made:
        node = made.node(0)
        handlers = node.peer_service.handlers

        async def lose_reply(sent):
            await node.backups._leader.release(sent)
            raise RequestLost("a test")

        with monkeypatch.context() as patch:
            patch.setitem(handlers, "release", in_task(lose_reply))
            request = pb2.BeginInstantRequest(request_id=b"f" * 16, begins_journal=True)
            with pytest.raises(Unavailable):
                await node.backups.begin(request, node._clock.now() + 1)
        await pass_time(1)
        for number in range(journals.JOURNALS_MAX):
            await begin(node, number)
        with pytest.raises(Conflict, match="at most 4 continuous backups"):
            await begin(node, journals.JOURNALS_MAX)


@pytest.mark.ci_variants("0.25-1-1", "5-1-1")
@pytest.mark.parametrize(
    ("sync_s", "slow", "nodes"),
    [
        (0.25, 1, 1),
        (5, 1, 1),
        (0.8, 2, 4),
        pytest.param(2, 2, 4, marks=pytest.mark.exhaustive),
        pytest.param(2.5, 3, 3, marks=pytest.mark.exhaustive),
    ],
)
@virtual_time
async def test_slow_commits_stop_neither_backups_nor_points(sync_s, slow, nodes):
    """Also if only some leaders are slow, and the gateway is not among them. Writes go on meanwhile."""
    async with cluster(nodes) as made:
        node = made.node(nodes - 1)
        for machine in made.machines[:slow]:
            machine.engine.ends_sync_within = None
            machine.engine._before_sync = lambda: pass_time(sync_s)

        async def as_a_client(call, request):
            for attempt_s in (6, 12, 24, 48):
                with suppress(Unavailable, TimeoutError):
                    return await asyncio.wait_for(call(request, node._clock.now() + attempt_s), attempt_s)
            pytest.fail(f"{call.__name__} has failed in all attempts")

        async def write(key):
            while True:
                with suppress(RingholdError):
                    await put(node, key)
                await pass_time(sync_s / 2)

        async with asyncio.TaskGroup() as tasks:
            writers = [tasks.create_task(write(key)) for key in KEYS.values()]
            plain = await as_a_client(node.backups.begin, pb2.BeginInstantRequest(request_id=b"p" * 16))
            await as_a_client(node.backups.keep, pb2.KeepInstantRequest(instant=plain.instant))
            base = await as_a_client(
                node.backups.begin, pb2.BeginInstantRequest(request_id=bytes(16), begins_journal=True)
            )
            request = pb2.TakePointRequest(journal=base.instant, kept_from=[0] * PARTITIONS)
            assert len((await as_a_client(node.backups.take_point, request)).point.partitions) == PARTITIONS
            for writer in writers:
                writer.cancel()


@pytest.mark.ci_variants("gateway")
@pytest.mark.parametrize("lost", ["gateway", "leader", "call"])
@virtual_time
async def test_a_long_hold_ends_soon_after_its_attempt_is_lost(lost, monkeypatch):
    """The gateway remembers slow commits, although the cluster is fast again."""
    hold = BackupLeader.hold

    async def stall_in_one(leader, sent):
        reply = await hold(leader, sent)
        if sent.hold.groups and leader._replica_set is made.node(1).replication.replica_set:
            await asyncio.Event().wait()
        return reply

    monkeypatch.setattr(BackupLeader, "hold", stall_in_one)
    async with cluster() as made:
        gateway, held = made.node(0), made.node(2).replication.proposals.holds.by_group
        gateway.backups._coordinator._commit_s = 20
        beginning = gateway.backups.begin(pb2.BeginInstantRequest(request_id=bytes(16)), gateway._clock.now() + 60)
        call = made.machines[0].process.run(asyncio.ensure_future, beginning)
        await pass_time(3)
        numbers = {each.number for each in held.values()}
        assert numbers
        if lost == "call":
            call.cancel()
        else:
            made.machines[lost == "leader"].crash(0.0, silently=True)
        await pass_time(2.1)
        assert numbers.isdisjoint(each.number for each in held.values())


@pytest.mark.parametrize("stops_expiry", [False, True])
@virtual_time
async def test_records_of_a_standby_outlive_their_ttls_until_it_is_promoted(stops_expiry):
    """Reads, scans and instants agree. They expire under a mode without the flag, as level 3 has stored it."""
    async with cluster(1) as made:
        node, group = made.node(0), GROUPS[0]

        async def found():
            scanned = await node.gateway.scan(kv_pb2.ScanRequest(prefix=b"k"), soon(node))
            instant = (await node.backups.begin(pb2.BeginInstantRequest(request_id=bytes(16)), soon(node))).instant
            request = pb2.ReadInstantRequest(instant=instant, partition=partition_of_group(group))
            page = await node.backups.read(request, soon(node))
            assert all(each.expires_ms > page.log_time_ms for each in records_in_page(page))
            (read,) = await asyncio.gather(value_of(node, KEYS[group]), return_exceptions=True)
            return {len(scanned.records) // PARTITIONS, len(page.keys), int(read == b"5")}

        await change(node, STANDBY, 1, stops_expiry=stops_expiry)
        await node.backups.prepare_restore(pb2.PrepareRestoreRequest(revisions=[99], restore_id=bytes(16)), soon(node))
        await copy(node, 1, version=5, ttl_ms=500)
        await pass_time(2)
        await change(node, STANDBY, 2, stops_expiry=stops_expiry)
        assert await found() == {int(stops_expiry)}
        await change(node, NORMAL, 3)
        assert await found() == {0}
        await eventually(lambda: not node.groups.state_machine(group).state.keys)


@virtual_time
async def test_slots_are_limited():
    async with cluster(1) as made:
        node = made.node(0)

        async def record(slot, created_ms, journal=b""):
            request = pb2.RecordPointRequest(slot=slot, created_ms=created_ms, journal=journal)
            await node.backups.record_point(request, soon(node))
            return set((await node.backups.get_mode(pb2.GetModeRequest(), soon(node))).journals_by_slot)

        assert await record("", 1) == {"unnamed"}
        for name in ("first", "renamed"):
            assert await record(name, 2, bytes(32)) == {name}
        assert await record("renamed", 0) == set()
        for wrong in (("a\n", 1, bytes(32)), ("a" * 201, 1, bytes(32)), ("a", 1, b"short")):
            assert await reason_of(record(*wrong)) == Reason.ARGUMENT_INVALID
        kept = [await record(str(number), 3, bytes([number]) * 32) for number in range(SLOTS_MAX + 1)][-1]
        assert kept == {str(number + 1) for number in range(SLOTS_MAX)}
