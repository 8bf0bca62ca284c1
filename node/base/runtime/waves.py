"""Lets the partitions of a request take their next step together, without letting a slow one fail the others.

A step costs less if many partitions share it. But a partition without a leader takes until the deadline, and would
leave the others no time. So those that are ready go on as one *wave*, and the late ones follow in further waves.
"""

import asyncio
from collections.abc import Callable, Coroutine, Iterable, Sequence
from contextlib import suppress
from typing import Any

from .clock import Clock

PATIENCE_RATIO = 0.25
"""The share of the remaining time for which a wave waits. Lowering it splits more requests on a busy node."""


async def run_in_waves[Item](
    preparations: Iterable[Coroutine[Any, Any, Sequence[Item]]],
    run: Callable[[list[Item]], Coroutine[Any, Any, None]],
    clock: Clock,
    deadline: float,
) -> None:
    """Start all preparations, and `run` the items that they return, usually in one call.

    The items of a wave are in the order of their preparations. Those must end by the deadline, and handle their errors.
    """
    has_progress = asyncio.Event()

    async def until_done(how_many: Callable[[Iterable[bool]], bool]) -> None:
        while not how_many(each.done() for each in pending):
            has_progress.clear()
            await has_progress.wait()

    async with asyncio.TaskGroup() as tasks:
        pending = [tasks.create_task(each) for each in preparations]
        for task in pending:
            task.add_done_callback(lambda _: has_progress.set())
        while pending:
            await until_done(any)
            with suppress(TimeoutError):
                async with asyncio.timeout(max(0.0, deadline - clock.now()) * PATIENCE_RATIO):
                    await until_done(all)
            ready = [item for each in pending if each.done() for item in each.result()]
            pending = [each for each in pending if not each.done()]
            if ready:
                tasks.create_task(run(ready))
