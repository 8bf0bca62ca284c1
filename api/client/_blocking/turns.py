# Written by `make client` from _async/turns.py: change that module instead.
"""Lets the transactions that change the same records run one after the other.

Side by side all but one would lose, and each loser would keep the keys locked for as long as the winner. Those of one
client wait for each other in the client, and those of different clients with tickets at the leaders of the keys. Turns
only save work: the comparisons of a commit keep it correct. See docs/internals/transactions.md.
"""

from collections.abc import Callable, Collection
from contextlib import suppress
from itertools import takewhile
from math import inf
from typing import Any, TypeAlias

from .._core.calls import Call
from .._core.client_core import ClientCore
from .._core.read_sets import ReadSet
from .._core.tickets import TurnTicket
from .._transport.channels import now_s
from .connections import BlockingSignal

RunCall: TypeAlias = Callable[[Call[Any]], Any]

TICKET_WAIT_SHARE = 0.9
"""The fraction of the timeout spent waiting for turns. The rest is for runs without one, in case a rival keeps its."""

LOSSES_IN_TURN_MAX = 3
"""The conflicts after which a transaction gives up its turn. It loses to writers without turns, and delays others."""


class Turn:
    """The places of one transaction: in its client's queue until `deadline`, and in the queues of the cluster.

    It queues in the client only in its first run, and before it takes a ticket, so the two waits cannot deadlock.
    """

    def __init__(
        self, *, queue: "dict[Turn, None]", ticket: TurnTicket, run: RunCall, deadline: float, timeout_s: float
    ) -> None:
        self.keys: frozenset[bytes] = frozenset()
        self.deadline = deadline
        self.ended = BlockingSignal()
        self._queue = queue
        self._ticket = ticket
        self._run = run
        self._ticket_deadline = deadline - (1 - TICKET_WAIT_SHARE) * timeout_s if timeout_s < inf else inf
        self._losses_in_turn = 0

    def wait_before_commit(self, reads: ReadSet, run: int) -> bool:
        """Waits for the known rivals of a run. Returns whether there were any, so that what it has read is outdated."""
        changed = reads.changed.intersection(reads.depended_on)
        # Only the leaders know whether a write is in the ranges of a filter, so such runs first try to commit.
        if run == 1 and self._wait_in_client(changed - reads.filter_keys):
            return True
        if self._ticket.addresses or not self._ticket.has_rivals(changed):  # it is queued already, or has no rival
            return False
        return bool(self._run(self._ticket.take(reads.depended_on, sorted(reads.changed), self._ticket_deadline)))

    def wait_after_conflict(self, reads: ReadSet) -> bool:
        """Waits for the turn of a run that has lost. Returns False if the next run has to compete without one."""
        written = reads.changed
        if self._ticket.has_turn:
            self._losses_in_turn += 1
            written |= reads.all_stripes  # the winner may have had another filter with overlapping ranges
        if self._losses_in_turn < LOSSES_IN_TURN_MAX:
            self._run(self._ticket.take(reads.depended_on, sorted(written), self._ticket_deadline))
            if self._ticket.has_turn:
                return True
        self._losses_in_turn = 0
        self._end_ticket()
        return False

    def close(self) -> None:
        try:
            # A client that was closed meanwhile can't send, and its ticket expires. The error would hide a commit.
            with suppress(ValueError, RuntimeError):
                self._end_ticket()
        finally:
            self._queue.pop(self, None)
            self.ended.set()

    def _end_ticket(self) -> None:
        if self._ticket.addresses:
            self._run(self._ticket.end())

    def _wait_in_client(self, keys: Collection[bytes]) -> bool:
        """Waits for the earlier turns of the client that have one of the keys. Returns whether there were any."""
        if not keys:
            return False
        self.keys = frozenset(keys)
        self._queue[self] = None  # one step, also among threads, so no turns wait for each other in a circle
        earlier = takewhile(lambda each: each is not self, self._queue.copy())
        rivals = [each for each in earlier if not each.keys.isdisjoint(keys) and each.deadline > now_s()]
        for rival in reversed(rivals):
            while rival in self._queue and (left_s := min(self.deadline, rival.deadline) - now_s()) > 0:
                rival.ended.wait(left_s)
        return bool(rivals)


class Turns:
    """Creates the turns of a client. Its length is the number of those in the client's `queue`."""

    def __init__(self, *, queue: dict[Turn, None], core: ClientCore, run: RunCall) -> None:
        self._queue = queue
        self._core = core
        self._run = run

    def __len__(self) -> int:
        return len(self._queue)

    def new(self, deadline: float, timeout_s: float) -> Turn:
        ticket = self._core.ticket()
        return Turn(queue=self._queue, ticket=ticket, run=self._run, deadline=deadline, timeout_s=timeout_s)
