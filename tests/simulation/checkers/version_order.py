"""Checks linearizability by versions, in O(n log n).

The versions give the order of the certain writes and of the reads that returned them. That order must agree with the
clock. A read that found no record needs a gap after a Delete or before the first write. Writes of unknown outcome are
relevant only if such a gap is missing, or if a Delete found no record to delete: then `search.py` decides.
"""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum
from itertools import accumulate, chain
from math import inf

from .register import RegisterRead, RegisterWrite


class Verdict(Enum):
    """The result for one key. UNDETERMINED: it depends on writes of unknown outcome."""

    LINEARIZABLE = "fits"
    VIOLATED = "broken"
    UNDETERMINED = "open"


@dataclass(frozen=True, slots=True)
class Gap:
    """A gap between two certain writes. Operations in it must return after `opened` and be invoked before `closed`."""

    is_empty: bool
    """There is no record in this gap, unless a write of unknown outcome created one."""
    opened: float
    closed: float


def check_by_version(writes: Sequence[RegisterWrite], reads: Sequence[RegisterRead]) -> tuple[Verdict, str]:
    """The verdict, and the reason if it is VIOLATED.

    Each read with a value must belong to a certain write with this value and version. Versions must be unique.
    """
    certain = sorted((write for write in writes if write.certain), key=lambda write: write.version or 0)
    segments = segments_of(certain, reads)
    if (reason := clock_violation(segments)) is not None:
        return Verdict.VIOLATED, reason
    uncertain = [write for write in writes if not write.certain]
    gaps = gaps_of(certain, segments)
    empty = [gap for gap in gaps if gap.is_empty]
    verdicts = [
        verdict_for(delete_of_nothing(certain, gaps), any(write.value is not None for write in uncertain)),
        verdict_for(unexplained_absence(reads, empty), any(write.value is None for write in uncertain)),
    ]
    for wanted in (Verdict.VIOLATED, Verdict.UNDETERMINED):
        for verdict, reason in verdicts:
            if verdict is wanted:
                return verdict, reason
    return Verdict.LINEARIZABLE, ""


def segments_of(
    certain: Sequence[RegisterWrite], reads: Sequence[RegisterRead]
) -> list[list[RegisterWrite | RegisterRead]]:
    """Each write with the reads that returned it."""
    seen: dict[int, list[RegisterRead]] = defaultdict(list)
    for read in sorted(reads, key=lambda read: read.invoked):
        if read.value is not None:
            seen[read.version].append(read)
    return [[write, *seen[write.version or 0]] for write in certain]


def clock_violation(segments: Sequence[Sequence[RegisterWrite | RegisterRead]]) -> str | None:
    """Why the order of versions contradicts the clock: an operation returned before an earlier one was invoked."""
    latest: RegisterWrite | RegisterRead | None = None
    for operation in chain.from_iterable(segments):
        if latest is not None and operation.returned < latest.invoked:
            return (
                f"{describe(operation)} comes after {describe(latest)} by version, but returned before it was invoked"
            )
        if latest is None or operation.invoked > latest.invoked:
            latest = operation
    return None


def gaps_of(certain: Sequence[RegisterWrite], segments: Sequence[Sequence[RegisterWrite | RegisterRead]]) -> list[Gap]:
    """The gaps before, between and after the certain writes."""
    invoked = [max(operation.invoked for operation in segment) for segment in segments]
    returned = [min(operation.returned for operation in segment) for segment in segments]
    opened = accumulate([-inf, *invoked], max)
    closed = reversed(list(accumulate([inf, *reversed(returned)], min)))
    empty = [True, *(write.value is None for write in certain)]
    return [Gap(*gap) for gap in zip(empty, opened, closed, strict=True)]


def delete_of_nothing(certain: Sequence[RegisterWrite], gaps: Sequence[Gap]) -> str | None:
    """The first Delete that had no record to delete, unless a write of unknown outcome created one."""
    for write, gap in zip(certain, gaps, strict=False):
        if write.value is None and gap.is_empty:
            return f"{describe(write)} had no record to delete"
    return None


def unexplained_absence(reads: Sequence[RegisterRead], empty: Sequence[Gap]) -> str | None:
    """The first read that found no record and fits into no gap without a record.

    For each read the earliest possible gap is the best choice, because both bounds of the gaps are monotonic.
    """
    at = 0
    for read in sorted((read for read in reads if read.value is None), key=lambda read: read.invoked):
        while at < len(empty) and empty[at].closed < read.invoked:
            at += 1
        if at == len(empty) or read.returned < empty[at].opened:
            return f"{describe(read)} found no record, but there was one during the whole read"
    return None


def verdict_for(reason: str | None, is_explainable: bool) -> tuple[Verdict, str]:
    """The verdict for a possible violation. `is_explainable`: a write of unknown outcome may explain it."""
    if reason is None:
        return Verdict.LINEARIZABLE, ""
    return (Verdict.UNDETERMINED if is_explainable else Verdict.VIOLATED), reason


def describe(operation: RegisterWrite | RegisterRead) -> str:
    """An operation, for messages."""
    if isinstance(operation, RegisterWrite):
        what = "the Delete" if operation.value is None else f"the Set of {operation.value!r}"
    else:
        what = "the read of no record" if operation.value is None else f"the read of {operation.value!r}"
    return f"{what} ({operation.invoked:.3f}-{operation.returned:.3f}, version {operation.version})"
