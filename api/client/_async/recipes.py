"""Locks, elections, counters and rate limiters. See docs/guide/recipes.md."""

import os
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Self
from weakref import WeakMethod

from ringhold.core.language.arguments import Duration, Text, check_int, check_seconds, to_bytes, to_ttl_ms

from ...errors import (
    TRANSIENT_ERRORS,
    Compacted,
    ConditionNotMet,
    InDoubt,
    InvalidRequest,
    ReadOnly,
    Reason,
    RingholdError,
    error_for,
    format_key,
)
from .._core.conflicts import conflict_pauses
from .._transport.channels import now_s
from ..operations import Compare, Delete, Get, Increment, Set
from ..results import Holder, Record
from . import timers
from .connections import AsyncRepeater, run_to_end

if TYPE_CHECKING:
    from .client import AsyncClient

SAFE_SHARE = 0.8
"""The fraction of the TTL that a holder relies on. Its clock may be 10 % slow and the leader's 10 % fast (P7)."""

RENEWALS_PER_TTL = 4
RETRY_PAUSE_S = 0.1
CLEANUP_S_MAX = 1.0
"""How long `acquire` tries to leave the queue, or to undo an interrupted attempt. If that fails, the record expires."""

PATIENCE_S = 5.0
"""How long a caller that is cancelled waits for the end of a call that takes or frees the lock."""

QUEUE_KEY_SUFFIX = b"\x00waiters"
"""The suffix of the queue's key. Unlike a prefix, it keeps that key within the permissions for the lock."""

QUEUE_TTL_S = 5.0
"""The queue's TTL. If raised, a failed waiter delays others longer. If lowered, a slow first one may lose a turn."""

QUEUE_RENEWAL_S = QUEUE_TTL_S / 4
TICKET_DIGITS = 16


