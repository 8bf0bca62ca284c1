"""A caller can go at any moment, and its gateway then ends the parts of its attempt at once."""

import asyncio
from collections.abc import Coroutine
from itertools import count
from typing import Any

import pytest
from support.small_cluster import REPLY_LOST, REQUEST_LOST, SmallCluster, small_cluster
from support.transacting import abandon, declare, lose, states, transact, value
from support.virtual_time import eventually, virtual_time

from ringhold.api.errors import RingholdError
from ringhold.api.proto.ringhold.v1 import kv_pb2

AT_ONCE_S = 0.2
"""Far less than the second after which the leader of a part asks about it."""


def write_all(keys: list[bytes], number: int) -> list[dict[str, Any]]:
    return [{"set": {"key": key, "value": b'{"n":%d,"e":"%d %b"}' % (number, number, key)}} for key in keys]


def request_of(kind: str, cluster: SmallCluster, keys: list[bytes], number: int) -> Coroutine[Any, Any, Any]:
    if kind == "batch":
        request = kv_pb2.BatchRequest(operations=write_all(keys, number))
        return cluster.nodes["a"].gateway.batch(request, cluster.deadline)
    return transact(
        cluster, then=[{"get": {"key": key}} for key in keys] if kind == "read" else write_all(keys, number)
    )


async def assert_unlocked_at_once(cluster: SmallCluster) -> None:
    await cluster.clock.sleep(AT_ONCE_S)
    assert not any(state.prepared_parts for state in states(cluster))


@pytest.mark.long
@pytest.mark.parametrize("kind", ["read", "write", "unique", "batch"])
@virtual_time
async def test_a_request_that_is_cancelled_at_any_moment_leaves_no_lock(kind: str) -> None:
    """Each round lets the request run for more turns of the loop. A transaction has all its effects or none."""
    async with small_cluster() as cluster:
        if kind in ("unique", "batch"):
            await declare(cluster)
        keys = [cluster.key_at(node) for node in "bca"]
        if kind == "batch":  # one command, with so many claims that it waits for a turn
            keys = [cluster.key_in(1, each) for each in range(6)]
        met_locks = 0
        for turns in count(1):
            running = asyncio.create_task(request_of(kind, cluster, keys, turns))
            for _ in range(turns):
                await asyncio.sleep(0)
            if not running.cancel():
                break
            met_locks += any(state.prepared_parts for state in states(cluster))
            await asyncio.gather(running, return_exceptions=True)
            await assert_unlocked_at_once(cluster)
            assert len({(await value(cluster, key) or b"").partition(b",")[0] for key in keys}) == 1
            assert turns < 500, "the request needs time to pass"
        await running
        assert met_locks


@pytest.mark.parametrize("step", ["prepare", "decide", "finish"])
@pytest.mark.parametrize("fault", [REQUEST_LOST, REPLY_LOST])
@virtual_time
async def test_a_request_that_runs_out_of_time_leaves_no_lock(step: str, fault: str) -> None:
    """Its deadline passes while the gateway waits for the answer to a step."""
    async with small_cluster() as cluster:
        keys = [cluster.key_at("b"), cluster.key_at("c")]
        serve_all_at = cluster.clock.now() + 0.1
        lose(cluster, step, fault)
        losing = cluster.request_faults
        cluster.request_faults = lambda *sent: losing(*sent) if cluster.clock.now() < serve_all_at else None
        with pytest.raises(RingholdError):
            await transact(cluster, within_s=0.1, then=write_all(keys, 1))
        await cluster.clock.sleep(AT_ONCE_S)
        await assert_unlocked_at_once(cluster)
        assert len({await value(cluster, key) is None for key in keys}) == 1


@virtual_time
async def test_a_cancelled_request_gives_up_its_place_in_a_queue() -> None:
    """It waits at another node for one key, and would keep a write of its second key waiting behind it."""
    async with small_cluster() as cluster:
        home, partition = cluster.key_at("b"), cluster.partitions_of("c")[0]
        locked, free = cluster.key_in(partition), cluster.key_in(partition, 1)
        lose(cluster, "decide", REQUEST_LOST)
        holder = asyncio.create_task(transact(cluster, then=write_all([home, locked], 1)))
        await abandon(cluster, holder, "prepared_parts")
        waiting = asyncio.create_task(transact(cluster, then=write_all([home, locked, free], 2)))
        await eventually(lambda: cluster.nodes["c"].replication.proposals.lock_queues.waits)
        waiting.cancel()
        await asyncio.gather(waiting, return_exceptions=True)
        began = cluster.clock.now()
        await cluster.store(kv_pb2.SetRequest(key=free, value=b"1"))
        assert cluster.clock.now() - began < AT_ONCE_S
