"""A gateway chooses once for each shape of a filter, and reads what it would read without that memory (P19)."""

import json

import pytest
from support.planner_cases import THEMES, Cases

from ringhold.core.language.filters.parsing import filter_text, parse_filter
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.language.slicing import finished
from ringhold.node.requests.query.planning import index_choice, plan_cache
from ringhold.node.requests.query.planning.index_choice import NO_ORDER, access_to, parse_order
from ringhold.node.requests.query.planning.plan_cache import FilterShapes, ranked


def best(shapes, candidates, wanted):
    ranking = finished(shapes.ranking((), candidates, parse_filter(filter_text(wanted)), NO_ORDER))
    return ranking[0][1].definition.name if ranking else None


def indexes(*names):
    return [IndexDefinition.parse(name, b"", name.split()) for name in names]


def with_other_values(written, dice, operands):
    if not isinstance(written, bool) and written in operands:
        return dice.choice([each for each in operands if type(each) is type(written)])
    if isinstance(written, list):
        return [with_other_values(each, dice, operands) for each in written]
    if isinstance(written, dict) and "$prefix" not in written:
        return {name: with_other_values(each, dice, operands) for name, each in written.items()}
    return written


@pytest.mark.long
@pytest.mark.parametrize("seeds", [range(60), pytest.param(range(60, 1_500), marks=pytest.mark.exhaustive)])
def test_a_remembered_plan_has_the_ranges_of_a_new_one(seeds):
    for cases in map(Cases, seeds):
        dice = cases.dice
        candidates = [cases.definition(name) for name in "ijk"]
        shapes = FilterShapes()
        for definition in candidates:
            written = json.loads(cases.filter_for(definition))
            order = parse_order(dice.choice(([], [], [str(dice.choice(definition.fields))])))
            for _ in range(6):
                wanted = parse_filter(json.dumps(written))
                remembered = finished(shapes.ranking((), candidates, wanted, order))
                new = finished(ranked(candidates, wanted, order))
                assert bool(remembered) == bool(new), wanted
                assert all(each in new for each in remembered), wanted
                written = with_other_values(written, dice, THEMES[cases.theme][2])


def test_the_indexes_are_looked_at_once_for_a_shape(monkeypatch):
    seen = []
    for module in (plan_cache, index_choice):
        monkeypatch.setattr(module, "access_to", lambda *given: seen.append(given) or access_to(*given))
    monkeypatch.setattr(plan_cache, "FILTER_SHAPES_MAX", 1)
    shapes = FilterShapes()
    candidates = indexes("a", "a b", "c")
    assert {best(shapes, candidates, {"a": f"x{n}", "b": {"$gt": n}}) for n in range(9)} == {"a b"}
    assert len(seen) == 3
    assert [best(shapes, candidates, each) for each in ({"c": 1}, {"a": "x", "b": {"$gt": 1}})] == ["c", "a b"]
    assert len(seen) == 9


@pytest.mark.parametrize(
    ("candidates", "filters", "expected"),
    [
        (
            [*indexes("a"), IndexDefinition.parse("open", b"", ["a"], filter_text='{"b": "open"}')],
            [{"a": 1, "b": "shut"}, {"a": 1, "b": "open"}],
            ["a", "open"],
        ),
        (indexes("a:number", "b"), [{"a": "NaN", "b": 1}, {"a": "1", "b": 1}], ["b", "a:number"]),
        (indexes("a", "b"), [{"a": None, "b": 1}, {"a": 1, "b": 1}], ["b", "a"]),
        (indexes("a", "b"), [{"a": {"$gte": text}, "b": {"$gt": 1}} for text in ("", "x")], ["b", "a"]),
        (indexes("a", "b"), [{"a": {"$gt": 1}, "b": {"$gt": 1, "$lt": 5}}], ["b"]),
    ],
)
def test_one_value_does_not_spoil_the_choice_for_others(candidates, filters, expected):
    shapes = FilterShapes()
    assert [best(shapes, candidates, each) for each in filters * 2] == expected * 2
