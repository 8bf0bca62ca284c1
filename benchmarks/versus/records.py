"""The records of the measurements. Each is computed from its number, so that any answer can be checked."""

from base64 import b64encode
from hashlib import shake_128
from typing import NamedTuple

PAGE = 100
PER_CITY = 2_000
VALUE_BYTES = 100
FEW_MATCHES = 5
PERSON_PREFIX = b"p"
TICKET_PREFIX = "ticket/"
TICKET_FIELDS = ("serial", "buyer", "show")
ACCOUNT_PREFIX = b"account/"
OPENING_BALANCE = 10**9
"""No run empties an account, so each transfer must succeed."""


class Person(NamedTuple):
    """A JSON record with two indexed fields."""

    key: bytes
    value: bytes
    city: bytes
    age: bytes


class Ticket(NamedTuple):
    """A JSON record. Its serial is unique, its buyer is the hash tag of its key, and its show is in any partitions."""

    key: bytes
    value: bytes
    serial: str
    buyer: str
    show: str


class Transfer(NamedTuple):
    source: bytes
    target: bytes
    amount: int


def account_of(number: int) -> bytes:
    return b"%s%08d" % (ACCOUNT_PREFIX, number)


def scrambled(number: int) -> int:
    """Another number for each one below 10**15, so that records are not loaded in the order of their keys."""
    return number * 618_033_988_749_893 % 10**15


def key_of(number: int) -> bytes:
    return b"%s%015d" % (PERSON_PREFIX, scrambled(number))


def unindexed_key_of(number: int) -> bytes:
    return b"q%015d" % scrambled(number)


def city_of(number: int, records: int) -> bytes:
    """Each city has PER_CITY of the records, if their number is a multiple of that."""
    return b"city-%d" % (number % (records // PER_CITY))


def person(number: int, records: int) -> Person:
    """Random text fills the value up to VALUE_BYTES."""
    key, city, age = key_of(number), city_of(number, records), b"%02d" % (number % 83)
    text = b'{"city":"%s","age":"%s","note":"%s' % (city, age, b64encode(shake_128(key).digest(VALUE_BYTES)))
    return Person(key, text[: VALUE_BYTES - 2] + b'"}', city, age)


def first_page(city: int, records: int) -> list[tuple[bytes, bytes, bytes]]:
    """Key, value and city of the first records of a city, in the order of their keys."""
    numbers = sorted(range(city, records, records // PER_CITY), key=scrambled)[:PAGE]
    return [person(number, records)[:3] for number in numbers]


def ticket(number: int, tickets: int) -> Ticket:
    """Each buyer and each show has FEW_MATCHES of the tickets, if their number is a multiple of that."""
    serial = f"{scrambled(number):015}"
    buyer = f"buyer-{number // FEW_MATCHES:07}"  # MongoDB orders binary keys by their length first
    show = f"show-{number % (tickets // FEW_MATCHES)}"
    # JSONB returns the members in this order.
    value = f'{{"show": "{show}", "buyer": "{buyer}", "price": {number % 97}, "serial": "{serial}"}}'
    return Ticket(f"{TICKET_PREFIX}{{{buyer}}}/{serial}".encode(), value.encode(), serial, buyer, show)
