"""The aggregate as a call of the model test."""

import json
import random
from dataclasses import dataclass, replace
from typing import Any, Self

from ringhold.api.client._async.aggregates import fetch_aggregate
from ringhold.api.client._core.query_pages import criteria_of
from ringhold.core.language.aggregates.notation import NamedAggregation
from ringhold.core.language.filters.parsing import parse_filter

from .aggregates import CLOCKS, Invalid, Question
from .calls import Session
from .filters import matches, maybe_filter
from .query_calls import QuietQuery
from .record_calls import Set
from .reference import Model, Refused, encoded
from .worlds import INDEX_VALUES, PREFIXES, Palette, World

ZONES = ("", ":zone=Europe/Berlin", ":zone=Asia/Kathmandu", ":zone=Australia/Lord_Howe")
TIMES = (
    *("2026-10-25T00:59:59.5Z", "2026-10-25T00:59:00Z", "2026-10-25T01:00:00Z", "2026-10-25T02:14:00+01:00"),
    *("2026-04-04T14:59:00Z", "2026-04-04T15:10:00Z", "2026-10-03T15:45:10Z", "2026-10-25T02:30:00", "2026-10-25", 5),
)
"""Around the changes of the clocks in the ZONES. The last three lack an offset or are no times."""


@dataclass(frozen=True, repr=False)
class Aggregate(QuietQuery):
    """It may always scan, so it has the same answer whichever indexes exist (P19)."""

    weight = 1.5

    question: Question
    prefix: bytes
    filter: str | None = None
    hash_tag: bytes | None = None
    refuse_if: str | None = None

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        dice = palette.dice
        indexed = json.dumps({dice.choice("unt"): {"$in": dice.few(INDEX_VALUES, 1, 5)}})
        wanted = indexed if dice.chance(0.4) else maybe_filter(dice)
        question, prefix = Question.draw(dice), dice.choice(PREFIXES)
        refuse_if = maybe_filter(random.Random(repr(question.arguments())), 0.25)
        return cls(question, prefix, wanted, dice.maybe(0.15, (b"a", b"b")), refuse_if)

    async def send(self, session: Session) -> Any:
        if self.refuse_if is not None:  # of the client's methods, only that of a collection sends it
            named = NamedAggregation.parse(**self.question.arguments())
            named = replace(named, aggregation=replace(named.aggregation, refuse_if=parse_filter(self.refuse_if)))
            criteria = criteria_of(self.filter, self.prefix, self.hash_tag, allow_scan=True)
            return repr(self.question.shown(await fetch_aggregate(session.client._sender, criteria, named, None, None)))
        selection = {"filter": self.filter, "prefix": self.prefix, "hash_tag": self.hash_tag, "allow_scan": True}
        return repr(self.question.shown(await session.client.aggregate(**self.question.arguments(), **selection)))

    def expect(self, model: Model, world: World) -> Any:
        values = [
            record.value
            for key, record in model.records.items()
            if key.startswith(self.prefix) and (self.hash_tag is None or b"{%s}" % self.hash_tag in key)
        ]
        if self.refuse_if and any(matches(self.filter, each) and matches(self.refuse_if, each) for each in values):
            return Refused("RECORD_NOT_AGGREGATABLE")
        try:
            return repr(self.question.answer(each for each in values if matches(self.filter, each)))
        except Invalid:
            return Refused("RECORD_NOT_AGGREGATABLE")


def draw_by_the_clock(palette: Palette) -> list[Set | Aggregate]:
    """Gives a time to each record, and then aggregates them by hours and minutes."""
    dice = palette.dice
    writes = [Set(key, encoded({"n": dice.randint(1, 9), "at": dice.choice(TIMES)})) for key in palette.keys]
    fields = [f"at:{period}{dice.choice(ZONES)}" for period in CLOCKS]
    measures = ("$sum", "n"), (dice.choice(("$min", "$max")), dice.choice(fields))
    return [*writes, *(Aggregate(Question(measures, (each,), dice.chance(0.8)), b"") for each in fields)]
