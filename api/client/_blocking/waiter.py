# Written by `make client` from _async/waiter.py: change that module instead.
"""The queue of those who wait for a lock. See docs/guide/recipes.md.

It is one record next to the lock, with the tickets of the waiters in order. It only decides who tries next: the record
of the lock alone excludes, so clients of earlier releases, which know no queue, are excluded, too.

Only the first waiter renews the queue. If it fails, the whole queue expires, and those who are still there enter their
tickets again, in the same order. So any number of failed waiters delay the lock by one TTL of the queue.
"""

import os
import time
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING

from ...errors import Compacted, ConditionNotMet, RingholdError
from .._core.conflicts import conflict_pauses
from .._transport.channels import now_s
from ..results import Record

if TYPE_CHECKING:
    from .client import Client

KEY_SUFFIX = b"\x00waiters"
"""The suffix of the queue's key. Unlike a prefix, it keeps that key within the permissions for the lock."""

QUEUE_TTL_S = 5.0
"""The queue's TTL. If raised, a failed waiter delays others longer. If lowered, a slow first one may lose a turn."""

RENEWAL_INTERVAL_S = QUEUE_TTL_S / 4
NUMBER_DIGITS = 16


class Waiter:
    """One acquisition in the queue of a lock. Its ticket is a number, above those before it, and a random ID.

    The queue is one record next to the lock, with the tickets in order. It only decides who tries next: the lock's own
    record provides the exclusion, also against clients of earlier releases, which know no queue.

    Only the first waiter renews the queue. If it fails, the whole queue expires, and the remaining waiters enter their
    tickets again in the same order. So any number of failed waiters delay the lock by one TTL of the queue.
    """

    def __init__(self, client: "Client", lock_key: bytes) -> None:
        self._client = client
        self._lock_key = lock_key
        self._key = lock_key + KEY_SUFFIX
        self._ticket = b""

    def is_queue_empty(self) -> bool:
        return not self._client.exists(self._key)

    def wait_for_turn(self, deadline: float) -> bool:
        """Returns True when this waiter is the first one and has seen the lock free, False at the deadline."""
        while now_s() < deadline:
            with suppress(Compacted):  # the next round finds out what has happened
                if not self._enter(deadline):
                    self._wait_behind_others(deadline)
                elif self._wait_for_release(deadline):
                    return True
        return False

    def leave(self, timeout_s: float) -> None:
        """Takes the ticket out of the queue, if there is one. If that fails, the queue expires when it is its turn."""
        if self._ticket:
            with suppress(RingholdError):
                self._change(self._without_ticket, now_s() + timeout_s, timeout_s)

    def _enter(self, deadline: float) -> bool:
        """Makes sure that the ticket is in the queue. Returns whether it is the first one."""
        tickets = self._change(self._with_ticket, deadline, None)
        return tickets[:1] == [self._ticket]

    def _with_ticket(self, tickets: list[bytes]) -> list[bytes]:
        if not self._ticket:
            number = int(tickets[-1][:NUMBER_DIGITS]) + 1 if tickets else 0
            self._ticket = b"%0*d-%s" % (NUMBER_DIGITS, number, os.urandom(8).hex().encode())
        return sorted({*tickets, self._ticket})

    def _without_ticket(self, tickets: list[bytes]) -> list[bytes]:
        return [each for each in tickets if each != self._ticket]

    def _wait_behind_others(self, deadline: float) -> None:
        """Waits until this waiter is first or not in the queue. It watches before it reads, to miss no change."""
        with self._client.watch(self._key) as watch:
            queue = self._client.get(self._key, default=None)
            while self._ticket in tickets_in(queue)[1:] and (change := watch.poll(deadline - now_s())):
                queue = change.record

    def _wait_for_release(self, deadline: float) -> bool:
        """Waits for the lock to be free. Returns False at the deadline, or if an earlier ticket has entered again."""
        with self._client.watch(self._lock_key) as watch:
            while self._client.exists(self._lock_key):
                if now_s() >= deadline or not self._enter(deadline):
                    return False
                watch.poll(min(RENEWAL_INTERVAL_S, deadline - now_s()))
        return True

    def _change(
        self, changed: Callable[[list[bytes]], list[bytes]], deadline: float, timeout_s: float | None
    ) -> list[bytes]:
        """Updates the queue and returns its new tickets, or none if other writers have won until the deadline."""
        pauses = conflict_pauses()
        while True:
            queue = self._client.get(self._key, default=None, timeout=timeout_s)
            tickets = changed(tickets_in(queue))
            with suppress(ConditionNotMet):
                self._store(queue, tickets, timeout_s)
                return tickets
            if now_s() >= deadline:
                return []
            time.sleep(next(pauses))

    def _store(self, queue: Record | None, tickets: list[bytes], timeout_s: float | None) -> None:
        """Writes the queue, or raises ConditionNotMet if it has changed. The first waiter renews it, even to leave."""
        before, value = tickets_in(queue), b" ".join(tickets)
        left_s = (queue and queue.ttl_s) or QUEUE_TTL_S
        is_first = [self._ticket] in (before[:1], tickets[:1])
        if tickets == before and not (is_first and left_s < QUEUE_TTL_S - RENEWAL_INTERVAL_S / 2):
            return
        if queue is None:
            self._client.set(self._key, value, ttl=QUEUE_TTL_S, if_absent=True, timeout=timeout_s)
        elif tickets:
            ttl_s = QUEUE_TTL_S if is_first else left_s
            self._client.set(self._key, value, ttl=ttl_s, if_version=queue.version, timeout=timeout_s)
        else:
            self._client.delete(self._key, if_version=queue.version, timeout=timeout_s)


def tickets_in(queue: Record | None) -> list[bytes]:
    return [] if queue is None else queue.value.split()
