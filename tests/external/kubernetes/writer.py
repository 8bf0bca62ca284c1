"""A client that writes new keys all the time, and remembers what became of each."""

import secrets
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count

from ringhold import Client, RingholdError

DEADLINE_S = 10
THREADS = 3
PAUSE_S = 0.25
KEYS_PER_READ = 500


def value_of(key: str) -> bytes:
    return key.encode() * 10


class Writer:
    def __init__(self, client: Client) -> None:
        self._client = client
        self._stopping = threading.Event()
        self._threads = [threading.Thread(target=self._write, daemon=True) for _ in range(THREADS)]
        self.acknowledged: list[str] = []
        self.failures: list[str] = []
        self.slowest_s = 0.0

    @contextmanager
    def running(self) -> Iterator[None]:
        for thread in self._threads:
            thread.start()
        try:
            yield
        finally:
            self._stopping.set()
            for thread in self._threads:
                thread.join()

    def _write(self) -> None:
        prefix = f"written/{secrets.token_hex(4)}"
        for number in count():
            key, began = f"{prefix}/{number}", time.monotonic()
            try:
                self._client.set(key, value_of(key), timeout=DEADLINE_S)
                self.acknowledged.append(key)
            except RingholdError as error:
                self.failures.append(f"{time.strftime('%X', time.gmtime())} {key}: {error!r}")
            self.slowest_s = max(self.slowest_s, time.monotonic() - began)
            if self._stopping.wait(PAUSE_S):
                return


def missing_keys(client: Client, keys: list[str]) -> list[str]:
    """Those that the cluster lacks, or has with another value."""
    missing = []
    for start in range(0, len(keys), KEYS_PER_READ):
        some = keys[start : start + KEYS_PER_READ]
        records = zip(some, client.get_many(some, timeout=30), strict=True)
        missing += [key for key, record in records if record is None or record.value != value_of(key)]
    return missing
