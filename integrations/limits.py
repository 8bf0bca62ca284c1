"""Storages for `limits`, and thereby for Flask-Limiter and SlowAPI. See docs/guide/frameworks.md.

Importing this module registers the schemes `ringhold` and `async+ringhold` of their URLs.
"""

import time
from contextlib import suppress
from functools import partial
from typing import Any

from ..api.client import AsyncClient, Client, Delete, KeyNotFound, Record, RingholdError
from ..core.host.installation import imports_of_extra
from .batches import raise_first_error
from .key_parts import check_prefix, key_part
from .process_clients import AnyClient, ConnectedBackend, Connection
from .rate_windows import Hit, MovingWindow, SlidingWindow, counts_of, window_ttl

with imports_of_extra("limits"):
    from limits import storage as blocking
    from limits.aio import storage as aio
    from limits.errors import ConfigurationError
    from limits.storage.base import TimestampedSlidingWindow

__all__ = ["AsyncRingholdStorage", "RingholdStorage"]

FIXED, MOVING, SLIDING = STRATEGIES = ("fixed", "moving", "sliding")
"""The prefixes of the strategies. Each has its own records, so that an application can change its strategy."""


class LimitRecords(ConnectedBackend[AnyClient], TimestampedSlidingWindow):
    """What both storages share: their settings and their keys. Sliding windows begin at multiples of their length."""

    _prefix: str

    @property
    def base_exceptions(self) -> type[Exception]:
        """What `wrap_exceptions` turns into a StorageError."""
        return RingholdError

    def _key(self, strategy: str, key: str) -> str:
        return f"{self._prefix}{strategy}/{key_part(key)}"


class RingholdStorage(
    LimitRecords[Client], blocking.Storage, blocking.MovingWindowSupport, blocking.SlidingWindowCounterSupport
):
    """The storage of `ringhold://` URLs. `options` are `key_prefix` and the arguments of `Client`."""

    STORAGE_SCHEME = ["ringhold"]  # noqa: RUF012 (limits declares it so)

    def __init__(self, uri: str = "ringhold://", wrap_exceptions: bool = False, **options: Any) -> None:
        super().__init__(uri, wrap_exceptions=wrap_exceptions)
        self._prefix, self.connection = configured(Client, uri, **options)

    def incr(self, key: str, expiry: int, amount: int = 1) -> int:
        """Adds to a fixed window, which begins with its first hit. Returns its hits."""
        ttl = window_ttl(expiry)
        return self.connection.run(lambda client: client.increment(self._key(FIXED, key), amount, ttl=ttl))

    def get(self, key: str) -> int:
        """Returns the hits of a fixed window."""
        return fixed_window(self._read(self._key(FIXED, key)))[0]

    def get_expiry(self, key: str) -> float:
        """Returns the time at which a fixed window ends."""
        return fixed_window(self._read(self._key(FIXED, key)))[1]

    def acquire_entry(self, key: str, limit: int, expiry: int, amount: int = 1) -> bool:
        """Adds to a moving window, if it has room."""
        hit = Hit(self._key(MOVING, key), MovingWindow(*timing(expiry)), limit, amount)
        return self.connection.run(lambda client: self._acquire(client, hit))

    def get_moving_window(self, key: str, limit: int, expiry: int) -> tuple[float, int]:
        """Returns the time of the oldest hit in a moving window, and the number of its hits."""
        counts = counts_of(self._read(self._key(MOVING, key)))
        return MovingWindow(*timing(expiry)).statistics(counts)

    def acquire_sliding_window_entry(self, key: str, limit: int, expiry: int, amount: int = 1) -> bool:
        """Adds to a sliding window, if it has room."""
        hit = Hit(self._key(SLIDING, key), SlidingWindow(*timing(expiry)), limit, amount)
        return self.connection.run(lambda client: self._acquire(client, hit))

    def get_sliding_window(self, key: str, expiry: int) -> tuple[int, float, int, float]:
        """Returns the hits and the remaining seconds of the previous period, and those of the current one."""
        counts = counts_of(self._read(self._key(SLIDING, key)))
        return SlidingWindow(*timing(expiry)).statistics(counts)

    def clear_sliding_window(self, key: str, expiry: int) -> None:
        """Forgets the hits of a sliding window."""
        self.connection.run(lambda client: client.delete(self._key(SLIDING, key)))

    def clear(self, key: str) -> None:
        """Forgets the hits of a key."""
        deletes = [Delete(self._key(strategy, key)) for strategy in STRATEGIES]
        self.connection.run(lambda client: raise_first_error(client.batch(deletes, raise_on_error=False)))

    def reset(self) -> int:
        """Forgets all hits. Returns the number of windows."""
        prefixes = [self._key(strategy, "") for strategy in STRATEGIES]
        return self.connection.run(lambda client: sum(client.delete_range(prefix=each) for each in prefixes))

    def check(self) -> bool:
        """Returns whether the cluster answers a read."""
        try:
            self.connection.run(lambda client: client.exists(self._prefix))
        except RingholdError:
            return False
        return True

    def _read(self, key: str) -> Record | None:
        return self.connection.run(lambda client: client.get(key, default=None))

    def _acquire(self, client: Client, hit: Hit) -> bool:
        counts = counts_of(client.get(hit.key, default=None))
        if not hit.fits(counts):  # a flood costs only reads
            return False
        if hit.is_granted(client.transact().then(*hit.addition(counts)).commit().results[-1]):
            return True
        with suppress(KeyNotFound):  # cleared meanwhile
            client.patch(hit.key, add=hit.subtraction(counts))
        return False


