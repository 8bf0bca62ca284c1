"""Lets a sort outlive the attempt that has asked for it, so that a retry waits for it instead of starting over.

Stale reads and clients with a fixed attempt timeout end an attempt after a few seconds. All attempts of a call
have the same sort id, through any gateway. The sort began within that call, so it is fresh (P4).

The caller may also have gone for good. So a sort for which nobody waits is first *suspended*, which costs no CPU time,
and later cancelled.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Hashable
from contextlib import suppress
from math import inf
from typing import Any, Generic, TypeAlias, TypeVar

from ringhold.api.limits import MIB
from ringhold.node.base.runtime.supervisor import Supervisor

Answer = TypeVar("Answer")

Start: TypeAlias = Callable[[Callable[[], Awaitable[None]]], Coroutine[Any, Any, Answer]]
"""Runs a sort, which must await the given function before each slice."""

SUSPENDED_AFTER_S = 0.15
"""A sort is suspended if nobody has waited for it for this long. Lower: it idles while a distant gateway asks again."""

ABANDONED_S = 2.0
"""A sort is cancelled if nobody has waited for it for this long. It must exceed the pause between two attempts."""

CHECK_INTERVAL_S = 0.5

QUICK_S = 0.25
KEPT_S = 10.0
"""The answer of a sort that was not quick is kept, because the attempt may still time out waiting for another node."""

KEPT_BYTES_MAX = 16 * MIB
"""The limit for all kept answers together (P12). A retry that finds none sorts again."""


class RunningSort(Generic[Answer]):
    """A sort in a task of its own. `wanted_at` is when the last of its `waiters` has left."""

    def __init__(self, start: Start[Answer]) -> None:
        self._loop = asyncio.get_running_loop()
        self.wanted_at = self._loop.time()
        self.waiters = 0
        self.joined = asyncio.Event()
        self.ended = asyncio.Event()
        self.is_kept = False
        self.task = self._loop.create_task(start(self._wait_until_wanted))
        self.task.add_done_callback(lambda _: self.ended.set())

    async def _wait_until_wanted(self) -> None:
        if not self.waiters and self._loop.time() > self.wanted_at + SUSPENDED_AFTER_S:
            self.joined.clear()
            await self.joined.wait()

    @property
    def may_be_joined(self) -> bool:
        """Whether a retry may wait for this sort. A failed one may still be listed when its caller asks again."""
        return self.is_kept or not self.task.done()


class RunningSorts(Generic[Answer]):
    """The sorts of one node. `reusable_bytes` returns the size of an answer, or None if a retry needs a new one."""

    def __init__(self, *, supervisor: Supervisor, reusable_bytes: Callable[[Answer], int | None]) -> None:
        self._supervisor = supervisor
        self._reusable_bytes = reusable_bytes
        self._sorts: dict[Hashable, RunningSort[Answer]] = {}
        self._kept_bytes = 0

    async def answer(self, key: Hashable, start: Start[Answer], timeout_s: float) -> Answer:
        """Waits for the sort with this key, which it starts if necessary. Raises TimeoutError, and as the sort."""
        loop = asyncio.get_running_loop()
        if (sort := self._sorts.get(key)) is None or not sort.may_be_joined:
            sort = self._sorts[key] = RunningSort(start)
            owner = self._supervisor.spawn("sort", self._own(key, sort))
            owner.add_done_callback(lambda _: sort.task.cancel())
        sort.waiters += 1
        sort.joined.set()
        try:
            async with asyncio.timeout(None if timeout_s == inf else timeout_s):
                await sort.ended.wait()
        finally:
            sort.waiters -= 1
            sort.wanted_at = loop.time()
        if sort.task.cancelled():
            raise TimeoutError
        return sort.task.result()

    def forget_answers(self) -> None:
        """For a purge: no later request joins an earlier sort, whose page may have deleted records."""
        self._sorts.clear()

    async def _own(self, key: Hashable, sort: RunningSort[Answer]) -> None:
        now, task = asyncio.get_running_loop().time, sort.task
        began_at = now()
        try:
            while not task.done() and (sort.waiters or now() < sort.wanted_at + ABANDONED_S):
                with suppress(TimeoutError):
                    async with asyncio.timeout(CHECK_INTERVAL_S):
                        await sort.ended.wait()
            # The waiters raise the error of a sort. Without any, the retry sorts again and meets it too.
            if task.done() and task.exception() is None and now() - began_at > QUICK_S:
                await self._keep(sort)
        finally:
            if self._sorts.get(key) is sort:
                del self._sorts[key]

    async def _keep(self, sort: RunningSort[Answer]) -> None:
        size = self._reusable_bytes(sort.task.result())
        if size is not None and self._kept_bytes + size <= KEPT_BYTES_MAX:
            sort.is_kept = True
            self._kept_bytes += size
            await asyncio.sleep(KEPT_S)
            self._kept_bytes -= size
