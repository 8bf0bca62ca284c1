"""Checks linearizability where writes of unknown outcome are relevant: a bounded depth-first search.

An unobserved write of unknown outcome is useful in two places only: a Set right before a Delete that otherwise had no
record to delete, and a Delete right before a read that found no record. Everywhere else it can be left out. Of two such
writes, one that is invoked no later and returns no later is always as good. So there are few alternatives, and each
step considers few operations: those invoked before the next required one has returned.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from math import inf
from typing import NamedTuple

from .register import Register, RegisterRead, RegisterWrite
from .version_order import describe

STEPS_MAX = 200_000


class SearchAborted(Exception):
    """The search was aborted: too many outcomes are unknown."""


class State(NamedTuple):
    """A state of the search. Required operations and uncertain ones are numbered by the time of their invocation."""

    base: int
    """All required operations before this one are placed."""
    taken: int
    """A bit for each required operation from `base` on that is placed."""
    spent: int
    """A bit for each uncertain write that is placed."""
    written: int
    """The number of certain writes that are placed."""
    seen: int
    """The number of reads of the last certain write that are placed."""
    latest: float
    """The latest invocation of the placed operations: an operation that returned before it can't follow."""
    register: Register


START = State(0, 0, 0, 0, 0, -inf, Register())


class Search:
    """Searches for an order of the operations that is linearizable. Requires the same as `check_by_version`."""

    def __init__(self, writes: Sequence[RegisterWrite], reads: Sequence[RegisterRead]) -> None:
        certain = [write for write in writes if write.certain]
        self._required: list[RegisterWrite | RegisterRead] = sorted([*certain, *reads], key=lambda one: one.invoked)
        self._chain = sorted(certain, key=lambda write: write.version or 0)
        self._uncertain = sorted((write for write in writes if not write.certain), key=lambda one: one.invoked)
        self._reads_of = Counter(read.version for read in reads if read.value is not None)
        self._furthest = 0
        self._steps = 0

    def run(self) -> str | None:
        """None if there is such an order; otherwise how far the best attempt got. Raises SearchAborted."""
        pending, met = [START], {START}
        while pending:
            state = pending.pop()
            if state.base == len(self._required):
                return None
            self._furthest = max(self._furthest, state.base)
            self._count_step()
            fresh = [one for one in self._after(state) if one not in met]
            met.update(fresh)
            pending += fresh
        return f"no order explains {describe(self._required[self._furthest])} and all earlier results"

    def _count_step(self) -> None:
        self._steps += 1
        if self._steps > STEPS_MAX:
            counts = f"{len(self._required)} operations, {len(self._uncertain)} uncertain writes"
            raise SearchAborted(f"{counts}: no result after {STEPS_MAX} steps")

    def _after(self, state: State) -> list[State]:
        """The possible next states; the most promising is last."""
        window, horizon = self._window(state)
        left = [
            (number, write)
            for number, write in enumerate(self._uncertain)
            if write.returned >= state.latest and not state.spent >> number & 1
        ]
        fitting = [number for number, one in window if isinstance(one, RegisterRead) and state.register.allows(one)]
        patience = min((write.returned for _, write in left), default=inf)
        for number in fitting:
            if self._required[number].invoked <= patience:
                return [self._read_placed(state, number)]  # a read that excludes no alternative
        after = [self._read_placed(state, number) for number in fitting]
        if self._all_seen(state):
            after += self._uncertain_next(state, [one for one in left if one[1].invoked <= horizon], window)
            after += self._certain_next(state, window)
        return after

    def _window(self, state: State) -> tuple[list[tuple[int, RegisterWrite | RegisterRead]], float]:
        """The required operations that may come next, and the time before which the next one must have been invoked."""
        horizon, window = inf, []
        for number in range(state.base, len(self._required)):
            one = self._required[number]
            if one.invoked > horizon:
                break
            if not state.taken >> (number - state.base) & 1:
                horizon = min(horizon, one.returned)
                window.append((number, one))
        return [(number, one) for number, one in window if one.invoked <= horizon], horizon

    def _all_seen(self, state: State) -> bool:
        """Whether all reads of the last certain write are placed: none of them is possible after the next write."""
        return not state.written or state.seen == self._reads_of[self._chain[state.written - 1].version or 0]

    def _certain_next(
        self, state: State, window: Sequence[tuple[int, RegisterWrite | RegisterRead]]
    ) -> Iterator[State]:
        for number, one in window:
            if state.written < len(self._chain) and one is self._chain[state.written]:
                register = state.register.after(self._chain[state.written])
                if register is not None:
                    placed = self._placed(state, number)
                    yield placed._replace(written=state.written + 1, seen=0, register=register)

    def _uncertain_next(
        self,
        state: State,
        left: Sequence[tuple[int, RegisterWrite]],
        window: Sequence[tuple[int, RegisterWrite | RegisterRead]],
    ) -> Iterator[State]:
        """The states after an uncertain write, where one is useful."""
        if state.register.value is None:
            follower = self._chain[state.written] if state.written < len(self._chain) else None
            is_wanted = follower is not None and follower.value is None
            able = [one for one in left if one[1].value is not None]
        else:
            is_wanted = any(isinstance(one, RegisterRead) and one.value is None for _, one in window)
            able = [one for one in left if one[1].value is None]
        for number, write in undominated(able, state.latest) if is_wanted else ():
            register = state.register.after(write)
            assert register is not None, "a Set, or a Delete of a record, is always possible"
            yield state._replace(
                spent=state.spent | 1 << number, latest=max(state.latest, write.invoked), register=register
            )

    def _read_placed(self, state: State, number: int) -> State:
        placed = self._placed(state, number)
        return placed if self._required[number].value is None else placed._replace(seen=placed.seen + 1)

    def _placed(self, state: State, number: int) -> State:
        """The state with one more required operation placed."""
        taken = state.taken | 1 << (number - state.base)
        base = state.base
        while taken & 1:
            taken >>= 1
            base += 1
        return state._replace(base=base, taken=taken, latest=max(state.latest, self._required[number].invoked))


def undominated(writes: Sequence[tuple[int, RegisterWrite]], latest: float) -> Iterator[tuple[int, RegisterWrite]]:
    """The writes for which no other one is invoked as early (at or after `latest`) and returns as early."""
    first_end: float | None = None
    for number, write in sorted(writes, key=lambda one: (max(one[1].invoked, latest), one[1].returned)):
        if first_end is None or write.returned < first_end:
            first_end = write.returned
            yield number, write
