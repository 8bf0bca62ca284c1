"""The slices of expensive requests take turns."""

import asyncio
import socket
from types import SimpleNamespace

import pytest

from ringhold.node.base.runtime import event_loop
from ringhold.node.base.runtime.event_loop import NodeEventLoop, next_idle_slice, next_slice


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    """Time passes only where a test says so."""
    clock = SimpleNamespace(now=0.0)
    monkeypatch.setattr(NodeEventLoop, "time", staticmethod(lambda: clock.now))
    return clock


@pytest.mark.parametrize("pause", [next_slice, next_idle_slice])
@pytest.mark.parametrize(("iteration_ms", "slices"), [(1.1, 1), (4, 4), (100, 9)])
def test_a_turn_grows_with_the_time_that_other_work_takes(clock, pause, iteration_ms, slices):
    """Otherwise writes and Gets would starve the queries of a saturated node. A turn still ends after 5 ms."""
    order = []

    async def work_in_slices(name):
        for _ in range(2 * slices):
            await pause()
            clock.now += 0.0006
            order.append(name)

    async def run():
        both = asyncio.gather(work_in_slices("a"), work_in_slices("b"))
        while not both.done():
            clock.now += iteration_ms / 1000
            order.append(" ")
            await asyncio.sleep(0)

    with asyncio.Runner(loop_factory=NodeEventLoop) as runner:
        runner.run(run())
    assert "".join(order).split() == ["a" * slices, "b" * slices] * 2


def test_other_work_runs_between_any_two_slices() -> None:
    """However many requests there are. They progress evenly, and a cancelled one holds up no other."""
    order: list[str] = []

    async def work_in_slices(name: str) -> None:
        for _ in range(3):
            await next_slice()
            order.append(name)

    async def run() -> None:
        tasks = [asyncio.create_task(work_in_slices(name)) for name in "xabc"]
        await asyncio.sleep(0)
        tasks[1].cancel()
        while not all(task.done() for task in tasks):
            order.append(" ")
            await asyncio.sleep(0)

    with asyncio.Runner(loop_factory=NodeEventLoop) as runner:
        runner.run(run())
    assert "".join(order).split() == [*"xbc"] * 3


@pytest.mark.parametrize("readers", [1, 3])
@pytest.mark.parametrize("give_way_s", [60, 0], ids=["in time", "too late"])
def test_a_long_read_gives_way_to_a_request_that_arrives_but_not_for_ever(monkeypatch, readers, give_way_s):
    monkeypatch.setattr(event_loop, "GIVE_WAY_S_MAX", give_way_s)
    order = []

    async def read_in_slices(sender):
        for _ in range(10):
            await next_idle_slice()
            if not order:
                sender.send(b"!")
            order.append("s")

    async def answer(receiver):
        await asyncio.get_running_loop().sock_recv(receiver, 1)
        for _ in range(5):
            order.append("a")
            await asyncio.sleep(0)

    async def run():
        sender, receiver = socket.socketpair()
        with sender, receiver:
            receiver.setblocking(False)
            await asyncio.gather(answer(receiver), *(read_in_slices(sender) for _ in range(readers)))

    with asyncio.Runner(loop_factory=NodeEventLoop) as runner:
        runner.run(run())
    assert "".join(order).startswith("saaaaas") if give_way_s else "asa" in "".join(order)
