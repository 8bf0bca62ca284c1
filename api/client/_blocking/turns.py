# Written by `make client` from _async/turns.py: change that module instead.
"""Lets the transactions of one client that change the same records commit one after the other.

Side by side all but one would lose, and each loser would keep the keys locked for as long as the winner. Turns only
save work: the comparisons of a commit keep it correct.
"""

from collections.abc import Collection
from itertools import takewhile

from .._transport.channels import now_s
from .connections import BlockingSignal


class Turn:
    """The place of a transaction in the `queue` of its client. It counts until it is closed, or until `deadline`."""

    def __init__(self, queue: "dict[Turn, None]", deadline: float) -> None:
        self.keys: frozenset[bytes] = frozenset()
        self.deadline = deadline
        self.ended = BlockingSignal()
        self._queue = queue

    def take(self, keys: Collection[bytes]) -> bool:
        """Waits for the earlier turns that have one of the keys. Returns whether there were any."""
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

    def close(self) -> None:
        self._queue.pop(self, None)
        self.ended.set()
