"""The operations in each system's usual Python client. They import it when they start, because it may be missing.

A blocking driver has `close`, and one for asyncio `open` and `close`. Each operation takes one argument.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ringhold import AsyncClient, Client, Set, Tls
from ringhold.api.channels import open_channel

from .records import NEWEST, PAGE, Person

TIMEOUT_S = 60.0


@dataclass(frozen=True, slots=True)
class Access:
    """How a client connects. etcd's clients use only the first address, which is that of its leader."""

    addresses: Sequence[str]
    ca_file: str | None = None
    token: str | None = None

    def for_ringhold(self) -> dict[str, Any]:
        return {"tls": Tls(self.ca_file) if self.ca_file else False, "token": self.token, "timeout": TIMEOUT_S}


class Ringhold:
    def __init__(self, access: Access) -> None:
        self._client = Client(access.addresses, **access.for_ringhold())
        self.close = self._client.close

    def get(self, key: bytes) -> bytes:
        return self._client.get(key).value

    def set(self, record: tuple[bytes, bytes]) -> None:
        self._client.set(*record)

    def page(self, city: bytes) -> list[tuple[bytes, bytes, bytes]]:
        records = (match.record for match in self._client.find("city", city, limit=PAGE))
        return [(record.key, record.value, record.indexes["city"][0]) for record in records]

    def count(self, city: bytes) -> int:
        return self._client.count_matches("city", city)

    def newest(self, customer: str) -> list[bytes]:
        return [match.record.key for match in self._client.find("by_customer", customer, descending=True, limit=NEWEST)]


class AsyncRinghold:
    async def open(self, access: Access) -> None:
        self._client = AsyncClient(access.addresses, **access.for_ringhold())
        self.close = self._client.close

    async def get(self, key: bytes) -> bytes:
        return (await self._client.get(key)).value

    async def set(self, record: tuple[Any, ...]) -> None:
        await self._client.set(*record)

    async def load(self, people: Sequence[Person]) -> None:
        sets = [Set(key, value, {"city": city, "age": age}) for key, value, city, age in people]
        for result in await self._client.batch(sets):
            if isinstance(result, Exception):
                raise result


class Etcd:
    """etcd has no maintained blocking client, so this one uses the stubs of aetcd, without the cost of a wrapper.

    An index entry is an empty key `city/CITY/KEY`. A page reads the entries, and then their records in a transaction.
    """

    def __init__(self, access: Access) -> None:
        from aetcd import rpc

        channel = open_channel(access.addresses[0])
        self._rpc, self._kv, self.close = rpc, rpc.KVStub(channel), channel.close

    def get(self, key: bytes) -> bytes:
        return self._kv.Range(self._rpc.RangeRequest(key=key)).kvs[0].value

    def set(self, record: tuple[bytes, bytes]) -> None:
        self._kv.Put(self._rpc.PutRequest(key=record[0], value=record[1]))

    def page(self, city: bytes) -> list[tuple[bytes, bytes, bytes]]:
        gets = self._rpc.TxnRequest()
        for entry in self._entries(city, limit=PAGE).kvs:
            gets.success.add().request_range.key = entry.key.rpartition(b"/")[2]
        records = (each.response_range.kvs[0] for each in self._kv.Txn(gets).responses)
        return [(record.key, record.value, city) for record in records]

    def count(self, city: bytes) -> int:
        return self._entries(city, count_only=True).count

    def _entries(self, city: bytes, **options: int) -> Any:
        return self._kv.Range(self._rpc.RangeRequest(key=b"city/%s/" % city, range_end=b"city/%s0" % city, **options))


class AsyncEtcd:
    async def open(self, access: Access) -> None:
        import aetcd

        host, _, port = access.addresses[0].rpartition(":")
        self._client, self._transaction = aetcd.Client(host, int(port)), aetcd.rpc.TxnRequest
        self.close = self._client.close
        await self._client.connect()

    async def get(self, key: bytes) -> bytes:
        return (await self._client.get(key)).value

    async def set(self, record: tuple[bytes, bytes]) -> None:
        await self._client.put(*record)

    async def load(self, people: Sequence[Person]) -> None:
        """Only inserts entries. A real index would also look for those of an earlier value, and remove them."""
        request = self._transaction()
        add = request.success.add
        for key, value, city, age in people:
            put = add().request_put
            put.key, put.value = key, value
            add().request_put.key = b"city/%s/%s" % (city, key)
            add().request_put.key = b"age/%s/%s" % (age, key)
        await self._client.kvstub.Txn(request)


MONGODB_OPTIONS = {"replicaSet": "bench", "w": "majority", "journal": True, "readConcernLevel": "majority"}
"""Writes are as durable as those of the others. Reads are weaker: a deposed primary may answer with an old value."""


class MongoDb:
    def __init__(self, access: Access) -> None:
        from pymongo import MongoClient

        client = MongoClient(list(access.addresses), **MONGODB_OPTIONS)
        self._people, self.close = client.bench.people, client.close

    def create_indexes(self) -> None:
        """Like Ringhold's: ordered by value and then by key, and without entries for records that lack the field."""
        for name in ("city", "age"):
            self._people.create_index([name, "_id"], partialFilterExpression={name: {"$exists": True}})

    def get(self, key: bytes) -> bytes:
        return self._people.find_one({"_id": key})["value"]

    def set(self, record: tuple[bytes, bytes]) -> None:
        self._people.replace_one({"_id": record[0]}, {"value": record[1]}, upsert=True)

    def page(self, city: bytes) -> list[tuple[bytes, bytes, bytes]]:
        found = self._people.find({"city": city}).sort("_id").limit(PAGE)
        return [(each["_id"], each["value"], each["city"]) for each in found]

    def count(self, city: bytes) -> int:
        return self._people.count_documents({"city": city})


class AsyncMongoDb:
    async def open(self, access: Access) -> None:
        from pymongo import AsyncMongoClient

        client = AsyncMongoClient(list(access.addresses), maxConnecting=64, **MONGODB_OPTIONS)
        self._people, self.close = client.bench.people, client.close
        await client.admin.command("ping")

    async def get(self, key: bytes) -> bytes:
        return (await self._people.find_one({"_id": key}))["value"]

    async def set(self, record: tuple[bytes, bytes]) -> None:
        await self._people.replace_one({"_id": record[0]}, {"value": record[1]}, upsert=True)

    async def load(self, people: Sequence[Person]) -> None:
        documents = [{"_id": key, "value": value, "city": city, "age": age} for key, value, city, age in people]
        await self._people.insert_many(documents, ordered=False)


DRIVERS: Mapping[str, tuple[type, type]] = {
    "ringhold": (Ringhold, AsyncRinghold),
    "etcd": (Etcd, AsyncEtcd),
    "mongodb": (MongoDb, AsyncMongoDb),
}
"""The blocking driver and that for asyncio."""
