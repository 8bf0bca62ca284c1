"""Compound index values sort like their tuples."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringhold import decode_index_value, encode_index_value
from ringhold.core.language.indexes.index_values import (
    COMPOUND,
    descending_range,
    descending_value,
    join_fields,
    split_fields,
    with_directions,
    without_directions,
)
from ringhold.node.requests.query.execution.mirrored_pairs import mirrored_edge, mirrored_pair, stored_edge
from ringhold.node.state.storage.keyspace import make_pair

pytestmark = pytest.mark.long

FIELDS = st.lists(st.sampled_from([0, 1, 2, 0xFD, 0xFF]), max_size=3).map(bytes)
TUPLES = st.builds(lambda first, rest: [first, *rest], FIELDS, st.lists(st.none() | FIELDS, max_size=3))
VALUES = st.text(max_size=3) | st.integers() | st.booleans() | st.dates() | st.uuids()


def order_of(fields):
    return [(field is not None, field or b"") for field in fields]


@given(TUPLES, TUPLES)
def test_tuples_sort_by_field_and_leading_fields_are_a_prefix(one, other):
    """None comes before all values, and no field is confused with a longer one."""
    assert (join_fields(one) < join_fields(other)) == (order_of(one) < order_of(other))
    assert join_fields(other).startswith(join_fields(one)) == (other[: len(one)] == one)
    assert split_fields(join_fields(one)) == one


@given(VALUES, st.lists(st.none() | VALUES, max_size=3))
def test_a_tuple_is_decoded_as_it_was(first, rest):
    """Each field has the encoding of its type."""
    assert decode_index_value(encode_index_value((first, *rest))) == (first, *rest)


@given(FIELDS, FIELDS)
def test_any_bytes_with_the_tag_survive_decoding(one, other):
    """Binary data that only looks like a tuple is returned as it is."""
    assert encode_index_value(decode_index_value(COMPOUND + one + other)) == COMPOUND + one + other


@given(st.lists(st.tuples(FIELDS, st.none() | FIELDS, st.none() | FIELDS), max_size=6), st.sets(st.integers(0, 2)))
def test_descending_fields_reverse_only_their_own_order(rows, descending):
    expected = list(rows)
    for place in (2, 1, 0):
        expected.sort(key=lambda row, place=place: order_of(row)[place], reverse=place in descending)
    stored = sorted(join_fields(with_directions(row, descending)) for row in rows)
    assert list(map(without_directions, stored)) == list(map(join_fields, expected))


@given(st.none() | FIELDS, st.none() | FIELDS, st.none() | FIELDS)
def test_a_descending_range_has_the_same_values(value, start, end):
    low, high = descending_range(start, end)
    is_within = value is not None and (start or b"") <= value and (end is None or value < end)
    assert (low <= descending_value(value) < high) == is_within


@given(st.builds(make_pair, FIELDS, FIELDS), st.builds(make_pair, FIELDS, FIELDS))
def test_mirroring_puts_each_pair_on_the_other_side_of_an_edge(pair, other):
    """Both for the edges that nodes make, and for those that clients make of the last pair of a page."""
    for edge in (mirrored_edge(other + b"\x00"), mirrored_pair(other), mirrored_pair(other) + b"\x00"):
        assert (mirrored_pair(pair) < edge) == (pair >= stored_edge(edge))
    assert stored_edge(mirrored_edge(other)) == other
