"""The operations in each system's usual Python client. They import it when they start, because it may be missing.

A blocking driver has `close`, and one for asyncio `open` and `close`. Each operation takes one argument.
A transfer returns whether its source had the amount.
"""

import json
from collections.abc import Generator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ringhold import AsyncClient, Client, Increment, Set, Tls

from . import sales
from .postgresql_drivers import AsyncPostgreSql, PostgreSql
from .records import ACCOUNT_PREFIX, PAGE, PERSON_PREFIX, TICKET_FIELDS, TICKET_PREFIX, Person, Ticket, Transfer

TIMEOUT_S = 60.0
ACCOUNTS_PER_REQUEST = 500


@dataclass(frozen=True, slots=True)
class Access:
    """How a client connects. Those of etcd and PostgreSQL use only the first address, which is the leader's."""

    addresses: Sequence[str]
    ca_file: str | None = None
    token: str | None = None

    def for_ringhold(self) -> dict[str, Any]:
        return {"tls": Tls(self.ca_file) if self.ca_file else False, "token": self.token, "timeout": TIMEOUT_S}


def transaction_of(client: Client | AsyncClient, transfer: Transfer) -> Any:
    from ringhold import CompareNumber  # the client of a baseline may lack it

    source, target, amount = transfer
    has_amount = CompareNumber(source, ">=", amount)
    return client.transact().when(has_amount).then(Increment(source, -amount), Increment(target, amount))


def find_tickets(client: Client | AsyncClient, field: str, value: str) -> Any:
    """A query for a buyer has the prefix of its shard, as a collection with that shard key sends it."""
    return client.query({field: value}, prefix=f"{TICKET_PREFIX}{{{value}}}/" if field == "buyer" else TICKET_PREFIX)


class Ringhold:
    def __init__(self, access: Access) -> None:
        self._client = Client(access.addresses, **access.for_ringhold())
        self.close = self._client.close

    def get(self, key: bytes) -> bytes:
        return self._client.get(key).value

    def set(self, record: tuple[bytes, bytes]) -> None:
        self._client.set(*record)

    def create_indexes(self) -> None:
        for field in ("city", "age"):
            self._client.create_index(field, prefix=PERSON_PREFIX, fields=[field])

    def page(self, city: bytes) -> list[tuple[bytes, bytes, bytes]]:
        records = self._client.query({"city": city.decode()}, prefix=PERSON_PREFIX, limit=PAGE)
        return [(record.key, record.value, json.loads(record.value)["city"].encode()) for record in records]

    def count(self, city: bytes) -> int:
        return self._client.query({"city": city.decode()}, prefix=PERSON_PREFIX).count()

    def index_tickets(self) -> None:
        for field in TICKET_FIELDS:
            self._client.create_index(field, prefix=TICKET_PREFIX, fields=[field], unique=field == "serial")

    def tickets(self, query: tuple[str, str]) -> list[bytes]:
        return [record.value for record in find_tickets(self._client, *query)]

    def index_sales(self) -> None:
        self._client.create_index("sale", prefix=sales.PREFIX, fields=["country"])

    def filtered_page(self, wanted: Mapping[str, Any]) -> list[int]:
        found = self._client.query(wanted, prefix=sales.PREFIX, limit=PAGE)
        return [json.loads(record.value)["number"] for record in found]

    def open_accounts(self, keys: Sequence[bytes], balance: int) -> None:
        for first in range(0, len(keys), ACCOUNTS_PER_REQUEST):
            self._client.batch(Set(key, b"%d" % balance) for key in keys[first:][:ACCOUNTS_PER_REQUEST])

    def balances(self) -> list[int]:
        return [int(record.value) for record in self._client.scan(prefix=ACCOUNT_PREFIX)]

    def transfer(self, transfer: Transfer) -> bool:
        return transaction_of(self._client, transfer).commit().succeeded


