"""Keeps the commands that would meet a lock out of the log, and appends them in the order of their arrival.

Nothing here decides an outcome: replicas check the locks themselves. Without the queue, commands on a busy key would
fill the log with the verdict LOCKED, and some would never get their turn. A *step* is a command of a transaction's
*attempt*: a prepare takes locks, and a decide or finish releases them. See docs/internals/transactions.md.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from ringhold.api.errors import Overloaded, Reason, RingholdError
from ringhold.api.limits import KIB

from ...base.runtime.clock import Clock
from ...state.statemachine.dedupe import SHARE_FACTOR
from ...state.statemachine.encoding import split_expiry
from ...state.statemachine.expiry import expiry_time_ms
from ...state.statemachine.locks import LockName, Locks, Wanted, wanted_locks
from ...state.statemachine.operations import DELETE_RANGE, ParsedCommand
from ...state.statemachine.parts import DECISIONS_MAX, PREPARED_BYTES_MAX, PREPARED_PARTS_MAX, Part, Parts
from ...state.statemachine.records import RecordStateMachine
from ...state.statemachine.staged import StagedBatch
from ...state.statemachine.steps import ENDING_KINDS
from ...state.storage.checksums import Damaged, verify_checksum
from ...state.storage.engine import WriteBatch
from ...state.storage.keyspace import row_key
from .pending import WAIT_SHARE, AnchorOutOfRange, Applied, NotLeader, keys_locked
from .replicas import ReplicaSet

WAITING_KEYS_MAX = 8_192
BYTES_PER_KEY = 2 * KIB
"""A group's queue holds `WAITING_KEYS_MAX` keys, because each turn visits all of them (P8). Each `BYTES_PER_KEY` of a
command count as another key.
"""


@dataclass(slots=True, eq=False)
class LockWaiter:
    """A command with the locks that it needs. `propose` appends it, and `outcome` is what its caller awaits."""

    command: ParsedCommand
    wanted: Wanted
    size: int
    weight: int  # what it counts towards WAITING_KEYS_MAX
    propose: Callable[[], asyncio.Future[Applied]]
    outcome: asyncio.Future[Applied]
    until: float  # when it stops waiting for its locks

    @property
    def attempt(self) -> bytes:
        return b"" if self.command.step is None else self.command.step.attempt


@dataclass(slots=True)
class LockQueue:
    """The waiters of a group, with all locks that they want, and its steps that are proposed and not applied yet.

    `acquiring` has the locks of those prepares. `leaving` has the parts and attempts that the other steps unlock.
    """

    waiters: list[LockWaiter] = field(default_factory=list)
    weight: int = 0
    weight_by_user: dict[bytes | None, int] = field(default_factory=dict)
    awaited: dict[LockName, bool] = field(default_factory=dict)  # True if a waiter wants to write
    acquiring: Locks = field(default_factory=Locks)
    leaving: set[bytes] = field(default_factory=set)

    def add(self, waiter: LockWaiter) -> None:
        self.waiters.append(waiter)
        self.weight += waiter.weight
        user = waiter.command.owner
        self.weight_by_user[user] = self.weight_by_user.get(user, 0) + waiter.weight
        for name, writes in waiter.wanted.items():
            self.awaited[name] = writes or self.awaited.get(name, False)

    def check_room(self, waiter: LockWaiter) -> None:
        """Check that another waiter fits. Raises Overloaded if the queue, or its user's share of it, is full."""
        if self.weight >= WAITING_KEYS_MAX:
            raise Overloaded(Reason.OVERLOADED, "too many commands wait for locked keys", {"retry_after_ms": "100"})
        user = waiter.command.owner
        own = self.weight_by_user.get(user, 0)
        if user and own and exceeds_share(own + waiter.weight, self.weight + waiter.weight, WAITING_KEYS_MAX):
            raise share_used_up(user, "commands that wait for locked keys")

    def dismiss(self, attempt: bytes) -> None:
        """End the waits of an attempt that is over, because its steps would hold up the waiters behind them."""
        for waiter in self.waiters:
            if waiter.attempt == attempt and not waiter.outcome.done():
                waiter.outcome.set_exception(keys_locked())

    def blocks(self, waiter: LockWaiter, held: Locks) -> bool:
        """Whether a command must wait for a lock, or behind a waiter."""
        if not (waiter.wanted and (held.holders or self.acquiring.holders or self.awaited)):
            return False
        wanted, attempt = waiter.wanted, waiter.attempt
        # The log has the step that unlocks first. A patch waits until that is applied, because it needs the new value.
        leaving = () if waiter.command.has_patches else self.leaving
        if held.conflicts(wanted, attempt, leaving) or self.acquiring.conflicts(wanted, attempt, leaving):
            return True
        # Waiters for a lock that its attempt holds would never let it pass.
        return bool(self.awaited) and any(
            name in self.awaited and (writes or self.awaited[name]) and not held.is_held_by(name, attempt)
            for name, writes in wanted.items()
        )


