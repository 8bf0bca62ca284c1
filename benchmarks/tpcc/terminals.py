"""Draws the inputs of the five transaction profiles, in TPC-C's proportions."""

from random import Random
from typing import Any, NamedTuple

from .tables import DISTRICTS, Scale, last_name

MIX = {"new_order": 45, "payment": 43, "order_status": 4, "delivery": 4, "stock_level": 4}
RECENT_ORDERS = 20
NOTES_LENGTH = 500


class UnknownItem(Exception):
    """Rolls back an order. One in a hundred has an item that does not exist."""


class Line(NamedTuple):
    i: int
    supplier: int
    quantity: int


class CustomerChoice(NamedTuple):
    """`c` is a number or a last name. Of several customers with that name, the middle one by first name is meant."""

    w: int
    d: int
    c: int | str


def total_price(amount: int, discount: int, tax: int) -> int:
    return amount * (10_000 - discount) * (10_000 + tax) // 10_000**2


class Terminal:
    """A user at one warehouse. The method of each profile returns the arguments for the same method of a shop."""

    def __init__(self, number: int, scale: Scale) -> None:
        self._rng = Random(number)
        self._scale = scale
        self._w = 1 + number % scale.warehouses
        self._deck: list[str] = []

    def next_profile(self) -> str:
        """Draws from a shuffled deck, so that short runs have the right mix too."""
        if not self._deck:
            self._deck = self._rng.sample(list(MIX), sum(MIX.values()), counts=list(MIX.values()))
        return self._deck.pop()

    def new_order(self) -> tuple[Any, ...]:
        rng, count = self._rng, self._rng.randint(5, 15)
        items: set[int] = set()
        while len(items) < count:
            items.add(self._skewed(8_191, self._scale.items))
        lines = [Line(i, self._warehouse(remote_share=0.01), rng.randint(1, 10)) for i in sorted(items)]
        if rng.random() < 0.01:
            lines[-1] = lines[-1]._replace(i=0)
        return self._w, rng.choice(DISTRICTS), self._skewed(1_023, self._scale.customers), lines

    def payment(self) -> tuple[Any, ...]:
        rng, d = self._rng, self._rng.choice(DISTRICTS)
        w = self._warehouse(remote_share=0.15)
        customer = self._customer(w, d if w == self._w else rng.choice(DISTRICTS))
        return self._w, d, customer, rng.randint(100, 500_000), rng.randbytes(8).hex()

    def order_status(self) -> tuple[Any, ...]:
        return (self._customer(self._w, self._rng.choice(DISTRICTS)),)

    def delivery(self) -> tuple[Any, ...]:
        return self._w, self._rng.randint(1, 10)

    def stock_level(self) -> tuple[Any, ...]:
        return self._w, self._rng.choice(DISTRICTS), self._rng.randint(10, 20)

    def _warehouse(self, *, remote_share: float) -> int:
        others = [w for w in range(1, self._scale.warehouses + 1) if w != self._w]
        return self._rng.choice(others) if others and self._rng.random() < remote_share else self._w

    def _customer(self, w: int, d: int) -> CustomerChoice:
        if self._rng.random() < 0.6:
            return CustomerChoice(w, d, last_name(self._skewed(255, self._scale.last_names) - 1))
        return CustomerChoice(w, d, self._skewed(1_023, self._scale.customers))

    def _skewed(self, mask: int, count: int) -> int:
        """TPC-C's non-uniform random number from 1 to `count`."""
        return (self._rng.randint(0, mask) | self._rng.randint(1, count)) % count + 1
