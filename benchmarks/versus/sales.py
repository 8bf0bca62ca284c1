"""The records of filtered pages, with the answers that these must have."""

from functools import cache
from itertools import islice
from typing import Any

from .records import PAGE

PREFIX = "sale/"
COUNTRIES = 25
QUANTITIES = 11
"""Each country has all quantities, so a page that wants one of them examines so many records for each match."""


def key_of(number: int) -> str:
    return f"{PREFIX}{number:09}"


def country_of(number: int) -> str:
    return f"country-{number % COUNTRIES:02}"


def cents_of(number: int) -> int:
    return 99 + number * 7_919 % 50_000


def sale(number: int) -> dict[str, Any]:
    """About 160 bytes as JSON. Its total is the text of a decimal, as a model stores one."""
    return {
        "number": number,
        "customer": f"customer-{number % 40_009}",
        "country": country_of(number),
        "status": ("open", "paid", "sent")[number % 3],
        "quantity": number % QUANTITIES,
        "total": f"{cents_of(number) // 100}.{cents_of(number) % 100:02}",
        "created": f"2026-{1 + number % 12:02}-{1 + number % 28:02}T{number % 24:02}:{number % 60:02}:00Z",
    }


@cache
def filtered_pages(stored: int) -> list[tuple[dict[str, Any], list[int]]]:
    """Filters, each with the numbers of its first matches."""
    pages = []
    for country in range(COUNTRIES):
        for quantity in range(QUANTITIES):
            numbers = (each for each in range(country, stored, COUNTRIES) if each % QUANTITIES == quantity)
            pages.append(({"country": country_of(country), "quantity": quantity}, list(islice(numbers, PAGE))))
    return pages
