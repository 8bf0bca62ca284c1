"""Stores what is larger than a value in chunks, because Celery can't report a task whose record is refused.

The record then holds a *reference* in place of its content: `MARK`, a random id and the number of chunks. Chunks are
written before their reference, never change, and are removed after it.

Chunks are stored under `KEY/chunks/ID/NUMBER`. A reader that misses one reads the key again, because the reference has
been replaced. The chunks of a failed write remain until they expire.
"""

import re
from collections.abc import Callable, Iterable
from datetime import timedelta
from secrets import token_hex
from typing import TypeVar

from celery.exceptions import BackendError

from ...api.client import Client, Delete, InvalidRequest, KeyNotFound, Reason, Record, Touch
from ..batches import TOO_LARGE, in_batches, raise_first_error
from ..lifetimes import ttl_of

Result = TypeVar("Result")

MARK = b"\xffringhold-chunks:"
"""No text, pickle or MessagePack container begins with this byte."""
REFERENCE = re.compile(MARK + rb"([0-9a-f]{16}):([0-9]{1,6})")

WHOLE_BYTES_MAX = 4 * 1024 * 1024
"""No node accepts a larger message. Below it, the cluster's own limit decides what is divided."""
CHUNK_BYTES_MAX = 256 * 1024
CHUNK_BYTES_MIN = 1024
CONTENT_BYTES_MAX = 512 * 1024 * 1024
"""As in Redis. The number of its smallest chunks fits into a reference."""
CHUNK_GRACE_S = 600
"""Chunks outlive their reference, although their TTLs start earlier."""


class ChunksMissing(BackendError):  # type: ignore[misc]  # Celery has no types
    """A record refers to chunks that the cluster does not have."""


class Chunks:
    def __init__(self, client: Client, prefix: bytes) -> None:
        self._client = client
        self._prefix = prefix

    def store(self, content: bytes, ttl: timedelta | None, write: Callable[[bytes], Result]) -> Result:
        """Calls `write` with the content, or with a reference to it if the cluster refuses its size."""
        assert len(content) <= CONTENT_BYTES_MAX, "the backend has checked the size"
        if len(content) <= WHOLE_BYTES_MAX and not content.startswith(MARK):
            try:
                return write(content)
            except InvalidRequest as error:
                if error.reason not in (*TOO_LARGE, Reason.TRANSACTION_INVALID):
                    raise
        return write(self._divide(content, ttl))

    def content_of(self, value: bytes) -> bytes | None:
        """What a stored value stands for. None if one of its chunks is gone."""
        if not (keys := chunk_keys(self._prefix, value)):
            return value
        chunks = [chunk.value for chunk in self._client.get_many(keys) if chunk is not None]
        return b"".join(chunks) if len(chunks) == len(keys) else None

    def _divide(self, content: bytes, ttl: timedelta | None) -> bytes:
        name = token_hex(8).encode()
        size = CHUNK_BYTES_MAX
        start = count = 0
        while start < len(content):
            key = chunk_key(self._prefix, name, count)
            try:
                self._client.set(key, content[start : start + size], ttl=chunk_ttl(ttl))
            except InvalidRequest as error:
                if error.reason not in TOO_LARGE or size == CHUNK_BYTES_MIN:
                    raise
                size //= 2  # this cluster has a lower limit
            else:
                start += size
                count += 1
        return b"%s%s:%d" % (MARK, name, count)


class LargeRecord:
    """The record of a task or a group, together with its chunks."""

    def __init__(self, client: Client, key: bytes | str) -> None:
        self._client = client
        self._key = key.encode() if isinstance(key, str) else key
        self._prefix = self._key + b"/chunks/"
        self._chunks = Chunks(client, self._prefix)

    def read(self) -> bytes | None:
        return self.content_of(self._client.get(self._key, default=None))

    def content_of(self, record: Record | None) -> bytes | None:
        """Reads the record again if it was replaced meanwhile. Raises ChunksMissing if only its chunks are gone."""
        while record is not None:
            if (content := self._chunks.content_of(record.value)) is not None:
                return content
            reference = record.value
            record = self._client.get(self._key, default=None)
            if record is not None and record.value == reference:
                raise ChunksMissing(f"chunks of {self._key!r} have been deleted, or are not restored yet")
        return None

    def write(self, content: bytes, ttl: timedelta | None) -> None:
        replaced = self._chunk_keys()
        self._chunks.store(content, ttl, lambda value: self._client.set(self._key, value, ttl=ttl))
        change_present(self._client, map(Delete, replaced))

    def delete(self) -> None:
        keys = self._chunk_keys()
        self._client.delete(self._key)
        change_present(self._client, map(Delete, keys))

    def touch(self, ttl: timedelta | None) -> None:
        change_present(self._client, [Touch(key, chunk_ttl(ttl)) for key in self._chunk_keys()])
        change_present(self._client, [Touch(self._key, ttl)])

    def _chunk_keys(self) -> list[bytes]:
        record = self._client.get(self._key, default=None)
        return [] if record is None else chunk_keys(self._prefix, record.value)


def chunk_keys(prefix: bytes, value: bytes) -> list[bytes]:
    if (reference := REFERENCE.fullmatch(value)) is None:
        return []
    return [chunk_key(prefix, reference[1], number) for number in range(int(reference[2]))]


def chunk_key(prefix: bytes, name: bytes, number: int) -> bytes:
    return b"%s%s/%d" % (prefix, name, number)


def chunk_ttl(ttl: timedelta | None) -> timedelta | None:
    return None if ttl is None else ttl_of(ttl.total_seconds() + CHUNK_GRACE_S)


def change_present(client: Client, mutations: Iterable[Delete | Touch]) -> None:
    """Applies the mutations to those of their records that still exist."""
    for batch in in_batches(mutations):
        raise_first_error(client.batch(batch, raise_on_error=False), but=(KeyNotFound,))
