"""How the fields of a row become the key and the index entries of its record."""

import json
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Any
from uuid import UUID

import pytest
from support.exports import imported, read_table

from ringhold.api.bulk.formats import Format
from ringhold.api.bulk.layout import FileLayout
from ringhold.api.bulk.rows import BadRow, NewRecord
from ringhold.api.client import encode_index_value


def record(fields: dict[str, Any], *indexes: str, keys: tuple[str, ...] = ("id",), **options: Any) -> Any:
    (found,) = imported(json.dumps(fields).encode(), FileLayout(Format.JSONL, keys, indexes, **options))
    return found


def test_key() -> None:
    """A key is text, or a number as JSON writes it. A whole number is the same key however it is written."""
    for key, stored in [("k", b"k"), ("ü", "ü".encode()), (7, b"7"), (1.5, b"1.5"), (7.0, b"7"), (1e300, b"1e+300")]:
        assert record({"id": key}).key == stored


def test_mongodb_ids() -> None:
    """One export can have generated ids and the application's own, also in a field that refers to them."""
    for given, stored in [({"$oid": "65a1"}, b"65a1"), ({"$numberLong": "7"}, b"7"), (7, b"7"), ("a", b"a")]:
        found = record({"id": given, "owners": [given]}, "owners:text", extended_json="keep")
        assert (found.key, found.indexes, json.loads(found.value)["id"]) == (stored, {"owners": [stored]}, given)
    assert isinstance(record({"id": {"$oid": "65a1", "more": 1}}, extended_json="keep"), BadRow)


def test_bad_key() -> None:
    """A row without a valid key is a bad line."""
    for key in [None, "", True, [1], {}, "\ud800"]:
        assert isinstance(record({"id": key}), BadRow), key
    assert isinstance(record({}), BadRow)


def test_several_key_fields_and_a_prefix() -> None:
    """Different fields never give the same key."""
    parts = [("FR", 75), ("a/b", "c"), ("a", "b/c"), ("a%2Fb", "c")]
    keys = [record({"a": a, "b": b}, keys=("a", "b"), prefix=b"p:").key for a, b in parts]
    assert keys == [b"p:FR/75", b"p:a%2Fb/c", b"p:a/b%2Fc", b"p:a%252Fb/c"]
    assert record({"id": "a/b%"}).key == b"a/b%"
    assert record({"a": 1}, keys=("a", "b")).problem == "the key field 'b' is missing"


@pytest.mark.parametrize(
    ("fields", "advice"),
    [
        ({"id": {"number": "65a1"}}, "name a field in it, such as 'id.number'"),
        ({"id": {"0": 1, "1": 2}, "name": {"0": "a", "1": "b"}}, 'use to_json(orient="records")'),
        ({"columns": ["id"], "index": [0], "data": [[1]]}, 'use to_json(orient="records")'),
        ({"count": 1, "items": [{"id": 1}]}, "import the output of `jq .items`"),
    ],
)
def test_json_of_another_shape_gets_advice(fields: dict[str, Any], advice: str) -> None:
    """As mongoexport, pandas and web services write it."""
    assert record(fields).problem.endswith(advice)


def test_indexes() -> None:
    """A scalar gives one index value, a list its distinct items. Null fields give none."""
    fields = {"id": 1, "a": "x", "b": ["x", 2, "x", None, True], "c": None, "e": [], "f": ""}
    found = record(fields, "a", "b:text", "c", "c.d", "e", "f")
    assert found.indexes == {"a": [b"x"], "b": [b"x", b"2", b"true"], "f": [b""]}
    assert found.size == 1 + len(found.value) + (1 + 1) + (1 + 1 + 1 + 1 + 1 + 4) + 1


def test_empty_cells() -> None:
    """An empty cell of a CSV file gives no index value."""
    (found,) = imported(b"id,a,b,c\n1,,x, \n", FileLayout(Format.CSV, ["id"], ["a", "b", "c:number"]))
    assert found.indexes == {"b": [b"x"]}


def test_bad_index() -> None:
    """Objects and nested lists can't be index values."""
    for content in ({"x": 1}, [["x"]], [{"x": 1}]):
        assert record({"id": 1, "a": content}, "a").problem.startswith("can't index 'a'")


def test_dotted_paths() -> None:
    """They lead through objects and lists."""
    fields = {"_id": {"$oid": "65a1"}, "home": {"city": "Paris"}, "items": [{"sku": "A"}, {}, {"sku": "B"}]}
    found = record(fields, "home.city", "items.sku", "items.0.sku", keys=("_id.$oid",), extended_json="keep")
    assert found.key == b"65a1"
    assert found.indexes == {"home.city": [b"Paris"], "items.sku": [b"A", b"B"], "items.0.sku": [b"A"]}


def test_a_name_with_a_dot_or_a_colon_keeps_its_meaning() -> None:
    """A field of exactly that name goes before a path and before a type."""
    fields = {"a.b": "flat", "a": {"b": "nested"}, "dc:date": "soon", "dc": "2026-01-31", "x:y": "1"}
    found = record(fields, "a.b", "dc:date", "x:y", keys=("a.b",))
    assert (found.key, found.indexes) == (b"flat", {"a.b": [b"flat"], "dc:date": [b"soon"], "x:y": [b"1"]})
    (found,) = imported(b"a.b,dc:date\nk,soon\n", FileLayout(Format.CSV, ["a.b"], ["dc:date"]))
    assert (found.key, found.indexes) == (b"k", {"dc:date": [b"soon"]})


