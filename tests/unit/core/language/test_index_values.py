"""The encoding of index values is that of docs/internals/formats.md."""

import re
from collections.abc import Callable, Mapping
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Any
from uuid import UUID

import pytest

from ringhold import InvalidRequest, decode_index_value, encode_index_value
from ringhold.core.language.indexes.index_values import encode_index_range

PAGE = Path(__file__).resolve().parents[4] / "docs" / "internals" / "formats.md"
PARSERS: Mapping[str, Callable[[str], Any]] = {
    "text": str,
    "bool": lambda text: {"false": False, "true": True}[text],
    "number": Decimal,
    "date": date.fromisoformat,
    "datetime": datetime.fromisoformat,
    "uuid": UUID,
}
EXAMPLES = [
    (kind, PARSERS[kind](text), bytes.fromhex(encoded))
    for kind, text, encoded in re.findall(r"^\| (\w+) \| `(.+)` \| `([0-9a-f ]+)` \|$", PAGE.read_text(), re.MULTILINE)
    if kind in PARSERS
]


def test_values_are_encoded_as_documented() -> None:
    """The table of the page has values of every type, in their order."""
    assert {kind for kind, _, _ in EXAMPLES} == set(PARSERS)
    for _, value, encoded in EXAMPLES:
        assert encode_index_value(value) == encoded
        assert decode_index_value(encoded) == value
    typed = [encoded for kind, _, encoded in EXAMPLES if kind != "text"]
    assert typed == sorted(typed)


@pytest.mark.parametrize(
    ("kind", "text", "encoded"),
    [
        ("text", "Paris", "50 61 72 69 73"),
        ("text", "5", "35"),
        ("number", "-1e+30", "f9 3f e1 89 ff"),
        ("number", "-1001", "f9 3f fc 89 98 ff"),
        ("number", "-5", "f9 3f ff 49 ff"),
        ("number", "1e-4000", "f9 b0 61 10"),
        ("number", "0.1", "f9 c0 00 10"),
        ("number", "0.5", "f9 c0 00 50"),
        ("number", "1", "f9 c0 01 10"),
        ("number", "10", "f9 c0 02 10"),
        ("number", "42", "f9 c0 02 42"),
        ("number", "1700000000123456789", "f9 c0 13 17 00 00 00 00 12 34 56 78 90"),
        ("number", "9223372036854775807", "f9 c0 13 92 23 37 20 36 85 47 75 80 70"),
        ("number", "9.99e+3999", "f9 cf a0 99 90"),
        ("date", "0001-01-01", "fa 7f f5 06 c6"),
        ("date", "1970-01-01", "fa 80 00 00 00"),
        ("date", "9999-12-31", "fa 80 2c c0 a0"),
        ("datetime", "0001-01-01T00:00:00+00:00", "fb 7f 23 40 01 00 d4 40 00"),
        ("datetime", "1970-01-01T00:00:00+00:00", "fb 80 00 00 00 00 00 00 00"),
        ("datetime", "9999-12-31T23:59:59.999999+00:00", "fb 83 84 44 0c cc 73 5f ff"),
    ],
)
def test_further_values_keep_their_bytes(kind: str, text: str, encoded: str) -> None:
    """Stored index entries depend on these bytes, which include the extremes of each type."""
    value = PARSERS[kind](text)
    assert encode_index_value(value) == bytes.fromhex(encoded)
    assert decode_index_value(bytes.fromhex(encoded)) == value


@pytest.mark.parametrize(
    "equal",
    [
        (0, 0.0, -0.0, Decimal("-0.00")),
        (5, 5.0, Decimal("5.00")),
        (0.1, Decimal("0.1")),
        (2**63, float(2**63), Decimal(2**63)),
        (int(1e23), 1e23),
        (10**30, Decimal("1E+30")),
        (float("-inf"), Decimal("-Infinity")),
        (
            datetime(2026, 1, 31, 12, tzinfo=UTC),
            datetime(2026, 1, 31, 13, tzinfo=timezone(timedelta(hours=1))),
        ),
    ],
)
def test_equal_values_have_the_same_bytes(equal: tuple[Any, ...]) -> None:
    """Numbers are equal whatever their type, datetimes whatever their time zone."""
    assert len({encode_index_value(value) for value in equal}) == 1


