"""One instant of a cluster, from the side of a client that reads it. See docs/internals/backup.md."""

import time
from collections.abc import Iterator
from contextlib import suppress
from threading import Lock

from ..client import Client
from ..errors import RingholdError
from ..proto.ringhold.v1.backups_pb2 import BeginInstantResponse, ReadInstantResponse

LEASE_S = 300.0
"""For so long after its reader was killed, an instant takes space on the nodes, and the reader can be resumed."""

RENEWAL_S = 30.0

BEGIN_TIMEOUT_S = 60.0
"""All partitions must answer within one hold, which takes a cluster under heavy load many attempts."""


def begin_instant(client: Client) -> BeginInstantResponse:
    """Raises RingholdError."""
    return client.admin.backups.begin(LEASE_S, timeout=BEGIN_TIMEOUT_S)


class LeasedInstant:
    """The instant that `token` names. Threads can share it. Its methods raise RingholdError."""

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

    def pages(self, partition: int, after: bytes) -> Iterator[ReadInstantResponse]:
        """The records of a partition with keys above `after`. A page may be empty."""
        while True:
            page = self._backups.read(self._token, partition, after)
            yield page
            if not (after := page.next_after):
                return

    def end(self) -> None:
        """Free the space on the nodes. Raises nothing: otherwise the lease does that."""
        with suppress(RingholdError):
            self._backups.end(self._token)
