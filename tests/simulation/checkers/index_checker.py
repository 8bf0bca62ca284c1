"""Checks replicas (P15) and the answers to queries of declared indexes (P4, P5) against the ledger and the model.

Throughout a run, each undamaged replica must have exactly the model's entries in a ready index, and none in a dropped
index. All pages of a query or a count by value must be correct under one definition that was ready in every partition.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise, product
from math import inf
from typing import NamedTuple

from model import filters

from ringhold import Match
from ringhold.node.state.statemachine.catalog import DROPPED, DROPPING, NAME_TAKEN, READY, load_catalog
from ringhold.node.state.statemachine.contract import load_state
from ringhold.node.state.storage.engine import Engine

from .history import Pair
from .index_ledger import (
    EXPLICIT,
    GROUPS,
    KEYS,
    Ledger,
    Meaning,
    Meanings,
    RecordState,
    entries_in,
    group_of,
    meanings_in,
    must_be_refused,
)
from .index_model import Fields
from .stored_state import check_group, derived_entries, stored_records

UNIQUE_NAMES = ("email", "phones")
KEYS_OF_GROUP = {group: [key for key in KEYS if group_of(key) == group] for group in GROUPS}


def check_replica(ledger: Ledger, engine: Engine, group: int) -> Iterator[str]:
    """It has the ledger's records and catalog, each ready index is what the model derives, and no other has more."""
    index = load_state(engine, group).applied_index
    catalog, records, derived = (
        ledger.catalog_at(group, index),
        stored_records(engine, group),
        derived_entries(engine, group),
    )
    yield from check_group(engine, group)
    if (stored := meanings_in(load_catalog(engine, group))) != catalog:
        yield f"group {group} has the catalog {stored}, not {catalog}"
    for key in KEYS_OF_GROUP[group]:
        state, record = ledger.record_at(key, index), records.get(key)
        if record is None:
            if state.value is not None:
                yield f"{key!r} is missing"
            continue
        if (record.value, record.version, frozenset(record.indexes)) != (state.value, state.version, state.explicit):
            yield f"{key!r} is {record}, not {state}"
        if must_be_refused({name: each for name, each in catalog.items() if each.state == READY}, key, state):
            yield f"an index is ready although it can't take {key!r}: {state}, {catalog}"
        for name in sorted({*catalog, *(name for name, _ in derived[key])}):
            meaning, found = catalog.get(name, EXPLICIT), {value for each, value in derived[key] if each == name}
            has_entries = meaning.definition is not None and meaning.state not in (NAME_TAKEN, DROPPED)
            expected = set(entries_in(name, meaning, key, state)) if has_entries else set()
            if found != expected and (found or meaning.state == READY):
                yield f"{key!r} has the entries {sorted(found)} in {name}, not {sorted(expected)}: {meaning}"


class Selection(NamedTuple):
    """Entries of an index by their first field: `texts`, or those from `start` to before `end`, or all."""

    name: str
    texts: tuple[str, ...] = ()
    start: str | None = None
    end: str | None = None

    def entries(self, meaning: Meaning, key: bytes, state: RecordState) -> dict[bytes, Fields]:
        entries = entries_in(self.name, meaning, key, state)
        wanted = self
        if (definition := meaning.definition) and meaning.state not in (NAME_TAKEN, DROPPED):
            start, end, *texts = (definition.read(0, each) for each in (self.start, self.end, *self.texts))
            wanted = Selection(self.name, tuple(texts), start, end)
        return {value: fields for value, fields in entries.items() if wanted._selects(fields[0])}

    def _selects(self, first: object) -> bool:
        if self.start is not None:
            return isinstance(first, str) and self.start <= first < self.end
        return not self.texts or first in self.texts


@dataclass(frozen=True, slots=True)
class IndexQuery:
    """The matches of the first selection, among the records that have an entry in each of the others.

    With a `filter`, which is JSON text, their values must also match that.
    """

    selections: tuple[Selection, ...]
    descending: bool = False
    filter: str | None = None

    def entries(self, meanings: Meanings, key: bytes, state: RecordState) -> dict[bytes, Fields]:
        first, *others = (each.entries(meanings[each.name], key, state) for each in self.selections)
        return first if first and all(others) and filters.matches(self.filter, state.value) else {}

    @property
    def is_lookup(self) -> bool:
        """Whether it may go through a claim."""
        return self.selections[0].name in UNIQUE_NAMES and len(self.selections[0].texts) == 1

    def is_before(self, left: Pair, right: Pair) -> bool:
        return left > right if self.descending else left < right


