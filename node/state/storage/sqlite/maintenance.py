"""The background work of the SQLite engine, in steps: rewriting the file, converting large values, returning space.

A step runs in a thread. A write waits for at most one step. Work that the device has no room for waits.
*Converting* moves the large values of an older file into the table `large` (tables.py). Free pages are returned by
incremental vacuum, or by a rewrite if the file can't do that or has too many. See docs/internals/storage.md.
"""

import logging
import shutil
import threading

from ringhold.node.base.runtime.clock import BootClock

from ..engine import EngineFailed, PurgeFailed, WriteBatch
from . import tables
from .file import SqliteFile
from .rewrite import Rewrite, delete_other_files
from .settings import MIB, PAGE_BYTES, SqliteConfig

ROWS_PER_CONVERSION = 512

VACUUM_S = 0.002
"""The intended duration of a step that returns pages. The time for a page varies with the number of free ones."""
VACUUM_PAGES_MIN = 16
VACUUM_PAGES_MAX = 256

VACUUM_FREE_BYTES_MIN = 2 * MIB
"""With less free space on the device no pages are returned, because that needs some room in the WAL."""

REWRITE_PAUSE_S = 300.0
"""The pause after a rewrite that was given up."""

_log = logging.getLogger(__name__)


def spare_bytes(total_bytes: int) -> int:
    """The space that a rewrite or a conversion leaves free: more than the half of the default reserve that must be.

    >>> [spare_bytes(total) // MIB for total in (1024**4, 1_000 * MIB, 100 * MIB)]
    [200, 40, 8]
    """
    return max(8 * MIB, min(200 * MIB, total_bytes // 25))


def rewrite_bytes(used_bytes: int) -> int:
    """The size of the new file of a rewrite, with a margin."""
    return used_bytes + used_bytes // 8


class Maintenance:
    """The work on one file. Its methods block, and raise EngineFailed, sqlite3.Error and OSError.

    The engine holds `lock` during each write, and passes the batch to `rewrite`. When that has all rows, the engine
    finishes it and continues with the new file.
    """

    def __init__(self, file: SqliteFile, config: SqliteConfig) -> None:
        self.lock = threading.Lock()
        self.rewrite: Rewrite | None = None
        self.given_up_because = ""
        """Why the last rewrite has ended early."""
        self._file = file
        self._reader = file.background_reader
        self._config = config
        self._clock = BootClock()
        self._can_vacuum = self._reader.pragma("auto_vacuum") == tables.INCREMENTAL
        self._vacuum_pages = VACUUM_PAGES_MIN
        self._next_rewrite_at = 0.0

    def step(self) -> bool:
        """Do the most useful step. Returns whether more work is waiting."""
        file, device = self._file, shutil.disk_usage(self._file.path.parent)
        room = device.free - spare_bytes(device.total)
        if self.rewrite is not None:
            self._continue_rewrite(self.rewrite, room)
            return True
        size, unused = (self._reader.pragma(name) * PAGE_BYTES for name in ("page_count", "freelist_count"))
        if self._is_rewrite_due(size - unused, unused, room):
            try:
                self.rewrite = Rewrite(file, self._config)
            except EngineFailed as failure:
                self._give_up_rewrite(str(failure))
            return True
        unconverted_from = self._unconverted_from()
        can_return_pages = self._can_vacuum and device.free >= VACUUM_FREE_BYTES_MIN
        if file.log.is_long or not file.log.has_room_for(2 * VACUUM_PAGES_MAX):
            file.log.shrink()
            if not file.log.is_empty:
                return False  # a view retains the WAL, and background work is no reason to close it
        if unconverted_from is not None and room > 0:
            self._convert(unconverted_from)
        elif can_return_pages and unused > self._config.unused_bytes_kept:
            self._vacuum(unused // PAGE_BYTES)
        else:
            if file.path.stat().st_size > size or file.log.file_bytes > self._config.unused_bytes_kept:
                file.log.shrink()
            return False
        file.log.wait_for_checkpoint()
        return True

    def begin_rewrite(self) -> None:
        """Begin a rewrite for a purge. One that is running has rows that were deleted since. Raises PurgeFailed."""
        self._discard_rewrite()
        try:
            self.rewrite = Rewrite(self._file, self._config)
        except EngineFailed as failure:
            self._give_up_rewrite(str(failure))
            raise PurgeFailed(str(failure)) from failure

    def is_space_short(self) -> bool:
        device = shutil.disk_usage(self._file.path.parent)
        return device.free < spare_bytes(device.total)

    def _is_rewrite_due(self, used: int, unused: int, room: int) -> bool:
        is_useful = not self._can_vacuum or unused > max(self._config.vacuum_bytes_max, used)
        is_possible = self._file.separates_large_values and room >= rewrite_bytes(used)
        return is_useful and is_possible and self._clock.now() >= self._next_rewrite_at

    def _continue_rewrite(self, rewrite: Rewrite, room: int) -> None:
        target = rewrite.target
        if room < 0:
            self._give_up_rewrite("the device has too little space")
            return
        if not rewrite.has_all_rows:
            with self.lock:
                rewrite.step()
        try:
            with target.recording_failure():
                target.log.wait_for_checkpoint()
                if rewrite.has_all_rows:
                    target.sync()  # or the engine's first sync of the new file would have all of this to write
        except EngineFailed as failure:
            self._give_up_rewrite(str(failure))

    def _give_up_rewrite(self, reason: str) -> None:
        _log.warning("the rewrite of %s is postponed: %s", self._file.path, reason)
        self._next_rewrite_at = self._clock.now() + REWRITE_PAUSE_S
        self.given_up_because = reason
        self._discard_rewrite()

    def _discard_rewrite(self) -> None:
        with self.lock:
            rewrite, self.rewrite = self.rewrite, None
        if rewrite is not None:
            rewrite.target.close_for_deletion()
        delete_other_files(self._file.path)

    def _unconverted_from(self) -> bytes | None:
        """The key from which on `rows` may have large values that belong into `large`."""
        if not self._file.separates_large_values:
            return None
        stored = self._reader.rows(tables.GET_CONVERSION)
        return stored[0][0] if stored else b""

    def _convert(self, start: bytes) -> None:
        """Write the next large values again, and store the progress with them."""
        rows = self._reader.rows(tables.SIZES_FROM, (start, ROWS_PER_CONVERSION))
        next_key = rows[-1][0] + b"\x00" if len(rows) == ROWS_PER_CONVERSION else None
        keys, size = [], 0
        for key, value_bytes in rows:
            if value_bytes > tables.SMALL_VALUE_BYTES_MAX:
                keys.append(key)
                size += value_bytes + PAGE_BYTES
                if size >= self._config.step_bytes:
                    next_key = key + b"\x00"
                    break
        with self.lock:  # so that the values are not replaced between reading and writing them
            batch = WriteBatch(dict(zip(keys, self._reader.get_many(keys), strict=True)))
            self._file.commit(batch, tables.changed_pages(batch) + 1, (tables.SET_CONVERSION, [next_key]))

    def _vacuum(self, free_pages: int) -> None:
        started_at = self._clock.now()
        self._file.vacuum(min(free_pages, self._vacuum_pages))
        is_fast = self._clock.now() - started_at < VACUUM_S
        pages = self._vacuum_pages * 5 // 4 if is_fast else self._vacuum_pages // 2
        self._vacuum_pages = max(VACUUM_PAGES_MIN, min(VACUUM_PAGES_MAX, pages))
