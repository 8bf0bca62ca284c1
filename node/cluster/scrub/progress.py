"""How far a scrub has come, and the record with which the node's next process continues it.

A pass over a large node takes days, which is longer than the time between two deployments.
"""

from dataclasses import dataclass, field
from enum import IntEnum
from typing import Annotated, NamedTuple, TypeAlias

import msgspec

from ...state.storage.checksums import Damaged, add_checksum, verify_checksum
from ...state.storage.keyspace import Bounds, node_key
from .differences import Difference

SCRUB_KEY = node_key("scrub")

Milliseconds: TypeAlias = Annotated[int, msgspec.Meta(ge=0, le=2**62)]


class Stage(IntEnum):
    """The checks of a group, in their order. The values are stored."""

    ROWS = 0
    LOG = 1
    CLAIMS = 2


class ScrubPosition(NamedTuple):
    """Where a scrub stands. `rest` is the unread part of the stage's current range; None at the start of a stage.

    The stage ROWS keeps its cursor in a `Sweep`. It ignores the `rest` that 0.4.0 has stored, which comes without sums.
    """

    group: int = 0
    stage: Stage = Stage.ROWS
    rest: Bounds | None = None


def unread(bounds: Bounds, rest: Bounds | None) -> Bounds:
    """The part of a range that is left to a stage which continues with `rest`.

    >>> [tuple(unread(Bounds(*each), Bounds(b"d", b"e"))) for each in ((b"a", b"c"), (b"c", b"f"), (b"f", b"h"))]
    [(b'c', b'c'), (b'd', b'e'), (b'f', b'h')]
    """
    if rest is None or rest.start < bounds.start:
        return bounds
    return Bounds(min(rest.start, bounds.end), min(rest.end, bounds.end))


class Damage(NamedTuple):
    """A damaged record and how it was handled. `group` is None for a record of the node itself."""

    group: int | None
    description: str
    action: str
    is_elsewhere: bool = False
    """Whether another replica differs, and this node's is in the majority."""


class FailedComparisons(NamedTuple):
    """The wall-clock times of the first and the latest failure since a replica was last compared in full."""

    first_at_ms: Milliseconds
    last_at_ms: Milliseconds

    @property
    def span_s(self) -> float:
        """The time between the two failures. It is not an age: the next scrub after a brief outage can be days away."""
        return max(0, self.last_at_ms - self.first_at_ms) / 1000


@dataclass(slots=True)
class ScrubPass:
    """The progress of one scrub and the damage that it has found. The names of the fields are stored."""

    position: ScrubPosition = field(default_factory=ScrubPosition)
    groups_total: int = 0
    groups_done: int = 0
    records: int = 0
    bytes: int = 0
    groups_uncounted: int = 0
    """Only a pass that 0.4.0 has begun can have any."""
    groups_uncompared: int = 0
    replicas_uncompared: int = 0
    rebuilds: bool = False
    """Whether an operator wants the replicas rebuilt that differ from others."""
    damage_found: int = 0
    unreported_damage: list[Damage] = field(default_factory=list)
    seconds: float = 0.0
    is_done: bool = False

    def enter(self, group: int, stage: Stage) -> bool:
        """Move on to a stage, unless the position is in it already. False if the position is past it."""
        reached = self.position.group, self.position.stage
        if reached < (group, stage):
            self.position = ScrubPosition(group, stage)
        return reached <= (group, stage)


@dataclass(frozen=True, slots=True, kw_only=True)
class ScrubRecord:
    """The state of the scrubber that survives a restart, stored under SCRUB_KEY.

    At the wall clock's `saved_at_ms`, the last complete scrub was `age_ms` ago. Without `has_completed`, the first
    start was. `duplicates` are stored keys of entries of unique indexes.
    """

    saved_at_ms: Milliseconds
    age_ms: Milliseconds = 0
    has_completed: bool = False
    background: ScrubPass = field(default_factory=ScrubPass)
    duplicates: tuple[bytes, ...] = ()
    differences: tuple[Difference, ...] = ()
    uncompared: dict[int, FailedComparisons] = field(default_factory=dict)

    def age_s(self, wall_clock_ms: int) -> float:
        """The age by the wall clock, which alone covers downtime. If it was set back, the stored age still counts."""
        return (self.age_ms + max(0, wall_clock_ms - self.saved_at_ms)) / 1000

    def encode(self) -> bytes:
        return add_checksum(msgspec.json.encode(self))

    @staticmethod
    def decode(stored: bytes) -> "ScrubRecord":
        """The inverse of `encode`. Raises Damaged."""
        try:
            return msgspec.json.decode(verify_checksum(stored), type=ScrubRecord)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise Damaged(f"its content can't be read: {error}") from error
