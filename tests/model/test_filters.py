"""The product's evaluator of filters against the reference model."""

import json
import random

import pytest
from model.filters import MODEL_VOCABULARY, Vocabulary, borrowing, draw_filter, matches, outcome
from model.worlds import FIELDS, TEXTS

from ringhold.core.language.filters.missing_offsets import OffsetNeeded
from ringhold.core.language.filters.parsing import parse_call_filter, parse_filter
from ringhold.core.language.filters.readings import with_readings
from ringhold.core.language.indexes.conversions import Conversion
from ringhold.core.language.indexes.time_zones import TimeZone
from ringhold.core.language.slicing import finished
from ringhold.node.state.reading.sieve import Sieve

pytestmark = pytest.mark.long

UUID_TEXT = "00112233-4455-6677-8899-aabbccddeeff"
TYPED_TEXTS = (
    *("1.50", "10", "-2e1", "1,5"),
    *("2026-01-31", "2026-01-31T23:30:00-01:00", "2026-02-01T00:30:00Z", "2026-01-31T12:00:00"),
    *(UUID_TEXT, UUID_TEXT.upper().replace("-", "")),
)
TYPED_OPERANDS = (
    *({"$numberDecimal": "1.5"}, {"$numberDecimal": "9"}, 1.5, 10, "10"),
    *({"$date": "2026-01-31"}, {"$date": "2026-02-01"}, {"$date": "2026-02-01T01:30:00+01:00"}, {"$uuid": UUID_TEXT}),
)

BORROWED_PATHS = ((["a", "a.a"], ["b"]), (["b"], ["a", "a.a"]))


def check(words, values):
    """Both must also find about as many matches as not, or the filters would prove little."""
    dice, results = random.Random(1), []
    flat_results = set()
    for _ in range(600):
        written = draw_filter(dice, words)
        parsed = parse_filter(json.dumps(written))
        for value in dice.sample(values, 12):
            results.append(matches(written, value))
            assert parsed.matches(value) == results[-1], (written, value)
            if (document := parsed.reader.read_at_once(value)) is not None:
                result, work = parsed.test_flat(document)
                assert result is None or (result, work) == (results[-1], sum(parsed.test(document))), (written, value)
                flat_results.add(result)
    assert flat_results == {True, False, None}
    assert 0.12 < sum(results) / len(results) < 0.6


def test_random_filters_match_what_the_reference_matches():
    dice = random.Random(0)
    documents = [{name: dice.choice(each) for name, each in FIELDS.items() if dice.random() < 0.7} for _ in range(200)]
    check(MODEL_VOCABULARY, [*TEXTS, *(json.dumps(each).encode() for each in documents)])


def test_operands_in_extended_json_match_what_the_reference_matches():
    values = (*TYPED_TEXTS, 1.5, 10, ["1.50", "2026-01-31"], [{"a": "10"}, {}], None)
    documents = [json.dumps({"a": first, "b": second}).encode() for first in values for second in values]
    check(
        Vocabulary(paths=("a", "b", "a.a"), inner_paths=("a",), bounds=TYPED_OPERANDS, prefixes=("1", "20")), documents
    )


def test_the_filter_of_a_call_raises_only_if_a_time_without_an_offset_decides():
    """With and without borrowed readings, and in each of the three forms of a test."""
    noon, naive = {"$date": "2026-01-31T12:00:00Z"}, "2026-01-31T12:00:00"
    times = (naive, "2026-01-31 13:00", "2026-01-31T12:00:00Z", "2026-01-31T09:00:00+01:00")
    values = (*times, "10", 1.5, None, [naive, "1.50"], [naive, times[2]], {"a": naive}, [{"a": naive}, {"a": "10"}])
    documents = [json.dumps({"a": first, "b": second}).encode() for first in values for second in values]
    bounds = (noon, noon, noon | {"$zone": "+02:00"}, {"$date": "2026-01-31"}, 1.5, 10)
    others = (None, [noon, 1.5], {"a": noon}, [noon] * 40)
    words = Vocabulary(paths=("a", "b", "a.a"), inner_paths=("a",), bounds=bounds, others=others, prefixes=("20",))
    dice, results = random.Random(2), []
    for _ in range(600):
        written = draw_filter(dice, words)
        numbers, zoned = (dice.sample(paths, dice.randint(0, 1)) for paths in dice.choice(BORROWED_PATHS))
        readings = {tuple(each.split(".")): Conversion.NUMBER for each in numbers}
        readings |= {tuple(each.split(".")): TimeZone.parse("+01:00") for each in zoned}
        parsed = parse_call_filter(with_readings(parse_filter(json.dumps(written)), readings))
        meant = borrowing(written, numbers, dict.fromkeys(zoned, "+01:00"))
        sample, sieve = dice.sample(documents, 12), Sieve(parsed)
        sieved = finished(sieve.candidates(sample))
        for position, value in enumerate(sample):
            results.append(expected := outcome(meant, value))
            try:
                assert parsed.matches(value) is expected, (meant, value)
            except OffsetNeeded:
                assert expected is None, (meant, value)
            assert parsed.test_at_once(value)[1] in (None, expected), (meant, value)
            assert {None: False, True: True, False: expected}[sieved.get(position)] is expected, (meant, value)
    assert min(map(results.count, (True, False, None))) > len(results) / 25
