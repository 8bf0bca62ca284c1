"""Extracts the part of a condition that an index can serve. Only by that part may a query miss a record (P21).

The reason is that `check` must list every record that a query misses, and it only compares objects with their index
entries. Entries say nothing about the length, the order or the type of a list, and an empty list has none.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from ringhold.core.language.filters.parsing import COMPILED
from ringhold.core.language.filters.parsing import CONVERSIONS as EXTENDED_JSON

from ..queries.conditions import ARRAYS, ORDERS, has_operators, tests_the_element
from ..schema.descriptors import Written
from .definitions import WORDS

NARROWING = frozenset({"$eq", "$in", "$all", "$prefix", "$elemMatch", "$regex", COMPILED, *ORDERS})
"""The operators that an index without `:words` can serve."""


class IndexedPaths(NamedTuple):
    """The fields of an index with the names of a model, and the stored strings that its filter may have.

    A `:words` field keeps that suffix, here and in `narrowed_paths`, because it serves other conditions than its path.
    """

    fields: Sequence[str]
    filters: Sequence[str]


class IndexedParts:
    """Reduces conditions to what the `indexes` of a query can serve. `paths` are the fields of those indexes."""

    def __init__(self, indexes: Sequence[IndexedPaths]) -> None:
        self.paths = {path for each in indexes for path in each.fields}
        self._with_nulls = {path for each in indexes for path in each.fields[1:]}  # only later fields have null entries

    def of(self, path: str, condition: Any) -> Written:
        """The operators of a condition that an index can serve. They follow from it, and may be all of it."""
        parts = (self._of_operator(path, *each) for each in operators_of(condition).items())
        return {name: argument for part in parts for name, argument in part.items()}

    def _of_operator(self, path: str, name: str, argument: Any) -> Written:
        if name == "$elemMatch":
            of_elements = self.of if tests_the_element(argument) else self._of_members
            return {name: inner} if (inner := of_elements(path, argument)) else {}
        if name == "$all":
            parts = [(each, self.of(path, each)) for each in argument]
            kept = [part if has_operators(each) else each for each, part in parts if part]
            return {name: kept} if kept else {}
        if name == "$words":
            return {name: argument} if path + WORDS in self.paths else {}
        if path not in self.paths or _tests_shape(name, argument):
            return {}
        if name == "$exists":
            return {name: argument} if not argument and path in self._with_nulls else {}
        if path not in self._with_nulls and any(each is None for each in _operands(name, argument)):
            return {}
        return {name: argument} if name in NARROWING or name == "$options" else {}

    def _of_members(self, array: str, given: Mapping[str, Any]) -> Written:
        """The indexed part of a filter on the objects in an array."""
        kept: Written = {}
        for name, condition in given.items():
            if name in ("$and", "$or"):
                parts = [part for each in condition if (part := self._of_members(array, each))]
                if parts and (name == "$and" or len(parts) == len(condition)):
                    kept[name] = parts
            elif part := self.of(f"{array}.{name}", condition):
                kept[name] = condition if part == operators_of(condition) else part
        return kept


def operators_of(condition: Any) -> Written:
    return dict(condition) if has_operators(condition) else {"$eq": condition}


def _operands(name: str, argument: Any) -> Any:
    return argument if name in ("$in", "$nin", "$all") else [argument]


def _tests_shape(name: str, argument: Any) -> bool:
    """Whether an operator speaks of a whole list or object, or of a type."""
    return name in ("$size", "$type") or (name != COMPILED and any(map(_is_composite, _operands(name, argument))))


def _is_composite(operand: Any) -> bool:
    if has_operators(operand):
        return any(_tests_shape(*each) for each in operand.items())
    return isinstance(operand, ARRAYS) or (isinstance(operand, Mapping) and operand.keys().isdisjoint(EXTENDED_JSON))


def conditions_in(given: Mapping[str, Any]) -> Iterator[tuple[str, Any]]:
    for name, condition in given.items():
        if name in ("$and", "$or"):
            for part in condition:
                yield from conditions_in(part)
        else:
            yield name, condition


def tested_paths(given: Mapping[str, Any]) -> Iterator[str]:
    """The fields that have a condition, without those inside `$elemMatch`."""
    return (name for name, _ in conditions_in(given))


def narrowed_paths(given: Mapping[str, Any]) -> Iterator[str]:
    """The fields whose conditions the first field of an index may serve."""
    for name, condition in conditions_in(given):
        operators = operators_of(condition)
        if any(operators.get(each) is not None for each in NARROWING) and None not in operators.get("$in", ()):
            yield name
        for inner in (operators, *filter(has_operators, operators.get("$all", ()))):
            if "$words" in inner or "$words" in inner.get("$elemMatch", {}):
                yield name + WORDS
            yield from (f"{name}.{each}" for each in narrowed_paths(inner.get("$elemMatch", {})))


def is_searched(fields: Iterable[str], narrowed: Collection[str]) -> bool:
    """Whether a filter searches the `:words` field of an index, if that has one. Otherwise the index can't serve."""
    return all(each in narrowed for each in fields if each.endswith(WORDS))


def paths_with_none(given: Mapping[str, Any]) -> Iterator[str]:
    """The fields whose conditions select None. An index has entries for that in all fields but its first."""
    for name, condition in conditions_in(given):
        operators = operators_of(condition)
        if operators.get("$eq", True) is None or None in operators.get("$in", ()) or not operators.get("$exists", True):
            yield name


def suggested_fields(given: Mapping[str, Any], operators: Collection[str]) -> Iterator[str]:
    """Yields the index fields that would serve the filter's required conditions with one of these operators."""
    for path, condition in given.items():
        if path == "$and":
            for part in condition:
                yield from suggested_fields(part, operators)
        elif "$words" in operators and "$words" in operators_of(condition):
            yield path + WORDS
        elif not path.startswith("$"):
            served = IndexedParts([IndexedPaths([path], [])]).of(path, condition)
            operands = [each for name in served if name in operators for each in _operands(name, served[name])]
            if operands and not any(map(has_operators, operands)):
                is_caseless = any(isinstance(each, Mapping) and "$caseless" in each for each in operands)
                yield f"{path}:caseless" if is_caseless else path


def paths_without_none(given: Mapping[str, Any]) -> Iterator[str]:
    """The fields for which a filter requires `$ne: None`."""
    for name, condition in given.items():
        if name == "$and":
            for part in condition:
                yield from paths_without_none(part)
        elif operators_of(condition).get("$ne", True) is None:
            yield name
