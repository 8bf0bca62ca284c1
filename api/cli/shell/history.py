"""The history of the shell. It has keys and values, so only its user may read it."""

import os
import stat
from pathlib import Path

from prompt_toolkit.history import FileHistory, History, InMemoryHistory

from ..._internal.host.durability import FILE_MODE, FOLDER_MODE
from ..._internal.host.system import set_mode
from ...limits import MIB
from ..errors import print_note

HISTORY_BYTES_MAX = MIB
"""A larger file loses its older entries at the start of a shell, down to half of this size."""

ENTRY_START = b"\n# "
"""In the format of FileHistory."""


class PrivateHistory(FileHistory):
    """Leaves out entries that start with a space, as bash does."""

    def store_string(self, string: str) -> None:
        if string.startswith(" "):
            return
        try:
            os.close(open_private(os.fsdecode(self.filename), os.O_RDWR))  # the file may have been deleted
            super().store_string(string)
        except OSError as error:
            print_note(f"this entry is not saved in the history: {error.strerror}")


def open_history(path: Path | None) -> History:
    """The history in a file. If that can't be used, this is reported, and the history ends with the shell."""
    state = os.environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state")  # XDG Base Directory Specification
    path = path or Path(state, "ringhold", "history")
    try:
        path.parent.mkdir(FOLDER_MODE, parents=True, exist_ok=True)
        with open(path, "r+b", opener=open_private) as file:
            if file.seek(0, os.SEEK_END) > HISTORY_BYTES_MAX:
                file.seek(-HISTORY_BYTES_MAX // 2, os.SEEK_END)
                _, start, newer = file.read().partition(ENTRY_START)
                file.seek(0)
                file.truncate(file.write(start + newer))
    except OSError as error:
        print_note(f"the history is not saved in {path}: {error.strerror or error}")
        return InMemoryHistory()
    return PrivateHistory(path)


def open_private(path: str | Path, flags: int) -> int:
    """The descriptor of a file, which is created if necessary. A device such as /dev/null keeps its mode."""
    descriptor = os.open(path, flags | os.O_CREAT, FILE_MODE)
    try:
        if stat.S_ISREG(os.fstat(descriptor).st_mode):
            set_mode(descriptor, FILE_MODE)
    except OSError:
        os.close(descriptor)
        raise
    return descriptor
