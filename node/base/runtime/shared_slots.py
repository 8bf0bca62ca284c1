"""A fair semaphore: one user alone can hold all slots, but its backlog does not keep other users waiting."""

import asyncio
from collections import Counter


class SharedSlots:
    """`count` slots. Each user has at most `count` places in the common queue, for which its other waiters queue."""

    def __init__(self, count: int) -> None:
        self._count = count
        self._slots = asyncio.Semaphore(count)
        self._places: dict[bytes | None, asyncio.Semaphore] = {}
        self._callers: Counter[bytes | None] = Counter()
        """By user: those that hold a slot or wait."""

    async def acquire(self, user: bytes | None) -> None:
        places = self._places.setdefault(user, asyncio.Semaphore(self._count))
        self._callers[user] += 1
        try:
            await places.acquire()
            try:
                await self._slots.acquire()
            except asyncio.CancelledError:
                places.release()
                raise
        except asyncio.CancelledError:
            self._leave(user)
            raise

    def release(self, user: bytes | None) -> None:
        self._slots.release()
        self._places[user].release()
        self._leave(user)

    def _leave(self, user: bytes | None) -> None:
        self._callers[user] -= 1
        if not self._callers[user]:
            del self._callers[user], self._places[user]
