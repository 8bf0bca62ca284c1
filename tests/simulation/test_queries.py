"""The checker of index queries, on correct and incorrect pages."""

from math import inf

from simulation.checkers.history import Completion, Mutation, Page, PageMatch, Query, Read
from simulation.checkers.queries import check_page, timelines_of

CITY = Query("city", None, None, descending=False, limit=10, with_records=False)


def set_(key: bytes, city: bytes | None, invoked: float, returned: float = inf, version: int | None = None) -> Mutation:
    entries = frozenset([("city", city)] if city is not None else [])
    value = b"%s at %f" % (key, invoked)
    fate = Completion.OK if version else Completion.INFO
    return Mutation(key, value, entries, invoked, returned=returned, completion=fate, version=version)


def page(
    *pairs: tuple[bytes, bytes], query: Query = CITY, after: tuple[bytes, bytes] | None = None, more: bool = False
) -> Page:
    return Page(query, after, tuple(PageMatch(pair) for pair in pairs), more, (), 10, 12, 10)


OLD = [set_(b"a", b"Oslo", 1, 2, 1), set_(b"b", b"Paris", 1, 2, 2)]
MOVED = [*OLD, set_(b"a", b"Rome", 11, 13, 3)]
UNKNOWN = [*OLD, set_(b"a", b"Rome", 3)]
DELETED = [*OLD, set_(b"a", None, 3, 4, 3)]

CORRECT = {
    "all matches, in order": (OLD, page((b"Oslo", b"a"), (b"Paris", b"b"))),
    "a concurrent change may be visible": (MOVED, page((b"Paris", b"b"), (b"Rome", b"a"))),
    "a concurrent change may not be visible": (MOVED, page((b"Oslo", b"a"), (b"Paris", b"b"))),
    "a record that changes its value may be missing": (MOVED, page((b"Paris", b"b"))),
    "a change of unknown outcome may be visible": (UNKNOWN, page((b"Paris", b"b"), (b"Rome", b"a"))),
    "a page that is not the last": (OLD, page((b"Oslo", b"a"), more=True)),
    "the next page": (OLD, page((b"Paris", b"b"), after=(b"Oslo", b"a"))),
    "descending": (OLD, page((b"Paris", b"b"), (b"Oslo", b"a"), query=Query("city", None, None, True, 10, False))),
    "a range": (OLD, page((b"Paris", b"b"), query=Query("city", b"P", b"Q", False, 10, False))),
}
INCORRECT = {
    "a match is missing": (OLD, page((b"Oslo", b"a"))),
    "a match before the end of the page is missing": (OLD, page((b"Paris", b"b"), more=True)),
    "out of order": (OLD, page((b"Paris", b"b"), (b"Oslo", b"a"))),
    "one twice": (OLD, page((b"Oslo", b"a"), (b"Oslo", b"a"), (b"Paris", b"b"))),
    "a match of the previous page": (OLD, page((b"Oslo", b"a"), (b"Paris", b"b"), after=(b"Oslo", b"a"))),
    "removed before the call": (DELETED, page((b"Oslo", b"a"), (b"Paris", b"b"))),
    "never written": (OLD, page((b"Oslo", b"a"), (b"Paris", b"b"), (b"Rome", b"z"))),
    "outside the range": (OLD, page((b"Oslo", b"a"), query=Query("city", b"P", None, False, 10, False))),
    "more matches than the limit": (
        OLD,
        page((b"Oslo", b"a"), (b"Paris", b"b"), query=Query("city", None, None, False, 1, False)),
    ),
}


def test_correct_pages_pass() -> None:
    """A page that was correct at some moment of the call has no errors."""
    for case, (mutations, answered) in CORRECT.items():
        assert check_page(answered, timelines_of(mutations, []), frozenset()) == [], case


def test_incorrect_pages_fail() -> None:
    """A page that breaks P4 has errors."""
    for case, (mutations, answered) in INCORRECT.items():
        assert check_page(answered, timelines_of(mutations, []), frozenset()), case


def test_a_read_reveals_an_unknown_outcome() -> None:
    """If a read returned the value of a Set of unknown outcome, the entries of the previous record must be gone."""
    seen = Read(b"a", UNKNOWN[-1].value, 5, frozenset(), 4, 5)
    timelines = timelines_of(UNKNOWN, [seen])
    assert check_page(page((b"Oslo", b"a"), (b"Paris", b"b")), timelines, frozenset())
    assert check_page(page((b"Paris", b"b"), (b"Rome", b"a")), timelines, frozenset()) == []


def test_reported_partitions_may_be_missing() -> None:
    """Matches of partitions that the page reports as missing may be absent."""
    assert check_page(page((b"Oslo", b"a")), timelines_of(OLD, []), frozenset([b"b"])) == []
