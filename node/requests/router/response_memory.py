"""Limits the memory for the records that a gateway has collected for unfinished responses (P12).

A small request can have a large answer, and its size is known only when it has been read. To count the worst case for
each would let only a few run at once. So a request counts as much as recent ones have needed, and waits until that
fits. If too many need more, all but the oldest are refused.
"""

import asyncio
from collections import deque
from typing import Self

from ringhold.api.errors import Overloaded, Reason
from ringhold.api.limits import KIB

EXPECTED_BYTES_MIN = 64 * KIB
EXPECTED_DECAY = 0.95
"""The expected size shrinks by this factor with each request that needs less."""

WAIT_S_MAX = 1.0

OVERDRAFT = 2
"""Requests that have begun may together exceed the limit by this factor."""


class ResponseReservation:
    """What one request holds of a `ResponseMemory`, while it is in this context."""

    def __init__(self, memory: "ResponseMemory") -> None:
        self._memory = memory
        self.counted = 0
        self.size = 0

    async def __aenter__(self) -> Self:
        await self._memory.reserve(self)
        return self

    async def __aexit__(self, *_: object) -> None:
        self._memory.finish(self)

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
        self._waiting: deque[tuple[asyncio.Future[None], ResponseReservation]] = deque()
        self.bytes = 0

    def enter(self) -> ResponseReservation:
        """The context that reserves memory for one request. Raises Overloaded if there is none within `WAIT_S_MAX`."""
        return ResponseReservation(self)

    async def reserve(self, reservation: ResponseReservation) -> None:
        if not self._waiting and self.bytes < self._bytes_max:
            self._admit(reservation)
            return
        turn: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.append((turn, reservation))
        timer = asyncio.get_running_loop().call_later(WAIT_S_MAX, end_waiting, turn)
        try:
            await turn
        except asyncio.CancelledError:
            if reservation in self._running:
                self._release(reservation)
            raise
        finally:
            timer.cancel()

    def finish(self, reservation: ResponseReservation) -> None:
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

    def _admit(self, reservation: ResponseReservation) -> None:
        reservation.counted = self._expected
        self._running[reservation] = None
        self.bytes += reservation.counted

    def _release(self, reservation: ResponseReservation) -> None:
        del self._running[reservation]
        self.bytes -= reservation.counted
        while self._waiting and (self.bytes < self._bytes_max or self._waiting[0][0].done()):
            turn, waiting = self._waiting.popleft()
            if not turn.done():
                self._admit(waiting)
                turn.set_result(None)


def end_waiting(turn: asyncio.Future[None]) -> None:
    if not turn.done():
        turn.set_exception(no_room())


def no_room() -> Overloaded:
    return Overloaded(
        Reason.OVERLOADED, "too many large answers are being read on this node", {"retry_after_ms": "100"}
    )
