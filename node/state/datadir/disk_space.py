"""Monitors the free space on the device of the data directory, so that writes are refused before the device is full.

A node whose engine finds no space must stop. Below the reserve it still reads, deletes, and transfers its leaderships.
See docs/operate/troubleshoot.md.
"""

import asyncio
import os
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from math import ceil, inf
from pathlib import Path
from typing import NamedTuple, Protocol, TypeAlias

from ringhold.api.limits import MIB
from ringhold.core.host.durability import FILE_MODE
from ringhold.core.host.system import allocate

from ...base.runtime.clock import Clock
from ..raft.support import DiskRoom
from ..statemachine.cost import DISK_FACTOR
from ..storage.directory_lock import directory_error
from ..storage.engine import CompactionSpace
from ..storage.space import FILL_FACTOR

RESERVE_BYTES_DEFAULT_MAX = 256 * MIB
"""The default reserve: more than a busy node writes between two checks."""

RESERVE_SHARE_OF_DEVICE = 20
"""On a small device the default reserve is this part of its size."""

RECOVERED_PERCENT = 110
"""Space is sufficient again at this percentage of the reserve. At 100 % the state could change at every check."""

TRANSFER_FLOOR_PERCENT = 125
"""A snapshot transfer (*copy*) stops at this percentage of the reserve, so that clients can still write (P22)."""

MOVE_FLOOR_PERCENT = 200
"""A move begins only if it leaves this percentage of the reserve. The difference is for the errors of estimates."""

CHECKS_PER_COPIED_RESERVE = 16
"""How often the device is checked while copies write the size of the reserve. Other nodes may copy to it as well."""

CHECK_INTERVAL_S = 1.0
CHECK_INTERVAL_S_MIN = 0.02
"""The device is checked sooner if what the node has written since the last check may have reached the reserve."""

LAST_BYTES_MAX = 8 * MIB
"""The last quarter of the reserve, up to this size, is kept for deleting, and half of that for deleting records that
exist. The ballast is at least twice as large, so reads through the log work after it has been deleted."""

BALLAST_FILE = "ballast"
BALLAST_BYTES_MAX = 16 * MIB
"""At most half of the reserve. An engine needs about 6 MiB to start and to delete records."""

SMALL_BALLAST_BYTES = 2 * MIB
"""Lets a small local directory start and serve reads, which takes about 100 KiB."""

MISSING_STEP_BYTES = 16 * MIB
"""Paused compactions are reported again when they lack this much more."""


class DiskSpace(NamedTuple):
    """`free_bytes` is the space that this process can use."""

    free_bytes: int
    total_bytes: int


class NoRoom(Exception):
    """A snapshot transfer would take the disk space that clients need."""

    def __init__(self, missing_bytes: int) -> None:
        super().__init__(f"the disk is full: the copy needs at least {ceil(missing_bytes / MIB)} MiB more")
        self.missing_bytes = missing_bytes


class Device(Protocol):
    """The device that contains the data directory."""

    async def disk_space(self) -> DiskSpace:
        """Does not block the event loop. Raises OSError."""


