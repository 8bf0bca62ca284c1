"""Ends the waits for commits on this node that take too long. One timer serves all, because almost none does."""

import asyncio
from collections.abc import Iterable
from math import inf

from ...peers.exchange import RequestLost
from ...replication.pending import Applied

INTERVAL_S_MIN = 0.005
"""Each run visits all waits. So a wait may last this much longer than its timeout."""


class CommitTimer:
    """`deadlines` has the outcomes that are awaited, with times of the event loop. Their callers remove them."""

    def __init__(self) -> None:
        self.deadlines: dict[asyncio.Future[Applied], float] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._due_at = inf

    def add(self, outcome: asyncio.Future[Applied], timeout_s: float) -> None:
        loop = outcome.get_loop()
        deadline = self.deadlines[outcome] = loop.time() + timeout_s
        if deadline < self._due_at:
            self._run_at(loop, deadline)

    def _run_at(self, loop: asyncio.AbstractEventLoop, due_at: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._due_at, self._timer = due_at, loop.call_at(due_at, self._run, loop)

    def _run(self, loop: asyncio.AbstractEventLoop) -> None:
        now, self._timer, self._due_at = max(loop.time(), self._due_at), None, inf
        time_out([outcome for outcome, deadline in self.deadlines.items() if deadline <= now])
        self.deadlines = {outcome: deadline for outcome, deadline in self.deadlines.items() if not outcome.done()}
        if self.deadlines:
            self._run_at(loop, max(min(self.deadlines.values()), now + INTERVAL_S_MIN))


def time_out(pending: Iterable[asyncio.Future[Applied]]) -> None:
    """End the wait for commits on this node. The commands stay in the log, so their outcome is unknown."""
    for outcome in pending:
        if not outcome.done():
            outcome.set_exception(RequestLost("no commit in time"))
