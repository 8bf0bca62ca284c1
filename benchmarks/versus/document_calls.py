"""The records and calls of the benchmark `documents`, with the results that the calls must return."""

from collections.abc import Mapping
from hashlib import shake_128
from random import Random
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias
from uuid import UUID

from . import sales
from .records import FEW_MATCHES, PAGE

if TYPE_CHECKING:
    from .program import Calls, Task

Document: TypeAlias = dict[str, Any]

INDEXES = {"sale": ("country",), "booking": ("serial", "show", "hall", "party"), "draft": ("country", "customer")}
"""The indexed fields of each table. Writes go to `draft`, so that the results of the reads never change."""
OWN_TABLES = ("booking", "draft")
"""A model's indexes depend on its field types, so views and collections each have their own copy of these tables."""
UNIQUE = "serial"
SALES_PER_BOOKING = 10
ITERATED = 10_000
BATCH = 500


class Query(NamedTuple):
    table: str
    equal: Mapping[str, Any]
    limit: int | None = None
    allow_scan: bool = False


def key_of(number: int) -> str:
    return f"{number:09}"


def booking(number: int, bookings: int) -> Document:
    """Each show (a string), hall (an integer) and party (a UUID) has FEW_MATCHES bookings."""
    group = number % (bookings // FEW_MATCHES)
    party = UUID(bytes=shake_128(b"%d" % group).digest(16), version=4)
    return {"number": number, "serial": f"serial-{number}", "show": f"show-{group}", "hall": group, "party": str(party)}


def new_tables(_task: "Task", _: Random) -> "Calls":
    return ((table, None) for table in OWN_TABLES)


def booking_loads(task: "Task", _: Random) -> "Calls":
    numbers = range(task.stored // SALES_PER_BOOKING)
    for first in numbers[::BATCH]:
        yield ("booking", [booking(number, len(numbers)) for number in numbers[first : first + BATCH]]), None


def lookups(field: str, task: "Task", rng: Random) -> "Calls":
    bookings = task.stored // SALES_PER_BOOKING
    values = bookings if field == UNIQUE else bookings // FEW_MATCHES
    while True:
        first = rng.randrange(values)
        value = booking(first, bookings)[field]
        if field == "party" and task.interface == "collection":
            value = UUID(value)
        yield Query("booking", {field: value}), list(range(first, bookings, values))


def unindexed_counts(task: "Task", rng: Random) -> "Calls":
    while True:
        quantity = rng.randrange(sales.QUANTITIES)
        matches = range(quantity, task.stored, sales.QUANTITIES)
        yield Query("sale", {"quantity": quantity}, allow_scan=True), len(matches)


def covered_counts(task: "Task", rng: Random) -> "Calls":
    while True:
        matches = range(rng.randrange(sales.COUNTRIES), task.stored, sales.COUNTRIES)
        yield Query("sale", {"country": sales.country_of(matches[0])}), len(matches)


def searches(task: "Task", rng: Random) -> "Calls":
    while True:
        number = rng.randrange(task.stored)
        yield Query("sale", {"number": number}, allow_scan=True), [number]


def pages(task: "Task", rng: Random) -> "Calls":
    while True:
        matches = range(rng.randrange(sales.COUNTRIES), task.stored, sales.COUNTRIES)
        yield Query("sale", {"country": sales.country_of(matches[0])}, PAGE), list(matches[:PAGE])


def filtered_pages(task: "Task", rng: Random) -> "Calls":
    while True:
        equal, numbers = rng.choice(sales.filtered_pages(task.stored))
        yield Query("sale", equal, PAGE), numbers


def iterations(task: "Task", _: Random) -> "Calls":
    while True:
        yield ITERATED, list(range(min(ITERATED, task.stored)))


def gets(task: "Task", rng: Random) -> "Calls":
    while True:
        number = rng.randrange(task.stored)
        yield key_of(number), number


def multiple_gets(task: "Task", rng: Random) -> "Calls":
    while True:
        numbers = sorted(rng.sample(range(task.stored), PAGE))
        yield list(map(key_of, numbers)), numbers


def new_draft(rng: Random) -> Document:
    return sales.sale(rng.getrandbits(52))


def sets(_: "Task", rng: Random) -> "Calls":
    while True:
        yield new_draft(rng), None


def loads(_: "Task", rng: Random) -> "Calls":
    while True:
        yield ("draft", [new_draft(rng) for _ in range(BATCH)]), None
