"""The part of an index query that one node answers: results, and the number of reads."""

import pytest
from support.rows import DictEngine, apply, command_of, query, run_in_slices, set_of

from ringhold.api.proto.ringhold.storage.v1 import records_pb2 as records
from ringhold.core.wire.merge import MATCH_OVERHEAD_BYTES
from ringhold.node.state.reading.queries import RowsDamaged, query_in_slices
from ringhold.node.state.statemachine.query_spec import (
    Output,
    PageLimits,
    QuerySpec,
    Source,
)
from ringhold.node.state.statemachine.records import RecordStateMachine
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.checksums import Damaged
from ringhold.node.state.storage.keyspace import Bounds, make_pair

ALL = keyspace.prefix_bounds(b"")


def rows_of(groups: int, keys: int, value: bytes = b"v") -> DictEngine:
    """Keys 000, 001, … distributed over groups 1, 2, … Each has an index entry `n` with its last digit."""
    rows = DictEngine()
    for group in range(1, groups + 1):
        state_machine = RecordStateMachine(group=group, state=records.GroupState())
        mutations = [
            set_of(b"%03d" % n, value, [("n", b"%d" % (n % 10)), ("other", b"")])
            for n in range(keys)
            if n % groups == group - 1
        ]
        apply(rows, state_machine, records.LogEntry(commands=[command_of(*mutations, request_id=b"id")]))
    return rows


def spec_of(
    *,
    bounds: Bounds = ALL,
    limit: int = 100,
    descending: bool = False,
    bytes_max: int = 1_000_000,
    with_records: bool = False,
) -> QuerySpec:
    return QuerySpec(
        source=Source(index="n", bounds=bounds, descending=descending),
        limits=PageLimits(matches_max=limit, bytes_max=bytes_max),
        result=Output(with_records=with_records),
    )


def test_matches_of_all_groups_in_order() -> None:
    """Matches of several groups are in the order of (value, key)."""
    answer = query(rows_of(4, 30), [1, 2, 3, 4], spec_of())
    assert answer.matches == sorted((make_pair(b"%d" % (n % 10), b"%03d" % n), b"") for n in range(30))
    assert not answer.has_more


def test_only_the_requested_groups_are_read() -> None:
    """Matches of other groups are not returned."""
    answer = query(rows_of(4, 30), [2], spec_of())
    assert {int(keyspace.split_pair(pair)[1]) % 4 for pair, _ in answer.matches} == {1}
    assert query(rows_of(4, 30), [], spec_of())[:2] == ([], False)


@pytest.mark.parametrize(("limit", "has_more"), [(1, True), (29, True), (30, False), (31, False)])
def test_has_more(limit: int, has_more: bool) -> None:
    """It is set exactly if a match was omitted."""
    answer = query(rows_of(4, 30), [1, 2, 3, 4], spec_of(limit=limit))
    assert (len(answer.matches), answer.has_more) == (min(limit, 30), has_more)


def test_matches_with_records() -> None:
    """Each match has its row, without the envelope."""
    rows = rows_of(3, 100)
    answer = query(rows, [1, 2, 3], spec_of(with_records=True, descending=True, limit=70))
    assert len(answer.matches) == 70
    for found, row in answer.matches:
        key = keyspace.split_pair(found)[1]
        assert row == rows.record(int(key) % 3 + 1, key)


@pytest.mark.parametrize("count", [1, 2, 33, 40])
def test_size_of_the_answer_is_limited(count: int) -> None:
    """The answer ends before the match that would exceed the limit, but contains at least one match."""
    rows = rows_of(2, 50, b"v" * 100)
    whole = query(rows, [1, 2], spec_of(with_records=True))
    size = sum(2 * len(pair) + len(row) + MATCH_OVERHEAD_BYTES for pair, row in whole.matches[:count])
    for bytes_max in (size, size + 1):
        answer = query(rows, [1, 2], spec_of(with_records=True, bytes_max=bytes_max))
        assert answer[:2] == (whole.matches[:count], True)
    assert len(query(rows, [1, 2], spec_of(bytes_max=1)).matches) == 1


def test_first_page_needs_few_reads() -> None:
    """A page of 100 from 64 groups needs about one short scan per group, and reads the rows in 13 calls."""
    rows = rows_of(64, 900)
    before = rows.reads
    query(rows, range(1, 65), spec_of(with_records=True))
    assert rows.reads - before <= 64 + 8 + 13


@pytest.mark.parametrize("descending", [False, True])
def test_group_with_all_matches_is_read_further(descending: bool) -> None:
    """Each group is read until its next match can't be on the page."""
    rows = rows_of(1, 300)
    for group in range(2, 65):
        rows.rows[keyspace.index_key(group, "n", b"5", b"%03d" % group)] = b""
    expected = [make_pair(b"%d" % (n % 10), b"%03d" % n) for n in range(300)]
    expected = sorted([*expected, *(make_pair(b"5", b"%03d" % group) for group in range(2, 65))], reverse=descending)
    for limit in (1, 40, 363):
        answer = query(rows, range(1, 65), spec_of(limit=limit, descending=descending))
        assert [found for found, _ in answer.matches] == expected[:limit]
    before = rows.reads
    query(rows, range(1, 65), spec_of(limit=40, descending=descending))
    assert rows.reads - before <= 64 + 4


