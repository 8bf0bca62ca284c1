"""The five profiles as transaction functions on collections. The warehouse is the shard key."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from ringhold import AsyncClient, AsyncTransactionScope, RingholdError, Set

from .tables import (
    DISTRICTS,
    PRIMARY_KEYS,
    Customer,
    District,
    History,
    Item,
    NewOrder,
    Order,
    OrderLine,
    Rows,
    Stock,
    Warehouse,
)
from .terminals import NOTES_LENGTH, RECENT_ORDERS, CustomerChoice, Line, UnknownItem, total_price

Scope = AsyncTransactionScope[Any, Any]
BATCH_ROWS = 500


def key(*numbers: object) -> str:
    return "-".join(map(str, numbers))


def key_of(row: Any) -> str:
    return key(*(getattr(row, name) for name in PRIMARY_KEYS[type(row)]))


class RingholdShop:
    """`runs` counts the runs of transaction functions, including those after conflicts."""

    def __init__(self, client: AsyncClient) -> None:
        self.runs = 0
        self._client = client
        self._tables: dict[type, Any] = {
            table: client.collection(table, prefix=f"{table.__name__}/", shard_key=None if table is Item else "w")
            for table in PRIMARY_KEYS
        }

    async def load(self, rows: Rows) -> None:
        for table, collection in self._tables.items():
            await collection.ensure_indexes()
            sets = [
                Set(key_of(row) if table is Item else collection.key_for(row.w, key_of(row)), row)
                for row in rows[table]
            ]
            for start in range(0, len(sets), BATCH_ROWS):
                for result in await collection.batch(sets[start : start + BATCH_ROWS]):
                    if isinstance(result, RingholdError):
                        raise result

    async def dump(self) -> Rows:
        return {table: [each.value async for each in records.scan()] for table, records in self._tables.items()}

    async def call(self, profile: str, *arguments: Any) -> Any:
        """Runs a profile as one transaction."""
        function: Callable[..., Awaitable[Any]] = getattr(self, profile)

        async def run(txn: Scope) -> Any:
            self.runs += 1
            return await function(txn, *arguments)

        return await self._client.transaction(run)

    async def new_order(self, txn: Scope, w: int, d: int, c: int, lines: Sequence[Line]) -> int:
        items = await self._items(txn).get_many([key(line.i) for line in lines])
        stocks = txn.of(self._tables[Stock])
        stock_keys = [self._tables[Stock].key_for(line.supplier, key(line.supplier, line.i)) for line in lines]
        supplies = await stocks.get_many(stock_keys)
        customer = (await self._in(txn, Customer, w).get(key(w, d, c))).value
        warehouse = (await self._in(txn, Warehouse, w).get(key(w))).value
        district = (await self._in(txn, District, w).get(key(w, d))).value
        o = district.next_order
        district.next_order += 1
        self._save(txn, district, Order(w, d, o, c, len(lines)), NewOrder(w, d, o))
        total = 0
        for number, (line, item, supply) in enumerate(zip(lines, items, supplies, strict=True)):
            if item is None or supply is None:
                raise UnknownItem
            stock = supply.value
            stock.quantity += (91 if stock.quantity < line.quantity + 10 else 0) - line.quantity
            stock.ytd += line.quantity
            stock.orders += 1
            stock.remote_orders += line.supplier != w
            amount = line.quantity * item.value.price
            total += amount
            self._save(txn, stock, OrderLine(w, d, o, number, *line, amount))
        return total_price(total, customer.discount, warehouse.tax + district.tax)

    async def payment(self, txn: Scope, w: int, d: int, choice: CustomerChoice, amount: int, receipt: str) -> int:
        customer = await self._customer(txn, choice)
        customer.balance -= amount
        customer.ytd += amount
        customer.payments += 1
        if customer.credit == "bad":
            customer.notes = (receipt + customer.notes)[:NOTES_LENGTH]
        self._save(txn, customer, History(w, receipt, d, customer.w, customer.d, customer.c, amount))
        await self._in(txn, District, w).patch(key(w, d), add={"ytd": amount})
        await self._in(txn, Warehouse, w).patch(key(w), add={"ytd": amount})
        return customer.balance

    async def order_status(self, txn: Scope, choice: CustomerChoice) -> tuple[int, int, list[OrderLine]]:
        customer = await self._customer(txn, choice)
        w, d = customer.w, customer.d
        order = await self._in(txn, Order, w).query({"w": w, "d": d, "c": customer.c}, order_by="-o").first()
        assert order is not None, "every customer has an order"
        lines = await self._lines(txn, w, d, order.value.o)
        return customer.balance, order.value.o, sorted(lines, key=lambda line: line.number)

    async def delivery(self, txn: Scope, w: int, carrier: int) -> int:
        """Delivers the oldest open order of each district, and returns their number."""
        new_orders, delivered = self._in(txn, NewOrder, w), 0
        for d in DISTRICTS:
            oldest = await new_orders.query({"w": w, "d": d}, order_by="o").first()
            if oldest is None:
                continue
            new_orders.delete(oldest.key)
            order = (await self._in(txn, Order, w).get(oldest.key)).value
            order.carrier = carrier
            lines = await self._lines(txn, w, d, order.o)
            for line in lines:
                line.delivered = True
            self._save(txn, order, *lines)
            amount = sum(line.amount for line in lines)
            await self._in(txn, Customer, w).patch(key(w, d, order.c), add={"balance": amount, "deliveries": 1})
            delivered += 1
        return delivered

    async def stock_level(self, txn: Scope, w: int, d: int, threshold: int) -> int:
        end = (await self._in(txn, District, w).get(key(w, d))).value.next_order
        lines = await self._lines(txn, w, d, {"$gte": end - RECENT_ORDERS, "$lt": end})
        stocks = await self._in(txn, Stock, w).get_many(sorted({key(w, line.i) for line in lines}))
        return sum(each.value.quantity < threshold for each in stocks if each)

    def _items(self, txn: Scope, /) -> Any:
        return txn.of(self._tables[Item])

    def _in(self, txn: Scope, table: type, w: int) -> Scope:
        return txn.of(self._tables[table].shard(w))

    def _save(self, txn: Scope, *rows: Any) -> None:
        for row in rows:
            self._in(txn, type(row), row.w).set(key_of(row), row)

    async def _lines(self, txn: Scope, w: int, d: int, orders: object) -> list[OrderLine]:
        return [each.value async for each in self._in(txn, OrderLine, w).query({"w": w, "d": d, "o": orders})]

    async def _customer(self, txn: Scope, choice: CustomerChoice) -> Customer:
        customers = self._in(txn, Customer, choice.w)
        found: list[Customer]
        if isinstance(choice.c, int):
            found = [(await customers.get(key(*choice))).value]
        else:
            named = customers.query({"w": choice.w, "d": choice.d, "last": choice.c}, order_by="first")
            found = [each.value async for each in named]
        return found[(len(found) - 1) // 2]


class FixedCatalogShop(RingholdShop):
    """Reads the items, which never change, outside the transaction. Their partitions then take no part in a commit."""

    def _items(self, _txn: Scope, /) -> Any:
        return self._tables[Item]
