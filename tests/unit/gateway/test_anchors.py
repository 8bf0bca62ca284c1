"""A request with an id, but without an anchor, takes effect once within five minutes, at any gateway (P3)."""

import asyncio

import pytest
from support.small_cluster import small_cluster
from support.virtual_time import virtual_time

from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.raft.states import LogClock
from ringhold.node.statemachine.dedupe import DEDUPE_WINDOW_MS


async def single(gateway, increment, _other, deadline):
    return (await gateway.mutate(kv_pb2.IncrementRequest(**increment, request_id=b"id"), deadline)).number


async def batch_with_id(gateway, increment, _other, deadline):
    request = kv_pb2.BatchRequest(operations=[{"increment": increment}], request_id=b"id")
    return (await gateway.batch(request, deadline)).results[0].increment.number


async def batch_with_own_ids(gateway, increment, _other, deadline):
    unchanged = increment | {"delta": 0, "request_id": b"other"}
    request = kv_pb2.BatchRequest(
        operations=[{"increment": increment | {"request_id": b"id"}}, {"increment": unchanged}]
    )
    return (await gateway.batch(request, deadline)).results[1].increment.number


async def transaction(gateway, increment, other, deadline):
    request = kv_pb2.TransactRequest(then=[{"increment": increment}, {"set": {"key": other}}], request_id=b"id")
    return (await gateway.transact(request, deadline)).results[0].increment.number


@pytest.fixture
def skipped_ms(monkeypatch):
    """What is appended to it advances the log time, without the heartbeats of so many minutes."""
    skipped = []
    at = LogClock.at
    monkeypatch.setattr(LogClock, "at", lambda self, now: at(self, now + sum(skipped) / 1000))
    return skipped


@pytest.mark.parametrize("send", [single, batch_with_id, batch_with_own_ids, transaction])
@pytest.mark.parametrize("first_ms", [0, 280_000])
@virtual_time
async def test_repetitions_have_the_first_outcome(skipped_ms, send, first_ms):
    """Minutes and periods turn between them. Long after the window, the id is free again."""
    async with small_cluster(violates="was applied .* and again") as cluster:
        increment = {"key": cluster.key_at("b"), "delta": 1}
        gateways = [cluster.nodes[name].gateway for name in "ab"]
        numbers = []
        for pause_ms in (first_ms, 61_000, 120_000, 105_000, 2 * DEDUPE_WINDOW_MS):
            skipped_ms.append(pause_ms)
            for each in gateways:  # they estimate log times by their clocks, which have skipped nothing
                await each.mutate(kv_pb2.SetRequest(key=cluster.key_at("a")), cluster.deadline)
            calls = [send(each, increment, cluster.key_at("a"), cluster.deadline) for each in gateways]
            numbers.append(set(await asyncio.gather(*calls)))
        assert numbers == [{1}, {1}, {1}, {1}, {2}]


@virtual_time
async def test_a_period_ends_during_the_first_attempt(skipped_ms, monkeypatch):
    """Its note is then too late to be found, so it writes another."""
    async with small_cluster() as cluster:
        increment = {"key": cluster.key_at("b"), "delta": 1}
        gateway = cluster.nodes["a"].gateway
        read = gateway.router.read

        async def slow_read(*arguments):
            answer = await read(*arguments)
            skipped_ms.append(70_000)
            return answer

        skipped_ms.append(280_000)
        monkeypatch.setattr(gateway.router, "read", slow_read)
        assert [await single(gateway, increment, b"", cluster.deadline) for _ in range(3)] == [1, 1, 1]
