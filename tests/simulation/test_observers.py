"""What a leader notices between the two rounds that validate a query across shards."""

import pytest
from simulation.checkers.history import Completion
from simulation.checkers.serial_order import Member, Selection, Step, unexplained
from simulation.test_index_builds import settled, soon
from simulation.test_read_tokens import PREFIX, node_with_records, query
from simulation.world.loop import wait_until
from simulation.world.machines import PARTITIONS
from support.simulated_cluster import cluster
from support.virtual_time import pass_time, virtual_time

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Confirmation, ConfirmRequest, ObserveRequest
from ringhold.api.proto.ringhold.v1 import indexes_pb2, kv_pb2
from ringhold.node.cluster.replication import expiry
from ringhold.node.requests.transactions import observers


async def answer_after(node, *changes):
    """The query's range has the records with n > 0."""
    token = (await node.gateway.query(query(b"t/"), soon(node))).read_token
    request = ObserveRequest(groups=range(1, PARTITIONS + 1), read_tokens=[token], keys=[b"compared"])
    reply = await node.leader_side.observers.observe(request)
    for change in changes:
        await change
    answer = await node.leader_side.observers.confirm(ConfirmRequest(observer=reply.observer))
    return Confirmation.Name(answer).removeprefix("CONFIRMATION_")


async def write(node, key, n, **options):
    await node.gateway.mutate(kv_pb2.SetRequest(key=key, value=b'{"n": %d}' % n, **options), soon(node))


@pytest.mark.long
@virtual_time
async def test_an_observer_notices_every_change_in_its_ranges_and_no_other(monkeypatch):
    async with cluster(1) as made:
        node = await node_with_records(made)
        assert await answer_after(node, write(node, b"t/x", 0), write(node, b"u/x", 1)) == "UNCHANGED"
        assert await answer_after(node, write(node, b"t/x", 1), write(node, b"t/x", 0)) == "CHANGED"
        assert await answer_after(node, write(node, PREFIX + b"1", 1)) == "CHANGED"
        assert await answer_after(node, write(node, b"compared", 0)) == "CHANGED"

        monkeypatch.setattr(expiry, "KEYS_PER_ROUND_MAX", 0)  # the expired record stays stored
        await write(node, b"t/x", 1, ttl_ms=500)
        assert await answer_after(node) == "UNCHANGED"
        assert await answer_after(node, pass_time(2)) == "CHANGED"

        assert await answer_after(node, pass_time(observers.OBSERVER_S_MAX + 1)) == "LOST"
        with monkeypatch.context() as small:
            small.setattr(observers, "CHANGES_BYTES_MAX", 0)
            assert await answer_after(node, write(node, b"u/x", 1)) == "LOST"
        drop = node.indexes.drop(indexes_pb2.DropIndexRequest(name="n"), soon(node), None)
        assert await answer_after(node, drop, settled(node)) == "LOST"
        assert node.leader_side.observers._changes._record not in node.groups.before_write


@pytest.mark.long
@virtual_time
async def test_a_touch_is_a_change_only_once_it_has_expired_the_record(monkeypatch):
    monkeypatch.setattr(expiry, "KEYS_PER_ROUND_MAX", 0)  # an expired record stays stored
    async with cluster(1) as made:
        node = await node_with_records(made)

        async def touch(ttl_ms, key=b"t/x"):
            await node.gateway.mutate(kv_pb2.TouchRequest(key=key, ttl_ms=ttl_ms), soon(node))

        for key in (b"t/x", b"compared", b"u/x"):
            await write(node, key, 1)
            assert await answer_after(node, touch(60_000, key), touch(30_000, key), touch(0, key)) == "UNCHANGED"
        assert await answer_after(node, touch(500, b"u/x"), pass_time(2)) == "UNCHANGED"
        for renewed_ms in (60_000, 0):
            await touch(500)
            assert await answer_after(node, touch(400), touch(renewed_ms), pass_time(2)) == "UNCHANGED"
        assert await answer_after(node, write(node, b"t/x", 1, ttl_ms=60_000), touch(60_000)) == "CHANGED"
        for first_ms in (60_000, 0):
            await write(node, b"t/x", 1, ttl_ms=first_ms)
            assert await answer_after(node, touch(500), pass_time(2)) == "CHANGED"


@pytest.mark.long
@virtual_time
async def test_a_leader_that_installs_a_snapshot_loses_its_observers(monkeypatch):
    monkeypatch.setattr(observers, "OBSERVER_S_MAX", 600)
    async with cluster(3) as made:
        node = await node_with_records(made)
        preferred = node.replication.transfers.preferred_leaders
        own = {group for group in preferred if preferred[group] == node.groups.node_id}

        async def rebuild():
            node.replication.replica_set.rebuild_from_peers(max(own), "the test says so")
            await wait_until(lambda: node.groups.has_read_lease(max(own)))

        await wait_until(lambda: set(node.groups.led_groups) == own)
        assert await answer_after(node) == "UNCHANGED"
        assert await answer_after(node, rebuild()) == "LOST"


def test_the_checker_rejects_write_skew_and_stale_queries():
    empty, member = [Selection([b"a", b"b"], "red", {})], Member("red", "one")
    first = Step(empty, {b"a": member}, 0, 2, Completion.OK)
    assert unexplained([first, Step(empty, {b"b": member}, 1, 3, Completion.OK)])
    assert not unexplained([first, Step(empty, {b"b": member}, 1)])
    assert unexplained([first, Step(empty, {}, 3, 4, Completion.OK)])
    assert not unexplained([first, Step(empty, {}, 1, 4, Completion.OK)])
