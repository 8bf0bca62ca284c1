"""Small applications that use the whole data API, and check their own invariants.

Jepsen's bank, counter and lock tests are the models.
"""

import asyncio
import random
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from ringhold import (
    Change,
    ChangeKind,
    Compare,
    ConditionNotMet,
    Get,
    Incomplete,
    Increment,
    InDoubt,
    KeyNotFound,
    Operation,
    RingholdError,
    Set,
    Touch,
    WithPrevious,
)
from ringhold.api.client._core.calls import AttemptFailed, Call, ResponseReceived, SendRequest
from ringhold.api.client._core.pages import Pages
from ringhold.api.client._core.wire import scan_request
from ringhold.api.client.operations import branch_of, comparison_of, index_request
from ringhold.api.client.results import Record, TransactionResult
from ringhold.api.errors import TRANSIENT_ERRORS
from ringhold.api.proto.ringhold.v1.kv_pb2 import DeleteRangeRequest, TransactRequest, WatchRequest

from ..world.clocks import APART_MAX
from ..world.rpc import ClientNetwork
from ..world.simulator import Simulator
from .watchers import CheckedMultiplexer, Watcher
from .workload import WorkloadClient, WorkloadSettings, has_reason

ACCOUNTS = (b"{a}account-1", b"{a}account-2", b"{a}account-3")
COUNTER, BUSY_LOCK, IDLE_LOCK = b"{a}counter", b"{a}lock", b"{b}lock"
"""One lock is in a partition with many writes, so it often expires before its leader proposes the removal."""

REGISTER = b"register"
OWN_PREFIXES = (b"{a}account", COUNTER, BUSY_LOCK, IDLE_LOCK, REGISTER, b"range/", b"key-")
"""Of these keys, only the locks have a TTL."""

TTLS_S = (0.05, 0.3, 1.0, 3.0)
TIMEOUT_S = 2.0
CLIENTS = 4


@dataclass
class LockHistory:
    """By version: until when its holder may rely on the lock, and when it was first seen to be gone."""

    held_until: dict[int, float] = field(default_factory=dict)
    gone_at: dict[int, float] = field(default_factory=dict)


@dataclass
class Observations:
    """What all clients have seen. `counted` are the results of increments, `uncounted` those without a result.

    `swaps` are the successful Sets of the register by value, and `register_version` is the newest one that was seen.
    """

    counted: set[int] = field(default_factory=set)
    uncounted: int = 0
    swaps: dict[bytes, WithPrevious] = field(default_factory=dict)
    register_version: int = 0
    locks: dict[bytes, LockHistory] = field(
        default_factory=lambda: {BUSY_LOCK: LockHistory(), IDLE_LOCK: LockHistory()}
    )


