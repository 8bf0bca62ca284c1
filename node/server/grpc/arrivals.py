"""Limits the gRPC messages that are being received, and with them the memory for unfinished ones (P12).

gRPC keeps a message until its last byte has arrived, and does not tell its size before. But it lets a client send only
a small window of a message that nobody has asked for. So the node asks for few at a time.

A message is *young* at first, and a small one completes then. Otherwise it becomes *slow* and makes room for the next,
so that small requests never wait for large ones on a slow network. If too many are slow, it is refused.
"""

import asyncio
from collections import Counter, deque
from typing import Protocol

from ....api.errors import Overloaded, Reason

WAITING_MAX = 1_024
"""Messages that have not been asked for. gRPC may hold one window of each."""

SLOW_SHARE = 3
"""A caller may have this many times as many slow messages as there is still room for. So one gets three quarters."""


class Arrival(Protocol):
    """A message that a client wants to send."""

    def start_receiving(self) -> None:
        """Ask for the message. `Arrivals.end` must follow, but not within this call."""

    def refuse(self, error: Overloaded) -> None:
        """End the call, which drops what has arrived."""

    def caller(self) -> str:
        """The name under which the message is counted."""


class Arrivals:
    """Admits incoming messages, so that at most `count_max` are young, and as many are slow.

    A message is slow after one to two times `young_s`, and is refused after `slow_s_max`. Callers with slow messages
    get only half of the room for young ones, so that the others keep their speed.
    """

    def __init__(self, *, count_max: int, young_s: float, slow_s_max: float) -> None:
        self._count_max = count_max
        self._young_s = young_s
        self._slow_ticks_max = slow_s_max / young_s
        self._tick = 0
        """Age is counted in runs of the timer, because a busy event loop has not seen what has arrived."""
        self._is_ticking = False
        self._young: dict[Arrival, int] = {}  # the tick at which it began
        self._young_of_slow_callers: set[Arrival] = set()
        self._slow: dict[Arrival, tuple[str, int]] = {}  # its caller, and the tick at which it became slow
        self._slow_by_caller: Counter[str] = Counter()
        self._waiting: deque[Arrival] = deque()
        self._waiting_of_slow_callers: deque[Arrival] = deque()

    @property
    def receiving(self) -> int:
        return len(self._young) + len(self._slow)

    def begin(self, arrival: Arrival) -> None:
        """Start receiving a message, queue it, or refuse it."""
        if not self._slow and len(self._young) < self._count_max:
            self._start(arrival)
        else:
            self._enqueue(arrival)
            self._start_waiting()

    def end(self, arrival: Arrival) -> None:
        """Stop counting a message that has arrived, or never will. No effect on one that is queued or was refused."""
        if self._young.pop(arrival, None) is not None:
            self._young_of_slow_callers.discard(arrival)
        elif (slow := self._slow.pop(arrival, None)) is not None:
            self._slow_by_caller -= Counter([slow[0]])
        if self._waiting or self._waiting_of_slow_callers:
            self._start_waiting()

    def _enqueue(self, arrival: Arrival) -> None:
        is_slow_caller = self._slow and arrival.caller() in self._slow_by_caller
        queue = self._waiting_of_slow_callers if is_slow_caller else self._waiting
        queue.append(arrival)
        if len(self._waiting) + len(self._waiting_of_slow_callers) > WAITING_MAX:
            (self._waiting_of_slow_callers or self._waiting).pop().refuse(too_many_arriving())

    def _start_waiting(self) -> None:
        while len(self._young) < self._count_max:
            if self._waiting_of_slow_callers and len(self._young_of_slow_callers) < self._count_max // 2:
                arrival = self._waiting_of_slow_callers.popleft()
                self._young_of_slow_callers.add(arrival)
            elif self._waiting:
                arrival = self._waiting.popleft()
            else:
                return
            self._start(arrival)

    def _start(self, arrival: Arrival) -> None:
        self._young[arrival] = self._tick
        if not self._is_ticking:
            self._is_ticking = True
            asyncio.get_running_loop().call_later(self._young_s, self._age)
        arrival.start_receiving()

    def _age(self) -> None:
        self._tick += 1
        aged = [arrival for arrival, tick in self._young.items() if tick < self._tick - 1]
        for arrival in aged:
            del self._young[arrival]
            self._young_of_slow_callers.discard(arrival)
            caller = arrival.caller()
            if self._slow_by_caller[caller] < SLOW_SHARE * (self._count_max - len(self._slow)):
                self._slow[arrival] = caller, self._tick
                self._slow_by_caller[caller] += 1
            else:
                arrival.refuse(too_many_arriving())
        if aged:
            waiting, self._waiting = self._waiting, deque()  # queue them again: their callers may now be slow
            for arrival in waiting:
                self._enqueue(arrival)
            self._start_waiting()
        for arrival in [each for each, (_, tick) in self._slow.items() if self._tick - tick > self._slow_ticks_max]:
            self.end(arrival)
            arrival.refuse(Overloaded(Reason.OVERLOADED, "the request did not arrive in time", {"retry_after_ms": "0"}))
        self._is_ticking = self.receiving > 0
        if self._is_ticking:
            asyncio.get_running_loop().call_later(self._young_s, self._age)


def too_many_arriving() -> Overloaded:
    return Overloaded(Reason.OVERLOADED, "too many large requests are arriving at this node", {"retry_after_ms": "100"})
