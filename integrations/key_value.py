"""A store for py-key-value, which FastMCP keeps its state in. See docs/guide/frameworks.md."""

import json
from collections.abc import Sequence
from datetime import datetime

from ..api.client import AsyncClient, Delete, Record, Set
from ..core.host.installation import imports_of_extra
from .batches import in_batches, raise_first_error
from .key_parts import after_all, check_prefix, key_part, name_of_part
from .lifetimes import ttl_of

with imports_of_extra("key-value"):
    from key_value.aio.stores.base import (
        BaseDestroyCollectionStore,
        BaseDestroyStore,
        BaseEnumerateCollectionsStore,
        BaseEnumerateKeysStore,
        ManagedEntry,
    )

__all__ = ["RingholdKeyValueStore"]

NAMES_MAX = 10_000
"""The keys or collections that one call lists, as in the other stores of py-key-value."""


class RingholdKeyValueStore(
    BaseDestroyStore, BaseDestroyCollectionStore, BaseEnumerateCollectionsStore, BaseEnumerateKeysStore
):
    """Stores each entry as a JSON record under `prefix`, its collection and its key. It never closes `client`."""

    def __init__(
        self, *, client: AsyncClient, prefix: str = "key-value/", default_collection: str | None = None
    ) -> None:
        if not isinstance(client, AsyncClient):
            raise TypeError(f"client must be an AsyncClient, not {type(client).__name__}")
        self._client = client
        self._prefix = check_prefix(prefix)
        super().__init__(default_collection=default_collection, stable_api=True)

    async def _get_managed_entry(self, *, collection: str, key: str) -> ManagedEntry | None:
        return self._entry_of(await self._client.get(self._key(collection, key), default=None))

    async def _get_managed_entries(self, *, collection: str, keys: Sequence[str]) -> list[ManagedEntry | None]:
        records = await self._client.get_many([self._key(collection, key) for key in keys])
        return [self._entry_of(record) for record in records]

    async def _put_managed_entry(self, *, collection: str, key: str, managed_entry: ManagedEntry) -> None:
        write = self._write_of(collection, key, managed_entry)
        await self._client.set(write.key, write.value, ttl=write.ttl)

    async def _put_managed_entries(
        self,
        *,
        collection: str,
        keys: Sequence[str],
        managed_entries: Sequence[ManagedEntry],
        ttl: float | None,
        created_at: datetime,
        expires_at: datetime | None,
    ) -> None:
        writes = [self._write_of(collection, key, entry) for key, entry in zip(keys, managed_entries, strict=True)]
        for batch in in_batches(writes):
            raise_first_error(await self._client.batch(batch, raise_on_error=False))

    async def _delete_managed_entry(self, *, key: str, collection: str) -> bool:
        return await self._client.delete(self._key(collection, key)) != 0

    async def _delete_managed_entries(self, *, keys: Sequence[str], collection: str) -> int:
        deleted = 0
        for batch in in_batches(Delete(self._key(collection, key)) for key in keys):
            raise_first_error(versions := await self._client.batch(batch, raise_on_error=False))
            deleted += sum(version != 0 for version in versions)
        return deleted

    async def _get_collection_keys(self, *, collection: str, limit: int | None = None) -> list[str]:
        prefix, limit = self._collection_prefix(collection), min(limit or NAMES_MAX, NAMES_MAX)
        found = self._client.scan(prefix=prefix, keys_only=True, limit=limit, page_size=1_000)
        names = [await self._name(key, key.decode().removeprefix(prefix), "key") async for key in found]
        return [name for name in names if name is not None]

    async def _get_collection_names(self, *, limit: int | None = None) -> list[str]:
        names: list[str] = []
        start = self._prefix.encode()
        end = after_all(start)
        while len(names) < min(limit or NAMES_MAX, NAMES_MAX):
            key = await anext(self._client.scan(start=start, end=end, keys_only=True, limit=1), None)
            if key is None:
                break
            part = key.decode().removeprefix(self._prefix).partition("/")[0]
            if (name := await self._name(key, part, "collection")) is not None:
                names.append(name)
                start = after_all(f"{self._prefix}{part}/".encode())  # skips its other keys
        return names

    async def _delete_collection(self, *, collection: str) -> bool:
        return await self._client.delete_range(prefix=self._collection_prefix(collection)) > 0

    async def _delete_store(self) -> bool:
        await self._client.delete_range(prefix=self._prefix)
        return True

    def _collection_prefix(self, collection: str) -> str:
        return f"{self._prefix}{key_part(collection)}/"

    def _key(self, collection: str, key: str) -> str:
        return self._collection_prefix(collection) + key_part(key)

    def _write_of(self, collection: str, key: str, entry: ManagedEntry) -> Set:
        value = self._serialization_adapter.dump_json(entry=entry, key=key, collection=collection)
        # The entry has its own time of expiry, which py-key-value checks. The TTL frees its space.
        return Set(self._key(collection, key), value, ttl=ttl_of(entry.ttl))

    def _entry_of(self, record: Record | None) -> ManagedEntry | None:
        return None if record is None else self._serialization_adapter.load_json(json_str=record.value.decode())

    async def _name(self, key: bytes, part: str, field: str) -> str | None:
        """The name behind a part of `key`. A long name is read from the record, and is None if that is gone."""
        if (name := name_of_part(part)) is not None:
            return name
        record = await self._client.get(key, default=None)
        return None if record is None else str(json.loads(record.value)[field])