class AsyncLock:
    """A distributed lock: a lease with a fencing token (Kleppmann, "How to do distributed locking").

    Waiters acquire the lock in arrival order. It is renewed as long as the application keeps a reference to it, and it
    is not reentrant.

    The lock is safe because its record is created only if none exists. The record's version is the fencing `token`, and
    versions within a partition only increase. Renewing the record requires this version, and deleting it requires its
    random ID.

    A holder that pauses for longer than the TTL loses the lock, and may keep working before it notices. The protected
    resource must therefore reject tokens lower than the highest it has seen, or be changed only in transactions that
    check `guard`.
    """

    def __init__(self, *, client: "AsyncClient", name: Text, ttl: Duration) -> None:
        self.key = to_bytes("name", name)
        self.token = 0
        """The fencing token of the last acquisition. It is above those of all earlier holders."""
        self._client = client
        self._ttl_s = to_ttl_ms(ttl) / 1000
        self._value = b""  # the lock's record: a random ID, a space, and the holder's name
        self._held_until = -inf
        self._renewals: AsyncRepeater | None = None
        self._renewal_error: Exception | None = None

    def __repr__(self) -> str:
        return f"<AsyncLock {format_key(self.key)}: {f'held with token {self.token}' if self.is_held else 'not held'}>"

    @property
    def is_held(self) -> bool:
        """Whether the lease is certainly still valid, timed from when the last successful renewal was sent."""
        return now_s() < self._held_until

    @property
    def guard(self) -> Compare:
        """A comparison for `transact().when(…)` that holds exactly as long as this acquisition owns the lock."""
        return Compare(self.key, value=self._value)

    async def holder(self) -> Holder | None:
        """Returns the current holder, or None if the lock is free."""
        record = await self._client.get(self.key, default=None)
        return None if record is None else Holder(record.value.partition(b" ")[2], record.version)

    async def acquire(self, wait: Duration | None = None, *, name: Text = b"") -> bool:
        """Acquires the lock and keeps renewing it until `release`. Returns False if `wait` elapses first.

        By default, it waits indefinitely. `name` is the name that `holder` reports. Raises an error if the cluster does
        not respond within the client's timeout.
        """
        if self._renewals is not None:
            raise RuntimeError("this lock is already acquired: release it first, or create one for each holder")
        deadline = inf if wait is None else now_s() + check_seconds("wait", wait)
        value = os.urandom(16).hex().encode() + b" " + to_bytes("name", name)
        waiter, is_settled = AsyncWaiter(self._client, self.key), False
        try:
            is_taken = await waiter.is_queue_empty() and await self._take(value)
            while not is_taken and await waiter.wait_for_turn(deadline):
                is_taken = await self._take(value)
            if is_taken:
                renew = partial(renew_unless_dropped, WeakMethod(self._renew))
                self._renewals = AsyncRepeater(self._until_renewal_s(), renew)
            await waiter.leave(CLEANUP_S_MAX)
            is_settled = True
        finally:
            if not is_settled:  # by an error or a cancellation
                await run_to_end(partial(self._give_up, waiter, value), PATIENCE_S)
        return is_taken

    async def release(self) -> bool:
        """Releases the lock, even if the caller is cancelled. Returns False if the lock had already been lost.

        If this call fails, the lock expires after its TTL.
        """
        renewals, self._renewals, value = self._renewals, None, self._value
        if renewals is None:
            raise RuntimeError("this lock is not acquired")

        async def stop_and_remove() -> bool:
            await renewals.stop()
            self._held_until = -inf
            return await self._remove(value, None)

        return await run_to_end(stop_and_remove, PATIENCE_S)

    async def __aenter__(self) -> Self:
        await self.acquire()
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        """Releases the lock. Raises Conflict (LOCK_LOST) if it was not held throughout."""
        if not await self.release() and kind is None:
            message = f"the lock {format_key(self.key)} was lost before its release, so others may have held it"
            raise error_for(Reason.LOCK_LOST, message, {"token": str(self.token)}) from self._renewal_error

    async def _take(self, value: bytes) -> bool:
        sent_at = now_s()
        try:
            # If the Set were cancelled, it could arrive after the removal that is to undo it.
            create = partial(self._client.set, self.key, value, ttl=self._ttl_s, if_absent=True)
            self.token = await run_to_end(create, PATIENCE_S)
        except ConditionNotMet:
            return False
        self._value, self._held_until, self._renewal_error = value, sent_at + SAFE_SHARE * self._ttl_s, None
        if not self.is_held:  # the answer was late
            await self._renew()
        if not self.is_held:
            await self._remove(value, None)
        return self.is_held

    async def _give_up(self, waiter: "AsyncWaiter", value: bytes) -> None:
        """Undoes an `acquire` that was interrupted at any point."""
        if self._value == value:
            renewals, self._renewals = self._renewals, None
            if renewals is not None:
                await renewals.stop()
            self._held_until = -inf
        with suppress(ValueError):  # the client is closed
            with suppress(RingholdError):
                await self._remove(value, CLEANUP_S_MAX)
            await waiter.leave(CLEANUP_S_MAX)

    async def _renew(self) -> float | None:
        """Renews the lease. Returns the time until the next renewal, or None if there can be none."""
        sent_at, token = now_s(), self.token
        try:
            await self._client.touch(self.key, self._ttl_s, if_version=token)
        except (*TRANSIENT_ERRORS, InDoubt, ReadOnly) as error:  # a freeze may end before the lock does
            self._renewal_error = error
            return RETRY_PAUSE_S
        except (RingholdError, ValueError) as error:  # the record is gone, or the permission, or the client is closed
            if token == self.token:
                self._renewal_error, self._held_until = error, -inf
            return None
        if token != self.token or self._held_until == -inf:  # a signal handler has released it, without waiting
            return None
        self._held_until = sent_at + SAFE_SHARE * self._ttl_s
        return self._until_renewal_s()

    def _until_renewal_s(self) -> float:
        """The time until a renewal is due, which is TTL / RENEWALS_PER_TTL after the last one was sent."""
        return max(0.0, self._held_until - (SAFE_SHARE - 1 / RENEWALS_PER_TTL) * self._ttl_s - now_s())

    async def _remove(self, value: bytes, timeout_s: float | None) -> bool:
        removal = self._client.transact().when(Compare(self.key, value=value)).then(Delete(self.key))
        return (await removal.commit(timeout=timeout_s)).succeeded


