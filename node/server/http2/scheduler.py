"""Limits the time that all connections together take of one iteration of the event loop (P8).

Otherwise hundreds of busy connections would delay Raft's heartbeats and every timer by their sum.
"""

import asyncio
from collections import deque
from collections.abc import Callable

BUSY_S_MAX = 0.02


class TurnScheduler:
    """Runs the turns of connections that had to wait, in order. A connection may take one at once while `has_time`."""

    def __init__(self) -> None:
        self.has_time = True
        self._busy_s = 0.0
        self._waiting: deque[Callable[[], None]] = deque()
        self._is_scheduled = False

    def record(self, turn_s: float) -> None:
        """Count a turn. The sum starts over only when it is exceeded, so a light load needs no extra callbacks."""
        self._busy_s += turn_s
        if self._busy_s > BUSY_S_MAX:
            self.has_time = False
            self._schedule()

    def wait(self, take_turn: Callable[[], None]) -> None:
        self._waiting.append(take_turn)
        self._schedule()

    def _schedule(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._begin_iteration)

    def _begin_iteration(self) -> None:
        self._is_scheduled = False
        self._busy_s = 0.0
        self.has_time = True
        try:
            for _ in range(len(self._waiting)):
                if self.has_time:
                    self._waiting.popleft()()
        finally:
            if self._waiting:
                self._schedule()
