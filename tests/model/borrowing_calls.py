"""Indexes with `:number` or a zone, and calls that borrow from them, in the model test."""

import json
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any, Self

from simulation.checkers.index_model import Definition

from . import filters
from .calls import Call, Session
from .query_calls import CreateIndex, DropIndex, QuietQuery
from .record_calls import Set
from .reference import Model, Refused, encoded
from .worlds import Palette, World

PREFIX = b"r/"
PRICES = (2, 2.5, 10, "2", "2.50", "10", "9.5")
TIMES = ("2026-03-01T10:30:00Z", "2026-03-01T11:30:00+01:00", "2026-03-01T10:45:00", "2026-03-01T12:15:00")
ELEVEN = {"$date": "2026-03-01T11:00:00Z"}
LENDERS = (
    *(Definition(prefix, ("price:number",)) for prefix in (b"", PREFIX, b"r/{a}")),
    *(Definition(PREFIX, (f"when:datetime:zone={zone}",)) for zone in ("+02:00", "+02:00", "-03:00")),
    Definition(PREFIX, ("price:number", "when:datetime:zone=+02:00")),
    Definition(PREFIX, ("price",)),
    Definition(PREFIX, ("price:number",), filter='{"price":{"$exists":true}}'),
    Definition(PREFIX, ("u",), filter=json.dumps({"when": {"$gt": ELEVEN}}, separators=(",", ":"))),
)
CONDITIONS = (
    *({"price": each} for each in (2, 2.5, {"$gt": 2.25}, {"$in": [10, "2"]}, {"$not": {"$lt": 10}})),
    *({"when": each} for each in ({"$gt": ELEVEN}, {"$not": {"$gt": ELEVEN}}, {"$lte": ELEVEN | {"$zone": "-03:00"}})),
    {"when": {"$gt": ELEVEN}, "u": "a"},
)


def lent(model: Model) -> tuple[list[str], dict[str, str]]:
    """The paths that are read as numbers, and the zones of others: what all whole indexes on the prefix agree on."""
    whole = [each for each in model.definitions.values() if each.filter is None and PREFIX.startswith(each.prefix)]
    fields = [field.removeprefix("-") for each in whole for field in each.fields]
    zones = {each.partition("zone=")[2] for each in fields if each.startswith("when:")}
    is_number = {each for each in fields if each.startswith("price")} == {"price:number"}
    return ["price"] * is_number, {"when": zones.pop()} if len(zones) == 1 else {}


@dataclass(frozen=True, repr=False)
class Borrowing(QuietQuery):
    """Gives the keys of the matches, their number, or the maximum of a field."""

    filter: str
    asks: str

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        dice = palette.dice
        wanted = dice.choice((dice.choice(CONDITIONS), {dice.choice(("$and", "$or")): dice.few(CONDITIONS, 2, 2)}))
        return cls(json.dumps(wanted), dice.choice(("query", "scan", "count", "price", "when")))

    async def send(self, session: Session) -> Any:
        query = session.client.query(self.filter, prefix=PREFIX, allow_scan=True)
        if self.asks in ("query", "scan"):
            found = query if self.asks == "query" else session.client.scan(prefix=PREFIX, filter=self.filter)
            return sorted([each.key async for each in found])
        if self.asks == "count":
            return await query.count()
        most = (await query.aggregate({"most": {"$max": self.asks}}))["most"]
        return most and (moment_of(most) if self.asks == "when" else most)

    def expect(self, model: Model, world: World) -> Any:
        numbers, zones = lent(model)
        wanted = filters.borrowing(json.loads(self.filter), numbers, zones)
        records = {key: each.value for key, each in sorted(model.records.items()) if key.startswith(PREFIX)}
        outcomes = {key: filters.outcome(wanted, value) for key, value in records.items()}
        if None in outcomes.values():
            return Refused("FILTER_INVALID")
        keys = tuple(key for key, matches in outcomes.items() if matches)
        if self.asks in ("query", "scan", "count"):
            return len(keys) if self.asks == "count" else keys
        values = [each for key in keys if (each := filters.exact(records[key]).get(self.asks))]
        if self.asks == "price":  # strings come after numbers
            values = list(map(Decimal, values)) if numbers else values
            return max(values, key=lambda each: (isinstance(each, str), each), default=None)
        times = list(map(datetime.fromisoformat, values))
        if len({each.tzinfo is None for each in times}) > 1:  # all are less than 14 hours apart
            return Refused("RECORD_NOT_AGGREGATABLE")
        return moment_of(max(times).isoformat()) if times else None


def moment_of(text: str) -> str:
    time = datetime.fromisoformat(text)
    return (time.astimezone(UTC) if time.tzinfo else time).isoformat()


def draw_borrowing(palette: Palette) -> list[Call]:
    """Gives each record a price and a time, and then changes the indexes on them between the calls."""
    dice = palette.dice
    calls: list[Call] = [DropIndex(name) for name in ("u", "n", "t", "c")]
    documents = ({"u": "a", "price": dice.choice(PRICES), "when": dice.choice(TIMES)} for _ in palette.keys)
    calls += map(Set, palette.keys, map(encoded, documents))
    for name in "untn":
        calls += [DropIndex(name), CreateIndex(name, dice.choice(LENDERS))]
        calls += [Borrowing.draw(palette) for _ in range(3)]
    return calls
