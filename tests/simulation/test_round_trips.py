"""Counts the serial round trips between nodes that calls take, as docs/operate/capacity-planning.md lists them."""

import asyncio
import json
from collections import defaultdict
from itertools import product

import pytest
from simulation.test_index_builds import settled, soon
from simulation.test_patch_first import KEYS, adding, stalled, take, with_jobs
from simulation.test_patch_matches import fields
from simulation.world.network import NetworkConditions
from support.simulated_cluster import cluster, put
from support.virtual_time import pass_time, virtual_time

from ringhold import DuplicateValue, Overloaded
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


async def with_unique_index(made):
    definition = {"name": "i", "fields": ["a"], "unique": True}
    node = made.node(0)
    await node.indexes.create(indexes_pb2.CreateIndexRequest(definition=definition), soon(node))
    await settled(node)
    for group in node.groups.group_ids:  # a gateway needs a round trip to learn the log time of a group
        await node.gateway.router.read(group, (), soon(node))
    move_apart(made)
    return node


def setting(values, **fields):
    sets = [{"set": {"key": key, "value": json.dumps({"a": value}).encode()}} for key, value in values.items()]
    return kv_pb2.TransactRequest(then=sets, **fields)


@pytest.mark.exhaustive
@virtual_time
async def test_inserting_a_unique_value_takes_at_most_six_round_trips():
    """That holds wherever the home, the other record and the claim are led. The values spread the claims."""
    async with cluster() as made:
        node, counts = await with_unique_index(made), defaultdict(set)
        for value, (home, other, _) in enumerate(product(range(2), range(3), range(5))):
            first = b"{%b}first%d" % (made.key_of(home), value)
            second = b"{%b}second%d" % (made.key_of(other), value)
            request = setting({first: None, second: value} if value % 2 else {first: value, second: None})
            counts[home, other].add(await round_trips(node, node.gateway.transact, request))
        most = {placement: max(each) for placement, each in counts.items()}
        assert most == {(0, 0): 4, (0, 1): 5, (0, 2): 5, (1, 0): 6, (1, 1): 6, (1, 2): 6}
        assert node.gateway.coordinator.repeated == 0


@virtual_time
async def test_an_update_that_keeps_its_unique_value_locks_no_claim():
    async with cluster() as made:
        node, home, other = await with_unique_index(made), made.key_of(0), made.key_of(1)
        values = {home: 1, other: 2}
        await node.gateway.transact(setting(values), soon(node))

        async def log_entries():
            await pass_time(0.5)
            return sum(node.groups.state_machine(group).state.applied_index for group in node.groups.group_ids)

        present = [{"key": key, "condition": {"present": True}} for key in values]
        for when, entries in ((present, 3), ([], 4)):  # without conditions, the home is prepared too
            before = await log_entries()
            assert await round_trips(node, node.gateway.transact, setting(values, when=when)) == 5
            assert await log_entries() - before == entries


@virtual_time
async def test_a_wrongly_predicted_claim_is_not_committed():
    """The branch that runs gives the value to another key, and then to none."""
    async with cluster() as made:
        node, predicted, holder = await with_unique_index(made), made.key_of(0), made.key_of(1)
        failing = [{"key": b"missing", "condition": {"present": True}}]
        for otherwise in (setting({holder: 1}).then, setting({made.key_of(2): 2}).then):
            request = setting({predicted: 1}, when=failing, otherwise=otherwise)
            assert not (await node.gateway.transact(request, soon(node))).succeeded
            await pass_time(0.5)
            assert not any(node.groups.state_machine(group).state.prepared_parts for group in node.groups.group_ids)
            with pytest.raises(DuplicateValue):
                await put(node, b"rival", b'{"a": 1}')


@pytest.mark.ci_variants("1-10")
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
