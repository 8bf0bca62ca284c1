"""Files and folders that survive a power loss, and a lock that reserves a folder for one process.

The lock is a flock, which the system releases when the process ends. The lock file contains the process id, for
messages only.
"""

import errno
import os
from pathlib import Path

from ...api import system

FOLDER_MODE = 0o700
FILE_MODE = 0o600
"""Only the node's user may read its data."""


class FolderError(Exception):
    """The data folder can't be used; the message names the folder and the reason."""


class FolderLock:
    """Creates a folder if it is missing, and locks it for this process until `release`.

    Raises FolderError if the folder can't be created or written, or if another process, named in the message, has
    locked it.
    """

    def __init__(self, folder: Path, file_name: str) -> None:
        self._folder = folder
        try:
            make_folder(folder)
            self._file = os.open(folder / file_name, os.O_RDWR | os.O_CREAT | system.NO_FOLLOW, FILE_MODE)
        except OSError as error:
            raise folder_error(folder, error) from error
        self._take()

    def _take(self) -> None:
        try:
            system.lock_file(self._file)
            os.ftruncate(self._file, 0)
            os.pwrite(self._file, f"{os.getpid()}\n".encode(), 0)
        except BlockingIOError as error:
            holder = self._holder()
            self.release()
            raise FolderError(f"the data folder {self._folder} is in use by {holder}") from error
        except OSError as error:
            self.release()
            raise folder_error(self._folder, error) from error

    def _holder(self) -> str:
        """The process id is missing for a moment after the lock was taken."""
        number = os.pread(self._file, 20, 0).strip().decode(errors="replace")
        return f"process {number}" if number else "another process"

    def release(self) -> None:
        """Release the lock. The file stays: otherwise two processes could lock different files of the same name."""
        os.close(self._file)


def write_durably(path: Path, content: bytes) -> None:
    """Replace a file atomically and durably: after a crash it has either the old or the new content."""
    fresh = path.with_name(path.name + ".new")
    with open(fresh, "wb", opener=lambda name, flags: os.open(name, flags | system.NO_FOLLOW, FILE_MODE)) as file:
        file.write(content)
        file.flush()
        system.sync(file.fileno())
    fresh.replace(path)
    sync_folder(path.parent)


def make_folder(path: Path) -> None:
    """Create a folder and its parents if they are missing, durably. Only this user can read a new folder."""
    if path.is_dir():
        return
    make_folder(path.parent)
    path.mkdir(FOLDER_MODE, exist_ok=True)
    sync_folder(path.parent)


def sync_file(path: Path) -> None:
    """Make a file durable that was written by other code."""
    system.sync_path(path)


def sync_folder(path: Path) -> None:
    """Make the file names in a folder durable: creating or renaming a file changes its folder, not the file."""
    sync_file(path)


def folder_error(folder: Path, error: OSError) -> FolderError:
    """Describe a failed system call in `folder`."""
    return FolderError(f"the data folder {folder} can't be used: {_REASONS.get(error.errno or 0, error.strerror)}")


_REASONS = {
    errno.EACCES: "permission denied",
    errno.EPERM: "permission denied",
    errno.EEXIST: "a file of that name exists",
    errno.ENOTDIR: "a parent of the path is not a folder",
    errno.ENOSPC: "no space is left on its device",
    errno.EROFS: "it is read-only",
}
