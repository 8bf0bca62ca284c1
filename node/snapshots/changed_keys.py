"""The keys that a live copy must send again.

They pile up while its stream is broken. Merged into ranges, the keys of random writes would soon cover the whole group.
So they are compressed instead, to about a tenth of their size in a set. Pure.
"""

import zlib
from collections import deque

from msgspec import msgpack

RECENT_BYTES_MAX = 128 * 1024
"""So many bytes of keys are compressed together. Raising it: popular keys are sent less often, and the step takes
longer."""


class ChangedKeys:
    """A key is taken at least once after each `add`.

    >>> keys = ChangedKeys()
    >>> [keys.add(key, 0.5) for key in (b"b", b"a", b"b")], keys.is_due
    ([True, True, False], True)
    >>> keys.take(), keys.take(), bool(keys)
    (b'a', b'b', False)
    """

    def __init__(self) -> None:
        self._recent: set[bytes] = set()
        self._recent_bytes = 0
        self._recent_chunks = 0.0
        self._packed: deque[bytes] = deque()
        self.packed_bytes = 0
        self._next: list[bytes] = []
        """In descending order. Neighbours travel together, so that both engines need fewer pages."""

    def __bool__(self) -> bool:
        return bool(self._next or self._packed or self._recent)

    @property
    def is_due(self) -> bool:
        """Whether the keys fill a chunk, or did not fit into the last one."""
        return bool(self._next or self._packed) or self._recent_chunks >= 1

    def add(self, key: bytes, chunks: float) -> bool:
        """Note a key whose row fills this part of a chunk. Returns whether there is more to send than before."""
        if key in self._recent:
            return False
        self._recent.add(key)
        self._recent_bytes += len(key)
        self._recent_chunks += chunks
        if self._recent_bytes >= RECENT_BYTES_MAX:
            self._packed.append(zlib.compress(msgpack.encode(self._take_recent()), 1))
            self.packed_bytes += len(self._packed[-1])
        return True

    def take(self) -> bytes:
        if not self._next and self._packed:
            self.packed_bytes -= len(self._packed[0])
            self._next = msgpack.decode(zlib.decompress(self._packed.popleft()))
        elif not self._next:
            self._next = self._take_recent()
        return self._next.pop()

    def _take_recent(self) -> list[bytes]:
        keys = sorted(self._recent, reverse=True)
        self._recent = set()
        self._recent_bytes = 0
        self._recent_chunks = 0.0
        return keys
