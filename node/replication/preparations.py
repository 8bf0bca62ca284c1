"""Lets a leader prepare commands in slices: derive their index entries, and compute their patches (P8).

Most commands are prepared at once. Only when an iteration of the event loop has had its slice of that work, the rest
waits in the queue of its group. See docs/internals/cost.md.
"""

import asyncio
from collections import deque
from collections.abc import Container, Sequence
from dataclasses import dataclass, field
from functools import partial
from math import inf
from typing import TypeAlias

from ...api._internal.slicing import NEEDS_MEMORY, Sliced
from ...api.errors import Overloaded, Reason, RingholdError
from ..runtime.clock import Clock
from ..statemachine.operations import Operation
from .lock_queues import pass_on
from .pending import AnchorOutOfRange, Applied, CommandAdmission, CommandId, NotLeader, keys_locked
from .replicas import ReplicaSet

Steps: TypeAlias = Sliced[asyncio.Future[Applied]]
"""They end by proposing their command, and return its outcome."""

UNAWAITED_S_MAX = 1.0
"""A command that nobody has waited for this long is dropped. Its gateway repeats it sooner after a timeout, and would
never get an outcome if each attempt began anew."""


@dataclass(slots=True, eq=False)
class Preparation:
    """A command that is not proposed yet. `outcomes` are those of its copies, `attempt` is that of a transaction."""

    command_id: CommandId
    size: int
    operations: Sequence[Operation]
    steps: Steps
    attempt: bytes = b""
    awaited_at: float = 0.0
    needs_memory: bool = False
    outcomes: list[asyncio.Future[Applied]] = field(default_factory=list)

    def new_outcome(self) -> asyncio.Future[Applied]:
        self.outcomes.append(asyncio.get_running_loop().create_future())
        return self.outcomes[-1]

    def fail(self, error: BaseException) -> None:
        for outcome in self.outcomes:
            if not outcome.done():
                outcome.set_exception(error)


class Preparations:
    """`by_group` has the groups with waiting commands. They take turns, with one slice of `work_max` each.

    Only one command at a time goes on after NEEDS_MEMORY (P12). It is the first of its queue, so it waits for no other.
    """

    def __init__(
        self, *, replica_set: ReplicaSet, admission: CommandAdmission, clock: Clock, work_max: int, bytes_max: int
    ) -> None:
        self.by_group: dict[int, deque[Preparation]] = {}
        self._replica_set = replica_set
        self._admission = admission
        self._clock = clock
        self._work_max = work_max
        self._bytes_max = bytes_max
        self._by_id: dict[CommandId, Preparation] = {}
        self._bytes = 0
        self._large: Preparation | None = None
        self._work_at_once = 0
        """What `start` has done in this iteration of the event loop."""

    def start(self, preparation: Preparation, *, keeps_order: bool) -> asyncio.Future[Applied]:
        """Run the steps of a command, now or later, and return its outcome.

        With `keeps_order` it does not overtake the waiting commands of its group. Raises Overloaded and what the steps
        raise. So may the future, and then nothing was appended.
        """
        command_id, steps, loop = preparation.command_id, preparation.steps, asyncio.get_running_loop()
        group = command_id[0]
        if self._by_id and (repeated := self._by_id.get(command_id)) is not None:
            return repeated.new_outcome()
        if not (keeps_order and group in self.by_group):
            before = self._work_at_once
            try:
                while self._work_at_once < self._work_max and not preparation.needs_memory:
                    self._work_at_once += (work := next(steps))
                    preparation.needs_memory = work is NEEDS_MEMORY
            except StopIteration as proposed:
                outcome: asyncio.Future[Applied] = proposed.value
                return outcome
            finally:
                if self._work_at_once and not before:
                    loop.call_soon(self._end_iteration)
        if self._bytes >= self._bytes_max:
            raise Overloaded(
                Reason.OVERLOADED, "too many commands wait for their index entries", {"retry_after_ms": "100"}
            )
        if not self.by_group:
            loop.call_soon(self._run_slice)
        preparation.awaited_at = self._clock.now()
        self._by_id[command_id] = preparation
        self._bytes += preparation.size
        self.by_group.setdefault(group, deque()).append(preparation)
        return preparation.new_outcome()

    def names_any(self, group: int, keys: Container[object]) -> bool:
        """Whether a waiting command of a group has one of these keys."""
        return any(key in keys for each in self.by_group[group] for _, key, _ in each.operations)

    def dismiss(self, group: int, attempt: bytes) -> None:
        """Drop the steps of an attempt that is over. They would lock keys after the step that unlocks them."""
        for preparation in self.by_group.get(group, ()):
            if attempt and preparation.attempt == attempt:
                preparation.fail(keys_locked())
                preparation.awaited_at = -inf

    def _end_iteration(self) -> None:
        self._work_at_once = 0

    def _run_slice(self) -> None:
        group = next(iter(self.by_group))
        queue, work = self.by_group[group], 0
        try:
            while queue and work < self._work_max:
                work += self._take_step(queue)
        finally:
            del self.by_group[group]
            if queue:
                self.by_group[group] = queue
            if self.by_group:
                asyncio.get_running_loop().call_soon(self._run_slice)

    def _take_step(self, queue: deque[Preparation]) -> int:
        """Continue the first command of a queue, and remove it if it has ended. Returns the work."""
        first, now, has_ended = queue[0], self._clock.now(), True
        if not all(outcome.done() for outcome in first.outcomes):
            first.awaited_at = now
        try:
            replica = self._replica_set.replicas.get(group := first.command_id[0])
            if replica is None or not replica.is_leader or not replica.is_healthy or self._admission.is_closed:
                raise self._replica_set.not_leader(group)
            if now - first.awaited_at <= UNAWAITED_S_MAX:
                work = self._continue(first)
                has_ended = False
                return work
        except StopIteration as proposed:
            for outcome in first.outcomes:
                proposed.value.add_done_callback(partial(pass_on, outcome))
        except (NotLeader, AnchorOutOfRange, RingholdError) as error:
            first.fail(error)
        finally:
            if has_ended:
                queue.popleft()
                del self._by_id[first.command_id]
                self._bytes -= first.size
                if self._large is first:
                    self._large = None
                    first.steps.close()  # the traceback of its error would keep them
        return first.size

    def _continue(self, preparation: Preparation) -> int:
        """One that must wait for memory ends the slice of its group, so that the groups also take turns in that."""
        if preparation.needs_memory:
            self._large = self._large or preparation
            if self._large is not preparation:
                return self._work_max
        work = next(preparation.steps)
        if work is NEEDS_MEMORY and not preparation.needs_memory:
            preparation.needs_memory = True
            return self._work_max
        return work
