"""A task whose first step runs at once behaves like one of asyncio."""

import asyncio
import gc

import pytest

from ringhold.node.base.runtime.eager_task import EagerTask


async def started(work) -> tuple[EagerTask, bool]:
    """The task, and whether it waits after its first step, which a callback makes."""
    loop = asyncio.get_running_loop()
    task, result = EagerTask(loop, work), loop.create_future()
    loop.call_soon(lambda: result.set_result(task.step()))
    return task, await result


async def test_work_that_never_waits_ends_in_the_first_step() -> None:
    """It has a current task of its own meanwhile."""
    seen = []

    async def work() -> None:
        seen.append(asyncio.current_task())

    task, waits = await started(work())
    assert (waits, task.done(), task.cancel()) == (False, True, False)
    assert [each.get_name() for each in seen] == ["request"]


async def test_timeouts_and_groups_work_in_it() -> None:
    """So do the results and exceptions of futures."""
    ended = asyncio.Event()

    async def fail() -> None:
        raise KeyError

    async def work() -> None:
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0):
                await asyncio.Event().wait()
        with pytest.raises(ExceptionGroup):  # noqa: PT012
            async with asyncio.TaskGroup() as group:
                group.create_task(fail())
                await asyncio.Event().wait()
        with pytest.raises(KeyError):
            await asyncio.create_task(fail())
        await asyncio.sleep(0)
        ended.set()

    task, waits = await started(work())
    async with asyncio.timeout(60):
        await ended.wait()
    assert waits
    assert task.done()


@pytest.mark.parametrize("is_ready", [False, True])
async def test_a_cancellation_is_never_lost(is_ready: bool) -> None:
    """Also not if what the task waits for has just completed."""
    awaited, cancelled = asyncio.get_running_loop().create_future(), asyncio.Event()

    async def work() -> None:
        try:
            await awaited
        except asyncio.CancelledError:
            cancelled.set()
            raise

    task, _ = await started(work())
    if is_ready:
        awaited.set_result(None)
    assert task.cancel()
    async with asyncio.timeout(60):
        await cancelled.wait()
    assert task.done()


@pytest.mark.long
async def test_an_error_that_a_cancellation_overtakes_is_not_logged() -> None:
    """A caller gives up just when its request fails, as when both reach their deadline."""
    loop, logged = asyncio.get_running_loop(), []
    loop.set_exception_handler(lambda _, context: logged.append(context["message"]))
    part = loop.create_future()

    async def work() -> None:
        await asyncio.gather(part)

    task, _ = await started(work())
    part.add_done_callback(lambda _: task.cancel())
    part.set_exception(TimeoutError())
    for _ in range(3):  # the part ends, then the gathering, then the task
        await asyncio.sleep(0)
    gc.collect()
    assert (task.done(), logged) == (True, [])
