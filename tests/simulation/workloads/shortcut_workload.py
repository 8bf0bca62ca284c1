"""Queries that several indexes of the documents can serve, while those are built, rebuilt and dropped (P19).

The checkers know nothing of the leaders' ways, because no way may change an answer.
"""

import asyncio
from collections.abc import Iterator
from functools import partial
from typing import Any

from ringhold import AggregateGroup, Incomplete, RingholdError
from ringhold.api.client._core.query_pages import criteria_of
from ringhold.api.proto.ringhold.v1.queries_pb2 import AggregateRequest
from ringhold.core.language.aggregates.notation import NamedAggregation
from ringhold.core.language.aggregates.results import Report

from ..checkers.aggregate_checker import Summing
from ..checkers.index_ledger import KEYS, Ledger
from ..checkers.index_model import Definition, object_in
from ..world.simulator import Simulator
from .document_workload import GRADES, TEXTS, DocumentClient, IndexAdministrator
from .planned_queries import PlannedQuery
from .swarm import Draw

ORDERS = b"order/"

RIVAL_DEFINITIONS = {
    "by_city": (Definition(ORDERS, ("city",)), Definition(ORDERS, ("city",)), Definition(ORDERS, ("city", "grade"))),
    "by_grade": (
        Definition(ORDERS, ("grade",)),
        Definition(b"", ("grade",)),
        Definition(ORDERS, ("grade",), filter='{"city":"a"}'),
    ),
    "by_tags": (Definition(ORDERS, ("tags",)), Definition(b"", ("tags", "grade"))),
    "by_zip": (
        Definition(b"", ("address.zip",)),
        Definition(ORDERS, ("address.zip",)),
        Definition(b"order/{0}", ("address.zip",)),
    ),
}
"""The definitions that each name may have. A run begins with the first."""

WORD_DEFINITIONS = {
    "by_words": (
        Definition(ORDERS, ("tags:words",)),
        Definition(b"", ("tags:words", "grade")),
        Definition(ORDERS, ("city", "tags:words")),
    )
}


def rival_definitions(draw: Draw) -> dict[str, tuple[Definition, ...]]:
    return RIVAL_DEFINITIONS | (WORD_DEFINITIONS if draw.has("words") else {})


EXTREMES = NamedAggregation.parse({"low": {"$min": "grade"}, "high": {"$max": "grade"}}, [], skip_invalid=False)


class RivalAdministrator(IndexAdministrator):
    """Changes the indexes of `RIVAL_DEFINITIONS`."""

    def __init__(self, name: str, simulator: Simulator, ledger: Ledger, draw: Draw) -> None:
        super().__init__(name, simulator, ledger, draw)
        self.names = tuple(rival_definitions(draw))
        self._kinds = {self._administer: 1}

    @property
    def _rebuilds(self) -> bool:
        return True

    def new_definition(self, name: str) -> Definition:
        return self._rng.choice(rival_definitions(self._draw)[name])


