"""The fake of `PositionStore`, which can lose what a real file may lose."""

from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random

from ringhold.node.state.storage.synced_position import (
    POSITION_SYNC_S,
    SLOT_BYTES,
    EnginePosition,
    StoredPosition,
    read_slots,
)


@dataclass
class MemoryPositionStore:
    """A fake PositionStore. A crash loses nothing; a power loss loses or damages positions since the last sync.

    `now` returns seconds; a sync takes no time.
    """

    position: EnginePosition
    now: Callable[[], float]
    sync_s: float = POSITION_SYNC_S
    _synced_at: float = field(init=False, default=0.0)
    _offset: int = field(init=False, default=0)
    _is_closed: bool = field(init=False, default=False)

    def __post_init__(self) -> None:
        slot = self.position.encode()
        self._slots: list[list[bytes]] = [[slot], [slot]]  # contents of each slot since the last sync, oldest first
        self._synced_at = self.now()

    def record(self, position: bytes) -> None:
        if self._is_closed:
            self._open()
        self._offset ^= 1
        self._slots[self._offset].append(position)
        if self.now() - self._synced_at >= self.sync_s:
            self.close()

    def close(self) -> None:
        self._slots = [[held[-1]] for held in self._slots]
        self._synced_at = self.now()

    def read(self) -> StoredPosition:
        """Return what the next process reads. Raises PositionLost."""
        first, second = self._slots
        return read_slots((first[-1], second[-1]))

    def crash(self) -> None:
        """Simulate a crash of the process. The next call other than `read` belongs to the next process."""
        self._is_closed, self.position = True, self.read().position

    def _open(self) -> None:
        """Like `PositionFile`, replace a damaged slot first."""
        reading = self.read()
        if reading.damaged_slots:
            slot = reading.position.encode()
            self._slots = [[slot], [slot]]
        self._offset, self._is_closed = reading.slot, False

    def lose_power(self, rng: Random) -> None:
        """Simulate a power loss: each slot has a position since the last sync, and one slot may be damaged."""
        if self._is_closed:
            self._open()
        self._slots = [[rng.choice((held[-1], rng.choice(held)))] for held in self._slots]
        torn = rng.randrange(6)
        if torn < len(self._slots) and self._slots[torn] != self._slots[torn ^ 1]:
            self._slots[torn] = [self._slots[torn][0][: SLOT_BYTES // 2].ljust(SLOT_BYTES, b"\0")]
        self.crash()
