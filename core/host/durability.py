"""Writes files and creates directories so that they survive a power loss."""

import errno
import os
from collections.abc import Callable
from pathlib import Path

from . import system

DIRECTORY_MODE = 0o700
FILE_MODE = 0o600
"""Only the user who has written the data may read it."""


def sync_file(path: Path) -> None:
    """Make a file durable that was written by other code."""
    system.sync_path(path)


def sync_directory(path: Path) -> None:
    """Make the names in a directory durable: creating or renaming a file changes its directory, not the file."""
    sync_file(path)


def sync_directory_if_supported(path: Path) -> None:
    """For backups and exports, which may lie on a share that can sync only files. A node's data must not use it."""
    try:
        sync_directory(path)
    except OSError as error:
        if error.errno not in (errno.EINVAL, errno.ENOTSUP):
            raise


def write_durably(path: Path, content: bytes, sync_names: Callable[[Path], None] = sync_directory) -> None:
    """Replace a file atomically and durably: after a crash it has either the old or the new content."""
    fresh = path.with_name(path.name + ".new")
    with open(fresh, "wb", opener=lambda name, flags: os.open(name, flags | system.NO_FOLLOW, FILE_MODE)) as file:
        file.write(content)
        file.flush()
        system.sync(file.fileno())
    fresh.replace(path)
    sync_names(path.parent)


def open_for_locking(path: Path, flags: int = 0) -> int:
    """Open a file for reading and writing, and return a descriptor that has not created it."""
    flags |= os.O_RDWR | system.NO_FOLLOW
    # Docker Desktop's bind mounts on macOS are reported to hide a lock on the descriptor that has created the file.
    if flags & os.O_CREAT:
        os.close(os.open(path, flags, FILE_MODE))
    return os.open(path, flags & ~(os.O_CREAT | os.O_EXCL))


def make_directory(path: Path, sync_names: Callable[[Path], None] = sync_directory) -> None:
    """Create a directory and its missing parents, durably. Only this user can read a new directory."""
    if path.is_dir():
        return
    make_directory(path.parent, sync_names)
    path.mkdir(DIRECTORY_MODE, exist_ok=True)
    sync_names(path.parent)