class AsyncRinghold:
    async def open(self, access: Access) -> None:
        self._client = AsyncClient(access.addresses, **access.for_ringhold())
        self.close = self._client.close

    async def get(self, key: bytes) -> bytes:
        return (await self._client.get(key)).value

    async def set(self, record: tuple[bytes, bytes]) -> None:
        await self._client.set(*record)

    async def load(self, people: Sequence[Person]) -> None:
        await self._client.batch([Set(each.key, each.value) for each in people])

    async def load_tickets(self, tickets: Sequence[Ticket]) -> None:
        await self._client.batch([Set(each.key, each.value) for each in tickets])

    async def load_sales(self, numbers: range) -> None:
        sets = [Set(sales.key_of(each), json.dumps(sales.sale(each), separators=(",", ":"))) for each in numbers]
        await self._client.batch(sets)

    async def tickets(self, query: tuple[str, str]) -> list[bytes]:
        return [record.value async for record in find_tickets(self._client, *query)]

    async def transfer(self, transfer: Transfer) -> bool:
        return (await transaction_of(self._client, transfer).commit()).succeeded

    async def transfer_by_function(self, transfer: Transfer) -> bool:
        source, target, amount = transfer

        async def move(transaction: Any) -> bool:
            had, has = (int(record.value) for record in await transaction.get_many([source, target]))
            if had >= amount:
                transaction.set(source, b"%d" % (had - amount))
                transaction.set(target, b"%d" % (has + amount))
            return had >= amount

        return await self._client.transaction(move)


def etcd_transfer(rpc: Any, transfer: Transfer) -> Generator[Any, Any, bool]:
    """Yields each transaction, and takes its response. One whose comparisons fail reads the accounts again."""
    reads = [rpc.RequestOp(request_range=rpc.RangeRequest(key=key)) for key in transfer[:2]]
    response = yield rpc.TxnRequest(success=reads)
    while True:
        source, target = (each.response_range.kvs[0] for each in response.responses)
        if int(source.value) < transfer.amount:
            return False
        swap = rpc.TxnRequest(failure=reads)
        for account, change in ((source, -transfer.amount), (target, transfer.amount)):
            swap.compare.add(key=account.key, target=rpc.Compare.MOD, mod_revision=account.mod_revision)
            swap.success.add(request_put=rpc.PutRequest(key=account.key, value=b"%d" % (int(account.value) + change)))
        if (response := (yield swap)).succeeded:
            return True


def etcd_entries(rpc: Any, field: str, value: str) -> Any:
    """The request for the index entries of tickets. The value of each is the key of its ticket."""
    return rpc.RangeRequest(key=f"{field}/{value}/".encode(), range_end=f"{field}/{value}0".encode())


def etcd_gets(rpc: Any, entries: Any) -> Any:
    gets = rpc.TxnRequest()
    for entry in entries.kvs:
        gets.success.add().request_range.key = entry.value
    return gets


class Etcd:
    """etcd has no maintained blocking client, so this one uses the stubs of aetcd, without the cost of a wrapper.

    An index entry is an empty key `city/CITY/KEY`. A page reads the entries, and then their records in a transaction.
    """

    def __init__(self, access: Access) -> None:
        from aetcd import rpc

        from ringhold.core.wire.channels import open_channel  # private, so a baseline may have it elsewhere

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

    def index_tickets(self) -> None:
        """The load writes the entries."""

    def tickets(self, query: tuple[str, str]) -> list[bytes]:
        entries = self._kv.Range(etcd_entries(self._rpc, *query))
        return [each.response_range.kvs[0].value for each in self._kv.Txn(etcd_gets(self._rpc, entries)).responses]

    def open_accounts(self, keys: Sequence[bytes], balance: int) -> None:
        puts = [self._rpc.RequestOp(request_put=self._rpc.PutRequest(key=key, value=b"%d" % balance)) for key in keys]
        for first in range(0, len(puts), ACCOUNTS_PER_REQUEST):
            self._kv.Txn(self._rpc.TxnRequest(success=puts[first:][:ACCOUNTS_PER_REQUEST]))

    def balances(self) -> list[int]:
        request = self._rpc.RangeRequest(key=ACCOUNT_PREFIX, range_end=ACCOUNT_PREFIX + b"\xff")
        return [int(account.value) for account in self._kv.Range(request).kvs]

    def transfer(self, transfer: Transfer) -> bool:
        requests, response = etcd_transfer(self._rpc, transfer), None
        try:
            while True:
                response = self._kv.Txn(requests.send(response))
        except StopIteration as end:
            return end.value

    def _entries(self, city: bytes, **options: int) -> Any:
        return self._kv.Range(self._rpc.RangeRequest(key=b"city/%s/" % city, range_end=b"city/%s0" % city, **options))


