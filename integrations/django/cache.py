"""The cache backend for Django. See docs/guide/frameworks.md.

Values are converted by the serializer of Django's own backend for Redis, which pickles everything but integers.
"""

import logging
from collections.abc import Iterable, Mapping, Sequence
from datetime import timedelta
from hashlib import sha256
from typing import Any

from asgiref.sync import sync_to_async
from django.core.cache.backends.base import DEFAULT_TIMEOUT, BaseCache
from django.core.cache.backends.redis import RedisSerializer
from django.core.exceptions import ImproperlyConfigured
from django.utils.module_loading import import_string

from ...api.client import (
    Client,
    ConditionNotMet,
    Conflict,
    Delete,
    InvalidRequest,
    KeyNotFound,
    Reason,
    RingholdError,
    Set,
)
from ..batches import TOO_LARGE, in_batches, raise_first_error
from ..lifetimes import seconds_of, ttl_of
from ..process_clients import ConnectedBackend, process_connection

OPTIONS = {"prefix": "django/", "require_separator": True, "serializer": RedisSerializer, "timeout": 10.0}
KEY_BYTES_MAX = 1024
EXPIRED = timedelta()

logger = logging.getLogger(__name__)


class RingholdCache(ConnectedBackend[Client], BaseCache):
    """A Django cache backend. LOCATION is a URL or the endpoints, and defaults to the settings in the environment.

    A value that is too large for the cluster is not cached, as in Memcached. Other errors of the client are raised.
    """

    def __init__(self, location: str | Sequence[str], params: dict[str, Any]) -> None:
        super().__init__(params)
        options: dict[str, Any] = OPTIONS | params.get("OPTIONS", {})
        if unknown := sorted(options.keys() - OPTIONS.keys()):
            raise ImproperlyConfigured(f"RingholdCache has the OPTIONS {', '.join(OPTIONS)}, not {', '.join(unknown)}")
        if options["require_separator"] and str(options["prefix"])[-1:].isalnum():
            raise ImproperlyConfigured(
                f"RingholdCache: end the prefix {options['prefix']!r} with a separator such as '/'. If entries or "
                'sessions are already stored without one, set the option "require_separator" to False'
            )
        try:
            self.connection = process_connection(
                location if isinstance(location, str) else ",".join(location), options["timeout"]
            )
        except (InvalidRequest, TypeError) as error:
            raise ImproperlyConfigured(f"RingholdCache: {error}") from error
        self.prefix: str = options["prefix"]
        """The prefix of all keys in the cluster, including session keys."""
        self._cache_prefix = f"{self.prefix}cache/".encode()
        serializer = options["serializer"]
        serializer = import_string(serializer) if isinstance(serializer, str) else serializer
        self._serializer = serializer() if callable(serializer) else serializer

    def get(self, key: Any, default: Any = None, version: int | None = None) -> Any:
        record = self.connection.run(lambda client: client.get(self._stored_key(key, version), default=None))
        return default if record is None else self._serializer.loads(record.value)

    def get_many(self, keys: Iterable[Any], version: int | None = None) -> dict[Any, Any]:
        stored_keys = {key: self._stored_key(key, version) for key in keys}
        found = self.connection.run(lambda client: client.get_many(stored_keys.values()))
        records = zip(stored_keys, found, strict=True)
        return {key: self._serializer.loads(record.value) for key, record in records if record is not None}

    def has_key(self, key: Any, version: int | None = None) -> bool:
        return self.connection.run(lambda client: client.exists(self._stored_key(key, version)))

    def set(self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> None:
        stored_key, ttl = self._stored_key(key, version), self._ttl(timeout)
        if ttl == EXPIRED or not self._store(stored_key, self._encode(value), ttl):
            self.connection.run(lambda client: client.delete(stored_key))  # or readers would get the value before

    def add(self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        stored_key, ttl = self._stored_key(key, version), self._ttl(timeout)
        if ttl == EXPIRED:
            return not self.connection.run(lambda client: client.exists(stored_key))
        try:
            return self._store(stored_key, self._encode(value), ttl, if_absent=True)
        except ConditionNotMet:
            return False

    def set_many(
        self, data: Mapping[Any, Any], timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> list[Any]:
        """Returns the keys whose values are too large."""
        if (ttl := self._ttl(timeout)) == EXPIRED:
            self.delete_many(data, version)
            return []
        entries = [(key, self._stored_key(key, version), self._encode(value)) for key, value in data.items()]
        writes = [Set(stored_key, value, ttl=ttl) for _, stored_key, value in entries]
        results = self.connection.run(lambda client: write_all(client, writes))
        rejected = []
        for (key, stored_key, value), result in zip(entries, results, strict=True):
            if isinstance(result, RingholdError) and not self._store(stored_key, value, ttl):
                self.delete(key, version)
                rejected.append(key)
        return rejected

    def touch(self, key: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        if (ttl := self._ttl(timeout)) == EXPIRED:
            return self.delete(key, version)
        try:
            self.connection.run(lambda client: client.touch(self._stored_key(key, version), ttl))
        except KeyNotFound:
            return False
        return True

    def incr(self, key: Any, delta: Any = 1, version: int | None = None) -> Any:
        """Atomic, and keeps the timeout. The cluster adds integers of 64 bits; other values are read and written."""
        stored_key = self._stored_key(key, version)
        if type(delta) is int and abs(delta) < 2**63:
            try:
                return self.connection.run(lambda client: client.increment(stored_key, delta, if_present=True))
            except ConditionNotMet:
                raise ValueError(f"Key '{key}' not found") from None
            except Conflict as error:
                if error.reason not in (Reason.NOT_A_NUMBER, Reason.NUMBER_OUT_OF_RANGE):
                    raise
        loads = self._serializer.loads

        def added(value: bytes) -> bytes:
            return self._encode(loads(value) + delta)

        try:
            return loads(self.connection.run(lambda client: client.update(stored_key, added)))
        except KeyNotFound:
            raise ValueError(f"Key '{key}' not found") from None

    def delete(self, key: Any, version: int | None = None) -> bool:
        return self.connection.run(lambda client: client.delete(self._stored_key(key, version))) != 0

    def delete_many(self, keys: Iterable[Any], version: int | None = None) -> None:
        deletes = [Delete(self._stored_key(key, version)) for key in keys]

        def delete_all(client: Client) -> None:
            for batch in in_batches(deletes):
                raise_first_error(client.batch(batch, raise_on_error=False))

        self.connection.run(delete_all)

    def clear(self) -> None:
        """Removes the entries of all caches with this option `prefix`, but no sessions and no other records."""
        self.connection.run(lambda client: client.delete_range(prefix=self._cache_prefix))

    # Django runs the methods above in a thread, but not these: it would call for each key, and lose increments.

    async def aget_many(self, keys: Iterable[Any], version: int | None = None) -> dict[Any, Any]:
        return await sync_to_async(self.get_many)(keys, version)

    async def ahas_key(self, key: Any, version: int | None = None) -> bool:
        return await sync_to_async(self.has_key)(key, version)

    async def aset_many(
        self, data: Mapping[Any, Any], timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> list[Any]:
        return await sync_to_async(self.set_many)(data, timeout, version)

    async def aincr(self, key: Any, delta: Any = 1, version: int | None = None) -> Any:
        return await sync_to_async(self.incr)(key, delta, version)

    async def adelete_many(self, keys: Iterable[Any], version: int | None = None) -> None:
        await sync_to_async(self.delete_many)(keys, version)

    def _stored_key(self, key: Any, version: int | None) -> bytes:
        whole = self.make_and_validate_key(key, version).encode(errors="surrogatepass")
        if len(whole) > KEY_BYTES_MAX:
            whole = b"\xff" + sha256(whole).hexdigest().encode()  # no text has this byte, so no short key is the same
        return self._cache_prefix + whole

    def _ttl(self, timeout: Any) -> timedelta | None:
        """None if the entry never expires, EXPIRED if it expires at once."""
        seconds = self.default_timeout if timeout is DEFAULT_TIMEOUT else timeout
        return EXPIRED if seconds is not None and seconds_of(seconds) <= 0 else ttl_of(seconds)

    def _encode(self, value: Any) -> bytes:
        encoded = self._serializer.dumps(value)
        return encoded if isinstance(encoded, bytes) else str(encoded).encode()

    def _store(self, stored_key: bytes, value: bytes, ttl: timedelta | None, *, if_absent: bool = False) -> bool:
        """Returns False if the value is too large."""
        try:
            self.connection.run(lambda client: client.set(stored_key, value, ttl=ttl, if_absent=if_absent))
        except InvalidRequest as error:
            if error.reason not in TOO_LARGE:
                raise
            logger.warning("%r is not cached: %s", stored_key, error)
            return False
        return True


def write_all(client: Client, writes: Sequence[Set]) -> list[object]:
    """Returns the result of each write, which is an error if it or its batch is too large. Raises other errors."""
    results: list[object] = []
    for batch in in_batches(writes):
        try:
            results += client.batch(batch, raise_on_error=False)
        except InvalidRequest as error:  # nothing was applied
            results += [error] * len(batch)
    for result in results:
        if isinstance(result, RingholdError) and result.reason not in TOO_LARGE:
            raise result
    return results