@dataclass(frozen=True, slots=True, kw_only=True)
class FilteredScan(IndexQuery):
    """The records under a prefix that match a filter, as the matches of an index with one empty value."""

    prefix: bytes
    selections: tuple[Selection, ...] = ()
    is_lookup = False

    def entries(self, meanings: Meanings, key: bytes, state: RecordState) -> dict[bytes, Fields]:
        is_match = state.value is not None and key.startswith(self.prefix) and filters.matches(self.filter, state.value)
        return {b"": (None,)} if is_match else {}


def agreed_meanings(ledger: Ledger, query: IndexQuery, moment: float) -> list[Meanings]:
    """The ways to read the names of a query that every partition has allowed at some time since a moment."""
    names = [each.name for each in query.selections]
    allowed = lookup_meanings if query.is_lookup else common_meanings
    usable = (
        sorted(each for each in allowed(ledger, name, moment) if each == EXPLICIT or each.state == READY)
        for name in names
    )
    return [dict(zip(names, meanings, strict=True)) for meanings in product(*usable)]


def common_meanings(ledger: Ledger, name: str, moment: float) -> set[Meaning]:
    return set.intersection(*(ledger.meanings_since(group, name, moment) for group in GROUPS))


def lookup_meanings(ledger: Ledger, name: str, moment: float) -> set[Meaning]:
    """A lookup asks too few partitions to notice a drop or a creation that is under way. It is before it, or after."""
    present = set.union(*(ledger.meanings_since(group, name, moment) for group in GROUPS))
    allowed = common_meanings(ledger, name, moment)
    if EXPLICIT in present or any(each.state == DROPPING for each in present):
        allowed |= {EXPLICIT, *(present & common_meanings(ledger, name, -inf))}
    return allowed


def is_steady(ledger: Ledger, query: IndexQuery, moment: float) -> bool:
    """Whether its indexes have been usable, and the same in all partitions, since a moment."""
    return bool(agreed_meanings(ledger, query, moment)) and all(
        len(ledger.meanings_since(group, each.name, moment)) == 1 for group in GROUPS for each in query.selections
    )


def is_always_ready(ledger: Ledger, query: IndexQuery, moment: float) -> bool:
    """Whether at most a rebuild has happened to its indexes since a moment."""
    states = (
        {meaning.state for group in GROUPS for meaning in ledger.meanings_since(group, each.name, moment)}
        for each in query.selections
    )
    return all(each in ({READY}, {EXPLICIT.state}) for each in states)


class Expected(NamedTuple):
    """The matches that have existed during a whole call, and at some moment of it, with their first fields."""

    certain: dict[Pair, object]
    possible: dict[Pair, object]
    records: set[tuple[Pair, bytes, int]]


def expected_matches(ledger: Ledger, query: IndexQuery, meanings: Meanings, moment: float) -> Expected:
    expected = Expected({}, {}, set())
    for key in KEYS:
        states = ledger.records_since(key, moment)
        entries = [query.entries(meanings, key, state) for state in states]
        # Through a claim, a lookup may see that a transaction has taken the value from a record that it has locked.
        may_leave = any(each.may_expire for each in states) or (query.is_lookup and ledger.is_write_locked(key))
        for state, some in zip(states, entries, strict=True):
            for value, fields in some.items():
                expected.possible[value, key] = fields[0]
                expected.records.add(((value, key), state.value, state.version))
                if all(value in each for each in entries) and not may_leave:
                    expected.certain[value, key] = fields[0]
    return expected


def check_matches(
    query: IndexQuery, expected: Expected, matches: Sequence[Match], after: Pair | None, until: Pair | None
) -> Iterator[str]:
    """A page covers the positions after one and up to another. None stands for the start and the end."""
    pairs = [(match.index_value, match.key) for match in matches]
    for left, right in pairwise([after, *pairs] if after else pairs):
        if not query.is_before(left, right):
            yield f"{right} follows {left}"
    for pair, match in zip(pairs, matches, strict=True):
        if pair not in expected.possible:
            yield f"{pair} is no match during the call"
        elif match.record and (pair, match.record.value, match.record.version) not in expected.records:
            yield f"{pair} has a wrong record: {match.record}"
    for pair in sorted(expected.certain.keys() - set(pairs)):
        if (not after or query.is_before(after, pair)) and not (until and query.is_before(until, pair)):
            yield f"{pair} is missing"


def check_counts(expected: Expected, counts: Mapping[object, int]) -> Iterator[str]:
    least, most = Counter(expected.certain.values()), Counter(expected.possible.values())
    for value in sorted({*most, *counts}, key=repr):
        if not least[value] <= counts.get(value, 0) <= most[value]:
            yield f"{value!r} is counted {counts.get(value, 0)} times, not {least[value]} to {most[value]}"
