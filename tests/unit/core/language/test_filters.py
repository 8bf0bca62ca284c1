"""The notation of filters. tests/external/mongodb compares its meaning with MongoDB's."""

import json
import tracemalloc
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum
from uuid import UUID

import pytest

from ringhold.api.errors import InvalidRequest, Reason
from ringhold.core.language.filters.documents import FieldReader
from ringhold.core.language.filters.parsing import (
    CONDITIONS_MAX,
    FILTER_BYTES_MAX,
    OPERANDS_MAX,
    filter_text,
    parse_filter,
)
from ringhold.core.language.slicing import finished

BERLIN = "CET-1CEST,M3.5.0,M10.5.0/3"
SOME_UUID = UUID("00112233-4455-6677-8899-aabbccddeeff")


def matches(written, value):
    value = value if isinstance(value, bytes) else json.dumps(value).encode()
    return parse_filter(filter_text(written)).matches(value)


@pytest.mark.parametrize(
    ("written", "matching", "others"),
    [
        ({"a": 1}, [1, 1.0, [2, 1]], [True, "1", [[1]], None]),
        ({"a": True}, [True, [True]], [1, "true"]),
        ({"a": None}, [None, [None]], [[], 0, ""]),
        ({"a": {"$ne": 1}}, [None, [], [2], "1"], [1, [2, 1]]),
        ({"a": {"$gt": 1, "$lt": 3}}, [2, [0, 4]], [3, "2", True, None, float("nan")]),
        ({"a": {"$elemMatch": {"$gt": 1, "$lt": 3}}}, [[0, 2]], [2, [0, 4], [[2]]]),
        ({"a": {"$elemMatch": {"b": 1, "c": 2}}}, [[{"b": 1, "c": 2}]], [[{"b": 1}, {"c": 2}], {"b": 1, "c": 2}]),
        ({"a.b": None}, [1, {}, [{}], [{"b": 1}, {}]], [[], [1], [{"b": 1}]]),
        ({"a.1": 5}, [[4, 5], {"1": 5}, [{"1": 5}]], [[5], [5, 4]]),
        ({"a": [1, 2]}, [[1, 2], [[1, 2.0]]], [[2, 1], [1, 2, 3], [True, 2]]),
        ({"a": {"x": 1, "y": 2}}, [{"y": 2, "x": 1}], [{"x": 1}, {"x": 1, "y": 2, "z": 3}]),
        ({"a": {"$in": [1, "b", None, [3]]}}, [1, "b", None, [3]], [True, 3, []]),
        ({"a": {"$all": [1, 2]}}, [[2, 3, 1]], [[1], 1]),
        ({"a": {"$all": []}}, [], [[], [1], None]),
        ({"a": {"$exists": True}}, [None, []], []),
        ({"a": {"$prefix": "Kö"}}, ["Köln", ["x", "Kö"]], ["köln", "K", 5]),
        ({"a": {"$not": {"$gt": 1}}}, [1, "2", None], [2, [0, 2]]),
        ({"$or": [{"a": 1}, {"a": 2}], "$nor": [{"a": 3}]}, [1, 2], [[1, 3], 4]),
        ({"a": {"$gte": Decimal("9.5")}}, ["10.00", "9.50", 10, "Infinity"], ["9.49", "ten", "NaN", True]),
        ({"a": 10**30 + 1}, [10**30 + 1], [10**30, 1e30]),
        ({"a": SOME_UUID}, [str(SOME_UUID), SOME_UUID.hex.upper()], ["0011"]),
        (
            {"a": {"$gte": datetime(2026, 1, 31, tzinfo=UTC)}},
            ["2026-01-31T01:00:00+01:00", "2026-01-31"],
            ["2026-01-31T00:59:59+01:00", "2026-02-01T00:00:00", "2026-02-30T00:00:00Z", "2026-01-30"],
        ),
        (
            {"a": date(2026, 1, 31)},
            ["2026-01-31", "2026-01-31T23:59:59Z", "2026-02-01T00:30+01:00", "2026-01-31 12:00"],
            ["2026-02-01T00:00:00Z", "0001-01-01T00:00+01:00"],
        ),
        (
            {"a": {"$date": "2026-07-01", "$zone": BERLIN}},
            ["2026-06-30T22:00:00Z", "2026-07-01T23:59:00"],
            ["2026-06-30T21:59:59Z", "2026-07-01T22:00:00Z"],
        ),
        ({"a": {"$date": "2026-07-01T12:00", "$zone": BERLIN}}, ["2026-07-01T10:00Z", "2026-07-01T12:00:00"], []),
    ],
)
def test_meaning(written, matching, others):
    """A field gives the same result in a small record, in one that is read in pieces, and in one that is not strict."""
    for beside in ({}, {"z": "x" * 40_000}, {"z": float("nan")}):
        assert [each for each in matching + others if matches(written, {"a": each, **beside})] == matching