class ApplicationClient(WorkloadClient):
    """All of these clients have the same clock, so that their times can be compared."""

    def __init__(self, name: str, simulator: Simulator, rng: random.Random, seen: Observations) -> None:
        first, network = simulator.clients[0], ClientNetwork(simulator._client_network)
        super().__init__(name, first.endpoints, network, first._call_clock, rng, simulator.history, simulator.trace)
        self._seen = seen
        self._watches = CheckedMultiplexer(simulator.history.add_violation)
        self._kinds = {
            self._transfer: 3,
            self.audit: 2,
            self.count: 3,
            self._lock: 3,
            self._look_at_lock: 6,
            self._swap: 3,
            self._add_to_range: 2,
            self._read_range: 2,
            self._delete_range: 1,
        }
        self._range = f"range/{name}/".encode()
        self._present: set[bytes] = set()
        self._unknown: set[bytes] = set()
        """The keys of this client's range that exist, and those whose Set has an unknown outcome."""

    async def run(self, settings: WorkloadSettings, until: Callable[[], bool]) -> None:
        """Its timeout is too short for a change of leaders, so it may fail in any phase."""
        await super().run(WorkloadSettings(min(settings.pause_s, 0.08), TIMEOUT_S, may_fail=True), until)

    def require(self, holds: bool, violation: str) -> None:
        if not holds:
            self._history.add_violation(f"{self.name}: {violation}")

    async def _call(self, subject: bytes, call: Call[Any] | None) -> Any:
        assert call is not None
        outcome = await self._outcome(subject, call)
        if isinstance(outcome, RingholdError) and not isinstance(outcome, ConditionNotMet | KeyNotFound):
            self._check_failure(outcome, InDoubt, Incomplete)
        return outcome

    async def _transact(self, when: Sequence[Compare], then: Sequence[Operation]) -> TransactionResult | None:
        parts = TransactRequest(when=map(comparison_of, when), then=branch_of(then))
        outcome = await self._call(b"bank", self._core.transact(parts, None, None, TIMEOUT_S))
        return outcome if isinstance(outcome, TransactionResult) else None

    async def audit(self) -> list[Record]:
        """The sum of all accounts is always 0. Returns those that exist."""
        read = await self._transact([], list(map(Get, ACCOUNTS)))
        records = [each for each in read.results if isinstance(each, Record)] if read else []
        self.require(sum(int(each.value) for each in records) == 0, f"the total has changed: {records}")
        return records

    async def _transfer(self) -> None:
        """Move money by increments, of which the second may be refused, or by comparing and setting."""
        amount, records = self._rng.randint(1, 9), await self.audit()
        if len(records) < 2 or self._rng.random() < 0.5:
            source, target = self._rng.sample(ACCOUNTS, 2)
            credit = Increment(target, amount, if_absent=self._rng.random() < 0.3)
            done = await self._transact([], [Increment(source, -amount), credit])
        else:
            one, other = self._rng.sample(records, 2)
            await asyncio.sleep(self._rng.uniform(0, 0.3))
            when = [Compare(one.key, version=one.version), Compare(other.key, value=other.value)]
            then = [Set(one.key, str(int(one.value) - amount)), Set(other.key, str(int(other.value) + amount))]
            done = await self._transact(when, then)
        self._trace.count("transfer" if done is not None and done.succeeded else "transfer refused")

    async def count(self) -> None:
        """A result is new, above all earlier ones, and no more than the increments that may have been applied."""
        seen, before = self._seen, max(self._seen.counted, default=0)
        seen.uncounted += 1
        number = await self._call(COUNTER, self._core.mutate(Increment(COUNTER, 1), TIMEOUT_S))
        if isinstance(number, int):
            most = len(seen.counted) + seen.uncounted
            self.require(before < number <= most and number not in seen.counted, f"count {number} after {before}")
            seen.counted.add(number)
        seen.uncounted -= not isinstance(number, InDoubt)

    async def _lock(self) -> None:
        """Take a lock if it is free, and perhaps renew it. It is never released, so it must expire."""
        key, ttl_s = self._rng.choice((BUSY_LOCK, IDLE_LOCK)), self._rng.choice(TTLS_S)
        lock, began = self._seen.locks[key], self._call_clock()
        take = self._core.mutate(Set(key, self.name, {"lock": key}, ttl=ttl_s, if_absent=True), TIMEOUT_S)
        version = await self._call(key, take)
        while isinstance(version, int):
            self._trace.count("lock renewed" if version in lock.held_until else "lock taken")
            lock.held_until[version] = began + ttl_s / APART_MAX - 0.002  # log times are rounded to milliseconds
            self._record_gone(lock, [each for each in lock.held_until if each < version])
            if self._rng.random() < 0.5:
                if key == BUSY_LOCK and ttl_s < 1:
                    await self._look_at_expiry(ttl_s)
                return
            await asyncio.sleep(self._rng.uniform(0, ttl_s))
            began = self._call_clock()
            version = await self._call(key, self._core.mutate(Touch(key, ttl_s, if_version=version), TIMEOUT_S))

    async def _look_at_expiry(self, ttl_s: float) -> None:
        """A write advances the log time of the partition, so the lock has expired but is probably not removed yet."""
        await asyncio.sleep(ttl_s)
        await self.count()
        for pages in self._ways_to(BUSY_LOCK):
            await self._look(BUSY_LOCK, pages)

    async def _look_at_lock(self) -> None:
        key = self._rng.choice((BUSY_LOCK, IDLE_LOCK))
        await self._look(key, self._rng.choice(self._ways_to(key)))

    def _ways_to(self, key: bytes) -> list[Pages | None]:
        """None stands for a Get."""
        return [
            None,
            Pages(query=index_request("lock", key, None, None, None), page_size=10, with_records=True),
            Pages(query=scan_request(key, None, None), page_size=10),
        ]

    async def _look(self, key: bytes, pages: Pages | None) -> None:
        """By Get, query or scan. Once one of them has missed a version of a lock, none sees it again."""
        lock = self._seen.locks[key]
        taken, gone = list(lock.held_until), set(lock.gone_at)
        found = await self._call(key, self._core.page(pages, TIMEOUT_S) if pages else self._core.get(key, TIMEOUT_S))
        if isinstance(found, KeyNotFound) or found == []:
            self._record_gone(lock, taken)
        elif not isinstance(found, RingholdError):
            record = getattr(found[0], "record", found[0]) if pages else found
            self.require(record.version not in gone, f"{record} is visible after it had expired")

    async def _swap(self) -> None:
        """Compare and set a register. The outcome is that of a current version, and a retry has the same."""
        seen, value = self._seen, self._history.new_value(0)
        newest = seen.register_version
        expected = self._rng.choice([newest, newest, max(0, newest - 1)])
        swap = Set(REGISTER, value, if_version=expected or None, if_absent=not expected)
        call = self._core.mutate(swap, TIMEOUT_S, return_previous=True)
        outcome = await self._call(REGISTER, call)
        if isinstance(outcome, WithPrevious):
            found = outcome.previous.version if outcome.previous else 0
            self.require(newest <= found == expected < outcome.result, f"{outcome} for {swap} after {newest}")
            seen.swaps[value], seen.register_version = outcome, max(seen.register_version, outcome.result)
        elif isinstance(outcome, ConditionNotMet):
            found = outcome.current_version
            self.require(newest <= found != expected, f"{outcome} for {swap} after {newest}")
            seen.register_version = max(seen.register_version, found)
            await asyncio.sleep(self._rng.uniform(0, 0.5))
            same = replace(swap, request_id=call._request.request_id, anchor=call._request.anchor)
            retry = self._core.mutate(same, TIMEOUT_S, return_previous=True)
            again = await self._outcome(REGISTER, retry)
            self.require(getattr(again, "current_version", found) == found, f"a retry of {outcome!r} got {again!r}")

    async def _add_to_range(self) -> None:
        for _ in range(3):
            key = self._range + self._history.new_value(0)
            self._history.other_keys.add(key)
            entries = {"range": self._range, "odd": bytes([key[-1] % 2])}
            outcome = await self._call(key, self._core.mutate(Set(key, b"", entries), TIMEOUT_S))
            if isinstance(outcome, int | InDoubt):
                (self._present if isinstance(outcome, int) else self._unknown).add(key)

    async def _read_range(self) -> None:
        """The pages of a scan, or of a query with a condition, have each key once and in order (P4)."""
        pages, expected = Pages(query=scan_request(self._range, None, None), page_size=3), self._present
        if self._rng.random() < 0.5:
            pages = Pages(query=index_request("range", self._range, None, None, None, {"odd": b"\1"}), page_size=3)
            expected = {key for key in expected if key[-1] % 2}
        keys: list[bytes] = []
        while call := self._core.page(pages, TIMEOUT_S):
            if isinstance(page := await self._call(self._range, call), RingholdError):
                return
            keys += [each.key for each in page if each.key not in self._unknown]
        self.require(keys == sorted(expected), f"found {keys}, not {sorted(expected)}")

    async def _delete_range(self) -> None:
        """Repeat each page until it is answered. The numbers count each record once."""
        request, count = DeleteRangeRequest(prefix=self._range), 0
        while True:
            page = await self._outcome(self._range, self._core.bulk_read(request, TIMEOUT_S))
            if has_reason(page, "REQUEST_EXPIRED"):  # a suspended machine has advanced the log time
                self._unknown, self._present = self._unknown | self._present, set()
                return
            if isinstance(page, RingholdError):
                self._check_failure(page, Incomplete)
                continue
            count, request.page_token = count + page.count, page.next_page_token
            if not request.page_token:
                break
            if self._rng.random() < 0.2:
                other = DeleteRangeRequest(prefix=b"nothing", page_token=request.page_token)
                refused = await self._outcome(b"nothing", self._core.bulk_read(other, TIMEOUT_S))
                self.require(isinstance(refused, RingholdError), "the token of another range was accepted")
        self.require(
            0 <= count - len(self._present) <= len(self._unknown), f"deleted {count} of {sorted(self._present)}"
        )
        self._present = set()

    async def watch(self, watchers: Sequence[Watcher], has_ended: Callable[[], bool]) -> None:
        """Until the watchers have ended."""

        async def keep_stream() -> None:
            while self._watches.is_needed():
                with suppress(*TRANSIENT_ERRORS):
                    await self._run_call(self._core.watch_stream(self._watches))

        async with asyncio.TaskGroup() as tasks:

            def start_stream() -> None:
                tasks.create_task(keep_stream())

            for watcher in watchers:
                tasks.create_task(watcher.run(self._watches, start_stream, has_ended, self._rng))

    async def _send(self, send: SendRequest) -> ResponseReceived | AttemptFailed:
        if not isinstance(send.request, WatchRequest):
            return await super()._send(send)
        try:
            await self._network.stream(send.address, self._rng.getrandbits(63), self._watches)
        except RingholdError as error:
            self._trace.count(f"watch: {error.reason}")
            return AttemptFailed(error)
        return ResponseReceived(None)

    def check_changes(self, model: Watcher) -> None:
        """Locks end only by expiry, and the register has changed as its writers were told."""
        for change in model.changes:
            if change.record is None and change.key.startswith(OWN_PREFIXES):
                self.require((change.kind is ChangeKind.EXPIRE) == (change.key in self._seen.locks), f"{change}")
            elif change.key == REGISTER and (swap := self._seen.swaps.get(change.record.value)):
                self.require(swap == (change.version, change.previous), f"{swap} was returned for {change}")

    def _record_gone(self, lock: LockHistory, versions: Sequence[int]) -> None:
        for version in versions:
            lock.gone_at.setdefault(version, self._call_clock())

    async def check_locks(self) -> None:
        """No lock has expired early, and all have expired by now."""
        for key, lock in self._seen.locks.items():
            for version, gone_at in lock.gone_at.items():
                early_s = lock.held_until[version] - gone_at
                self.require(early_s <= 0, f"version {version} of {key!r} was gone {early_s:.3f} s early")
            found = await self._call(key, self._core.get(key, TIMEOUT_S))
            self.require(isinstance(found, KeyNotFound), f"{found!r} has not expired")


def new_watchers() -> list[Watcher]:
    """The first one watches everything. The last one is too slow."""

    def is_in_paris(change: Change) -> bool:
        return any(each and b"Paris" in each.indexes.get("city", ()) for each in (change.record, change.previous))

    request = partial(WatchRequest, with_previous=True)
    return [
        Watcher(request(prefix=b""), lambda _: True, 0.2),
        Watcher(request(key=BUSY_LOCK), lambda change: change.key == BUSY_LOCK, 0.01),
        Watcher(request(key=IDLE_LOCK), lambda change: change.key == IDLE_LOCK, 0.01),
        Watcher(request(prefix=b"{a}acc"), lambda change: change.key in ACCOUNTS, 0.5),
        Watcher(request(index={"name": "city", "value": b"Paris"}), is_in_paris, 1),
        Watcher(request(prefix=b"key-"), lambda change: change.key.startswith(b"key-"), 30),
    ]
