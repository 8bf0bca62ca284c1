"""A request id without an anchor counts once (P3): from any client, under faults, and while a period ends."""

import asyncio
from random import Random

import pytest
from simulation.checkers.invariants import checking_invariants
from simulation.test_index_builds import soon
from simulation.test_unique_builds import built
from simulation.world.fault_free import run_without_faults
from simulation.world.loop import simulate
from simulation.world.simulator import Simulator
from support.simulated_cluster import cluster
from support.virtual_time import pass_time, virtual_time

from ringhold import Get, Increment, InvalidRequest, RingholdError, Set
from ringhold.api.errors import TRANSIENT_ERRORS, InDoubt
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.state.statemachine.dedupe import DEDUPE_WINDOW_MS

pytestmark = pytest.mark.long

FAULTS_S = 10
TIMEOUT_S = 5.0


def transaction_of(key):
    return kv_pb2.TransactRequest(then=[{"increment": {"key": key, "delta": 1}}, {"set": {"key": key + b"/other"}}])


async def plainly(client, request):
    return await client._network.call(client._rng.choice(client.endpoints), request, TIMEOUT_S)


async def batch(client, operations, request_id=None):
    (call,) = client.new_core().batch(operations, request_id, TIMEOUT_S).calls
    return await client._run_call(call)


async def plain_increment(client, key):
    return (await plainly(client, kv_pb2.IncrementRequest(key=key, delta=1, request_id=key))).number


async def increment(client, key):
    return await client._run_call(client._core.mutate(Increment(key, request_id=key), TIMEOUT_S))


async def batch_with_id(client, key):
    return (await batch(client, [Increment(key)], key))[0]


async def batch_with_own_id(client, key):
    return (await batch(client, [Set(key + b"/other", ""), Increment(key, request_id=key)]))[1]


async def plain_transaction(client, key):
    request = transaction_of(key)
    request.request_id = key
    return (await plainly(client, request)).results[0].increment.number


async def transaction(client, key):
    return (await client._run_call(client._core.transact(transaction_of(key), key, None, TIMEOUT_S))).results[0]


SAME_REQUESTS = [(plain_increment, increment, batch_with_id, batch_with_own_id), (plain_transaction, transaction)]


async def outcome_of(send, client, key):
    try:
        return await send(client, key)
    except RingholdError as error:
        return error


async def skip(simulator, seconds):
    """The leaders count it as log time."""
    await simulator.wait_until_healthy()
    for clock in simulator._nemesis._clocks:
        clock.suspend(seconds)
    await pass_time(2)
    await simulator.wait_until_healthy()


async def count_under_faults(simulator, rng):
    await simulator.boot(may_crash=False)
    await skip(simulator, 2 * DEDUPE_WINDOW_MS / 1000 - FAULTS_S + 2)
    nemesis = simulator._nemesis
    faults = asyncio.create_task(nemesis.inject_faults(FAULTS_S, suspends=False, hurts_disks=False, changes_ring=False))
    sends, attempts = {}, []
    while not faults.done():
        sends[b"counter/%d" % len(sends)] = rng.choice(SAME_REQUESTS)
        for key in rng.choices(list(sends)[-5:], k=3):
            attempt = outcome_of(rng.choice(sends[key]), rng.choice(simulator.clients), key)
            attempts.append(asyncio.create_task(attempt))
        await pass_time(0.25)
    await faults
    await nemesis.heal()
    outcomes = await asyncio.gather(*attempts)
    await skip(simulator, 61)
    last = [await outcome_of(rng.choice(ways), simulator.clients[0], key) for key, ways in sends.items()]
    assert {each for each in outcomes + last if not isinstance(each, (InDoubt, *TRANSIENT_ERRORS))} == {1}
    # A committed transaction is in doubt if a part with an older anchor has dropped its results.
    assert all(each == 1 or "is committed" in str(each) for each in last), last
    reads = await batch(simulator.clients[0], list(map(Get, sends)))
    assert {each.value for each in reads} == {b"1"}


@pytest.mark.exhaustive
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.exhaustive) for seed in range(1, 5))])
def test_each_id_counts_once(seed):
    """Its attempts overlap, and the last comes more than a minute later."""

    async def live():
        with checking_invariants() as checker:
            simulator = Simulator(seed, checker)
            await count_under_faults(simulator, Random(seed))
            assert simulator.history.violations == []

    simulate(live())


def test_a_batch_with_ids_keeps_its_order_and_its_errors():
    """Asking for anchors applies nothing, and an invalid operation does not take the others with it."""

    async def scenario(cluster):
        too_long = "{n}" + "x" * 5_000
        operations = [Set(too_long, ""), Set(too_long, "", request_id=b"bad"), Get(""), *[Increment("{n}")] * 100]
        operations.append(Increment("{n}", request_id=b"last"))
        for client in cluster.simulator.clients[:2]:
            await skip(cluster.simulator, 61)
            results = await batch(client, operations, b"all")
            assert [type(each) for each in results[:3]] == [InvalidRequest] * 3
            assert results[3:] == list(range(1, 102))

    run_without_faults(scenario)


@pytest.mark.parametrize("in_batch", [False, True])
@virtual_time
async def test_a_write_that_claims_a_unique_value_counts_once(in_batch):
    """It begins as one command that finds its anchor, and goes on as a transaction."""

    async def write(node, value, request_id):
        request = kv_pb2.SetRequest(key=b"k", value=b'{"a": "%b"}' % value, request_id=request_id)
        if not in_batch:
            return (await node.gateway.mutate(request, soon(node))).version
        batch = kv_pb2.BatchRequest(operations=[{"set": request}])
        return (await node.gateway.batch(batch, soon(node))).results[0].set.version

    async with cluster() as running:
        nodes = [running.node(number) for number in range(3)]
        await built(nodes[0])
        (version,) = set(await asyncio.gather(*(write(node, b"x", b"first") for node in nodes)))
        assert await write(nodes[0], b"y", b"second") > version > 0
        assert [await write(node, b"x", b"first") for node in nodes] == [version] * 3
        assert await nodes[0].gateway.get_value(b"k", soon(nodes[0])) == b'{"a": "y"}'
