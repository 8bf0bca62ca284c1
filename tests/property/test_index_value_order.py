"""Encoded index values sort like the values, and can be decoded."""

import math
from datetime import UTC
from decimal import Decimal
from fractions import Fraction
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringhold import decode_index_value, encode_index_value

ints = st.integers() | st.integers(-(10**3999), 10**3999) | st.sampled_from([2**53, 2**53 + 1, 2**63, 10**22])
floats = st.floats(allow_nan=False) | st.integers(-(2**70), 2**70).map(lambda number: number / 8)
decimals = st.decimals(allow_nan=False) | st.decimals(-20, 20, places=3)

VALUES: list[st.SearchStrategy[Any]] = [
    st.text(),
    st.binary(),
    st.booleans(),
    ints | floats,
    ints | decimals,
    st.dates(),
    st.datetimes(timezones=st.just(UTC)),
    st.uuids(),
]
"""Values that Python can compare with each other."""


def near(numbers: st.SearchStrategy[Any]) -> st.SearchStrategy[tuple[Any, Any]]:
    """Pairs of a float and its neighbour, or of a float and an int next to it."""
    return numbers.map(lambda number: (number, math.nextafter(number, math.inf))) | numbers.filter(math.isfinite).map(
        lambda number: (number, math.floor(number))
    )


@pytest.mark.long
@pytest.mark.parametrize("values", VALUES, ids=str)
def test_the_order_of_the_bytes_is_that_of_the_values(values: st.SearchStrategy[Any]) -> None:
    """Of any two values of one type. Equal values have equal bytes."""

    @given(values, values)
    def check(one: Any, other: Any) -> None:
        assert compared(encode_index_value(one), encode_index_value(other)) == compared(one, other)

    check()


@given(near(floats))
def test_neighbours_keep_their_order(pair: tuple[Any, Any]) -> None:
    """A float that is written as a shorter decimal does not pass the next float or int."""
    one, other = pair
    assert compared(encode_index_value(one), encode_index_value(other)) == compared(one, other)


def compared(one: Any, other: Any) -> int:
    return int(one > other) - int(one < other)


@pytest.mark.long
@given(
    st.one_of(ints, decimals, st.text(), st.booleans(), st.dates(), st.datetimes(timezones=st.just(UTC)), st.uuids())
)
def test_values_are_decoded(value: Any) -> None:
    """Decoding gives an equal value."""
    assert decode_index_value(encode_index_value(value)) == value


@given(floats)
def test_floats_are_decoded_exactly(value: float) -> None:
    """As the number that prints the same, or as the whole number. float() gives the float back."""
    found = decode_index_value(encode_index_value(value))
    assert isinstance(found, int | Decimal)
    assert float(found) == value
    assert math.isinf(value) or Fraction(found) == Fraction(int(value) if value.is_integer() else repr(value))


@given(st.binary() | st.builds(lambda tag, content: bytes([tag]) + content, st.integers(0xF8, 0xFF), st.binary()))
def test_any_bytes_can_be_decoded(encoded: bytes) -> None:
    """Bytes from a node never raise an error, and are the encoding of what they are decoded as."""
    assert encode_index_value(decode_index_value(encoded)) == encoded
