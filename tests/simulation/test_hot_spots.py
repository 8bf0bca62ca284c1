"""The status names a partition that is far larger or busier than the others, and none in an even or small cluster."""

import asyncio
from contextlib import suppress

import pytest
from simulation.test_activity import GET, Interface
from simulation.test_index_builds import soon
from simulation.test_index_rights import with_users
from simulation.test_usage import store
from simulation.world.machines import PARTITIONS
from support.call_server import plain_caller
from support.simulated_cluster import cluster
from support.virtual_time import pass_time, virtual_time

from ringhold.api.errors import KeyNotFound
from ringhold.api.proto.ringhold.v1 import cluster_pb2, kv_pb2
from ringhold.node.control.admin import hot_spots
from ringhold.node.control.admin.heavy_hitters import WINDOW_S
from ringhold.ring.hashing import partition_of

pytestmark = pytest.mark.long

PARTITION = partition_of(b"{ann}", PARTITIONS)


async def problems_of(node):
    status = await node.administration.status.status(soon(node))
    assert status.health == cluster_pb2.CLUSTER_HEALTH_HEALTHY
    return {each.reason: each.message for each in status.problems}


@virtual_time
async def test_a_large_tag_stands_out_only_above_the_minimum_and_among_smaller_partitions(monkeypatch):
    async with cluster() as made:
        node = made.node(0)
        await store(node, {b"cart/{ann}/%d" % number: bytes(1_000) for number in range(20)})
        assert not await problems_of(node)
        monkeypatch.setattr(hot_spots, "LARGE_BYTES_MIN", 10_000)
        assert f"`ringhold du --partition {PARTITION} " in (await problems_of(node))["PARTITION_LARGE"]
        await store(node, {b"even/%d" % number: bytes(1_000) for number in range(20 * PARTITIONS)})
        assert not await problems_of(node)


@pytest.mark.ci_variants("cart/{ann}/%d-the hash tag 'ann'", "even/%d-None")
@pytest.mark.parametrize(
    ("key", "named"), [(b"cart/{ann}/%d", "the hash tag 'ann'"), (b"ann%.0b", "hottest keys"), (b"even/%d", None)]
)
@virtual_time
async def test_load_on_one_tag_or_key_is_summed_over_the_gateways_and_forgotten(monkeypatch, key, named):
    """No gateway alone reaches the minimum. A cluster with users does not show the tag."""
    monkeypatch.setattr(hot_spots, "BUSY_PER_S_MIN", 30)

    async def read(interface):
        for number in range(int(22 * WINDOW_S)):
            sent = key % (b"" if b"%.0b" in key else number)
            request = kv_pb2.GetRequest(key=sent, consistency=kv_pb2.CONSISTENCY_STALE)
            with suppress(KeyNotFound):
                await interface.dispatcher.call(GET, request, plain_caller(), 1.0)
            await pass_time(0.05)

    async with cluster() as made:
        await asyncio.gather(*(interface.run(read(interface)) for interface in map(Interface, made.machines[:2])))
        problems = await problems_of(made.node(0))
        if named is None:
            assert not problems
            return
        assert problems["PARTITION_BUSY"].startswith(f"partition {PARTITION} gets ")
        assert named in problems["PARTITION_BUSY"]
        assert "'ann'" not in (await problems_of(await with_users(made)))["PARTITION_BUSY"]
        await pass_time(2.5 * WINDOW_S)
        assert not await problems_of(made.node(0))
