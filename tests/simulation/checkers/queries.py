"""Checks pages of index queries (P4, P5).

For each key the checker computes the states that were possible at some moment of the call. An entry that exists in all
of them must be in the page exactly once; an entry that exists in none must not be in it.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from math import inf
from typing import NamedTuple

from .history import Completion, Mutation, Page, Pair, Query, Read


@dataclass(frozen=True, slots=True)
class State:
    """A possible state of a key. `value` is None if there is no record."""

    value: bytes | None
    pairs: frozenset[Pair]


NOTHING = State(None, frozenset())


class KnownMutation(NamedTuple):
    """A mutation that may have been applied. `happened`: the time by which it certainly was; infinite if unknown."""

    mutation: Mutation
    version: int | None
    invoked: float
    returned: float
    happened: float


class Timeline:
    """The mutations of one key, completed by what its reads show about those of unknown outcome."""

    def __init__(self, key: bytes, mutations: Iterable[Mutation], reads: Iterable[Read]) -> None:
        self._key = key
        seen: dict[bytes, Read] = {}
        for read in reads:
            if read.value is not None and (read.value not in seen or read.returned < seen[read.value].returned):
                seen[read.value] = read
        self._known = [
            known_mutation(one, None if one.value is None else seen.get(one.value))
            for one in mutations
            if one.completion is not Completion.FAIL and one.version != 0
        ]
        self._certain = sorted(
            (known for known in self._known if known.happened < inf), key=lambda known: known.version or 0, reverse=True
        )
        self._states: dict[tuple[int, str], State] = {}

    def states(self, index: str, invoked: float, returned: float) -> list[State]:
        """The states that are possible at some moment in the interval, with the entries of one index."""
        return [
            NOTHING if known is None else self._state(known.mutation, index)
            for known in self._possible(invoked, returned)
        ]

    def explains(self, found: Read, invoked: float, returned: float) -> bool:
        """Whether the read's result, with its index entries, is possible at some moment in the interval."""
        for known in self._possible(invoked, returned):
            if known is None or known.mutation.value is None or found.value is None:
                if found.value is None and (known is None or known.mutation.value is None):
                    return True
            elif known.mutation.value == found.value and known.version in {None, found.version}:
                return known.mutation.entries == found.entries
        return False

    def _possible(self, invoked: float, returned: float) -> list[KnownMutation | None]:
        """The mutations whose result may be stored at some moment in the interval; None is the initial state."""
        last = next((known for known in self._certain if known.happened < invoked), None)
        if last is None:
            return [None, *(known for known in self._known if known.invoked < returned)]
        newest = last.version or 0
        return [
            last,
            *(
                known
                for known in self._known
                if known.invoked < returned
                and (known.returned >= last.invoked if known.version is None else known.version > newest)
            ),
        ]

    def _state(self, mutation: Mutation, index: str) -> State:
        if mutation.value is None:
            return NOTHING
        state = self._states.get((id(mutation), index))
        if state is None:
            pairs = frozenset((value, self._key) for name, value in mutation.entries if name == index)
            state = self._states[id(mutation), index] = State(mutation.value, pairs)
        return state


def known_mutation(mutation: Mutation, seen: Read | None) -> KnownMutation:
    """A mutation, completed by the first read that returned its value."""
    happened = mutation.returned if mutation.completion is Completion.OK else inf
    version = mutation.version
    if seen is not None:
        happened, version = min(happened, seen.returned), seen.version
    return KnownMutation(mutation, version, mutation.invoked, mutation.returned, happened)


def check_page(page: Page, timelines: dict[bytes, Timeline], missing_keys: frozenset[bytes]) -> list[str]:
    """All errors in a page. `missing_keys` are the keys of the partitions that the page reports as missing."""
    return [*check_order(page), *check_content(page, timelines, missing_keys)]


def check_order(page: Page) -> list[str]:
    pairs = [found.pair for found in page.matches]
    steps = zip([page.after, *pairs], pairs, strict=False)
    wrong = [
        f"{after} follows {before}" for before, after in steps if before and not page.query.is_before(before, after)
    ]
    if len(pairs) > page.query.limit:
        wrong.append(f"{len(pairs)} matches in a page of {page.query.limit}")
    if page.more and not pairs:
        wrong.append("an empty page that is not the last one")
    return wrong


def check_content(page: Page, timelines: dict[bytes, Timeline], missing_keys: frozenset[bytes]) -> list[str]:
    found = {match.pair: match for match in page.matches}
    wrong = [f"{pair} was never written" for pair in found if pair[1] not in timelines]
    for key, timeline in timelines.items():
        states = timeline.states(page.query.index, page.as_of, page.returned)
        possible = frozenset[Pair]().union(*(state.pairs for state in states))
        certain = possible.intersection(*(state.pairs for state in states))
        here = {pair for pair in found if pair[1] == key}
        wrong += [f"{pair} was removed before the call, or never set" for pair in sorted(here - possible)]
        wrong += [f"{pair} does not match the query" for pair in sorted(here) if not page.query.selects(pair[0])]
        if key not in missing_keys:
            wrong += [f"{pair} is missing" for pair in sorted(certain - here) if covers(page, pair)]
        values = {(pair, state.value) for state in states for pair in state.pairs}
        wrong += [
            f"{pair} has a wrong record: {found[pair].value!r}"
            for pair in sorted(here & possible)
            if page.query.with_records and (pair, found[pair].value) not in values
        ]
    return wrong


def covers(page: Page, pair: Pair) -> bool:
    """Whether the pair's position is in the range that the page covers."""
    query: Query = page.query
    if not query.selects(pair[0]) or (page.after is not None and not query.is_before(page.after, pair)):
        return False
    return not page.more or not query.is_before(page.matches[-1].pair, pair)


def timelines_of(mutations: Sequence[Mutation], reads: Sequence[Read]) -> dict[bytes, Timeline]:
    """The timeline of every key in the history."""
    return {
        key: Timeline(key, [one for one in mutations if one.key == key], [one for one in reads if one.key == key])
        for key in sorted({mutation.key for mutation in mutations} | {read.key for read in reads})
    }
