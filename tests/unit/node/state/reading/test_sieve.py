"""The sieve agrees with the full test wherever it decides."""

import json
import random

import pytest
from model import filters
from support.planner_cases import Cases

from ringhold.core.language.filters.parsing import parse_filter
from ringhold.core.language.slicing import WORK_PER_SLICE, finished
from ringhold.node.state.reading.sieve import Sieve

NO_NUMBER = {"$ne": None, "$not": {"$gte": {"$numberDecimal": "-Infinity"}}}
OF_A_MODEL = {"$or": [{"a": {"$gt": {"$numberDecimal": "3"}}, "a.0": {"$exists": False}}, {"a": NO_NUMBER}]}
VALUES = (None, True, 0, 1, 4, 2.5, "", "a", "4", "NaN", [4], [], {"0": 1})


def check(text, values):
    """Returns how many values the sieve has accepted, and how many it has ruled out."""
    wanted = parse_filter(text)
    sieve = Sieve(wanted)
    if not sieve.takes_batch(values):
        return 0, 0
    found = finished(sieve.candidates(values))
    certain = {at for at in found if found[at]}
    assert certain <= {at for at, each in enumerate(values) if wanted.matches(each)} <= set(found), (text, values)
    return len(certain), len(values) - len(found)


@pytest.mark.long
def test_random_filters():
    bounds = (1, 2.5, "a", {"$numberDecimal": "4"}, {"$numberDecimal": "-Infinity"})
    words = filters.Vocabulary(paths=("a", "a", "a", "a.0"), bounds=bounds, others=(None, True, []), prefixes=("a",))
    values = [b"{}", *(json.dumps({"a": each}).encode() for each in VALUES)]
    counts = [check(json.dumps(filters.draw_filter(random.Random(seed), words)), values) for seed in range(500)]
    for cases in map(Cases, range(150)):
        documents = [cases.document() for _ in range(5)]
        counts.append(check(cases.filter_for(cases.definition("i")), documents))
    assert min(map(sum, zip(*counts, strict=True))) > 500


def test_it_decides_the_filter_of_a_model_for_every_scalar():
    values = [json.dumps({"a": each}).encode() for each in VALUES]
    assert check(json.dumps(OF_A_MODEL), values) == (6, 4)


def test_no_step_exceeds_a_slice():
    sieve = Sieve(parse_filter(json.dumps(OF_A_MODEL)))
    values = [b'{"a":"%d","b":"%b"}' % (number, b"b" * 200) for number in range(256)]
    assert max(sieve.candidates(values)) <= WORK_PER_SLICE
    assert finished(sieve.candidates(values)) == dict.fromkeys(range(4, 256), True)


@pytest.mark.parametrize(
    "value",
    [
        b'\xef\xbb\xbf{"a":1}',
        b'{"a":1,"z":NaN}',
        b'{"a":[2,1]}',
        b'{"a":"\xff"}',
        b'{"a":1,"z":"\xff"}',
        b'{"a":1,"z":' + b"[" * 70 + b"]" * 70 + b"}",
        b'{"a":' + b"[" * 4_000,
        b'{"a":' + b"9" * 100 + b"}",
        b"",
    ],
    ids=range(9),
)
def test_an_unusual_value_gets_the_full_test(value):
    assert finished(Sieve(parse_filter('{"a": 1}')).candidates([b'{"a":2}', value]))[1] is False
