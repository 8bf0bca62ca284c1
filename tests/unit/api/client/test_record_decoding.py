"""The fast paths that decode records give the results of the standard library."""

import json
from dataclasses import dataclass, fields, replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringhold import Record
from ringhold.api.client._core.value_codecs import decode_json, decoded_record

UNUSUAL_VALUES = [
    *b"NaN -Infinity 1e999 -0 -0.0 1E2 5e-324 01 1. [1,] 19933688932870350000 -9223372036854775809".split(),
    *(b'"\\ud800"', b'"\\ud83d\\ude00"', b'"\xed\xa0\x80"', b'"\xff"', b'"\n"', b"", b"1 2", b"\x0c1"),
    b'{"a": 1, "b": 2, "a": 3}',
    *("[1]".encode(encoding) for encoding in ("utf-8-sig", "utf-16", "utf-32-le")),
    b"9" * 5_000,
    b"1" + b"0" * 9_680 + b".0e-100000",
    b"0." + b"0" * 10_000 + b"1e100000",
    b'{"text": "%b", "n": 1%b.%be-105000}' % (b"x" * 9_000, b"0" * 10_500, b"0" * 100),
    b"0." + b"0" * 60_000 + b"1e60001",
    b"0." + b"0" * 200_000 + b"1e200001",
]


def outcome(decode, value):
    try:
        return repr(decode(value))
    except ValueError as error:
        return type(error), str(error)


def test_unusual_json_has_the_same_results_and_errors():
    for value in UNUSUAL_VALUES:
        assert outcome(decode_json, value) == outcome(json.loads, value), value[:40]


@pytest.mark.long
@given(st.integers(-(10**25), 10**25), st.integers(0, 10**25), st.integers(-350, 350))
def test_numbers_are_rounded_alike(whole, fraction, exponent):
    value = f"[{whole}, {whole}.{fraction}, {whole}.{fraction}e{exponent}]".encode()
    assert outcome(decode_json, value) == outcome(json.loads, value)


@dataclass(frozen=True)
class TaggedRecord(Record):
    tag: str = ""


@pytest.mark.parametrize("kind", [Record, TaggedRecord])
def test_a_decoded_record_keeps_all_other_fields(kind):
    record = kind(**{each.name: object() for each in fields(kind)})
    assert decoded_record(record, 1, 2) == replace(record, key=1, value=2)
