"""The history of a run, in Jepsen's sense: every operation of a client with its invocation and completion.

Checkers read it: mutations and reads of single keys, and pages of index queries.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import Enum
from itertools import count
from math import inf
from typing import TypeAlias

Entry: TypeAlias = tuple[str, bytes]
"""(name, value) of an index entry."""

Pair: TypeAlias = tuple[bytes, bytes]
"""(index value, key)."""


class Completion(Enum):
    """How a mutation completed, as in Jepsen: it was applied, its outcome is unknown, or it was not applied."""

    OK = "done"
    INFO = "outcome unknown"
    FAIL = "not applied"


@dataclass(eq=False)
class Mutation:
    """A Set (`value` is unique) or a Delete (`value` None). `returned` is infinite while the outcome can still change.

    A Delete that found no record completes with OK and `version` 0. If the completion is INFO and `returned` is finite,
    the mutation was applied before `returned` or never.
    """

    key: bytes
    value: bytes | None
    entries: frozenset[Entry]
    invoked: float
    request_id: bytes = b""
    anchor: int = 0
    returned: float = inf
    completion: Completion = Completion.INFO
    version: int | None = None
    has_expired: bool = False
    """The cluster no longer knows the outcome, and guarantees that the mutation will not be applied from now on."""

    def succeed(self, version: int, now: float) -> None:
        self.completion, self.version, self.returned = Completion.OK, version, now

    def fail(self, now: float) -> None:
        self.completion, self.returned = Completion.FAIL, now

    def expire(self, now: float) -> None:
        """The outcome stays unknown, and the mutation will not be applied after `now`."""
        self.has_expired, self.returned = True, min(self.returned, now)


@dataclass(frozen=True, slots=True)
class Read:
    """The result of a Get. `value` is None if there was no record."""

    key: bytes
    value: bytes | None
    version: int
    entries: frozenset[Entry]
    invoked: float
    returned: float


@dataclass(frozen=True, slots=True)
class StaleRead(Read):
    """The result of a stale Get. It reflects every write acknowledged at least `behind_s` before the call, if known."""

    behind_s: float | None = None


@dataclass(frozen=True, slots=True)
class Query:
    """A query for start <= value < end of one index. A bound of None is open; `limit` is the page size."""

    index: str
    start: bytes | None
    end: bytes | None
    descending: bool
    limit: int
    with_records: bool

    def selects(self, value: bytes) -> bool:
        return (self.start is None or value >= self.start) and (self.end is None or value < self.end)

    def is_before(self, left: Pair, right: Pair) -> bool:
        return left > right if self.descending else left < right


@dataclass(frozen=True, slots=True)
class PageMatch:
    """A match. `value` and `version` are those of its record, if the query asked for records."""

    pair: Pair
    value: bytes | None = None
    version: int | None = None


@dataclass(frozen=True, slots=True)
class Page:
    """One page of a query. `after` is the position where it starts, None for the first page. `more`: there is another.

    The page must reflect every write acknowledged before `as_of`. For a page that is not stale this is `invoked`.
    """

    query: Query
    after: Pair | None
    matches: tuple[PageMatch, ...]
    more: bool
    missing: tuple[int, ...]
    invoked: float
    returned: float
    as_of: float


@dataclass
class History:
    """All operations of a run, and all violations that were found."""

    mutations: list[Mutation] = field(default_factory=list)
    reads: list[Read] = field(default_factory=list)
    stale_reads: list[StaleRead] = field(default_factory=list)
    pages: list[Page] = field(default_factory=list)
    other_keys: set[bytes] = field(default_factory=set)
    """Keys whose operations are not in this history, because their workload checks them itself."""
    changes_by_group: Mapping[int, int] | None = None
    """How often the keys of this history have changed, if a ledger has counted that apart from the other keys."""
    throttled: list[tuple[float, float]] = field(default_factory=list)
    """The disjoint periods in which a repair has throttled the writers that outran it (P22)."""
    violations: list[str] = field(default_factory=list)
    operation_count: int = 0
    on_violation: Callable[[str], None] = lambda what: None
    _values: "count[int]" = field(default_factory=count)

    def new_value(self, padding: int) -> bytes:
        """A value that no other Set writes, followed by `padding` bytes."""
        return b"value-%d" % next(self._values) + b"." * padding

    def invoke(self, key: bytes, value: bytes | None, entries: frozenset[Entry], now: float) -> Mutation:
        mutation = Mutation(key, value, entries, now)
        self.mutations.append(mutation)
        return mutation

    def end_pending(self, now: float) -> None:
        """No operation is in progress: a mutation of unknown outcome was applied by now or never will be."""
        for mutation in self.mutations:
            if mutation.completion is Completion.INFO:
                mutation.returned = min(mutation.returned, now)

    def was_mostly_throttled(self, start: float, end: float) -> bool:
        """Whether writers were throttled for more than half of this period.

        P6 does not apply then. A write may time out, because it can need several group commits, and can wait for
        locks, also in another partition. A shorter wait must not excuse a write that hangs for another reason.
        """
        overlaps = (min(end, until) - max(start, since) for since, until in self.throttled)
        return sum(overlap for overlap in overlaps if overlap > 0) > (end - start) / 2

    def add_violation(self, what: str) -> None:
        self.violations.append(what)
        self.on_violation(what)

    def all_keys(self) -> list[bytes]:
        reads = [*self.reads, *self.stale_reads]
        return sorted({mutation.key for mutation in self.mutations} | {read.key for read in reads})