class AsyncRingholdStorage(
    LimitRecords[AsyncClient], aio.Storage, aio.MovingWindowSupport, aio.SlidingWindowCounterSupport
):
    """The storage of `async+ringhold://` URLs. It shares its records with `RingholdStorage`, and has its methods."""

    STORAGE_SCHEME = ["async+ringhold"]  # noqa: RUF012 (limits declares it so)

    def __init__(self, uri: str = "async+ringhold://", wrap_exceptions: bool = False, **options: Any) -> None:
        super().__init__(uri, wrap_exceptions=wrap_exceptions)
        self._prefix, self.connection = configured(AsyncClient, uri.removeprefix("async+"), **options)

    async def incr(self, key: str, expiry: int, amount: int = 1) -> int:
        ttl = window_ttl(expiry)
        return await self.connection.arun(lambda client: client.increment(self._key(FIXED, key), amount, ttl=ttl))

    async def get(self, key: str) -> int:
        return fixed_window(await self._read(self._key(FIXED, key)))[0]

    async def get_expiry(self, key: str) -> float:
        return fixed_window(await self._read(self._key(FIXED, key)))[1]

    async def acquire_entry(self, key: str, limit: int, expiry: int, amount: int = 1) -> bool:
        hit = Hit(self._key(MOVING, key), MovingWindow(*timing(expiry)), limit, amount)
        return await self.connection.arun(lambda client: self._acquire(client, hit))

    async def get_moving_window(self, key: str, limit: int, expiry: int) -> tuple[float, int]:
        counts = counts_of(await self._read(self._key(MOVING, key)))
        return MovingWindow(*timing(expiry)).statistics(counts)

    async def acquire_sliding_window_entry(self, key: str, limit: int, expiry: int, amount: int = 1) -> bool:
        hit = Hit(self._key(SLIDING, key), SlidingWindow(*timing(expiry)), limit, amount)
        return await self.connection.arun(lambda client: self._acquire(client, hit))

    async def get_sliding_window(self, key: str, expiry: int) -> tuple[int, float, int, float]:
        counts = counts_of(await self._read(self._key(SLIDING, key)))
        return SlidingWindow(*timing(expiry)).statistics(counts)

    async def clear_sliding_window(self, key: str, expiry: int) -> None:
        await self.connection.arun(lambda client: client.delete(self._key(SLIDING, key)))

    async def clear(self, key: str) -> None:
        async def delete_all(client: AsyncClient) -> None:
            raise_first_error(
                await client.batch([Delete(self._key(strategy, key)) for strategy in STRATEGIES], raise_on_error=False)
            )

        await self.connection.arun(delete_all)

    async def reset(self) -> int:
        async def delete_all(client: AsyncClient) -> int:
            return sum([await client.delete_range(prefix=self._key(strategy, "")) for strategy in STRATEGIES])

        return await self.connection.arun(delete_all)

    async def check(self) -> bool:
        try:
            await self.connection.arun(lambda client: client.exists(self._prefix))
        except RingholdError:
            return False
        return True

    async def _read(self, key: str) -> Record | None:
        return await self.connection.arun(lambda client: client.get(key, default=None))

    async def _acquire(self, client: AsyncClient, hit: Hit) -> bool:
        counts = counts_of(await client.get(hit.key, default=None))
        if not hit.fits(counts):
            return False
        if hit.is_granted((await client.transact().then(*hit.addition(counts)).commit()).results[-1]):
            return True
        with suppress(KeyNotFound):
            await client.patch(hit.key, add=hit.subtraction(counts))
        return False


def configured(
    kind: type[AnyClient], url: str, key_prefix: str = "limits/", **options: Any
) -> tuple[str, Connection[AnyClient]]:
    """The prefix and the connection of a storage. Its client connects at its first call."""
    try:
        return check_prefix(key_prefix), Connection(url, partial(kind, **options))
    except (TypeError, ValueError) as error:
        raise ConfigurationError(f"the storage for Ringhold can't be used: {error}") from error


def timing(expiry: float) -> tuple[int, int]:
    """The current time and the length of a window, in milliseconds."""
    return int(time.time() * 1000), max(1, round(expiry * 1000))


def fixed_window(record: Record | None) -> tuple[int, float]:
    """The hits of a window, and the time of its end."""
    # Reads may see a record for a moment after its time, with the shortest TTL. An increment starts a new one then.
    if record is None or record.ttl_s is None or record.ttl_s <= 0.001:
        return 0, time.time()
    return int(record.value), time.time() + record.ttl_s
