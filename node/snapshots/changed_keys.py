"""The keys that a live copy must send again.

They pile up while its stream is broken or outrun. Merged into ranges, the keys of random writes would soon cover the
whole group. So they are compressed instead, to about a tenth of their size in a set. Pure.
"""

import zlib
from collections import deque

from msgspec import msgpack

RECENT_BYTES_MAX = 128 * 1024
"""So many bytes of keys are compressed together. Raising it: popular keys are sent less often, and the step takes
longer."""

PACKS_WAITING_MAX = 4
"""With more, the keys are due whatever was noted of their rows, which may have grown since. They alone fill a chunk."""


class ChangedKeys:
    """A key is taken at least once after each `add`.

    >>> keys = ChangedKeys()
    >>> [keys.add(key, 0.5) for key in (b"b", b"a", b"b")], keys.is_due
    ([0.5, 0.5, 0.0], True)
    >>> keys.take(), keys.take(), bool(keys)
    (b'a', b'b', False)
    """

    def __init__(self) -> None:
        self._recent: dict[bytes, float] = {}
        """With the part of a chunk that was counted for each."""
        self._recent_bytes = 0
        self._owed_chunks = 0.0
        self._packed: deque[bytes] = deque()
        self.packed_bytes = 0
        self._next: list[bytes] = []
        """In descending order. Neighbours travel together, so that both engines need fewer pages."""

    def __bool__(self) -> bool:
        return bool(self._next or self._packed or self._recent)

    @property
    def is_due(self) -> bool:
        """Whether the rows fill a chunk. A rest waits, or it would take what the brake leaves to the walk."""
        return self._owed_chunks >= 1 or len(self._packed) > PACKS_WAITING_MAX

    def count_chunk(self) -> None:
        """The keys of one chunk were taken."""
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