class AsyncEtcd:
    async def open(self, access: Access) -> None:
        import aetcd

        host, _, port = access.addresses[0].rpartition(":")
        self._client, self._rpc = aetcd.Client(host, int(port)), aetcd.rpc
        self.close = self._client.close
        await self._client.connect()

    async def get(self, key: bytes) -> bytes:
        return (await self._client.get(key)).value

    async def set(self, record: tuple[bytes, bytes]) -> None:
        await self._client.put(*record)

    async def load(self, people: Sequence[Person]) -> None:
        """Only inserts entries. A real index would also look for those of an earlier value, and remove them."""
        request = self._rpc.TxnRequest()
        add = request.success.add
        for key, value, city, age in people:
            put = add().request_put
            put.key, put.value = key, value
            add().request_put.key = b"city/%s/%s" % (city, key)
            add().request_put.key = b"age/%s/%s" % (age, key)
        await self._client.kvstub.Txn(request)

    async def load_tickets(self, tickets: Sequence[Ticket]) -> None:
        request = self._rpc.TxnRequest()
        for each in tickets:
            request.success.add(request_put=self._rpc.PutRequest(key=each.key, value=each.value))
            for field in TICKET_FIELDS:
                entry = f"{field}/{getattr(each, field)}/".encode() + each.key
                request.success.add(request_put=self._rpc.PutRequest(key=entry, value=each.key))
        await self._client.kvstub.Txn(request)

    async def tickets(self, query: tuple[str, str]) -> list[bytes]:
        entries = await self._client.kvstub.Range(etcd_entries(self._rpc, *query))
        found = await self._client.kvstub.Txn(etcd_gets(self._rpc, entries))
        return [each.response_range.kvs[0].value for each in found.responses]

    async def transfer(self, transfer: Transfer) -> bool:
        requests, response = etcd_transfer(self._rpc, transfer), None
        try:
            while True:
                response = await self._client.kvstub.Txn(requests.send(response))
        except StopIteration as end:
            return end.value


MONGODB_OPTIONS = {"w": "majority", "journal": True, "readConcernLevel": "majority"}
"""Writes are as durable as those of the others. Reads are weaker: a deposed primary may answer with an old value."""


def mongodb_updates(transfer: Transfer) -> tuple[tuple[dict[str, Any], dict[str, Any]], ...]:
    """The filter and the update of the source, and those of the target."""
    source, target, amount = transfer
    debit = {"_id": source, "balance": {"$gte": amount}}, {"$inc": {"balance": -amount}}
    return debit, ({"_id": target}, {"$inc": {"balance": amount}})


def mongodb_tickets(tickets: Any, field: str, value: str) -> Any:
    """The cursor of a query. Its index gives the order."""
    found = tickets.find({field: value}, {"_id": False, "value": True})
    return found if field == "serial" else found.sort("_id")


