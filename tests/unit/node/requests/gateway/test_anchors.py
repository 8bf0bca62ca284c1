"""A request with an id, but without an anchor, takes effect once within five minutes, at any gateway (P3)."""

import asyncio
import json

import pytest
from support.small_cluster import REPLY_LOST, REQUEST_LOST, no_faults, small_cluster
from support.virtual_time import virtual_time

from ringhold.api.errors import InDoubt, InvalidRequest, Reason, TimedOut, Unavailable
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.wire.commands import PROVISIONAL_ANCHORS
from ringhold.node.state.raft.states import LogClock
from ringhold.node.state.statemachine.dedupe import DEDUPE_WINDOW_MS
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import group_of_partition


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


async def transaction_in_one_partition(gateway, increment, _other, deadline):
    request = kv_pb2.TransactRequest(then=[{"increment": increment}], request_id=b"id")
    return (await gateway.transact(request, deadline)).results[0].increment.number


async def patch(gateway, increment, _other, deadline):
    request = kv_pb2.PatchRequest(key=increment["key"], add={"n": "1"}, upsert=True, request_id=b"id")
    await gateway.mutate(request, deadline)
    return json.loads(await gateway.get_value(increment["key"], deadline))["n"]


def learn_anchors_first(cluster, node_id):
    """Let a gateway write the note of a single command itself, as it does for a request of several steps."""
    gateway = cluster.nodes[node_id].gateway
    gateway._anchor = gateway._learn_anchor


@pytest.fixture
def skipped_ms(monkeypatch):
    """What is appended to it advances the log time, without the heartbeats of so many minutes."""
    skipped = []
    at = LogClock.at
    monkeypatch.setattr(LogClock, "at", lambda self, now: at(self, now + sum(skipped) / 1000))
    return skipped


@pytest.mark.parametrize(
    "send", [single, patch, batch_with_id, batch_with_own_ids, transaction, transaction_in_one_partition]
)
@pytest.mark.parametrize(("first_ms", "learning"), [(0, "a"), (280_000, "b"), (280_000, "")])
@virtual_time
async def test_repetitions_have_the_first_outcome(skipped_ms, send, first_ms, learning):
    """Minutes and periods turn between them, and gateways anchor them differently. Much later, the id is free again."""
    async with small_cluster(violates="was applied .* and again") as cluster:
        for node_id in learning:
            learn_anchors_first(cluster, node_id)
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
        learn_anchors_first(cluster, "a")

        async def slow_read(*arguments):
            answer = await read(*arguments)
            skipped_ms.append(70_000)
            return answer

        skipped_ms.append(280_000)
        monkeypatch.setattr(gateway.router, "read", slow_read)
        assert [await single(gateway, increment, b"", cluster.deadline) for _ in range(3)] == [1, 1, 1]


@pytest.mark.parametrize("send", [single, batch_with_id, transaction_in_one_partition])
@virtual_time
async def test_a_write_takes_one_request_to_its_leader(send):
    """Only a gateway that has not heard from the leader for a minute reads the log time first."""
    async with small_cluster() as cluster:
        increment, gateway = {"key": cluster.key_at("b"), "delta": 1}, cluster.nodes["a"].gateway
        for _ in range(2):
            await send(gateway, increment, b"", cluster.deadline)
        await cluster.skip_time(70)
        await send(gateway, increment, b"", cluster.deadline)
        kinds = [request.WhichOneof("body") for _, _, request in cluster.requests]
        assert kinds == ["read", "propose", "propose", "read", "propose"]


@virtual_time
async def test_a_gateway_sends_nothing_after_the_deadline():
    """It may have been paused for longer than the note of another attempt lasts."""
    async with small_cluster() as cluster:
        increment, gateway = {"key": cluster.key_at("a"), "delta": 1}, cluster.nodes["a"].gateway
        with pytest.raises(TimedOut):
            await single(gateway, increment, b"", cluster.clock.now())


async def lose_attempt(cluster, fault):
    """The request with the anchor that its error reports."""
    gateway, request = cluster.nodes["a"].gateway, kv_pb2.IncrementRequest(key=cluster.key_at("b"), delta=1)
    await gateway.mutate(request, cluster.deadline)
    request.request_id = b"id"
    cluster.request_faults = lambda *_: fault
    with pytest.raises(InDoubt) as raised:
        await gateway.mutate(request, cluster.clock.now() + 1)
    cluster.request_faults = no_faults
    assert raised.value.anchor in PROVISIONAL_ANCHORS
    request.anchor = raised.value.anchor
    return request


