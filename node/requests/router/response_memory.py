"""Limits the memory for the records that a gateway has collected for unfinished responses (P12).

A small request can have a large answer, and its size is known only when it has been read. To count the worst case for
each would let only a few run at once. So a request counts as much as recent ones have needed, and waits until that
fits. If too many need more, all but the oldest are refused.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from ringhold.api.errors import Overloaded, Reason
from ringhold.api.limits import KIB

EXPECTED_BYTES_MIN = 64 * KIB
EXPECTED_DECAY = 0.95
"""The expected size shrinks by this factor with each request that needs less."""

WAIT_S_MAX = 1.0

OVERDRAFT = 2
"""Requests that have begun may together exceed the limit by this factor."""


class ResponseReservation:
    """What one request holds of a `ResponseMemory`."""

    def __init__(self, memory: "ResponseMemory", reserved: int) -> None:
        self._memory = memory
        self.counted = reserved
        self.size = 0

    def add(self, size: int) -> None:
        """Count records that the request keeps until it ends. Raises Overloaded; then it must drop them."""
        self.size += size
        if self.size > self.counted:
            self._memory.grow(self)


class ResponseMemory:
    """A memory budget for requests of one kind, which it admits in the order of their arrival."""

    def __init__(self, bytes_max: int, expected_bytes_min: int = EXPECTED_BYTES_MIN) -> None:
        self._bytes_max = bytes_max
        self._expected = self._expected_min = expected_bytes_min
        self._running: dict[ResponseReservation, None] = {}
        self._waiting: deque[asyncio.Future[ResponseReservation]] = deque()
        self.bytes = 0

    @asynccontextmanager
    async def enter(self) -> AsyncIterator[ResponseReservation]:
        """Reserve memory for one request. Raises Overloaded if there is none within `WAIT_S_MAX`."""
        reservation = await self._wait() if self._waiting or self.bytes >= self._bytes_max else self._admit()
        try:
            yield reservation
        finally:
            self._expected = max(self._expected_min, reservation.size, int(self._expected * EXPECTED_DECAY))
            self._release(reservation)

    def grow(self, reservation: ResponseReservation) -> None:
        """Count what a request has added beyond its reservation. Raises Overloaded."""
        if reservation not in self._running:  # a late answer to a request that has failed
            return
        self._expected = max(self._expected, reservation.size)
        grown = self.bytes + reservation.size - reservation.counted
        if grown > OVERDRAFT * self._bytes_max and reservation is not next(iter(self._running)):
            raise no_room()
        self.bytes, reservation.counted = grown, reservation.size

    async def _wait(self) -> ResponseReservation:
        turn: asyncio.Future[ResponseReservation] = asyncio.get_running_loop().create_future()
        self._waiting.append(turn)
        timer = asyncio.get_running_loop().call_later(WAIT_S_MAX, end_waiting, turn)
        try:
            return await turn
        except asyncio.CancelledError:
            if turn.done() and not turn.cancelled() and turn.exception() is None:
                self._release(turn.result())
            raise
        finally:
            timer.cancel()

    def _admit(self) -> ResponseReservation:
        reservation = ResponseReservation(self, self._expected)
        self._running[reservation] = None
        self.bytes += reservation.counted
        return reservation

    def _release(self, reservation: ResponseReservation) -> None:
        del self._running[reservation]
        self.bytes -= reservation.counted
        while self._waiting and (self.bytes < self._bytes_max or self._waiting[0].done()):
            if not (turn := self._waiting.popleft()).done():
                turn.set_result(self._admit())


def end_waiting(turn: "asyncio.Future[ResponseReservation]") -> None:
    if not turn.done():
        turn.set_exception(no_room())


def no_room() -> Overloaded:
    return Overloaded(
        Reason.OVERLOADED, "too many large answers are being read on this node", {"retry_after_ms": "100"}
    )
