"""A task whose first step runs at once, so that a request which never waits costs no iteration of the event loop."""

import asyncio
from collections.abc import Coroutine
from typing import Any


def raise_failure(task: asyncio.Task[None]) -> None:
    """Re-raise the exception of a finished task. As a done callback, this passes it to the loop's handler."""
    if not task.cancelled():
        task.result()


class EagerTask:
    """Runs `work` from the call of `step` on, which must not come from another task.

    Nobody awaits it: its owner must keep it until it is `done`. An exception of `work` is raised by `step` or by a
    callback, and so reaches the exception handler of the loop.
    """

    __slots__ = ("_has_waited", "_loop", "_task", "_work")

    def __init__(self, loop: asyncio.AbstractEventLoop, work: Coroutine[Any, Any, None]) -> None:
        self._loop = loop
        self._work = work
        self._has_waited = False

    def step(self) -> bool:
        """Run until `work` waits or ends. Returns whether it waits."""
        task = self._task = asyncio.Task(self._run(), loop=self._loop, name="request", eager_start=True)
        if task.done():
            raise_failure(task)
            return False
        task.add_done_callback(raise_failure)
        self._has_waited = True
        return True

    async def _run(self) -> None:
        await self._work
        if self._has_waited:  # the callback would cost an idle node one more iteration of its loop
            self._task.remove_done_callback(raise_failure)

    def done(self) -> bool:
        return self._task.done()

    def cancel(self) -> bool:
        return self._task.cancel()
