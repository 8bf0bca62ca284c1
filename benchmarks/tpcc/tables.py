"""The nine tables and their initial rows. Amounts are in cents, and taxes and discounts in basis points.

`w`, `d`, `c`, `o` and `i` identify a warehouse, district, customer, order and item. Addresses are omitted.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from random import Random
from typing import Any

from ringhold import Index

DISTRICTS = range(1, 11)
FIRST_PAYMENT = 1_000
SYLLABLES = ("BAR", "OUGHT", "ABLE", "PRI", "PRES", "ESE", "ANTI", "CALLY", "ATION", "EING")


@dataclass(frozen=True)
class Scale:
    """`fraction` is the share of TPC-C's 100,000 items, and of its 3,000 customers and orders per district."""

    warehouses: int
    fraction: float

    @property
    def items(self) -> int:
        return max(100, round(100_000 * self.fraction))

    @property
    def customers(self) -> int:
        return max(3, round(3_000 * self.fraction))

    @property
    def last_names(self) -> int:
        return min(1_000, self.customers // 3)


@dataclass
class Item:
    i: int
    name: str
    price: int


@dataclass
class Warehouse:
    w: int
    tax: int
    ytd: int


@dataclass
class Stock:
    w: int
    i: int
    quantity: int
    description: str
    ytd: int = 0
    orders: int = 0
    remote_orders: int = 0


@dataclass
class District:
    w: int
    d: int
    tax: int
    ytd: int
    next_order: int


@dataclass
class Customer:
    __indexes__ = (Index("customers_by_name", "w", "d", "last", "first"),)

    w: int
    d: int
    c: int
    first: str
    last: str
    credit: str
    discount: int
    notes: str
    balance: int = -FIRST_PAYMENT
    ytd: int = FIRST_PAYMENT
    payments: int = 1
    deliveries: int = 0


@dataclass
class History:
    w: int
    id: str
    d: int
    customer_w: int
    customer_d: int
    c: int
    amount: int


@dataclass
class Order:
    __indexes__ = (Index("orders_by_customer", "w", "d", "c", "o"),)

    w: int
    d: int
    o: int
    c: int
    lines: int
    carrier: int | None = None


@dataclass
class NewOrder:
    __indexes__ = (Index("new_orders_by_age", "w", "d", "o"),)

    w: int
    d: int
    o: int


@dataclass
class OrderLine:
    __indexes__ = (Index("lines_by_order", "w", "d", "o"),)

    w: int
    d: int
    o: int
    number: int
    i: int
    supplier: int
    quantity: int
    amount: int
    delivered: bool = False


PRIMARY_KEYS: dict[type, tuple[str, ...]] = {
    Item: ("i",),
    Warehouse: ("w",),
    Stock: ("w", "i"),
    District: ("w", "d"),
    Customer: ("w", "d", "c"),
    History: ("w", "id"),
    Order: ("w", "d", "o"),
    NewOrder: ("w", "d", "o"),
    OrderLine: ("w", "d", "o", "number"),
}

Rows = dict[type, list[Any]]


def last_name(number: int) -> str:
    return "".join(SYLLABLES[int(digit)] for digit in f"{number:03}")


def initial_rows(scale: Scale) -> Rows:
    rng = Random(0)
    rows: Rows = {table: [] for table in PRIMARY_KEYS}
    items = range(1, scale.items + 1)
    rows[Item] = [Item(i, rng.randbytes(10).hex(), rng.randint(100, 10_000)) for i in items]
    for w in range(1, scale.warehouses + 1):
        rows[Warehouse].append(Warehouse(w, rng.randint(0, 2_000), FIRST_PAYMENT * scale.customers * len(DISTRICTS)))
        rows[Stock] += [Stock(w, i, rng.randint(10, 100), rng.randbytes(25).hex()) for i in items]
        for d in DISTRICTS:
            for row in district_rows(w, d, scale, rng):
                rows[type(row)].append(row)
    return rows


def district_rows(w: int, d: int, scale: Scale, rng: Random) -> Iterator[Any]:
    """Each customer has made one payment and one order. The last 30 % of the orders are not delivered."""
    count = scale.customers
    yield District(w, d, rng.randint(0, 2_000), FIRST_PAYMENT * count, count + 1)
    for o, c in enumerate(rng.sample(range(1, count + 1), count), 1):
        first, last = rng.randbytes(6).hex(), last_name(c % scale.last_names)
        credit = "bad" if rng.random() < 0.1 else "good"
        yield Customer(w, d, c, first, last, credit, rng.randint(0, 5_000), rng.randbytes(200).hex())
        yield History(w, f"{d}-{c}", d, w, d, c, FIRST_PAYMENT)
        delivered, lines = o <= 0.7 * count, rng.randint(5, 15)
        yield Order(w, d, o, c, lines, rng.randint(1, 10) if delivered else None)
        if not delivered:
            yield NewOrder(w, d, o)
        for number in range(lines):
            amount = 0 if delivered else rng.randint(1, 999_999)
            yield OrderLine(w, d, o, number, rng.randint(1, scale.items), w, 5, amount, delivered)
