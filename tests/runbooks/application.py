"""An application that keeps writing and reading compressible JSON, and remembers what was acknowledged."""

import json
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import count
from random import Random

from ringhold import Client, RingholdError, Set

INITIAL_ORDERS = 4_000
ORDERS_PER_BATCH = 50
WRITERS = 2
PAUSE_S = 0.2


def order(key: str) -> bytes:
    """About 5 kB, which depend only on the key."""
    rng = Random(key)
    fixed = {"currency": "EUR", "warehouse": "central", "tax_class": "standard", "gift_wrap": False}
    return json.dumps([{"sku": f"SKU-{rng.randrange(9999)}", "quantity": 1, **fixed} for _ in range(40)]).encode()


class Application:
    def __init__(self, client: Client) -> None:
        self._client = client
        self._keys = map("orders/{}".format, count())
        self.acknowledged: list[str] = []
        self.failures: list[str] = []
        self.latencies_s: list[float] = []
        """Of the last `running` block."""

    def load(self) -> None:
        while len(self.acknowledged) < INITIAL_ORDERS:
            keys = [next(self._keys) for _ in range(ORDERS_PER_BATCH)]
            self._client.batch([Set(key, order(key)) for key in keys])
            self.acknowledged += keys

    @contextmanager
    def running(self) -> Iterator[None]:
        self.latencies_s = []
        stopped = threading.Event()
        with ThreadPoolExecutor(WRITERS) as threads:
            writers = [threads.submit(self._work, stopped) for _ in range(WRITERS)]
            try:
                yield
            finally:
                stopped.set()
        for writer in writers:
            writer.result()

    def _work(self, stopped: threading.Event) -> None:
        rng = Random()
        while not stopped.wait(PAUSE_S):
            key, earlier = next(self._keys), rng.choice(self.acknowledged)
            began = time.monotonic()
            try:
                self._client.set(key, order(key))
                self.latencies_s.append(time.monotonic() - began)
                self.acknowledged.append(key)
                record = self._client.get(earlier)
            except RingholdError as error:
                self.failures.append(f"{time.strftime('%X')} {error.reason}: {error}")
                continue
            if record is None or record.value != order(earlier):
                self.failures.append(f"{time.strftime('%X')} {earlier} is lost")

    def lost_keys(self) -> list[str]:
        stored = {record.key: record.value for record in self._client.scan(prefix="orders/")}
        return [key for key in self.acknowledged if stored.get(key.encode()) != order(key)]
