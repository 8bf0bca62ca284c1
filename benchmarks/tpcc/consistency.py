"""TPC-C's consistency conditions, and a check that each acknowledged transaction was applied exactly once."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from operator import attrgetter
from typing import Any

from .tables import Customer, District, History, NewOrder, Order, OrderLine, Rows, Stock, Warehouse


def grouped(rows: Iterable[Any], *names: str) -> defaultdict[Any, list[Any]]:
    groups = defaultdict(list)
    for row in rows:
        groups[attrgetter(*names)(row)].append(row)
    return groups


def total(rows: Iterable[Any], name: str) -> int:
    return sum(map(attrgetter(name), rows))


def violations(before: Rows, after: Rows, acknowledged: Counter[str]) -> list[str]:
    """`acknowledged` counts committed calls by profile, and delivered orders under "delivered"."""
    conditions = [*order_conditions(after), *money_conditions(after), *count_conditions(before, after, acknowledged)]
    return [f"{name}: {found} instead of {expected}" for name, found, expected in conditions if found != expected]


def order_conditions(rows: Rows) -> Iterator[tuple[str, object, object]]:
    orders, new_orders = grouped(rows[Order], "w", "d"), grouped(rows[NewOrder], "w", "d")
    for district in rows[District]:
        place, end = (district.w, district.d), district.next_order
        waiting = sorted(each.o for each in new_orders[place])
        yield f"orders of {place}", sorted(each.o for each in orders[place]), list(range(1, end))
        yield f"new orders of {place}", waiting, list(range(end - len(waiting), end))
        yield (
            f"undelivered orders of {place}",
            sorted(each.o for each in orders[place] if each.carrier is None),
            waiting,
        )
    lines = grouped(rows[OrderLine], "w", "d", "o")
    yield "order lines", len(rows[OrderLine]), total(rows[Order], "lines")
    for order in rows[Order]:
        delivered = [line.delivered for line in lines[order.w, order.d, order.o]]
        yield f"lines of {order}", delivered, [order.carrier is not None] * order.lines


def money_conditions(rows: Rows) -> Iterator[tuple[str, object, object]]:
    districts, takings = grouped(rows[District], "w"), grouped(rows[History], "w", "d")
    for warehouse in rows[Warehouse]:
        yield f"revenue of warehouse {warehouse.w}", warehouse.ytd, total(districts[warehouse.w], "ytd")
    for district in rows[District]:
        yield f"revenue of {district}", district.ytd, total(takings[district.w, district.d], "amount")
    payments = grouped(rows[History], "customer_w", "customer_d", "c")
    orders = grouped(rows[Order], "w", "d", "c")
    delivered = grouped((line for line in rows[OrderLine] if line.delivered), "w", "d", "o")
    for customer in rows[Customer]:
        name = customer.w, customer.d, customer.c
        paid = total(payments[name], "amount")
        billed = sum(total(delivered[order.w, order.d, order.o], "amount") for order in orders[name])
        yield f"payments of customer {name}", (customer.payments, customer.ytd), (len(payments[name]), paid)
        yield f"balance of customer {name}", customer.balance, billed - paid


def count_conditions(before: Rows, after: Rows, acknowledged: Counter[str]) -> Iterator[tuple[str, object, object]]:
    added = {table: len(after[table]) - len(before[table]) for table in after}
    yield "added orders", added[Order], acknowledged["new_order"]
    yield "added payments", added[History], acknowledged["payment"]
    yield "delivered orders", added[Order] - added[NewOrder], acknowledged["delivered"]
    yield "deliveries to customers", total(after[Customer], "deliveries"), acknowledged["delivered"]
    sold = total(after[OrderLine], "quantity") - total(before[OrderLine], "quantity")
    yield "units taken from stock", total(after[Stock], "ytd"), sold
