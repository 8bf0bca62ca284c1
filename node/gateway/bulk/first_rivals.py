"""Lets the PatchFirst calls at one gateway wait for each other, instead of all trying the same record.

That only saves work: the conditions of a patch keep it correct. See docs/internals/query-execution.md.

Clients send all calls for one home to one gateway. Without `skip_locked`, a call skips a record only if another call's
result has a later version and fails its own filter, which proves that the record stopped matching during the call.
Calls with the same query and user share a read, but never join one that has begun.

A collection must load an object before writing it (P18), so its client instead sets the first match conditionally on
its version. It tries another record only after a definite refusal, and takes turns on the prefix after a conflict.
"""

import asyncio
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

from ....api.limits import KIB, MIB

KEPT_BYTES_MAX = 4 * MIB
"""Of the records that were patched last. A call that has read an earlier version of another one tries it in vain."""

ENTRY_BYTES = KIB // 4


class Candidate(NamedTuple):
    """A record that has matched in this version."""

    key: bytes
    version: int


class Cohort:
    """Calls with the same query that share one read. It begins after the cohort `before`.

    No call joins a read that has begun, so it is of a moment within each call (P4). If it fails, each reads alone.
    """

    def __init__(self, before: "Cohort | None") -> None:
        self.before = before
        self.members = 0
        self.has_begun = False
        self.candidates: list[Candidate] | None = None
        self.has_read = asyncio.Event()
        self.ended = asyncio.Event()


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
        self._cohorts: dict[bytes, Cohort] = {}
        self._running: dict[bytes, Attempt] = {}
        self._succeeded: dict[bytes, Attempt] = {}
        self._kept_bytes = 0

    @contextmanager
    def joined(self, home_key: bytes, query: bytes) -> Iterator[Cohort]:
        """Counts a call. `query` stands for all that its read depends on."""
        cohort = self._cohorts.get(query)
        if cohort is None or cohort.has_begun:
            cohort = self._cohorts[query] = Cohort(before=cohort)
        cohort.members += 1
        self._calls[home_key] += 1
        try:
            yield cohort
        finally:
            cohort.members -= 1
            if not cohort.members:
                cohort.ended.set()
                if self._cohorts.get(query) is cohort:
                    del self._cohorts[query]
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
