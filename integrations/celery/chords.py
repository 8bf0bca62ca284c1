"""Counts the results of the header of a chord, so that exactly one worker sends its body.

Celery's own counter for key-value stores counts a task twice if the broker delivers it twice, and then runs the body
too early. Here a result is stored and counted in one transaction, and only if it is new. All records of a chord have
its id as their hash tag:

    state    a JSON object with the numbers `size`, `added` and `returned`, and whether the header `is_nested`
    part/…   the result of one task of the header
    lock     held by the worker that sends the body; if it dies, a task that is delivered again takes over
    done     takes the place of the others when the body is sent, so that a late duplicate has no effect
"""

import json
from collections.abc import Callable
from dataclasses import dataclass
from urllib.parse import quote

from ...api.client import Client, Compare, Delete, Get, Patch, Record, Set, Touch

LOCK_TTL_S = 10.0
LOCK_WAIT_S = 3 * LOCK_TTL_S
"""A lock that is held for longer is being renewed, so its worker is alive."""


@dataclass(frozen=True, slots=True)
class ChordState:
    """`size` is None until the last task of the header is sent. Running tasks may have `added` others."""

    size: int | None = None
    added: int = 0
    returned: int = 0
    is_nested: bool = False

    @property
    def is_complete(self) -> bool:
        return self.size is not None and self.returned >= self.size + self.added


class ChordRecords:
    """The records of one chord. Each result renews the TTL of its state."""

    def __init__(self, *, client: Client, prefix: bytes, group_id: str, ttl: float | None) -> None:
        self._client = client
        self._ttl = ttl
        base = prefix + f"{{{quote(str(group_id), safe='')}}}/".encode()
        self._state, self._parts, self._lock, self._done = (
            base + end for end in (b"state", b"part/", b"lock", b"done")
        )

    def begin(self, *, is_nested: bool) -> None:
        """Call it before the header is sent. A frozen chord can run again under the same id."""
        if self._client.exists(self._state) or self._client.exists(self._done):  # in the order of their lives
            with self._client.lock(self._lock, LOCK_TTL_S):  # the run before may still be removing its records
                self._client.delete(self._done)
        if is_nested:
            self._client.patch(self._state, {"is_nested": True}, upsert=True, ttl=self._ttl)

    def set_size(self, size: int) -> None:
        self._client.patch(self._state, {"size": size}, upsert=True, ttl=self._ttl)

    def add_task(self) -> None:
        self._client.patch(self._state, add={"added": 1}, upsert=True, ttl=self._ttl)

    def store_part(self, task_id: str, position: int | None, result: bytes | str) -> ChordState:
        """Counts the result of a task unless it is known. Returns the state after that."""
        key = self._parts + f"{'added' if position is None else format(position, '010')}/{task_id}".encode()
        count = Patch(self._state, add={"returned": 1}, upsert=True)
        outcome = (
            self._client.transact()
            .when(Compare(key, exists=False), Compare(self._done, exists=False))
            .then(Set(key, result, ttl=self._ttl), count, Touch(self._state, self._ttl), Get(self._state))
            .otherwise(Get(self._state))
            .commit()
        )
        state = outcome.results[-1]
        return ChordState(**json.loads(state.value)) if isinstance(state, Record) else ChordState()

    def parts(self) -> list[bytes]:
        """The results that have not expired, in the order of the header."""
        return [record.value for record in self._client.scan(prefix=self._parts)]

    def finish(self, send_body: Callable[[], None]) -> None:
        """Calls `send_body` unless another worker has done so, and removes the records."""
        lock = self._client.lock(self._lock, LOCK_TTL_S)
        if not lock.acquire(LOCK_WAIT_S):
            return
        try:
            if not self._client.exists(self._done):
                send_body()
                self._client.transact().then(Set(self._done, b"", ttl=self._ttl), Delete(self._state)).commit()
                self._client.delete_range(prefix=self._parts)
        finally:
            lock.release()
