"""Where an index covers a filter, exactly its matches have an entry in the ranges, whatever else they hold (P19)."""

import json
from collections import Counter

import pytest
from support.planner_cases import Cases, entries_of

from ringhold.core.language.filters.parsing import parse_filter
from ringhold.core.language.indexes.index_definitions import SIGNED_RULES, IndexDefinition
from ringhold.core.language.indexes.index_derivation import Deriver
from ringhold.core.language.slicing import finished
from ringhold.node.requests.query.planning.covered_filters import _is_read_alike, covering_access
from ringhold.node.state.statemachine.scalar_fields import ScalarSearch, scalar_at_first
from ringhold.node.state.storage.keyspace import make_pair

MISSING = {"a": {"$exists": False}}
NO_ARRAY = {"a.0": {"$exists": False}}
NOON = "2026-03-29T12:00:00"


def operand_of(written):
    return parse_filter(json.dumps({"a": written})).root.operand


def range_on(cases, field):
    """A range, perhaps with the conditions that a collection adds to it."""
    path, dice = field.path, cases.dice
    operands = [each for each in cases._operands if _is_read_alike(field, operand_of(each))] or cases._operands

    def condition():
        return {
            each: dice.choice(operands) for each in dice.sample(["$gt", "$gte", "$lt", "$lte"], dice.choice([1, 1, 2]))
        }

    own = {path: condition(), **dice.choice([{}, {f"{path}.0": {"$exists": False}}])}
    doubt = dice.choice([{"$ne": None, "$not": condition()}, condition()])
    wanted = dice.choice([own, {"$or": [own, {path: {"$exists": False}}]}])
    return json.dumps(wanted | dice.choice([{}, {"$nor": [{path: doubt}]}]))


@pytest.mark.long
def test_the_covered_entries_are_those_of_the_matches():
    met = Counter()
    for seed in range(400):
        cases = Cases(seed)
        definition = cases.definition("i")
        deriver, search = Deriver([definition]), ScalarSearch([(0, definition)])
        values = [cases.document() for _ in range(12)]
        assert search.ended_by(values) == set().union(*[search.ended_by([each]) for each in values])
        for text in [
            *(cases.filter_for(definition) for _ in range(3)),
            *(range_on(cases, definition.fields[0]) for _ in range(2)),
        ]:
            wanted = parse_filter(text)
            for value in values:
                entries = entries_of(deriver, b"k", value)
                if entries is None or b"[[" in value or b", [" in value:
                    continue
                single = range(len(definition.fields)) if len(entries) < 2 else ()
                scalar = set(scalar_at_first(0, definition)) - search.ended_by([value])
                if access := finished(covering_access(wanted, definition, single, scalar)):
                    pairs = [make_pair(each, b"k") for each in entries]
                    is_selected = any(start <= each < end for start, end in access.ranges() for each in pairs)
                    assert is_selected == wanted.matches(value), (seed, definition, text, value)
                    met[is_selected, access.selected[-1].are_points] += 1
    assert len([each for each in met.values() if each > 20]) == 4, met


@pytest.mark.parametrize(
    ("fields", "wanted", "needs"),
    [
        ("a", {"a": {"$gt": 5}}, "nothing"),
        ("-a", {"a": {"$lte": "m"}}, "nothing"),
        ("a", {"a": {"$prefix": "m"}}, "nothing"),
        ("a", {"$or": [{"a": {"$lt": 1}}, {"a": {"$gt": 5}}]}, "nothing"),
        ("b a", {"b": {"$in": [1, 2]}, "a": {"$gt": 5}}, "nothing"),
        ("a:datetime", {"a": {"$gt": {"$date": NOON + "Z"}}}, "nothing"),
        ("a:datetime:zone=UTC", {"a": {"$gt": {"$date": NOON, "$zone": "UTC"}}}, "nothing"),
        ("a:default=7", {"$or": [{"a": {"$gt": 5}}, MISSING]}, "nothing"),
        ("a", {"a": {"$gt": 5, "$lt": 9}}, "single"),
        ("a", {"a": {"$gt": 5}, **NO_ARRAY}, "scalar"),
        ("a", {"a": {"$gt": 5, "$ne": 3}}, "scalar"),
        ("a", {"a": {"$gt": 5}, "$nor": [{"a": {"$ne": None, "$not": {"$gte": 0}}}]}, "nothing"),
        ("a", {"a": {"$gt": 5, "$ne": None}}, "scalar"),
        ("a", {"a": {"$gt": 5, "$ne": 7}}, "records"),
        ("a", {"a": {"$gt": 5}, "b": 1}, "records"),
        ("a:number", {"a": {"$gt": 5}}, "records"),
        ("a:number", {"a": {"$gt": {"$numberDecimal": "1e4500"}}}, "records"),
        ("a:default=7", {"a": {"$gt": 5}}, "records"),
        ("a:datetime:zone=UTC", {"a": {"$gt": {"$date": NOON, "$zone": "+01:00"}}}, "records"),
    ],
)
def test_what_a_leader_must_know_of_the_records(fields, wanted, needs):
    definition = IndexDefinition.parse("i", b"", fields.split(), rules=SIGNED_RULES)
    parsed = parse_filter(json.dumps(wanted))
    known = {"nothing": ((), ()), "single": ((0, 1), ()), "scalar": ((0, 1), (0, 1))}
    enough = (name for name, places in known.items() if finished(covering_access(parsed, definition, *places)))
    assert next(enough, "records") == needs


@pytest.mark.parametrize(
    ("value", "ended"),
    [
        (rb'{"a": "NaN", "o": {"n": "5"}, "tags": ["[a"], "x": NaN, "y": "\u0061"}', []),
        (rb'{"a" : [5]}', [0]),
        (rb'{"a": NaN}', [0]),
        (rb'{"o": [{"n": 5}]}', [1]),
        (rb'{"o": {"n": " nan "}}', [1]),
        (rb'{"o": {"n": "N\u0061N"}}', [1]),
        (rb'{"\u0061": [5]}', [0, 1]),
        (b'{"a": 5, "text": "%b"}' % (b"x" * 70_000), [0, 1]),
        (b"[5]", [0]),
    ],
    ids=lambda each: str(each)[:40],
)
def test_which_values_end_a_scalar_field(value, ended):
    search = ScalarSearch([(0, IndexDefinition.parse("i", b"", ["a", "o.n:number"]))])
    assert sorted(search.ended_by([value])) == ended