class MongoDb:
    def __init__(self, access: Access) -> None:
        from pymongo import MongoClient

        client = MongoClient(list(access.addresses), **MONGODB_OPTIONS)
        self._people, self._accounts, self.close = client.bench.people, client.bench.accounts, client.close
        self._tickets = client.bench.tickets
        self._sales = client.bench.sale
        self._start_session = client.start_session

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

    def index_tickets(self) -> None:
        self._tickets.create_index("serial", unique=True)
        for field in ("buyer", "show"):
            self._tickets.create_index([field, "_id"])

    def tickets(self, query: tuple[str, str]) -> list[bytes]:
        return [each["value"] for each in mongodb_tickets(self._tickets, *query)]

    def index_sales(self) -> None:
        self._sales.create_index(["country", "_id"])

    def filtered_page(self, wanted: Mapping[str, Any]) -> list[int]:
        return [each["number"] for each in self._sales.find(wanted).sort("_id").limit(PAGE)]

    def open_accounts(self, keys: Sequence[bytes], balance: int) -> None:
        self._accounts.insert_many([{"_id": key, "balance": balance} for key in keys], ordered=False)

    def balances(self) -> list[int]:
        return [account["balance"] for account in self._accounts.find()]

    def transfer(self, transfer: Transfer) -> bool:
        """`with_transaction` repeats it after a conflict, and commits with the client's write concern."""
        updates = mongodb_updates(transfer)

        def move(session: Any) -> bool:
            return all(self._accounts.update_one(*each, session=session).modified_count for each in updates)

        with self._start_session() as session:
            return session.with_transaction(move)


class AsyncMongoDb:
    async def open(self, access: Access) -> None:
        from pymongo import AsyncMongoClient

        client = AsyncMongoClient(list(access.addresses), maxConnecting=64, **MONGODB_OPTIONS)
        self._people, self._accounts, self.close = client.bench.people, client.bench.accounts, client.close
        self._tickets = client.bench.tickets
        self._sales = client.bench.sale
        self._start_session = client.start_session
        await client.admin.command("ping")

    async def get(self, key: bytes) -> bytes:
        return (await self._people.find_one({"_id": key}))["value"]

    async def set(self, record: tuple[bytes, bytes]) -> None:
        await self._people.replace_one({"_id": record[0]}, {"value": record[1]}, upsert=True)

    async def load(self, people: Sequence[Person]) -> None:
        documents = [{"_id": key, "value": value, "city": city, "age": age} for key, value, city, age in people]
        await self._people.insert_many(documents, ordered=False)

    async def load_tickets(self, tickets: Sequence[Ticket]) -> None:
        documents = [
            {"_id": key, "value": value, "serial": serial, "buyer": buyer, "show": show}
            for key, value, serial, buyer, show in tickets
        ]
        await self._tickets.insert_many(documents, ordered=False)

    async def load_sales(self, numbers: range) -> None:
        """The total is a decimal of MongoDB, which needs no conversion."""
        from bson import Decimal128

        written = map(sales.sale, numbers)
        documents = [{"_id": sales.key_of(it["number"]), **it, "total": Decimal128(it["total"])} for it in written]
        await self._sales.insert_many(documents, ordered=False)

    async def tickets(self, query: tuple[str, str]) -> list[bytes]:
        return [each["value"] for each in await mongodb_tickets(self._tickets, *query).to_list()]

    async def transfer(self, transfer: Transfer) -> bool:
        async def move(session: Any) -> bool:
            for each in mongodb_updates(transfer):
                if not (await self._accounts.update_one(*each, session=session)).modified_count:
                    return False
            return True

        async with self._start_session() as session:
            return await session.with_transaction(move)


DRIVERS: Mapping[str, tuple[type, type]] = {
    "ringhold": (Ringhold, AsyncRinghold),
    "etcd": (Etcd, AsyncEtcd),
    "mongodb": (MongoDb, AsyncMongoDb),
    "postgresql": (PostgreSql, AsyncPostgreSql),
}
"""The blocking driver and that for asyncio."""
