"""A client waits out bursts and failovers, and adds little to a lasting overload (P13). All times are virtual."""

import asyncio
from functools import partial

import pytest
from support.busy_node import BusyNode, Ended, goodput, now, open_loop, reasons, timed
from support.client_core import core_with_topology
from support.virtual_time import pass_time, virtual_time

from ringhold.api.client._core.retry_budget import RetryBudget

pytestmark = pytest.mark.long


@pytest.mark.ci_variants("3")
@pytest.mark.parametrize("factor", [3, 10])
@virtual_time
async def test_a_lasting_overload_is_reported_at_once(factor: int) -> None:
    """After the first seconds the client does not retry, and does not even send most of the calls."""
    node = BusyNode(capacity=40)
    load = asyncio.ensure_future(open_loop(partial(node.set_through, core_with_topology(), 2_500), factor * 40, 9))
    await pass_time(6)
    attempts = node.attempts
    await pass_time(3)
    assert node.attempts - attempts <= 2 * 3 * 40
    calls = await load
    steady = [each for each in calls if each.started_at > 6]
    assert reasons(steady) == {"OK", "OVERLOADED"}
    assert {each.seconds for each in steady if each.reason != "OK"} == {0}
    assert goodput(calls, 6, 9) >= 0.95 * 40
    assert now() < 9 + 2


@virtual_time
async def test_answered_gets_do_not_hide_an_overload() -> None:
    node, core = BusyNode(capacity=40), core_with_topology()
    sets, gets = await asyncio.gather(
        open_loop(partial(node.set_through, core, 2_500), 160, 9), open_loop(partial(node.get_through, core), 200, 9)
    )
    assert reasons(gets) == {"OK"}
    assert {each.seconds for each in sets if each.started_at > 6 and each.reason != "OK"} == {0}


@pytest.mark.parametrize("is_get", [False, True])
def test_a_few_refused_calls_among_many_answered_gets_are_retried(is_get: bool) -> None:
    budget = RetryBudget()
    for tenths in range(50):
        budget.answers += 10
        budget.answered_gets += 10
        budget.record_refused_call(tenths / 10, is_get=is_get)
        assert not budget.is_exhausted(tenths / 10)


@pytest.mark.parametrize(("callers", "capacity"), [(64, 30), (512, 200)])
@virtual_time
async def test_a_fixed_number_of_callers_is_served(callers: int, capacity: int) -> None:
    """Also on a machine that needs seconds for one request of each."""
    node, core = BusyNode(capacity), core_with_topology()
    calls: list[Ended] = []

    async def repeat() -> None:
        while now() < 12:
            calls.append(await timed(partial(node.set_through, core)))

    await asyncio.gather(*(repeat() for _ in range(callers)))
    assert reasons(calls) == {"OK"}


@virtual_time
async def test_a_burst_is_served() -> None:
    """It is four seconds of work, and each call waits for its turn instead of being sent again."""
    node, core = BusyNode(capacity=500), core_with_topology()
    assert reasons(await asyncio.gather(*(timed(partial(node.set_through, core)) for _ in range(2_000)))) == {"OK"}
    assert node.attempts == 2_000


@virtual_time
async def test_a_failover_fails_no_call() -> None:
    """Calls keep arriving while none is answered, which looks like an overload but for the reason of the errors."""
    node = BusyNode(capacity=1_000)
    load = asyncio.ensure_future(open_loop(partial(node.set_through, core_with_topology()), 300, 6))
    await pass_time(1)
    node.has_leader.clear()
    await pass_time(3)
    node.has_leader.set()
    assert reasons(await load) == {"OK"}
