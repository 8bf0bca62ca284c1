"""The five profiles in PostgreSQL at SERIALIZABLE, with ordinary tables and statements sent by psycopg."""

from collections.abc import Sequence
from dataclasses import astuple, fields
from typing import Any

from .tables import DISTRICTS, PRIMARY_KEYS, Customer, History, NewOrder, Order, OrderLine, Rows
from .terminals import NOTES_LENGTH, RECENT_ORDERS, CustomerChoice, Line, UnknownItem, total_price

COLUMN_TYPES: dict[object, str] = {int: "bigint", int | None: "bigint", str: "text", bool: "boolean"}
INDEXES = "CREATE INDEX ON customers (w, d, last, first); CREATE INDEX ON orders (w, d, c, o)"
TAKE_STOCK = """
UPDATE stocks SET quantity = quantity - taken + CASE WHEN quantity < taken + 10 THEN 91 ELSE 0 END,
    ytd = ytd + taken, orders = orders + 1, remote_orders = remote_orders + (w <> %s)::int
FROM unnest(%s::bigint[], %s::bigint[], %s::bigint[]) AS line (item, supplier, taken) WHERE (w, i) = (supplier, item)
"""
PAY = """
UPDATE customers SET balance = balance - %s, ytd = ytd + %s, payments = payments + 1, notes = %s
WHERE (w, d, c) = (%s, %s, %s)
"""
CHARGE = "UPDATE customers SET balance = balance + %s, deliveries = deliveries + 1 WHERE (w, d, c) = (%s, %s, %s)"
NEXT_ORDER = "UPDATE districts SET next_order = next_order + 1 WHERE (w, d) = (%s, %s) RETURNING next_order - 1, tax"
LOW_STOCK = """
SELECT count(DISTINCT i) FROM orderlines JOIN stocks USING (w, i)
WHERE (w, d) = (%s, %s) AND o >= %s AND o < %s AND stocks.quantity < %s
"""
OF_ORDER = "WHERE (w, d, o) = (%s, %s, %s)"


def name_of(table: type) -> str:
    return "history" if table is History else f"{table.__name__.lower()}s"


