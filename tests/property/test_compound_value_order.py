"""Compound index values sort like their tuples."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringhold import decode_index_value, encode_index_value
from ringhold.api._internal.indexes.index_values import COMPOUND, join_fields, split_fields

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
