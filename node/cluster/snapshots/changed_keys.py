"""The keys that a snapshot transfer must send again, because they were written after it had sent them.

They pile up while its stream is broken or outrun. Merged into ranges, the keys of random writes would soon cover the
whole group. So they are compressed instead, to about a tenth of their size in a set. Pure.
"""

import zlib
from collections import deque

from msgspec import msgpack

RECENT_BYTES_MAX = 128 * 1024
"""The bytes of keys that are compressed into one *pack*. Higher: hot keys are resent less often, in longer steps."""

PACKS_WAITING_MAX = 4
"""More packs are due whatever size was noted for their rows, which may have grown. Their keys alone fill a chunk."""


class ChangedKeys:
    """A compact queue of changed keys. `take` returns a key at least once after each `add`.

    Keys gather in `_recent`, are compressed into `_packed` when there are many, and leave through `_next`.

    >>> keys = ChangedKeys()
    >>> [keys.add(key, 0.5) for key in (b"b", b"a", b"b")], keys.is_due
    ([0.5, 0.5, 0.0], True)
    >>> keys.take(), keys.take(), bool(keys)
    (b'a', b'b', False)
    """

    def __init__(self) -> None:
        self._recent: dict[bytes, float] = {}
        """The keys that are not packed yet, each with the fraction of a chunk that was counted for its row."""
        self._recent_bytes = 0
        self._owed_chunks = 0.0  # how many chunks the rows of all keys would fill
        self._packed: deque[bytes] = deque()
        self.packed_bytes = 0
        self._next: list[bytes] = []
        """The next keys to take, last first. Neighbours travel together, so that both engines need fewer pages."""

    def __bool__(self) -> bool:
        return bool(self._next or self._packed or self._recent)

    @property
    def is_due(self) -> bool:
        """Whether the rows fill a chunk. Fewer wait, or they would take the chunks that the brake leaves for others."""
        return self._owed_chunks >= 1 or len(self._packed) > PACKS_WAITING_MAX

    def count_chunk(self) -> None:
        """Record that the keys for one chunk were taken."""
        self._owed_chunks = max(0.0, self._owed_chunks - 1) if self else 0.0

    def add(self, key: bytes, chunks: float) -> float:
        """Note a key whose row fills this part of a chunk. Returns how much more there is to send than before."""
        counted = self._recent.get(key, 0.0)
        if chunks <= counted:
            return 0.0
        self._recent[key] = chunks
        self._owed_chunks += chunks - counted
        if not counted:
            self._recent_bytes += len(key)
        if self._recent_bytes >= RECENT_BYTES_MAX:
            self._pack_recent()
        return chunks - counted

    def move_to(self, other: "ChangedKeys") -> None:
        """Add all keys to `other`. None may have been taken, and this object is not used afterwards."""
        if self._recent:
            self._pack_recent()
        other.add_packed(self._packed, self._owed_chunks)

    def add_packed(self, packed: deque[bytes], chunks: float) -> None:
        self._packed += packed
        self.packed_bytes += sum(map(len, packed))
        self._owed_chunks += chunks

    def _pack_recent(self) -> None:
        self._packed.append(zlib.compress(msgpack.encode(self._take_recent()), 1))
        self.packed_bytes += len(self._packed[-1])

    def take(self) -> bytes:
        if not self._next and self._packed:
            self.packed_bytes -= len(self._packed[0])
            self._next = msgpack.decode(zlib.decompress(self._packed.popleft()))
        elif not self._next:
            self._next = self._take_recent()
        return self._next.pop()

    def _take_recent(self) -> list[bytes]:
        keys = sorted(self._recent, reverse=True)
        self._recent = {}
        self._recent_bytes = 0
        return keys
