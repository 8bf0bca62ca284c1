"""Short reads pass long ones, equal ones end one after another, and no read starves (P13). Times are virtual."""

import asyncio
from dataclasses import dataclass
from functools import partial
from statistics import mean

import pytest
from support.busy_node import now
from support.virtual_time import end_tasks, pass_time, virtual_time

from ringhold.node.base.runtime.event_loop import NodeEventLoop, next_slice
from ringhold.node.requests.query.leader.read_order import OVERTAKING_S_MAX, ReadOrder

SLICE_S = 0.01
DAY_S = 86_400


@dataclass(eq=False)
class Read:
    began_at: float
    arrived_at: float
    is_known_large: bool = False
    slices: int = 0


async def read(order, slices, began_at=None, is_known_large=False):
    """Returns the duration of a read, in slices."""
    running = Read(now() if began_at is None else began_at, now(), is_known_large)
    while running.slices < slices:
        running.slices += 1
        await order.wait(running, partial(pass_time, SLICE_S))
    return round((now() - running.arrived_at) / SLICE_S)


def start(order, slices, began_at=None):
    return asyncio.ensure_future(read(order, slices, began_at))


def keep_reading(order, slices, skew_s=0.0):
    async def repeat():
        while True:
            await read(order, slices, now() + skew_s)

    return asyncio.ensure_future(repeat())


@virtual_time
async def test_a_short_read_passes_long_ones():
    """Equal shares would take it seven times its slices."""
    order = ReadOrder()
    reports = [start(order, 1_000) for _ in range(6)]
    await pass_time(1_000 * SLICE_S)
    assert await read(order, 6) <= 2.5 * 6
    await end_tasks(reports)


@virtual_time
async def test_a_stream_of_short_reads_does_not_make_a_middle_one_wait_for_older_reports():
    """Eight others are running, so equal shares would take it nine times its slices."""
    order = ReadOrder()
    others = [keep_reading(order, slices) for slices in (500, 500, 8, 8, 8, 8, 8, 8)]
    await pass_time(100 * SLICE_S)
    assert await read(order, 20) <= 2 * 9 * 20
    await end_tasks(others)


@virtual_time
async def test_equal_reads_end_one_after_another():
    """With equal shares, all would end after 160 slices."""
    order = ReadOrder()
    durations = await asyncio.gather(*(read(order, 20, began_at=number) for number in range(8)))
    assert durations == sorted(durations)
    assert durations[0] <= 3 * 20
    assert durations[-1] == 8 * 20


@virtual_time
async def test_reads_that_are_known_to_be_large_pass_only_the_others():
    """So a flood has little unfinished work at its deadline, and such a read still need not wait for a report."""
    order = ReadOrder()
    report = start(order, 1_000)
    await pass_time(100 * SLICE_S)
    durations = await asyncio.gather(*(read(order, 20, now() + number, is_known_large=True) for number in range(3)))
    assert durations == pytest.approx([30, 60, 90], abs=2)
    await end_tasks([report])


@virtual_time
async def test_a_known_large_read_that_has_not_advanced_delays_no_short_one():
    """It has the fewest slices for as long as it waits for an older one."""
    order = ReadOrder()
    large = [asyncio.ensure_future(read(order, 100, now() + number, is_known_large=True)) for number in range(2)]
    await pass_time(20 * SLICE_S)
    assert await read(order, 6) <= 9 + 1
    await end_tasks(large)


@pytest.mark.parametrize("short_slices", [4, 7, 8, 10, 11, 14, 20])
@virtual_time
async def test_no_size_takes_much_longer_than_with_equal_shares(short_slices):
    """Six callers send reads of each of two sizes, so with equal shares a read would take twelve times its slices."""
    order, until = ReadOrder(), now() + 1_500 * SLICE_S

    async def mean_slowdown(slices):
        durations = []
        while now() < until:
            durations.append(await read(order, slices))
        return mean(durations) / slices

    assert max(await asyncio.gather(*map(mean_slowdown, [short_slices, 24] * 6))) <= 1.5 * 12


@pytest.mark.parametrize("short_slices", [1, 3])
@virtual_time
async def test_a_stream_of_short_reads_leaves_a_third_of_the_slices_to_a_long_one(short_slices):
    """That includes reads that end with their first slice."""
    order = ReadOrder()
    long = start(order, 30, began_at=now() - 1)
    stream = [keep_reading(order, short_slices) for _ in range(4)]
    assert await long <= 3 * 30
    await end_tasks(stream)


@pytest.mark.parametrize(("delay_s", "is_first"), [(0.9 * OVERTAKING_S_MAX, True), (1.1 * OVERTAKING_S_MAX, False)])
@virtual_time
async def test_the_start_time_decides_only_between_reads_that_arrive_together(delay_s, is_first):
    """So leaders agree despite different delays, and a clock that is far behind gains little."""
    order = ReadOrder()
    early, *_ = others = [start(order, 100, began_at=now() + number) for number in range(4)]
    await pass_time(delay_s)
    await read(order, 100, began_at=now() - DAY_S)
    assert early.done() != is_first
    await end_tasks(others)


@pytest.mark.parametrize("skew_s", [-DAY_S, -1, 0, 1, DAY_S])
@virtual_time
async def test_no_skew_of_a_gateways_clock_starves_its_read(skew_s):
    """Other gateways always have reads that are shorter, and reads that may seem older."""
    order = ReadOrder()
    others = [keep_reading(order, slices) for slices in (1, 1, 20, 20)]
    await pass_time(1)
    async with asyncio.timeout(10):
        duration = await read(order, 50, began_at=now() + skew_s)
    assert duration <= 3 * (50 + 2 * 20) + OVERTAKING_S_MAX / SLICE_S
    await end_tasks(others)


@pytest.mark.parametrize("cancelled", [[0], [1], [0, 1], [1, 0], [0, 1, 2]])
@pytest.mark.parametrize("after_slices", [0, 0.5, 1, 1.5])
@virtual_time
async def test_cancelled_reads_block_no_other(cancelled, after_slices):
    """They are cancelled while they wait, when they have just been chosen, or during their pause."""
    order = ReadOrder()
    reads = [start(order, 5) for _ in range(4)]
    await pass_time(after_slices * SLICE_S)
    await end_tasks([reads[at] for at in cancelled])
    async with asyncio.timeout(21 * SLICE_S):
        await asyncio.gather(*(each for each in reads if not each.cancelled()))
    assert await read(order, 5) == 5


@virtual_time
async def test_a_read_that_waits_for_something_else_blocks_no_other():
    """It may wait for the disk, or be a suspended sort."""
    order = ReadOrder()
    await order.wait(Read(now(), now(), slices=1), partial(pass_time, SLICE_S))
    async with asyncio.timeout(1):
        assert await read(order, 5) == 5


def test_a_read_keeps_its_turn_of_the_event_loop(monkeypatch):
    """On a busy node a turn lasts for several slices, or queries would get little of its time."""
    order, taken = ReadOrder(), []

    async def take_slices(name):
        running = Read(0.0, 0.0)
        for _ in range(3):
            running.slices += 1
            await order.wait(running, give_way_for_a_second)
            taken.append(name)

    async def give_way_for_a_second():
        asyncio.get_running_loop().call_soon(seconds.append, 1.0)
        await next_slice()

    async def both():
        await asyncio.gather(take_slices("a"), take_slices("b"))

    seconds = []
    monkeypatch.setattr(NodeEventLoop, "time", staticmethod(lambda: sum(seconds)))
    with asyncio.Runner(loop_factory=NodeEventLoop) as runner:
        runner.run(both())
    assert taken == list("aaabbb")
