"""Small applications that use conditions, increments, TTLs and transactions, and check their own invariants.

They run next to the ordinary workload and its faults. Jepsen's bank, counter and lock tests are the models.
"""

import asyncio
import random
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from ringhold import (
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
)
from ringhold.api.client.calls import Call
from ringhold.api.client.core import Pages
from ringhold.api.client.operations import Conditional
from ringhold.api.client.results import Record, TransactionResult
from ringhold.api.client.wire import branch_of, comparison_of
from ringhold.api.proto.ringhold.v1.kv_pb2 import TransactRequest
from ringhold.node.statemachine.contract import load_state

from .clocks import APART_MAX
from .rpc import ClientNetwork
from .simulator import FAULTS_S, Simulator
from .workload import WorkloadClient, WorkloadSettings

ACCOUNTS = (b"{a}account-1", b"{a}account-2", b"{a}account-3")
COUNTER, BUSY_LOCK, IDLE_LOCK = b"{a}counter", b"{a}lock", b"{b}lock"
"""One lock is in a partition with many writes, so it often expires before its leader proposes the removal."""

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
    """What all clients have seen. `counted` are the results of increments, `uncounted` those without a result."""

    counted: set[int] = field(default_factory=set)
    uncounted: int = 0
    locks: dict[bytes, LockHistory] = field(
        default_factory=lambda: {BUSY_LOCK: LockHistory(), IDLE_LOCK: LockHistory()}
    )


class ApplicationClient(WorkloadClient):
    """All of these clients have the same clock, so that their times can be compared."""

    def __init__(self, name: str, simulator: Simulator, rng: random.Random, seen: Observations) -> None:
        first, network = simulator.clients[0], ClientNetwork(simulator._client_network)
        super().__init__(name, first.endpoints, network, first._call_clock, rng, simulator.history, simulator.trace)
        self._seen = seen
        self._kinds = {self._transfer: 3, self.audit: 2, self.count: 3, self._lock: 3, self._look_at_lock: 6}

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
        self._trace.count("transfer" if done and done.succeeded else "transfer refused")

    async def count(self) -> None:
        """A result is new, above all earlier ones, and no more than the increments that may have been applied."""
        seen, before = self._seen, max(self._seen.counted, default=0)
        seen.uncounted += 1
        number = await self._call(COUNTER, self._core.increment(COUNTER, 1, None, None, TIMEOUT_S))
        if isinstance(number, int):
            most = len(seen.counted) + seen.uncounted
            self.require(before < number <= most and number not in seen.counted, f"count {number} after {before}")
            seen.counted.add(number)
        seen.uncounted -= not isinstance(number, InDoubt)

    async def _lock(self) -> None:
        """Take a lock if it is free, and perhaps renew it. It is never released, so it must expire."""
        key, ttl_s = self._rng.choice((BUSY_LOCK, IDLE_LOCK)), self._rng.choice(TTLS_S)
        lock, began = self._seen.locks[key], self._call_clock()
        take = self._core.set(key, self.name, {"lock": key}, None, None, TIMEOUT_S, Conditional(if_absent=True), ttl_s)
        version = await self._call(key, take)
        while isinstance(version, int):
            self._trace.count("lock renewed" if version in lock.held_until else "lock taken")
            lock.held_until[version] = began + ttl_s / APART_MAX - 0.002  # log times are rounded to milliseconds
            self._record_gone(lock, [each for each in lock.held_until if each < version])
            if self._rng.random() < 0.5:
                return
            await asyncio.sleep(self._rng.uniform(0, ttl_s))
            began, condition = self._call_clock(), Conditional(if_version=version)
            version = await self._call(key, self._core.touch(key, ttl_s, None, None, TIMEOUT_S, condition))

    async def _look_at_lock(self) -> None:
        """By Get, query or scan. Once one of them has missed a version, none sees it again."""
        key = self._rng.choice((BUSY_LOCK, IDLE_LOCK))
        lock = self._seen.locks[key]
        taken, gone = list(lock.held_until), set(lock.gone_at)
        queries: list[Pages | None] = [
            self._core.find("lock", key, None, None, None, None, False, True, False, 10),
            self._core.scan(key, None, None, False, False, None, False, 10),
            None,
        ]
        pages = self._rng.choice(queries)
        found = await self._call(key, self._core.page(pages, TIMEOUT_S) if pages else self._core.get(key, TIMEOUT_S))
        if isinstance(found, KeyNotFound) or found == []:
            self._record_gone(lock, taken)
        elif not isinstance(found, RingholdError):
            record = getattr(found[0], "record", found[0]) if pages else found
            self.require(record.version not in gone, f"{record} is visible after it had expired")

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


async def run_with_applications(simulator: Simulator) -> None:
    """The ordinary scenario of a seed, with the applications during its faults."""
    seen, loop = Observations(), asyncio.get_running_loop()
    simulator.history.other_keys = {*ACCOUNTS, COUNTER, *seen.locks}
    clients = [
        ApplicationClient(f"app{number}", simulator, simulator._derived_rng(), seen) for number in range(CLIENTS)
    ]
    settings = WorkloadSettings(0.08, TIMEOUT_S, may_fail=True)
    await asyncio.gather(simulator.run(), *(each.run(settings, lambda: loop.time() > FAULTS_S - 8) for each in clients))
    clients[0]._settings = WorkloadSettings(0.08, TIMEOUT_S, may_fail=False)
    clients[0]._core = simulator.clients[0]._core  # it knows the present nodes
    await clients[0].audit()
    await clients[0].count()
    await clients[0].check_locks()
    await simulator.read_all()
    for group, engines in simulator._replicas().items():
        left = [name for name, engine in engines.items() if load_state(engine, group).expiring_keys]
        clients[0].require(not left, f"{left} have not removed the expired records of group {group}")
