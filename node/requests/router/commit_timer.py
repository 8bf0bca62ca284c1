"""Times out the commands that wait for a commit on this node. One timer serves all, because few ever time out."""

import asyncio
from collections.abc import Callable, Iterable
from math import inf

from ...cluster.peers.exchange import RequestLost
from ...cluster.peers.request_queue import WORKING_CHECK_S
from ...cluster.replication.pending import Applied

INTERVAL_S_MIN = 0.005
"""The least time between two runs, each of which visits all waits. A wait may end this much too late."""


class CommitTimer:
    """Ends each wait after its timeout, or after up to its overtime more while this node `leads` the group."""

    def __init__(self, leads: Callable[[int], bool]) -> None:
        self.waits: dict[asyncio.Future[Applied], tuple[int, float, float]] = {}
        """The group, next check time and deadline of each outcome. Whoever adds an entry removes it."""
        self._leads = leads
        self._timer: asyncio.TimerHandle | None = None
        self._due_at = inf

    def add(self, outcome: asyncio.Future[Applied], group: int, timeout_s: float, overtime_s: float) -> None:
        loop = outcome.get_loop()
        check_at = loop.time() + timeout_s
        self.waits[outcome] = group, check_at, check_at + overtime_s
        if check_at < self._due_at:
            self._run_at(loop, check_at)

    def _run_at(self, loop: asyncio.AbstractEventLoop, due_at: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._due_at, self._timer = due_at, loop.call_at(due_at, self._run, loop)

    def _run(self, loop: asyncio.AbstractEventLoop) -> None:
        now, self._timer, self._due_at = max(loop.time(), self._due_at), None, inf
        for outcome, (group, check_at, deadline) in self.waits.items():
            if now < check_at:
                continue
            if now < deadline and self._leads(group):
                self.waits[outcome] = group, min(deadline, now + WORKING_CHECK_S), deadline
            else:
                time_out([outcome])
        self.waits = {outcome: wait for outcome, wait in self.waits.items() if not outcome.done()}
        if self.waits:
            earliest = min(check_at for _, check_at, _ in self.waits.values())
            self._run_at(loop, max(earliest, now + INTERVAL_S_MIN))


def time_out(pending: Iterable[asyncio.Future[Applied]]) -> None:
    """End the wait for commits on this node. The commands stay in the log, so their outcome is unknown."""
    for outcome in pending:
        if not outcome.done():
            outcome.set_exception(RequestLost("no commit in time"))
