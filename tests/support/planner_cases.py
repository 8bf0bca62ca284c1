"""Random documents, indexes and filters that are made of the same few names and values, so that they often meet."""

import json
import random
from contextlib import suppress
from dataclasses import replace
from typing import Any

from model import filters

from ringhold.api.errors import InvalidRequest
from ringhold.core.language.filters.parsing import parse_filter
from ringhold.core.language.indexes.index_definitions import POSITION_RULES, IndexDefinition
from ringhold.core.language.indexes.index_derivation import Deriver, NotIndexable, check_defaults

BERLIN = "CET-1CEST,M3.5.0,M10.5.0/3"
TIMES = ("2026-03-28T23:30:00Z", "2026-03-29T01:00:00+02:00", "2026-03-29T00:00:00Z", "2026-03-30T12:00:00-11:00")
NAIVE_TIMES = ("2026-03-29T00:30:00", "2026-03-29T23:30:00")
DAYS = ("2026-03-28", "2026-03-29", "2026-03-30")
UUIDS = ("0011223344556677aabbccddeeff0011", "00112233-4455-6677-AABB-CCDDEEFF0011", "f" * 32)

THEMES = {
    "plain": ((1, 2, 2.0, 3, "a", "ab", "a\0", "", True), [""], [1, 2, 2.5, 3, "a", "ab", "a\0", ""]),
    "numbers": (
        (1, 2, 2.5, "2", "2.50", "10", "NaN", float("inf")),
        ["", ":number", ":number"],
        [1, 2, 2.5, "2", "NaN", *({"$numberDecimal": each} for each in ("2", "2.5", "-Infinity", "1e4500"))],
    ),
    "times": (
        (*TIMES, *TIMES, *NAIVE_TIMES),
        ["", ":datetime", ":datetime:zone=UTC", ":datetime:zone=-09:00", f":datetime:zone={BERLIN}"],
        [
            *TIMES[:2],
            *({"$date": each} for each in (*TIMES, *DAYS, "0001-01-01", "9999-12-31")),
            *({"$date": each, "$zone": zone} for each in (*NAIVE_TIMES, DAYS[1]) for zone in ("+14:00", BERLIN)),
        ],
    ),
    "cases": (
        ("a", "A", "ab", "AB", "Straße", "STRASSE", "e\u0301", "É", "e"),
        ["", ":caseless", ":caseless"],
        ["a", "A", "É", *({"$caseless": each} for each in ("A", "aB", "strasse", "é", "E"))],
    ),
    "days": (DAYS, ["", ":date", ":date"], [*DAYS[:2], *({"$date": each} for each in (*DAYS, *TIMES[:3]))]),
    "uuids": (UUIDS, ["", ":uuid", ":uuid"], [*UUIDS, *({"$uuid": each} for each in UUIDS)]),
}
"""The values of records, the conversions of fields, and the operands of filters."""

PATHS = ("a", "a", "b", "b", "o.x", "o.x", "o.y", "o.y", "o.p.x", "a.0", "o.0.x")
PREFIXES = ("a", "2", "", "N", "e", {"$caseless": "A"}, {"$caseless": "E"}, {"$caseless": "n"})
PAIRS = (("a", "b"), ("b", "a"), ("o.x", "o.y"), ("o.y", "o.x"), ("a", "o.x", "o.y"))
"""The fields of half of the indexes."""


