"""What all checks of a scrub share: they run in slices of a few milliseconds (P8), and report findings after each."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from typing import Any, NamedTuple, TypeAlias, TypeVar

from google.protobuf.message import DecodeError

from ringhold.core.language.slicing import NEEDS_PAUSE, Sliced

from ...base.runtime.slices import Slice
from ...state.statemachine.cost import SLICE_WORK_MAX
from ...state.storage.checksums import Damaged, verify_checksum
from ...state.storage.engine import EngineView, Row
from ...state.storage.keyspace import Bounds

KEY_BYTES_SHOWN_MAX = 64

Content = TypeVar("Content")
OpenView: TypeAlias = Callable[[], EngineView]
Now: TypeAlias = Callable[[], float]
Decode: TypeAlias = Callable[[bytes], Content]
"""Reads the payload of a stored value. Raises DecodeError or ValueError."""


class DamagedPart(Enum):
    """The part of the data that is damaged. It determines how the damage is repaired."""

    ROWS = auto()
    LOG = auto()
    VOTE = auto()
    REPLICA = auto()
    NODE = auto()
    CLAIM = auto()
    DUPLICATE = auto()


class ScrubFinding(NamedTuple):
    """A stored value that is damaged, or does not agree with others."""

    part: DamagedPart
    description: str
    stored_key: bytes


class ScrubStep(NamedTuple):
    """The result of one slice.

    `rest` is what is left of the slice's range, and lets a later check continue. It is None if that has not changed.
    A slice that `has_waited` for other nodes took little of the event loop's time.
    """

    records: int
    bytes: int
    findings: Sequence[ScrubFinding] = ()
    rest: Bounds | None = None
    has_waited: bool = False


@dataclass(slots=True)
class CheckContext:
    """The context of a check: how it reads, and where it leaves the result of a slice."""

    open_view: OpenView
    now: Now
    observe_records: Callable[[bytes, Sequence[Row], int], None] | None = None
    """Gets the start, the rows and the size of each portion of records as it is read, and an empty one at the end."""
    _step: ScrubStep | None = None

    def report(self, step: ScrubStep) -> int:
        """Store a slice's result; the check must yield what this returns. Damage is so repaired before rows change."""
        assert self._step is None, "the findings of the last slice would be lost"
        self._step = step
        return NEEDS_PAUSE

    def next_step(self, check: Sliced[None]) -> ScrubStep | None:
        """Run a slice of a check. The step is empty after a pause within a record, and None at the end."""
        try:
            Slice(now=self.now, work_max=SLICE_WORK_MAX).advance(check)
        except StopIteration:
            return None
        step, self._step = self._step, None
        return step or ScrubStep(0, 0)


def occupied(view: EngineView, bounds: Bounds) -> Bounds:
    """The range up to its last row. A check stops there, because rows may be appended as fast as it reads them."""
    (last,) = view.scan_keys([bounds], limit=1, reverse=True)
    return Bounds(bounds.start, last[0] + b"\x00" if last else bounds.start)


def check_single(
    view: EngineView, stored_key: bytes, decode: Decode[Any], part: DamagedPart, name: str
) -> list[ScrubFinding]:
    """Verify a record that must exist."""
    stored = view.get(stored_key)
    content = "it is missing" if stored is None else parse(stored, decode)
    return [ScrubFinding(part, f"{name}: {content}", stored_key)] if isinstance(content, str) else []


def parse(stored: bytes, decode: Decode[Content]) -> Content | str:
    """The decoded content of a stored value. If it is damaged, a string with the reason is returned instead."""
    try:
        return decode(verify_checksum(stored))
    except Damaged as error:
        return str(error)
    except (DecodeError, ValueError) as error:
        return f"its content can't be read: {error}"


def size_of(rows: Sequence[Row]) -> int:
    return sum([len(key) + len(value) for key, value in rows])


def abbreviate(key: bytes) -> str:
    """A key as it appears in a log event."""
    return repr(key if len(key) <= KEY_BYTES_SHOWN_MAX else key[:KEY_BYTES_SHOWN_MAX] + b"...")