@pytest.mark.parametrize(
    "value", [b"", b"5", b"[]", b"\xff", b'{"b": ', b'{"b": "\xff"}', b'{"b":' * 65 + b"1" + b"}" * 65]
)
def test_only_objects_match(value):
    """A negation must not select values that have no fields at all, least of all for a delete."""
    assert not matches({"a": {"$exists": False}}, value)
    assert matches({}, value)


@pytest.mark.parametrize(
    "value",
    [
        b'\xef\xbb\xbf{"a": 2}',
        b'{"a": 0, "a": 2}',
        b'{"\\u0061": 2}',
        b'{"a": Infinity}',
        b'{"a": 1e99999999999999999999}',
        b'{"a": ' + b"9" * 5000 + b"}",
        b'{"a": ["\\ud800", 2]}',
    ],
)
def test_unusual_json_is_read(value):
    """What Python and Windows write, and numbers of any size."""
    assert matches({"a": {"$gt": 1}}, value)


@pytest.mark.long
@pytest.mark.ci_variants("None")
@pytest.mark.parametrize("beside", [None, float("nan")])
def test_a_long_array_is_tested_in_small_steps(beside):
    """No step between two pauses decodes or compares the whole array (P8)."""
    value = json.dumps({"a": {"b": [{"c": each + 0.5} for each in range(40_000)]}, "z": beside}).encode()
    steps = list(parse_filter('{"a.b.c": 39999.5}').matches_sliced(value))
    assert len(steps) > 40_000
    assert max(steps) < 2 * len(value)  # to build the whole array counts four times its size
    assert matches({"a.b.c": 39999.5}, value)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "a filter is JSON"),
        ("[]", "a filter is an object"),
        ('{"a": {"$gtee": 1}}', "did you mean $gte?"),
        ('{"a": {"$mod": [2, 0]}}', "no operator '$mod'"),
        ('{"$where": "x"}', "no operator '$where'"),
        ('{"$gt": 1}', "stands after a field"),
        ('{"$not": {"a": 1}}', "use $nor"),
        ('{"a": 1, "a": 2}', "stands twice"),
        ('{"a": {"$gt": 1, "b": 2}}', "beside operators"),
        ('{"a": {"b": {"$gt": 1}}}', "write a path"),
        ('{"a": {"$in": [{"$gt": 1}]}}', "within a value"),
        ('{"a": {"$gt": null}}', "no order"),
        ('{"a": {"$nin": 1}}', "take a list"),
        ('{"a": {"$exists": "no"}}', "true or false"),
        ('{"a": {"$not": 1}}', "use $ne"),
        ('{"a": {"$prefix": 1}}', "takes a text"),
        ('{"a": {"$elemMatch": 1}}', "takes a filter"),
        ('{"$or": []}', "one or more"),
        ('{"a": NaN}', "not JSON"),
        ('{"a": {"$numberDecimal": "NaN"}}', "NaN is no operand"),
        ('{"a": {"$numberDecimal": 5}}', "takes a text"),
        ('{"a": {"$date": "2026-01-31T12:00"}}', "$zone"),
        ('{"a": {"$date": "2026-02-30"}}', "does not exist"),
        ('{"a": {"$date": "0001-01-01T00:00+01:00"}}', "years 1 to 9999"),
        ('{"a": {"$date": "2026-01-31", "$gt": 1}}', "stands alone"),
        ('{"a": {"$date": "2026-01-31", "$zone": "Europe/Atlantis"}}', "a zone is UTC"),
        ('{"a": "\\ud800"}', "surrogate"),
        ('{"a": 1e999999}', "not a number"),
        ('{"a": 12e99999}', "not a number"),  # its canonical text could not be read again
        ('{"a": 0.01e-99999}', "not a number"),
        pytest.param('{"a": ' + "1" * 1_022 + "e5}", "not a number", id="longer when canonical"),
        ('{"a..b": 1}', "is invalid"),
        ('{"a[0]": 1}', "would find nothing"),
        pytest.param('{"a":' * 65 + "1" + "}" * 65, "levels deep", id="deep"),
        pytest.param(json.dumps({"a": "ö" * (FILTER_BYTES_MAX // 2)}, ensure_ascii=False), "bytes", id="large"),
        pytest.param(json.dumps({f"a{n}": 1 for n in range(CONDITIONS_MAX + 1)}), "conditions", id="conditions"),
        pytest.param(json.dumps({"a": {"$in": [1] * (OPERANDS_MAX + 1)}}), "values", id="operands"),
    ],
)
def test_invalid_filters(text, message):
    """Nothing in a filter is ignored."""
    with pytest.raises(InvalidRequest) as raised:
        parse_filter(text)
    assert raised.value.reason == Reason.FILTER_INVALID
    assert message in raised.value.message


def test_the_text_is_canonical():
    """Tokens and definitions compare filters by their text, and the planner by their conditions."""
    one = parse_filter('{ "b": {"$lt": 2.50, "$gt": 1}, "\\u0061": true }')
    assert one.text == '{"a":true,"b":{"$gt":1,"$lt":2.50}}'
    assert parse_filter(one.text).root == one.root
    assert parse_filter('{"a": true}').root != parse_filter('{"a": 1}').root
    assert parse_filter('{"a": [true]}').root != parse_filter('{"a": [1]}').root


def test_objects_of_a_program():
    """Enums stand for their values, sets and tuples for lists; bytes and NaN have no form."""
    colour = Enum("Colour", {"RED": "red"})
    assert filter_text({"a": {"$in": {2, 1}}, "b": (colour.RED,)}) == '{"a":{"$in":[1,2]},"b":["red"]}'
    for wrong in ({"a": b"x"}, [("a", 1)]):
        with pytest.raises(TypeError):
            filter_text(wrong)
    with pytest.raises(InvalidRequest):
        filter_text({"a": float("nan")})


@pytest.mark.parametrize("written", [{"$lt": 1.5}, {"$in": [1.5, {"$caseless": "x"}]}])
def test_a_long_integer_counts_as_much_work(written):
    """Comparing it with a Decimal takes as long as parsing 40 KiB, and a slice had 2,000 such comparisons."""
    test = parse_filter(json.dumps({"a": written})).test
    for field in (10**4_000, [10**4_000]):
        assert sum(test({"a": field})) > 40_000


@pytest.mark.long
@pytest.mark.parametrize("odd", [None, float("inf"), "\ud800"])
def test_a_long_array_is_decoded_in_parts_to_the_same_elements(odd):
    small = [1, 2.5, 'a,"]\\', [[], {"b": [1, 2]}], odd] * 3_000
    value = json.dumps({"a": [*small, small, "x," * 60_000, *small]})
    assert finished(FieldReader([("a",)]).read(value.encode())) == json.loads(value, parse_float=Decimal)


@pytest.mark.parametrize(
    "field",
    [
        pytest.param(b"[" + b"1," * 200_000 + b"1]", id="many elements"),
        pytest.param(b'[{"b":' * 30 + b'"' + b"x" * 400_000 + b'"' + b"}]" * 30, id="many levels"),
    ],
)
def test_decoding_a_large_field_takes_little_more_memory_than_its_value(field):
    """Each query that pauses within a record keeps this memory."""
    value = b'{"a":%b}' % field
    tracemalloc.start()
    try:
        assert finished(FieldReader([("a",)]).read(value))
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert peak < 8 * len(value)