class LockQueues:
    """The queues of the groups that this node leads. `by_group` has only those with waiters or pending steps."""

    def __init__(self, *, replica_set: ReplicaSet, clock: Clock) -> None:
        self.by_group: dict[int, LockQueue] = {}
        self.waits = 0
        """The number of commands that have had to wait."""
        self._replica_set = replica_set
        self._clock = clock
        self._shares: defaultdict[int, TransactionShares] = defaultdict(TransactionShares)

    def submit(
        self,
        group: int,
        command: ParsedCommand,
        size: int,
        propose: Callable[[], asyncio.Future[Applied]],
        timeout_s: float,
    ) -> asyncio.Future[Applied]:
        """Call `propose` when no lock is in the way, and return the outcome. `timeout_s` is that of the caller.

        Raises what `propose` does, KeysLocked and Overloaded. So may the future, and then nothing was appended.
        """
        machine = self._led_machine(group)
        if machine is None:
            raise self._replica_set.not_leader(group)
        queue, held, wanted = self.by_group.get(group) or LockQueue(), machine.parts.locks, wanted_locks(command)
        if command.operations and command.operations[0][0] == DELETE_RANGE:  # it waits for the first lock in its range
            wanted = {key: True} if (key := held.first_key(*command.operations[0][1:])) else {}
        elif machine.state.expiring_keys and command.step_kind == "prepare":
            # Shared locks that overlap would keep a record from expiring for as long as they are requested.
            shared = [name for name, writes in wanted.items() if not writes and name in held.holders]
            wanted.update((key, True) for key in shared if self._has_outlived_ttl(group, machine, key))
        outcome, until = asyncio.get_running_loop().create_future(), self._clock.now() + timeout_s * WAIT_SHARE
        waiter = LockWaiter(command, wanted, size, len(wanted) + size // BYTES_PER_KEY, propose, outcome, until)
        if not queue.blocks(waiter, held) or self._has_verdict(machine, command):
            if command.step is None:
                return propose()
            self._start(group, machine, queue, waiter)
            if queue.waiters and command.step_kind != "prepare":
                if command.step_kind in ENDING_KINDS:
                    queue.dismiss(command.step.attempt)
                self._take_turns(group)
        elif command.step is not None and not command.step.may_wait:
            raise keys_locked()
        else:
            queue.check_room(waiter)
            self.waits += 1
            self.by_group.setdefault(group, queue).add(waiter)
        return waiter.outcome

    def tick(self) -> None:
        """End the waits that are over, and notice locks that were released by no step of this leader."""
        for group in list(self.by_group):
            self._take_turns(group)

    def _led_machine(self, group: int) -> RecordStateMachine | None:
        machine = self._replica_set.state_machines.get(group)
        return (
            machine if isinstance(machine, RecordStateMachine) and self._replica_set.replicas[group].is_leader else None
        )

    def _has_outlived_ttl(self, group: int, machine: RecordStateMachine, key: LockName) -> bool:
        stored = self._replica_set.engine.get(row_key(group, key)) if isinstance(key, bytes) else None
        now_ms = expiry_time_ms(machine.state, machine.state.log_time_ms)
        try:
            return stored is not None and 0 < split_expiry(verify_checksum(stored))[1] <= now_ms
        except Damaged:
            return False  # applying the command reports the damage

    def _has_verdict(self, machine: RecordStateMachine, command: ParsedCommand) -> bool:
        """Whether the replicas will answer without looking at locks. Its sender may be keeping others waiting."""
        rows, step = StagedBatch(self._replica_set.engine, WriteBatch()), command.step
        try:
            is_decision = step is not None and step.HasField("decide")
            if (
                step
                and is_decision
                and machine.transactions.has_ended(step.attempt, step.decide.attempt_anchor_ms, rows)
            ):
                return True
            key = machine.outcome_key(command, rows)
            return key is None or rows.get(key) is not None
        except Damaged:
            return True  # applying it reports the damage

    def _start(self, group: int, machine: RecordStateMachine, queue: LockQueue, waiter: LockWaiter) -> None:
        """Propose a command. A step stays pending if its caller goes, so that the queue learns when it is applied."""
        command, shares = waiter.command, self._shares[group]
        try:
            shares.check(command, waiter.size, machine.parts, machine.state.prepared_bytes)
        except Overloaded:
            if not self._has_verdict(machine, command):  # a retry must get its outcome, and takes no room
                raise
        pending = waiter.propose()
        shares.add(command, waiter.size, machine.parts, pending)
        name = waiter.attempt if command.step_kind == "decide" else command.request_id
        if command.step_kind == "prepare":
            queue.acquiring.acquire(name, waiter.wanted)
            end = partial(queue.acquiring.release, name)
        elif command.step_kind in ("decide", "finish"):
            queue.leaving.add(name)
            end = partial(queue.leaving.discard, name)
        else:
            pending.add_done_callback(partial(pass_on, waiter.outcome))
            if command.step is None:
                waiter.outcome.add_done_callback(lambda _: pending.cancel())
            return
        self.by_group[group] = queue
        pending.add_done_callback(partial(self._end_step, group, end, waiter.outcome))

    def _end_step(
        self, group: int, end: Callable[[], None], outcome: asyncio.Future[Applied], pending: asyncio.Future[Applied]
    ) -> None:
        pass_on(outcome, pending)
        end()
        queue = self.by_group.get(group)
        if queue is not None and queue.waiters:
            self._take_turns(group)
        elif queue is not None and not (queue.acquiring or queue.leaving):
            del self.by_group[group]

    def _take_turns(self, group: int) -> None:
        """Propose each waiter that nothing blocks any longer, in their order."""
        queue, machine, now = self.by_group[group], self._led_machine(group), self._clock.now()
        waiters, queue.waiters, queue.awaited, queue.weight = queue.waiters, [], {}, 0
        queue.weight_by_user.clear()
        for waiter in waiters:
            if waiter.outcome.done():
                continue
            if machine is None:
                waiter.outcome.set_exception(self._replica_set.not_leader(group))
            elif not queue.blocks(waiter, machine.parts.locks):
                try:
                    self._start(group, machine, queue, waiter)
                except (NotLeader, AnchorOutOfRange, RingholdError) as error:
                    waiter.outcome.set_exception(error)
            elif now >= waiter.until:
                waiter.outcome.set_exception(keys_locked())
            else:
                queue.add(waiter)
        if not (queue.waiters or queue.acquiring or queue.leaving):
            del self.by_group[group]


def pass_on(target: asyncio.Future[Applied], source: asyncio.Future[Applied]) -> None:
    """Give `target` the result, error or cancellation of `source`, unless it is done already."""
    if source.cancelled():
        target.cancel()
    elif (error := source.exception()) is not None:
        if not target.done():
            target.set_exception(error)
    elif not target.done():
        target.set_result(source.result())


def exceeds_share(own: int, used: int, limit: int) -> bool:
    """Whether a user has too much of a limit. `own` and `used` include what it asks for.

    One user gets three quarters, the next three quarters of the rest, and so on.

    >>> exceeds_share(75, 75, 100), exceeds_share(76, 76, 100), exceeds_share(18, 93, 100)
    (False, True, False)
    """
    return own > SHARE_FACTOR * (limit - used)


def share_used_up(user: bytes, what: str) -> Overloaded:
    message = f"user {user.decode(errors='replace')} has used up its share of the {what} of a partition"
    return Overloaded(Reason.OVERLOADED, message, {"retry_after_ms": "100"})


class PendingPart(NamedTuple):
    owner: bytes | None
    size: int


@dataclass(slots=True)
class TransactionShares:
    """Keeps one user from taking all the room that a partition has for prepared parts and decisions (P12).

    Only the leader refuses, before it appends, so replicas of all releases agree: they enforce only the total limits.
    A decision does not store its user, so the decisions of an earlier leader take room but count for nobody.
    """

    _pending_parts: dict[bytes, PendingPart] = field(default_factory=dict)
    _pending_bytes: int = 0
    _pending_decisions: set[bytes] = field(default_factory=set)
    _decision_owners: dict[bytes, bytes | None] = field(default_factory=dict)
    """The user of each decision, by attempt: pending ones, stored ones, and some that have been deleted since."""

    def check(self, command: ParsedCommand, size: int, parts: Parts, prepared_bytes: int) -> None:
        """Raise Overloaded if a step would take its user beyond a fair share. A repeated step takes no room."""
        step, user = command.step, command.owner
        if step is None or not user:
            return
        if step.HasField("prepare"):
            if command.request_id not in parts.prepared and command.request_id not in self._pending_parts:
                self._check_part(user, size, parts, prepared_bytes)
        elif step.HasField("decide") and step.attempt not in self._decision_owners:
            self._check_decision(user, set(step.finished), parts)

    def _check_part(self, user: bytes, size: int, parts: Parts, prepared_bytes: int) -> None:
        count = len(parts.prepared) + len(self._pending_parts) + 1
        total_bytes = prepared_bytes + self._pending_bytes + size
        if not (
            exceeds_share(count, count, PREPARED_PARTS_MAX)
            or exceeds_share(total_bytes, total_bytes, PREPARED_BYTES_MAX)
        ):
            return  # all users together are within the share of one
        held: dict[bytes, PendingPart | Part] = {**self._pending_parts, **parts.prepared}
        sizes = [part.size for part in held.values() if part.owner == user]
        # The first part of a user needs only the room, or a large one might never get its turn.
        if sizes and (
            exceeds_share(len(sizes) + 1, count, PREPARED_PARTS_MAX)
            or exceeds_share(sum(sizes) + size, total_bytes, PREPARED_BYTES_MAX)
        ):
            raise share_used_up(user, "prepared parts")

    def _check_decision(self, user: bytes, finished: set[bytes], parts: Parts) -> None:
        count = len(parts.decisions) + len(self._pending_decisions) + 1
        if not exceeds_share(count, count, DECISIONS_MAX):
            return
        held = (parts.decisions.keys() | self._pending_decisions) - finished
        own = sum(self._decision_owners.get(attempt) == user for attempt in held)
        if own and exceeds_share(own + 1, len(held) + 1, DECISIONS_MAX):
            raise share_used_up(user, "decisions")

    def add(self, command: ParsedCommand, size: int, parts: Parts, applied: asyncio.Future[Applied]) -> None:
        step = command.step
        if step is None or not command.owner:
            return
        if step.HasField("prepare") and command.request_id not in self._pending_parts:
            self._pending_parts[command.request_id] = PendingPart(command.owner, size)
            self._pending_bytes += size
            applied.add_done_callback(partial(self._end_prepare, command.request_id))
        elif step.HasField("decide"):
            self._pending_decisions.add(step.attempt)
            self._decision_owners[step.attempt] = command.owner
            applied.add_done_callback(partial(self._end_decide, step.attempt, parts))

    def _end_prepare(self, part_id: bytes, _: asyncio.Future[Applied]) -> None:
        self._pending_bytes -= self._pending_parts.pop(part_id).size

    def _end_decide(self, attempt: bytes, parts: Parts, _: asyncio.Future[Applied]) -> None:
        self._pending_decisions.discard(attempt)
        # Forgetting only when half of the owners are outdated keeps the cost of a step constant.
        if len(self._decision_owners) > 2 * (len(parts.decisions) + len(self._pending_decisions)):
            self._decision_owners = {
                each: owner
                for each, owner in self._decision_owners.items()
                if each in parts.decisions or each in self._pending_decisions
            }
