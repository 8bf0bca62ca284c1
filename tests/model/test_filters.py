"""The product's evaluator of filters against the reference model."""

import json
import random

import pytest
from model.filters import MODEL_VOCABULARY, Vocabulary, draw_filter, matches
from model.worlds import FIELDS, TEXTS

from ringhold.core.language.filters.parsing import parse_filter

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
