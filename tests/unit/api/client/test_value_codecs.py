"""The JSON codec takes the objects of an application, and writes all others as it always has."""

import json
from dataclasses import dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Any
from uuid import UUID

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import BaseModel, ConfigDict, Field

from ringhold import Codec
from ringhold.api.client._core.value_codecs import CODECS

JSON = CODECS["json"]
NOON = datetime(2026, 1, 31, 12, tzinfo=UTC)


class Customer(BaseModel):
    model_config = ConfigDict(strict=True)
    number: UUID = Field(alias="id")
    since: date


@dataclass
class Order:
    customer: Customer
    prices: list[Decimal]
    at: datetime


class Timestamp(datetime):
    """As those of pandas."""


ORDER = Order(Customer(id=UUID(int=1), since=date(2026, 1, 1)), [Decimal("19.90")], NOON)


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ({"at": NOON}, {"at": "2026-01-31T12:00:00Z"}),
        (Timestamp(2026, 1, 31, tzinfo=UTC), "2026-01-31T00:00:00+00:00"),
        (UUID(int=1), "00000000-0000-0000-0000-000000000001"),
        (ORDER.customer, {"id": "00000000-0000-0000-0000-000000000001", "since": "2026-01-01"}),
    ],
)
def test_objects_become_json(value: object, expected: object) -> None:
    assert JSON.decode(JSON.encode(value)) == expected


@pytest.mark.parametrize("value", [ORDER, ORDER.customer, NOON])
def test_a_typed_codec_reads_the_objects_again(value: Any) -> None:
    """It refuses a value of another shape with ValueError, to which a view adds the key."""
    codec = Codec.json(type(value))
    assert codec.decode(codec.encode(value)) == value
    with pytest.raises(ValueError, match=r"(?i)expected|required"):
        codec.decode(b'{"prices": 1}')


@pytest.mark.long
@given(
    st.recursive(
        st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | st.text(),
        lambda inner: st.lists(inner) | st.tuples(inner) | st.dictionaries(st.text(), inner),
        max_leaves=8,
    )
)
def test_plain_values_keep_their_bytes(value: object) -> None:
    """Comparisons of values and programs in other languages depend on them."""
    assert JSON.encode(value) == json.dumps(value, separators=(",", ":"), ensure_ascii=False).encode()


@pytest.mark.parametrize("value", [b"{}", {"a": b""}, object(), Order, Customer, Order(object(), [], NOON)])
def test_an_object_without_a_json_form_is_refused(value: object) -> None:
    """Nothing is stored as its repr, or as base64 by surprise."""
    with pytest.raises(TypeError):
        JSON.encode(value)
