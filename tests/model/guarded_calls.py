"""A transaction whose function queries one shard or all. It may overlap with any other write."""

import json
from dataclasses import dataclass
from typing import Any, Self

from . import filters
from .calls import Call, Session
from .planned_calls import INDEXED_CONDITIONS
from .record_calls import Delete, Set
from .reference import Model
from .worlds import Palette, World

SCOPES = ((b"r/", None), (b"", None), (b"r/{a}", None), (b"r/{b}", None), (b"r/", b"a"), (b"", b"a"))
"""Prefixes, each with a hash tag."""


@dataclass(frozen=True, repr=False)
class Tally(Call):
    """Sets or deletes `written`, and then stores under `target` how many records match."""

    seconds_max = 5.0  # it pauses after conflicts

    filter: str
    prefix: bytes
    hash_tag: bytes | None
    written: bytes
    value: bytes | None
    target: bytes

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        dice = palette.dice
        wanted = dice.choice([{}, dice.choice(INDEXED_CONDITIONS), filters.draw_filter(dice)])
        written, target = dice.sample(palette.keys, 2)
        value = palette.value() if dice.chance(0.8) else None
        return cls(json.dumps(wanted), *dice.choice(SCOPES), written, value, target)

    async def send(self, session: Session) -> Any:
        async def tally(transaction: Any) -> list[tuple[bytes, bytes]]:
            if self.value is None:
                transaction.delete(self.written)
            else:
                transaction.set(self.written, self.value)
            matches = transaction.query(self.filter, prefix=self.prefix, hash_tag=self.hash_tag, allow_scan=True)
            found = sorted([(each.key, each.value) async for each in matches])
            transaction.set(self.target, b"%d" % len(found))
            return found

        return await session.client.transaction(tally)

    def expect(self, model: Model, world: World) -> Any:
        (Delete(self.written) if self.value is None else Set(self.written, self.value)).expect(model, world)
        found = tuple(
            (key, record.value)
            for key, record in sorted(model.records.items())
            if key.startswith(self.prefix)
            and (self.hash_tag is None or b"{%s}" % self.hash_tag in key)
            and filters.matches(self.filter, record.value)
        )
        Set(self.target, b"%d" % len(found)).expect(model, world)
        return found
