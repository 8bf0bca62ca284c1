"""Counts the results of the header of a chord, so that exactly one worker sends its body.

Celery's own counter for key-value stores counts a task twice if the broker delivers it twice, and then runs the body
too early. Here a result is stored and counted in one transaction, and only if it is new. All records of a chord have
its id as their hash tag:

    state          a JSON object with the numbers `size`, `added` and `returned`, and whether the header `is_nested`
    part/…         the result of one task of the header
    part-chunks/…  the chunks of large results
    part-added/…   one for each `add_task`, so that repeating it counts nothing
    renewed        exists while the parts are known to outlive the state
    lock           held by the worker that sends the body; if it dies, a task that is delivered again takes over
    done           takes the place of the others when the body is sent, so that a late duplicate has no effect

Results must outlive the state, but renewing all of them with each new one would take a quadratic number of writes. They
get twice the chord's TTL instead. A worker that finds no `renewed` record renews them all, and writes that record with
half the TTL. The keys above are under `celery-taskset-meta-{ID}/`.
"""

import json
from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from urllib.parse import quote

from ...api.client import Client, Compare, Delete, Get, Patch, Record, Set, Touch
from ..lifetimes import ttl_of
from .chunks import Chunks, change_present

LOCK_TTL_S = 10.0
LOCK_WAIT_S = 3 * LOCK_TTL_S
"""A lock that is held for longer is being renewed, so its worker is alive."""


@dataclass(frozen=True, slots=True)
class ChordState:
    """The counters of a chord. `size` is None until the whole header is sent. Running tasks may have `added` others."""

    size: int | None = None
    added: int = 0
    returned: int = 0
    is_nested: bool = False

    @property
    def is_complete(self) -> bool:
        return self.size is not None and self.returned >= self.size + self.added


class ChordRecords:
    """The records of one chord, which lives for `ttl` after each result. Each method can be repeated after an error."""

    def __init__(self, *, client: Client, prefix: bytes, group_id: str, ttl: timedelta | None) -> None:
        self.client = client
        self.part_ttl = None if ttl is None else ttl_of(2 * ttl)
        self._ttl = ttl
        self._base = prefix + f"{{{quote(str(group_id), safe='')}}}/".encode()
        self._state = self._base + b"state"
        self._all_of_parts = self._base + b"part"  # covers part/, part-chunks/ and part-added/
        self._parts = self._base + b"part/"
        self._chunks = Chunks(client, self._base + b"part-chunks/")
        self._added = self._base + b"part-added/"
        self._renewed = self._base + b"renewed"
        self._lock = self._base + b"lock"
        self._done = self._base + b"done"

    def begin(self, *, is_nested: bool) -> None:
        """Prepares the chord before its header is sent. A frozen chord can run again under the same id."""
        if list(self.client.scan(prefix=self._base, keys_only=True, limit=1)):
            with self.client.lock(self._lock, LOCK_TTL_S):  # the run before may still be removing its records
                if not self.client.exists(self._state):  # parts that have outlived it would pass for duplicates
                    self.client.delete_range(prefix=self._all_of_parts)
                self.client.delete(self._done)
        if is_nested:
            self.client.patch(self._state, {"is_nested": True}, upsert=True, ttl=self._ttl)

    def set_size(self, size: int) -> None:
        self.client.patch(self._state, {"size": size}, upsert=True, ttl=self._ttl)

    def add_task(self, token: str) -> None:
        """Expects one more result, once for each `token`."""
        self._count_once("added", self._added + token.encode(), b"")

    def store_part(self, task_id: str, position: int | None, result: bytes) -> ChordState:
        """Counts the result of a task unless it is known. Returns the state after that."""
        key = self._parts + f"{'added' if position is None else format(position, '010')}/{task_id}".encode()
        return self._chunks.store(result, self.part_ttl, lambda value: self._count_once("returned", key, value))

    def keep_parts(self, keep_header: Callable[[], None]) -> None:
        """Renews the parts after each result, so that they outlive the state, whose TTL has just started again.

        It does so only once half a TTL has passed. The remaining half is the time that a renewal may take.
        """
        if self._ttl is None or self.client.exists(self._renewed):
            return
        keys = self.client.scan(prefix=self._all_of_parts, keys_only=True)
        change_present(self.client, (Touch(key, self.part_ttl) for key in keys))
        keep_header()
        mark = Set(self._renewed, b"", ttl=self._ttl / 2)
        self.client.transact().when(Compare(self._state, exists=True)).then(mark).commit()

    def parts(self) -> list[bytes]:
        """The results that have not expired, in the order of the header."""
        contents = (self._chunks.content_of(record.value) for record in self.client.scan(prefix=self._parts))
        return [content for content in contents if content is not None]

    def finish(self, send_body: Callable[[], None]) -> None:
        """Calls `send_body` unless another worker has done so, and removes the records."""
        lock = self.client.lock(self._lock, LOCK_TTL_S)
        if not lock.acquire(LOCK_WAIT_S):
            return
        try:
            if not self.client.exists(self._done):
                send_body()
                done = Set(self._done, b"", ttl=self._ttl)
                self.client.transact().then(done, Delete(self._state), Delete(self._renewed)).commit()
            self.client.delete_range(prefix=self._all_of_parts)
        finally:
            lock.release()

    def _count_once(self, number: str, key: bytes, value: bytes) -> ChordState:
        """Stores a record and adds 1 to a number of the state, unless the record exists or the chord has ended."""
        count = Patch(self._state, add={number: 1}, upsert=True)
        outcome = (
            self.client.transact()
            .when(Compare(key, exists=False), Compare(self._done, exists=False))
            .then(Set(key, value, ttl=self.part_ttl), count, Touch(self._state, self._ttl), Get(self._state))
            .otherwise(Get(self._state))
            .commit()
        )
        state = outcome.results[-1]
        return ChordState(**json.loads(state.value)) if isinstance(state, Record) else ChordState()
