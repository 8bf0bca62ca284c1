"""Counts the serial round trips between nodes that calls take, as docs/operate/capacity-planning.md lists them."""

import asyncio

import pytest
from simulation.test_index_builds import settled, soon
from simulation.test_patch_first import KEYS, adding, stalled, take, with_jobs
from simulation.test_patch_matches import fields
from simulation.world.network import NetworkConditions
from support.simulated_cluster import cluster, put
from support.virtual_time import pass_time, virtual_time

from ringhold import Overloaded
from ringhold.api.proto.ringhold.v1 import indexes_pb2, kv_pb2

pytestmark = pytest.mark.long

ROUND_TRIP_S = 0.06


def move_apart(made):
    made.wiring.network.conditions = NetworkConditions(delay_s_min=ROUND_TRIP_S / 2, delay_s_max=ROUND_TRIP_S / 2)


async def round_trips(node, method, request):
    await pass_time(0.5)  # earlier calls finish their claims in the background
    started = node._clock.now()
    await method(request, soon(node))
    return round((node._clock.now() - started) / ROUND_TRIP_S)


@pytest.mark.parametrize("indexed", [0, 1], ids=["in the home", "in another partition"])
@virtual_time
async def test_a_transaction_prepares_its_home_at_once_only_if_it_inserts_a_unique_value(indexed):
    async with cluster() as made:
        node, keys = made.node(0), [made.key_of(0), made.key_of(1)]
        definition = {"name": "i", "prefix": keys[indexed], "fields": ["a"], "unique": True}
        await node.indexes.create(indexes_pb2.CreateIndexRequest(definition=definition), soon(node))
        await settled(node)
        for group in node.groups.group_ids:  # a gateway needs a round trip to learn the log time of a group
            await node.gateway.router.read(group, (), soon(node))
        move_apart(made)

        def setting(value, when=()):
            sets = [{"set": {"key": key, "value": b'{"a": %d}' % value}} for key in keys]
            return kv_pb2.TransactRequest(when=when, then=sets)

        counts = {await round_trips(node, node.gateway.transact, setting(value)) for value in range(8)}
        assert counts == {6, 7}  # seven if another node leads the claim
        assert node.gateway.coordinator.repeated == 0

        version = await put(node, keys[0], b'{"a": 7}')
        update = setting(7, [{"key": keys[indexed], "condition": {"present": True}}])
        assert await round_trips(node, node.gateway.transact, update) == 5
        assert await put(node, keys[0], b'{"a": 7}') == version + 2  # versions count the entries of the home's log


@pytest.mark.parametrize(("gateways", "round_trips_max"), [(1, 10), (3, 30)])
@virtual_time
async def test_workers_that_skip_locked_jobs_claim_in_parallel(gateways, round_trips_max):
    async with cluster() as made:
        node, request = await with_jobs(made), adding()
        request.skip_locked = True
        move_apart(made)
        started = node._clock.now()
        taken = await asyncio.gather(*(take(made.node(number % gateways), request) for number in range(len(KEYS))))
        assert node._clock.now() - started < round_trips_max * ROUND_TRIP_S
        assert (sorted(taken), await take(node, request)) == (KEYS, b"")


@virtual_time
async def test_a_waiting_worker_is_refused_before_it_is_too_late_to_deliver_a_job():
    async with cluster() as made:
        node = await with_jobs(made)
        move_apart(made)
        calls = [node.gateway.patch_first(adding(), node._clock.now() + 1.5 + 0.05 * at) for at in range(len(KEYS))]
        outcomes = await asyncio.gather(*calls, return_exceptions=True)
        errors = [type(each) for each in outcomes if isinstance(each, Exception)]
        assert set(errors) == {Overloaded}
        await pass_time(1)
        assert (await fields(node, keys=KEYS)).count(None) == len(errors) < len(KEYS) - 2


@virtual_time
async def test_one_slow_claim_does_not_refuse_workers_with_short_timeouts():
    async with cluster() as made:
        node = await with_jobs(made)
        slow, go_on = await stalled(node, "_patched", adding())
        await pass_time(1)
        go_on.set()
        await slow
        requests = [adding(f'{{"a": {{"$gte": {-at}}}, "n": null}}') for at in range(4)]  # they share no read
        claims = await asyncio.gather(*(node.gateway.patch_first(each, node._clock.now() + 0.9) for each in requests))
        assert sorted(each.record.key for each in claims) == KEYS[1:5]