def test_a_bool_is_not_a_number() -> None:
    """And a date is not a datetime."""
    assert encode_index_value(True) != encode_index_value(1)
    assert encode_index_value(date(1970, 1, 1)) != encode_index_value(datetime(1970, 1, 1, tzinfo=UTC))
    assert decode_index_value(encode_index_value(True)) is True


@pytest.mark.parametrize(
    ("value", "sentence"),
    [
        (float("nan"), "age is not a number"),
        (Decimal("sNaN"), "age is not a number"),
        (Decimal("1e4000"), "age is out of range: a number must be 0, or from 1e-4000 to 1e4000 without its sign"),
        (1 << 13_500, "age is out of range: a number must be 0, or from 1e-4000 to 1e4000 without its sign"),
        (Decimal("1E-4001"), "age is out of range: a number must be 0, or from 1e-4000 to 1e4000 without its sign"),
        (
            datetime(2026, 1, 31),  # noqa: DTZ001 (the error of this test)
            "age is a datetime without a time zone: add one, for example with .replace(tzinfo=timezone.utc)",
        ),
        (datetime.min.replace(tzinfo=timezone(timedelta(hours=1))), "age is not in the years 1 to 9999 of UTC"),
        ("\ud800", "age has a lone surrogate, which UTF-8 can't hold"),
    ],
    ids=range(8),
)
def test_a_value_without_an_encoding_is_refused(value: Any, sentence: str) -> None:
    """One sentence says why, and what to do."""
    with pytest.raises(InvalidRequest) as caught:
        encode_index_value(value, "age")
    assert caught.value.message == sentence


def test_an_open_range_ends_with_its_type() -> None:
    """A range from a number finds no dates, and a range from a text no numbers. A range of bytes is not changed."""
    assert encode_index_range(18, None) == (encode_index_value(18), b"\xfa")
    assert encode_index_range(None, 30.5) == (b"\xf9", encode_index_value(30.5))
    assert encode_index_range(None, UUID(int=5)) == (b"\xfc", encode_index_value(UUID(int=5)))
    assert encode_index_range("a", None) == (b"a", b"\xf8")
    assert encode_index_range(None, "b") == (None, b"b")
    assert encode_index_range(b"a", None) == (b"a", None)
    assert encode_index_range(None, b"\xff") == (None, b"\xff")
    assert encode_index_range(None, None) == (None, None)


@pytest.mark.parametrize(
    ("start", "end", "types"),
    [
        (5, "x", "int and str"),
        (b"x", 5, "bytes and int"),
        (False, 1, "bool and int"),
        (date(2026, 1, 1), datetime(2026, 1, 2, tzinfo=UTC), "date and datetime"),
    ],
)
def test_a_range_has_one_type(start: Any, end: Any, types: str) -> None:
    """A range from a number to a text would find neither all numbers nor all texts."""
    with pytest.raises(InvalidRequest) as caught:
        encode_index_range(start, end)
    assert caught.value.message == f"start and end must have the same type, not {types}"


@pytest.mark.parametrize(
    "encoded",
    [
        "f8",
        "f8 02",
        "f8 00 00",
        "f9",
        "f9 80",
        "f9 80 00 00",
        "f9 c0 01",
        "f9 c0 01 05",
        "f9 c0 01 50 00",
        "f9 c0 01 5a",
        "f9 3f ff 49",
        "f9 cf a1 10",
        "fa 80 00 00",
        "fa ff ff ff ff",
        "fb ff ff ff ff ff ff ff ff",
        "fc 00",
        "fd 00",
        "ff",
        "80",
    ],
)
def test_other_bytes_are_decoded_unchanged(encoded: str) -> None:
    """Binary data that is not the encoding of a value stays bytes."""
    assert decode_index_value(bytes.fromhex(encoded)) == bytes.fromhex(encoded)
