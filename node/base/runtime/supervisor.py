"""Runs the tasks of a node and makes sure that no failure stays unnoticed.

A task of the node that fails stops the node. A request of a client or of another node does not: whatever it causes ends
only the request, unless it raises FatalError.
"""

import asyncio
from collections.abc import Callable, Coroutine
from functools import partial
from types import TracebackType
from typing import Any, TypeAlias

from .fatal import FatalError

ErrorHandler: TypeAlias = Callable[[str, BaseException], None]
"""Receives the name of a task or request, and its error."""


class Supervisor:
    """Owns tasks, and reports only the first failure to `on_failure`.

    Unexpected errors of requests go to `on_request_error`. Without that handler, they count as failures.
    """

    def __init__(self, on_failure: ErrorHandler, on_request_error: ErrorHandler | None = None) -> None:
        self._on_failure = on_failure
        self._on_request_error = on_request_error or self.report_failure
        self._tasks: dict[asyncio.Task[object], None] = {}
        self.has_failed = False

    def spawn(self, name: str, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run `work` until it returns, is cancelled, or fails."""
        task = asyncio.get_running_loop().create_task(work, name=name)
        self._tasks[task] = None
        task.add_done_callback(self._ended)
        return task

    def report_failure(self, name: str, error: BaseException) -> None:
        """Report a failure that happened outside of a task."""
        if not self.has_failed:
            self.has_failed = True
            self._on_failure(name, error)

    def report_request_error(self, name: str, error: Exception) -> None:
        """Report an unexpected error of a request. The caller answers it with an error."""
        if isinstance(error, FatalError):
            self.report_failure(name, error)
        else:
            self._on_request_error(name, error)

    def spawn_request(
        self, name: str, work: Coroutine[Any, Any, object], fail: Callable[[], None], *, eager_start: bool = False
    ) -> None:
        """Run `work`, which answers a request. If it fails unexpectedly, `fail` must answer.

        With `eager_start`, as in asyncio, it runs within this call until it first waits.
        """
        task = asyncio.get_running_loop().create_task(work, name=name, eager_start=eager_start)
        if task.done():
            self._request_ended(fail, task)
        else:
            self._tasks[task] = None
            task.add_done_callback(partial(self._request_ended, fail))

    def _request_ended(self, fail: Callable[[], None], task: asyncio.Task[object]) -> None:
        self._tasks.pop(task, None)
        if not task.cancelled() and isinstance(error := task.exception(), Exception):
            self.report_request_error(task.get_name(), error)
            fail()

    async def stop(self) -> None:
        """Cancel all tasks, including those spawned meanwhile, and return when they have ended."""
        while tasks := list(self._tasks):
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
            for task in tasks:  # gather does not run the callbacks of tasks that have ended
                self._tasks.pop(task, None)

    def _ended(self, task: asyncio.Task[None]) -> None:
        self._tasks.pop(task, None)
        if task.cancelled():
            return
        error = task.exception()
        if error is not None:
            self.report_failure(task.get_name(), error)

    def report_unexpected(self, name: str, *expected: type[BaseException]) -> "UnexpectedErrorReporter":
        """Return a context that reports every exception except cancellation and the `expected` ones."""
        return UnexpectedErrorReporter(supervisor=self, name=name, expected=(asyncio.CancelledError, *expected))


class UnexpectedErrorReporter:
    """The context of `Supervisor.report_unexpected`. It has no state, so concurrent calls can share it."""

    def __init__(self, *, supervisor: Supervisor, name: str, expected: tuple[type[BaseException], ...]) -> None:
        self._supervisor = supervisor
        self._name = name
        self._expected = expected

    def __enter__(self) -> None:
        pass

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if error is not None and not isinstance(error, self._expected):
            self._supervisor.report_failure(self._name, error)
