"""Searches for a serial order that explains transactions with queries, and that agrees with real time (P16).

A query also depends on the records that it did not find, whose versions no history shows. So this checker replays
the transactions instead of deriving a dependency graph. It suits a few dozen transactions on a few keys.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from math import inf
from typing import NamedTuple, TypeAlias

from .history import Completion


class Member(NamedTuple):
    """A record. `writer` identifies the write."""

    squad: str
    writer: str


Members: TypeAlias = Mapping[bytes, Member]


class Selection(NamedTuple):
    """A read has `found` these records among some `keys`: those of one squad, or all if `squad` is None."""

    keys: Collection[bytes]
    squad: str | None
    found: Members

    def holds_in(self, stored: Members) -> bool:
        return self.found == {
            key: it for key, it in stored.items() if key in self.keys and self.squad in (None, it.squad)
        }


@dataclass(eq=False)
class Step:
    """A transaction. While its outcome is unknown, it may take effect at any later time, or never."""

    reads: Sequence[Selection]
    writes: Mapping[bytes, Member | None]
    invoked: float
    returned: float = inf
    completion: Completion = Completion.INFO

    def __str__(self) -> str:
        reads = [(each.squad or each.keys, each.found) for each in self.reads]
        return f"{self.invoked:.4f} to {self.returned:.4f}: read {reads}, wrote {self.writes}"


def unexplained(history: Sequence[Step]) -> list[str]:
    """Returns one violation if no order exists. All keys are missing at the start."""
    steps = [each for each in history if each.completion is not Completion.FAIL]
    start = frozenset(steps), frozenset()
    pending, visited = [start], {start}
    while pending:
        left, records = pending.pop()
        if all(each.completion is Completion.INFO for each in left):
            return []
        stored, first_return = dict(records), min(each.returned for each in left)
        for step in left:
            if step.invoked > first_return or not all(each.holds_in(stored) for each in step.reads):
                continue
            after = frozenset((key, it) for key, it in {**stored, **step.writes}.items() if it is not None)
            state = left - {step}, after
            if state not in visited and (after != records or step.completion is Completion.OK):
                visited.add(state)
                pending.append(state)
    return ["no serial order explains:" + "".join(f"\n  {each}" for each in steps)]