class Cases:
    """What one seed draws."""

    def __init__(self, seed: int) -> None:
        self.dice = dice = random.Random(seed)
        self.theme = dice.choice(["plain", "plain", *THEMES])
        values, self._conversions, operands = THEMES[self.theme]
        self._values = dice.sample(values, min(len(values), dice.choice((2, 2, 3, 9))))
        self._operands = operands
        self._array_chance = dice.choice((0, 0.15, 0.4))
        self._words = filters.Vocabulary(
            paths=PATHS, bounds=operands, others=(None, None, True, [], self._values[:1]), prefixes=PREFIXES
        )
        if float("inf") in self._values[:1]:
            self._words = self._words._replace(others=(None,))

    def _value(self, leaf: Any) -> Any:
        dice = self.dice
        if dice.random() < self._array_chance:
            return [self._value(leaf) for _ in range(dice.randint(0, 3))]
        return dice.choice((None, None, float("nan"))) if dice.random() < 0.1 else leaf()

    def _scalar(self) -> Any:
        return self.dice.choice(self._values)

    def _object(self, depth: int = 0) -> Any:
        if self.dice.random() < 0.1:
            return self._scalar()
        members = {name: self._value(self._scalar) for name in "xy" if self.dice.random() < 0.7}
        for name in () if depth else ("p", "0"):
            if self.dice.random() < 0.3:
                members[name] = self._value(lambda: self._object(depth + 1))
        return members

    def document(self) -> bytes:
        leaves = {"a": self._scalar, "b": self._scalar, "o": self._object}
        return json.dumps({name: self._value(it) for name, it in leaves.items() if self.dice.random() < 0.75}).encode()

    def _field(self, path: str) -> str:
        dice = self.dice
        text = path + dice.choice(self._conversions)
        default = json.dumps(dice.choice(self._values))
        if dice.random() < 0.2:
            text += ":was=" + {"a": "b", "b": "a", "x": "y"}.get(path[-1], "x")
        if dice.random() < 0.2:
            text += f":default={default}"
        if path.startswith("o.") and dice.random() < 0.1:
            text += dice.choice((f':o.default={{"x":{default}}}', ":o.default=null", ":o.was=b"))
        return text

    def definition(self, name: str, prefix: bytes = b"") -> IndexDefinition:
        paths = dict.fromkeys(self.dice.choices(PATHS, k=self.dice.choice((1, 2, 2, 3))))
        paths = self.dice.choice((paths, self.dice.choice(PAIRS)))
        own = json.dumps({self.dice.choice("ab"): self._condition()}) if self.dice.random() < 0.2 else "{}"
        while True:
            with suppress(InvalidRequest):  # a default that does not fit
                definition = IndexDefinition.parse(name, prefix, map(self._field, paths))
                if definition.has_positions:
                    definition = replace(definition, rules=POSITION_RULES)
                check_defaults(definition)
                return definition if own == "{}" else replace(definition, filter=parse_filter(own))

    def _condition(self) -> Any:
        dice = self.dice
        one, other = dice.choices(self._operands, k=2)
        held = dice.choice([each for each in self._values if each != float("inf")])
        return dice.choice(
            (
                *[{"$eq": held}] * 3,
                {"$eq": one},
                {"$eq": dice.choice((None, one))},
                {"$in": [one, other, *dice.choices([None, *self._operands], k=dice.randint(0, 3))]},
                {"$in": [held, other]},
                {dice.choice(list(filters.ORDERS)): one},
                {dice.choice(("$gt", "$gte")): one, dice.choice(("$lt", "$lte")): other},
                filters.draw_operators(dice, self._words, 1),
            )
        )

    def _on_field(self, field: Any) -> dict[str, Any]:
        """As a user or a collection would write it: by the own name, an earlier one, or for the default."""
        dice = self.dice
        *parents, name = field.path.split(".")
        earlier = ".".join([*parents, *(field.steps[-1].earlier or [name + "x"])])
        own = {field.path: self._condition()}
        lacking = {field.path: {"$exists": False}}
        sibling = {".".join([*parents, "y"]): {"$exists": True}} if parents and name != "y" else {}
        missing = {**lacking, earlier: {"$exists": False}, **dice.choice(({}, sibling))}
        by_earlier = {**dice.choice(({}, lacking, lacking)), earlier: self._condition()}
        in_element = {field.path: {"$elemMatch": self._condition()}}
        choices = (*[own] * 8, in_element, missing, by_earlier, {"$or": [own, by_earlier, missing]})
        return dice.choice((*choices, {"$or": [own, missing]}))

    def filter_met_by(self, definition: IndexDefinition, value: bytes) -> dict[str, Any]:
        """Several conditions on each field of an index, all of which a record meets."""
        drawn = [self._on_field(field) for field in definition.fields for _ in range(self.dice.choice((0, 5, 9)))]
        drawn += [{f"{path}.0": {"$exists": False}} for path in ("a", "o") if self.dice.random() < 0.3]
        drawn.append(json.loads(definition.filter_text or "{}"))
        return {"$and": [{}, *[each for each in drawn if parse_filter(json.dumps(each)).matches(value)][-8:]]}

    def filter_for(self, definition: IndexDefinition) -> str:
        """A filter that speaks of the fields of an index, and that may or may not let the index serve."""
        dice = self.dice
        fields = definition.fields[: dice.choice((1, 2, 4, 4))]
        parts = [self._on_field(field) for field in fields]
        inner = {field.path[2:]: self._condition() for field in fields if field.path.startswith("o.")}
        if inner and dice.random() < 0.4:
            parts = [self._on_field(field) for field in fields if not field.path.startswith("o.")]
            for names in dice.choice(([inner], [inner], [{name: each} for name, each in inner.items()])):
                parts.append({"o": {"$elemMatch": names}})
        for path in ("a", "b", "o", "o.x", "o.y", "o.p"):
            if dice.random() < 0.15:
                parts.append({f"{path}.0": {"$exists": False}})
        if dice.random() < 0.2:
            parts.append(filters.draw_filter(dice, self._words, 1))
        if definition.filter is not None and dice.random() < 0.7:
            parts.append(json.loads(definition.filter.text))
        return json.dumps({"$and": parts})


def entries_of(deriver: Deriver, key: bytes, value: bytes) -> list[bytes] | None:
    """None if an index refuses the record."""
    try:
        return [entry for _, entry in deriver.entries(key, value)]
    except NotIndexable:
        return None
