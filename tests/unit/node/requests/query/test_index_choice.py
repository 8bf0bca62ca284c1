"""An index serves a filter only if it has an entry within the chosen ranges for each record that matches (P19)."""

from collections import Counter
from dataclasses import replace

import pytest
from support.planner_cases import THEMES, Cases, entries_of

from ringhold.core.language.filters.parsing import filter_text, parse_filter
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.language.indexes.index_derivation import Deriver
from ringhold.core.language.slicing import finished
from ringhold.node.requests.query.planning import field_bounds, index_choice
from ringhold.node.requests.query.planning.field_bounds import Scope
from ringhold.node.requests.query.planning.index_choice import access_to, parse_order
from ringhold.node.state.storage.keyspace import make_pair

NO_ARRAY = {"$exists": False}


def access(fields, wanted, *order):
    definition = IndexDefinition.parse("i", b"", fields.split())
    return finished(access_to(definition, Scope().within(parse_filter(filter_text(wanted)).root), parse_order(order)))


def missed_record(seed, seen):
    """Describes a record that matches a filter, and that the index which is chosen for it would not find."""
    cases = Cases(seed)
    definition = cases.definition("i")
    if seed % 2:  # as stored by version 0.3.0
        definition = replace(definition, rules=2)
    deriver = Deriver([definition])
    records = [cases.document() for _ in range(60)]
    for _ in range(12):
        wanted = parse_filter(cases.filter_for(definition))
        order = cases.dice.choice(([], [], [cases.dice.choice("+-") + str(cases.dice.choice(definition.fields))]))
        found = finished(access_to(definition, Scope().within(wanted.root), parse_order(order)))
        if found is None:
            continue
        ranges = list(found.ranges())
        edges = [edge for each in ranges for edge in each]
        assert edges == sorted(edges), "leaders search the edges by bisection"
        for value in filter(wanted.matches, records):
            if (entries := entries_of(deriver, b"k", value)) is not None:
                seen[cases.theme, len(found.selected)] += 1
                if not any(start <= make_pair(entry, b"k") < end for entry in entries for start, end in ranges):
                    return f"seed {seed}: {[*map(str, definition.fields)]} misses {value} for {wanted.text}"
    return None


@pytest.mark.long
@pytest.mark.parametrize(
    "seeds",
    [
        range(120),
        pytest.param(range(120, 600), marks=pytest.mark.exhaustive),
        pytest.param(range(600, 20_000), marks=[pytest.mark.exhaustive, pytest.mark.full_dose]),
    ],
)
def test_no_match_lies_outside_the_ranges(seeds):
    seen = Counter()
    for seed in seeds:
        assert (missed := missed_record(seed, seen)) is None, missed
    assert seen["plain", 2] > 20
    assert all(seen[theme, 1] > 20 for theme in THEMES)


@pytest.mark.parametrize(
    ("owner", "name", "wrong"),
    [
        (Scope, "is_single", lambda *_: True),
        (index_choice, "_are_combined", lambda *_: True),
        (field_bounds, "position_of", lambda _: None),
        (field_bounds, "_of_any_text", lambda _: field_bounds.ANY_VALUE),
        (field_bounds, "ZONES_APART_MAX", field_bounds.timedelta()),
        (Scope, "is_object", lambda *_: True),
        (index_choice, "has_own_filter", lambda *_: True),
    ],
    ids=lambda each: each if isinstance(each, str) else "",
)
@pytest.mark.exhaustive
def test_the_cases_notice_a_rule_that_is_left_out(monkeypatch, owner, name, wrong):
    monkeypatch.setattr(owner, name, wrong)
    assert any(missed_record(seed, Counter()) for seed in range(3_000))


