"""Scripts in which a leader meets an index that it must not read in place of the planned one (P19)."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from itertools import batched
from typing import Any

from ringhold.core.wire.declared_indexes import rebuild_request

from ..checkers.index_ledger import KEYS
from ..checkers.index_model import Definition
from .document_workload import BATCH_MAX, GRADES
from .mixed_run import MixedRun, MixedScript
from .planned_queries import PlannedQuery
from .shortcut_workload import ORDERS, ShortcutClient
from .swarm import Draw

REPETITIONS = 4
"""Leaders draw their ways at random."""

FIRST_PAGES_S = 0.1

CITY, GRADE, TAGS = (Definition(ORDERS, (field,)) for field in ("city", "grade", "tags"))
IN_CITY = {"city": "a", "grade": {"$gte": 1}}
"""Its plan reads the index of the city."""


def draw_for_shortcuts(seed: int) -> Draw:
    return Draw.only(seed, "documents", "forced_ways", "late_steps", limits=["pages"], faults_s=0)


class Shop:
    """Documents that no one else writes, so that the checkers know each answer exactly."""

    def __init__(self, run: MixedRun) -> None:
        self.documents = run.activities["documents"]
        self.administrator = self.documents.administrator
        self.searcher = ShortcutClient("searcher", run.simulator, run.ledgers.documents, run.draw)
        self.searcher._settings = self.administrator._settings

    async def fill(self) -> None:
        def fields(number: int) -> dict[str, Any]:
            tags = ["", "b"] if number % 5 == 0 else ["a"]
            return {
                "city": "aab"[number % 3],
                "grade": GRADES[number // 3 % len(GRADES)],
                "tags": tags,
                "n": number % 2,
            }

        for some in batched(enumerate(KEYS), BATCH_MAX, strict=False):
            await self.administrator._send_batch([self.administrator._set_of(key, fields(at)) for at, key in some])

    async def build(self, **definitions: Definition) -> None:
        for name, definition in definitions.items():
            await self.administrator.create(name, definition)
        await self.documents.wait_for_builds()

    async def ask(self, wanted: Mapping[str, Any], *order: str) -> None:
        for _ in range(REPETITIONS):
            await self.searcher._read_explained(PlannedQuery(dict(wanted), ORDERS, order or None, None))

    async def ask_while_building(self, definitions: Mapping[str, Definition], wanted: Any, *order: str) -> None:
        building = asyncio.ensure_future(self.build(**definitions))
        while not building.done():
            await self.ask(wanted, *order)
            await asyncio.sleep(0.02)
        await building

    async def read_across(self, change: Awaitable[Any], wanted: Any) -> None:
        """Queries begin before the change, and go on during it or after it. Their gateways don't learn of it."""

        begun = asyncio.Event()

        async def change_later() -> None:
            await asyncio.sleep(FIRST_PAGES_S)
            begun.set()
            await change
            await self.documents.wait_for_builds()

        async def briefly() -> None:
            await begun.wait()
            await asyncio.sleep(self.searcher._rng.uniform(0, 0.05))

        changing, query = asyncio.ensure_future(change_later()), PlannedQuery(wanted, ORDERS, None, None)
        pauses = [briefly, briefly, lambda: changing] * REPETITIONS
        await asyncio.gather(*(self.searcher._read_explained(query, 1, pause) for pause in pauses))


def in_a_shop(story: Callable[[Shop], Awaitable[None]]) -> MixedScript:
    async def script(run: MixedRun) -> None:
        await run.start()
        await (shop := Shop(run)).fill()
        await shop.build(by_city=CITY)
        await story(shop)
        await run.finish()

    script.__name__ = story.__name__
    return script


@in_a_shop
async def rivals_are_built(shop: Shop) -> None:
    """A partition builds one after the other, so the partitions of a leader drift apart."""
    await shop.ask_while_building({"wide": GRADE._replace(prefix=b""), "by_grade": GRADE}, IN_CITY)


@in_a_shop
async def rival_is_replaced(shop: Shop) -> None:
    await shop.build(by_grade=GRADE)
    await shop.read_across(
        shop.administrator._change("by_grade", rebuild_request("by_grade", None, None, None)), IN_CITY
    )


@in_a_shop
async def rival_is_dropped(shop: Shop) -> None:
    await shop.build(by_grade=GRADE._replace(prefix=b""))
    await shop.read_across(shop.administrator.drop("by_grade"), IN_CITY)


@in_a_shop
async def rivals_lack_matches(shop: Shop) -> None:
    """One has a narrower prefix, one a filter, one arrays, and a branch has no index."""
    filtered = GRADE._replace(filter='{"n":1}')
    await shop.build(narrow=GRADE._replace(prefix=b"order/{0}"), filtered=filtered, by_tags=TAGS)
    await shop.ask(IN_CITY)
    await shop.ask(IN_CITY | {"n": 1})
    await shop.ask({"city": "a"}, "-grade")
    await shop.ask({"city": "a", "tags": {"$gte": "a", "$lt": "b"}})
    await shop.ask({"city": "a", "$or": [{"tags": "b"}, {"n": 0}]})


@in_a_shop
async def rivals_have_more_than_the_plan(shop: Shop) -> None:
    """They have the keys of users too, and the records of other cities."""
    await shop.build(by_grade=GRADE._replace(prefix=b""), by_tags=TAGS._replace(prefix=b""))
    await shop.ask(IN_CITY)
    await shop.ask({"city": "a", "tags": "a"})
    await shop.ask({"city": {"$in": ["a", "b"]}, "grade": {"$gte": 1}}, "city")


@in_a_shop
async def entries_prove_the_filter(shop: Shop) -> None:
    """These reads test no record, and the index of `n` has records with other grades."""
    await shop.build(filtered=GRADE._replace(filter='{"n":1}'), by_n=Definition(ORDERS, ("n",)))
    query = PlannedQuery({"grade": 1, "n": 1}, ORDERS, None, None)
    for _ in range(REPETITIONS):
        await shop.searcher._count(query)
        await shop.searcher.find_extremes(query)


@in_a_shop
async def sort_index_is_built(shop: Shop) -> None:
    """The index of `n` serves the filter, but does not give the order."""
    await shop.build(by_n=Definition(ORDERS, ("n",)))
    await shop.ask_while_building(
        {"by_grade": GRADE}, {"city": "a", "n": {"$gte": 0}, "grade": {"$ne": None}}, "-grade"
    )
