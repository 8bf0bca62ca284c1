"""Answers queries in plain Python, and works out how many records the best index needs for each."""

import operator
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from .workload import INDEXES, Filter, Query, Ticket

OPERATORS = {
    "$eq": lambda value, operand: operand in value if isinstance(value, list) else value == operand,
    "$ne": operator.ne,
    "$gte": operator.ge,
    "$lt": operator.lt,
    "$in": lambda value, operand: value in operand,
    "$nin": lambda value, operand: value not in operand,
}


class Case(NamedTuple):
    """A query with its right result, and the number of records that its best index needs."""

    query: Query
    result: Any
    needed: int


def operators_in(condition: Any) -> dict[str, Any]:
    return condition if isinstance(condition, dict) else {"$eq": condition}


class Model:
    """The tickets by `created`. Writes change them, so cases must run in the order in which they were made."""

    def __init__(self, tickets: Sequence[Ticket]) -> None:
        self.tickets = dict(enumerate(tickets))
        self._selected: dict[tuple[str, str, Any], set[int]] = {}

    def case(self, query: Query) -> Case:
        found = [self.tickets[each] for each in sorted(self.matching(query.filter))]
        needed = self._needed(query)
        return Case(query, self._apply(query, found), needed)

    def matching(self, wanted: Filter) -> set[int]:
        selections = []
        for field, condition in wanted.items():
            if field == "$or":
                selections.append(set().union(*map(self.matching, condition)))
                continue
            for name, operand in operators_in(condition).items():
                tests = [("$eq", each) for each in operand] if name == "$all" else [(name, operand)]
                selections += [self._select(field, *test) for test in tests]
        return set(self.tickets).intersection(*selections)

    def _select(self, field: str, name: str, operand: Any) -> set[int]:
        """The cache stays right, because patches change no field that a filter tests."""
        key = field, name, (operand := frozenset(operand) if isinstance(operand, list) else operand)
        if key not in self._selected:
            test = OPERATORS[name]
            self._selected[key] = {at for at, each in self.tickets.items() if test(each[field], operand)}
        return self._selected[key]

    def _apply(self, query: Query, found: list[Ticket]) -> Any:
        match query.action:
            case "find" if query.limit:
                return sorted(found, key=lambda each: -each[query.field])[query.offset :][: query.limit]
            case "find":
                return found
            case "min" | "max":
                return {"min": min, "max": max}[query.action](each[query.field] for each in found)
            case "sums":
                sums = Counter()
                for each in found:
                    sums[each[query.field]] += each["total"]
                return dict(sums)
            case "patch":
                self.tickets |= {each["created"]: each | {"edits": each["edits"] + 1} for each in found}
            case "delete":
                for each in found:
                    del self.tickets[each["created"]]
        return len(found)

    def _needed(self, query: Query) -> int:
        """The least of a scan, each index, and the union of the best indexes for the branches of an `$or`."""
        costs = [len(self.tickets)]
        for index in INDEXES[query.table]:
            costs += self._costs_in(index, query)
        if branches := query.filter.get("$or"):
            others = {field: each for field, each in query.filter.items() if field != "$or"}
            costs.append(sum(self._needed(query._replace(filter=others | each)) for each in branches))
        return min(costs)

    def _costs_in(self, index: Sequence[str], query: Query) -> Iterator[int]:
        """An index serves values for its leading fields, and then any condition or the order of the next field."""
        bounds, next_field = {}, None
        for field in index:
            names = operators_in(query.filter[field]).keys() if field in query.filter else ()
            if "$all" in names:
                yield from (len(self.matching(bounds | {field: each})) for each in query.filter[field]["$all"])
                return
            if names:
                bounds[field] = query.filter[field]
            if not {"$eq", "$in"}.intersection(names):
                next_field = field
                break
        if bounds:
            yield len(self.matching(bounds))
        if query.limit and next_field == query.field:
            matches, wanted = self.matching(query.filter), query.offset + query.limit
            values = sorted((self.tickets[each][query.field] for each in matches), reverse=True)
            if len(values) >= wanted:
                yield sum(self.tickets[each][query.field] >= values[wanted - 1] for each in self.matching(bounds))
