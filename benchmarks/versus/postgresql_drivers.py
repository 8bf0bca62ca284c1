"""The operations of drivers.py in PostgreSQL, with psycopg. Indexed fields are members of a JSONB column."""

import json
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from . import sales
from .records import PAGE, TICKET_FIELDS, Person, Ticket, Transfer

if TYPE_CHECKING:
    from .drivers import Access

USER = "bench"

TABLES = """
CREATE TABLE IF NOT EXISTS people (key bytea PRIMARY KEY, value bytea, doc jsonb);
CREATE INDEX IF NOT EXISTS city ON people ((doc->>'city'), key) WHERE doc->>'city' IS NOT NULL;
CREATE INDEX IF NOT EXISTS age ON people ((doc->>'age'), key) WHERE doc->>'age' IS NOT NULL;
CREATE STATISTICS IF NOT EXISTS cities ON (doc->>'city') FROM people;
CREATE TABLE IF NOT EXISTS tickets (key bytea PRIMARY KEY, doc jsonb);
CREATE TABLE IF NOT EXISTS sale (key text PRIMARY KEY, doc jsonb);
CREATE TABLE IF NOT EXISTS accounts (key bytea PRIMARY KEY, balance bigint);
"""
SALE_INDEXES = """
CREATE INDEX ON sale ((doc->>'country'), key);
CREATE STATISTICS quantities ON ((doc->'quantity')::int) FROM sale;
"""
GET = "SELECT value FROM people WHERE key = %s"
SET = "INSERT INTO people VALUES (%s, %s) ON CONFLICT (key) DO UPDATE SET value = excluded.value"
TICKETS = {field: f"SELECT doc::text FROM tickets WHERE doc->>'{field}' = %s ORDER BY key" for field in TICKET_FIELDS}
TRANSFER = """
WITH locked AS (SELECT * FROM accounts WHERE key IN (%(source)s, %(target)s) ORDER BY key FOR UPDATE)
UPDATE accounts SET balance = balance + %(amount)s * CASE key WHEN %(source)s THEN -1 ELSE 1 END
WHERE key IN (%(source)s, %(target)s) AND (SELECT bool_and(key = %(target)s OR balance >= %(amount)s) FROM locked)
"""
"""It locks in the order of the keys, because a deadlock would cost a second."""


def connection_options(address: str, password: str | None) -> dict[str, Any]:
    host, _, port = address.rpartition(":")
    return {"host": host, "port": port, "user": USER, "password": password, "dbname": "postgres", "autocommit": True}


class PostgreSql:
    def __init__(self, access: "Access") -> None:
        from psycopg import connect

        connection = connect(**connection_options(access.addresses[0], access.token))
        self._cursor = connection.cursor()
        self._execute, self.close = self._cursor.execute, connection.close

    def create_indexes(self) -> None:
        self._execute(TABLES)

    def get(self, key: bytes) -> bytes:
        return self._execute(GET, [key]).fetchone()[0]

    def set(self, record: tuple[bytes, bytes]) -> None:
        self._execute(SET, record)

    def page(self, city: bytes) -> list[tuple[bytes, bytes, bytes]]:
        query = f"SELECT key, value, doc FROM people WHERE doc->>'city' = %s ORDER BY key LIMIT {PAGE}"
        rows = self._execute(query, [city.decode()], binary=True).fetchall()
        return [(key, value, fields["city"].encode()) for key, value, fields in rows]

    def count(self, city: bytes) -> int:
        return self._execute("SELECT count(*) FROM people WHERE doc->>'city' = %s", [city.decode()]).fetchone()[0]

    def index_tickets(self) -> None:
        self._execute("CREATE UNIQUE INDEX ON tickets ((doc->>'serial'))")
        for field in ("buyer", "show"):
            self._execute(f"CREATE INDEX ON tickets ((doc->>'{field}'), key)")

    def tickets(self, query: tuple[str, str]) -> list[bytes]:
        return [text.encode() for (text,) in self._execute(TICKETS[query[0]], query[1:]).fetchall()]

    def index_sales(self) -> None:
        self._execute(SALE_INDEXES)

    def filtered_page(self, wanted: Mapping[str, Any]) -> list[int]:
        condition = "doc->>'country' = %(country)s AND (doc->'quantity')::int = %(quantity)s"
        found = self._execute(f"SELECT doc FROM sale WHERE {condition} ORDER BY key LIMIT {PAGE}", wanted)
        return [each["number"] for (each,) in found.fetchall()]

    def open_accounts(self, keys: Sequence[bytes], balance: int) -> None:
        self._execute("INSERT INTO accounts SELECT unnest(%s), %s", [list(keys), balance])

    def balances(self) -> list[int]:
        return [balance for (balance,) in self._execute("SELECT balance FROM accounts")]

    def transfer(self, transfer: Transfer) -> bool:
        return self._execute(TRANSFER, transfer._asdict()).rowcount == 2


class AsyncPostgreSql:
    """A connection runs one statement at a time, so it opens one for each concurrent caller."""

    async def open(self, access: "Access") -> None:
        self._options = connection_options(access.addresses[0], access.token)
        self._cursors: list[Any] = []
        self._idle: list[Any] = []

    async def close(self) -> None:
        for cursor in self._cursors:
            await cursor.connection.close()

    async def _connect(self) -> Any:
        from psycopg import AsyncConnection

        self._cursors.append(cursor := (await AsyncConnection.connect(**self._options)).cursor())
        return cursor

    async def _execute(self, statement: str, arguments: Any) -> Any:
        """The rows of a query, or the number of those that another statement has changed."""
        cursor = self._idle.pop() if self._idle else await self._connect()
        await cursor.execute(statement, arguments)
        result = await cursor.fetchall() if statement.startswith("SELECT") else cursor.rowcount
        self._idle.append(cursor)
        return result

    async def _copy(self, table: str, rows: Iterable[Sequence[Any]]) -> None:
        cursor = self._idle.pop() if self._idle else await self._connect()
        async with cursor.copy(f"COPY {table} FROM STDIN") as copy:
            for row in rows:
                await copy.write_row(row)
        self._idle.append(cursor)

    async def get(self, key: bytes) -> bytes:
        return (await self._execute(GET, [key]))[0][0]

    async def set(self, record: tuple[bytes, bytes]) -> None:
        await self._execute(SET, record)

    async def load(self, people: Sequence[Person]) -> None:
        rows = ((it.key, it.value, json.dumps({"city": it.city.decode(), "age": it.age.decode()})) for it in people)
        await self._copy("people", rows)

    async def load_tickets(self, tickets: Sequence[Ticket]) -> None:
        await self._copy("tickets", ((each.key, each.value.decode()) for each in tickets))

    async def load_sales(self, numbers: range) -> None:
        await self._copy("sale", ((sales.key_of(each), json.dumps(sales.sale(each))) for each in numbers))

    async def tickets(self, query: tuple[str, str]) -> list[bytes]:
        return [text.encode() for (text,) in await self._execute(TICKETS[query[0]], query[1:])]

    async def transfer(self, transfer: Transfer) -> bool:
        return await self._execute(TRANSFER, transfer._asdict()) == 2
