"""The file in which an import or an export records how far it has come, so that `--resume` can continue there."""

from collections.abc import Mapping
from pathlib import Path
from typing import Annotated

import msgspec

from ...core.host.durability import sync_directory_if_supported, write_durably
from ...ring.hashing import PARTITIONS_MAX
from ..limits import MIB
from .errors import BulkError, InvalidOptions

CHECKPOINT_BYTES_MAX = 1 * MIB

RULES = {"the release": "2"}
"""Part of every task. Raise it when rows are read or written differently, so that no file is done half each way."""

UTC_RULES = {"the release": "3"}
"""In its place for the tables whose times and decimals 0.12.0 stored in another form."""

Count = Annotated[int, msgspec.Meta(ge=0, lt=2**63 - 1)]
SegmentNumber = Annotated[int, msgspec.Meta(ge=0, le=PARTITIONS_MAX)]


class ImportPosition(msgspec.Struct, frozen=True):
    """The progress of an import: each row up to `line` is `stored`, `expired`, or one of the `bad_lines`."""

    line: Count = 0
    stored: Count = 0
    bad_lines: Count = 0
    expired: Count = 0


class ExportPosition(msgspec.Struct):
    """The progress of an export: the first `size` bytes of the partial file have `records` records.

    They come from the segments (partitions) before `next_segment`, of `segments` in all. A segment in `last_keys` is
    included only up to that key; not at all if it is empty. A consistent export reads the snapshot `instant`,
    which was taken at `instant_ms` by the clock of the exporting machine.
    """

    segments: Annotated[int, msgspec.Meta(ge=1, le=PARTITIONS_MAX)]
    next_segment: SegmentNumber = 0
    last_keys: dict[SegmentNumber, bytes] = {}
    records: Count = 0
    size: Count = 0
    instant: bytes = b""
    instant_ms: Count = 0

    @property
    def is_complete(self) -> bool:
        return self.next_segment == self.segments and not self.last_keys


class Checkpoint[Position: (ImportPosition, ExportPosition)](msgspec.Struct):
    """The content of the file, as JSON."""

    task: dict[str, str]
    position: Position


class CheckpointFile[Position: (ImportPosition, ExportPosition)]:
    """A checkpoint on disk. `task` has all that must be the same for a resumption, by the names that messages use."""

    def __init__(self, *, path: Path, task: Mapping[str, str], kind: type[Position]) -> None:
        self.path = path
        self._task = dict(task)
        self._kind: type[Position] = kind

    def load(self) -> Position | None:
        """The saved position, None if there is none. Raises BulkError if it is damaged or of another task."""
        try:
            with self.path.open("rb") as file:
                return self.decode(file.read(CHECKPOINT_BYTES_MAX))
        except FileNotFoundError:
            return None
        except OSError as error:
            raise BulkError(f"can't read {self.path}: {error.strerror or error}") from error

    def decode(self, content: bytes) -> Position:
        """The position in the content of a file. Raises BulkError like `load`."""
        try:
            saved: Checkpoint[Position] = msgspec.json.decode(content, type=Checkpoint[self._kind])  # type: ignore[name-defined]
        except (ValueError, RecursionError) as error:
            raise cannot_resume(f"{self.path} is damaged") from error
        for name, value in self._task.items():
            if saved.task.get(name) != value:
                raise cannot_resume(f"{name} is not the same as before")
        return saved.position

    def save(self, position: Position) -> None:
        """Replace the position, atomically and durably. Raises OSError."""
        write_durably(self.path, msgspec.json.encode(Checkpoint(self._task, position)), sync_directory_if_supported)

    def remove(self) -> None:
        """Remove the file if it exists. Raises OSError."""
        if self.path.exists():
            self.path.unlink(missing_ok=True)


def cannot_resume(reason: str) -> InvalidOptions:
    return InvalidOptions(f"can't resume: {reason}. Without --resume the command starts again")
