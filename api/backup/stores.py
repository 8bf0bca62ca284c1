"""The interface to the place that holds backups, and its implementation for a local directory."""

import errno
import os
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple, Protocol

from ...core.host.durability import make_directory, sync_directory_if_supported, write_durably
from .errors import BackupDamaged, DestinationFailed


class StoredFile(NamedTuple):
    """A file in a listing. `written_s` is in seconds since the Unix epoch, by the clock of the store."""

    name: str
    size: int
    written_s: float


class BackupStore(Protocol):
    """Files named `DIRECTORY/NAME`. Threads share a store. Its methods raise DestinationFailed, and `str` names it."""

    def directories(self) -> list[str]:
        """The names of all directories; none if the store itself does not exist yet."""

    def is_link(self, directory: str, /) -> bool:
        """Whether a directory is a symbolic link. It can be read, but not changed."""

    def files(self, directory: str, prefix: str = "") -> Iterator[StoredFile]:
        """The files in a directory whose names, relative to it, begin with `prefix`."""

    def names_after(self, prefix: str, name: str) -> Iterator[str]:
        """The names above `name`, in all directories that begin with `prefix`. If they are few, it is one request."""

    def now_s(self) -> float:
        """The current time by the clock that timestamps the files."""

    def read(self, name: str, bytes_max: int) -> bytes | None:
        """At most the first `bytes_max` bytes; None without the file.

        Raises BackupDamaged if its content is lost, and FileInArchive if it is intact but can't be read now.
        """

    def write(self, name: str, content: bytes) -> None:
        """Create or replace a file, atomically and durably."""

    def remove(self, directory: str, names: Iterable[str]) -> None:
        """Remove these files durably if they exist, in any order, and the directory if it is empty then."""


class DirectoryStore:
    """A `BackupStore` in the file system. Only the user who writes it can read it."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def __str__(self) -> str:
        return str(self._path)

    def directories(self) -> list[str]:
        with failing_as("read", self._path), suppress(FileNotFoundError):
            return [each.name for each in self._path.iterdir() if each.is_dir()]
        return []

    def is_link(self, directory: str) -> bool:
        with failing_as("read", self._path / directory):
            return (self._path / directory).is_symlink()

    def files(self, directory: str, prefix: str = "") -> Iterator[StoredFile]:
        path = self._path / directory
        with failing_as("read", path), suppress(FileNotFoundError), os.scandir(path) as entries:
            for entry in (each for each in entries if each.name.startswith(prefix)):
                with suppress(FileNotFoundError):  # a running backup has renamed it
                    status = entry.stat()
                    yield StoredFile(entry.name, status.st_size, status.st_mtime)

    def names_after(self, prefix: str, name: str) -> Iterator[str]:
        for directory in self.directories():
            if directory.startswith(prefix) and directory >= name.partition("/")[0]:
                yield from (path for each in self.files(directory) if (path := f"{directory}/{each.name}") > name)

    def now_s(self) -> float:
        try:
            os.utime(self._path)  # needs no room, and a file server uses its own clock
            return self._path.stat().st_mtime
        except OSError:  # then no directory can be removed either
            return time.time()

    def read(self, name: str, bytes_max: int) -> bytes | None:
        path = self._path / name
        with failing_as("read", path), suppress(FileNotFoundError):
            size = min(path.stat().st_size, bytes_max)
            if not size:  # also a pipe or a device, whose opening may block
                return b""
            with path.open("rb") as file:
                try:
                    return file.read(min(os.fstat(file.fileno()).st_size, bytes_max))
                except OSError as error:
                    if error.errno != errno.EIO:  # a bad sector, or a wrong checksum of the file system
                        raise
                    raise BackupDamaged(f"{name} is damaged: {error.strerror}") from error
        return None

    def write(self, name: str, content: bytes) -> None:
        path = self._path / name
        self._refuse_link(name.partition("/")[0])
        with failing_as("write", path):
            make_directory(path.parent, sync_directory_if_supported)
            write_durably(path, content, sync_directory_if_supported)

    def remove(self, directory: str, names: Iterable[str]) -> None:
        path = self._path / directory
        self._refuse_link(directory)
        with failing_as("remove files in", path), suppress(FileNotFoundError):
            for name in names:
                (path / name).unlink(missing_ok=True)
            sync_directory_if_supported(path)
            if not any(path.iterdir()):
                path.rmdir()

    def _refuse_link(self, directory: str) -> None:
        if self.is_link(directory):
            raise DestinationFailed(f"can't change {self._path / directory}: it is a link")


@contextmanager
def failing_as(verb: str, path: Path) -> Iterator[None]:
    try:
        yield
    except FileExistsError as error:
        raise DestinationFailed(f"can't {verb} {path}: {error.filename} is not a directory") from error
    except OSError as error:
        raise DestinationFailed(f"can't {verb} {path}: {error.strerror or error}") from error
