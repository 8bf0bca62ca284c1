"""Paging through the keys of several nodes returns every record once, in order, while other records change."""

from collections.abc import Iterable

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.rows import DictEngine, query

from ringhold.core.wire.merge import merge_page
from ringhold.node.state.reading.pair_counts import GroupCount, count_in_slices
from ringhold.node.state.statemachine.query_spec import (
    Output,
    PageLimits,
    QuerySpec,
    Source,
)
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.keyspace import Bounds

pytestmark = pytest.mark.long

GROUPS = 6
NODES = ((0, 3), (1, 4, 5), (2,))
keys = st.binary(min_size=1, max_size=3) | st.sampled_from([b"\x00", b"\x00\x01", b"a\x00", b"\xff", b"\xff" * 9, b":"])
bounds_of_scans = st.one_of(
    st.builds(keyspace.keys_with_prefix, st.binary(max_size=2)),
    st.builds(keyspace.keys_between, st.none() | st.binary(max_size=2), st.none() | st.binary(max_size=2)),
)


def row_of(key: bytes) -> bytes:
    return keyspace.row_key(sum(key) % GROUPS, key)


def within(bounds: Bounds, some: Iterable[bytes]) -> list[bytes]:
    return sorted(key for key in some if bounds.start <= key and (not bounds.end or key < bounds.end))


@given(
    kept=st.sets(keys, max_size=40),
    changing=st.lists(st.sets(keys, max_size=10), min_size=1, max_size=5),
    bounds=bounds_of_scans,
    descending=st.booleans(),
    limit=st.integers(1, 9),
    node_limit=st.integers(1, 9),
    bytes_max=st.sampled_from([1, 60, 100_000]),
)
def test_pages_contain_every_kept_record_once_in_order(
    kept: set[bytes],
    changing: list[set[bytes]],
    bounds: Bounds,
    descending: bool,
    limit: int,
    node_limit: int,
    bytes_max: int,
) -> None:
    """Records that are created or deleted between two pages may be missing, but never disturb the others."""
    rows, found, left = DictEngine(), list[bytes](), bounds
    everything = kept.union(*changing)
    for number in range(len(everything) + 1):
        rows.rows = {row_of(key): b"" for key in kept | changing[number % len(changing)]}
        spec = QuerySpec(
            source=Source(index="", bounds=left, descending=descending),
            limits=PageLimits(matches_max=node_limit, bytes_max=bytes_max),
        )
        answers = [query(rows, groups, spec) for groups in NODES]
        page = merge_page(answers, limit=limit, bytes_max=bytes_max, descending=descending)
        found += [key for key, _ in page.matches]
        if not page.more:
            break
        assert page.resume is not None
        left = keyspace.bounds_after(bounds, page.resume, descending=descending)
    assert not page.more
    assert found == sorted(set(found), reverse=descending)
    assert set(within(bounds, kept)) <= set(found) <= set(within(bounds, everything))


@given(
    stored=st.sets(keys, max_size=60),
    bounds=bounds_of_scans,
    descending=st.booleans(),
    limit=st.integers(1, 70),
)
def test_counts_are_those_of_the_first_groups(stored: set[bytes], bounds: Bounds, descending: bool, limit: int) -> None:
    """A count that ends at its limit names the last key that it includes."""
    rows = DictEngine()
    rows.rows = {row_of(key): b"" for key in stored}
    counts = count(
        rows,
        QuerySpec(
            source=Source(index="", bounds=bounds, descending=descending),
            limits=PageLimits(matches_max=limit, bytes_max=1),
            result=Output(count_only=True),
        ),
    )
    assert [each.group for each in counts] == list(range(len(counts)))
    assert all(not each.last for each in counts[:-1])
    for each in counts:
        selected = sorted(
            within(bounds, (key for key in stored if sum(key) % GROUPS == each.group)), reverse=descending
        )
        assert each.pairs == (selected.index(each.last) + 1 if each.last else len(selected))
    assert sum(each.pairs for each in counts) <= limit
    assert len(counts) == GROUPS or counts[-1].last


def count(rows: DictEngine, spec: QuerySpec) -> list[GroupCount]:
    slices = count_in_slices(rows, range(GROUPS), spec)
    while True:
        try:
            next(slices)
        except StopIteration as end:
            counts: list[GroupCount] = end.value.counts
            return counts
