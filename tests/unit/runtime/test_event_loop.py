"""The slices of expensive requests take turns."""

import asyncio

from ringhold.node.runtime.event_loop import NodeEventLoop, next_slice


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
