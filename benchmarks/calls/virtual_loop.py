"""An asyncio event loop with virtual time and without threads, so that every run makes the same calls in order.

It is based on asyncio's own loop, so that asyncio's cost is counted. The simulator's loop (in tests/simulation)
replaces more, because it must be able to crash nodes.
"""

import asyncio
import selectors
from collections.abc import Callable, Coroutine
from concurrent.futures import Executor
from typing import Any, TypeVar, TypeVarTuple

Result = TypeVar("Result")
Arguments = TypeVarTuple("Arguments")

THREAD_S = 0.0002
"""Virtual duration of any work in an executor: roughly that of a sync."""

LATE_S = 1e-9
"""A timer fires a little late, as a real one does. Rounding could make it early, and aligned loops would add a turn."""


class VirtualTimeSelector(selectors.SelectSelector):
    """Advances virtual time instead of waiting. Has no sockets."""

    def __init__(self) -> None:
        super().__init__()
        self.now = 0.0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if timeout is None:
            raise RuntimeError("nothing is ready and no timer is set")
        if timeout > 0:
            self.now += timeout + LATE_S
        return []


class VirtualLoop(asyncio.SelectorEventLoop):
    """Runs work for an executor immediately, on the loop's thread. Its future completes THREAD_S later."""

    def __init__(self) -> None:
        self._jumping = VirtualTimeSelector()
        super().__init__(self._jumping)

    def time(self) -> float:
        return self._jumping.now

    def run_in_executor(
        self, executor: Executor | None, func: Callable[[*Arguments], Result], *args: *Arguments
    ) -> asyncio.Future[Result]:
        done: asyncio.Future[Result] = self.create_future()
        self.call_later(THREAD_S, deliver, done, func(*args))
        return done


def deliver(done: asyncio.Future[Result], result: Result) -> None:
    if not done.done():
        done.set_result(result)


def run_in_virtual_time(work: Coroutine[Any, Any, Result]) -> Result:
    """Run `work` to completion on a new loop."""
    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        return runner.run(work)
