"""The commands of a batch with an ID go on together, and neither a slow partition nor a repetition disturbs that."""

import asyncio
from dataclasses import replace

import pytest
from support.small_cluster import PARTITIONS, REQUEST_LOST, small_cluster
from support.transacting import declare, value
from support.virtual_time import pass_time, virtual_time

from ringhold.api._internal.wire.commands import ANCHOR_WANTED, MUTATIONS_PER_COMMAND_MAX
from ringhold.api.errors import Reason
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.transactions import claiming_writes
from ringhold.ring.feature_levels import FINDS_ANCHOR_LEVEL
from ringhold.ring.hashing import partition_of

pytestmark = pytest.mark.long

both_levels = pytest.mark.parametrize("level", [FINDS_ANCHOR_LEVEL - 1, FINDS_ANCHOR_LEVEL])


def users(keys):
    return [{"set": {"key": key, "value": b'{"e": "%b"}' % key}} for key in keys]


async def send(cluster, operations, through="a"):
    request = kv_pb2.BatchRequest(operations=operations, request_id=b"id")
    return (await cluster.nodes[through].gateway.batch(request, cluster.deadline)).results


def long_keys(cluster, node_id):
    """Keys for two commands of one partition."""
    tag = cluster.key_at(node_id)
    return [b"{%b}%d" % (tag, number) for number in range(MUTATIONS_PER_COMMAND_MAX + 1)]


@both_levels
@pytest.mark.parametrize(("per_command", "rounds"), [(MUTATIONS_PER_COMMAND_MAX, 1), (10, 2)])
@virtual_time
async def test_all_partitions_share_their_claims(level, per_command, rounds, monkeypatch):
    """The gateway knows no log time of most. If they have several commands, the followers share a second attempt."""
    for module in ("api._internal.wire.commands", "node.gateway.batches"):
        monkeypatch.setattr(f"ringhold.{module}.MUTATIONS_PER_COMMAND_MAX", per_command)
    shared = []
    run_together = claiming_writes.ClaimingWrites._run_together

    def counting(self, plans, deadline):
        shared.append(sum(len(each.wanted_claims) for each in plans))
        return run_together(self, plans, deadline)

    monkeypatch.setattr(claiming_writes.ClaimingWrites, "_run_together", counting)
    async with small_cluster() as cluster:
        cluster.topology = replace(cluster.topology, feature_level=level)
        await declare(cluster)
        operations = users(b"user/%d" % number for number in range(20 * PARTITIONS))
        versions = [each.set.version for each in await send(cluster, operations)]
        assert (len(shared), sum(shared), all(versions)) == (rounds, len(operations), True)
        assert [each.set.version for each in await send(cluster, operations, through="b")] == versions


@both_levels
@virtual_time
async def test_a_partition_that_does_not_answer_fails_no_other(level):
    async with small_cluster() as cluster:
        cluster.topology = replace(cluster.topology, feature_level=level)
        cluster.hang("c", REQUEST_LOST)
        keys = [*long_keys(cluster, "a"), *long_keys(cluster, "b"), cluster.key_at("c")]
        *healthy, lost = await send(cluster, users(keys))
        assert all(each.set.version for each in healthy)
        assert lost.error.reason == Reason.NO_QUORUM


@both_levels
@virtual_time
async def test_followers_do_not_run_under_the_id_of_another_batch(level):
    async with small_cluster() as cluster:
        cluster.topology = replace(cluster.topology, feature_level=level)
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
