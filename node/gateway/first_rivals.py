"""Lets the PatchFirst calls at one gateway wait for each other, instead of all trying the same record.

That only saves work: the conditions of a patch keep it correct. See docs/internals/patches.md.
"""

import asyncio
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

from ...api.limits import KIB, MIB

KEPT_BYTES_MAX = 4 * MIB
"""Of the records that were patched last. A call that has read an earlier version of another one tries it in vain."""

ENTRY_BYTES = KIB // 4


class Attempt:
    """One call's patch of a record. When it has `ended`, it has the new `version` and `value`, or the version 0."""

    def __init__(self) -> None:
        self.ended = asyncio.Event()
        self.version = 0
        self.value = b""


class Rivals:
    """The calls that run at this gateway, and their latest attempt for each key."""

    def __init__(self) -> None:
        self._calls: Counter[bytes] = Counter()
        self._running: dict[bytes, Attempt] = {}
        self._succeeded: dict[bytes, Attempt] = {}
        self._kept_bytes = 0

    @contextmanager
    def joined(self, home_key: bytes) -> Iterator[None]:
        """Counts a call."""
        self._calls[home_key] += 1
        try:
            yield
        finally:
            self._calls[home_key] -= 1
            if not self._calls[home_key]:
                del self._calls[home_key]
            if not self._calls:  # any later call reads the new versions itself
                self._succeeded.clear()
                self._kept_bytes = 0

    def count(self, home_key: bytes) -> int:
        """The calls that may want the same records."""
        return self._calls[home_key]

    def after(self, key: bytes, version: int) -> Attempt | None:
        """An attempt that has replaced this version of a record, or else one that may be about to."""
        done = self._succeeded.get(key)
        return done if done is not None and done.version > version else self._running.get(key)

    @contextmanager
    def attempting(self, key: bytes) -> Iterator[None]:
        """However the attempt ends, those that wait for it go on."""
        assert key not in self._running, "a call waits for the attempt of its rival"
        self._running[key] = Attempt()
        try:
            yield
        finally:
            self._running.pop(key).ended.set()

    def succeeded(self, key: bytes, version: int, value: bytes) -> None:
        """Within `attempting`: the record has been patched."""
        attempt = self._running[key]
        attempt.version = version
        attempt.value = value
        if key in self._succeeded:
            self._forget(key)
        self._succeeded[key] = attempt
        self._kept_bytes += size_of(key, attempt)
        while self._kept_bytes > KEPT_BYTES_MAX:
            self._forget(next(iter(self._succeeded)))

    def _forget(self, key: bytes) -> None:
        self._kept_bytes -= size_of(key, self._succeeded.pop(key))


def size_of(key: bytes, attempt: Attempt) -> int:
    return ENTRY_BYTES + len(key) + len(attempt.value)