@pytest.mark.parametrize(
    ("fields", "wanted", "order", "equalities", "selected"),
    [
        ("a", {"a": 1}, [], 1, 1),
        ("a b", {"a": {"$in": [1, 2]}, "b": None}, [], 2, 2),
        ("a b", {"a": 1, "b": {"$gt": 2}}, [], 1, 2),
        ("a b c", {"a": 1, "c": 2}, [], 1, 1),
        ("a b", {"a": 1}, ["-b"], 1, 1),
        ("a:datetime", {"a": {"$gte": ""}}, ["a"], 0, 1),
        ("a:datetime", {"a": "2026-01-31T12:00:00Z"}, [], 1, 1),
        ("a", {"$or": [{"a": 1, "b": 2}, {"a": 3}]}, [], 1, 1),
        ('a:default="x"', {"$or": [{"a": "x"}, {"a": NO_ARRAY}]}, [], 1, 1),
        ("a:was=b", {"$or": [{"a": 1}, {"a": NO_ARRAY, "b": 1}]}, [], 1, 1),
        ("a:caseless", {"a": "X"}, ["a:caseless"], 1, 1),
        ("a:caseless", {"a": {"$prefix": {"$caseless": "X"}}}, [], 0, 1),
        ("o.x o.y", {"o.x": 1, "o.y": 2}, [], 1, 1),
        ("o.x o.y", {"o.x": 1, "o.y": 2, "o.0": NO_ARRAY}, [], 2, 2),
        ("o.x o.y", {"o": {"$elemMatch": {"x": 1, "y": 2}}}, [], 2, 2),
        ("a b", {"a": {"$in": list(range(20))}, "b": {"$in": list(range(20))}}, [], 1, 1),
        ("a b c", {"a": {"$in": list(range(50))}, "b": {"$in": list(range(50))}}, ["c"], 2, 2),
        ("a b c", {"a": 1, "b": {"$in": list(range(2_000))}, "c": {"$gt": 1}}, [], 2, 3),
    ],
)
def test_an_index_serves(fields, wanted, order, equalities, selected):
    found = access(fields, wanted, *order)
    assert (found.equalities, len(found.selected)) == (equalities, selected)


@pytest.mark.parametrize(
    ("fields", "wanted", "order"),
    [
        ("a", {"a": None}, []),
        ("a", {"a": {"$in": [1, None]}}, []),
        ("a", {"a": {"$ne": 1}}, []),
        ("a", {"a": {"$ne": None}}, ["a"]),
        ("a", {"a": {"$exists": True}}, ["a"]),
        ("a", {"a": {"$not": {"$lt": 1}}}, []),
        ("a", {"a": []}, []),
        ("a", {}, ["a"]),
        ("a:default=1", {}, ["a"]),
        ("a", {"$or": [{"a": 1}, {"b": 1}]}, []),
        ("a", {"a": {"$numberDecimal": "1"}}, []),
        ("a:number", {"a": {"$gte": ""}}, ["a"]),
        ("a:was=b", {"b": 1}, []),
        ("a", {"a": {"$caseless": "x"}}, []),
        ("a:caseless", {"a": {"$prefix": "x"}}, []),
        ("a:caseless", {"a": "x"}, ["a"]),
        ("a.0", {"a.0": 1}, []),
        ("a b", {"b": 1}, []),
        ("a b", {"a": {"$gt": 1}}, ["b"]),
        ("a", {"a": 1}, ["a:number"]),
        ("a b c", {"a": {"$in": list(range(51))}, "b": {"$in": list(range(50))}}, ["c"]),
    ],
)
def test_an_index_does_not_serve(fields, wanted, order):
    assert access(fields, wanted, *order) is None


@pytest.mark.parametrize(
    ("wanted", "order", "ends"),
    [
        ({"a": {"$gt": 1, "$lt": 5}}, "a", (True, False)),
        ({"a": {"$gt": 1, "$lt": 5}}, "-a", (False, True)),
        ({"a": {"$gt": 1, "$lt": 5}, "a.0": NO_ARRAY}, "a", (True, True)),
        ({"a": {"$elemMatch": {"$gt": 1, "$lt": 5}}}, "a", (True, True)),
    ],
)
def test_two_bounds_are_used_only_for_one_value(wanted, order, ends):
    """[0, 9] is above 1 and below 5, and has no entry between them."""
    (values,) = access("a", wanted, order).selected
    assert (values.has_start, values.has_end) == ends


def test_an_operand_that_is_longer_than_any_entry_keeps_its_meaning():
    longest = make_pair(b"a" * 1_024, b"k")
    for operator, is_found in {"$eq": False, "$lt": True, "$lte": True, "$gt": False, "$gte": False}.items():
        ranges = list(access("a", {"a": {operator: "a" * 2_000}}).ranges())
        assert any(start <= longest < end for start, end in ranges) == is_found


@pytest.mark.parametrize(
    "value",
    [
        b" \t\r\n" * 2_000 + b'{"a":"m"}',
        b'\xef\xbb\xbf {"a":"m"}',
        b'{"a":"b","a":"m"}',
        b'{"a":"b","z":NaN,"a":"m"}',
        b'{"\\u0061":"\\u006d"}',
        b'{"\\u0061":"m","z":"\\ud83d"}',
        b'{"a":"m\\ud83d"}',
        b'{"a":["b","m"],"z":"%b"}' % (b"z" * 200_000),
    ],
    ids=range(8),
)
def test_a_filter_and_an_index_read_unusual_json_alike(value):
    wanted = {"a": {"$gte": "m"}}
    assert parse_filter(filter_text(wanted)).matches(value)
    found = access("a", wanted)
    ((start, end),) = found.ranges()
    assert any(start <= make_pair(each, b"k") < end for each in entries_of(Deriver([found.definition]), b"k", value))
