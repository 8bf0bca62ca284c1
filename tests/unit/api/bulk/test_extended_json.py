"""How an import reads a file of mongoexport. The forms are those of the conversion table in the specification."""

import json

import pytest
from support.exports import imported

from ringhold.api.bulk import FileLayout, Format, InvalidOptions
from ringhold.api.bulk.field_spellings import ROWS_EXAMINED_MAX
from ringhold.api.bulk.rows import RowError
from ringhold.api.client import encode_index_value

ID = "65a100000000000000000001"
UUID_TEXT = "00112233-4455-6677-8899-aabbccddeeff"
UUID_BASE64 = "ABEiM0RVZneImaq7zN3u/w=="

CONVERSIONS = [
    ({"$oid": ID.upper()}, f'"{ID}"'),
    ({"$symbol": "s"}, '"s"'),
    ({"$numberInt": "-7"}, "-7"),
    ({"$numberLong": "9223372036854775807"}, "9223372036854775807"),
    ({"$numberDouble": "-0.0"}, "-0.0"),
    ({"$numberDouble": "1.2345678921232E+18"}, "1.2345678921232E+18"),
    ({"$numberDouble": "NaN"}, "null"),
    ({"$numberDecimal": "19.90"}, "19.90"),
    ({"$numberDecimal": "1234567890123456789012345678.901234"}, "1234567890123456789012345678.901234"),
    ({"$numberDecimal": "1E-6176"}, "1E-6176"),
    ({"$numberDecimal": "NaN"}, "null"),
    ({"$date": "2026-03-01T10:00:00.5Z"}, '"2026-03-01T10:00:00.500000+00:00"'),
    ({"$date": "2026-03-01T11:00:00+01:00"}, '"2026-03-01T10:00:00+00:00"'),
    ({"$date": {"$numberLong": "1772359200000"}}, '"2026-03-01T10:00:00+00:00"'),
    ({"$date": {"$numberLong": "-1"}}, '"1969-12-31T23:59:59.999000+00:00"'),
    ({"$date": {"$numberLong": "253402300800000"}}, '"+10000-01-01T00:00:00+00:00"'),
    ({"$binary": {"subType": "4", "base64": UUID_BASE64}}, f'"{UUID_TEXT}"'),
    ({"$binary": {"base64": UUID_BASE64, "subType": "03"}}, f'"{UUID_BASE64}"'),  # each driver has its own byte order
    ({"$binary": {"base64": "", "subType": "00"}}, '""'),
    ({"$uuid": UUID_TEXT.upper()}, f'"{UUID_TEXT}"'),
    ({"$code": "f()"}, '"f()"'),
    ({"$scope": {"x": {"$numberInt": "1"}}, "$code": "f()"}, '{"code":"f()","scope":{"x":1}}'),
    ({"$timestamp": {"t": 5, "i": 1}}, '{"t":5,"i":1}'),
    ({"$regularExpression": {"pattern": "^a", "options": "i"}}, '{"pattern":"^a","options":"i"}'),
    ({"$dbPointer": {"$ref": "c", "$id": {"$oid": ID}}}, f'{{"$ref":"c","$id":"{ID}"}}'),
    ({"$ref": "c", "$id": {"$oid": ID}, "$db": "d"}, f'{{"$ref":"c","$id":"{ID}","$db":"d"}}'),
    ({"$undefined": True}, "null"),
]


def records(text, mode=None, **options):
    return imported(text.encode(), FileLayout(Format.JSON, ["_id"], extended_json=mode, **options))


@pytest.mark.parametrize(("wrapper", "plain"), CONVERSIONS, ids=str)
def test_a_wrapper_is_converted_or_kept_as_chosen(wrapper, plain):
    text = json.dumps({"_id": 1, "a": wrapper, "b": [{"c": [wrapper]}]})
    assert records(text, "convert")[0].value.decode() == f'{{"_id":1,"a":{plain},"b":[{{"c":[{plain}]}}]}}'
    assert records(text, "keep")[0].value.decode() == text
    with pytest.raises(RowError, match=r'extended_json="convert".*extended_json="keep"'):
        records(text)


@pytest.mark.parametrize(
    "wrapper",
    [
        {"$oid": "65a1"},
        {"$oid": ID, "more": 1},
        {"$numberInt": 7},
        {"$numberLong": "1_000"},
        {"$numberDouble": "-Infinity"},
        {"$numberDecimal": "Infinity"},
        {"$numberDecimal": "1,5"},
        {"$date": 1772359200000},
        {"$date": "2026-03-01T10:00:00"},
        {"$date": "2026-02-30T10:00:00Z"},
        {"$date": {"$numberLong": "1", "more": 1}},
        {"$binary": UUID_BASE64, "$type": "04"},
        {"$binary": {"base64": "?", "subType": "00"}},
        {"$uuid": "7"},
        {"$timestamp": {"t": 5}},
        {"$minKey": 1},
        {"$maxKey": 1},
    ],
    ids=str,
)
def test_a_wrapper_without_a_certain_plain_value_is_a_bad_line(wrapper):
    bad, good = records(json.dumps([{"_id": 1, "a": wrapper}, {"_id": 2}]), "convert")
    assert (next(iter(wrapper)) in bad.problem, good.key) == (True, b"2")


@pytest.mark.parametrize("mode", [None, "convert"])
def test_other_dollar_signs_need_no_option_and_stay(mode):
    text = '{"_id": 1, "$date": "x", "price": "$5", "a": {"$ref": "#/b", "$schema": 1.50}, "s": "{\\"$oid\\": 1}"}'
    assert records(text, mode)[0].value.decode() == text


def test_a_late_wrapper_with_an_escaped_name_needs_the_option():
    rows = ROWS_EXAMINED_MAX + 1
    with pytest.raises(RowError, match=f"line {rows + 1} has a .numberInt"):
        records('{"_id": 1}\n' * rows + '{"_id": 2, "a": {"\\u0024numberInt": "1"}}')


def test_converted_values_are_keys_and_index_entries_and_other_numbers_keep_their_digits():
    text = '{"_id": {"$uuid": "%s"}, "n": {"$numberDecimal": "19.90"}, "x": 0.12345678901234567890}' % UUID_TEXT  # noqa: UP031
    (record,) = records(text, "convert", indexes=["n:number"])
    assert (record.key.decode(), record.indexes) == (UUID_TEXT, {"n": [encode_index_value(19.9)]})
    assert record.value.endswith(b'"n":19.90,"x":0.12345678901234567890}')


def test_an_export_with_wrappers_is_stored_as_it_is():
    value = json.dumps({"_id": {"$oid": ID}})
    (record,) = imported(json.dumps({"key": "k", "value": value}).encode(), FileLayout(Format.JSONL))
    assert record.value.decode() == value


@pytest.mark.parametrize(
    ("file", "keys", "mode"), [("a.json", [], "keep"), ("a.csv", ["_id"], "convert"), ("a.json", ["_id"], "yes")]
)
def test_the_option_is_refused_where_it_has_no_meaning(file, keys, mode):
    with pytest.raises(InvalidOptions, match="--extended-json"):
        FileLayout(keys=keys, extended_json=mode).checked(file)