async def renew_unless_dropped(method: "WeakMethod[Callable[[], Awaitable[float | None]]]") -> float | None:
    """Renews a lock through a weak reference, so that a lock which nobody can release expires."""
    renew = method()
    return None if renew is None else await renew()


class AsyncWaiter:
    """One acquisition in the queue of a lock. Its ticket is a number, above those before it, and a random ID.

    The queue is one record next to the lock, with the tickets in order. It only decides who tries next: the lock's own
    record provides the exclusion.

    Only the first waiter renews the queue. If it fails, the whole queue expires, and the remaining waiters enter their
    tickets again in the same order. So any number of failed waiters delay the lock by one TTL of the queue.
    """

    def __init__(self, client: "AsyncClient", lock_key: bytes) -> None:
        self._client = client
        self._lock_key = lock_key
        self._key = lock_key + QUEUE_KEY_SUFFIX
        self._ticket = b""

    async def is_queue_empty(self) -> bool:
        return not await self._client.exists(self._key)

    async def wait_for_turn(self, deadline: float) -> bool:
        """Returns True when this waiter is the first one and has seen the lock free, False at the deadline."""
        while now_s() < deadline:
            with suppress(Compacted):  # the next round finds out what has happened
                if not await self._enter(deadline):
                    await self._wait_behind_others(deadline)
                elif await self._wait_for_release(deadline):
                    return True
        return False

    async def leave(self, timeout_s: float) -> None:
        """Takes the ticket out of the queue, if there is one. If that fails, the queue expires when it is its turn."""
        if self._ticket:
            with suppress(RingholdError):
                await self._change(self._without_ticket, now_s() + timeout_s, timeout_s)

    async def _enter(self, deadline: float) -> bool:
        """Makes sure that the ticket is in the queue. Returns whether it is the first one."""
        tickets = await self._change(self._with_ticket, deadline, None)
        return tickets[:1] == [self._ticket]

    def _with_ticket(self, tickets: list[bytes]) -> list[bytes]:
        if not self._ticket:
            number = int(tickets[-1][:TICKET_DIGITS]) + 1 if tickets else 0
            self._ticket = b"%0*d-%s" % (TICKET_DIGITS, number, os.urandom(8).hex().encode())
        return sorted({*tickets, self._ticket})

    def _without_ticket(self, tickets: list[bytes]) -> list[bytes]:
        return [each for each in tickets if each != self._ticket]

    async def _wait_behind_others(self, deadline: float) -> None:
        """Waits until this waiter is first or not in the queue. It watches before it reads, to miss no change."""
        async with await self._client.watch(self._key) as watch:
            queue = await self._client.get(self._key, default=None)
            while self._ticket in tickets_in(queue)[1:] and (change := await watch.poll(deadline - now_s())):
                queue = change.record

    async def _wait_for_release(self, deadline: float) -> bool:
        """Waits for the lock to be free. Returns False at the deadline, or if an earlier ticket has entered again."""
        async with await self._client.watch(self._lock_key) as watch:
            while await self._client.exists(self._lock_key):
                if now_s() >= deadline or not await self._enter(deadline):
                    return False
                await watch.poll(min(QUEUE_RENEWAL_S, deadline - now_s()))
        return True

    async def _change(
        self, changed: Callable[[list[bytes]], list[bytes]], deadline: float, timeout_s: float | None
    ) -> list[bytes]:
        """Updates the queue and returns its new tickets, or none if other writers have won until the deadline."""
        pauses = conflict_pauses()
        while True:
            queue = await self._client.get(self._key, default=None, timeout=timeout_s)
            tickets = changed(tickets_in(queue))
            with suppress(ConditionNotMet):
                await self._store(queue, tickets, timeout_s)
                return tickets
            if now_s() >= deadline:
                return []
            await timers.sleep(next(pauses))

    async def _store(self, queue: Record | None, tickets: list[bytes], timeout_s: float | None) -> None:
        """Writes the queue, or raises ConditionNotMet if it has changed. The first waiter renews it, even to leave."""
        before, value = tickets_in(queue), b" ".join(tickets)
        left_s = (queue and queue.ttl_s) or QUEUE_TTL_S
        is_first = [self._ticket] in (before[:1], tickets[:1])
        if tickets == before and not (is_first and left_s < QUEUE_TTL_S - QUEUE_RENEWAL_S / 2):
            return  # nothing has changed, and no renewal is due
        if queue is None:
            await self._client.set(self._key, value, ttl=QUEUE_TTL_S, if_absent=True, timeout=timeout_s)
        elif tickets:
            ttl_s = QUEUE_TTL_S if is_first else left_s
            await self._client.set(self._key, value, ttl=ttl_s, if_version=queue.version, timeout=timeout_s)
        else:
            await self._client.delete(self._key, if_version=queue.version, timeout=timeout_s)


