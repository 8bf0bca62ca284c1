"""A gateway holds a limited size of records for incomplete answers, however many requests ask for them (P12)."""

import asyncio

import pytest
from support.client_core import set_request
from support.small_cluster import small_cluster
from support.virtual_time import pass_time, virtual_time

from ringhold.api.errors import Overloaded
from ringhold.api.limits import KIB, MIB, Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.requests.router.peer_service import in_task
from ringhold.node.requests.router.response_memory import OVERDRAFT, ResponseMemory


async def gather(room, size, peaks, takes_s=0.01):
    try:
        async with room.enter() as gathering:
            await pass_time(takes_s)
            gathering.add(size)
            peaks.append(room.bytes)
            await pass_time(takes_s)
    except Overloaded:
        return False
    return True


@virtual_time
async def test_a_burst_of_large_answers_is_refused_in_part_and_later_ones_wait():
    """The first requests show how large the answers are. The next ones wait instead of being refused."""
    room, peaks = ResponseMemory(4 * MIB), []
    assert 0 < sum(await asyncio.gather(*(gather(room, MIB, peaks) for _ in range(60)))) < 60
    assert all(await asyncio.gather(*(gather(room, MIB, peaks) for _ in range(60))))
    assert max(peaks) <= (OVERDRAFT * 4 + 1) * MIB
    assert room.bytes == 0


@virtual_time
async def test_one_answer_may_exceed_the_room():
    """The oldest request always goes on."""
    assert await gather(ResponseMemory(KIB), MIB, [])


@virtual_time
async def test_waiting_ends_and_leaves_nothing_behind():
    """A request that is refused or cancelled while it waits keeps no room."""
    room = ResponseMemory(KIB)
    first, late, gone = (asyncio.ensure_future(gather(room, 1, [], takes_s=5)) for _ in range(3))
    await pass_time(0.1)
    gone.cancel()
    assert (await first, await late, room.bytes) == (True, False, 0)
    assert await gather(room, 1, [])


@pytest.mark.long
@pytest.mark.parametrize("kind", ["scan", "batch"])
@virtual_time
async def test_a_gateway_refuses_what_exceeds_the_room(kind):
    """The others get whole answers."""
    async with small_cluster(limits=Limits(gathered_bytes_max=MIB)) as cluster:
        keys = [cluster.key_in(partition) for partition in cluster.partitions_of("b")]
        for key in keys:
            await cluster.store(set_request(key, bytes(MIB // len(keys)), {}))
        gateway, leader = cluster.nodes["a"].gateway, cluster.nodes["b"]

        async def answer_later(request):  # as over a network: all requests begin before the first size is known
            await pass_time(0.001)
            return await leader.leader_side.service.query(request)

        leader.service.handlers["query"] = in_task(answer_later)

        async def read():
            if kind == "batch":
                request = kv_pb2.BatchRequest(operations=[{"get": {"key": key}} for key in keys])
                results = (await gateway.batch(request, cluster.deadline)).results
                return max(result.error.reason for result in results)
            try:
                page = await gateway.scan(kv_pb2.ScanRequest(prefix=b""), cluster.deadline)
            except Overloaded as error:
                return error.reason
            assert len(page.records) == len(keys)
            return ""

        assert set(await asyncio.gather(*(read() for _ in range(16)))) == {"", "OVERLOADED"}
        assert set(await asyncio.gather(*(read() for _ in range(16)))) == {""}
