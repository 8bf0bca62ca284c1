"""Under overload a node refuses early and keeps serving at its capacity (P13). All times are virtual."""

import asyncio
from dataclasses import replace
from functools import partial

import pytest
from support.busy_node import BusyNode, goodput, now, open_loop, reasons, timed
from support.virtual_time import end_tasks, pass_time, run_ready_tasks, virtual_time

from ringhold.api.errors import Overloaded
from ringhold.api.limits import KIB, MIB
from ringhold.node.base.runtime.clock import LoopClock
from ringhold.node.server.admission.admission import BURST_QUERIES, QUERIES, WRITES, Lane, RequestBytes
from ringhold.node.server.admission.patient_requests import PatientRequests


@pytest.mark.long
@pytest.mark.parametrize("factor", [3, 10])
@pytest.mark.parametrize(
    ("lane", "size", "capacity"), [("writes", 2_500, 100), ("batches", 25_000, 10), ("queries", 20, 50)]
)
@virtual_time
async def test_overload_is_refused_at_once(lane: str, size: int, capacity: int, factor: int) -> None:
    """The node completes what it can, refuses the rest without delay, and is idle two seconds after the load."""
    node = BusyNode(capacity, lane)
    requests = await open_loop(partial(node.serve, size), factor * capacity, 7)
    assert reasons(requests) == {"OK", "OVERLOADED"}
    assert goodput(requests, 1, 7) >= 0.95 * capacity
    assert {each.seconds for each in requests if each.reason != "OK" and each.started_at > 1} == {0}
    assert now() < 7 + 2
    assert node.admission.bytes.used == node.lane.running_cost == 0


@pytest.mark.parametrize(("callers", "outcomes"), [(128, {"OK"}), (160, {"OK", "OVERLOADED"})])
@virtual_time
async def test_a_fixed_number_of_lookups_waits_on_a_slow_machine(callers: int, outcomes: set[str]) -> None:
    """Each caller asks again at once, and waits for two seconds."""
    node = BusyNode(capacity=64, lane="queries")

    async def call_repeatedly() -> set[str]:
        return reasons([await timed(node.serve) for _ in range(3)])

    assert set().union(*await asyncio.gather(*(call_repeatedly() for _ in range(callers)))) == outcomes


@pytest.mark.parametrize(
    ("settings", "waiting"),
    [(WRITES, 200), (QUERIES, BURST_QUERIES), (replace(WRITES, has_room_for_tiny=False), 100)],
    ids=["tiny requests", "a burst", "neither"],
)
@pytest.mark.parametrize("name", ["writes", "queries", "other"])
@virtual_time
async def test_its_settings_and_not_its_name_decide_how_many_wait_in_a_lane(settings, waiting, name, monkeypatch):
    """A queue of 100 would take as long as a request may usually wait."""
    lane = Lane(
        settings=replace(settings, name=name),
        request_bytes=RequestBytes(MIB),
        patient_requests=PatientRequests(requests_max=4_096, clock=LoopClock()),
        clock=LoopClock(),
        idle_s=now,
    )
    monkeypatch.setattr(lane.concurrency, "drain_s", lambda cost: (cost + 0.5) / 200)
    running = 0
    while lane.try_start(0):
        running += 1
    requests = [asyncio.ensure_future(lane.wait(0, "a", timeout_s=4.0)) for _ in range(200)]
    await run_ready_tasks()
    assert len(lane.waiting) == (waiting - running if settings.tolerates_burst else waiting)
    assert all(isinstance(each.exception(), Overloaded) for each in requests if each.done())
    await end_tasks([each for each in requests if not each.done()])


@virtual_time
async def test_a_few_expensive_queries_are_still_refused_at_once() -> None:
    """After the first refusal, the lane no longer takes a long queue for a burst."""
    node = BusyNode(capacity=10, lane="queries")
    requests = await open_loop(node.serve, 30, 8)
    assert {each.seconds for each in requests if each.reason != "OK"} == {0}
    assert max(each.seconds for each in requests if each.started_at > 3) < 1.5


@virtual_time
async def test_large_lookups_with_a_short_timeout_finish_under_overload() -> None:
    """The timeout allows for ten lookups in a row, but is shorter than the usual latency and wait together."""
    node = BusyNode(capacity=30, lane="large_lookups")
    requests = await open_loop(partial(node.serve, timeout_s=1 / 3), 90, 4)
    assert goodput(requests, 2, 4) >= 0.9 * 30


@virtual_time
async def test_queries_that_meet_a_short_timeout_are_not_throttled() -> None:
    """They wait for a distant leader, while Gets keep the node busy for 70 % of the time."""
    node = BusyNode(capacity=2_000, lane="queries", commit_s=0.1)
    gets = open_loop(partial(node.compute, 0.007), 100, 2)
    requests, _ = await asyncio.gather(open_loop(partial(node.serve, timeout_s=0.25), 200, 2), gets)
    assert goodput(requests, 1, 2) >= 0.95 * 200


@virtual_time
async def test_an_impatient_caller_does_not_lower_the_limit_for_patient_ones() -> None:
    node = BusyNode(capacity=100, lane="large_lookups")
    impatient = open_loop(partial(node.serve, caller="b", timeout_s=0.05), 20, 2)
    load = asyncio.gather(open_loop(node.serve, 150, 2), impatient)
    await pass_time(2)
    assert node.lane.concurrency.limit > 20
    await load


