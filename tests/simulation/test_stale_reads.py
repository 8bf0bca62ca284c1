"""The checker of stale reads, on possible and impossible results."""

from simulation.checkers.history import Completion, Entry, Mutation, StaleRead
from simulation.checkers.queries import Timeline
from simulation.checkers.stale_reads import check_stale_reads

PARIS = frozenset([("city", b"Paris")])


def set_(value: bytes | None, invoked: float, returned: float, version: int) -> Mutation:
    return Mutation(b"k", value, PARIS, invoked, returned=returned, completion=Completion.OK, version=version)


def stale(
    value: bytes | None, version: int, behind_s: float | None, entries: frozenset[Entry] = PARIS, at: float = 10
) -> StaleRead:
    return StaleRead(b"k", value, version, entries, at, at + 1, behind_s)


MUTATIONS = [set_(b"a", 1, 2, 1), set_(b"b", 5, 6, 2), Mutation(b"k", b"c", PARIS, 8), set_(b"d", 10.5, 12, 7)]

POSSIBLE = {
    "the newest": stale(b"b", 2, 0),
    "what was stored within the bound": stale(b"a", 1, 4.5),
    "within the bound plus clock drift": stale(b"a", 1, 3.7),
    "outcome unknown": stale(b"c", 4, 0),
    "under way": stale(b"d", 7, 0),
    "without a bound": stale(b"a", 1, None),
    "no record, without a bound": stale(None, 0, None),
    "no record, before the first write": stale(None, 0, 9),
}
IMPOSSIBLE = {
    "older than the bound": stale(b"a", 1, 3),
    "another version": stale(b"b", 3, None),
    "other index entries": stale(b"b", 2, None, frozenset()),
    "from nowhere": stale(b"x", 1, None),
    "written after the read": stale(b"d", 7, None, at=3),
    "no record, after the first write": stale(None, 0, 5),
}


def test_possible_results_pass() -> None:
    """A result that was stored at some moment within the bound is accepted."""
    assert list(check_stale_reads(POSSIBLE.values(), Timeline(b"k", MUTATIONS, []))) == []


def test_impossible_results_fail() -> None:
    """A result that was not stored within the bound, or never, is a violation."""
    for case, read in IMPOSSIBLE.items():
        assert list(check_stale_reads([read], Timeline(b"k", MUTATIONS, []))), case
