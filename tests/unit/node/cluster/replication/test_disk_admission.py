"""What only reads or deletes is logged too, so a full disk admits it only as far as it has room."""

import asyncio
from collections.abc import Awaitable
from typing import Any

import pytest
from simulation.world.machines import DISK_RESERVE_BYTES
from support.simulated_cluster import DEADLINE_S, SimulatedCluster, cluster, put, remove, value_of
from support.virtual_time import pass_time, virtual_time

from ringhold.api.errors import RingholdError
from ringhold.api.limits import KIB
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.cluster.replication.disk_admission import ROOM_SHARE
from ringhold.node.node import RunningNode

pytestmark = pytest.mark.long

LARGE = bytes(100 * KIB)
SHORT, FOR_DELETES, NOTHING = DISK_RESERVE_BYTES - 1, DISK_RESERVE_BYTES // 5, 0
"""Free bytes: below the reserve, in its last quarter, and none."""


async def leave_free(made: SimulatedCluster, *free_bytes: int) -> None:
    for machine, free in zip(made.machines, free_bytes, strict=True):
        machine.device.free_bytes = free
    await pass_time(3)


async def transact(node: RunningNode, **lists: Any) -> kv_pb2.TransactResponse:
    return await node.gateway.transact(kv_pb2.TransactRequest(**lists), node._clock.now() + DEADLINE_S)


async def reason_of(call: Awaitable[object]) -> str:
    try:
        await call
    except RingholdError as error:
        return error.reason
    return "OK"


GET, DELETE = {"get": {"key": b"k"}}, {"delete": {"key": b"k"}}
SAME, OTHER = {"key": b"k", "value": LARGE}, {"key": b"k", "value": LARGE + b"!"}


@pytest.mark.parametrize(
    ("lists", "reason"),
    [
        ({"then": [GET]}, "OK"),
        ({"when": [{"key": b"k", "value": b"small"}]}, "OK"),
        ({"when": [SAME]}, "DISK_FULL"),
        ({"when": [SAME], "then": [DELETE]}, "OK"),
        ({"when": [OTHER], "then": [DELETE]}, "DISK_FULL"),
        ({"then": [GET, DELETE]}, "OK"),
        ({"then": [GET, GET, DELETE]}, "DISK_FULL"),
        ({"then": [GET], "otherwise": [DELETE]}, "DISK_FULL"),
    ],
)
@virtual_time
async def test_large_values_are_stored_only_in_place_of_a_deleted_record(lists: dict[str, Any], reason: str) -> None:
    """Compared values are logged, and a transaction that may delete keeps the rows that it reads in its outcome."""
    async with cluster(1) as made:
        await put(node := made.node(0), b"k", LARGE)
        await leave_free(made, SHORT)
        assert await reason_of(transact(node, **lists)) == reason


@virtual_time
async def test_the_last_space_is_kept_for_deleting() -> None:
    """Reads through the log end first, then deletes that find no record. Gets and other deletes never do."""
    async with cluster(1) as made:
        node, keys = made.node(0), [b"key:%d" % number for number in range(8)]
        for key in keys:
            await put(node, key)
        gets = [{"get": {"key": key}} for key in keys]

        async def reasons() -> list[str]:
            assert await value_of(node, keys[0]) == b"v"
            assert await remove(node, keys.pop())
            resolve = kv_pb2.ResolveRequest(key=b"k", request_id=b"id", anchor=1)
            calls = (
                transact(node, then=gets),
                remove(node, b"missing"),
                node.gateway.resolve(resolve, node._clock.now() + DEADLINE_S),
            )
            return [await reason_of(each) for each in calls]

        await leave_free(made, SHORT)
        assert await reasons() == ["OK", "OK", "OK"]
        await leave_free(made, FOR_DELETES)
        assert await reasons() == ["DISK_FULL", "OK", "OK"]
        await leave_free(made, NOTHING)
        assert await reasons() == ["DISK_FULL", "DISK_FULL", "DISK_FULL"]


@virtual_time
async def test_requests_that_free_nothing_wait_for_their_turn() -> None:
    """So that the device is measured again before they can have used it up."""
    async with cluster(1) as made:
        node, loop = made.node(0), asyncio.get_running_loop()
        await leave_free(made, SHORT)
        began_at, count = loop.time(), 4 * SHORT // ROOM_SHARE // (4 * KIB)
        for number in range(count):
            assert not await remove(node, b"%4096d" % number)
        assert loop.time() - began_at > 3


@virtual_time
async def test_the_room_of_a_follower_counts_only_if_a_majority_needs_it() -> None:
    """Otherwise it gets no entries."""
    async with cluster() as made:
        node, read = made.node(0), [{"get": {"key": made.key_of(0)}}]
        await leave_free(made, 2 * DISK_RESERVE_BYTES, 2 * DISK_RESERVE_BYTES, NOTHING)
        assert await reason_of(transact(node, then=read)) == "OK"
        await leave_free(made, 2 * DISK_RESERVE_BYTES, SHORT, NOTHING)
        assert await reason_of(transact(node, then=read)) == "DISK_FULL"
        await leave_free(made, 2 * DISK_RESERVE_BYTES, SHORT, SHORT)
        assert await reason_of(transact(node, then=read)) == "OK"
