"""Records all changes that a process makes to the files below a folder, with a preloaded library.

The library (recorder.c) is compiled when needed. tests/README.md says what it records.
"""

import os
import struct
import subprocess
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import IntEnum
from pathlib import Path

from support.toolchains import build_preloaded_library, why_unusable

HERE = Path(__file__).resolve().parent
HEADER = struct.Struct("<iiQQ")
PROCESS_TIMEOUT_S = 120.0


class CompilerMissing(Exception):
    """There is no `cc` that compiles C23."""


class Kind(IntEnum):
    """The kinds of entries, as in recorder.c."""

    OPEN = 1
    WRITE = 2
    TRUNCATE = 3
    CLOSE = 4
    SYNC = 5
    SYNCED = 6
    RENAME = 7
    UNLINK = 8
    MKDIR = 9
    RMDIR = 10
    LINK = 11
    MAPPED = 12
    MARK = 13
    ALARM = 14


@dataclass(frozen=True, slots=True)
class Entry:
    """One call. `file` is a descriptor; the meaning of `number` and `payload` depends on the kind (see recorder.c)."""

    kind: Kind
    file: int
    number: int
    payload: bytes

    @property
    def path(self) -> Path:
        return Path(os.path.normpath(os.fsdecode(self.payload)))


def build_recorder(folder: Path) -> Path:
    """Compile the library into `folder`. Raises CompilerMissing."""
    if reason := why_unusable("cc"):
        raise CompilerMissing(f"the recorder {reason}")
    library = folder / "recorder.so"
    build_preloaded_library(HERE / "recorder.c", library)
    return library


def record(library: Path, folder: Path, module: str, arguments: Sequence[str]) -> list[Entry]:
    """Run a module of the tests to its end. Returns its changes below `folder`, which must exist."""
    log = folder.with_name(folder.name + ".recording")
    log.unlink(missing_ok=True)
    environment = {
        **os.environ,
        "LD_PRELOAD": str(library),
        "POWER_FOLDER": str(folder.resolve()),
        "POWER_LOG": str(log.resolve()),
    }
    command = [sys.executable, "-m", module, *arguments]
    subprocess.run(command, env=environment, cwd=HERE.parent, check=True, timeout=PROCESS_TIMEOUT_S)
    return list(entries_of(log.read_bytes()))


def entries_of(log: bytes) -> Iterator[Entry]:
    at = 0
    while at < len(log):
        kind, file, number, length = HEADER.unpack_from(log, at)
        at += HEADER.size
        yield Entry(Kind(kind), file, number, log[at : at + length])
        at += length
