"""Saves a restore's progress, its *position*, as a record in the cluster, and counts or deletes the other records."""

import secrets
from typing import NamedTuple

from msgspec.structs import replace

from ...core.language.keys import prefix_end
from ...core.wire.restore_positions import POSITION_PREFIX, RestorePosition, position_in, position_key
from ..client import Client
from ..errors import ConditionNotMet
from .errors import RestoreSuperseded

WRITER_BYTES = 16


class Span(NamedTuple):
    """The keys that a restore reads or writes: those with a `prefix`, or with `is_key` only that one."""

    prefix: bytes = b""
    is_key: bool = False

    def covers(self, key: bytes) -> bool:
        return key == self.prefix if self.is_key else key.startswith(self.prefix)

    def covers_prefix(self, prefix: bytes) -> bool:
        return not self.is_key and prefix.startswith(self.prefix)

    @property
    def position_key(self) -> bytes:
        """A restore of one key must not take over the position of an unfinished restore of that prefix."""
        return position_key(b"\0key\0" + self.prefix if self.is_key else self.prefix)

    @property
    def place(self) -> str:
        return "under this key" if self.is_key else "under this prefix"


class PositionRecord:
    """The record with the position of a restore. A call can be repeated after a RingholdError.

    The first `save` takes the record over. Later calls raise RestoreSuperseded if somebody else has changed it, because
    they may have deleted the restored records too.
    """

    def __init__(self, client: Client, target: Span) -> None:
        self.key = target.position_key
        self._client = client
        self._writer = secrets.token_bytes(WRITER_BYTES)
        self._is_taken = False
        self._may_be_removed = False

    def save(self, position: RestorePosition) -> None:
        # Always on a condition, so that an attempt which arrives late can't bring a removed position back.
        encoded = replace(position, writer=self._writer).encode()
        while True:
            try:
                if version := self._version():
                    self._client.set(self.key, encoded, if_version=version)
                else:
                    self._client.set(self.key, encoded, if_absent=True)
            except ConditionNotMet:
                continue
            self._is_taken = True
            return

    def remove(self) -> None:
        while version := self._version():
            self._may_be_removed = True  # if the answer is lost, the repetition must accept a missing record
            try:
                self._client.delete(self.key, if_version=version)
            except ConditionNotMet:
                self._may_be_removed = False
            else:
                return

    def _version(self) -> int:
        """The version of the record, or 0 if there is none."""
        record = self._client.get(self.key, default=None)
        if record is None:
            if self._is_taken and not self._may_be_removed:
                raise RestoreSuperseded("the position of this restore was deleted, so it has stopped unfinished")
            return 0
        saved = position_in(self.key, record.value)
        if self._is_taken and (saved is None or saved.writer != self._writer):
            raise RestoreSuperseded("another restore of the same keys has taken over, so this one has stopped")
        return record.version


def position_keys(client: Client, prefix: bytes) -> list[bytes]:
    """The keys of the positions under a prefix, in their order."""
    found = client.scan(prefix=POSITION_PREFIX)
    return [each.key for each in found if each.key.startswith(prefix) and position_in(each.key, each.value)]


def count_records(client: Client, span: Span) -> int:
    if span.is_key:
        return int(client.exists(span.prefix))
    return client.count(prefix=span.prefix) - len(position_keys(client, span.prefix))


def has_records(client: Client, span: Span) -> bool:
    prefix = span.prefix
    if span.is_key:
        return client.exists(prefix)
    positions = position_keys(client, prefix)
    return any(key not in positions for key in client.scan(prefix=prefix, keys_only=True, limit=len(positions) + 1))


def delete_records(client: Client, span: Span) -> None:
    """Delete the records of a span, except positions. A restore of all keys spares only its own position."""
    prefix = span.prefix
    if span.is_key:
        client.delete(prefix)
        return
    start = prefix
    for key in position_keys(client, prefix) if prefix else [position_key(b"")]:
        if start < key:
            client.delete_range(start=start or None, end=key)
        start = key + b"\x00"
    client.delete_range(start=start, end=prefix_end(prefix) or None)