@pytest.mark.parametrize(("lane", "capacity"), [("writes", 600), ("queries", 200)])
@virtual_time
async def test_an_election_is_no_overload(lane: str, capacity: int) -> None:
    """All requests wait for a leader while other work keeps the node half busy, and none is refused."""
    node = BusyNode(capacity, lane)
    others = asyncio.ensure_future(open_loop(partial(node.compute, 0.005), 80, 5))
    load = asyncio.ensure_future(open_loop(node.serve, 0.4 * capacity, 5))
    await pass_time(1)
    node.has_leader.clear()
    await pass_time(1.5)
    node.has_leader.set()
    assert reasons(await load) == {"OK"}
    await others


@pytest.mark.long
@virtual_time
async def test_a_partition_without_a_leader_does_not_throttle_the_others() -> None:
    """A quarter of the requests wait until their deadlines, and the node is half busy with the rest."""
    node = BusyNode(capacity=150)

    async def wait_in_vain() -> None:
        if not node.lane.try_start(2_500):
            await node.lane.wait(2_500, "a", 10)
        started_at = now()
        await pass_time(10)
        node.lane.finish(2_500, started_at)

    healthy, _ = await asyncio.gather(open_loop(partial(node.serve, 2_500), 75, 20), open_loop(wait_in_vain, 25, 20))
    assert reasons(healthy) == {"OK"}
    assert max(each.seconds for each in healthy if each.started_at > 10) < 0.3


@pytest.mark.long
@virtual_time
async def test_slow_commits_get_more_concurrency() -> None:
    """Behind a slow disk or link the node is idle, so its limit grows until no request waits."""
    node = BusyNode(capacity=5_000, commit_s=0.4)
    requests = await open_loop(partial(node.serve, 2_500), 300, 4)
    assert reasons(requests) == {"OK"}
    assert max(each.seconds for each in requests if each.started_at > 2) < 0.41


@pytest.mark.long
@virtual_time
async def test_a_modest_caller_does_not_wait_behind_a_greedy_one() -> None:
    """Callers take turns, so it waits only for requests that run."""
    node = BusyNode(capacity=100)
    greedy, modest = await asyncio.gather(
        open_loop(partial(node.serve, 2_500, "greedy"), 1_000, 5),
        open_loop(partial(node.serve, 2_500, "modest"), 20, 5),
    )
    assert reasons(greedy) == {"OK", "OVERLOADED"}
    assert reasons(modest) == {"OK"}
    assert max(each.seconds for each in modest if each.started_at > 1) < 0.6


@virtual_time
async def test_large_requests_are_limited_by_their_bytes() -> None:
    """They leave room for small ones, and a refusal says when to retry."""
    node = BusyNode(capacity=1_000, bytes_max=8 * MIB)
    node.has_leader.clear()
    large = []
    for _ in range(20):
        large.append(asyncio.ensure_future(timed(partial(node.serve, MIB))))
        await pass_time(0.1)
    assert 4 * MIB <= node.admission.bytes.used <= 6 * MIB
    with pytest.raises(Overloaded, match="bytes of requests") as refusal:
        await node.serve(MIB)
    assert refusal.value.details == {"retry_after_ms": "50"}
    small = asyncio.ensure_future(node.serve(KIB))
    await run_ready_tasks()
    node.has_leader.set()
    await small
    assert reasons(await asyncio.gather(*large)) == {"OK", "OVERLOADED"}
    assert node.admission.bytes.used == 0


@virtual_time
async def test_a_request_does_not_start_after_half_of_its_timeout() -> None:
    """It is refused while its caller still listens, so that it knows that nothing was applied."""
    node = BusyNode(capacity=0.2)
    running = asyncio.ensure_future(node.serve(MIB))
    await run_ready_tasks()
    late = await timed(partial(node.serve, timeout_s=2))
    assert late.reason == "OVERLOADED"
    assert 1 <= late.seconds < 1.2
    await running


@virtual_time
async def test_a_turn_that_comes_too_late_is_refused() -> None:
    """Also before the interval has ended. The next request gets the turn."""
    node = BusyNode(capacity=100)
    assert node.lane.try_start(MIB)
    late, patient = (asyncio.ensure_future(node.lane.wait(KIB, "a", timeout_s)) for timeout_s in (0.1, 10))
    await pass_time(0.06)
    node.lane.finish(MIB, now())
    with pytest.raises(Overloaded, match="half of its timeout"):
        await late
    await patient
    assert node.admission.bytes.used == KIB


@pytest.mark.parametrize("has_turn", [False, True])
@virtual_time
async def test_a_request_whose_caller_has_gone_leaves_nothing(has_turn: bool) -> None:
    """Also if its turn comes at the same moment."""
    node = BusyNode(capacity=100)
    assert node.lane.try_start(MIB)
    waiting = asyncio.ensure_future(node.lane.wait(KIB, "a", 10))
    await run_ready_tasks()
    if has_turn:
        node.lane.finish(MIB, now())
    waiting.cancel()
    if not has_turn:
        node.lane.finish(MIB, now())
    await end_tasks([waiting])
    assert (node.lane.running_cost, node.admission.bytes.used, node.lane.waiting) == (0, 0, {})


@pytest.mark.long
@virtual_time
async def test_only_the_caller_with_a_long_queue_is_refused_unreceived() -> None:
    node = BusyNode(capacity=100)
    load = asyncio.ensure_future(open_loop(partial(node.serve, 2_500), 300, 4))
    await pass_time(3)
    node.lane.check_unreceived("another", timeout_s=1)
    with pytest.raises(Overloaded):
        node.lane.check_unreceived("a", timeout_s=1)
    await load
    node.lane.check_unreceived("a", timeout_s=1)