def tickets_in(queue: Record | None) -> list[bytes]:
    return [] if queue is None else queue.value.split()


class AsyncElection:
    """A leader election. The leader holds `lock`, whose fencing token serves as the leader's term.

    See `AsyncLock` for what happens when a leader pauses.
    """

    def __init__(self, lock: AsyncLock) -> None:
        self.lock = lock

    @property
    def is_leader(self) -> bool:
        """Whether this candidate is the leader. After losing leadership, call `resign` before campaigning again."""
        return self.lock.is_held

    async def campaign(self, name: Text, wait: Duration | None = None) -> Holder | None:
        """Waits to become the leader under `name`. Returns the new `Holder`, or None if `wait` elapses first."""
        is_elected = await self.lock.acquire(wait, name=name)
        return Holder(to_bytes("name", name), self.lock.token) if is_elected else None

    async def resign(self) -> bool:
        """Gives up leadership. Returns False if it had already been lost."""
        return await self.lock.release()

    async def leader(self) -> Holder | None:
        """Returns the current leader, or None if there is none."""
        return await self.lock.holder()


class AsyncCounter:
    """An atomic 64-bit counter. Each addition is a single write that counts once, even if it is retried.

    It takes no lock, so a paused client does not affect other clients.
    """

    def __init__(self, client: "AsyncClient", name: Text) -> None:
        self.key = to_bytes("name", name)
        self._client = client

    async def add(self, by: int = 1) -> int:
        """Adds `by` and returns the new value. Raises the same errors as `AsyncClient.increment`."""
        return await self._client.increment(self.key, by)

    async def value(self) -> int:
        """Returns the current value, which starts at 0."""
        record = await self._client.get(self.key, default=None)
        return 0 if record is None else int(record.value)


class AsyncRateLimiter:
    """A fixed-window rate limiter that grants `limit` permits every `per`. A window starts with its first request.

    A single transaction either creates or increments the window's record, so each request gets a distinct number. TTLs
    never expire early, so a failure can only lengthen a window. Up to twice the limit can pass around a window
    boundary, and a paused client may use its permit in a later window.
    """

    def __init__(self, *, client: "AsyncClient", name: Text, limit: int, per: Duration) -> None:
        if check_int("limit", limit) < 1:
            raise InvalidRequest(Reason.ARGUMENT_INVALID, f"limit is {limit}, it must be at least 1")
        self.key = to_bytes("name", name)
        self._client = client
        self._limit = int(limit)
        self._window_s = to_ttl_ms(check_seconds("per", per)) / 1000

    async def acquire(self, wait: Duration | None = None) -> bool:
        """Takes a permit. Returns False if none is available within `wait`. By default, it waits indefinitely."""
        deadline = inf if wait is None else now_s() + check_seconds("wait", wait)
        request = self._client.transact().when(Compare(self.key, exists=False))
        request.then(Set(self.key, b"1", ttl=self._window_s), Get(self.key)).otherwise(
            Increment(self.key), Get(self.key)
        )
        while True:
            _, window = (await request.commit()).results
            assert isinstance(window, Record)
            if int(window.value) <= self._limit:
                return True
            if window.ttl_s is None:
                raise InvalidRequest(
                    Reason.ARGUMENT_INVALID, f"{format_key(self.key)} has no TTL, so it is not a rate limiter"
                )
            if now_s() + window.ttl_s > deadline:
                return False
            await timers.sleep(window.ttl_s)
