"""A flock that reserves a directory until its process ends. The file's first line is the process id, for messages."""

import errno
import os
from pathlib import Path

from ringhold.core.host import system
from ringhold.core.host.durability import make_directory, open_for_locking

from .permissions import denial_text


class DataDirectoryError(Exception):
    """The data directory can't be used; the message names the directory and the reason."""


class DataDirectoryInUse(DataDirectoryError):
    """Another process has locked the directory."""


class DirectoryLock:
    """Creates a missing directory, and locks it until `release`.

    Raises DataDirectoryError; DataDirectoryInUse names the holder.
    """

    def __init__(self, directory: Path, file_name: str) -> None:
        self._directory = directory
        try:
            make_directory(directory)
            self._file = open_for_locking(directory / file_name, os.O_CREAT)
        except OSError as error:
            raise directory_error(directory, error) from error
        self._take()

    def _take(self) -> None:
        try:
            system.lock_file(self._file)
            os.ftruncate(self._file, 0)
            os.pwrite(self._file, f"{os.getpid()}\n".encode(), 0)
        except BlockingIOError as error:
            # The holder's id is missing for a moment after it took the lock.
            number = os.pread(self._file, 20, 0).partition(b"\n")[0].decode(errors="replace")
            holder = f"process {number}" if number else "another process"
            self.release()
            raise DataDirectoryInUse(f"the data directory {self._directory} is in use by {holder}") from error
        except OSError as error:
            self.release()
            raise directory_error(self._directory, error) from error

    def add_line(self, line: str) -> None:
        """Add a line after the process id. The next holder removes it. Raises DataDirectoryError."""
        try:
            os.pwrite(self._file, f"{line}\n".encode(), os.fstat(self._file).st_size)
        except OSError as error:
            raise directory_error(self._directory, error) from error

    def release(self) -> None:
        """Release the lock. The file stays: otherwise two processes could lock different files of the same name."""
        os.close(self._file)


def directory_error(directory: Path, error: OSError) -> DataDirectoryError:
    if isinstance(error, PermissionError) and error.filename is not None:
        reason = denial_text(Path(error.filename), directory)
    else:
        reason = _REASONS.get(error.errno or 0, str(error.strerror))
    return DataDirectoryError(f"the data directory {directory} can't be used: {reason}")


_REASONS = {
    errno.EACCES: "permission denied",
    errno.EPERM: "permission denied",
    errno.EEXIST: "a file of that name exists",
    errno.ENOTDIR: "a parent of the path is not a directory",
    errno.ENOSPC: "no space is left on its device",
    errno.EROFS: "it is read-only",
}
