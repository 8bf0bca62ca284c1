"""Keeps a transaction from committing without a write that its function has called, but not awaited.

`set` and `delete` of a transaction are not awaited, so it is easy to forget that `patch` and `increment` are.
"""

import asyncio
from copy import copy
from functools import partial, update_wrapper
from types import CoroutineType
from typing import Any

from .._core.read_sets import ReadSet

AWAITED_WRITES = ("patch", "increment")
CANCELLATION_DEPTH_MAX = 16
"""A cancellation needs an iteration of the event loop for each task through which it passes, as in a TaskGroup."""


class _NotedWrite(partial[Any]):
    """Records each call of a write. `inspect.iscoroutinefunction` sees through a `partial`."""

    reads: ReadSet

    def __call__(self, /, *arguments: Any, **options: Any) -> Any:
        write = self.func(*arguments, **options)
        if isinstance(write, CoroutineType):  # an application may have replaced the method
            self.reads.called_writes[write] = arguments[0] if arguments else options.get("key")
        return write


def note_awaited_writes(scope: object, reads: ReadSet) -> None:
    """Wraps the methods of a scope, whose bodies can't notice a call that is never awaited.

    Its class keeps the plain coroutine functions, from which applications derive their mocks.
    """
    plain = copy(scope)  # its own methods would form a cycle, and keep the records until a garbage collection
    for name in AWAITED_WRITES:
        noted = _NotedWrite(getattr(plain, name))
        update_wrapper(noted, noted.func)
        noted.reads = reads
        setattr(scope, name, noted)


async def check_writes_ended(reads: ReadSet) -> None:
    """Raises TypeError if a write has neither ended nor been cancelled."""
    for _ in range(CANCELLATION_DEPTH_MAX):
        unfinished = [each for each in reads.called_writes if each.cr_frame is not None]
        if not unfinished:
            return
        await asyncio.sleep(0)
    name, key = unfinished[0].__name__, reads.called_writes[unfinished[0]]
    raise TypeError(
        f"the transaction did not commit: its function has returned before the `{name}` of {key!r:.100} "
        "had ended. Await each such call, also after another one of a `gather` has failed"
    )