def test_query_pauses_between_slices() -> None:
    """With many groups the caller can run other tasks in between."""
    rows = rows_of(1, 10)
    pauses = run_in_slices(query_in_slices(rows, range(1, 641), spec_of()))[1]
    assert pauses >= 10


def test_rows_are_read_in_smaller_slices_than_index_entries() -> None:
    """Both take a similar time."""
    rows = rows_of(1, 100)
    for with_records, pauses in ((False, 0), (True, 3)):
        assert run_in_slices(query_in_slices(rows, [1], spec_of(with_records=with_records)))[1] == pauses


def test_a_group_is_read_further_if_exactly_the_limit_was_found() -> None:
    """The next match of the group is then the first omitted one, even if all other groups end before it."""
    rows = DictEngine()
    for group, keys in ((1, range(20, 40)), (2, range(2))):
        for key in keys:
            rows.rows[keyspace.index_key(group, "n", b"", b"%02d" % key)] = b""
    answer = query(rows, [1, 2], spec_of(limit=10))
    assert [keyspace.split_pair(pair)[1] for pair, _ in answer.matches] == [b"%02d" % n for n in (0, 1, *range(20, 28))]
    assert answer.has_more


def test_keys_that_begin_with_one_another() -> None:
    """No key is skipped where a scan of a group continues."""
    rows = DictEngine()
    keys = [b"k" + b"\0" * count for count in range(40)]
    for key in keys:
        rows.rows[keyspace.index_key(1, "n", b"", key)] = b""
    for descending in (False, True):
        answer = query(rows, range(1, 9), spec_of(limit=40, descending=descending))
        assert [keyspace.split_pair(pair)[1] for pair, _ in answer.matches] == sorted(keys, reverse=descending)


def test_damaged_row_and_missing_row() -> None:
    """A match without a valid row is never omitted silently."""
    rows = rows_of(1, 10)
    key = keyspace.row_key(1, b"005")
    rows.rows[key] = rows.rows[key][:-1] + b"?"
    with pytest.raises(RowsDamaged) as caught:
        query(rows, [2, 1], spec_of(with_records=True))
    assert caught.value.group == 1
    assert caught.value.reason.startswith("a row that a query met is damaged: ")
    with pytest.raises(Damaged):
        rows.record(1, b"005")
    del rows.rows[key]
    with pytest.raises(RowsDamaged, match=r"group 1: a match has no row$"):
        query(rows, [1], spec_of(with_records=True))
    assert rows.record(1, b"005") == b""


def test_invalid_index_entry_is_damage() -> None:
    """Index entries have no checksum, but each must have a terminator after its value."""
    rows = rows_of(1, 10)
    rows.rows[keyspace.index_prefix(1, "n") + b"5 without an end"] = b""
    with pytest.raises(RowsDamaged, match="group 1: an index entry can't be read"):
        query(rows, [1], spec_of())


def test_a_scan_of_one_group_reads_few_rows_that_it_does_not_return() -> None:
    """It stops at the first large row that does not fit. A damaged row is never omitted."""
    rows = rows_of(1, 90, b"v" * 100_000)
    spec = QuerySpec(
        source=Source(index="", bounds=Bounds(b"", b"")),
        limits=PageLimits(matches_max=100, bytes_max=350_000),
        result=Output(with_records=True),
    )
    answer = query(rows, [1], spec)
    assert ([key for key, _ in answer.matches], answer.has_more, answer.examined) == ([b"000", b"001", b"002"], True, 4)
    assert run_in_slices(query_in_slices(rows, [1], spec))[1] == 1
    rows.rows[keyspace.row_key(1, b"001")] += b"?"
    with pytest.raises(RowsDamaged):
        query(rows, [1], spec)


@pytest.mark.parametrize("descending", [False, True])
@pytest.mark.parametrize(("bytes_max", "count"), [(1_000_000, 400), (1_000, 13)])
def test_a_large_page_of_a_scan_reads_adjacent_rows(descending: bool, bytes_max: int, count: int) -> None:
    """Each key has its own row, also if the page is limited by its size. Few keys are read in vain."""
    rows = rows_of(4, 900)
    for key in range(4, 900, 8):
        del rows.rows[keyspace.row_key(1, b"%03d" % key)]
    keys = sorted((key for key in range(900) if key % 8 != 4), reverse=descending)[:count]
    answer = query(
        rows,
        [1, 2, 3, 4],
        QuerySpec(
            source=Source(index="", bounds=Bounds(b"", b""), descending=descending),
            limits=PageLimits(matches_max=400, bytes_max=bytes_max),
            result=Output(with_records=True),
        ),
    )
    assert answer.matches == [(b"%03d" % key, rows.record(key % 4 + 1, b"%03d" % key)) for key in keys]
    assert answer.examined < 1.3 * 400
