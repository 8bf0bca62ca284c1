"""A file next to the engine with its last synced position, so that a loss of synced batches is detected.

SQLite drops everything after a corrupt frame of its log, and RocksDB may skip a missing log, both silently. An engine
whose position is lower than the one in this file has lost acknowledged writes. It is handled like an erased disk. See
docs/internals/storage.md.

The file has two slots, which are written in turn. The higher valid one counts. Each has, in the envelope of
checksums.py and big-endian:

    engine id (8) | sequence number of the batch, from 1 (8)
"""

import os
import threading
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from struct import Struct
from typing import NamedTuple, Protocol

from ringhold.core.host.durability import write_durably
from ringhold.core.host.system import sync_content

from .checksums import Damaged, add_checksum, verify_checksum
from .engine import EngineFailed

POSITION_FILE = "synced-position"
SLOT_DISTANCE = 4096
"""The two slots are in different pages and sectors. If a write damages one, the other has the position before it."""

POSITION_SYNC_S = 1.0
"""Time between two syncs of the file. A crash of the process loses no position, a power loss those of this time."""

CHANCE_BITS = 31
_FORM = Struct(">QQ")


class EnginePosition(NamedTuple):
    """The sequence number of an engine's last batch, and the id of that engine.

    The positions of one node are ordered: a newer engine is ahead of every position of an older one (`new_engine_id`).
    """

    engine_id: int
    sequence: int

    @property
    def generation(self) -> int:
        """The generation of the start that created the engine."""
        return self.engine_id >> CHANCE_BITS + 1

    def __str__(self) -> str:
        """The position as error messages show it.

        >>> str(EnginePosition(3 << 32, 870))
        'batch 870 of the engine of generation 3'
        """
        return f"batch {self.sequence} of the engine of generation {self.generation}"

    def encode(self) -> bytes:
        """Encode with a checksum, as stored in a slot of the file and in each batch."""
        return add_checksum(_FORM.pack(*self))

    @staticmethod
    def decode(stored: bytes) -> "EnginePosition":
        """The inverse of `encode`. Raises Damaged."""
        payload = verify_checksum(stored)
        if len(payload) != _FORM.size:
            raise Damaged(f"a position of {len(payload)} bytes")
        return EnginePosition(*_FORM.unpack(payload))


SLOT_BYTES = len(EnginePosition(0, 0).encode())


NO_POSITION = EnginePosition(0, 0)
"""Lower than all other positions: unknown, or an engine without sequence numbers."""


def new_engine_id(generation: int, random_bits: Callable[[int], int], *, by_recovery: bool = False) -> int:
    """Create the id of an engine that is created by the start of `generation`, or by a recovery after that start.

    The upper half makes it greater than the ids of all earlier starts. The lower half distinguishes engines of
    different nodes.

    >>> hex(new_engine_id(3, lambda bits: 5)), hex(new_engine_id(3, lambda bits: 5, by_recovery=True))
    ('0x300000005', '0x380000005')
    """
    return (generation << 1 | by_recovery) << CHANCE_BITS | random_bits(CHANCE_BITS)


class PositionStore(Protocol):
    """Stores the newest position that is known to be synced."""

    @property
    def position(self) -> EnginePosition:
        """The position that was stored when the store was opened."""

    def record(self, position: bytes) -> None:
        """Store an encoded position, higher than all before. Survives a crash of the process, and soon a power loss.

        Takes a few microseconds. Raises EngineFailed, from then on every time, if an earlier position could not be
        stored.
        """

    def close(self) -> None:
        """Make the last position durable. Raises EngineFailed."""


class PositionLost(Exception):
    """There is no stored position, or it can't be read. The message continues 'the synced position'."""


@dataclass(frozen=True, slots=True)
class StoredPosition:
    """The higher position of the two slots, and the slot that contains it."""

    position: EnginePosition
    slot: int
    damaged_slots: int = 0


def read_slots(slots: tuple[bytes, bytes]) -> StoredPosition:
    """The higher valid position in the two slots. Raises PositionLost if neither can be read."""
    readable: list[tuple[EnginePosition, int]] = []
    for number, stored in enumerate(slots):
        try:
            readable.append((EnginePosition.decode(stored), number))
        except Damaged:
            continue
    if not readable:
        raise PositionLost("can't be read: both of its slots are damaged")
    position, slot = max(readable, key=lambda found: found[0].sequence)
    return StoredPosition(position, slot, damaged_slots=2 - len(readable))


def read_position_file(path: Path) -> StoredPosition:
    try:
        content = path.read_bytes()
    except FileNotFoundError as error:
        raise PositionLost("is missing") from error
    return read_slots((content[:SLOT_BYTES], content[SLOT_DISTANCE : SLOT_DISTANCE + SLOT_BYTES]))


def write_position_file(path: Path, position: EnginePosition) -> None:
    """Create or replace the file, durably. Raises OSError."""
    slot = position.encode()
    write_durably(path, slot.ljust(SLOT_DISTANCE, b"\0") + slot.ljust(SLOT_DISTANCE, b"\0"))


class PositionFile:
    """A PositionStore in a file that `write_position_file` has created. Raises PositionLost, OSError.

    `record` overwrites allocated bytes in the page cache, which survives the process. A thread syncs the file, so that
    the event loop never waits for the device.
    """

    def __init__(self, path: Path, sync_s: float = POSITION_SYNC_S) -> None:
        reading = read_position_file(path)
        if reading.damaged_slots:
            write_position_file(path, reading.position)  # otherwise a power loss could damage the only good slot
        self.position = reading.position
        self._path = path
        self._sync_s = sync_s
        self._offset = reading.slot * SLOT_DISTANCE
        self._file = os.open(path, os.O_RDWR)
        self._failure: str = ""
        self._recorded = threading.Event()
        self._closing = threading.Event()
        self._thread = threading.Thread(target=self._run_syncs, name="engine-mark", daemon=True)
        self._thread.start()

    def record(self, position: bytes) -> None:
        if self._failure:
            raise EngineFailed(self._failure)
        self._offset ^= SLOT_DISTANCE
        try:
            os.pwrite(self._file, position, self._offset)
        except OSError as error:
            raise EngineFailed(self._fail(error)) from error
        if not self._recorded.is_set():
            self._recorded.set()

    def close(self) -> None:
        if self._closing.is_set():
            return
        self._closing.set()
        self._recorded.set()
        self._thread.join()
        os.close(self._file)
        if self._failure:
            raise EngineFailed(self._failure)

    def _run_syncs(self) -> None:
        while not self._failure:
            self._recorded.wait()
            self._recorded.clear()
            is_last = self._closing.is_set()
            try:
                sync_content(self._file)
            except OSError as error:
                self._fail(error)
            if is_last:
                return
            self._closing.wait(self._sync_s)

    def _fail(self, error: OSError) -> str:
        """Record a failure for good. A sync is never retried, because the content of the disk is unknown after it."""
        self._failure = f"the synced position can't be written to {self._path}: {error.strerror}"
        return self._failure
