"""Decides which read of a leader takes the next slice (P13). No result depends on the order.

Nobody knows the size of a read in advance, but one that has taken few slices is likely to end soon. So the fewer it has
taken, the less it waits for the next, and a short query passes long ones. By that rule alone, equal reads would advance
together and all end late. So the *oldest* read gets a fixed share.

A query ends when its last leader has answered, so the leaders must agree on the oldest read, although queries reach
them in different orders. They compare the start times that the gateways send. The clocks of two gateways can differ
by any amount (P7), so a start time only decides between reads that have arrived at about the same time.
See docs/internals/query-execution.md.
"""

import asyncio
from collections.abc import Collection
from math import sqrt
from operator import attrgetter
from typing import NamedTuple, Protocol

from ringhold.node.base.runtime.event_loop import has_loop_turn

from .prefetching import Pause

OLDEST_EVERY = 3
"""One choice in this many goes to the oldest read. Lower: equal reads end sooner, but less is left for the shorter
ones. With 3, the shortest take up to about 1.5 times as long as equal shares would; with 2, twice as long."""

OVERTAKING_S_MAX = 0.25
"""A read can count as older than one that has arrived at most this long before it. Lower: the leaders disagree more
often. Higher: the queries of a gateway whose clock is ahead wait longer."""


class OrderedRead(Protocol):
    slices: int
    """How many it has taken. That is at least one when it waits."""
    began_at: float
    """When its query began, on the gateway's clock."""
    arrived_at: float
    """When it first paused, on the clock of the leader's event loop."""

    @property
    def is_known_large(self) -> bool:
        """Whether its query has come through the gateway's queue of large queries."""


class Waiting(NamedTuple):
    is_chosen: asyncio.Future[None]
    since: int
    """The number of choices before the read began to wait."""


class ReadOrder:
    """The paused reads of one leader. Only the *chosen* one waits for a turn of the event loop."""

    def __init__(self) -> None:
        self._waiting: dict[OrderedRead, Waiting] = {}
        self._chosen: OrderedRead | None = None
        self._choices = 0

    async def wait(self, read: OrderedRead, pause: Pause) -> None:
        """Return when the read has been chosen and has then awaited `pause`."""
        if read is self._chosen and has_loop_turn():
            return
        loop = asyncio.get_running_loop()
        is_chosen = loop.create_future()
        self._waiting[read] = Waiting(is_chosen, since=self._choices)
        if self._chosen is None or self._chosen is read:
            self._choose()
        try:
            await is_chosen
            await pause()
        finally:
            del self._waiting[read]
            loop.call_soon(self._replace_if_gone, read)  # runs after its slice

    def _replace_if_gone(self, read: OrderedRead) -> None:
        """A read that has not come back has ended or waits for something else, and must not block the others."""
        if read is self._chosen and read not in self._waiting:
            self._choose()

    def _choose(self) -> None:
        if not self._waiting:
            self._chosen = None
            return
        self._choices += 1
        self._chosen = self._most_urgent() if self._choices % OLDEST_EVERY else oldest_of(self._waiting)
        is_chosen = self._waiting[self._chosen].is_chosen
        if not is_chosen.cancelled():  # a cancelled read is about to leave, and is then replaced
            is_chosen.set_result(None)

    def _most_urgent(self) -> OrderedRead:
        """Of the reads that are known to be large, only the oldest competes, so that they end one after another."""
        competing = [read for read in self._waiting if not read.is_known_large]
        if known_large := [read for read in self._waiting if read.is_known_large]:
            competing.append(oldest_of(known_large))
        return max(competing, key=self._urgency)

    def _urgency(self, read: OrderedRead) -> float:
        """A read with four times the slices waits twice as long for the next.

        If the fewest slices always won, a stream of short reads would halt all others but the oldest. A read of a
        middle size would then wait until every older report has ended.
        """
        return (self._choices - self._waiting[read].since) / sqrt(read.slices)


def oldest_of(reads: Collection[OrderedRead]) -> OrderedRead:
    arrived_by = min([read.arrived_at for read in reads]) + OVERTAKING_S_MAX
    earliest = [read for read in reads if read.arrived_at <= arrived_by]
    return min(earliest, key=attrgetter("began_at", "arrived_at"))