@pytest.mark.parametrize(
    ("fault", "pause_ms", "outcome"),
    [
        (REPLY_LOST, 290_000, kv_pb2.REQUEST_OUTCOME_APPLIED),
        (REQUEST_LOST, 200_000, kv_pb2.REQUEST_OUTCOME_ABORTED),
        (REPLY_LOST, 370_000, kv_pb2.REQUEST_OUTCOME_UNKNOWN),
    ],
)
@virtual_time
async def test_the_anchor_of_an_unknown_outcome_resolves_the_request(skipped_ms, fault, pause_ms, outcome):
    async with small_cluster() as cluster:
        request = await lose_attempt(cluster, fault)
        skipped_ms.append(pause_ms)
        question = kv_pb2.ResolveRequest(key=request.key, request_id=b"id", anchor=request.anchor)
        for node in cluster.nodes.values():
            assert (await node.gateway.resolve(question, cluster.deadline)).outcome == outcome


@pytest.mark.parametrize("fault", [REPLY_LOST, REQUEST_LOST])
@virtual_time
async def test_the_anchor_of_an_unknown_outcome_repeats_the_request_until_it_expires(skipped_ms, fault):
    async with small_cluster() as cluster:
        request, gateway = await lose_attempt(cluster, fault), cluster.nodes["c"].gateway
        skipped_ms.append(100_000)
        assert (await gateway.mutate(request, cluster.deadline)).number == 2
        batch = kv_pb2.BatchRequest(operations=[{"increment": request}])
        assert (await gateway.batch(batch, cluster.deadline)).results[0].increment.number == 2

        skipped_ms.append(2 * DEDUPE_WINDOW_MS)
        with pytest.raises(InvalidRequest) as raised:
            await gateway.mutate(request, cluster.deadline)
        assert raised.value.reason == Reason.REQUEST_EXPIRED
        assert (await gateway.batch(batch, cluster.deadline)).results[0].error.reason == Reason.REQUEST_EXPIRED


async def request_after_fallback(cluster):
    """A request for gateway a, which knows a log time that has fallen back since, as after an idle leader's death."""
    gateway, request = cluster.nodes["a"].gateway, kv_pb2.IncrementRequest(key=cluster.key_at("b"), delta=1)
    await gateway.mutate(request, cluster.deadline)
    group = group_of_partition(partition_of(request.key, cluster.topology.partitions))
    known = gateway.router.leader_cache.get(group)
    gateway.router.leader_cache.record_reply(group, "b", known.term, known.log_time_ms + 280_000, cluster.clock.now())
    request.request_id = b"id"
    return request


@virtual_time
async def test_the_anchor_of_an_unknown_outcome_does_not_outlive_the_note_if_the_log_time_fell_back(skipped_ms):
    async with small_cluster() as cluster:
        request, gateway = await request_after_fallback(cluster), cluster.nodes["a"].gateway
        cluster.request_faults = lambda *_: REPLY_LOST
        with pytest.raises(InDoubt) as raised:
            await gateway.mutate(request, cluster.clock.now() + 1)
        cluster.request_faults = no_faults
        is_applied = await gateway.get_value(request.key, cluster.deadline) == b"2"

        skipped_ms.append(DEDUPE_WINDOW_MS + 10_000)
        question = kv_pb2.ResolveRequest(key=request.key, request_id=b"id", anchor=raised.value.anchor)
        outcome = (await gateway.resolve(question, cluster.deadline)).outcome
        assert (outcome == kv_pb2.REQUEST_OUTCOME_ABORTED) != is_applied


@virtual_time
async def test_a_write_succeeds_after_a_lost_attempt_if_the_log_time_fell_back():
    async with small_cluster() as cluster:
        request, faults = await request_after_fallback(cluster), [REQUEST_LOST]
        cluster.request_faults = lambda *arguments: faults.pop() if faults else no_faults(*arguments)
        assert (await cluster.nodes["a"].gateway.mutate(request, cluster.deadline)).number == 2


@virtual_time
async def test_a_resolve_that_fails_does_not_say_that_nothing_was_applied():
    async with small_cluster() as cluster:
        request = await lose_attempt(cluster, REPLY_LOST)
        cluster.request_faults = lambda *_: REQUEST_LOST
        question = kv_pb2.ResolveRequest(key=request.key, request_id=b"id", anchor=request.anchor)
        with pytest.raises(Unavailable, match="still unknown") as raised:
            await cluster.nodes["a"].gateway.resolve(question, cluster.clock.now() + 1)
        assert "nothing was applied" not in raised.value.message
