"""The calls of `query`, for which the cluster chooses the index. The model only scans (P19)."""

import json
from dataclasses import dataclass
from random import Random
from typing import Any, Self

from simulation.checkers.index_model import Definition

from . import filters
from .calls import Session
from .query_calls import CreateIndex, ListIndexes, QuietQuery
from .record_calls import MUTATIONS
from .reference import Model, Refused, derived, rank
from .worlds import PREFIXES, Dice, Palette, World

INDEXED_CONDITIONS = (
    {"u": "a"},
    {"u": "b", "n": 2},
    {"u": {"$in": ["a", "ab", 1]}, "n": {"$gt": 1}},
    {"u": "a", "n": None},
    {"n": {"$gte": 1, "$lt": 2.5}},
    {"t": {"$in": ["a", "b"]}},
    {"o.x": 2, "o.y": "a"},
    {"o": {"$elemMatch": {"x": 1, "y": "a"}}},
)
"""Some of the DEFINITIONS serve each of them."""


async def read_pages(query: Any, size: int) -> list[Any]:
    """All results, by a new iterator for each `size` of them. The last two pages must also follow each other back."""
    pages, token = [], None
    while len(pages) < 100:  # more than any query has, so that one without an end fails
        results = query(limit=size, page_token=token)
        pages.append([(record.key, record) async for record in results])
        if (token := results.next_page_token) is None:
            break
    if len(pages) > 1:
        earlier = query(limit=size, page_token=results.previous_page_token)
        pages[-2] = [(record.key, record) async for record in earlier]
    return [each for page in pages for each in page]


@dataclass(frozen=True, repr=False)
class PlannedQuery(QuietQuery):
    weight = 2

    filter: str
    prefix: bytes
    size: int
    hash_tag: bytes | None = None

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        dice = palette.dice
        parts = dice.few([dice.choice(INDEXED_CONDITIONS), filters.draw_filter(dice)], 1, 2)
        own = Dice(json.dumps(parts))  # so that recorded seeds keep their draws
        if own.chance(0.4):
            parts[0] = {"$or": [parts[0], *own.few(INDEXED_CONDITIONS, 1, 2)]}
        elif own.chance(0.1):
            parts.append({"u": {"$in": ["a", "b", *range(300)]}})
        return cls(json.dumps({"$and": parts}), dice.choice(PREFIXES), dice.choice((1, 2, 20)), dice.maybe(0.1, [b"a"]))

    async def send(self, session: Session) -> Any:
        def query(**paging: Any) -> Any:
            options = {"prefix": self.prefix, "hash_tag": self.hash_tag, "allow_scan": True}
            return session.client.query(self.filter, **options, **paging)

        return sorted(await read_pages(query, self.size), key=lambda each: each[0]), await query().count()

    def expect(self, model: Model, world: World) -> Any:
        keys = [
            key
            for key, record in sorted(model.records.items())
            if key.startswith(self.prefix)
            and (self.hash_tag is None or b"{%s}" % self.hash_tag in key)
            and filters.matches(self.filter, record.value)
        ]
        return tuple((key, model.get(key)) for key in keys), len(keys)


@dataclass(frozen=True, repr=False)
class OrderedQuery(QuietQuery):
    """Several values of `u` in the order of `n`, which an index on both gives, or else a sort."""

    values: tuple[str, ...]
    order: str
    size: int
    offset: int = 0
    is_mixed: bool = False
    """Then `u` follows in the other direction."""

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        dice = palette.dice
        drawn = tuple(dice.few(("a", "ab", "b"), 1, 3)), dice.choice(("n", "-n")), dice.choice((1, 2, 20))
        own = Random(repr(drawn))  # so that recorded seeds keep their draws
        return cls(*drawn, offset=own.choice((0, 0, 1, 2)), is_mixed=own.random() < 0.3)

    @property
    def filter(self) -> dict[str, Any]:
        return {"u": {"$in": list(self.values)}}

    async def send(self, session: Session) -> Any:
        def query(**paging: Any) -> Any:
            order = [self.order, *["u" if self.order == "-n" else "-u"] * self.is_mixed]
            options = {"prefix": "r/", "order_by": order, "offset": self.offset, "allow_scan": True}
            return session.client.query(self.filter, **options, **paging)

        return await read_pages(query, self.size)

    def expect(self, model: Model, world: World) -> Any:
        wanted, places = set(map(rank, self.values)), []
        for key, record in model.records.items():
            if key.startswith(b"r/") and filters.matches(self.filter, record.value):
                if (rows := derived(Definition(b"", ("u", "n")), key, record.value)) is None:
                    raise Refused("RECORD_NOT_SORTABLE")
                places += [(n, -sorted(wanted).index(u) * self.is_mixed, key) for u, n in rows if u in wanted]
        # Ties follow the direction in which the index is read.
        is_mirrored = not self.is_mixed and any(it.fields[1:] == ("-n",) for it in model.definitions.values())
        places.sort(key=lambda each: each[-1], reverse=(self.order == "-n") != is_mirrored)
        places.sort(key=lambda each: each[:-1], reverse=self.order == "-n")
        keys = list(dict.fromkeys(key for *_, key in places))
        return tuple((key, model.get(key)) for key in keys[self.offset :])


def draw_with_rivals(world: World) -> list[QuietQuery]:
    """Two indexes, and queries that both serve. Random calls seldom bring these together."""
    if not world.forces_ways:
        return []
    dice = Dice(f"rivals {world.seed}")
    calls: list[QuietQuery] = [CreateIndex(name, Definition(b"", (name,))) for name in ("u", "n")]
    for _ in range(3):
        texts = dice.choice(("a", "ab", {"$in": ["a", "ab", "b"]}, {"$gte": "a", "$lt": "b"}))
        numbers = dice.choice((2, {"$in": [1, 2, "2"]}, {"$gt": -1, "$lte": 2.5}))
        calls.append(PlannedQuery(json.dumps({"u": texts, "n": numbers}), dice.choice(PREFIXES), dice.choice((1, 20))))
    return calls


def draw_searches(palette: Palette) -> list[QuietQuery]:
    """An index with `:words`, and searches between writes. It is the last index, because no lookup may name it."""
    dice = palette.dice
    if not dice.chance(0.3):
        return []
    fields = dice.choice((("t:words",), ("u:words",), ("u", "t:words"), ("t:words", "-n"), ("o.x:words",)))
    path = next(each for each in fields if ":" in each).removesuffix(":words")
    calls = [CreateIndex("w", Definition(dice.choice((b"", b"r/")), fields))]
    for _ in range(3):
        wanted = {"u": dice.choice(("a", "b"))} if "u" in fields else {}
        wanted[path] = {"$words": dice.choice(filters.SEARCHES)}
        search = PlannedQuery(json.dumps(wanted), dice.choice(PREFIXES), dice.choice((1, 20)))
        calls += [palette.one_of(MUTATIONS), search]
    return [*calls, ListIndexes()]


PLANNED_CALLS = (PlannedQuery, OrderedQuery)
