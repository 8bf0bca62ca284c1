"""Lets a leader prepare commands in slices: derive their index entries, and compute their patches (P8).

Most commands are prepared at once. Only when an iteration of the event loop has had its slice of that work, the rest
waits in the queue of its group. See docs/internals/network.md.

Groups take turns. A light command may overtake the queue unless it has patches, names a recently patched key, must
follow another command, or would lock a waiting command's key. A retry joins the waiting command, so that the work is
done only once.
"""

import asyncio
from collections import deque
from collections.abc import Container, Sequence
from dataclasses import dataclass, field
from functools import partial
from math import inf
from typing import TypeAlias

from ringhold.api.errors import Overloaded, Reason, RingholdError
from ringhold.core.language.slicing import Sliced

from ...base.runtime.clock import Clock
from ...base.runtime.slices import COMMANDS_S_MAX, IterationSlice, Slice
from ...state.statemachine.operations import Operation
from .lock_queues import pass_on
from .pending import AnchorOutOfRange, Applied, CommandAdmission, CommandId, NotLeader, keys_locked
from .replicas import ReplicaSet

Steps: TypeAlias = Sliced[asyncio.Future[Applied]]
"""A generator that prepares a command in slices, proposes it, and returns the future of its outcome."""

UNAWAITED_S_MAX = 1.0
"""A command that nobody has waited for this long is dropped. Its gateway repeats it sooner after a timeout, and would
never get an outcome if each attempt began anew."""


@dataclass(slots=True, eq=False)
class CommandPreparation:
    """A command that is not proposed yet. `outcomes` has a future for each retry; `attempt` is a transaction's."""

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
    """The queues of commands that wait to be prepared. Groups take turns, with one slice of `work_max` each.

    Steps yield NEEDS_MEMORY before they take much memory, and only one command at a time goes on after that (P12). It
    is the first of its queue, so it waits for no other.
    """

    def __init__(
        self, *, replica_set: ReplicaSet, admission: CommandAdmission, clock: Clock, work_max: int, bytes_max: int
    ) -> None:
        self.by_group: dict[int, deque[CommandPreparation]] = {}
        self._replica_set = replica_set
        self._admission = admission
        self._clock = clock
        self._new_slice = partial(Slice, now=clock.now, work_max=work_max, seconds_max=COMMANDS_S_MAX)
        self._bytes_max = bytes_max
        self._by_id: dict[CommandId, CommandPreparation] = {}
        self._bytes = 0
        self._memory_holder: CommandPreparation | None = None
        self._inline_slice = IterationSlice(now=clock.now, work_max=work_max, seconds_max=COMMANDS_S_MAX)
        """What `start` may still do in this iteration of the event loop."""

    def start(self, preparation: CommandPreparation, *, keeps_order: bool) -> asyncio.Future[Applied]:
        """Run the steps of a command, now or later, and return its outcome.

        With `keeps_order` it does not overtake the waiting commands of its group. Raises Overloaded and what the steps
        raise. So may the future, and then nothing was appended.
        """
        command_id, steps, loop = preparation.command_id, preparation.steps, asyncio.get_running_loop()
        group = command_id[0]
        if self._by_id and (repeated := self._by_id.get(command_id)) is not None:
            return repeated.new_outcome()
        if not (keeps_order and group in self.by_group):
            self._inline_slice.resume()
            try:
                if not self._inline_slice.is_over:
                    preparation.needs_memory = self._inline_slice.advance(steps)
            except StopIteration as proposed:  # the steps have ended within the slice, the usual case
                outcome: asyncio.Future[Applied] = proposed.value
                return outcome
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
                preparation.awaited_at = -inf  # `_continue_first` then drops it

    def _run_slice(self) -> None:
        group = next(iter(self.by_group))
        queue, slice_ = self.by_group[group], self._new_slice()
        try:
            while queue:
                size = queue[0].size
                if not self._continue_first(queue, slice_) or slice_.spend(size):
                    break
        finally:
            del self.by_group[group]
            if queue:
                self.by_group[group] = queue  # at the end, so that the other groups come first
            if self.by_group:
                asyncio.get_running_loop().call_soon(self._run_slice)

    def _continue_first(self, queue: deque[CommandPreparation], slice_: Slice) -> bool:
        """Continue the first command of a queue, and remove it if it has ended. Returns whether it has.

        One that must wait for memory ends the slice of its group, so that the groups also take turns in that.
        """
        first, now, has_ended = queue[0], self._clock.now(), True
        if not all(outcome.done() for outcome in first.outcomes):
            first.awaited_at = now
        try:
            replica = self._replica_set.replicas.get(group := first.command_id[0])
            if replica is None or not replica.is_leader or not replica.is_healthy or self._admission.is_closed:
                raise self._replica_set.not_leader(group)
            if now - first.awaited_at <= UNAWAITED_S_MAX:
                if self._take_memory(first):
                    first.needs_memory |= slice_.advance(first.steps)
                has_ended = False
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
                if self._memory_holder is first:
                    self._memory_holder = None
                    first.steps.close()  # the traceback of its error would keep them
        return has_ended

    def _take_memory(self, preparation: CommandPreparation) -> bool:
        """Whether a command may go on: it needs no turn for memory, or has it now."""
        if not preparation.needs_memory:
            return True
        self._memory_holder = self._memory_holder or preparation
        return self._memory_holder is preparation
