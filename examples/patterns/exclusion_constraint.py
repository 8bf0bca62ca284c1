"""Bookings that never overlap. See docs/guide/recipes.md."""

from dataclasses import dataclass
from datetime import date

from ringhold import Client, Index, TransactionScope


@dataclass
class Rental:
    __indexes__ = (Index("rentals_by_end", "car", "end"),)

    car: str
    start: date
    end: date


with Client() as client:
    rentals = client.collection(Rental, prefix="rental/", key_type=int)
    rentals.ensure_indexes()

    def save(key: int, new: Rental) -> bool:
        def run(txn: TransactionScope[Rental, int]) -> bool:
            overlaps = txn.query({"car": new.car, "end": {"$gt": new.start}, "start": {"$lt": new.end}})
            if any(each.key != key for each in overlaps):  # a rental that changes may overlap its earlier self
                return False
            txn.set(key, new)
            return True

        return rentals.transaction(run)

    print(save(1, Rental("van", date(2026, 5, 1), date(2026, 5, 8))))  # True
    print(save(2, Rental("van", date(2026, 5, 7), date(2026, 5, 9))))  # False
    print(save(1, Rental("van", date(2026, 5, 1), date(2026, 5, 7))))  # True
    print(save(2, Rental("van", date(2026, 5, 7), date(2026, 5, 9))))  # True
