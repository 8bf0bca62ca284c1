"""Decides which partial indexes may serve a query, and adds their filters to what is sent to the nodes.

An index's filter is sent beside the widened conditions. So the query misses only the records that the index leaves out,
and those are the ones that `check` lists (P21).
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any

from ringhold.api.errors import InvalidRequest
from ringhold.core.language.filters.conditions import And, Condition, follows_from, paths_of
from ringhold.core.language.filters.parsing import parse_filter

from ..queries.conditions import ObjectTests, decoded_filter
from ..queries.filters import Translation, all_of, text_of
from ..schema.descriptors import NotStored, Written
from .indexed_parts import IndexedParts, IndexedPaths


@dataclass(frozen=True, slots=True)
class PartialFilters:
    """The filters (`texts`) of partial indexes, in a branch of a query where the `known` conditions hold."""

    model: type
    texts: Sequence[str] = ()
    known: frozenset[Condition] = frozenset()

    def entered(self, given: Mapping[str, Any]) -> tuple[list[str], "PartialFilters"]:
        """Adds a filter's conditions. Returns the index filters that now follow, and the state for its branches."""
        if not self.texts:
            return [], self
        known = set(self.known)
        for name, condition in _required(given):
            tests = ObjectTests(self.model)
            tests.of_filter({name: condition})
            if not tests.has_python_pattern:
                with suppress(NotStored):  # only the client tests it
                    known |= stored_conditions(Translation(self.model).of_filter({name: condition}))
        met = [each for each in self.texts if follows_from(known, parse_filter(each).root)]
        return met, replace(self, texts=[each for each in self.texts if each not in met], known=frozenset(known))

    def met_by(self, given: Mapping[str, Any]) -> Iterator[str]:
        """The index filters that follow from a filter, or from one of its branches."""
        met, inner = self.entered(given)
        yield from met
        for name, branches in _required(given):
            if name == "$or" and inner.texts:
                for branch in branches:
                    yield from inner.met_by(branch)

    def required_by(self, given: Mapping[str, Any]) -> set[str]:
        """The index filters that follow from a filter, or from each branch of one `$or`."""
        met, inner = self.entered(given)
        found = set(met)
        for name, branches in _required(given):
            if name == "$or" and inner.texts and branches:
                found |= set.intersection(*map(inner.required_by, branches))
        return found

    def add_no_condition_to(self, given: Mapping[str, Any]) -> bool:
        """Whether each index filter that follows from a filter or a branch only repeats its conditions."""
        met, inner = self.entered(given)
        branches = [each for name, parts in _required(given) if name == "$or" for each in parts]
        repeat = all(stored_conditions(dict(decoded_filter(each))) <= inner.known for each in met)
        return repeat and all(map(inner.add_no_condition_to, branches))

    def share_a_field_with(self, written: Written) -> bool:
        paths = {path for each in self.texts for path in paths_of(parse_filter(each).root)}
        return bool(paths) and any(paths & paths_of(each) for each in stored_conditions(written))


@dataclass(frozen=True, slots=True)
class IndexScope:
    """The `indexes` in a query's branch, whose matches have values at the `selected` paths and meet the filters `met`.

    Elsewhere an index may rightly lack a match, so `check` would not list a record that is missed by its fields.
    """

    filters: PartialFilters
    indexes: Sequence[IndexedPaths] = ()
    selected: frozenset[str] = frozenset()
    met: frozenset[str] = frozenset()

    def entered(self, given: Mapping[str, Any]) -> tuple[list[str], "IndexScope"]:
        """Adds a filter's conditions. Returns the index filters that now follow, and the scope of its branches."""
        texts, inner = self.filters.entered(given)
        firsts = {each.fields[0] for each in self.indexes} - self.selected  # first fields that are not yet selected
        selected = self.selected.union(each for each in firsts if _selects_by(each, given))
        return texts, IndexScope(inner, self.indexes, selected, self.met | self.filters.required_by(given))

    def indexed_part(self, path: str, condition: Any) -> Written:
        """The operators of a condition that an index which covers this branch can serve."""
        covering = [each for each in self.indexes if not each.filters or self.met.intersection(each.filters)]
        return IndexedParts([each for each in covering if each.fields[0] in self.selected]).of(path, condition)


def _selects_by(path: str, given: Mapping[str, Any]) -> bool:
    """Whether each match has an entry in an index that begins with the field."""
    first = IndexedParts([IndexedPaths([path], ())])
    return any(
        all(_selects_by(path, each) for each in condition) if name == "$or" else first.of(name, condition)
        for name, condition in _required(given)
    )


def with_filters(sent: Written, texts: Sequence[str]) -> Written:
    """Adds the filters that `sent` does not have yet."""
    for text in texts:
        if not follows_from(stored_conditions(sent), parse_filter(text).root):
            sent = all_of([sent, dict(decoded_filter(text))])
    return sent


def stored_conditions(written: Written) -> set[Condition]:
    """The conditions that a stored filter requires. Empty if it exceeds the limits, because it is then not sent."""
    try:
        root = parse_filter(text_of(written)).root
    except InvalidRequest:
        return set()
    return set(root.parts) if isinstance(root, And) else {root}


def _required(given: Mapping[str, Any]) -> Iterator[tuple[str, Any]]:
    for name, condition in given.items():
        if name == "$and":
            for part in condition:
                yield from _required(part)
        else:
            yield name, condition
