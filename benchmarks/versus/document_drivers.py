"""JSON documents through Ringhold's views and pydantic collections, and in MongoDB and PostgreSQL.

Every read decodes whole documents and returns their numbers. The drivers inherit their connections from drivers.py.
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from decimal import Decimal
from typing import Any, TypeAlias
from uuid import UUID

from pydantic import BaseModel

from ringhold import AsyncClient, Client, Index, Set

from .document_calls import INDEXES, OWN_TABLES, UNIQUE, Document, Query, key_of
from .drivers import Access, AsyncMongoDb, AsyncRinghold, MongoDb, Ringhold, raise_errors
from .postgresql_drivers import AsyncPostgreSql, PostgreSql

Batch: TypeAlias = tuple[str, Sequence[Document]]
"""A table and new documents for it."""


def model_indexes(table: str) -> tuple[Index, ...]:
    return tuple(Index(f"typed_{table}_{field}", field, unique=field == UNIQUE) for field in INDEXES[table])


class Sale(BaseModel):
    __indexes__ = (Index("sale", "country"),)
    number: int
    customer: str
    country: str
    status: str
    quantity: int
    total: Decimal
    created: datetime


class Draft(Sale):
    __indexes__ = model_indexes("draft")


class Booking(BaseModel):
    __indexes__ = model_indexes("booking")
    number: int
    serial: str
    show: str
    hall: int
    party: UUID


class Views:
    """The tables of a blocking or asynchronous client, with dicts as values."""

    total = "total:number"

    def __init__(self, client: Client | AsyncClient) -> None:
        self.tables = {table: client.namespace(f"{table}/").with_codec("json") for table in INDEXES}

    def value_of(self, table: str, document: Document) -> Any:
        return document

    def numbers(self, records: Iterable[Any]) -> list[int]:
        return [record.value["number"] for record in records]

    def query(self, query: Query) -> Any:
        return self.tables[query.table].query(query.equal, limit=query.limit, allow_scan=query.allow_scan)

    def set(self, draft: Document) -> Any:
        return self.tables["draft"].set(key_of(draft["number"]), self.value_of("draft", draft))


class Collections(Views):
    total = "total"
    models: Mapping[str, type[BaseModel]] = {"sale": Sale, "booking": Booking, "draft": Draft}

    def __init__(self, client: Client | AsyncClient) -> None:
        self.tables = {table: client.collection(self.models[table], prefix=f"typed_{table}/") for table in OWN_TABLES}
        self.tables["sale"] = client.collection(Sale, prefix="sale/")

    def value_of(self, table: str, document: Document) -> Any:
        return self.models[table](**document)

    def numbers(self, records: Iterable[Any]) -> list[int]:
        return [record.value.number for record in records]


class RingholdViews(Ringhold):
    interface = Views

    def __init__(self, access: Access) -> None:
        super().__init__(access)
        self._store = self.interface(self._client)
        self._sales = self._store.tables["sale"]
        self._client.count(prefix="none")  # connects, because the longest calls have no warm-up

    def create_table(self, table: str) -> None:
        for field in INDEXES[table]:
            self._client.create_index(f"{table}_{field}", prefix=f"{table}/", fields=[field], unique=field == UNIQUE)

    def insert_many(self, batch: Batch) -> None:
        table, documents = batch
        sets = [Set(key_of(each["number"]), self._store.value_of(table, each)) for each in documents]
        raise_errors(self._store.tables[table].batch(sets))

    def insert(self, draft: Document) -> None:
        self._store.set(draft)

    def read(self, key: str) -> int:
        return self._store.numbers([self._sales.get(key)])[0]

    def read_many(self, keys: Sequence[str]) -> list[int]:
        return self._store.numbers(self._sales.get_many(keys))

    def iterate(self, limit: int) -> list[int]:
        return self._store.numbers(self._sales.scan(limit=limit))

    def select(self, query: Query) -> list[int]:
        return self._store.numbers(self._store.query(query))

    def select_first(self, query: Query) -> list[int]:
        return self._store.numbers([self._store.query(query).first()])

    def count_selected(self, query: Query) -> int:
        return self._store.query(query).count()

    def grouped_sum(self, field: str) -> dict[str, Decimal]:
        summed = self._sales.aggregate({"revenue": {"$sum": self._store.total}}, group_by=field, allow_scan=True)
        return {group.key: group["revenue"] for group in summed.groups}


class RingholdCollections(RingholdViews):
    interface = Collections

    def create_table(self, table: str) -> None:
        self._store.tables[table].ensure_indexes()


class AsyncRingholdViews(AsyncRinghold):
    interface = Views

    async def open(self, access: Access) -> None:
        await super().open(access)
        self._store = self.interface(self._client)

    async def insert(self, draft: Document) -> None:
        await self._store.set(draft)

    async def read(self, key: str) -> int:
        return self._store.numbers([await self._store.tables["sale"].get(key)])[0]

    async def select(self, query: Query) -> list[int]:
        return self._store.numbers([record async for record in self._store.query(query)])


class AsyncRingholdCollections(AsyncRingholdViews):
    interface = Collections


def numbers_of(documents: Iterable[Document]) -> list[int]:
    return [each["number"] for each in documents]


def with_id(document: Document) -> Document:
    return {"_id": key_of(document["number"]), **document}


def mongodb_cursor(tables: Any, query: Query) -> Any:
    """A search has one match, and sorting it would make MongoDB read the collection through its primary index."""
    found = tables[query.table].find(query.equal, limit=query.limit or 0)
    return found if query.allow_scan else found.sort("_id")


class MongoDbDocuments(MongoDb):
    def __init__(self, access: Access) -> None:
        super().__init__(access)
        self._tables.command("ping")

    def create_table(self, table: str) -> None:
        for field in INDEXES[table]:
            self._tables[table].create_index([field] if field == UNIQUE else [field, "_id"], unique=field == UNIQUE)

    def insert_many(self, batch: Batch) -> None:
        table, documents = batch
        self._tables[table].insert_many(map(with_id, documents), ordered=False)

    def insert(self, draft: Document) -> None:
        self._tables.draft.insert_one(with_id(draft))

    def read(self, key: str) -> int:
        return self._tables.sale.find_one({"_id": f"sale/{key}"})["number"]

    def read_many(self, keys: Sequence[str]) -> list[int]:
        return self.select(Query("sale", {"_id": {"$in": [f"sale/{key}" for key in keys]}}))

    def iterate(self, limit: int) -> list[int]:
        return self.select(Query("sale", {}, limit))

    def select(self, query: Query) -> list[int]:
        return numbers_of(mongodb_cursor(self._tables, query))

    def select_first(self, query: Query) -> list[int]:
        return [self._tables[query.table].find_one(query.equal)["number"]]

    def count_selected(self, query: Query) -> int:
        return self._tables[query.table].count_documents(query.equal)


class AsyncMongoDbDocuments(AsyncMongoDb):
    async def insert(self, draft: Document) -> None:
        await self._tables.draft.insert_one(with_id(draft))

    async def read(self, key: str) -> int:
        return (await self._tables.sale.find_one({"_id": f"sale/{key}"}))["number"]

    async def select(self, query: Query) -> list[int]:
        return numbers_of(await mongodb_cursor(self._tables, query).to_list())


INSERT_DRAFT = "INSERT INTO draft VALUES (%s, %s)"
READ_SALE = "SELECT doc FROM sale WHERE key = %s"


def sql_column(field: str) -> str:
    return f"((doc->'{field}')::int)" if field in ("number", "quantity", "hall") else f"(doc->>'{field}')"


def sql_source(query: Query) -> str:
    conditions = " AND ".join(f"{sql_column(field)} = %({field})s" for field in query.equal)
    return f"FROM {query.table} WHERE {conditions or 'true'}"


def sql_select(query: Query) -> str:
    return f"SELECT doc {sql_source(query)} ORDER BY key LIMIT {query.limit or 'ALL'}"


def sql_row(document: Document) -> tuple[str, str]:
    return key_of(document["number"]), json.dumps(document)


class PostgreSqlDocuments(PostgreSql):
    def create_table(self, table: str) -> None:
        self._execute(f"CREATE TABLE {table} (key text PRIMARY KEY, doc jsonb)")
        for field in INDEXES[table]:
            if field == UNIQUE:
                self._execute(f"CREATE UNIQUE INDEX ON {table} ({sql_column(field)})")
            else:
                self._execute(f"CREATE INDEX ON {table} ({sql_column(field)}, key)")

    def insert_many(self, batch: Batch) -> None:
        table, documents = batch
        with self._cursor.copy(f"COPY {table} FROM STDIN") as copy:
            for each in documents:
                copy.write_row(sql_row(each))

    def insert(self, draft: Document) -> None:
        self._execute(INSERT_DRAFT, sql_row(draft))

    def read(self, key: str) -> int:
        return self._execute(READ_SALE, [f"sale/{key}"]).fetchone()[0]["number"]

    def read_many(self, keys: Sequence[str]) -> list[int]:
        found = self._execute("SELECT doc FROM sale WHERE key = ANY(%s) ORDER BY key", [[f"sale/{it}" for it in keys]])
        return [each["number"] for (each,) in found.fetchall()]

    def iterate(self, limit: int) -> list[int]:
        return self.select(Query("sale", {}, limit))

    def select(self, query: Query) -> list[int]:
        return [each["number"] for (each,) in self._execute(sql_select(query), query.equal).fetchall()]

    select_first = select

    def count_selected(self, query: Query) -> int:
        return self._execute(f"SELECT count(*) {sql_source(query)}", query.equal).fetchone()[0]


class AsyncPostgreSqlDocuments(AsyncPostgreSql):
    async def insert(self, draft: Document) -> None:
        await self._execute(INSERT_DRAFT, sql_row(draft))

    async def read(self, key: str) -> int:
        return (await self._execute(READ_SALE, [f"sale/{key}"]))[0][0]["number"]

    async def select(self, query: Query) -> list[int]:
        return [each["number"] for (each,) in await self._execute(sql_select(query), query.equal)]


DOCUMENT_DRIVERS: Mapping[str, Mapping[str, tuple[type, type]]] = {
    "view": {
        "ringhold": (RingholdViews, AsyncRingholdViews),
        "mongodb": (MongoDbDocuments, AsyncMongoDbDocuments),
        "postgresql": (PostgreSqlDocuments, AsyncPostgreSqlDocuments),
    },
    "collection": {"ringhold": (RingholdCollections, AsyncRingholdCollections)},
}
"""The blocking and the asynchronous driver, by interface and system. The other systems return dicts, as views do."""
