"""The aggregate as a call of the model test."""

import json
from dataclasses import dataclass
from typing import Any, Self

from .aggregates import Invalid, Question
from .calls import Session
from .filters import matches, maybe_filter
from .query_calls import QuietQuery
from .reference import Model, Refused
from .worlds import INDEX_VALUES, PREFIXES, Palette, World


@dataclass(frozen=True, repr=False)
class Aggregate(QuietQuery):
    """It may always scan, so it has the same answer whichever indexes exist (P19)."""

    weight = 1.5

    question: Question
    prefix: bytes
    filter: str | None = None
    hash_tag: bytes | None = None

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        dice = palette.dice
        indexed = json.dumps({dice.choice("unt"): {"$in": dice.few(INDEX_VALUES, 1, 5)}})
        wanted = indexed if dice.chance(0.4) else maybe_filter(dice)
        return cls(Question.draw(dice), dice.choice(PREFIXES), wanted, dice.maybe(0.15, (b"a", b"b")))

    async def send(self, session: Session) -> Any:
        selection = {"filter": self.filter, "prefix": self.prefix, "hash_tag": self.hash_tag, "allow_scan": True}
        return repr(self.question.shown(await session.client.aggregate(**self.question.arguments(), **selection)))

    def expect(self, model: Model, world: World) -> Any:
        values = [
            record.value
            for key, record in model.records.items()
            if key.startswith(self.prefix) and (self.hash_tag is None or b"{%s}" % self.hash_tag in key)
        ]
        try:
            return repr(self.question.answer(each for each in values if matches(self.filter, each)))
        except Invalid:
            return Refused("RECORD_NOT_AGGREGATABLE")
