"""Takes and reads a consistent snapshot, which the protocol calls an `instant`. See docs/internals/backup.md."""

import struct
import time
from collections.abc import Iterator
from contextlib import suppress
from threading import Lock

from ...core.wire.stored_rows import EXPIRING_KIND, HEAD, HEAD_BYTES, PLAIN_KIND, TTL_BYTES, decode_entry_pairs
from ..client import Client
from ..errors import Reason, RingholdError, error_for
from ..proto.ringhold.v1.backups_pb2 import BeginInstantResponse, ReadInstantResponse
from .contents import ArchivedRecord

LEASE_S = 300.0
"""How long the nodes keep a snapshot after its reader was killed. Until then, the reader can be resumed."""

RENEWAL_S = 30.0

BEGIN_TIMEOUT_S = 120.0
"""A snapshot takes three commits in a row if they are slow, and the attempts of the call must grow to that time."""


def begin_snapshot(client: Client, *, begins_journal: bool = False, is_export: bool = False) -> BeginInstantResponse:
    """Take a consistent snapshot of the cluster. Raises RingholdError."""
    return client.admin.backups.begin(
        LEASE_S, begins_journal=begins_journal, is_export=is_export, timeout=BEGIN_TIMEOUT_S
    )


def records_in_page(page: ReadInstantResponse) -> list[ArchivedRecord]:
    """Decode the rows of a page. In a page of a journal, a deleted record has the version 0. Raises RingholdError."""
    records = []
    try:
        for key, row in zip(page.keys[:], page.rows[:], strict=True):
            if not row:
                records.append(ArchivedRecord(key))
                continue
            # A row is HEAD, `size` bytes of index entries, the value, and the expiry time if it has a TTL.
            kind, version, create_version, size = HEAD.unpack_from(row)
            start = HEAD_BYTES + size
            if kind == PLAIN_KIND and start <= len(row):
                value, expires_ms = row[start:], 0
            elif kind == EXPIRING_KIND and start <= len(row) - TTL_BYTES:
                value, expires_ms = row[start:-TTL_BYTES], int.from_bytes(row[-TTL_BYTES:])
            else:
                raise ValueError("it is not a row")
            entries = decode_entry_pairs(row[HEAD_BYTES:start]) if size else ()
            records.append(ArchivedRecord(key, value, version, create_version, expires_ms, entries))
    except (ValueError, struct.error) as error:
        raise error_for(Reason.INCOMPLETE, f"a record of the snapshot can't be read: {error}") from error
    return records


class LeasedSnapshot:
    """Reads and renews the snapshot that `token` names. Threads can share it. Its methods raise RingholdError."""

    def __init__(self, client: Client, token: bytes) -> None:
        self._backups = client.admin.backups
        self._token = token
        self._lock = Lock()
        self._renew_at = 0.0

    def keep(self) -> None:
        """Renew the lease at the first call, and then if it is due."""
        with self._lock:
            if time.monotonic() >= self._renew_at:
                self._backups.keep(self._token, LEASE_S)
                self._renew_at = time.monotonic() + RENEWAL_S

    def pages(self, partition: int, after: bytes, prefix: bytes = b"") -> Iterator[ReadInstantResponse]:
        """The records of a partition with keys above `after`. A page may be empty."""
        while True:
            page = self._backups.read(self._token, partition, after, prefix)
            yield page
            if not (after := page.next_after):
                return

    def end(self) -> None:
        """Free the snapshot's space on the nodes. Errors are ignored, because the end of the lease frees it too."""
        with suppress(RingholdError):
            self._backups.end(self._token)
