"""Attributes the work that a transaction function hands to threads to that function, as asyncio does for tasks.

Python passes no context to threads and has no hook for it, so this wraps two methods, as tracing libraries do. Nothing
else can tell the function's write from that of an unrelated thread, which must cause an ordinary retry. Outside a
transaction function, the wrappers only forward the call.
"""

from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from functools import cache, wraps
from threading import Thread, Timer
from types import MethodType
from typing import Any

from .outside_calls import FunctionRun, current_run, running


@cache
def follow_threads() -> None:
    """Installs the wrappers. If two threads race to do so, wrapping twice is harmless."""
    Thread.start = attributing_start(Thread.start)  # type: ignore[method-assign]
    if "start" in vars(Timer):  # OpenTelemetry's wrapper, which calls the earlier `Thread.start`
        Timer.start = attributing_start(Timer.start)  # type: ignore[method-assign]
    ThreadPoolExecutor.submit = attributing_submit(ThreadPoolExecutor.submit)  # type: ignore[method-assign]


def attributing_start(start: Callable[..., None]) -> Callable[..., None]:
    @wraps(start)
    def wrapper(thread: Thread, /, *args: Any, **kwargs: Any) -> None:
        if (run := current_run()) is not None:
            work = attributed(run, thread.run)
            # Other libraries that wrap `start` expect `run` to be a bound method.
            thread.run = MethodType(lambda _: work(), thread)  # type: ignore[method-assign]
        start(thread, *args, **kwargs)

    return wrapper


def attributing_submit(submit: Callable[..., Future[Any]]) -> Callable[..., Future[Any]]:
    @wraps(submit)
    def wrapper(pool: ThreadPoolExecutor, work: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        if (run := current_run()) is None:
            return submit(pool, work, *args, **kwargs)
        if type(pool) is ThreadPoolExecutor:  # a subclass may pickle the work, as InterpreterPoolExecutor does
            work = attributed(run, work)
        with running(None):  # a worker that the pool starts now will also serve other callers
            return submit(pool, work, *args, **kwargs)

    return wrapper


def attributed(run: FunctionRun, work: Callable[..., Any]) -> Callable[..., Any]:
    def call(*args: Any, **kwargs: Any) -> Any:
        with running(run):
            return work(*args, **kwargs)

    return call
