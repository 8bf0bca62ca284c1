"""The commands of a batch with an ID go on together, and neither a slow partition nor a repetition disturbs that."""

import asyncio

import pytest
from support.small_cluster import PARTITIONS, REPLY_LOST, REQUEST_LOST, small_cluster
from support.transacting import declare, lose, states, transact, value
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.api.errors import Reason
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.wire.commands import ANCHOR_WANTED, MUTATIONS_PER_COMMAND_MAX
from ringhold.node.requests.transactions import claiming_writes
from ringhold.ring.hashing import partition_of

pytestmark = pytest.mark.long


def users(keys):
    return [{"set": {"key": key, "value": b'{"e": "%b"}' % key}} for key in keys]


async def send(cluster, operations, through="a", within_s=10):
    request = kv_pb2.BatchRequest(operations=operations, request_id=b"id")
    return (await cluster.nodes[through].gateway.batch(request, cluster.clock.now() + within_s)).results


def long_keys(cluster, node_id):
    """Keys for two commands of one partition."""
    tag = cluster.key_at(node_id)
    return [b"{%b}%d" % (tag, number) for number in range(MUTATIONS_PER_COMMAND_MAX + 1)]


@pytest.mark.parametrize(("per_command", "rounds"), [(MUTATIONS_PER_COMMAND_MAX, 1), (10, 2)])
@virtual_time
async def test_all_partitions_share_their_claims(per_command, rounds, monkeypatch):
    """The gateway knows no log time of most. If they have several commands, the followers share a second attempt."""
    for module in ("core.wire.commands", "node.requests.gateway.batches"):
        monkeypatch.setattr(f"ringhold.{module}.MUTATIONS_PER_COMMAND_MAX", per_command)
    shared = []
    run_together = claiming_writes.ClaimingWrites._run_together

    def counting(self, plans, deadline):
        shared.append(sum(len(each.wanted_claims) for each in plans))
        return run_together(self, plans, deadline)

    monkeypatch.setattr(claiming_writes.ClaimingWrites, "_run_together", counting)
    async with small_cluster() as cluster:
        await declare(cluster)
        operations = users(b"user/%d" % number for number in range(20 * PARTITIONS))
        versions = [each.set.version for each in await send(cluster, operations)]
        assert (len(shared), sum(shared), all(versions)) == (rounds, len(operations), True)
        assert [each.set.version for each in await send(cluster, operations, through="b")] == versions


@virtual_time
async def test_a_partition_that_does_not_answer_fails_no_other():
    async with small_cluster() as cluster:
        cluster.hang("c", REQUEST_LOST)
        keys = [*long_keys(cluster, "a"), *long_keys(cluster, "b"), cluster.key_at("c")]
        *healthy, lost = await send(cluster, users(keys))
        assert all(each.set.version for each in healthy)
        assert lost.error.reason == Reason.NO_QUORUM


@virtual_time
async def test_followers_do_not_run_under_the_id_of_another_batch():
    async with small_cluster() as cluster:
        reused, fresh = long_keys(cluster, "b"), long_keys(cluster, "c")
        assert partition_of(reused[0], PARTITIONS) != partition_of(fresh[0], PARTITIONS)
        await send(cluster, users(reused[:1]))
        reasons = [each.error.reason for each in await send(cluster, users([*reused, *fresh]))]
        assert reasons == [Reason.REQUEST_ID_REUSED] * len(reused) + [""] * len(fresh)
        assert await value(cluster, reused[-1]) is None


@virtual_time
async def test_the_commands_under_one_id_have_one_anchor_although_they_run_at_different_times():
    """The Python client asks for the anchors, and repeats all commands of a partition with the first."""
    async with small_cluster() as cluster:
        operations, gate = users(long_keys(cluster, "a")), cluster.nodes["a"].gate
        gate.close()
        sending = asyncio.create_task(send(cluster, operations))
        await pass_time(0.1)
        gate.open()
        await sending
        for each in operations:
            each["set"]["anchor"] = ANCHOR_WANTED
        assert len({each.error.metadata["anchor"] for each in await send(cluster, operations)}) == 1


def fill_disk(cluster, node_id):
    cluster.nodes[node_id].replication._support.is_disk_full = True


@virtual_time
async def test_at_a_full_disk_a_locked_key_fails_only_its_own_command():
    """The commands get their notes after all trials have ended, so a trial must not wait for a lock."""
    async with small_cluster() as cluster:
        *free, locked = keys = long_keys(cluster, "c")
        await cluster.store(*(kv_pb2.SetRequest(key=key) for key in keys))
        lose(cluster, "decide", REQUEST_LOST)
        locking = asyncio.create_task(transact(cluster, then=users([cluster.key_at("b"), locked])))
        await eventually(lambda: any(each.prepared_parts for each in states(cluster)))
        fill_disk(cluster, "c")
        results = await send(cluster, [{"delete": {"key": key}} for key in keys], through="c", within_s=0.5)
        assert [each.delete.existed for each in results] == [True] * len(free) + [False]
        locking.cancel()


@virtual_time
async def test_a_trial_that_is_lost_leaves_no_doubt():
    """In doubt, the router would repeat a refused trial until the deadline, and leave the deletes no time."""
    async with small_cluster() as cluster:
        first, *stored = long_keys(cluster, "c")
        await cluster.store(*(kv_pb2.SetRequest(key=key) for key in stored))
        fill_disk(cluster, "c")
        await eventually(lambda: cluster.nodes["a"].router.proposals.is_any_disk_full)
        faults = iter([REPLY_LOST])
        cluster.request_faults = lambda _, __, request: next(faults, None) if request.HasField("propose") else None
        began_at = cluster.clock.now()
        *refused, last = await send(cluster, [*users([first]), *({"delete": {"key": key}} for key in stored)])
        assert {each.error.reason for each in refused} == {Reason.DISK_FULL}
        assert last.delete.existed
        assert cluster.clock.now() - began_at < 5
