"""A full disk rejects the transactions that need space, and nothing that frees space or keys."""

import asyncio

import pytest
from support.small_cluster import NOT_SENT, small_cluster
from support.transacting import abandon, declare, lose, settled, states, transact, transfer, value
from support.virtual_time import eventually, virtual_time

from ringhold.api.errors import RingholdError
from ringhold.api.proto.ringhold.v1 import kv_pb2

pytestmark = pytest.mark.long


@pytest.mark.parametrize("full", ["b", "c"], ids=["the home", "the part"])
@virtual_time
async def test_only_a_transaction_of_deletes_passes(full: str) -> None:
    """It may compare, and its records may have unique values. A rejected one changes nothing, and leaves no lock."""
    async with small_cluster() as cluster:
        await declare(cluster)
        records = {cluster.key_at(node): b'{"e":"%b"}' % node.encode() for node in "bc"}
        await cluster.store(*(kv_pb2.SetRequest(key=key, value=each) for key, each in records.items()))
        cluster.nodes[full].replication.set_disk_full(True)
        with pytest.raises(RingholdError) as caught:
            await transact(cluster, then=[{"set": {"key": key, "value": b"{}"}} for key in records])
        assert caught.value.reason == "DISK_FULL"
        when = [{"key": key, "value": each} for key, each in records.items()]
        assert (await transact(cluster, when=when, then=[{"delete": {"key": key}} for key in records])).succeeded
        assert [await value(cluster, key) for key in records] == [None, None]
        await settled(cluster)


@pytest.mark.parametrize(
    ("step", "counter", "expected"),
    [("decide", "prepared_parts", b"10"), ("finish", "decisions", b"11"), ("finish", None, b"11")],
    ids=["aborted by the leader", "committed by the leader", "committed by the gateway"],
)
@virtual_time
async def test_a_part_is_finished_after_all_disks_have_filled(step: str, counter: str | None, expected: bytes) -> None:
    """The inquiry and the deletion of the decision pass too."""
    async with small_cluster() as cluster:
        keys = cluster.key_at("b"), cluster.key_at("c")
        await cluster.store(*(kv_pb2.SetRequest(key=key, value=b"10") for key in keys))
        lose(cluster, step, NOT_SENT)
        running = asyncio.create_task(transact(cluster, **transfer(*keys)))
        if counter:
            await abandon(cluster, running, counter)
        else:
            await eventually(lambda: any(state.decisions for state in states(cluster)))
        for node in cluster.nodes.values():
            node.replication.set_disk_full(True)
        if not counter:
            lose(cluster, step, NOT_SENT, times=0)
            assert (await running).succeeded
        await settled(cluster)
        assert await value(cluster, keys[1]) == expected
