"""Requests with a long timeout wait out a burst, at no cost to others and not under a lasting overload (P13).

All times are virtual.
"""

import asyncio
from functools import partial

import pytest
from support.busy_node import BusyNode, goodput, now, open_loop, reasons, timed
from support.client_core import core_with_topology
from support.virtual_time import pass_time, virtual_time

from ringhold.api.errors import Overloaded
from ringhold.api.limits import MIB
from ringhold.node.server.admission import admission
from ringhold.node.server.admission.patient_requests import REFUSAL_MEMORY_S

pytestmark = pytest.mark.long

SIZE = 16_000
CAPACITY = 20


async def burst(request, calls=120, streams=80):
    """All calls start at once. As on a gRPC connection, those beyond its streams wait in the client."""
    free_streams = asyncio.Semaphore(streams)

    async def call():
        async with free_streams:
            await request()

    return await asyncio.gather(*(timed(call) for _ in range(calls)))


@pytest.mark.parametrize("lane", ["writes", "batches", "queries"])
@pytest.mark.parametrize(("timeout_s", "outcomes"), [(60, {"OK"}), (13, {"OK"}), (10.1, {"OK", "OVERLOADED"})])
@virtual_time
async def test_a_burst_waits_if_its_timeout_is_long(lane, timeout_s, outcomes):
    """Each call makes one attempt, and the queue takes four seconds."""
    node = BusyNode(CAPACITY, lane)
    assert reasons(await burst(partial(node.serve, SIZE, timeout_s=timeout_s))) == outcomes
    assert node.admission.bytes.used == node.lane.running_cost == 0


@virtual_time
async def test_the_python_client_sends_each_call_of_a_patient_burst_once():
    node = BusyNode(CAPACITY)
    assert reasons(await burst(partial(node.set_through, core_with_topology(), SIZE, timeout_s=60))) == {"OK"}
    assert node.attempts == 120


@pytest.mark.parametrize(("caller", "timeout_s"), [("another", 10), ("another", 60), ("a", 10)])
@virtual_time
async def test_other_requests_do_not_wait_behind_a_burst(caller, timeout_s):
    """That includes the ordinary requests of the same caller, which may be another program behind the same proxy."""
    node = BusyNode(CAPACITY)
    patient, others = await asyncio.gather(
        burst(partial(node.serve, SIZE, "a", timeout_s=60)),
        open_loop(partial(node.serve, SIZE, caller, timeout_s), 4, 5),
    )
    assert reasons(patient) == reasons(others) == {"OK"}
    assert max(each.seconds for each in others) < 0.6


@virtual_time
async def test_a_burst_leaves_the_room_for_tiny_writes(monkeypatch):
    monkeypatch.setattr(admission, "TINY_WRITES_WAITING", 30)
    node = BusyNode(CAPACITY)
    patient = asyncio.ensure_future(burst(partial(node.serve, SIZE, timeout_s=60)))
    await pass_time(1)
    monkeypatch.setattr(node.lane.concurrency, "drain_s", lambda _: 5.0)
    assert reasons(await burst(partial(node.serve, 10, "another"), calls=30)) == {"OK"}
    assert reasons(await patient) == {"OK"}


@virtual_time
async def test_a_burst_takes_at_most_half_of_the_bytes():
    node = BusyNode(CAPACITY, bytes_max=MIB)
    patient = asyncio.ensure_future(burst(partial(node.serve, SIZE, timeout_s=60)))
    await pass_time(0.01)
    assert 0.45 * MIB < node.admission.bytes.used < 0.55 * MIB
    await node.serve(SIZE, "another")
    assert reasons(await patient) == {"OK", "OVERLOADED"}


@virtual_time
async def test_a_patient_request_is_not_refused_unreceived():
    node = BusyNode(CAPACITY)
    patient = asyncio.ensure_future(burst(partial(node.serve, SIZE, timeout_s=60)))
    await pass_time(1)
    node.lane.check_unreceived("a", timeout_s=60)
    await patient


@pytest.mark.parametrize(
    "limits", [{"requests_max": 100}, {"bytes_max": MIB}, {}], ids=["requests", "bytes", "half of the timeout"]
)
@virtual_time
async def test_a_lasting_overload_of_patient_requests_ends_up_with_a_short_queue(limits):
    """Whichever limit it meets first. The node keeps its goodput, and is idle two seconds after the load."""
    node = BusyNode(capacity=10, **limits)
    requests = await open_loop(partial(node.serve, SIZE, timeout_s=14), 30, 22)
    steady = [each for each in requests if each.started_at > 19]
    assert reasons(steady) == {"OK", "OVERLOADED"}
    assert {each.seconds for each in steady if each.reason != "OK"} == {0}
    assert goodput(requests, 1, 22) >= 0.95 * 10
    assert now() < 22 + 2


@virtual_time
async def test_an_overload_ends_the_patience_only_for_its_caller_and_only_for_a_while():
    node = BusyNode(CAPACITY, requests_max=200)
    flood = asyncio.ensure_future(burst(partial(node.serve, SIZE, "a", 60), calls=130, streams=130))
    await pass_time(1)
    with pytest.raises(Overloaded):
        await node.serve(SIZE, "a", 60)
    await pass_time(3)
    with pytest.raises(Overloaded):  # although there is room by now
        await node.serve(SIZE, "a", 60)
    assert reasons(await burst(partial(node.serve, SIZE, "another", 60), streams=50)) == {"OK"}
    await flood
    await pass_time(REFUSAL_MEMORY_S)
    assert reasons(await burst(partial(node.serve, SIZE, "a", 60))) == {"OK"}