class DirectoryDevice:
    """The device of a data directory. It is queried in a thread, because a device that hangs may block for long.

    The directory has a file that only takes up space, the ballast. It is deleted when other processes have filled the
    device. Otherwise the node could not write at all: it would stop, and could not start to let clients delete records.
    """

    def __init__(self, directory: Path, reserve_bytes: int | None) -> None:
        self._directory = directory
        self._reserve_bytes = reserve_bytes
        self._ballast = directory / BALLAST_FILE

    async def disk_space(self) -> DiskSpace:
        """The space on the device, with the ballast counted as free."""
        return await asyncio.to_thread(self._adjust_ballast)

    def release_ballast(self) -> None:
        """Delete the ballast if the device is almost full. Call it before any other write.

        Raises DataDirectoryError.
        """
        held = self._ballast_bytes
        try:
            if held and read_disk_space(self._directory).free_bytes < held // 2:
                self._ballast.unlink()
        except OSError as error:
            raise directory_error(self._directory, error) from error

    @property
    def _ballast_bytes(self) -> int:
        return os.path.getsize(self._ballast) if os.path.exists(self._ballast) else 0

    def _adjust_ballast(self) -> DiskSpace:
        self.release_ballast()
        space = read_disk_space(self._directory)
        reserve = reserve_in_bytes(self._reserve_bytes, space.total_bytes)
        wanted = min(BALLAST_BYTES_MAX, reserve // 2)
        free_bytes_min = 2 * reserve
        if self._ballast_bytes < wanted and self._is_small():
            wanted = min(wanted, SMALL_BALLAST_BYTES)
            free_bytes_min = 4 * wanted  # a device that is almost full needs it most
        if self._ballast_bytes < wanted and space.free_bytes >= free_bytes_min:
            self._create_ballast(wanted)
            space = read_disk_space(self._directory)
        return space._replace(free_bytes=space.free_bytes + self._ballast_bytes)

    def _is_small(self) -> bool:
        return False

    def _create_ballast(self, size: int) -> None:
        file = os.open(self._ballast, os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW, FILE_MODE)
        try:
            allocate(file, size)
        finally:
            os.close(file)


class LocalDirectoryDevice(DirectoryDevice):
    """The device of a local directory. Its ballast stays small while a full one would exceed the data."""

    def _is_small(self) -> bool:
        size = 0
        for path in self._directory.glob("engine/**/*"):
            with suppress(FileNotFoundError):  # the engine has just deleted it
                size += path.stat().st_size
        return size < BALLAST_BYTES_MAX


class Reserve:
    """Decides whether the free space is below the reserve.

    A reserve of 0 bytes is always met; None selects the default for the device. Space that the engine can reuse in its
    files counts as free, because deletions may free nothing else. But half of the reserve must be free on the device,
    because an engine grows a little before it reuses space.
    """

    def __init__(self, reserve_bytes: int | None) -> None:
        self._reserve_bytes = reserve_bytes
        self.space = DiskSpace(0, 0)
        self.reusable_bytes = 0
        self.compaction_bytes = 0
        """Space kept from Sets and snapshot transfers in addition to the reserve, but not from deletes."""
        self.is_short = False
        self.unchecked_bytes = 0
        """What the node may have used of the device since `space` was read."""
        self.reserved_bytes = 0
        """What the running copies are still expected to write."""
        self.is_check_due = asyncio.Event()
        # What could be written at the last check before reaching the reserve, and before reaching half of it.
        self._above_reserve_bytes = self._above_half_bytes = inf

    @property
    def bytes(self) -> int:
        return reserve_in_bytes(self._reserve_bytes, self.space.total_bytes)

    def keep_for(self, compactions: CompactionSpace, space: DiskSpace) -> None:
        """Keep space for lagging compactions, so that writes stop while these still fit. Later, deletes free no space.

        A reserve below their usual need lets them pause anyway, so keeping more would only shrink a small disk.
        """
        is_useful = reserve_in_bytes(self._reserve_bytes, space.total_bytes) >= compactions.usual_bytes
        self.compaction_bytes = compactions.extra_bytes if is_useful else 0

    def charge(self, stored_bytes: int) -> None:
        """Count an engine write. A request of a few MB can write more in a second than the reserve has."""
        self.unchecked_bytes += stored_bytes * DISK_FACTOR
        if self.unchecked_bytes > self._above_reserve_bytes and not self.is_short:
            self.is_check_due.set()

    def admits(self, stored_bytes: int) -> bool:
        """Whether commands with this `Cost.stored` leave half of the reserve. They may reach it, and make it short."""
        if self.unchecked_bytes + stored_bytes * DISK_FACTOR <= self._above_half_bytes:
            return True
        self.is_check_due.set()
        return False

    def would_admit_alone(self, stored_bytes: int) -> bool:
        """Whether `admits` would be true if nothing else had been written since the last check."""
        return stored_bytes * DISK_FACTOR <= self._above_half_bytes

    @property
    def room(self) -> DiskRoom:
        """What is left for commands that free no space. As for the reserve, half must be free on the device."""
        free, last = self.space.free_bytes, min(LAST_BYTES_MAX, self.bytes // 4)
        usable = min(free + self.reusable_bytes, 2 * free)
        return DiskRoom(for_reads=max(0, usable - last), for_deletes=max(0, usable - last // 2))

    def bytes_above(self, percent: int) -> int:
        """The free space above this percentage of the reserve, as of the last check. Negative if it is below."""
        floor = self.bytes * percent // 100 + self.compaction_bytes
        above = self.space.free_bytes + self.reusable_bytes - floor
        on_device = self.space.free_bytes - self.bytes * TRANSFER_FLOOR_PERCENT // 200  # half must be really free
        return above if on_device >= 0 else min(above, on_device)

    @property
    def room_for_moves(self) -> int:
        """What new replicas may take, those that are being copied included."""
        return self.bytes_above(MOVE_FLOOR_PERCENT) - self.unchecked_bytes

    def reserve_transfer(
        self,
        expected_bytes: int,
        *,
        replaced_bytes: int = 0,
        added_temporary_bytes: int = 0,
        file_ratio: float = 1.0,
        reuses_space: bool = True,
    ) -> "TransferReservation":
        """Reserve the space for a copy, before it deletes or writes anything. Raises NoRoom.

        The sizes are what the new rows, 0 if unknown, and the replaced rows take in this node's engine. `file_ratio` is
        the ratio of that size to the uncompressed one, and `reuses_space` is `Engine.reuses_space_at_once`.
        `added_temporary_bytes` is how much of the growth is due to temporary rows, such as the outcomes of requests.
        """
        return TransferReservation(
            reserve=self,
            expected_bytes=expected_bytes,
            replaced_bytes=replaced_bytes,
            added_temporary_bytes=added_temporary_bytes,
            file_ratio=file_ratio,
            reuses_space=reuses_space,
        )

    def update(self, space: DiskSpace, reusable_bytes: int) -> bool:
        """Update `is_short`. Returns whether it has changed."""
        before = self.is_short
        self.space, self.reusable_bytes = space, reusable_bytes
        usable = space.free_bytes + reusable_bytes - self.compaction_bytes
        self._above_reserve_bytes = usable - self.bytes if self.bytes else inf
        self._above_half_bytes = self._above_reserve_bytes + self.bytes // 2
        required = self.bytes * RECOVERED_PERCENT // 100 if before else self.bytes
        self.is_short = space.free_bytes < required // 2 or usable < required
        return self.is_short != before


class TransferReservation:
    """The space of one running snapshot transfer (*copy*). It is kept from other copies, but clients come first.

    Rows that replace at least as many may go down to the reserve. They are also accepted on a disk that is full
    already, where clients have no room to lose, but must leave a quarter of the reserve on the device. An engine that
    frees space only by compacting needs half. There, the new rows must fit beside the old ones, or be so much smaller
    that the disk is no longer full after a compaction. In that case, the copy deletes the old rows and is retried.

    Writes leave temporary rows, so a replica that lags has fewer of them even if its records are as large. A transfer
    that adds only such rows still counts as replacing, if they fit into the space that a replacement may use.
    """

    def __init__(
        self,
        *,
        reserve: Reserve,
        expected_bytes: int,
        replaced_bytes: int,
        added_temporary_bytes: int,
        file_ratio: float,
        reuses_space: bool,
    ) -> None:
        self.file_ratio = file_ratio
        self._reserve = reserve
        self._left_bytes = 0
        # What must stay free on the device while old rows are replaced. `_check` raises if its argument is positive.
        self._floor_bytes = reserve.bytes // (4 if reuses_space else 2)
        if replaced_bytes > 0 and expected_bytes - replaced_bytes <= min(added_temporary_bytes, self._spare_bytes):
            replaced_bytes = max(replaced_bytes, expected_bytes)
        self._replaceable_bytes: float = replaced_bytes
        is_replacing = replaced_bytes > 0 and expected_bytes <= replaced_bytes
        if is_replacing and reserve.is_short and not reuses_space:
            is_replacing = expected_bytes + reserve.reserved_bytes <= self._bytes_above_floor
        self._may_use_reserve = is_replacing and reserve.is_short
        if is_replacing:
            self._check(-self._bytes_above_floor)
        else:
            self._check_growing(expected_bytes - replaced_bytes + reserve.reserved_bytes)
        self._hold(expected_bytes)

    @property
    def _bytes_above_floor(self) -> int:
        return self._reserve.space.free_bytes - self._reserve.compaction_bytes - self._floor_bytes

    @property
    def _spare_bytes(self) -> int:
        """How much a replacement can grow before `use` stops it."""
        reserve = self._reserve
        usable_bytes = self._bytes_above_floor if reserve.is_short else reserve.bytes_above(100)
        return usable_bytes - reserve.unchecked_bytes - reserve.reserved_bytes

    def use(self, row_bytes: int) -> None:
        """Count keys and values of this size, before they are written. Raises NoRoom, and then counts nothing."""
        self.use_again(row_bytes)
        self._replaceable_bytes -= row_bytes * self.file_ratio
        self._hold(max(0, self._left_bytes - self._size_in_files(row_bytes)))

    def use_again(self, row_bytes: int) -> None:
        """Count changed rows that are sent again. They leave the reservation as it is. Raises NoRoom."""
        reserve = self._reserve
        size = self._size_in_files(row_bytes)
        if self._may_use_reserve:  # a copy can write the whole reserve while one check of the device is late
            self._check(reserve.unchecked_bytes - self._bytes_above_floor)
        elif row_bytes * self.file_ratio <= self._replaceable_bytes:  # the old rows may still take their space
            self._check(size + reserve.unchecked_bytes - reserve.bytes_above(100))
        elif size <= self._left_bytes:
            self._check_growing(size)
        else:  # the estimate was too low, which the other copies must not pay for
            self._check_growing(size - self._left_bytes + reserve.reserved_bytes)
        reserve.charge(row_bytes)
        if reserve.unchecked_bytes * CHECKS_PER_COPIED_RESERVE > reserve.bytes:
            reserve.is_check_due.set()

    def release(self) -> None:
        """Give back what is left, however the copy has ended. Further calls have no effect."""
        self._hold(0)

    def _hold(self, left_bytes: int) -> None:
        self._reserve.reserved_bytes += left_bytes - self._left_bytes
        self._left_bytes = left_bytes

    def _check_growing(self, size: int) -> None:
        self._check(size + self._reserve.unchecked_bytes - self._reserve.bytes_above(TRANSFER_FLOOR_PERCENT))

    def _size_in_files(self, row_bytes: int) -> int:
        return ceil(row_bytes * FILL_FACTOR * self.file_ratio)

    def _check(self, missing_bytes: int) -> None:
        if missing_bytes > 0 and self._reserve.space.total_bytes:  # or the device was not checked yet
            raise NoRoom(missing_bytes)


@dataclass(frozen=True, slots=True)
class DiskSpaceChanged:
    """The free space has fallen below the reserve (`is_short`), or is sufficient again. At first it is sufficient."""

    is_short: bool


@dataclass(frozen=True, slots=True)
class DiskRoomMeasured:
    """The remaining room, published after each check that finds the free space below the reserve."""

    room: DiskRoom


@dataclass(frozen=True, slots=True)
class CompactionsPaused:
    """The disk is full, and deletes may free nothing. Freeing `bytes_to_free` is enough until the next such event."""

    bytes_to_free: int


DiskSpaceEvent: TypeAlias = DiskSpaceChanged | DiskRoomMeasured | CompactionsPaused


class DiskSpaceMonitor:
    """Checks the device once a second, and when the reserve asks for it."""

    def __init__(
        self,
        *,
        device: Device,
        reusable_bytes: Callable[[], int],
        compaction_space: Callable[[], CompactionSpace],
        reserve: Reserve,
        clock: Clock,
        publish: Callable[[DiskSpaceEvent], None],
    ) -> None:
        self.reserve = reserve
        self._device = device
        self._reusable_bytes = reusable_bytes
        self._compaction_space = compaction_space
        self._reported_missing_bytes = 0
        self._clock = clock
        self._publish = publish
        self._checking = asyncio.Lock()

    async def run(self) -> None:
        """Run until cancelled. Raises EngineFailed, and OSError if the directory is gone."""
        while True:
            await self._check()
            await self._clock.sleep(CHECK_INTERVAL_S)

    async def run_early_checks(self) -> None:
        """Run the checks that the reserve asks for, until cancelled. Raises like `run`."""
        while True:
            await self.reserve.is_check_due.wait()
            await self._check()
            await self._clock.sleep(CHECK_INTERVAL_S_MIN)

    async def _check(self) -> None:
        async with self._checking:
            self.reserve.is_check_due.clear()
            charged = self.reserve.unchecked_bytes
            space = await self._device.disk_space()
            self.reserve.unchecked_bytes -= charged  # the answer may lack what was written meanwhile
            compactions = self._compaction_space()
            self.reserve.keep_for(compactions, space)
            if self.reserve.update(space, self._reusable_bytes()):
                self._publish(DiskSpaceChanged(self.reserve.is_short))
            if self.reserve.is_short:
                self._publish(DiskRoomMeasured(self.reserve.room))
                self._report_missing(compactions.missing_bytes)
            else:
                self._reported_missing_bytes = 0

    def _report_missing(self, missing_bytes: int) -> None:
        if missing_bytes > self._reported_missing_bytes:
            self._reported_missing_bytes = missing_bytes + MISSING_STEP_BYTES
            # A new ballast may take some of the freed space.
            self._publish(CompactionsPaused(self._reported_missing_bytes + BALLAST_BYTES_MAX))


def read_disk_space(directory: Path) -> DiskSpace:
    device = os.statvfs(directory)
    return DiskSpace(device.f_bavail * device.f_frsize, device.f_blocks * device.f_frsize)


def reserve_in_bytes(reserve_bytes: int | None, total_bytes: int) -> int:
    """The configured reserve, or the default for a device of this size.

    >>> [reserve_in_bytes(None, total) // MIB for total in (1024**4, 100 * MIB)]
    [256, 5]
    """
    if reserve_bytes is not None:
        return reserve_bytes
    return min(RESERVE_BYTES_DEFAULT_MAX, total_bytes // RESERVE_SHARE_OF_DEVICE)
