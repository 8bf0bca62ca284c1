"""A task whose first step runs at once, so that a request which never waits costs no iteration of the event loop.

asyncio has such tasks only from Python 3.12 on. This one uses what the page
"Extending asyncio" of Python's manual offers, so `asyncio.timeout` and `TaskGroup` work in it.
"""

import asyncio
from asyncio import _enter_task, _leave_task
from collections.abc import Coroutine
from typing import Any, cast


class EagerTask:
    """Runs `work` from the first call of `step` on, which must not come from another task.

    Nobody awaits it: its owner must keep it until it is `done`. An exception of `work` is raised by `step`, and so
    reaches the exception handler of the loop.
    """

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
        _enter_task(loop, task)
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
            _leave_task(loop, task)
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
