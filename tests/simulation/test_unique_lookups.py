"""A lookup finds a unique value that has a holder at every moment, whatever happens meanwhile (P19)."""

import asyncio
from collections import Counter
from itertools import count, cycle

import pytest
from simulation.test_index_builds import group_of, listed, soon
from simulation.test_query_routes import claim_group, hand_over, key_outside, look_up
from simulation.test_unique_builds import built, store
from simulation.workloads.transaction_scenario import before_steps
from support.simulated_cluster import cluster
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold import RingholdError
from ringhold.api.proto.ringhold.v1 import indexes_pb2, kv_pb2, queries_pb2
from ringhold.node.control.indexes.claim_collector import ClaimCollector
from ringhold.node.requests.transactions.local_claims import ROUNDS_MAX, LocalClaims

pytestmark = pytest.mark.long

FIRST = key_outside(claim_group("x"))
SECOND = key_outside(claim_group("x"), group_of(FIRST))


async def look_up_by_filter(node, value):
    request = queries_pb2.QueryRequest(criteria={"filter": f'{{"a": "{value}"}}'}, explain=True)
    page = await node.gateway.query(request, soon(node))
    route = page.explanation.Route.Name(page.explanation.route).removeprefix("ROUTE_")
    return route, [each.key for each in page.records]


@pytest.mark.exhaustive
@virtual_time
async def test_a_value_that_moves_during_rebuilds_has_one_holder_in_each_lookup():
    """Through each gateway, by its index and by a filter."""
    async with cluster() as made:
        await built(node := made.node(0))
        await store(node, {FIRST: "x"})
        answers = Counter()

        async def rebuild():
            for _ in range(2):
                await node.indexes.rebuild(indexes_pb2.RebuildIndexRequest(name="i"), soon(node))
                while (await listed(node))[0].HasField("successor"):
                    await pass_time(0.1)

        async def move():
            moves = cycle([(FIRST, SECOND), (SECOND, FIRST)])
            while not rebuilding.done():
                await hand_over(made.node(1), *next(moves), "x")
                await pass_time(0.01)

        async def ask(gateway, call):
            while not rebuilding.done():
                route, keys = await call(gateway, "x")
                answers[route, *keys] += 1
                await pass_time(0.005)

        rebuilding = asyncio.ensure_future(rebuild())
        await asyncio.gather(rebuilding, move(), ask(node, look_up), ask(made.node(2), look_up_by_filter))
        assert answers.keys() == {("CLAIM", FIRST), ("CLAIM", SECOND)}


@virtual_time
async def test_a_lookup_waits_or_fails_while_half_of_a_handover_is_applied():
    """No partition has the entry then."""
    async with cluster(1) as made:
        await built(node := made.node(0))
        await store(node, {FIRST: "x"})
        await pass_time(0.1)
        may_finish, stopped = asyncio.Event(), []

        async def stop_finishes(steps):
            if steps[0][1].step.HasField("finish"):
                stopped.append(steps)
                await may_finish.wait()

        with before_steps(stop_finishes):
            moving = asyncio.gather(hand_over(node, FIRST, SECOND, "x"), return_exceptions=True)
            await eventually(lambda: stopped)
            with pytest.raises(RingholdError) as caught:
                await look_up(node, "x")
            assert caught.value.reason == "LOCKED"
            waiting = asyncio.ensure_future(look_up(node, "x"))
            await pass_time(3)
            may_finish.set()
            assert await waiting == ("CLAIM", [SECOND])
            await moving


@virtual_time
async def test_a_lookup_follows_a_value_that_escapes_it_many_times(monkeypatch):
    """Each record loses the value just before it is read."""
    async with cluster(1) as made:
        await built(node := made.node(0))
        await store(node, {FIRST: "x"})
        read_records, moves = LocalClaims._read_records, [(SECOND, FIRST), (FIRST, SECOND)] * 2 * ROUNDS_MAX

        async def read_after_a_move(*arguments):
            if moves:
                await hand_over(node, *moves.pop(), "x")
            return await read_records(*arguments)

        monkeypatch.setattr(LocalClaims, "_read_records", read_after_a_move)
        assert await look_up(node, "x") == ("CLAIM", [FIRST])


@virtual_time
async def test_the_lookup_of_a_void_claim_ends_while_other_claims_change(monkeypatch):
    """Its partition stores another claim during each read of the record."""
    monkeypatch.setattr(ClaimCollector, "wake", lambda _: None)
    async with cluster(1) as made:
        await built(node := made.node(0))
        await store(node, {FIRST: "x"})
        await store(node, {FIRST: None})
        read_records = LocalClaims._read_records
        neighbours = (text for text in map("v{}".format, count()) if claim_group(text) == claim_group("x"))

        async def read_beside_a_write(*arguments):
            await store(node, {SECOND: next(neighbours)})
            await pass_time(0.05)
            return await read_records(*arguments)

        monkeypatch.setattr(LocalClaims, "_read_records", read_beside_a_write)
        assert await look_up(node, "x") == ("CLAIM", [])


@virtual_time
async def test_a_client_gets_no_shares_for_its_first_lookup():
    """It does not know of the claims yet, and would merge what the leaders have read at different moments."""
    async with cluster(1) as made:
        await built(node := made.node(0))
        await store(node, {FIRST: "x"})
        for count_only in (False, True):
            options = {"shares": 2, "stored_format": 1, "limit": 10, "count_only": count_only}
            by_index = kv_pb2.GetByIndexRequest(index="i", equals=b"x", **options)
            by_filter = queries_pb2.QueryRequest(criteria={"filter": '{"a": "x"}'}, **options)
            assert not (await node.gateway.get_by_index(by_index, soon(node))).share.partitions
            assert not (await node.gateway.query(by_filter, soon(node))).share.partitions
