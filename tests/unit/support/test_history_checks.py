"""The checks of the tests with real nodes, because the cluster tests find only what these report."""

from simulation.checkers.history import History, Page, PageMatch, Query, Read
from support.history_checks import index_difference, lost_writes, violations

ENTRIES = frozenset({("colour", b"red")})
QUERY = Query("colour", None, None, descending=False, limit=10, with_records=True)


def history_of_one_key() -> History:
    """Two acknowledged Sets. The second has an index entry."""
    history = History()
    for version in (1, 2):
        mutation = history.invoke(b"key", b"value-%d" % version, ENTRIES if version == 2 else frozenset(), version)
        mutation.succeed(version, version + 0.5)
    return history


def read_of(version: int, at: float = 5.0) -> Read:
    entries = ENTRIES if version == 2 else frozenset()
    return Read(b"key", b"value-%d" % version if version else None, version, entries, at, at + 0.5)


def query_of(*found: PageMatch) -> Page:
    return Page(QUERY, None, found, False, (), 5.0, 5.5, 5.0)


FOUND = PageMatch((b"red", b"key"), b"value-2", 2)


def test_a_correct_history_has_no_violation() -> None:
    """If every read and query sees the last Set, there is no violation."""
    history = history_of_one_key()
    history.reads.append(read_of(2))
    history.pages.append(query_of(FOUND))
    assert violations(history) == []
    assert lost_writes(history, history.reads) == []
    assert index_difference(history.reads, history.pages[0]) is None


def test_a_violation_includes_the_history_of_its_key() -> None:
    """A read of the first Set after the second was acknowledged breaks P2. The report lists the operations."""
    history = history_of_one_key()
    history.reads.append(read_of(1))
    (violation,) = violations(history)
    assert "the history of b'key'" in violation
    assert "Set b'value-2': done, version 2" in violation


def test_a_lost_write_is_found() -> None:
    """A final state without an acknowledged Set, or with an older one, breaks P1."""
    history = history_of_one_key()
    assert len(lost_writes(history, [read_of(1)])) == 1
    assert len(lost_writes(history, [read_of(0)])) == 1


def test_a_delete_of_unknown_outcome_explains_a_missing_record() -> None:
    """A Delete of unknown outcome may have been applied after the Set."""
    history = history_of_one_key()
    history.invoke(b"key", None, frozenset(), 3.0)
    assert lost_writes(history, [read_of(0)]) == []


def test_a_difference_between_index_and_records_is_found() -> None:
    """An entry without its record, a record without its entry, or a duplicate entry is a difference."""
    assert index_difference([read_of(1)], query_of(FOUND)) is not None
    assert index_difference([read_of(2)], query_of()) is not None
    assert index_difference([read_of(2)], query_of(FOUND, FOUND)) is not None


def test_a_missing_match_is_a_violation() -> None:
    """A query must contain every entry that existed all the time (P4)."""
    history = history_of_one_key()
    history.pages.append(query_of())
    (violation,) = violations(history)
    assert "is missing" in violation
    assert "the history of b'key'" in violation
