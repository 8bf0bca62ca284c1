"""The direct derivation gives the same entries as the general one, because they are stored (P15)."""

import json
from decimal import Decimal
from itertools import combinations, product
from random import Random

import pytest
from support.index_cases import random_definition, random_record

from ringhold.core.language.indexes.direct_derivation import ENTRIES_MAX, ENTRY_BYTES_MAX
from ringhold.core.language.indexes.index_definitions import FIRST_RULES, NAME_BYTES_MAX, SIGNED_RULES, IndexDefinition
from ringhold.core.language.indexes.index_derivation import Deriver
from ringhold.core.language.indexes.index_values import encode_index_value, encode_plain_number


@pytest.mark.parametrize("seeds", [25, pytest.param(2_000, marks=pytest.mark.exhaustive)])
def test_direct_entries_equal_the_general_ones(seeds: int) -> None:
    """They have the same order too, and a record that an index refuses has none."""
    compared = 0
    for rng in map(Random, range(seeds)):
        definitions = [random_definition(rng, f"i{number}") for number in range(rng.randint(1, 3))]
        deriver = Deriver(definitions)
        for value in [random_record(rng) for _ in range(15)]:
            if (entries := deriver.on_key(b"k").direct.entries(value)) is not None:
                assert entries == deriver.entries(b"k", value), (definitions, value)
                compared += 1
    assert compared > 5 * seeds


@pytest.mark.parametrize("fields", ["a:caseless -t:datetime", "n:number:default=0", "x:was=a y:default=1", "o.a tags"])
def test_usual_indexes_of_typed_collections_are_derived_directly(fields: str) -> None:
    value = b'{"a":"Ann","t":"2026-01-31T12:00:00Z","n":"9.50","o":{"a":1},"tags":["x","y"]}'
    deriver = Deriver([IndexDefinition.parse("i", b"", fields.split(), False, SIGNED_RULES, '{"a": "Ann"}')])
    assert deriver.on_key(b"k").direct.entries(value) == deriver.entries(b"k", value) != []


@pytest.mark.parametrize("seeds", [25, pytest.param(2_000, marks=pytest.mark.exhaustive)])
def test_columns_equal_the_general_entries(seeds: int) -> None:
    compared = 0
    for rng in map(Random, range(seeds)):
        deriver = Deriver([random_definition(rng, f"i{number}") for number in range(rng.randint(1, 2))])
        direct = deriver.on_key(b"k").direct
        values = [value for _ in range(15) if direct.columns([value := random_record(rng)]) is not None]
        columns = direct.columns(values) if values else {}
        for position, value in enumerate(values):
            entries = [(name, column[position]) for name, column in columns.items() if column[position] is not None]
            assert entries == deriver.entries(b"k", value), value
            compared += len(entries)
    assert compared > seeds // 5


@pytest.mark.parametrize("value", [b"", b"1", b' {"a":1}', b'{"a":"\0"}', b'{"b":' * 70 + b"1" + b"}" * 70])
def test_one_unusual_record_prevents_columns(value: bytes) -> None:
    direct = Deriver([IndexDefinition.parse("i", b"", ["a"])]).on_key(b"k").direct
    assert direct.columns([b'{"a":1}', value]) is None


def test_runs_give_each_key_its_indexes() -> None:
    deriver = Deriver([IndexDefinition.parse(name, name.encode(), ["a"]) for name in ("b", "bb", "d")])
    for keys in combinations([b"a", b"b", b"ba", b"bb", b"bc", b"c", b"d", b"d1", b"d2", b"e"], 3):
        assert [each for each, length in deriver.runs(keys) for _ in range(length)] == list(map(deriver.on_key, keys))


def test_largest_ordinary_record_is_within_the_first_limits() -> None:
    """The direct path does not check the limits of the rules, so its own must be lower."""
    deriver = Deriver([IndexDefinition.parse("i" * NAME_BYTES_MAX, b"", ["a", "b"], rules=FIRST_RULES)])
    value = json.dumps({"a": "x" * (ENTRY_BYTES_MAX - 7), "b": [f"{each:02}" for each in range(ENTRIES_MAX)]}).encode()
    entries = deriver.entries(b"k", value)
    assert deriver.on_key(b"k").direct.entries(value) == entries
    assert [len(each) for _, each in entries] == [ENTRY_BYTES_MAX] * ENTRIES_MAX


def test_plain_numbers_are_encoded_like_decimals() -> None:
    digits = ["".join(each) for size in (1, 2, 3) for each in product("019", repeat=size)]
    for text in [*digits, *map(".".join, product(digits, digits)), "9" * 40, "0." + "0" * 37 + "1"]:
        assert encode_plain_number(text.encode()) == encode_index_value(Decimal(text)), text
    for text in ("", ".", "1.", ".5", "-1", "+1", "1e2", "1.5e2", "1.2.3", " 1", "1_0", "²", "9" * 41):
        assert encode_plain_number(text.encode()) is None, text