@pytest.mark.parametrize(
    ("kind", "written", "options", "value"),
    [
        ("number", "1e3", {}, 1_000),
        ("number", "12345678901234567890.5", {}, Decimal("12345678901234567890.5")),
        ("number", '[1.10, " 1.1"]', {}, Decimal("1.1")),
        ("number", '"-1.234,5"', {"decimal_comma": True}, -1234.5),
        ("number", '"1\u00a0234"', {"decimal_comma": True}, 1_234),
        ("number", "1.234", {"decimal_comma": True}, 1.234),
        ("bool", '[true, "TRUE"]', {}, True),
        ("date", '["2026-01-31", "2026-01-31 00:00:00"]', {}, date(2026, 1, 31)),
        ("datetime", '"2026-01-31T12:00:00Z"', {"time_zone": "Asia/Tokyo"}, datetime(2026, 1, 31, 12, tzinfo=UTC)),
        ("datetime", '"2026-01-31 21:00"', {"time_zone": "Asia/Tokyo"}, datetime(2026, 1, 31, 12, tzinfo=UTC)),
        ("uuid", f'"{UUID(int=5)}"', {}, UUID(int=5)),
        ("text", "5", {}, "5"),
    ],
)
def test_typed_indexes(kind: str, written: str, options: dict[str, Any], value: Any) -> None:
    """The entry is the one that a program writes for the value."""
    line = f'{{"id": 1, "n": {written}}}'.encode()
    found = imported(line, FileLayout(Format.JSONL, ["id"], [f"n:{kind}"], **options))
    assert found == [NewRecord(1, b"1", line, {"n": [encode_index_value(value)]})]


@pytest.mark.parametrize(
    ("kind", "content", "options", "problem"),
    [
        ("number", "1,5", {}, "'1,5' is not a number: write 5 or -19.99; for a decimal comma, add --decimal-comma"),
        ("number", "1.5", {"decimal_comma": True}, "'1.5' is not a number with a decimal comma"),
        ("number", "NaN", {}, "'NaN' is not a number"),
        ("number", True, {}, "'True' is not a number"),
        ("date", "01/02/2026", {}, "'01/02/2026' is not a date: write 2026-01-31"),
        ("date", "2026-01-31T12:00:00", {}, "is not a date"),
        ("datetime", "2026-01-31T12:00:00", {}, "with a time zone, or add --time-zone"),
    ],
)
def test_a_value_of_another_type_is_a_bad_line(kind: str, content: Any, options: dict[str, Any], problem: str) -> None:
    """Nothing is guessed."""
    assert problem in record({"id": 1, "n": content}, f"n:{kind}", **options).problem


@pytest.mark.parametrize(
    ("text", "index", "warning"),
    [
        ("id,n\n1,9.5\n2,\n3,100", "n", "the numbers in 'n' are indexed as text"),
        ("id,n\n1,9.5", "n:text", ""),
        ("id,n\n1,75001\n2,01234", "n", ""),
        ("id;n\n1;1.234\n2;0.5", "n:number", ""),
        ('{"id": 1, "city": "Rome"}', "citty", "no row has a value for 'citty' (did you mean 'city'?)"),
        ('{"id": 1, "city": null}', "city", "no row has a value for 'city'"),
        ('{"id": 1, "n": "a"}\n{"id": 2}', "n", ""),
        ('{"id": 2.0, "n": "a"}', "n", "line 1: the key field 'id' has 2.0, read as 2"),
        ("id,n\n1,a\n2,b\u00a0\n3,c ", "n", "line 3: 'n' has spaces in 'b\\xa0'; --trim removes them"),
    ],
)
def test_likely_mistakes_give_one_warning(text: str, index: str, warning: str) -> None:
    """Other files give none."""
    _, warnings = read_table(text.encode(), FileLayout(Format.JSON if "{" in text else Format.CSV, ["id"], [index]))
    assert warnings.startswith(warning)
    assert len(warnings.splitlines()) == bool(warning)


def test_a_number_is_indexed_as_text_only_on_request() -> None:
    """Otherwise a query for the number would miss it."""
    assert "write --index n:number, or n:text" in record({"id": 1, "n": 9.5}, "n").problem
    assert record({"id": 1, "n": 9.5}, "n:text").indexes == {"n": [b"9.5"]}


def test_trimming() -> None:
    """A table is then stored like a clean one. A JSON value stays as it is."""
    layout = FileLayout(Format.CSV, ["id"], ["city"], trim=True)
    assert imported(b'id,n,city\n3 , "a,b",Rome \n', layout) == imported(b'id,n,city\n3,"a,b",Rome\n', layout)
    found = record({"id": " 3", "tags": ["a ", "a"]}, "tags", trim=True)
    assert (found.key, found.indexes, json.loads(found.value)["id"]) == (b"3", {"tags": [b"a"]}, " 3")