class PostgreSqlShop:
    """Uses one `psycopg.AsyncConnection`. `runs` counts transactions, including those after serialization failures."""

    def __init__(self, connection: Any) -> None:
        self.runs = 0
        self._connection = connection
        self._cursor = connection.cursor()

    async def load(self, rows: Rows) -> None:
        for table, primary_key in PRIMARY_KEYS.items():
            columns = ", ".join(f"{each.name} {COLUMN_TYPES[each.type]}" for each in fields(table))
            await self._sql(f"CREATE TABLE {name_of(table)} ({columns}, PRIMARY KEY ({', '.join(primary_key)}))")
            async with self._cursor.copy(f"COPY {name_of(table)} FROM STDIN") as copy:
                for row in rows[table]:
                    await copy.write_row(astuple(row))
        await self._sql(INDEXES)
        await self._sql("VACUUM ANALYZE")

    async def dump(self) -> Rows:
        return {table: [table(*row) for row in await self._sql(f"TABLE {name_of(table)}")] for table in PRIMARY_KEYS}

    async def call(self, profile: str, *arguments: Any) -> Any:
        """Runs a profile as one transaction, and retries it after a conflict."""
        from psycopg import IsolationLevel
        from psycopg.errors import DeadlockDetected, SerializationFailure

        await self._connection.set_isolation_level(IsolationLevel.SERIALIZABLE)
        await self._connection.set_read_only(profile in ("order_status", "stock_level"))
        while True:
            self.runs += 1
            try:
                async with self._connection.transaction():
                    return await getattr(self, profile)(*arguments)
            except (SerializationFailure, DeadlockDetected):
                continue

    async def new_order(self, w: int, d: int, c: int, lines: Sequence[Line]) -> int:
        prices = dict(await self._sql("SELECT i, price FROM items WHERE i = ANY(%s)", [line.i for line in lines]))
        customer = await self._customer(CustomerChoice(w, d, c))
        [(warehouse_tax,)] = await self._sql("SELECT tax FROM warehouses WHERE w = %s", w)
        [(o, district_tax)] = await self._sql(NEXT_ORDER, w, d)
        await self._insert(Order(w, d, o, c, len(lines)))
        await self._insert(NewOrder(w, d, o))
        if len(prices) < len(lines):
            raise UnknownItem
        await self._sql(TAKE_STOCK, w, *map(list, zip(*lines, strict=True)))
        rows = [OrderLine(w, d, o, number, *line, line.quantity * prices[line.i]) for number, line in enumerate(lines)]
        await self._insert(*rows)
        return total_price(sum(row.amount for row in rows), customer.discount, warehouse_tax + district_tax)

    async def payment(self, w: int, d: int, choice: CustomerChoice, amount: int, receipt: str) -> int:
        await self._sql("UPDATE warehouses SET ytd = ytd + %s WHERE w = %s", amount, w)
        await self._sql("UPDATE districts SET ytd = ytd + %s WHERE (w, d) = (%s, %s)", amount, w, d)
        customer = await self._customer(choice)
        notes = (receipt + customer.notes)[:NOTES_LENGTH] if customer.credit == "bad" else customer.notes
        await self._sql(PAY, amount, amount, notes, customer.w, customer.d, customer.c)
        await self._insert(History(w, receipt, d, customer.w, customer.d, customer.c, amount))
        return customer.balance - amount

    async def order_status(self, choice: CustomerChoice) -> tuple[int, int, list[OrderLine]]:
        customer = await self._customer(choice)
        w, d = customer.w, customer.d
        [(o,)] = await self._sql("SELECT max(o) FROM orders WHERE (w, d, c) = (%s, %s, %s)", w, d, customer.c)
        lines = await self._sql(f"SELECT * FROM orderlines {OF_ORDER} ORDER BY number", w, d, o)
        return customer.balance, o, [OrderLine(*each) for each in lines]

    async def delivery(self, w: int, carrier: int) -> int:
        delivered = 0
        for d in DISTRICTS:
            [(o,)] = await self._sql("SELECT min(o) FROM neworders WHERE (w, d) = (%s, %s)", w, d)
            if o is None:
                continue
            await self._sql(f"DELETE FROM neworders {OF_ORDER}", w, d, o)
            [(c,)] = await self._sql(f"UPDATE orders SET carrier = %s {OF_ORDER} RETURNING c", carrier, w, d, o)
            lines = await self._sql(f"UPDATE orderlines SET delivered = true {OF_ORDER} RETURNING amount", w, d, o)
            await self._sql(CHARGE, sum(amount for (amount,) in lines), w, d, c)
            delivered += 1
        return delivered

    async def stock_level(self, w: int, d: int, threshold: int) -> int:
        [(end,)] = await self._sql("SELECT next_order FROM districts WHERE (w, d) = (%s, %s)", w, d)
        [(count,)] = await self._sql(LOW_STOCK, w, d, end - RECENT_ORDERS, end, threshold)
        return int(count)

    async def _customer(self, choice: CustomerChoice) -> Customer:
        column = "c" if isinstance(choice.c, int) else "last"
        statement = f"SELECT * FROM customers WHERE (w, d, {column}) = (%s, %s, %s) ORDER BY first"
        found = await self._sql(statement, *choice)
        return Customer(*found[(len(found) - 1) // 2])

    async def _insert(self, *rows: Any) -> None:
        places = ", ".join(["%s"] * len(vars(rows[0])))
        statement = f"INSERT INTO {name_of(type(rows[0]))} VALUES " + ", ".join([f"({places})"] * len(rows))
        await self._sql(statement, *(value for row in rows for value in vars(row).values()))

    async def _sql(self, statement: str, *parameters: object) -> list[Any]:
        await self._cursor.execute(statement, parameters or None)
        return [] if self._cursor.rownumber is None else list(await self._cursor.fetchall())