class ShortcutClient(DocumentClient):
    """Its filters have conditions for several indexes. No other workload writes under their prefix."""

    def __init__(self, name: str, simulator: Simulator, ledger: Ledger, draw: Draw) -> None:
        super().__init__(name, simulator, ledger, draw)
        uses = {
            self._read_explained: 2,
            self._read_slowly: 1,
            partial(self._read_by_shares, page_size=2): 3,
            self._sort: 3,
            self._count: 2,
            self._sum: 1,
            self.find_extremes: 1,
            self._delete_matches_of: 0.5 * draw.has("deletes_by_query"),
            self._patch_matches_of: 0.5 * draw.has("patches"),
        }
        self._kinds = {partial(self._use, use): weight for use, weight in uses.items()} | {self._use_entries: 2}

    def _condition(self, path: str) -> Any:
        values = GRADES if path == "grade" else TEXTS
        low, high = sorted(self._rng.sample(values, 2))
        one, some = self._rng.choice(values), {"$in": self._rng.sample(values, 3)}
        conditions = (one, one, one, some, some, {"$gte": low}, {"$gte": low, "$lt": high}, {"$ne": one})
        return self._rng.choice(conditions)

    async def _use(self, use: Any) -> None:
        rng = self._rng
        first, second, third = (
            {it: self._condition(it)} for it in rng.sample(("city", "grade", "tags", "address.zip"), 3)
        )
        equalities = {path: rng.choice(TEXTS) for path in rng.sample(("city", "tags", "address.zip"), 2)}
        either = {"$or": [second, rng.choice((third, third, {"day": "2024-02-28"}))]}
        wanted = rng.choice((first | second, first | second, equalities, first | either))
        if self._draw.has("words") and rng.random() < 0.5:
            search = {"tags": {"$words": rng.choice(("a", "B", "\u00dc", "a b", "b, u\u0308"))}}
            wanted = rng.choice(
                (search, first | search, {"city": rng.choice(TEXTS)} | search, {"$or": [search, first]})
            )
        hash_tag = str(rng.choice(self._tags)) if rng.random() < 0.15 else None
        await use(PlannedQuery(wanted, ORDERS, None, hash_tag))

    async def _use_entries(self) -> None:
        """A filter that the entries of one index can prove."""
        low, high = sorted(self._rng.sample(GRADES, 2))
        grades, city = {"grade": {"$gte": low, "$lte": high}}, {"city": self._rng.choice(TEXTS)}
        await self._count(PlannedQuery(self._rng.choice((grades, city | grades)), ORDERS, None, None))
        await self.find_extremes(PlannedQuery(self._rng.choice(({}, grades, city, city | grades)), ORDERS, None, None))

    async def _read_slowly(self, query: PlannedQuery) -> None:
        """Only a first page renews the gateway's catalog, so later ones may name rivals that are gone."""
        await self._read_explained(query, 1, partial(asyncio.sleep, self._rng.uniform(0, 0.2)))

    async def _sort(self, query: PlannedQuery) -> None:
        order = self._rng.choice((("-grade",), ("-grade", "write"), ("grade",)))
        has_grade = {"grade": {"$ne": None}} if order == ("grade",) else {}
        wanted = self._rng.choice((query.filter, {"city": {"$in": list(TEXTS[1:])}})) | has_grade
        await self._read_explained(query._replace(filter=wanted, order_by=order, offset=self._rng.choice((0, 0, 2))))

    async def _sum(self, query: PlannedQuery) -> None:
        await self._aggregate_by_write(Summing.of(query.filter, query.prefix, (query.hash_tag or "").encode()))

    async def _patch_matches_of(self, query: PlannedQuery) -> None:
        await self._patch_cities(ORDERS, {path: each for path, each in query.filter.items() if path != "city"})

    async def find_extremes(self, query: PlannedQuery) -> None:
        criteria = criteria_of(query.filter, query.prefix, query.hash_tag, allow_scan=True)
        began, request = self._now, AggregateRequest(criteria=criteria, aggregation=EXTREMES.aggregation.message())
        result = await self._aggregate_pages(request, Report(EXTREMES, groups_max=1))
        if not isinstance(result, RingholdError):
            self._report(query, self._problems_of_extremes(query, began, result.total))
        elif "is not a JSON object" not in result.message or not self._has_selected_no_object(query, began):
            self._check_failure(result, Incomplete)

    def _has_selected_no_object(self, query: PlannedQuery, began: float) -> bool:
        values = [(key, each.value) for key in KEYS for each in self._ledger.records_since(key, began)]
        return any(query.selects(key, value) and object_in(value) is None for key, value in values)

    def _problems_of_extremes(self, query: PlannedQuery, began: float, total: AggregateGroup) -> Iterator[str]:
        """Each is the grade of a match during the call, and no record that has matched throughout was always beyond."""
        certain, possible = query.matching_keys(self._ledger, began)
        grades = {}
        for key in possible:
            values = [each.value for each in self._ledger.records_since(key, began) if query.selects(key, each.value)]
            grades[key] = {(object_in(each) or {}).get("grade") for each in values}
        graded = [grades[key] for key in certain if None not in grades[key]]
        if not len(certain) <= total.count <= len(possible):
            yield f"it counts {total.count}, not {len(certain)} to {len(possible)}"
        if not len(graded) <= total.counts["low"] <= sum(each != {None} for each in grades.values()):
            yield f"it counts {total.counts['low']} grades among {grades}"
        low, high = total["low"], total["high"]
        if low is None or high is None:
            is_right = low is high and not total.counts["low"]
        else:
            exist = {low, high} <= set().union(*grades.values())
            is_right = exist and all(low <= max(each) and high >= min(each) for each in graded)
        if not is_right:
            yield f"the extremes of {grades} are not {low} and {high}"
