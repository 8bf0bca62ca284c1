"""A plugin of pytest that fails a test for what would otherwise only be logged.

asyncio logs the exceptions of callbacks and of tasks that nobody awaits; gRPC and aiohttp log those of handlers.
asyncio also logs a task that is destroyed before it has ended, but only when the garbage collector finds it. That may
be many tests later, so the test that closes the task's loop fails instead.
"""

import asyncio
import logging
from collections.abc import Iterator
from typing import Any

import pytest

DESTROYED = "Task was destroyed but it is pending!"


class LoggedFailures(logging.Handler):
    def __init__(self) -> None:
        super().__init__()
        self.texts: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        has_failed_assertion = record.exc_info and isinstance(record.exc_info[1], AssertionError)
        if has_failed_assertion or str(record.msg).startswith(DESTROYED):
            self.texts.append(self.format(record))

    def note_pending_tasks(self, loop: asyncio.AbstractEventLoop) -> None:
        """Note the tasks of a closed loop that asyncio would log, and keep it from logging them in another test."""
        tasks: set[Any] = asyncio.all_tasks(loop)
        for task in tasks:
            if task._log_destroy_pending:
                task._log_destroy_pending = False
                self.texts.append(f"a loop was closed before this task had ended: {task!r}")

    def check(self) -> None:
        texts, self.texts = self.texts, []
        assert not texts, "\n".join(texts)


@pytest.fixture(autouse=True, scope="session")
def logged_failures() -> Iterator[LoggedFailures]:
    """It lasts for the session, so that it also sees the end of fixtures that tests share."""
    failures = LoggedFailures()
    close = asyncio.BaseEventLoop.close

    def close_and_inspect(loop: asyncio.BaseEventLoop) -> None:
        close(loop)
        failures.note_pending_tasks(loop)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(asyncio.BaseEventLoop, "close", close_and_inspect)
        yield failures
    failures.check()


@pytest.fixture(autouse=True)
def _no_logged_failure(logged_failures: LoggedFailures) -> Iterator[None]:
    logging.getLogger().addHandler(logged_failures)
    yield
    logging.getLogger().removeHandler(logged_failures)
    logged_failures.check()
