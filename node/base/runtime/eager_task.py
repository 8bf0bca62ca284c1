"""A task whose first step runs at once, so that a request which never waits costs no iteration of the event loop.

asyncio has such tasks from 3.12 on. The version for 3.11, whose asyncio no longer changes, uses the hooks on the
manual's page "Extending asyncio", so `asyncio.timeout` and `TaskGroup` work in it.
"""

import asyncio
import sys
from collections.abc import Coroutine
from typing import Any, cast


class OwnEagerTask:
    """The `EagerTask` of Python 3.11."""

    __slots__ = ("_awaited", "_cancellations", "_loop", "_must_cancel", "_work")

    def __init__(self, loop: asyncio.AbstractEventLoop, work: Coroutine[Any, Any, None]) -> None:
        self._loop = loop
        self._work: Coroutine[Any, Any, None] | None = work
        self._awaited: asyncio.Future[Any] | None = None
        self._must_cancel = False
        self._cancellations = 0

    def step(self, _: object = None) -> bool:
        """Run until `work` waits or ends. Returns whether it waits."""
        work, loop, task = self._work, self._loop, cast("asyncio.Task[None]", self)
        assert work is not None, "the task has ended"
        if self._must_cancel and self._awaited is not None and not self._awaited.cancelled():
            self._awaited.exception()  # the cancellation takes its place, so asyncio must not log it as never retrieved
        self._awaited = None
        asyncio._enter_task(loop, task)  # noqa: SLF001
        try:
            if self._must_cancel:
                self._must_cancel = False
                awaited = work.throw(asyncio.CancelledError())
            else:
                awaited = work.send(None)  # a future that is resumed returns its result, or raises its exception
        except (StopIteration, asyncio.CancelledError):
            self._work = None
            return False
        finally:
            asyncio._leave_task(loop, task)  # noqa: SLF001
        if awaited is None:  # asyncio.sleep(0)
            loop.call_soon(self.step)
            return True
        awaited._asyncio_future_blocking = False  # noqa: SLF001 - each task does so; see `asyncio.isfuture`
        awaited.add_done_callback(self.step)
        self._awaited = awaited
        if self._must_cancel and awaited.cancel():
            self._must_cancel = False
        return True

    # The methods of `asyncio.Task` that asyncio calls on the current task

    def done(self) -> bool:
        return self._work is None

    def cancel(self, msg: object = None) -> bool:
        if self._work is None:
            return False
        self._cancellations += 1
        if self._awaited is None or not self._awaited.cancel(msg):
            self._must_cancel = True
        return True

    def cancelling(self) -> int:
        return self._cancellations

    def uncancel(self) -> int:
        self._cancellations = max(0, self._cancellations - 1)
        return self._cancellations

    def get_name(self) -> str:
        return "request"


def raise_failure(task: asyncio.Task[None]) -> None:
    """Re-raise the exception of a finished task. As a done callback, this passes it to the loop's handler."""
    if not task.cancelled():
        task.result()


if sys.version_info < (3, 12):
    EagerTask = OwnEagerTask
else:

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
