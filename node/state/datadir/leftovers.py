"""The files of a data directory that can hold records, but do not belong to its engine. A purge must know them."""

import asyncio
import os
from contextlib import suppress
from pathlib import Path
from typing import Protocol

from ringhold.core.host.durability import sync_file
from ringhold.core.local.locks import LOG_FILE

from ..storage.directory_lock import DataDirectoryError
from .directory import read_identity
from .process_directories import DIRECTORY_NAME

COPY_PATTERNS = ("engine?*", "format-1", "upgrade.new")
"""Engines that a start or an operator has renamed, and what `ringhold upgrade` has kept or begun."""


class Leftovers(Protocol):
    async def copies(self) -> list[str]:
        """The paths of directories with earlier copies of the data. Only an operator may delete those."""

    async def empty_log(self) -> None:
        """Empty the log of a local directory, whose errors may quote keys and values."""


class NoLeftovers:
    """For a node without a directory."""

    async def copies(self) -> list[str]:
        return []

    async def empty_log(self) -> None:
        """There is none."""


class DirectoryLeftovers:
    def __init__(self, directory: Path) -> None:
        self._directory = directory

    async def copies(self) -> list[str]:
        return await asyncio.to_thread(self._find_copies)

    async def empty_log(self) -> None:
        await asyncio.to_thread(self._empty_log)

    def _find_copies(self) -> list[str]:
        directory = self._directory
        copies = [path for pattern in COPY_PATTERNS for path in directory.glob(pattern)]
        copies += [
            path for path in directory.iterdir() if DIRECTORY_NAME.fullmatch(path.name) and is_of_removed_node(path)
        ]
        if DIRECTORY_NAME.fullmatch(directory.name) and is_of_removed_node(directory.parent):
            copies += directory.parent.glob("engine*")
        return sorted(str(path) for path in copies if path.is_dir())

    def _empty_log(self) -> None:
        with suppress(FileNotFoundError):
            os.truncate(self._directory / LOG_FILE, 0)
            sync_file(self._directory / LOG_FILE)


def is_of_removed_node(directory: Path) -> bool:
    """Whether another process of this machine has left its files there. None can run with an unreadable identity."""
    try:
        identity = read_identity(directory)
    except DataDirectoryError:
        return True
    return identity is not None and identity.left
