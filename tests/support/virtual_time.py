"""Runs asynchronous tests under virtual time: waiting takes no real time, and the order of events is deterministic."""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from functools import wraps
from typing import Any, ParamSpec

from simulation.world.loop import simulate

Arguments = ParamSpec("Arguments")


def virtual_time(test: Callable[Arguments, Coroutine[Any, Any, None]]) -> Callable[Arguments, None]:
    """Run an async test on the simulator's event loop."""

    @wraps(test)
    def run(*args: Arguments.args, **kwargs: Arguments.kwargs) -> None:
        simulate(test(*args, **kwargs))

    return run


async def run_ready_tasks(count: int = 50) -> None:
    """Run all ready callbacks without advancing the time."""
    for _ in range(count):
        await asyncio.sleep(0)


async def eventually(condition: Callable[[], object], seconds_max: float = 30.0) -> None:
    """Wait until the condition holds. Raises TimeoutError after `seconds_max` of virtual time."""
    async with asyncio.timeout(seconds_max):
        while not condition():  # noqa: ASYNC110 - the condition has no event to wait for
            await asyncio.sleep(0.001)


async def pass_time(seconds: float) -> None:
    """Advance virtual time."""
    await asyncio.sleep(seconds)


async def end_tasks(tasks: Sequence[asyncio.Future[Any]]) -> None:
    """Cancel tasks and wait for them. Raises the exception of one that has failed."""
    for task in tasks:
        task.cancel()
    for result in await asyncio.gather(*tasks, return_exceptions=True):
        if isinstance(result, Exception):
            raise result
