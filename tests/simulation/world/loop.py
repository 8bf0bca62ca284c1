"""An asyncio event loop with virtual time and without sockets or threads: a run is deterministic.

If no callback is ready, time jumps to the next timer. Every callback belongs to the simulated process in its context.
After a process has exited, none of its callbacks runs, nor any `finally` block of its tasks: so it behaves like a
crash.
"""

import asyncio
import heapq
import logging
import signal
import threading
from collections import deque
from collections.abc import Callable, Coroutine, Generator, Iterator
from contextlib import contextmanager
from contextvars import Context, ContextVar, copy_context
from dataclasses import dataclass, field
from math import inf
from types import FrameType
from typing import Any, TypeAlias, TypeVar, TypeVarTuple

Result = TypeVar("Result")
Arguments = TypeVarTuple("Arguments")
Work: TypeAlias = Coroutine[Any, Any, Result] | Generator[Any, None, Result]
Timer: TypeAlias = tuple[float, int, asyncio.TimerHandle]

CALLBACKS_PER_MOMENT_MAX = 200_000
"""More callbacks than this without any time passing mean a livelock."""

TASKS_KEPT_MIN = 200
"""A process drops finished tasks when the number of its tasks has doubled, starting from this number."""

POLL_S = 0.05


class Deadlock(Exception):
    """A task waits, but no callback is ready and no timer is set."""


class Livelock(Exception):
    """Callbacks schedule each other forever while time stands still."""


@dataclass(eq=False)
class Process:
    """One run of a node's process, from start to exit. It owns all tasks and callbacks created in its context."""

    name: str
    has_exited: bool = False
    paused_callbacks: "list[asyncio.Handle] | None" = None
    """Callbacks that are held while the process is paused; None while it runs."""
    blocked_callbacks: "list[asyncio.Handle] | None" = None
    """Callbacks that are held while an earlier one blocks the event loop of the process; otherwise None."""
    countdown: int | None = None
    """The number of callbacks to run before `on_countdown` is called; None if no countdown is set."""
    on_countdown: Callable[[], None] = lambda: None
    tasks: "list[asyncio.Task[Any]]" = field(default_factory=list)
    """All running tasks, and some finished ones."""
    context: Context = field(init=False)
    _tasks_max: int = TASKS_KEPT_MIN

    def __post_init__(self) -> None:
        self.context = copy_context()
        self.context.run(CURRENT_PROCESS.set, self)

    def run(self, action: Callable[..., Result], *arguments: Any) -> Result:
        """Call `action` in the context of this process."""
        return self.context.copy().run(action, *arguments)

    def may_run(self, handle: asyncio.Handle) -> bool:
        """Whether the loop may run this callback now. Also advances the countdown."""
        if self.blocked_callbacks is not None:
            self.blocked_callbacks.append(handle)
            return False
        if self.countdown is not None and self.paused_callbacks is None:
            self.countdown -= 1
            if self.countdown <= 0:
                self.countdown = None
                self.on_countdown()
        if self.paused_callbacks is not None:
            self.paused_callbacks.append(handle)
            return False
        return not self.has_exited

    def track(self, task: "asyncio.Task[Any]") -> None:
        """Remember a task until it has finished."""
        self.tasks.append(task)
        if len(self.tasks) > self._tasks_max:
            self.tasks = [task for task in self.tasks if not task.done()]
            self._tasks_max = max(TASKS_KEPT_MIN, 2 * len(self.tasks))


CURRENT_PROCESS: ContextVar[Process | None] = ContextVar("process", default=None)


class SimulationLoop(asyncio.BaseEventLoop):
    """Runs callbacks in the order of their scheduling, and timers by time and then in the order of their creation."""

    _ready: deque[asyncio.Handle]

    def __init__(self) -> None:
        super().__init__()
        self._now = 0.0
        self._timers: list[Timer] = []
        self._timers_set = 0
        self._callbacks_this_moment = 0
        self._abandoned_tasks: list[asyncio.Task[Any]] = []
        self.set_task_factory(make_task)

    def time(self) -> float:
        """Virtual seconds since the loop was created."""
        return self._now

    def call_soon(
        self, callback: Callable[[*Arguments], object], *args: *Arguments, context: Context | None = None
    ) -> asyncio.Handle:
        handle = asyncio.Handle(callback, args, self, context)
        self._ready.append(handle)
        return handle

    def call_at(
        self, when: float, callback: Callable[[*Arguments], object], *args: *Arguments, context: Context | None = None
    ) -> asyncio.TimerHandle:
        timer = asyncio.TimerHandle(when, callback, args, self, context)
        self._timers_set += 1
        heapq.heappush(self._timers, (when, self._timers_set, timer))
        return timer

    def call_later(
        self, delay: float, callback: Callable[[*Arguments], object], *args: *Arguments, context: Context | None = None
    ) -> asyncio.TimerHandle:
        return self.call_at(self._now + delay, callback, *args, context=context)

    def terminate(self, process: Process) -> None:
        """End a process: none of its callbacks runs again."""
        process.has_exited = True
        self._abandoned_tasks += process.tasks

    def resume(self, process: Process) -> None:
        """Continue a paused process."""
        self._ready.extend(process.paused_callbacks or ())
        process.paused_callbacks = None

    def block(self, process: Process, seconds: float) -> None:
        """Let the running callback of a process take this long: no other one of the process runs meanwhile."""
        if process.blocked_callbacks is None:
            process.blocked_callbacks = []
            self.call_later(seconds, self._unblock, process, context=Context())

    def spend(self, seconds: float) -> None:
        """Let time pass within the running callback, so that it can measure that. All processes wait for it."""
        self._now += seconds

    def _unblock(self, process: Process) -> None:
        self._ready.extendleft(reversed(process.blocked_callbacks or ()))
        process.blocked_callbacks = None

    def suspend(self, process: Process, seconds: float) -> None:
        """Pause a process as if its machine were suspended: all its timers are delayed by `seconds`."""
        process.paused_callbacks = process.paused_callbacks or []
        self._timers = [
            (when + seconds if process_of(timer) is process else when, number, timer)
            for when, number, timer in self._timers
        ]
        heapq.heapify(self._timers)

    def close(self) -> None:
        """Close the loop and the tasks of exited processes, without warnings about unfinished tasks."""
        if not self.is_closed():
            for task in self._abandoned_tasks:
                close_task(task)
            self._timers.clear()
        super().close()

    def _run_once(self) -> None:
        if not self._ready:
            self._advance_time()
        ready = self._ready
        for _ in range(len(ready)):
            handle = ready.popleft()
            if handle._cancelled:
                continue
            process = handle._context.get(CURRENT_PROCESS)  # type: ignore[attr-defined]
            if process is None or process.may_run(handle):
                handle._run()
        self._callbacks_this_moment += 1
        if self._callbacks_this_moment > CALLBACKS_PER_MOMENT_MAX:
            raise Livelock(f"time stands still at {self._now:.3f} s")

    def _advance_time(self) -> None:
        """Advance the time to the next pending timer, and make all timers that are due ready."""
        while self._timers and is_obsolete(self._timers[0][2]):
            heapq.heappop(self._timers)
        if not self._timers:
            raise Deadlock(f"nothing is ready and no timer is set at {self._now:.3f} s")
        if self._timers[0][0] > self._now:
            self._now = self._timers[0][0]
            self._callbacks_this_moment = 0
        while self._timers and self._timers[0][0] <= self._now:
            self._ready.append(heapq.heappop(self._timers)[2])

    def _asyncgen_firstiter_hook(self, generator: Any) -> None:
        """Does nothing: the garbage collector must not schedule callbacks, because its timing is not deterministic."""

    def _asyncgen_finalizer_hook(self, generator: Any) -> None:
        """Does nothing, for the same reason."""

    def _timer_handle_cancelled(self, handle: asyncio.TimerHandle) -> None:
        """Cancelled timers are dropped when they become due."""


def process_of(handle: asyncio.Handle) -> Process | None:
    process: Process | None = handle._context.get(CURRENT_PROCESS)  # type: ignore[attr-defined]
    return process


def has_exited(handle: asyncio.Handle) -> bool:
    process = process_of(handle)
    return process is not None and process.has_exited


def is_obsolete(handle: asyncio.Handle) -> bool:
    return handle.cancelled() or has_exited(handle)


def make_task(
    loop: asyncio.AbstractEventLoop, work: Work[Result], context: Context | None = None, **options: Any
) -> "asyncio.Task[Result]":
    """Create a task and register it with its process. asyncio also passes options such as `name`."""
    task = asyncio.Task(work, loop=loop, context=context, **options)
    process = (context or copy_context()).get(CURRENT_PROCESS)
    if process is not None:
        process.track(task)
    return task


def close_task(task: "asyncio.Task[Any]") -> None:
    """Close an interrupted task, so that the garbage collector does not warn about it."""
    if task.done():
        return
    task._log_destroy_pending = False  # type: ignore[attr-defined]
    work = task.get_coro()
    try:
        work.close()
    except RuntimeError as error:
        logging.getLogger(__name__).debug("a task of an exited process did not close: %s", error)


@contextmanager
def stopping_at_test_timeout(loop: SimulationLoop) -> Iterator[None]:
    """Stop the loop and raise the failure of pytest-timeout, whichever callback its signal interrupts.

    asyncio would take it for an error of that callback and continue. The run would then report a violation, which
    passes for a bug of the product or for the detection of a planted one.
    """
    fail_test = signal.getsignal(signal.SIGALRM)
    if not callable(fail_test) or threading.current_thread() is not threading.main_thread():
        yield
        return
    failures: list[BaseException] = []

    def on_alarm(number: int, frame: FrameType | None) -> None:
        try:
            fail_test(number, frame)
        except BaseException as failure:
            failures.append(failure)
            loop.stop()
            raise  # the callback may be in an endless loop

    signal.signal(signal.SIGALRM, on_alarm)
    try:
        yield
    finally:
        signal.signal(signal.SIGALRM, fail_test)
        if failures:
            raise failures[0] from None


def simulate(work: Coroutine[Any, Any, Result]) -> Result:
    """Run `work` to its end on a new loop."""
    loop = SimulationLoop()
    try:
        with stopping_at_test_timeout(loop):
            return loop.run_until_complete(work)
    finally:
        for task in asyncio.all_tasks(loop):
            close_task(task)
        loop.close()


async def wait_until(condition: Callable[[], bool], seconds_max: float = inf) -> None:
    """Poll until the condition holds or `seconds_max` have passed."""
    loop = asyncio.get_running_loop()
    end = loop.time() + seconds_max
    while not condition() and loop.time() < end:  # noqa: ASYNC110 - the condition has no event to wait for
        await asyncio.sleep(POLL_S)


async def holds_within(seconds_max: float, condition: Callable[[], bool]) -> bool:
    """Whether the condition becomes true within `seconds_max`. Returns as soon as it does."""
    await wait_until(condition, seconds_max)
    return condition()
